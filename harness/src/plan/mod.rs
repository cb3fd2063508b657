//! The plan of a run: its settings and faults, drawn from the seed before anything starts.
//!
//! A plan is the same on every machine. Roles such as "leader" are resolved when a fault is injected.

mod faults;
mod generate;
mod lexer;
pub(crate) mod maelstrom;
mod options;
mod overrides;
mod script;
mod settings;
mod swarm;
mod text;
mod trigger;
mod victims;

use serde::{Deserialize, Serialize};

use crate::lab::clocks::Wrong;
use crate::lab::corruption::Harm;
use crate::lab::disk::{Disks, Loss, Trouble};
use crate::lab::limits::Strain;
use crate::lab::{Shape, Treatment};
use crate::node_id::NodeId;

pub use faults::FaultKind;
pub(crate) use faults::Injection;
pub(crate) use faults::episode::has_episodes;
pub use faults::packets::{Reach, Treated};
pub use faults::partition::{Cut, Ways};
pub use generate::draw;
pub use lexer::{Unread, Words};
pub use options::{Options, Strategy};
pub use overrides::{Asked, span};
pub(crate) use script::check_written_for;
pub use script::{Script, ScriptError, check_written, kinds};
pub use settings::{
    CLIENTS_MAX, CLIENTS_PER_KEY_MAX, FaultSet, KEYS_MAX, LeftOut, Means, NODES_MAX, RATE_MAX, ReadLevel,
    Settings, SettingsError, TIME_MS_MAX, TIME_MS_MIN, VOTERS_MIN, WorkloadKind,
};
pub use swarm::swarm;
pub use text::seconds;
pub use trigger::Anchor;
pub use victims::{Role, Victims};

/// The version of `plan.json`.
pub const PLAN_VERSION: u32 = 2;

/// A plan.
///
/// * Faults ascend by the time at which they begin, and each is undone before the time of the run is over.
/// * One that lasts no time at all is undone at once, before anything else is begun.
/// * Two faults of one kind never overlap; faults of different kinds may, by intention.
/// * At least three voters stay whoever goes; a node that comes is none of the cluster's first ones.
/// * With three nodes or more, the killed and the paused nodes together are fewer than all nodes at every moment; with
///   one or two, kills and pauses take turns. Whoever kills a mover looks first whether anybody is left.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// [`PLAN_VERSION`].
    pub version: u32,
    /// The scenario whose script takes the place of faults, if it is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scenario: Option<String>,
    /// What it was drawn for.
    pub settings: Settings,
    /// The faults.
    pub faults: Vec<PlannedFault>,
}

/// A fault with its time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedFault {
    /// When it begins, in milliseconds since the clients began.
    pub at_ms: u64,
    /// How long it lasts.
    pub for_ms: u64,
    /// What it waits for when its time has come.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub anchor: Option<Anchor>,
    /// What it is.
    pub fault: Fault,
}

/// What is done to the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "kind")]
pub enum Fault {
    /// SIGKILL; undone by a start.
    Kill {
        /// Whom.
        victims: Victims,
    },
    /// SIGSTOP; undone by SIGCONT.
    Pause {
        /// Whom.
        victims: Victims,
    },
    /// The power fails, and with it goes what was not synced; undone by a start.
    Power {
        /// Whose.
        victims: Victims,
        /// What is lost.
        loss: Loss,
    },
    /// A disk gets into trouble; undone by mending it, and by a start where the node ended because of it.
    Disk {
        /// Whose.
        victims: Victims,
        /// What is wrong with it.
        trouble: Trouble,
    },
    /// Nodes are killed, and a file of each is damaged; undone by a start.
    Damage {
        /// Whose.
        victims: Victims,
        /// How.
        harm: Harm,
        /// Decides where.
        seed: u64,
    },
    /// Clocks go wrong; undone by having them go right.
    Clocks {
        /// Whose.
        victims: Victims,
        /// What is wrong with them.
        wrong: Wrong,
    },
    /// Something runs short; undone by giving it back.
    Resources {
        /// Whose.
        victims: Victims,
        /// What.
        strain: Strain,
    },
    /// Links are cut; undone by healing all.
    Partition {
        /// Which links, as soon as it is known who is who.
        shape: Shape,
        /// Who stands first in the shape, and the nodes in the order in which they follow.
        around: Victims,
    },
    /// Links between some nodes and the others are cut; undone by healing all.
    Cut {
        /// Which nodes.
        victims: Victims,
        /// Which ways.
        ways: Ways,
    },
    /// Packets are late, lost, doubled, changed …; undone by leaving them alone.
    Packets {
        /// On which of their links.
        reach: Reach,
        /// Whose.
        victims: Victims,
        /// What becomes of them.
        treatment: Treatment,
        /// Where the chance of each packet comes from.
        seed: u64,
    },
    /// Who belongs to the cluster changes; undone by the change the other way.
    Members {
        /// How.
        change: MembersChange,
    },
    /// A leader hands over. Nothing is left to be undone.
    Transfer {
        /// To whom: the first of these that votes, runs, and does not lead already.
        order: Vec<NodeId>,
    },
    /// A shard moves to another group. Nothing is left to be undone.
    MoveShards {
        /// Which.
        shard: u32,
        /// So many groups on from where it is.
        steps: u32,
    },
    /// A group leaves; undone by joining again.
    JoinLeave {
        /// Which.
        group: u32,
    },
    /// A shard moves to another group, and a leader that has a part in it is killed on the way; undone by a start.
    KillMover {
        /// Which shard.
        shard: u32,
        /// So many groups on from where it is.
        steps: u32,
        /// Which leader.
        part: Part,
        /// When.
        moment: Moment,
    },
    /// A short sequence of faults that reacts to the cluster. Episodes run one after another.
    Episode {
        /// Its name in the catalogue.
        name: String,
        /// The seed of its random choices.
        seed: u64,
    },
}

/// Which leader has a part in a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Part {
    /// That of the group that gives the shard away.
    Source,
    /// That of the group that is to have it.
    Recipient,
    /// That of the controller.
    Controller,
}

/// A moment of a move.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Moment {
    /// The controller has opened it.
    Opened,
    /// The copy is on its way.
    Copied,
    /// The shard is frozen.
    Frozen,
    /// The shard is served again.
    Over,
}

/// How who belongs to the cluster changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MembersChange {
    /// A node beyond the cluster is started, and becomes a voter by way of a learner.
    Joins(NodeId),
    /// A voter is removed. Its process goes on, as one that belongs to nobody.
    Leaves(Victims),
}

impl PlannedFault {
    /// The same as it came, to come again at the same point: of what clients did, unless it had one of its own to wait for. What
    /// waited lasted as long as it should have; what was only late ended at its time, and lasted for what was left.
    #[must_use]
    pub fn as_it_came(&self, at_ms: u64, answered: u64) -> PlannedFault {
        match self.anchor {
            None => {
                // Something always lasts for a moment.
                let for_ms = self.until_ms().saturating_sub(at_ms).clamp(self.for_ms.min(1), self.for_ms);
                PlannedFault { at_ms, for_ms, anchor: Some(Anchor::Answered(answered)), ..self.clone() }
            }
            Some(Anchor::Answered(_)) => {
                PlannedFault { at_ms, anchor: Some(Anchor::Answered(answered)), ..self.clone() }
            }
            Some(Anchor::Leads { .. } | Anchor::Passed { .. } | Anchor::BeforeSync { .. }) => self.clone(),
        }
    }

    /// When it is undone.
    #[must_use]
    pub fn until_ms(&self) -> u64 {
        self.at_ms + self.for_ms
    }
}

impl Fault {
    /// Its kind.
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
            Fault::Episode { .. } => FaultKind::Episode,
        }
    }

    /// Whether it is undone as soon as it is proven.
    #[must_use]
    pub fn is_moment(&self) -> bool {
        matches!(
            self,
            Fault::Power { .. } | Fault::Damage { .. } | Fault::Disk { trouble: Trouble::Errors { .. }, .. }
        )
    }

    /// Whom it concerns, where that is said by names or by a role.
    #[must_use]
    pub fn victims(&self) -> Option<Victims> {
        // Of a copy, so that there is one list of those that have any.
        self.clone().victims_mut().cloned()
    }

    /// The same, to be changed.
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

    /// Whether its victims are away while it lasts, or may be, and others must be there.
    #[must_use]
    pub fn stops_nodes(&self) -> bool {
        matches!(
            self,
            Fault::Kill { .. } | Fault::Pause { .. } | Fault::Resources { strain: Strain::Memory { .. }, .. }
        )
    }
}

impl Plan {
    /// What has to lie under the nodes' data directories.
    #[must_use]
    pub fn disks(&self) -> Disks {
        let holds = |planned: &PlannedFault| matches!(planned.anchor, Some(Anchor::BeforeSync { .. }));
        if self.faults.iter().any(holds) { Disks::Forgetting } else { self.settings.disks() }
    }

    /// Whether some fault waits for messages, which have to be counted.
    #[must_use]
    pub fn counts_messages(&self) -> bool {
        self.faults.iter().any(|planned| matches!(planned.anchor, Some(Anchor::Passed { .. })))
    }

    /// How many faults of a kind there are.
    #[must_use]
    pub fn count(&self, kind: FaultKind) -> usize {
        self.faults.iter().filter(|planned| planned.fault.kind() == kind).count()
    }
}

#[cfg(test)]
mod tests;
