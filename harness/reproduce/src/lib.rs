//! Runs a failure again: to measure it, to shrink it, or to show that it is gone.
//!
//! [`replay`] loads a stored run. The `reproducer` runs its schedule again, in several `child` processes at once, and
//! `sought` decides what each replay has shown.

#![expect(missing_docs, reason = "private to the workspace")]

pub mod child;
pub mod confidence;
pub mod crash_request;
pub mod export;
pub mod names;
pub mod real_time;
pub mod regression;
pub mod replay;
pub mod reproducer;
pub mod shrink;
pub mod sought;
pub mod subject;

use std::sync::Arc;

use ordeal_builtin::adapter::spec::StoreAdapter;
use ordeal_output::exit::Cause;
use ordeal_output::failure::Failure;
use ordeal_output::progress::Screen;
use ordeal_plan::Options;
use ordeal_plan::maelstrom::Parameters;
use ordeal_results::artifacts::RunResult;
use ordeal_run::spec::{Adapter, FileAdapter, MaelstromAdapter, TestSpec};

use self::replay::Entry;

/// How a run ended.
#[derive(Debug)]
pub enum Ended {
    /// It ran in a sandboxed process, which printed all output and exited with this code.
    Elsewhere(u8),
    /// It ran in this process.
    Here(Box<RunResult>),
}

/// Executes a test, in the sandbox if its network needs one.
pub fn execute_spec(spec: &TestSpec) -> anyhow::Result<Ended> {
    spec.adapter.fetch()?;
    let own = spec.adapter.own_network().map(Entry::Here);
    Ok(match own.map_or_else(|| replay::enter(spec.environment.net), Ok)? {
        Entry::Elsewhere(code) => Ended::Elsewhere(code),
        Entry::Here(choice) => Ended::Here(Box::new(spec.run(choice, &Screen::new())?)),
    })
}

/// Returns the adapter of the system that the options name. Given a seed, a system file draws the parameters that
/// vary, and adds them to the options.
pub fn adapter(options: &mut Options, seed: Option<u64>) -> Result<Arc<dyn Adapter>, Failure> {
    Ok(match (Parameters::of(options), &options.system) {
        (Some(parameters), _) => Arc::new(MaelstromAdapter(parameters.map_err(Failure::of(Cause::Usage))?)),
        (None, Some(name)) => Arc::new(FileAdapter::load(
            name,
            &mut options.set,
            (seed, options.speed),
            options.upgrade_from.as_deref(),
        )?),
        (None, None) => Arc::new(StoreAdapter),
    })
}
