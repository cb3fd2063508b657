//! A pseudo-terminal for an interactive `cluster exec`, as under ssh.
//!
//! The caller's terminal cannot control a process of the cluster's session. So it is put into raw mode and relayed to a
//! new one, which turns Ctrl-C into a signal for the command.

use std::fs::File;
use std::io::{self, IsTerminal, Read, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::thread;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::unistd::{getpgrp, tcgetpgrp};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr, tcsetwinsize};
use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGWINCH};
use signal_hook::iterator::Signals;

/// Dropping it restores the caller's terminal.
pub(super) struct Terminal {
    /// The command's side.
    device: OwnedFd,
    controller: File,
    original: Termios,
}

impl Terminal {
    /// Opens one if this process is in the foreground of a terminal, and neither its input nor its output is redirected.
    pub(super) fn open() -> io::Result<Option<Terminal>> {
        if !io::stdout().is_terminal() || tcgetpgrp(io::stdin()) != Ok(getpgrp()) {
            return Ok(None);
        }
        let pair = nix::pty::openpty(None, None)?;
        let terminal = Terminal {
            device: pair.slave,
            controller: pair.master.into(),
            original: tcgetattr(io::stdin())?,
        };
        tcsetattr(&terminal.device, OptionalActions::Now, &terminal.original)?;
        terminal.follow_signals()?;
        copy_size(&terminal.controller);
        let mut raw = terminal.original.clone();
        raw.make_raw();
        tcsetattr(io::stdin(), OptionalActions::Now, &raw)?;
        Ok(Some(terminal))
    }

    pub(super) fn device(&self) -> BorrowedFd<'_> {
        self.device.as_fd()
    }

    /// Relays keys and output until `result` is readable and all output is shown.
    pub(super) fn relay(mut self, result: BorrowedFd<'_>) -> io::Result<()> {
        let mut keys = self.controller.try_clone()?;
        thread::Builder::new()
            .name("keys".to_owned())
            .spawn(move || io::copy(&mut io::stdin(), &mut keys))?;
        let mut bytes = [0; 4096];
        let mut has_ended = false;
        loop {
            let mut sources = [self.controller.as_fd(), result].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
            match poll(&mut sources, PollTimeout::NONE) {
                Err(Errno::EINTR) => continue,
                polled => polled?,
            };
            if sources[0].any() == Some(true) {
                let Ok(count @ 1..) = self.controller.read(&mut bytes) else { return Ok(()) };
                io::stdout().write_all(&bytes[..count])?;
                io::stdout().flush()?;
            } else if has_ended {
                return Ok(());
            } else {
                // The last output may have come between the checks of the two sources.
                has_ended = true;
            }
        }
    }

    /// Passes on changes of the window's size, and restores the terminal before a signal ends this process.
    fn follow_signals(&self) -> io::Result<()> {
        let mut signals = Signals::new([SIGWINCH, SIGHUP, SIGINT, SIGQUIT, SIGTERM])?;
        let controller = self.controller.try_clone()?;
        let original = self.original.clone();
        thread::Builder::new().name("signals".to_owned()).spawn(move || {
            for signal in signals.forever() {
                if signal == SIGWINCH {
                    copy_size(&controller);
                } else {
                    restore(&original);
                    let _never_returns = signal_hook::low_level::emulate_default_handler(signal);
                }
            }
        })?;
        Ok(())
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        restore(&self.original);
    }
}

fn restore(settings: &Termios) {
    let _hung_up = tcsetattr(io::stdin(), OptionalActions::Now, settings);
}

fn copy_size(controller: &File) {
    let _hung_up = tcgetwinsize(io::stdin()).and_then(|size| tcsetwinsize(controller, size));
}
