//! Writes the events of faults, and reads their kinds back.
//!
//! Schedules, admin faults, episodes and scenarios all log through it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_cluster::{Evidence, NotVerified};
use ordeal_lab::Link;
use ordeal_plan::{Entry, Fault, FaultKind, KindSet};

use super::{Event, EventLog, RunDir, StoreError};

type Logged = Result<(), StoreError>;

/// Identifies a fault in the log.
pub struct FaultEntry {
    pub number: usize,
    pub kind: FaultKind,
    pub name: String,
}

/// A fault that has begun.
#[derive(Debug, Clone)]
pub struct VerifiedFault {
    pub number: usize,
    pub kind: FaultKind,
    /// The nodes and the links that it has hit, if it named them.
    pub nodes: Vec<NodeId>,
    pub links: BTreeSet<Link>,
    /// Whether those links carry nothing at all.
    pub are_links_silent: bool,
    pub asked_ns: u64,
    pub verified_ns: u64,
    pub undone_ns: Option<u64>,
}

/// A run's event log with the run's clock.
#[derive(Clone, Copy)]
pub struct FaultLog<'a> {
    pub events: &'a EventLog,
    /// Returns the nanoseconds since the run began.
    pub now_ns: &'a (dyn Fn() -> u64 + Sync),
}

impl FaultLog<'_> {
    /// Numbers a fault. Timed faults have their position in the plan instead.
    pub fn next_number(self) -> usize {
        self.events.faults.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns the evidence of an action that was requested at `asked_ns` and has just taken effect.
    pub fn evidence(self, asked_ns: u64, proof: impl Into<String>) -> Evidence {
        let now_ns = (self.now_ns)();
        Evidence {
            asked_ns,
            applied_ns: now_ns,
            verified_ns: now_ns,
            proof: proof.into(),
            unsynced: Vec::new(),
        }
    }

    /// `done` is the fault's line in the stored schedule.
    pub fn began(
        self,
        FaultEntry { number: fault, kind, name }: FaultEntry,
        links: BTreeSet<Link>,
        evidence: Vec<Evidence>,
        done: Option<Entry>,
    ) -> Logged {
        let verified_ns = (self.now_ns)();
        let verified = VerifiedFault {
            number: fault,
            kind,
            nodes: Vec::new(),
            links: BTreeSet::new(),
            are_links_silent: false,
            asked_ns: evidence.iter().map(|step| step.asked_ns).min().unwrap_or(verified_ns),
            verified_ns,
            undone_ns: None,
        };
        self.events.verified.locked().push(verified);
        self.events.write(&Event::FaultBegan { fault, kind, name, links, evidence, done: done.map(Box::new) })
    }

    /// Records the nodes that a fault has hit, once it has begun.
    pub fn hit(self, fault: usize, nodes: Vec<NodeId>) {
        self.update(fault, |verified| verified.nodes = nodes);
    }

    /// Like [`FaultLog::hit`], for links. They are `silent` if they carry nothing at all.
    pub fn hit_links(self, fault: usize, links: BTreeSet<Link>, are_silent: bool) {
        self.update(fault, |verified| (verified.links, verified.are_links_silent) = (links, are_silent));
    }

    pub fn undone(self, fault: usize, evidence: Vec<Evidence>) -> Logged {
        self.update(fault, |verified| verified.undone_ns = Some((self.now_ns)()));
        self.events.write(&Event::FaultUndone { fault, evidence })
    }

    pub fn missed(self, FaultEntry { number: fault, kind, name }: FaultEntry, reason: &str) -> Logged {
        let (at_ns, reason) = ((self.now_ns)(), reason.to_owned());
        self.events.write(&Event::FaultMissed { at_ns, fault, kind, name, reason })
    }

    /// Logs a fault of the plan that was not injected.
    pub fn skipped(self, number: usize, fault: &Fault, reason: &str) -> Logged {
        self.missed(FaultEntry { number, kind: fault.kind, name: fault.to_string() }, reason)
    }

    fn update(self, fault: usize, change: impl FnOnce(&mut VerifiedFault)) {
        if let Some(verified) = self.events.verified.locked().iter_mut().rfind(|it| it.number == fault) {
            change(verified);
        }
    }
}

impl EventLog {
    pub fn not_verified(&self, at_ns: u64, fault: Option<usize>, failed: &NotVerified) -> Logged {
        let NotVerified { action, reason, .. } = failed.clone();
        self.write(&Event::NotVerified { at_ns, fault, action, reason })
    }
}

/// The kinds of the faults in an event log, by their numbers.
#[derive(Debug, Default)]
pub struct LoggedKinds(BTreeMap<usize, FaultKind>);

impl LoggedKinds {
    /// Reads them. A log that is missing or damaged is reported by the code that reads its events.
    pub fn read(dir: &RunDir) -> LoggedKinds {
        LoggedKinds::in_events(&dir.read_events().unwrap_or_default())
    }

    pub(crate) fn in_events(events: &[Event]) -> LoggedKinds {
        let mut kinds = BTreeMap::new();
        for event in events {
            if let Event::FaultBegan { fault, kind, .. } | Event::FaultMissed { fault, kind, .. } = event {
                kinds.insert(*fault, *kind);
            }
        }
        LoggedKinds(kinds)
    }

    /// Returns the kind of a fault of which a summary has the category.
    pub fn of(&self, number: usize, category: FaultKind) -> FaultKind {
        self.0.get(&number).copied().unwrap_or(category)
    }

    /// Returns the kinds of all faults, skipped or not.
    pub fn all(&self) -> KindSet {
        self.0.values().copied().collect()
    }

    /// Returns the kinds behind a count of the summary.
    pub fn counted_as(&self, category: FaultKind) -> KindSet {
        let logged = self.all().filter(|kind| kind.category() == category);
        if logged.is_empty() { KindSet::bases_of(&[category]) } else { logged }
    }
}
