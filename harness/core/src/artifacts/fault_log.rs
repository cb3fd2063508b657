//! Writes the events of faults. Schedules, admin faults, episodes and scenarios all log through it.
//!
//! A fault needs only a number, a kind and a name here, so one that is no [`Action`](crate::cluster::Action) is
//! logged like any other.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use super::{Event, EventLog, StoreError};
use crate::cluster::{Evidence, NotVerified};
use crate::lab::Link;
use crate::plan::{FaultKind, PlannedFault};

type Logged = Result<(), StoreError>;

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
        Evidence { asked_ns, applied_ns: now_ns, verified_ns: now_ns, proof: proof.into() }
    }

    /// `done` is the fault's line in the stored schedule.
    pub fn began(
        self,
        (fault, kind, name): (usize, FaultKind, String),
        links: BTreeSet<Link>,
        evidence: Vec<Evidence>,
        done: Option<PlannedFault>,
    ) -> Logged {
        self.events.write(&Event::FaultBegan { fault, kind, name, links, evidence, done })
    }

    pub fn undone(self, fault: usize, evidence: Vec<Evidence>) -> Logged {
        self.events.write(&Event::FaultUndone { fault, evidence })
    }

    pub(crate) fn missed(self, (fault, kind, name): (usize, FaultKind, String), reason: &str) -> Logged {
        self.events.write(&Event::FaultMissed {
            at_ns: (self.now_ns)(),
            fault,
            kind,
            name,
            reason: reason.to_owned(),
        })
    }

    /// Logs a fault of the plan that was not injected.
    pub(crate) fn skipped(self, number: usize, fault: &crate::plan::Fault, reason: &str) -> Logged {
        self.missed((number, fault.kind(), fault.to_string()), reason)
    }
}

impl EventLog {
    pub(crate) fn not_verified(&self, at_ns: u64, fault: Option<usize>, failed: &NotVerified) -> Logged {
        let NotVerified { action, reason, .. } = failed.clone();
        self.write(&Event::NotVerified { at_ns, fault, action, reason })
    }
}
