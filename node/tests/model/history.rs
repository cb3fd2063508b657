//! The history variables that properties and bounds need. They are part of the state.

use std::collections::BTreeMap;

use ordeal_client::wire::NodeId;
use ordeal_node::raft::{Entry, Index, Role, Term};

use crate::member::Member;
use crate::register::Register;

/// The history variables of one state.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// The leader of each term.
    pub leaders: BTreeMap<Term, NodeId>,
    /// Every entry ever known to be committed, with the term of the first member that knew it.
    pub committed: BTreeMap<Index, (Entry, Term)>,
    pub campaigns: u8,
    pub commands: u8,
    pub crashes: u8,
    pub heartbeats: u8,
    pub duplicates: u8,
    pub waits: u8,
    /// The number of corrupted entries, and of requests for them.
    pub corruptions: u8,
    pub fetches: u8,
    /// Whether a crash has lost a pending write.
    pub lost_writes: bool,
    /// The clients' history, in models that have clients.
    pub register: Option<Register>,
    pub violation: Option<Violation>,
}

/// A violation that is visible only in the step in which it happens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Violation {
    /// A second leader in one term.
    ElectionSafety,
    /// A different entry at an index that is already committed or applied.
    StateMachineSafety,
    /// A read result that is not linearizable.
    Linearizability,
    /// A failed assertion in a member or its disk.
    Assertion(String),
    /// An acknowledgement of an entry that the disk has lost.
    LostEntryAcknowledged,
}

impl History {
    /// Records a member's step. `before` is its commit index before the step.
    pub fn record(&mut self, member: &Member, before: Index) {
        let status = member.status();
        if status.role == Role::Leader && *self.leaders.entry(status.term).or_insert(member.id) != member.id {
            self.violation = Some(Violation::ElectionSafety);
        }
        let newly_committed = (before + 1..=status.commit).filter_map(|index| member.view.entry(index));
        for entry in newly_committed {
            let known = self.committed.entry(entry.id.index).or_insert((entry.clone(), status.term));
            if known.0 != *entry {
                self.violation = Some(Violation::StateMachineSafety);
            }
        }
        let other = |entry: &Entry| self.committed.get(&entry.id.index).is_none_or(|known| known.0 != *entry);
        if member.applied.iter().any(other) {
            self.violation = Some(Violation::StateMachineSafety);
        }
        if self.register.as_mut().is_some_and(|register| !register.record(member)) {
            self.violation = Some(Violation::Linearizability);
        }
    }
}
