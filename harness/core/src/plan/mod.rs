//! The plan of a run: its settings and faults, drawn from the seed before anything starts.
//!
//! A plan is the same on every machine. Roles such as "leader" are resolved when a fault is injected.
//!
//! The types in this file are the stored form of a plan, and cannot grow. Inside the harness, a plan is a list of entries
//! (`entry`), each with a fault (`typed_fault`) of one of the kinds in `faults`. `released` converts between the two.

mod action_interval;
mod conditions;
mod declare;
pub(crate) mod entry;
mod event_trigger;
mod fault_kind;
mod fault_set;
pub(crate) mod faults;
mod generate;
pub(crate) mod kind;
pub(crate) mod kind_set;
mod lexer;
#[expect(missing_docs, reason = "exported only by `internal`")]
pub(crate) mod maelstrom;
mod mix;
mod names;
pub(crate) mod node_names;
mod options;
mod overrides;
pub(crate) mod released;
pub(crate) mod script;
mod selection;
mod settings;
pub(crate) mod shared_slots;
mod slot;
mod swarm;
mod text;
pub(crate) mod timing;
mod trigger;
pub(crate) mod typed_fault;
pub(crate) mod validate;
mod victims;
mod walk;

use serde::{Deserialize, Serialize};

use crate::lab::clocks::ClockFault;
use crate::lab::corruption::Corruption;
use crate::lab::disk::{DiskFault, Disks, Loss};
use crate::lab::limits::ResourceLimit;
use crate::lab::{Impairment, Shape};
use crate::node_id::NodeId;

pub use action_interval::ActionInterval;
pub use conditions::Variation;
pub(crate) use conditions::{Conditions, LoadLevel};
pub(crate) use entry::{Entry, Item, KILL_POINT, PlannedEpisode, has_episodes};
pub(crate) use event_trigger::{EventTrigger, Sequence, Source, Strike};
pub use fault_kind::FaultKind;
pub use fault_set::{Capabilities, FaultSet, LeftOut};
pub use faults::packets::{ImpairedLinks, Reach};
pub use faults::partition::{Cut, Ways};
pub use generate::draw;
pub(crate) use kind::Kind;
pub(crate) use kind_set::KindSet;
pub use lexer::{SyntaxError, Words};
pub use mix::Mix;
pub(crate) use mix::SIZE_KB_MAX;
pub(crate) use names::shadowed_names;
pub(crate) use node_names::NodeNames;
pub use options::{Options, Strategy};
pub use overrides::{Overrides, span};
pub use released::{check_written, kinds};
pub use script::{Script, ScriptError};
pub use selection::FaultSelection;
pub(crate) use selection::Start;
pub use settings::{
    CLIENTS_MAX, CLIENTS_PER_KEY_MAX, KEYS_MAX, NODES_MAX, RATE_MAX, ReadLevel, Settings, SettingsError,
    TIME_MS_MAX, TIME_MS_MIN, VOTERS_MIN, WorkloadKind,
};
pub use swarm::swarm;
pub use text::seconds;
pub use trigger::Trigger;
pub(crate) use trigger::TypedTrigger;
pub(crate) use typed_fault::{Injection, TypedFault};
pub use victims::{Role, Victims};
pub(crate) use walk::{Absence, DEGRADING_KINDS, HOLD_MS_MAX, Verb, WalkStep};

#[doc(hidden)]
pub use crate::compat::plan::*;

/// The version of `plan.json`.
pub const PLAN_VERSION: u32 = 2;

/// The settings and faults of a run.
///
/// * Faults are sorted by start time, and each is undone before the run's time is over.
/// * A fault of zero duration is undone immediately, before the next one starts.
/// * Faults of one kind never overlap. Faults of different kinds may, on purpose.
/// * At least three voters remain after any removal, and a joining node is not an initial member.
/// * With three nodes or more, at least one is neither killed nor paused at any time. With fewer, kills and
///   pauses alternate. A kill during a migration first checks that another node is running.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// [`PLAN_VERSION`].
    pub version: u32,
    /// The scenario that runs in place of the faults, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scenario: Option<String>,
    /// The settings for which it was generated.
    pub settings: Settings,
    /// The faults.
    pub faults: Vec<PlannedFault>,
}

/// A fault and its timing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedFault {
    /// The start time, in milliseconds since the workload began.
    pub at_ms: u64,
    /// The duration in milliseconds.
    pub for_ms: u64,
    /// The trigger that the fault waits for after its start time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub anchor: Option<Trigger>,
    /// The fault.
    #[serde(with = "released::json")]
    pub fault: Fault,
}

/// A fault and its parameters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum Fault {
    /// SIGKILL; undone by a restart.
    Kill {
        /// The target nodes.
        victims: Victims,
    },
    /// SIGSTOP; undone by SIGCONT.
    Pause {
        /// The target nodes.
        victims: Victims,
    },
    /// A power failure that loses unsynced data; undone by a restart.
    Power {
        /// The target nodes.
        victims: Victims,
        /// How much unsynced data is lost.
        loss: Loss,
    },
    /// A disk fault; undone by clearing it, and by a restart if the node exited because of it.
    Disk {
        /// The target nodes.
        victims: Victims,
        /// The disk fault.
        trouble: DiskFault,
    },
    /// Kills nodes and corrupts one file of each; undone by a restart.
    Damage {
        /// The target nodes.
        victims: Victims,
        /// The kind of corruption.
        harm: Corruption,
        /// Selects the file and the offset.
        seed: u64,
    },
    /// A clock fault; undone by resetting the clocks.
    Clocks {
        /// The target nodes.
        victims: Victims,
        /// The clock fault.
        wrong: ClockFault,
    },
    /// A resource limit; undone by lifting it.
    Resources {
        /// The target nodes.
        victims: Victims,
        /// The resource and its limit.
        strain: ResourceLimit,
    },
    /// Cuts links in a given shape; undone by healing all links.
    Partition {
        /// The shape, which determines the links once the victims are resolved.
        shape: Shape,
        /// The node in the shape's first position, and the order of the others.
        around: Victims,
    },
    /// Cuts links between some nodes and the rest; undone by healing all links.
    Cut {
        /// The target nodes.
        victims: Victims,
        /// The directions to cut.
        ways: Ways,
    },
    /// A network impairment, such as delay, loss or duplication; undone by clearing it.
    Packets {
        /// Which links of the victims are impaired.
        reach: Reach,
        /// The target nodes.
        victims: Victims,
        /// The impairment.
        treatment: Impairment,
        /// Seeds the decisions about individual packets.
        seed: u64,
    },
    /// A membership change; undone by the opposite change.
    Members {
        /// The change.
        change: MembersChange,
    },
    /// A leadership transfer. There is nothing to undo.
    Transfer {
        /// The candidates. The first one that is a running voter and not already the leader is chosen.
        order: Vec<NodeId>,
    },
    /// A shard migration. There is nothing to undo.
    MoveShards {
        /// The shard.
        shard: u32,
        /// The distance from the current owner to the recipient, in group order.
        steps: u32,
    },
    /// A group leaves; undone by rejoining.
    JoinLeave {
        /// The group.
        group: u32,
    },
    /// A shard migration during which one of the leaders involved is killed; undone by a restart.
    KillMover {
        /// The shard.
        shard: u32,
        /// The distance from the current owner to the recipient, in group order.
        steps: u32,
        /// The leader to kill.
        part: Part,
        /// The stage at which to kill it.
        moment: Moment,
    },
    /// A short sequence of faults that reacts to the cluster. Episodes run one after another.
    ///
    /// A fault of a kind that [`FaultKind`] lacks is held here too, and so is one between two sets of nodes.
    /// [`Fault::kind`] tells them apart.
    Episode {
        /// Its name in the catalogue. Explicit steps may follow it, after a space.
        name: String,
        /// The seed of its random choices.
        seed: u64,
    },
}

/// A leader that is involved in a migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Part {
    /// The leader of the donor group.
    Source,
    /// The leader of the recipient group.
    Recipient,
    /// The leader of the controller.
    Controller,
}

/// A stage of a migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Moment {
    /// The controller has started the migration.
    Opened,
    /// The shard is being copied.
    Copied,
    /// The shard is frozen.
    Frozen,
    /// The shard is served again.
    Over,
}

/// A membership change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MembersChange {
    /// A new node starts, joins as a learner, and becomes a voter.
    Joins(NodeId),
    /// A voter is removed. Its process keeps running, outside any group.
    Leaves(Victims),
}

impl PlannedFault {
    /// Returns the fault as it was injected, so that a replay injects it at the same point: after `answered`
    /// client operations, unless it has another trigger. A triggered fault keeps its full duration. A late
    /// one ended on time, so its duration is shortened.
    #[must_use]
    pub fn as_executed(&self, at_ms: u64, answered: u64) -> PlannedFault {
        Entry::from(self).as_executed(at_ms, answered).into()
    }

    /// Returns the time at which the fault is undone.
    #[must_use]
    pub fn until_ms(&self) -> u64 {
        self.at_ms + self.for_ms
    }

    /// Returns the fault at another time. A trigger that counts operations holds only for the original time.
    #[doc(hidden)]
    #[must_use]
    pub fn moved_to(&self, at_ms: u64) -> PlannedFault {
        Entry::from(self).moved_to(at_ms).into()
    }
}

impl Fault {
    /// Returns the fault's kind, or the nearest one if [`FaultKind`] lacks it.
    #[must_use]
    pub fn kind(&self) -> FaultKind {
        match Item::from(self) {
            Item::Fault(fault) => fault.kind.released,
            Item::Episode(_) => FaultKind::Episode,
        }
    }

    /// Returns whether the fault is undone as soon as it is verified.
    #[must_use]
    pub fn is_moment(&self) -> bool {
        matches!(
            self,
            Fault::Power { .. }
                | Fault::Damage { .. }
                | Fault::Disk { trouble: DiskFault::Errors { .. }, .. }
        )
    }

    /// Returns the victims, if the fault names nodes or a role.
    #[must_use]
    pub fn victims(&self) -> Option<Victims> {
        match Item::from(self) {
            Item::Fault(fault) => fault.victims,
            Item::Episode(_) => None,
        }
    }

    /// Returns the variant with other victims, if it has any.
    pub(crate) fn with_victims(mut self, victims: Victims) -> Fault {
        if let Some(own) = self.victims_mut() {
            *own = victims;
        }
        self
    }

    /// Like [`Fault::victims`], but mutable. A fault of a kind that [`FaultKind`] lacks has none.
    pub fn victims_mut(&mut self) -> Option<&mut Victims> {
        match self {
            Fault::Kill { victims }
            | Fault::Pause { victims }
            | Fault::Clocks { victims, .. }
            | Fault::Resources { victims, .. }
            | Fault::Partition { around: victims, .. }
            | Fault::Cut { victims, .. }
            | Fault::Packets { victims, .. }
            | Fault::Power { victims, .. }
            | Fault::Disk { victims, .. }
            | Fault::Damage { victims, .. }
            | Fault::Members { change: MembersChange::Leaves(victims) } => Some(victims),
            _ => None,
        }
    }

    /// Returns whether the fault may stop its victims, so that other nodes must keep running.
    #[must_use]
    pub fn stops_nodes(&self) -> bool {
        matches!(
            self,
            Fault::Kill { .. }
                | Fault::Pause { .. }
                | Fault::Resources { strain: ResourceLimit::Memory { .. }, .. }
        )
    }
}

impl Plan {
    /// Returns the file system that the nodes' data directories need.
    #[must_use]
    pub fn disks(&self) -> Disks {
        self.settings.disks_for(&self.entries())
    }

    /// Returns whether any trigger needs messages to be counted.
    #[must_use]
    pub fn counts_messages(&self) -> bool {
        self.entries().iter().any(Entry::counts_messages)
    }

    /// Returns the number of faults of a kind.
    #[must_use]
    pub fn count(&self, kind: FaultKind) -> usize {
        self.faults.iter().filter(|planned| planned.fault.kind() == kind).count()
    }
}

#[cfg(test)]
mod tests;
