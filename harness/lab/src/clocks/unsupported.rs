//! Refuses to replace clocks on architectures other than x86-64.

use nix::unistd::Pid;

use super::Page;
use crate::seccomp::{Listener, Notification, Rule};

/// Clock faults are not supported on this architecture.
///
/// # Errors
/// Always.
pub fn install(_child: Pid, _page: &Page) -> anyhow::Result<()> {
    anyhow::bail!("clock faults need x86-64")
}

pub(super) fn rules(_is_fast: bool) -> anyhow::Result<Vec<Rule>> {
    anyhow::bail!("only programs for x86-64 are supported")
}

#[derive(Debug, Default)]
pub(super) struct Patcher {}

impl Patcher {
    pub(super) fn serves(_call: &Notification) -> bool {
        false
    }

    pub(super) fn serve(
        &self,
        _listener: &Listener,
        _call: &Notification,
        _page: &Page,
    ) -> anyhow::Result<()> {
        anyhow::bail!("only programs for x86-64 are supported")
    }
}
