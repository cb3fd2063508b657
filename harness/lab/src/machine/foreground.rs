//! Runs a container's program as the foreground job of its terminal, so that Ctrl-C reaches only that program and not the
//! processes that wait for it.

use std::os::unix::process::CommandExt;
use std::process::Command;

use nix::errno::Errno;
use nix::sys::signal::{SigSet, Signal, killpg};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, tcsetpgrp};

use crate::sandbox::signals::code_of;

/// Returns the program's exit code. The standard input must be the controlling terminal.
pub(super) fn run(command: &mut Command) -> anyhow::Result<u8> {
    let job = Pid::from_raw(command.process_group(0).spawn()?.id().cast_signed());
    // This process may itself be in the background.
    SigSet::from(Signal::SIGTTOU).thread_block()?;
    tcsetpgrp(std::io::stdin(), job)?;
    loop {
        match waitpid(job, Some(WaitPidFlag::WUNTRACED)) {
            // It used the terminal too early, or got Ctrl-Z. There is no shell that could resume it.
            Ok(WaitStatus::Stopped(_, Signal::SIGTTIN | Signal::SIGTTOU | Signal::SIGTSTP)) => {
                killpg(job, Signal::SIGCONT)?;
            }
            Ok(WaitStatus::Stopped(..)) | Err(Errno::EINTR) => {}
            ended => return Ok(code_of(ended?)),
        }
    }
}
