//! A run, from its settings to its verdict.
//!
//! `session` is the lifecycle that plans and scenarios share, and [`perform`] drives it from a plan, as `maelstrom`
//! does for Maelstrom nodes. Beside the
//! workload, [`nemesis`] injects faults and `monitor` checks what the nodes report. `setup` resolves the system
//! under test, `record` stores the schedule, and [`replay`] runs a stored schedule again.

mod capabilities;
pub mod interrupt;
mod maelstrom;
mod memory;
pub(crate) mod monitor;
pub mod nemesis;
pub mod perform;
pub(crate) mod preflight;
pub mod progress;
mod record;
pub mod replay;
pub(crate) mod session;
pub(crate) mod setup;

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
#[doc(hidden)]
pub use replay as again;

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::Context;
use ordeal_history::Budget;

use crate::artifacts::{Coverage, Requirement, Summary};
use crate::lab::{Choice, LabKind, NetChoice};
use crate::latch::Latch;
use crate::plan::{FaultKind, LeftOut, Options, PLAN_VERSION, Plan, PlannedFault, Settings, draw};
use crate::system::System;
use crate::verdict::Known;

pub use capabilities::means;

use interrupt::Interrupt;
use monitor::Monitor;
use progress::Screen;
use replay::Entry;
use session::Session;

/// What the user asks for.
#[derive(Debug, Clone)]
pub struct Order {
    /// What the run is to be.
    pub settings: Settings,
    /// Faults that were written down; `None`: they are drawn from the seed.
    pub written: Option<Vec<PlannedFault>>,
    /// Faults of `all` that cannot be had, and why.
    pub left_out: Vec<LeftOut>,
    /// Where runs are kept.
    pub store: PathBuf,
    /// Which network lab.
    pub net: NetChoice,
    /// The executable of the nodes.
    pub node_bin: PathBuf,
    /// Arguments for every node.
    pub node_args: Vec<String>,
    /// What judging may cost.
    pub budget: Budget,
    /// Operations that must be answered.
    pub require_ops: Option<usize>,
    /// What is required of its availability.
    pub require: Vec<Requirement>,
    /// Whether it is judged while it goes, and ends at the first violation.
    pub stop_at_violation: bool,
    /// Whether all packets are recorded.
    pub pcap: bool,
}

impl Order {
    /// What will be done.
    #[must_use]
    pub fn plan(&self) -> Plan {
        let settings = self.settings.clone();
        match self.written.clone() {
            Some(faults) => Plan { version: PLAN_VERSION, scenario: None, settings, faults },
            None => draw(&settings),
        }
    }
}

/// How a run ended.
#[derive(Debug)]
pub enum Ended {
    /// It ran inside a lab, in another process, which has said everything; its exit code.
    Elsewhere(u8),
    /// It ran here.
    Here(Box<Summary>),
}

/// The driver of a session that follows a plan.
struct Run<'a> {
    session: Session<'a>,
    order: &'a Order,
    options: &'a Options,
    choice: Choice,
    monitor: Monitor,
    coverage: Mutex<Coverage>,
}

/// Carries out a run.
///
/// # Errors
/// When it could not even begin: no lab, no store. Everything later is part of the summary.
pub fn execute(order: &Order) -> anyhow::Result<Ended> {
    execute_with(order, &Options::default())
}

/// Like [`execute`], with non-default [`Options`].
///
/// # Errors
/// As [`execute`].
pub fn execute_with(order: &Order, options: &Options) -> anyhow::Result<Ended> {
    match replay::enter_for(options, order.net)? {
        Entry::Elsewhere(code) => Ok(Ended::Elsewhere(code)),
        Entry::Here(choice) => {
            let system = setup::system(order, options)?;
            Ok(Ended::Here(Box::new(carry_out(order, options, choice, system, &Screen::new())?)))
        }
    }
}

/// Carries out a run of any system, in this lab, in this process.
///
/// # Errors
/// As [`execute`].
pub fn execute_in(order: &Order, choice: Choice, system: Arc<dyn System>) -> anyhow::Result<Summary> {
    carry_out(order, &Options::default(), choice, system, &Screen::new())
}

fn carry_out(
    order: &Order,
    options: &Options,
    choice: Choice,
    system: Arc<dyn System>,
    screen: &Screen,
) -> anyhow::Result<Summary> {
    check_changes(order, system.as_ref())?;
    nemesis::episodes::validate(order.written.as_deref().unwrap_or_default(), &order.settings)?;
    screen.say(&first_line(&choice, order));
    let shortage = memory::free_bytes().and_then(|free| memory::shortage(&order.settings, free));
    shortage.iter().for_each(|shortage| screen.say(shortage));
    let stop = Arc::new(Latch::new());
    let interrupt = Interrupt::watch(Arc::clone(&stop)).context("watch for signals")?;
    let session = Session::create(&order.store, order.plan(), system, screen, &interrupt, &stop)?;
    session.dir.write_requirements(&order.require)?;
    let (seed, path) = (order.settings.seed, session.dir.path().display());
    screen.say(&format!("seed {seed} (--seed {seed} repeats the plan), run {path}"));
    let run =
        Run { session, order, options, choice, monitor: Monitor::default(), coverage: Mutex::default() };
    run.write_planned()?;
    let mut known = Known {
        lab: Some(run.choice.kind),
        lab_reason: run.choice.why.clone(),
        require_ops: order.require_ops,
        ..Known::default()
    };
    run.session.report_error(match run.session.system.maelstrom() {
        Some(system) => run.perform_routed(system.router()),
        None => run.perform(&mut known.course),
    });
    run.session.report_error(run.write_executed().map_err(Into::into));
    let summary = run.session.conclude(known, Some(run.coverage().clone()), &order.budget)?;
    screen.clear();
    Ok(summary)
}

/// Refuses changes where the system under test knows of none.
fn check_changes(order: &Order, system: &dyn System) -> anyhow::Result<()> {
    let change = order.settings.faults.iter().find(|kind| kind.is_change());
    match (change, system.steward()) {
        (Some(kind), None) => anyhow::bail!(
            "fault `{kind}` cannot be had: {} does not let members or leaders be changed\n\
             hint: leave `{kind}` out of --faults",
            system.name()
        ),
        (Some(_), Some(_)) | (None, _) => Ok(()),
    }
}

/// Which lab and why, which faults, and which of `all` are left out.
fn first_line(choice: &Choice, order: &Order) -> String {
    let kind = match choice.kind {
        LabKind::Kernel => "kernel",
        LabKind::Proxy => "proxy",
    };
    let names: Vec<String> = order.settings.faults.iter().map(FaultKind::to_string).collect();
    let faults = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    if order.settings.workload.is_maelstrom() {
        let Settings { workload, nodes, clients, .. } = order.settings;
        return format!("workload {workload}; nodes: {nodes}; clients: {clients}; faults: {faults}");
    }
    let left_out: Vec<String> =
        order.left_out.iter().map(|(kind, reason)| format!("{kind} ({reason})")).collect();
    let left_out = match left_out.is_empty() {
        true => String::new(),
        false => format!("; left out: {}", left_out.join(", ")),
    };
    format!("network lab: {kind} ({}); faults: {faults}{left_out}", choice.why)
}

impl Run<'_> {
    fn coverage(&self) -> MutexGuard<'_, Coverage> {
        self.coverage.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
