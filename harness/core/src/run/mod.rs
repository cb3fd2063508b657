//! A run, from its settings to its verdict.
//!
//! `session` is the lifecycle that plans and scenarios share. [`perform`] drives it from a plan.
//! Alongside the workload, [`nemesis`] injects faults and `monitor`
//! checks what the nodes report. `recovery` checks that they work again after the faults. `observation` stores what
//! they did, and `record` the schedule.

mod capabilities;
pub mod interrupt;
mod memory;
#[doc(hidden)]
pub mod monitor;
pub mod nemesis;
mod observation;
pub mod perform;
pub mod progress;
mod record;
mod recovery;
#[doc(hidden)]
pub mod session;

// Paths of the first release.
#[doc(hidden)]
pub use nemesis::active as trouble;
#[doc(hidden)]
pub use nemesis::admin as changes;
#[doc(hidden)]
pub use nemesis::schedule;
#[doc(hidden)]
pub use nemesis::target as stage;
#[doc(hidden)]
pub use progress as screen;

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::Context;
use ordeal_history::Budget;

use crate::artifacts::{Coverage, Requirement, Summary};
use crate::lab::{Choice, LabKind, NetChoice};
use crate::latch::Latch;
use crate::plan::{FaultKind, LeftOut, Options, PLAN_VERSION, Plan, PlannedFault, Settings, draw};
use crate::system::{System, printable};
use crate::verdict::RunFacts;
use crate::verdict::weak::Expected;
use crate::workload::registry::{self, Entry};

pub use capabilities::capabilities;

use interrupt::Interrupt;
use monitor::Monitor;
use progress::Screen;
use session::Session;

// Names of the first release.
#[doc(hidden)]
pub use self::{RunConfig as Order, capabilities::capabilities as means};

/// The configuration of a run.
#[derive(Debug, Clone)]
pub struct RunConfig {
    /// The run's settings.
    pub settings: Settings,
    /// The faults of a schedule, or `None` to generate them from the seed.
    pub written: Option<Vec<PlannedFault>>,
    /// The unavailable kinds of `all`, with the reason.
    pub left_out: Vec<LeftOut>,
    /// The directory in which runs are stored.
    pub store: PathBuf,
    /// The network backend.
    pub net: NetChoice,
    /// The executable of the nodes.
    pub node_bin: PathBuf,
    /// Arguments for every node.
    pub node_args: Vec<String>,
    /// The checker's resource limits.
    pub budget: Budget,
    /// The minimum number of completed operations.
    pub require_ops: Option<usize>,
    /// The availability requirements.
    pub require: Vec<Requirement>,
    /// Whether to check online and stop at the first violation.
    pub stop_at_violation: bool,
    /// Whether all packets are recorded.
    pub pcap: bool,
}

impl RunConfig {
    /// Returns the run's plan.
    #[must_use]
    pub fn plan(&self) -> Plan {
        let settings = self.settings.clone();
        match self.written.clone() {
            Some(faults) => Plan { version: PLAN_VERSION, scenario: None, settings, faults },
            None => draw(&settings),
        }
    }
}

/// The driver of a session that follows a plan.
struct Run<'a> {
    session: Session<'a>,
    config: &'a RunConfig,
    options: &'a Options,
    choice: Choice,
    /// The workload, and those that run beside it.
    workloads: Vec<Entry>,
    monitor: Monitor,
    coverage: Mutex<Coverage>,
    recovery: Mutex<recovery::Recovery>,
    /// The progress line during a long wait for recovery.
    waiting_for: Mutex<Option<String>>,
}

/// Executes a run of any system in this process, on the given network backend.
///
/// # Errors
/// If the run cannot start. Later errors are in the summary.
pub fn execute_in(config: &RunConfig, choice: Choice, system: Arc<dyn System>) -> anyhow::Result<Summary> {
    execute_here(config, &Options::default(), choice, system, &Screen::new())
}

#[doc(hidden)]
pub fn execute_here(
    config: &RunConfig,
    options: &Options,
    choice: Choice,
    system: Arc<dyn System>,
    screen: &Screen,
) -> anyhow::Result<Summary> {
    check_changes(config, system.as_ref())?;
    let capabilities = system.capabilities();
    nemesis::episodes::validate(
        config.written.as_deref().unwrap_or_default(),
        &config.settings,
        &capabilities.actions,
    )?;
    let workload = registry::find(&options.workload_name(&config.settings), &capabilities)?;
    let workloads = [vec![workload.clone()], workload.companions(&capabilities.features)].concat();
    screen.say(&first_line(&choice, config, system.as_ref()));
    let warning = memory::free_bytes().and_then(|free| memory::low_memory_warning(&config.settings, free));
    warning.iter().for_each(|warning| screen.say(warning));
    let stop = Arc::new(Latch::new());
    let interrupt = Interrupt::watch(Arc::clone(&stop)).context("watch for signals")?;
    let session =
        Session::create(&config.store, config.plan(), &workloads, system, screen, &interrupt, &stop)?;
    session.dir.write_requirements(&config.require)?;
    let (seed, path) = (config.settings.seed, session.dir.path().display());
    screen.say(&format!("seed {seed} (--seed {seed} repeats the plan), run {path}"));
    if !options.set.is_empty() && session.system.router().is_none() {
        screen.say(&printable(&format!("parameters: {}", options.set.join(", "))));
    }
    if options.auto_time {
        let (count, minutes) = (session.plan.faults.len(), Options::AUTO_TIME_MAX.as_secs() / 60);
        screen.say(&format!("time: until {count} episodes have run, at most {minutes} minutes"));
    }
    let run = Run {
        session,
        config,
        options,
        choice,
        workloads,
        monitor: Monitor::default(),
        coverage: Mutex::default(),
        recovery: Mutex::default(),
        waiting_for: Mutex::default(),
    };
    run.write_planned()?;
    let mut facts = RunFacts {
        lab: Some(run.choice.kind),
        lab_reason: run.choice.why.clone(),
        require_ops: config.require_ops,
        ..RunFacts::default()
    };
    run.session.report_error(run.perform(&mut facts.course));
    run.session.report_error(run.write_executed().map_err(Into::into));
    let faults = &run.session.plan.faults;
    let expected = Expected {
        kinds: faults
            .iter()
            .map(|planned| planned.fault.kind())
            .chain(nemesis::episodes::kinds(faults))
            .collect(),
        fails_over: capabilities.fails_over && config.settings.nodes >= 3,
        is_time_auto: options.auto_time,
        is_required: options.require_coverage == Some(true),
    };
    let summary = run.session.conclude(facts, Some((run.coverage().clone(), expected)), &config.budget)?;
    screen.clear();
    Ok(summary)
}

/// Refuses admin faults if the system under test has no admin API.
fn check_changes(config: &RunConfig, system: &dyn System) -> anyhow::Result<()> {
    let change = config.settings.faults.iter().find(|kind| kind.is_change());
    match (change, system.steward()) {
        (Some(kind), None) => anyhow::bail!(
            "fault `{kind}` is unavailable: {} has no API for membership changes or leadership transfer\n\
             hint: leave `{kind}` out of --faults",
            system.name()
        ),
        (Some(_), Some(_)) | (None, _) => Ok(()),
    }
}

/// Describes the network backend and why it was chosen, the faults, and the kinds that are left out.
fn first_line(choice: &Choice, config: &RunConfig, system: &dyn System) -> String {
    let kind = match choice.kind {
        LabKind::Kernel => "kernel",
        LabKind::Proxy => "proxy",
    };
    let names: Vec<String> = config.settings.faults.iter().map(FaultKind::to_string).collect();
    let faults = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    if system.router().is_some() {
        let Settings { workload, nodes, clients, .. } = config.settings;
        return format!("workload {workload}; nodes: {nodes}; clients: {clients}; faults: {faults}");
    }
    let left_out: Vec<String> =
        config.left_out.iter().map(|(kind, reason)| format!("{kind} ({reason})")).collect();
    let left_out = match left_out.is_empty() {
        true => String::new(),
        false => format!("; left out: {}", left_out.join(", ")),
    };
    format!("network: {kind} ({}); faults: {faults}{left_out}", choice.why)
}

impl Run<'_> {
    fn waiting_for(&self) -> MutexGuard<'_, Option<String>> {
        self.waiting_for.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn coverage(&self) -> MutexGuard<'_, Coverage> {
        self.coverage.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
