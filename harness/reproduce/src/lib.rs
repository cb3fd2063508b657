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

use std::path::PathBuf;
use std::sync::Arc;

use ordeal_builtin::adapter::spec::StoreAdapter;
use ordeal_client::tls::ClientTlsArgs;
use ordeal_lab::ExistingLab;
use ordeal_output::exit::Cause;
use ordeal_output::failure::Failure;
use ordeal_output::progress::Screen;
use ordeal_plan::Options;
use ordeal_plan::maelstrom::Parameters;
use ordeal_results::artifacts::RunResult;
use ordeal_run::spec::{Adapter, FileAdapter, MaelstromAdapter, RunningAdapter, TestSpec};
use ordeal_system::file::FILE_NAME;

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
    let existing = spec.adapter.deployment().map(|_| ExistingLab::choice());
    let own = existing.or(spec.adapter.own_network()).map(Entry::Here);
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
        (None, Some(name)) => {
            let old = options.upgrade_from.as_deref();
            let file = FileAdapter::load(name, &mut options.set, (seed, options.speed), old)?;
            if !file.system.lists_nodes() {
                return Ok(Arc::new(file));
            }
            Arc::new(of_listed_nodes(file, options).map_err(Failure::of(Cause::SetUp))?)
        }
        (None, None) => Arc::new(StoreAdapter),
    })
}

/// The options of the built-in store name no system, so its file becomes their `cluster`.
fn of_listed_nodes(file: FileAdapter, options: &mut Options) -> anyhow::Result<RunningAdapter> {
    let deployment = Arc::new(file.system.remote_hosts()?);
    if !file.system.is_store() {
        return Ok(RunningAdapter::of_file(file, deployment));
    }
    let path = std::path::absolute(options.system.take().unwrap_or_default())?;
    options.cluster = Some(if path.is_dir() { path.join(FILE_NAME) } else { path });
    let variable = |name| std::env::var_os(name).map(PathBuf::from);
    let tls = ClientTlsArgs {
        cacert: variable("ORDEAL_CACERT"),
        cert: variable("ORDEAL_CERT"),
        key: variable("ORDEAL_KEY"),
    };
    tls.install()?;
    Ok(RunningAdapter::of_store(Arc::new(StoreAdapter), deployment))
}
