//! Replaces the clocks of programs for x86-64.
//!
//! `install` maps `code`, `hook` and a `vdso` copy into a new program. `patch` sends each of the `calls` that have a
//! timeout to the hook, with the jumps that `site` plans. Both control threads through the tracer's `tracee`.

mod calls;
mod code;
mod hook;
mod install;
mod patch;
mod site;
mod vdso;

use nix::libc;

pub use self::install::install;
use super::Page;
use crate::seccomp::{Condition, Listener, Notification, Rule};

const EXECS: [libc::c_long; 2] = [libc::SYS_execve, libc::SYS_execveat];

/// Returns the calls that the harness must see.
pub(super) fn rules(is_fast: bool) -> anyhow::Result<Vec<Rule>> {
    let outside_hook = Condition::CalledOutside { start: install::BASE, bytes: install::BYTES_MAX };
    let timed = calls::CALLS.iter().filter(|_| is_fast);
    let timed =
        timed.map(|it| Rule { number: it.number, conditions: [it.conditions, &[outside_hook]].concat() });
    Ok(EXECS.map(|number| Rule { number, conditions: vec![] }).into_iter().chain(timed).collect())
}

/// Serves the calls of the [`rules`].
#[derive(Debug, Default)]
pub(super) struct Patcher(patch::Sites);

impl Patcher {
    pub(super) fn serves(call: &Notification) -> bool {
        EXECS.contains(&call.number) || calls::CALLS.iter().any(|it| it.number == call.number)
    }

    /// Serves a call, on a thread that then exits. The caller lets the call continue if it still waits. An error means
    /// that a program has kept the real clocks.
    pub(super) fn serve(&self, listener: &Listener, call: &Notification, page: &Page) -> anyhow::Result<()> {
        match EXECS.contains(&call.number) {
            true => install::follow_exec(listener, call, page),
            false => self.0.redirect(listener, call),
        }
    }
}
