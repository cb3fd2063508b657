//! Spawns programs with replacement clocks, and probes whether this machine allows it.

use std::process::{Child, Command, Stdio};

use anyhow::{Context, ensure};
use nix::unistd::Pid;

use super::{Page, install};
use crate::lab::sandbox::exec::this_program;

/// Spawns a traced `lab-exec` command and installs `clocks` in its program. The program may die with the
/// calling thread.
///
/// # Errors
/// If the program cannot start or the clocks cannot be installed. It is then killed.
pub fn spawn(command: &mut Command, clocks: &Page) -> anyhow::Result<Child> {
    let mut child = command.spawn()?;
    let pid = Pid::from_raw(i32::try_from(child.id()).context("pid of the child")?);
    if let Err(error) = install(pid, clocks) {
        let _ = child.kill().and_then(|()| child.wait());
        return Err(error.context("install the replacement clocks"));
    }
    Ok(child)
}

/// Returns why clock faults are unavailable, if they are. Tries them on a trivial program.
#[must_use]
pub fn refused() -> Option<String> {
    attempt().err().map(|error| format!("{error:#}"))
}

fn attempt() -> anyhow::Result<()> {
    let mut command = this_program();
    command.args(["lab-exec", "--die-with-parent"]).arg(std::process::id().to_string());
    command.args(["--traced", "--", "true"]);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    let status = spawn(&mut command, &Page::new()?)?.wait().context("wait for a program")?;
    ensure!(status.success(), "a program with replacement clocks exited with {status}");
    Ok(())
}
