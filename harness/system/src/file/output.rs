//! Collects what helper processes print, in bounded space: its end in memory, and more in a log that rotates as a
//! node's does.

use std::collections::VecDeque;
use std::io::{self, PipeReader, PipeWriter, Read};
use std::os::fd::AsFd;
use std::path::Path;
use std::process::Stdio;
use std::sync::{Arc, Mutex};

use anyhow::Context;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use ordeal_base::threads::Lock;
use ordeal_output::secrets::{Foreign, Stream};

use crate::rotating_file::RotatingFile;

/// How much of the end is kept in memory.
const END_BYTES_MAX: usize = 64 << 10;
/// The capacity of a pipe, so one read gets all that has been written.
const CHUNK_BYTES: usize = 64 << 10;

/// A pipe for any number of processes. It is read for as long as one of them has it open.
#[derive(Debug)]
pub struct Output {
    writer: PipeWriter,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    /// It does not block, and is read only under the lock, so that the output keeps its order.
    reader: PipeReader,
    kept: Mutex<Kept>,
}

#[derive(Debug)]
struct Kept {
    end: VecDeque<u8>,
    log: Option<RotatingFile>,
    stream: Stream,
}

impl Output {
    /// Keeps only the end.
    pub fn new() -> anyhow::Result<Output> {
        Output::start(None).context("create a pipe")
    }

    /// Also appends to the log at `path`.
    pub fn logged_to(path: &Path) -> anyhow::Result<Output> {
        let log = RotatingFile::open(path).with_context(|| format!("open {}", path.display()))?;
        Output::start(Some(log)).context("create a pipe")
    }

    /// Returns a stdout or stderr for a process.
    pub fn stdio(&self) -> io::Result<Stdio> {
        self.writer.try_clone().map(Stdio::from)
    }

    /// Returns the end of all that has been written so far.
    pub fn end(&self) -> Foreign {
        self.shared.read();
        Foreign::new(String::from_utf8_lossy(self.shared.kept.locked().end.make_contiguous()))
    }

    fn start(log: Option<RotatingFile>) -> io::Result<Output> {
        let (reader, writer) = io::pipe()?;
        rustix::io::ioctl_fionbio(&reader, true)?;
        let kept = Kept { end: VecDeque::new(), log, stream: Stream::default() };
        let shared = Arc::new(Shared { reader, kept: Mutex::new(kept) });
        let own = Arc::clone(&shared);
        std::thread::Builder::new().name("output".to_owned()).spawn(move || {
            while own.read() {
                // After a signal, the next read finds nothing.
                let _ = poll(&mut [PollFd::new(own.reader.as_fd(), PollFlags::POLLIN)], PollTimeout::NONE);
            }
        })?;
        Ok(Output { writer, shared })
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        self.shared.read();
        self.shared.kept.locked().write(&[], true);
    }
}

impl Kept {
    fn write(&mut self, bytes: &[u8], is_last: bool) {
        if let Some(log) = &mut self.log {
            // A full disk also fails the history, which reports it.
            let _ = self.stream.write(bytes, is_last, |masked| log.append(masked));
        }
        self.end.extend(bytes);
        self.end.drain(..self.end.len().saturating_sub(END_BYTES_MAX));
    }
}

impl Shared {
    /// Keeps what the pipe holds, and returns whether more can come.
    fn read(&self) -> bool {
        let mut chunk = vec![0; CHUNK_BYTES];
        let mut kept = self.kept.locked();
        match (&self.reader).read(&mut chunk) {
            Ok(count) => {
                kept.write(&chunk[..count], count == 0);
                count > 0
            }
            Err(error) => matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn a_flood_leaves_two_full_files_and_its_end() {
        let dir = tempfile::tempdir().unwrap();
        let output = Output::logged_to(&dir.path().join("log")).unwrap();
        let mut flood = Command::new("sh");
        flood.args(["-c", "head -c 40000000 /dev/zero; echo the end"]).stdout(output.stdio().unwrap());
        assert!(flood.status().unwrap().success());
        let end = output.end().masked();
        assert!(end.ends_with("the end\n") && end.len() == END_BYTES_MAX);
        let read = |name| std::fs::read(dir.path().join(name)).unwrap();
        assert!(read("log").ends_with(b"the end\n"));
        assert!((8 << 20..17 << 20).contains(&(read("log").len() + read("log.old").len())));
        assert_eq!(dir.path().read_dir().unwrap().count(), 2);
    }
}
