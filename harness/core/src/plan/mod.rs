//! The plan of a run: its settings and faults, drawn from the seed before anything starts.
//!
//! A plan is the same on every machine. Roles such as "leader" are resolved when a fault is injected.

mod conditions;
mod declare;
mod event_trigger;
mod fault_kind;
pub(crate) mod fault_set;
pub(crate) mod faults;
mod generate;
mod lexer;
#[expect(missing_docs, reason = "exported only by `internal`")]
pub(crate) mod maelstrom;
mod names;
pub(crate) mod node_names;
mod options;
mod overrides;
pub(crate) mod script;
mod settings;
mod slot;
mod swarm;
mod text;
mod trigger;
mod victims;

use serde::{Deserialize, Serialize};

use crate::lab::clocks::ClockFault;
use crate::lab::corruption::Corruption;
use crate::lab::disk::{DiskFault, Disks, Loss};
use crate::lab::limits::ResourceLimit;
use crate::lab::{Impairment, Shape};
use crate::node_id::NodeId;

pub use conditions::Variation;
pub(crate) use conditions::{Conditions, LoadLevel};
pub(crate) use event_trigger::{EventTrigger, Sequence, Source};
pub use fault_kind::FaultKind;
pub use fault_set::{Capabilities, FaultSet, LeftOut};
pub(crate) use faults::episode::{PlannedEpisode, has_episodes};
pub use faults::packets::{ImpairedLinks, Reach};
pub use faults::partition::{Cut, Ways};
pub(crate) use faults::{Injection, Kind};
pub use generate::draw;
pub use lexer::{SyntaxError, Words};
pub(crate) use names::shadowed_names;
pub(crate) use node_names::NodeNames;
pub use options::{Options, Strategy};
pub use overrides::{Overrides, span};
pub use script::{Script, ScriptError, check_written, kinds};
pub use settings::{
    CLIENTS_MAX, CLIENTS_PER_KEY_MAX, KEYS_MAX, NODES_MAX, RATE_MAX, ReadLevel, Settings, SettingsError,
    TIME_MS_MAX, TIME_MS_MIN, VOTERS_MIN, WorkloadKind,
};
pub use swarm::swarm;
pub use text::seconds;
pub use trigger::Trigger;
pub use victims::{Role, Victims};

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
    #[serde(with = "faults::added")]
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
        match self.anchor {
            None => {
                // A non-zero duration stays non-zero.
                let for_ms = self.until_ms().saturating_sub(at_ms).clamp(self.for_ms.min(1), self.for_ms);
                PlannedFault { at_ms, for_ms, anchor: Some(Trigger::Answered(answered)), ..self.clone() }
            }
            Some(Trigger::Answered(_)) => {
                PlannedFault { at_ms, anchor: Some(Trigger::Answered(answered)), ..self.clone() }
            }
            Some(Trigger::Leads { .. } | Trigger::Passed { .. } | Trigger::BeforeSync { .. }) => self.clone(),
        }
    }

    /// Returns the event triggers of the fault, or of the steps of an episode.
    pub(crate) fn event_triggers(&self) -> Vec<EventTrigger> {
        match self.episode() {
            Some(episode) => episode.sequence.steps.into_iter().map(|(trigger, _)| trigger).collect(),
            None => Vec::from_iter(self.anchor.as_ref().and_then(Trigger::event)),
        }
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
        let trigger = self.anchor.clone().filter(|trigger| !matches!(trigger, Trigger::Answered(_)));
        PlannedFault { at_ms, anchor: trigger, ..self.clone() }
    }
}

impl Fault {
    /// Returns the fault's kind, or the nearest one if [`FaultKind`] lacks it.
    #[must_use]
    pub fn kind(&self) -> FaultKind {
        match self {
            Fault::Kill { .. } => FaultKind::Kill,
            Fault::Pause { .. } => FaultKind::Pause,
            Fault::Power { .. } => FaultKind::Power,
            Fault::Disk { .. } => FaultKind::Disk,
            Fault::Damage { .. } => FaultKind::Damage,
            Fault::Clocks { .. } => FaultKind::Clocks,
            Fault::Resources { .. } => FaultKind::Resources,
            Fault::Partition { .. } | Fault::Cut { .. } => FaultKind::Partition,
            Fault::Packets { .. } => FaultKind::Packets,
            Fault::Members { .. } => FaultKind::Members,
            Fault::Transfer { .. } => FaultKind::Transfer,
            Fault::MoveShards { .. } => FaultKind::MoveShards,
            Fault::JoinLeave { .. } => FaultKind::JoinLeave,
            Fault::KillMover { .. } => FaultKind::KillMover,
            Fault::Episode { .. } => match self.between() {
                Some(between) => between.kind(),
                None => self.added().map_or(FaultKind::Episode, |added| added.kind.nearest),
            },
        }
    }

    pub(crate) fn true_kind(&self) -> Kind {
        self.added().map_or_else(|| self.kind().into(), |added| Kind::Added(added.kind))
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
        if let Some(between) = self.between() {
            return Some(between.victims);
        }
        // Uses a copy, so that the faults with victims are listed only once.
        self.added().map_or_else(|| self.clone().victims_mut().cloned(), |added| added.victims)
    }

    /// Returns the fault with other victims, if it has any.
    pub(crate) fn with_victims(&self, victims: Victims) -> Fault {
        if let Some(mut added) = self.added() {
            added.victims = added.victims.and(Some(victims));
            return added.into();
        }
        if let Some(mut between) = self.between() {
            between.victims = victims;
            return between.into();
        }
        let mut fault = self.clone();
        if let Some(own) = fault.victims_mut() {
            *own = victims;
        }
        fault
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
            Fault::Members { change: MembersChange::Joins(_) }
            | Fault::Transfer { .. }
            | Fault::MoveShards { .. }
            | Fault::JoinLeave { .. }
            | Fault::KillMover { .. }
            | Fault::Episode { .. } => None,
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

/// The episode that needs the simulated disk although it injects only kills.
pub(crate) const KILL_POINT: &str = "kill-point";

impl Plan {
    /// Returns the file system that the nodes' data directories need.
    #[must_use]
    pub fn disks(&self) -> Disks {
        let holds = |planned: &PlannedFault| {
            matches!(planned.anchor, Some(Trigger::BeforeSync { .. }))
                || planned.event_triggers().iter().any(EventTrigger::is_of_disks)
                || planned.episode().is_some_and(|episode| episode.name == KILL_POINT)
        };
        if self.faults.iter().any(holds) { Disks::Forgetting } else { self.settings.disks() }
    }

    /// Returns whether any trigger needs messages to be counted.
    #[must_use]
    pub fn counts_messages(&self) -> bool {
        let mut triggers = self.faults.iter().filter_map(|planned| planned.anchor.as_ref());
        triggers.any(|trigger| matches!(trigger, Trigger::Passed { .. }) && trigger.event().is_none())
    }

    /// Returns the number of faults of a kind.
    #[must_use]
    pub fn count(&self, kind: FaultKind) -> usize {
        self.faults.iter().filter(|planned| planned.fault.kind() == kind).count()
    }
}

#[cfg(test)]
mod tests;
