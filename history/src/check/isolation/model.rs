//! Consistency models and the anomalies that they prohibit, under Elle's names.
//!
//! Elle prohibits nothing under the session guarantees, `PRAM`, `causal` and `sequential`, and no fractured
//! read under `read-atomic` or `monotonic-atomic-view`. Ordeal checks all of these. As in Elle, a model that
//! allows `internal` lets a transaction miss its own writes. `garbage-read` and `lost-write` violate every
//! model.
//!
//! The checks of some models are incomplete. If they find nothing in a history that violates a stronger
//! level, the verdict can be unknown. That level is serializable for update-serializable,
//! strong-session-snapshot-isolation for the session guarantees, and snapshot-isolation for the others.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::session::Guarantee;
use crate::check::Consistency;

/// An isolation level, such as `snapshot-isolation`, or a [`Consistency`]. The default is
/// `strict-serializable`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ConsistencyModel {
    pub(super) level: Level,
    pub(super) order: Order,
    object: Option<Consistency>,
}

/// A name that is not a consistency model.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown consistency model {:?}; expected one of: {}, {}", .0, list(Consistency::ALL), list(ConsistencyModel::all()))]
pub struct UnknownModel(String);

impl ConsistencyModel {
    /// Returns every isolation level, roughly from weakest to strongest.
    pub fn all() -> impl Iterator<Item = Self> {
        NAMES.iter().map(|&(_, level, order)| ConsistencyModel { level, order, object: None })
    }

    /// Returns the promise about single objects, or `None` if this is an isolation level.
    #[must_use]
    pub fn consistency(self) -> Option<Consistency> {
        self.object
    }

    /// Verifies that one check can cover all the models. It checks only the strongest promise about single objects.
    ///
    /// # Errors
    /// A message with a hint, if that promise does not include the others.
    pub fn require_compatible(models: &[Self]) -> Result<(), String> {
        let strongest = models.iter().filter_map(|model| model.consistency()).max();
        if strongest == Some(Consistency::Sequential) && models.contains(&Consistency::Regular.into()) {
            let message = "--consistency-models: regular and sequential cannot be checked together\nhint: name one of \
                           them, and check the history again for the other";
            return Err(message.to_owned());
        }
        Ok(())
    }

    /// Whether a transaction must see the writes that were acknowledged before it began, so that a lost write closes a
    /// cycle.
    pub(super) fn prohibits_stale_reads(self) -> bool {
        self.prohibits(Kind::Cycle(Class::GSingle, Order::Realtime))
    }

    /// Returns every isolation level and every promise about single objects.
    pub(super) fn known() -> impl Iterator<Item = Self> {
        Self::all().chain(Consistency::ALL.map(Self::from))
    }

    /// Whether every anomaly of this kind violates the model.
    pub(super) fn prohibits(self, kind: Kind) -> bool {
        use Level::*;
        match kind {
            Kind::GarbageRead | Kind::DuplicateElements | Kind::LostWrite => true,
            _ if matches!(self.level, Session(_)) => kind == Kind::G1a,
            Kind::G1a | Kind::G1b | Kind::DirtyUpdate | Kind::IncompatibleOrder | Kind::FutureRead => {
                self.level != ReadUncommitted
            }
            Kind::Internal => matches!(
                self.level,
                ReadAtomic | Causal | Prefix | UpdateAtomic | ParallelSnapshot | Snapshot | Serializable
            ),
            Kind::LostUpdate => {
                matches!(self.level, CursorStability | UpdateAtomic)
                    || self.prohibited_cycles() >= Class::GSingle
            }
            Kind::Cycle(class, order) => class <= self.prohibited_cycles() && order <= self.order,
        }
    }

    /// Whether the model prohibits a cycle of one rw edge and `wr_edges` wr edges, although it allows some
    /// other G-single cycles. With one wr edge that is a fractured read, with more a causality violation.
    pub(super) fn prohibits_missed_cause(self, wr_edges: usize) -> bool {
        match self.level {
            Level::ReadAtomic | Level::UpdateAtomic => wr_edges == 1,
            Level::Causal | Level::Prefix => true,
            _ => false,
        }
    }

    /// The atomic visibility that the model requires, unless its check of cycles decides that anyway.
    pub(super) fn visibility(self) -> Option<Visibility> {
        use Level::*;
        match self.level {
            MonotonicAtomicView | MonotonicView | MonotonicSnapshotRead => Some(Visibility::Monotonic),
            ReadAtomic
            | UpdateAtomic
            | Causal
            | Prefix
            | ConsistentView
            | ForwardConsistentView
            | ParallelSnapshot
            | UpdateSerializable => Some(Visibility::Atomic),
            Session(_) | ReadUncommitted | ReadCommitted | CursorStability | Snapshot | RepeatableRead
            | Serializable => None,
        }
    }

    /// The widest class of which every cycle violates the model.
    pub(super) fn prohibited_cycles(self) -> Class {
        self.cycle_bounds().0
    }

    /// The narrowest class that contains every cycle which violates the model.
    pub(super) fn suspect_cycles(self) -> Class {
        self.cycle_bounds().1
    }

    fn cycle_bounds(self) -> (Class, Class) {
        use Level::*;
        match self.level {
            ReadUncommitted => (Class::G0, Class::G0),
            Session(_) => (Class::G0, Class::GNonadjacent),
            ReadCommitted | CursorStability => (Class::G1c, Class::G1c),
            MonotonicAtomicView | MonotonicView | ReadAtomic | UpdateAtomic | Causal => {
                (Class::G1c, Class::GSingle)
            }
            Prefix | MonotonicSnapshotRead => (Class::G1c, Class::GNonadjacent),
            ForwardConsistentView => (Class::GSingle, Class::GNonadjacent),
            UpdateSerializable => (Class::GSingle, Class::G2),
            ConsistentView | ParallelSnapshot => (Class::GSingle, Class::GSingle),
            Snapshot => (Class::GNonadjacent, Class::GNonadjacent),
            RepeatableRead | Serializable => (Class::G2, Class::G2),
        }
    }
}

impl Default for ConsistencyModel {
    fn default() -> Self {
        ConsistencyModel { level: Level::Serializable, order: Order::Realtime, object: None }
    }
}

/// Transactions treat the whole database as one object.
impl From<Consistency> for ConsistencyModel {
    fn from(consistency: Consistency) -> Self {
        let (level, order) = match consistency {
            Consistency::Convergent
            | Consistency::Acknowledged
            | Consistency::Durable
            | Consistency::Regular => (Level::ReadCommitted, Order::Data),
            Consistency::Sequential => (Level::Serializable, Order::Process),
            Consistency::Linearizable => (Level::Serializable, Order::Realtime),
        };
        ConsistencyModel { level, order, object: Some(consistency) }
    }
}

impl FromStr for ConsistencyModel {
    type Err = UnknownModel;

    fn from_str(text: &str) -> Result<Self, UnknownModel> {
        let name = match text.trim().trim_start_matches(':') {
            "strong-serializable" | "PL-SS" => "strict-serializable",
            "PL-1" => "read-uncommitted",
            "PL-2" => "read-committed",
            "PL-CS" => "cursor-stability",
            "PL-2+" => "consistent-view",
            "PL-SI" => "snapshot-isolation",
            "PL-2.99" => "repeatable-read",
            "PL-2L" => "monotonic-view",
            "PL-MSR" => "monotonic-snapshot-read",
            "PL-FCV" => "forward-consistent-view",
            "PL-3U" => "update-serializable",
            // Clients see only which write each read returned, so these cannot be told apart.
            "PL-3" | "conflict-serializable" | "view-serializable" | "1SR" => "serializable",
            "session-serializable" => "strong-session-serializable",
            "strong-session-PL-1" => "strong-session-read-uncommitted",
            "strong-session-PL-2" => "strong-session-read-committed",
            "strong-PL-1" => "strong-read-uncommitted",
            "strong-PL-2" => "strong-read-committed",
            name => name,
        };
        Self::known().find(|model| model.to_string() == name).ok_or_else(|| UnknownModel(text.to_owned()))
    }
}

impl fmt::Display for ConsistencyModel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(consistency) = self.object {
            return consistency.fmt(f);
        }
        let entry = NAMES.iter().find(|&&(_, level, order)| (level, order) == (self.level, self.order));
        f.pad(entry.expect("every model has a name").0)
    }
}

impl TryFrom<String> for ConsistencyModel {
    type Error = UnknownModel;

    fn try_from(name: String) -> Result<Self, UnknownModel> {
        name.parse()
    }
}

impl From<ConsistencyModel> for String {
    fn from(model: ConsistencyModel) -> String {
        model.to_string()
    }
}

/// Joins items with commas.
pub(super) fn list(items: impl IntoIterator<Item = impl ToString>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Level {
    Session(Guarantee),
    ReadUncommitted,
    ReadCommitted,
    MonotonicAtomicView,
    MonotonicView,
    MonotonicSnapshotRead,
    CursorStability,
    ReadAtomic,
    UpdateAtomic,
    Causal,
    Prefix,
    ConsistentView,
    ForwardConsistentView,
    ParallelSnapshot,
    Snapshot,
    UpdateSerializable,
    RepeatableRead,
    Serializable,
}

/// Which reads of a transaction must reflect the writes of another that it observes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Visibility {
    /// Those from the observation onwards.
    Monotonic,
    /// All of them.
    Atomic,
}

/// The edges that count besides data dependencies. Each variant includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Order {
    Data,
    Process,
    Realtime,
}

/// The class of a cycle, most severe first. A model that prohibits one class prohibits those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Class {
    /// No wr or rw edge.
    G0,
    /// No rw edge.
    G1c,
    /// One rw edge.
    GSingle,
    /// No two rw edges in a row.
    GNonadjacent,
    /// Any cycle.
    G2,
}

/// The kind of an anomaly, in the order of reporting.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    GarbageRead,
    DuplicateElements,
    G1a,
    G1b,
    DirtyUpdate,
    FutureRead,
    Internal,
    IncompatibleOrder,
    LostUpdate,
    Cycle(Class, Order),
    LostWrite,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Kind::GarbageRead => "garbage-read",
            Kind::DuplicateElements => "duplicate-elements",
            Kind::G1a => "G1a",
            Kind::G1b => "G1b",
            Kind::DirtyUpdate => "dirty-update",
            Kind::FutureRead => "future-read",
            Kind::Internal => "internal",
            Kind::IncompatibleOrder => "incompatible-order",
            Kind::LostUpdate => "lost-update",
            Kind::LostWrite => "lost-write",
            Kind::Cycle(Class::G0, _) => "G0",
            Kind::Cycle(Class::G1c, _) => "G1c",
            Kind::Cycle(Class::GSingle, _) => "G-single-item",
            Kind::Cycle(Class::GNonadjacent, _) => "G-nonadjacent-item",
            Kind::Cycle(Class::G2, _) => "G2-item",
        })?;
        f.write_str(match self {
            Kind::Cycle(_, Order::Process) => "-process",
            Kind::Cycle(_, Order::Realtime) => "-realtime",
            _ => "",
        })
    }
}

const NAMES: [(&str, Level, Order); 31] = [
    ("read-your-writes", Level::Session(Guarantee::ReadYourWrites), Order::Process),
    ("monotonic-reads", Level::Session(Guarantee::MonotonicReads), Order::Process),
    ("monotonic-writes", Level::Session(Guarantee::MonotonicWrites), Order::Process),
    ("writes-follow-reads", Level::Session(Guarantee::WritesFollowReads), Order::Process),
    ("PRAM", Level::Session(Guarantee::Pram), Order::Process),
    ("causal", Level::Session(Guarantee::Causal), Order::Process),
    ("read-uncommitted", Level::ReadUncommitted, Order::Data),
    ("strong-session-read-uncommitted", Level::ReadUncommitted, Order::Process),
    ("strong-read-uncommitted", Level::ReadUncommitted, Order::Realtime),
    ("read-committed", Level::ReadCommitted, Order::Data),
    ("strong-session-read-committed", Level::ReadCommitted, Order::Process),
    ("strong-read-committed", Level::ReadCommitted, Order::Realtime),
    ("monotonic-atomic-view", Level::MonotonicAtomicView, Order::Data),
    ("monotonic-view", Level::MonotonicView, Order::Data),
    ("monotonic-snapshot-read", Level::MonotonicSnapshotRead, Order::Data),
    ("cursor-stability", Level::CursorStability, Order::Data),
    ("read-atomic", Level::ReadAtomic, Order::Data),
    ("update-atomic", Level::UpdateAtomic, Order::Data),
    ("causal-cerone", Level::Causal, Order::Data),
    ("prefix", Level::Prefix, Order::Data),
    ("consistent-view", Level::ConsistentView, Order::Data),
    ("forward-consistent-view", Level::ForwardConsistentView, Order::Data),
    ("parallel-snapshot-isolation", Level::ParallelSnapshot, Order::Data),
    ("snapshot-isolation", Level::Snapshot, Order::Data),
    ("strong-session-snapshot-isolation", Level::Snapshot, Order::Process),
    ("strong-snapshot-isolation", Level::Snapshot, Order::Realtime),
    ("update-serializable", Level::UpdateSerializable, Order::Data),
    ("repeatable-read", Level::RepeatableRead, Order::Data),
    ("serializable", Level::Serializable, Order::Data),
    ("strong-session-serializable", Level::Serializable, Order::Process),
    ("strict-serializable", Level::Serializable, Order::Realtime),
];
