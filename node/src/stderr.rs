//! Non-blocking logging to stderr. If the reader stalls, lines are dropped rather than blocking the node.

use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use tracing::Level;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

/// Bytes that a writable pipe accepts without blocking.
const WRITE_BYTES_MAX: usize = 4096;

/// Starts logging at the level in `ORDEAL_LOG`.
pub(crate) fn log() {
    let filter = filter(&std::env::var("ORDEAL_LOG").unwrap_or_default());
    let colour = io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    let log = tracing_subscriber::fmt::layer()
        .with_writer(|| NonBlocking(io::stderr().lock()))
        .with_ansi(colour)
        // Reporting a failed write to stderr on stderr would panic, as on a full disk.
        .log_internal_errors(false);
    // An embedding program may already have installed a subscriber.
    let _set_up_already = tracing_subscriber::registry().with(log).with(filter).try_init();
}

/// Parses a level, or a list such as `warn,ordeal_node::server=debug`. Anything else means `info`.
fn filter(setting: &str) -> Targets {
    match setting.parse() {
        Ok(targets) if !setting.is_empty() => targets,
        _ => Targets::new().with_default(Level::INFO),
    }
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
    fn the_setting_chooses_a_level_for_all_modules_or_for_some() {
        for (setting, most_detailed) in [
            ("", Level::INFO),
            ("node=loud", Level::INFO),
            ("error", Level::ERROR),
            ("DEBUG", Level::DEBUG),
            ("warn,ordeal_node::server=debug", Level::DEBUG),
            ("warn,ordeal_node::raft=debug", Level::WARN),
        ] {
            for level in [Level::ERROR, Level::WARN, Level::INFO, Level::DEBUG, Level::TRACE] {
                let is_logged = filter(setting).would_enable("ordeal_node::server::net", &level);
                assert_eq!(is_logged, level <= most_detailed, "{level} with `{setting}`");
            }
        }
    }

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
