//! The process of one node, and its three streams as non-blocking pipes.

use std::io::{self, ErrorKind, Read};
use std::process::Child;
use std::sync::Arc;

use mio::unix::pipe::{Receiver, Sender};
use mio::{Interest, Registry, Token};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;

use super::Supervisor;

/// The size of one read, which is the default capacity of a pipe.
pub(super) const CHUNK_BYTES: usize = 64 << 10;

pub(super) struct Pipes {
    pub(super) stdin: Sender,
    pub(super) stdout: Lines,
    pub(super) stderr: Lines,
    pub(super) supervisor: Arc<dyn Supervisor>,
    child: Child,
}

/// An output stream, split into lines.
pub(super) struct Lines {
    pipe: Receiver,
    /// The bytes after the last line ending.
    pub(super) unfinished: Vec<u8>,
    pub(super) is_closed: bool,
}

impl Pipes {
    pub(super) fn new(mut child: Child, supervisor: Arc<dyn Supervisor>) -> Pipes {
        let lines = |pipe| Lines { pipe, unfinished: Vec::new(), is_closed: false };
        Pipes {
            stdin: child.stdin.take().expect("stdin is a pipe").into(),
            stdout: lines(child.stdout.take().expect("stdout is a pipe").into()),
            stderr: lines(child.stderr.take().expect("stderr is a pipe").into()),
            supervisor,
            child,
        }
    }

    /// Registers all three streams under one token.
    pub(super) fn register(&mut self, registry: &Registry, token: Token) -> io::Result<()> {
        self.stdin.set_nonblocking(true)?;
        registry.register(&mut self.stdin, token, Interest::WRITABLE)?;
        [&mut self.stdout.pipe, &mut self.stderr.pipe].into_iter().try_for_each(|pipe| {
            pipe.set_nonblocking(true)?;
            registry.register(pipe, token, Interest::READABLE)
        })
    }

    /// Returns whether the process has exited, and if so kills what is left of its group.
    pub(super) fn has_exited(&self) -> bool {
        let pid = Pid::from_raw(self.child.id().cast_signed());
        let has_exited = crate::tracer::has_exited(pid.as_raw(), false);
        if has_exited {
            // The process is not reaped yet, so the id of its group cannot have been reused.
            let _ = killpg(pid, Signal::SIGKILL);
        }
        has_exited
    }

    /// Returns the process to its supervisor.
    pub(super) fn release(self) {
        self.supervisor.stderr(&self.stderr.unfinished);
        self.supervisor.exited(self.child);
    }
}

impl Lines {
    /// Reads once, and returns the lines that this completed, or `None` if the pipe is empty or closed.
    pub(super) fn read(&mut self, buffer: &mut [u8]) -> Option<Vec<u8>> {
        let chunk = match self.pipe.read(buffer) {
            Ok(count @ 1..) => &buffer[..count],
            Err(error) if error.kind() == ErrorKind::Interrupted => &[],
            Err(error) if error.kind() == ErrorKind::WouldBlock => return None,
            Ok(0) | Err(_) => {
                self.is_closed = true;
                return None;
            }
        };
        let end = chunk.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        let mut lines = if end > 0 { std::mem::take(&mut self.unfinished) } else { Vec::new() };
        lines.extend_from_slice(&chunk[..end]);
        self.unfinished.extend_from_slice(&chunk[end..]);
        Some(lines)
    }
}
