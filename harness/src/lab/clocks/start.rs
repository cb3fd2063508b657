//! Starts programs with clocks of their own, and finds out whether that works here.

use std::process::{Child, Command, Stdio};

use anyhow::{Context, ensure};
use nix::unistd::Pid;

use super::{Page, graft};
use crate::lab::sandbox::exec::this_program;

/// Starts `lab-exec … --traced -- PROGRAM …`, and gives the program these clocks before it begins. The thread must stay: the program may die
/// with it.
///
/// # Errors
/// When it cannot be started, or its clocks stay the machine's; it is ended then.
pub fn spawn(command: &mut Command, clocks: &Page) -> anyhow::Result<Child> {
    let mut child = command.spawn()?;
    let pid = Pid::from_raw(i32::try_from(child.id()).context("pid of the child")?);
    if let Err(error) = graft(pid, clocks) {
        // It is stopped, half done.
        let _ = child.kill().and_then(|()| child.wait());
        return Err(error.context("give a program clocks of its own"));
    }
    Ok(child)
}

/// Why programs cannot have clocks of their own here, if they cannot: found out by giving some to a program that does nothing.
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
    ensure!(status.success(), "a program that is to have clocks of its own ended with {status}");
    Ok(())
}
