//! Spawns programs with replacement clocks, and probes whether this machine allows it.

use std::process::{Child, Command, Stdio};

use anyhow::Context;
use nix::unistd::Pid;

use super::{Page, install};
use crate::lab::sandbox::command::Launch;
use crate::lab::sandbox::command::stdout_or_error;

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

/// Returns why clock faults are unavailable, if they are. Starts a trivial program exactly as a node
/// is started, which includes a test of each replacement clock.
#[must_use]
pub fn refused() -> Option<String> {
    attempt().err().map(|error| format!("{error:#}"))
}

fn attempt() -> anyhow::Result<()> {
    let page = Page::new()?;
    let mut command = Launch { clocks: Some(page.path()), ..Launch::default() }.wrap(&Command::new("true"));
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    let output = spawn(&mut command, &page)?.wait_with_output().context("wait for the test program")?;
    stdout_or_error(output).map(drop)
}
