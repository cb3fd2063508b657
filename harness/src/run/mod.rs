//! A run from its flags to its verdict.
//!
//! ```text
//!   execute   lab chosen, inside it, run directory, plan        what fails here is set-up: 13
//!     └ perform   nodes, clients, faults, heal, recover, final reads, stop
//!     └ conclude  history judged, summary, verdict.json, report.html        always, whatever perform met
//! ```
//!
//! * [`schedule`]: the faults; `roles`: whom they concern; `anchors`: what they wait for; [`changes`]: those that the cluster itself carries out; `hunt`: who drives a move is killed; `trouble`: what the ones have to know
//!   of the others. [`stage`]: the cluster as they see it.
//! * `meanwhile`: the judge of a run that is going, who stops it at the first violation; `gather`: what is kept of nodes then.
//! * `crashes`: nodes that ended uninvited, as they are told. `ledger`: what nodes say of themselves, held against each other.
//! * `played`: the schedule that it leaves behind; [`again`]: plays it once more.
//! * `finish`: judges what was recorded, and writes down what came of it.
//! * `means`: which faults this machine allows. `memory`: whether it can judge what will be recorded. [`screen`], [`interrupt`]: the user.

mod capabilities;
pub(crate) mod crashes;
pub(crate) mod finish;
pub mod interrupt;
mod memory;
pub(crate) mod monitor;
pub mod nemesis;
pub mod perform;
mod played;
pub mod progress;
pub mod replay;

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
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context;
use ordeal_history::{Budget, Header, Recorder};

use crate::artifacts::{Event, EventLog, Requirement, RunDir, Store, Summary};
use crate::exit::Cause;
use crate::lab::{Choice, LabKind, NetChoice};
use crate::latch::Latch;
use crate::plan::{FaultKind, LeftOut, PLAN_VERSION, Plan, PlannedFault, Settings, draw};
use crate::rng::{Stream, derive};
use crate::system::{OrdealOptions, OrdealSystem, System};

pub use capabilities::means;

use interrupt::Interrupt;
use monitor::invariants::Ledger;
use progress::Screen;
use replay::Entry;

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

/// A run in progress.
pub(crate) struct Run<'a> {
    pub(crate) order: &'a Order,
    pub(crate) choice: Choice,
    pub(crate) plan: Plan,
    pub(crate) dir: RunDir,
    pub(crate) origin: Instant,
    pub(crate) recorder: Arc<Recorder>,
    pub(crate) events: EventLog,
    pub(crate) system: Arc<dyn System>,
    pub(crate) screen: Screen,
    /// Set when clients and faults are to end.
    pub(crate) stop: Arc<Latch>,
    pub(crate) interrupt: Interrupt,
    causes: Mutex<Vec<(Cause, String)>>,
    ledger: Mutex<Ledger>,
}

/// Carries out a run.
///
/// # Errors
/// When it could not even begin: no lab, no store. Everything later is part of the summary.
pub fn execute(order: &Order) -> anyhow::Result<Ended> {
    match replay::enter(order.net)? {
        Entry::Elsewhere(code) => Ok(Ended::Elsewhere(code)),
        Entry::Here(choice) => Ok(Ended::Here(Box::new(execute_in(order, choice, system(order))?))),
    }
}

/// Carries out a run of any system, in this lab, in this process.
///
/// # Errors
/// As [`execute`].
pub fn execute_in(order: &Order, choice: Choice, system: Arc<dyn System>) -> anyhow::Result<Summary> {
    carry_out(order, choice, system, Screen::new())
}

fn carry_out(
    order: &Order,
    choice: Choice,
    system: Arc<dyn System>,
    screen: Screen,
) -> anyhow::Result<Summary> {
    check_changes(order, system.as_ref())?;
    screen.say(&first_line(&choice, order));
    let shortage = memory::free_bytes().and_then(|free| memory::shortage(&order.settings, free));
    shortage.iter().for_each(|shortage| screen.say(shortage));
    let store = Store::prepare(&order.store)?;
    let dir = store.create_run(jiff::Zoned::now().datetime(), order.settings.seed)?;
    let plan = order.plan();
    dir.write_plan(&plan)?;
    dir.write_requirements(&order.require)?;
    screen.say(&format!(
        "seed {} (--seed {0} repeats the plan), run {}",
        order.settings.seed,
        dir.path().display()
    ));
    let origin = Instant::now();
    let mut header = Header::default();
    header.notes.insert("run".to_owned(), dir.name());
    header.notes.insert("seed".to_owned(), order.settings.seed.to_string());
    let stop = Arc::new(Latch::new());
    let run = Run {
        choice,
        plan,
        origin,
        recorder: Arc::new(Recorder::create_at(&dir.history(), &header, origin)?),
        events: EventLog::create(&dir.events())?,
        system,
        dir,
        screen,
        interrupt: Interrupt::watch(Arc::clone(&stop)).context("watch for signals")?,
        stop,
        causes: Mutex::new(Vec::new()),
        ledger: Mutex::default(),
        order,
    };
    run.write_planned()?;
    let course = run.perform();
    // What was recorded is judged, also where nothing more can be written.
    run.admit(run.write_played().map_err(Into::into).and_then(|()| run.phase("check")));
    let summary = run.conclude(course)?;
    run.screen.clear();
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

fn system(order: &Order) -> Arc<dyn System> {
    let settings = &order.settings;
    Arc::new(OrdealSystem::new(OrdealOptions {
        exe: order.node_bin.clone(),
        cluster: ordeal_client::wire::ClusterId(derive(settings.seed, Stream::Cluster)),
        node_args: order.node_args.clone(),
        groups: settings.groups,
        replicas: settings.replicas,
        shards: settings.shards,
    }))
}

/// Which lab and why, which faults, and which of `all` are left out.
fn first_line(choice: &Choice, order: &Order) -> String {
    let kind = match choice.kind {
        LabKind::Kernel => "kernel",
        LabKind::Proxy => "proxy",
    };
    let names: Vec<String> = order.settings.faults.iter().map(FaultKind::to_string).collect();
    let faults = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
    let left_out: Vec<String> =
        order.left_out.iter().map(|(kind, reason)| format!("{kind} ({reason})")).collect();
    let left_out = match left_out.is_empty() {
        true => String::new(),
        false => format!("; left out: {}", left_out.join(", ")),
    };
    format!("network lab: {kind} ({}); faults: {faults}{left_out}", choice.why)
}

impl Run<'_> {
    pub(crate) fn now_ns(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_nanos()).expect("584 years fit")
    }

    pub(crate) fn time(&self) -> Duration {
        Duration::from_millis(self.order.settings.time_ms)
    }

    pub(crate) fn phase(&self, phase: &str) -> anyhow::Result<()> {
        Ok(self.events.write(&Event::Phase { at_ns: self.now_ns(), phase: phase.to_owned() })?)
    }

    /// Notes why this run is no success, and says it at once.
    pub(crate) fn blame(&self, cause: Cause, what: impl Into<String>) {
        let what = what.into();
        self.screen.say(&what);
        self.causes.lock().unwrap_or_else(PoisonError::into_inner).push((cause, what));
    }

    /// Notes what the harness itself could not do, beside whatever was found. A disk that is full says so again and again: once is enough.
    pub(crate) fn admit(&self, done: anyhow::Result<()>) {
        let Err(error) = done else { return };
        let what = format!("set-up failed: {}", progress::explain(&error));
        if !self.causes().iter().any(|(_, known)| *known == what) {
            self.blame(Cause::SetUp, what);
        }
    }

    pub(crate) fn causes(&self) -> Vec<(Cause, String)> {
        self.causes.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}
