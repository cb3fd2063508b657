//! Tells how a process has ended that is not our child. That needs Linux 6.15; see `pidfd_open(2)`.

use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

use rustix::process::{Pid, PidfdFlags, pidfd_open};

use crate::seccomp::wait_status;

#[derive(Debug)]
pub struct ExitWatch(OwnedFd);

impl ExitWatch {
    /// Returns `None` if the process has gone.
    #[must_use]
    pub fn open(pid: i32) -> Option<ExitWatch> {
        pidfd_open(Pid::from_raw(pid)?, PidfdFlags::empty()).ok().map(ExitWatch)
    }

    /// Returns its status once its parent has reaped it. An older kernel never gives one.
    #[must_use]
    pub fn status(&self) -> Option<ExitStatus> {
        wait_status(self.0.as_fd()).map(ExitStatus::from_raw)
    }
}
