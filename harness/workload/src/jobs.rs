//! The jobs workload: submits jobs with unique ids, which the system's own workers run.
//!
//! The history has only the submissions. `run::jobs` collects what the workers did, and `verdict::jobs` compares the two.

use anyhow::bail;
use ordeal_history::check::Analysis;
use ordeal_system::file::jobs;
use ordeal_system::op::Op;

use super::builtin::{Builtin, ConsistencyOptions};
use super::{Checker, Context, Generator, Recording};

pub(super) const WORKLOAD: Builtin = Builtin {
    name: jobs::WORKLOAD,
    about: "Submits jobs, which the workers of a system file must run",
    model: None,
    consistency_options: ConsistencyOptions::Fixed,
    generator: |_| Box::new(Jobs),
    emulation: None,
    joins_mix: None,
    is_key_value: false,
};

pub(super) struct Jobs;

impl Generator for Jobs {
    fn next(&mut self, context: &mut Context<'_>) -> anyhow::Result<Op> {
        Ok(Op::write("submit", context.unique()))
    }
}

impl Checker for Jobs {
    fn check(&self, _history: &Recording) -> anyhow::Result<Analysis> {
        bail!("a history does not show which jobs ran\nhint: test the workload jobs with `ordeal run`")
    }
}
