//! Helper processes of a system file: set-up steps, probe commands and external clients.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use nix::sys::signal::{Signal, killpg};
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid};
use nix::unistd::Pid;

use crate::lab::sandbox::enter::VARIABLES;
use crate::system::quote_tail;

/// How much of the end of a process's output is read.
const OUTPUT_BYTES_MAX: u64 = 64 << 10;

/// A child in its own process group. Dropping it kills the group.
pub(super) struct Group(pub(super) Child);

impl Group {
    pub(super) fn spawn(command: &mut Command) -> anyhow::Result<Group> {
        for name in VARIABLES {
            command.env_remove(name);
        }
        let child = command.process_group(0).spawn();
        child.map(Group).with_context(|| format!("start {}", command.get_program().display()))
    }

    /// Kills the group and returns the child's exit status.
    fn finish(&mut self) -> std::io::Result<ExitStatus> {
        // Once the child is reaped, its pid may belong to another process.
        if self.peek().is_ok() {
            let _ = killpg(self.pid(), Signal::SIGKILL);
        }
        self.0.wait()
    }

    fn peek(&self) -> nix::Result<WaitStatus> {
        waitid(Id::Pid(self.pid()), WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT)
    }

    fn pid(&self) -> Pid {
        Pid::from_raw(self.0.id().cast_signed())
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        let _ = self.finish();
    }
}

/// Runs a command to completion and returns its status with its combined stdout and stderr.
pub(super) fn output(mut command: Command, timeout: Duration) -> anyhow::Result<(ExitStatus, String)> {
    let log = tempfile::tempfile().context("create a temporary file")?;
    let mut group =
        Group::spawn(command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log.try_clone()?))?;
    let deadline = Instant::now() + timeout;
    while group.peek() == Ok(WaitStatus::StillAlive) {
        ensure!(Instant::now() < deadline, "still running after {timeout:?}{}", quote_tail(&read_end(&log)));
        std::thread::sleep(Duration::from_millis(2));
    }
    Ok((group.finish()?, read_end(&log)))
}

/// Runs a command that must succeed and returns its output.
pub(super) fn run(command: Command, timeout: Duration) -> anyhow::Result<String> {
    let (status, text) = output(command, timeout)?;
    ensure!(status.success(), "failed with {status}{}", quote_tail(&text));
    Ok(text)
}

/// Reads the end of a log file.
pub(super) fn read_end(log: &File) -> String {
    let length = log.metadata().map_or(0, |meta| meta.len());
    let from = length.saturating_sub(OUTPUT_BYTES_MAX);
    let mut bytes = vec![0; usize::try_from(length - from).expect("at most OUTPUT_BYTES_MAX")];
    let count = log.read_at(&mut bytes, from).unwrap_or(0);
    String::from_utf8_lossy(&bytes[..count]).into_owned()
}
