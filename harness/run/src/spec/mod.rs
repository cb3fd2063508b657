//! The specification of a test, and how it is resolved.
//!
//! ```text
//!   RunRequest ─▶ its schedule ─▶ the defaults of an Adapter ─▶ resolve ─▶ TestSpec ─▶ run
//! ```
//!
//! Every way in becomes a [`TestSpec`], and everything after planning reads only that. What differs between kinds
//! of system is behind [`Adapter`]: `file` implements it for system files, and `maelstrom` for Maelstrom nodes.
//! `running` wraps an adapter for a cluster that is already up, and `consent` decides what may be done to that.

mod adapter;
mod consent;
mod draw;
mod file;
mod kinds;
mod maelstrom;
mod resolve;
mod running;
mod schedule_file;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context;
use ordeal_history::Budget;
use ordeal_lab::disk::Disks;
use ordeal_lab::sandbox::host;
use ordeal_lab::{Choice, NetChoice};
use ordeal_output::exit::Cause;
use ordeal_output::failure::Failure;
use ordeal_output::progress::Screen;
use ordeal_output::secrets;
use ordeal_plan::entry::kinds_of;
use ordeal_plan::{Entry, Fault, KindSet, LeftOut, Options, Plan, Settings};
use ordeal_results::artifacts::RunResult;
use ordeal_results::artifacts::require::Requirement;
use ordeal_system::NodeRole;

pub use self::adapter::{Adapter, Target};
pub use self::consent::permitted_kinds;
pub use self::file::FileAdapter;
pub use self::kinds::check_measurable;
pub use self::maelstrom::MaelstromAdapter;
pub use self::resolve::{LoadedRequest, resolve};
pub use self::running::RunningAdapter;
pub use self::schedule_file::ScheduleFile;
use crate::keep_up::Finished;
use crate::request::Guidance;

/// A resolved test.
#[derive(Clone)]
pub struct TestSpec {
    pub adapter: Arc<dyn Adapter>,
    pub settings: Settings,
    /// The timed faults, or the episodes.
    pub entries: Vec<Entry>,
    /// Whether they come from a schedule, and not from the seed.
    pub is_written: bool,
    /// The number of entries that the schedule itself has. Any later ones repeat them.
    pub written_entries: usize,
    /// The faults of the schedule that `--time` has cut off.
    pub late_faults: Vec<Fault>,
    /// The kinds that the run may inject. The settings have only their families.
    pub kinds: KindSet,
    /// Those that it must inject although they are no base kinds, because a flag, a role or a written fault names them.
    pub requested: KindSet,
    /// The kinds that its list leaves out by name. They do not even replace another kind, as a role may ask.
    pub excluded: KindSet,
    /// The options from which the settings were resolved. Those that [`Settings`] lacks are only here.
    pub options: Options,
    /// Whether the run may exceed its time, to try the fault kinds and roles that it has not reached.
    pub may_extend: bool,
    /// The unavailable kinds of `all`, with the reason.
    pub left_out: Vec<LeftOut>,
    pub node_bin: PathBuf,
    pub node_args: Vec<String>,
    pub checks: Checks,
    pub environment: Environment,
    pub guidance: Guidance,
}

/// The requirements of a run besides its workload's checker, and the budget of the checks.
#[derive(Debug, Clone, Default)]
pub struct Checks {
    pub budget: Budget,
    pub require_ops: Option<usize>,
    pub require: Vec<Requirement>,
    pub stop_at_violation: bool,
}

/// Where a test runs and what it keeps. A schedule stores none of it.
#[derive(Debug, Clone)]
pub struct Environment {
    /// The directory of runs.
    pub store: PathBuf,
    pub net: NetChoice,
    pub pcap: bool,
}

impl Environment {
    /// Returns the defaults for a directory of runs.
    pub fn at(store: PathBuf) -> Environment {
        Environment { store, net: NetChoice::Auto, pcap: false }
    }
}

impl TestSpec {
    /// Creates a test from complete settings and stored faults, with the default checks.
    pub fn new(
        adapter: Arc<dyn Adapter>,
        options: Options,
        settings: Settings,
        faults: &[Entry],
        environment: Environment,
    ) -> Result<TestSpec, Failure> {
        Ok(TestSpec {
            node_bin: node_bin(&options)?,
            node_args: node_args(options.node_args.clone())?,
            ..TestSpec::of_entries(adapter, settings, faults.to_vec(), options, environment)
        })
    }

    /// Returns the settings and the entries.
    pub fn plan(&self) -> Plan {
        Plan::of(self.settings.clone(), self.entries.clone())
    }

    /// Runs the test in this process.
    pub fn run(&self, choice: Choice, screen: &Screen) -> anyhow::Result<RunResult> {
        Ok(crate::perform::execute(self, choice, screen, None)?.result)
    }

    /// Like [`TestSpec::run`], but leaves a cluster that has failed up, with its files in the empty directory `dir`.
    pub fn run_and_keep_up(&self, choice: Choice, screen: &Screen, dir: &Path) -> anyhow::Result<Finished> {
        crate::perform::execute(self, choice, screen, Some(dir))
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Returns the options that reproduce the test, with the nodes' executable unless it is our own.
    pub fn stored_options(&self) -> Options {
        let own = host::ordeal_executable().ok();
        Options {
            node_bin: Some(self.node_bin.clone()).filter(|node_bin| own.as_ref() != Some(node_bin)),
            node_args: self.node_args.clone(),
            auto_time: self.options.auto_time,
            ..Options::of(&self.settings).over(self.options.clone()).for_their_system()
        }
    }

    /// Returns the kinds that both the run and a role allow.
    pub(crate) fn kinds_on(&self, role: &NodeRole) -> KindSet {
        self.kinds.intersection(role.kinds())
    }

    /// Returns the file system that the faults and triggers need.
    pub fn disks(&self) -> Disks {
        self.settings.disks_for(&self.entries)
    }

    /// Returns a test of written entries that still lacks the nodes' executable.
    fn of_entries(
        adapter: Arc<dyn Adapter>,
        settings: Settings,
        entries: Vec<Entry>,
        options: Options,
        environment: Environment,
    ) -> TestSpec {
        TestSpec {
            adapter,
            kinds: options.kinds_of_entries(&settings, &entries),
            requested: kinds_of(&entries).filter(|kind| !kind.is_base()),
            excluded: options.episode_faults.map(|selection| selection.excluded).unwrap_or_default(),
            written_entries: entries.len(),
            settings,
            entries,
            is_written: true,
            late_faults: Vec::new(),
            options,
            may_extend: false,
            left_out: Vec::new(),
            node_bin: PathBuf::new(),
            node_args: Vec::new(),
            checks: Checks::default(),
            environment,
            guidance: Guidance::default(),
        }
    }
}

/// Returns the absolute path of the nodes' executable.
pub fn node_bin(options: &Options) -> Result<PathBuf, Failure> {
    let path = match &options.node_bin {
        Some(path) => path.canonicalize().map_err(|error| {
            anyhow::anyhow!("--node-bin {}: {error}\nhint: name an executable file", path.display())
        }),
        None => host::ordeal_executable().map_err(Into::into),
    };
    path.map_err(Failure::of(Cause::SetUp))
}

/// Marks the secrets among the nodes' arguments, and refuses stored ones that lack any.
fn node_args(arguments: Vec<String>) -> Result<Vec<String>, Failure> {
    secrets::mark(|marks| marks.arguments(&arguments));
    secrets::require(arguments.join(" ")).context("--node-arg").map_err(Failure::of(Cause::BadInput))?;
    Ok(arguments)
}
