//! Waits for a child process while forwarding termination signals to it.

use std::process::Child;

use anyhow::Context;
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::Pid;
use signal_hook::consts::SIGCHLD;
use signal_hook::iterator::Signals;

use crate::procfs::has_signal;

/// Exit code of a failed set-up.
pub(crate) const SETUP_FAILED: u8 = 13;
/// The signals that are forwarded to the child.
pub(crate) const FORWARDED: [Signal; 4] = [Signal::SIGINT, Signal::SIGTERM, Signal::SIGHUP, Signal::SIGQUIT];

/// Waits for a child and forwards signals to it. It uses one thread, because a process that has unshared its
/// pid namespace cannot create more.
pub(crate) struct SignalForwarder {
    signals: Signals,
    /// The signal that the child gets in place of SIGTERM.
    stop_signal: Signal,
    has_forwarded: bool,
}

/// The processes to reap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reap {
    /// Only the child.
    Child,
    /// Orphans too, as pid 1 must.
    All,
}

impl SignalForwarder {
    /// Installs the handlers. Call it before spawning the child, so that no signal is lost.
    pub(crate) fn new() -> anyhow::Result<SignalForwarder> {
        // A SIGHUP handler would undo `nohup`.
        let is_handled =
            |signal: &Signal| *signal != Signal::SIGHUP || !has_signal("self", "SigIgn", *signal);
        // SIGCHLD ends the wait if the child exits just after it was polled.
        let caught = FORWARDED.into_iter().filter(is_handled).map(|signal| signal as i32).chain([SIGCHLD]);
        let signals = Signals::new(caught).context("install signal handlers")?;
        Ok(SignalForwarder { signals, stop_signal: Signal::SIGTERM, has_forwarded: false })
    }

    /// Forwards SIGTERM as another signal.
    pub(crate) fn stopping_with(self, stop_signal: Signal) -> SignalForwarder {
        SignalForwarder { stop_signal, ..self }
    }

    /// Forwards one more signal, unless it cannot be handled.
    pub(crate) fn also(self, signal: Signal) -> anyhow::Result<SignalForwarder> {
        if !signal_hook::consts::FORBIDDEN.contains(&(signal as i32)) {
            self.signals.add_signal(signal as i32).context("install a signal handler")?;
        }
        Ok(self)
    }

    /// Returns whether the child was asked to end.
    pub(crate) fn has_forwarded(&self) -> bool {
        self.has_forwarded
    }

    /// Reaps orphans until a signal asks this process to end, and returns the exit code 0.
    pub(crate) fn idle(mut self) -> u8 {
        while self.signals.wait().all(|number| number == SIGCHLD) {
            // It fails once there are none.
            let _ = reap_exited(Pid::this(), Reap::All);
        }
        0
    }

    /// The exit code is the child's, or 128 + the signal that ended it.
    pub(crate) fn wait(&mut self, child: &Child, reap: Reap) -> anyhow::Result<u8> {
        let pid = Pid::from_raw(i32::try_from(child.id()).context("pid of the child")?);
        loop {
            if let Some(code) = reap_exited(pid, reap)? {
                return Ok(code);
            }
            for number in self.signals.wait().filter(|&number| number != SIGCHLD) {
                if let Ok(signal) = Signal::try_from(number) {
                    self.has_forwarded = true;
                    // The child is not reaped yet, so its pid cannot have been reused.
                    let _ = kill(pid, if signal == Signal::SIGTERM { self.stop_signal } else { signal });
                }
            }
        }
    }
}

/// Reaps exited processes. Returns the exit code of `child` if it is among them.
fn reap_exited(child: Pid, reap: Reap) -> anyhow::Result<Option<u8>> {
    let target = match reap {
        Reap::Child => child,
        Reap::All => Pid::from_raw(-1),
    };
    loop {
        match waitpid(target, Some(WaitPidFlag::WNOHANG)) {
            Ok(WaitStatus::StillAlive) => return Ok(None),
            Ok(status) if status.pid() == Some(child) => return Ok(Some(code_of(status))),
            Ok(_) | Err(Errno::EINTR) => {}
            Err(error) => return Err(error).context("wait for the child"),
        }
    }
}

pub(crate) fn code_of(status: WaitStatus) -> u8 {
    match status {
        WaitStatus::Exited(_, code) => u8::try_from(code).unwrap_or(SETUP_FAILED),
        WaitStatus::Signaled(_, signal, _) => 128u8.saturating_add(u8::try_from(signal as i32).unwrap_or(0)),
        _ => SETUP_FAILED,
    }
}
