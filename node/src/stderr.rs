//! Non-blocking logging to stderr. If the reader stalls, lines are dropped rather than blocking the node.

use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use tracing_subscriber::EnvFilter;

/// Bytes that a writable pipe accepts without blocking.
const WRITE_BYTES_MAX: usize = 4096;

/// Starts logging at the level in `ORDEAL_LOG`.
pub(crate) fn log() {
    let filter = EnvFilter::try_from_env("ORDEAL_LOG").unwrap_or_else(|_| EnvFilter::new("info"));
    let colour = io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    let log = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(|| NonBlocking(io::stderr().lock()))
        .with_ansi(colour)
        // Reporting a failed write to stderr on stderr would panic, as on a full disk.
        .log_internal_errors(false);
    // An embedding program may already have installed a subscriber.
    let _set_up_already = log.try_init();
}

/// A writer that drops data instead of blocking.
struct NonBlocking<W>(W);

impl<W: Write + AsFd> Write for NonBlocking<W> {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        let mut poll_fds = [PollFd::new(self.0.as_fd(), PollFlags::POLLOUT)];
        if poll(&mut poll_fds, PollTimeout::ZERO) == Ok(0) {
            return Ok(text.len());
        }
        self.0.write(&text[..text.len().min(WRITE_BYTES_MAX)])
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn logging_does_not_block_on_an_unread_pipe() {
        let (mut read, write) = io::pipe().unwrap();
        let mut log = NonBlocking(write);
        // More than any pipe holds.
        (0..10_000).for_each(|_| log.write_all(&[b'x'; 500]).unwrap());
        let mut some = vec![0; 64 << 10];
        read.read_exact(&mut some[..WRITE_BYTES_MAX]).unwrap();
        drop(log);
        read.read_to_end(&mut some).unwrap();
        assert!(some.len() > 64 << 10, "the output that fitted was written");
    }
}
