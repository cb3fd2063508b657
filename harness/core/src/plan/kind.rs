//! The description of a fault kind: its name, its syntax, what it needs and how it is drawn.
//!
//! Kinds come in *families*, one for each released [`FaultKind`]. The members of a family need the same from the machine
//! and the system. The first is the *base* kind, which has the family's name and includes the others: `--faults disk`
//! also allows `sync-stall`.

use std::fmt;

use rand::RngExt;
use rand_pcg::Pcg64Mcg;

use super::faults::KINDS;
use super::slot::Slot;
use super::{Fault, FaultKind, PlannedFault, Settings, SyntaxError, TypedFault, Victims, Words};
use crate::node_id::NodeId;
use crate::system::NodeRole;

/// A row of the table of fault kinds.
pub struct Kind {
    /// The name in lists of kinds, and in the JSON field `true_kind`.
    pub name: &'static str,
    /// The nouns for counts.
    pub(super) singular: &'static str,
    pub(super) plural: &'static str,
    /// The kind whose needs it shares.
    pub family: FaultKind,
    /// The kind under which released JSON fields count it.
    pub(crate) released: FaultKind,
    /// The ways to write its faults in a schedule.
    pub(super) syntax: &'static [Syntax],
    /// The topology that its family needs. Only a base kind declares this.
    pub(super) needs: Needs,
    /// Whether it needs the kernel network, although its family does not.
    pub(crate) needs_kernel_network: bool,
    pub(crate) driver: Driver,
    pub(crate) effect: Effect,
    pub(crate) overlap: Overlap,
    /// Makes it the graceful form of its base kind, which it replaces wherever only this kind is allowed.
    pub(super) graceful: Option<fn(Victims) -> TypedFault>,
    /// How a uniform plan draws the faults of a base kind. The other kinds take turns in their time slots.
    pub(super) generator: Option<Generator>,
    /// How a fault of any other kind is drawn. Episodes with scripts inject the base kinds.
    pub(crate) episode: Option<KindEpisode>,
}

/// A keyword of schedules, with the parser for the words after it.
pub(super) struct Syntax {
    pub(super) keyword: &'static str,
    pub(super) read: fn(&mut Words<'_>) -> Result<TypedFault, SyntaxError>,
}

/// The topology that a family needs.
pub(super) enum Needs {
    Nothing,
    /// A minimum number of nodes, and the reason.
    Nodes(u32, &'static str),
    /// Like `Nodes`, but only in uniform plans, where faults overlap by chance.
    Bystanders(u32, &'static str),
    /// At least two data groups.
    Groups,
}

/// The part of the nemesis that carries a fault out.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Driver {
    Injector,
    /// The cluster's admin API. That needs a quorum, so other faults can prevent the change.
    Admin,
    /// The episode with the kind's name, because the fault needs preparation.
    Script,
    /// A thread that works during the whole run.
    Background,
}

/// The state in which an active fault keeps its victims.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Effect {
    /// They run, under worse conditions.
    Degraded,
    /// Their links are cut or impaired, whether they run or not.
    Links,
    /// They run, but their syncs hang.
    HeldSyncs,
    Paused,
    Down,
}

/// Which faults may be active together. Healing one must not end another.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Overlap {
    /// Any, unless one action would undo both. The injector merges faults on the same link.
    Free,
    /// It claims its nodes, and no node can be claimed twice.
    OnOtherNodes,
    /// It claims its nodes, and the cluster can have only one of its kind.
    Never,
}

/// How the uniform strategy draws the faults of a base kind.
pub(super) enum Generator {
    /// From the shared random stream. Adding a kind here would change the plan of every seed.
    Shared(fn(Slot<'_>) -> Fault),
    /// The given number of faults, from a stream of their own.
    Own(fn(&Settings, usize) -> Vec<PlannedFault>),
}

/// The episode that injects one fault of a kind, and heals it after a few failover times. It has the kind's name.
pub(crate) struct KindEpisode {
    pub(crate) planned: Planned,
    /// Its turns in a round of a plan.
    pub(crate) weight: usize,
    pub(crate) nodes_min: u32,
    /// Whether its fault hits nodes. Otherwise one role's turns are enough.
    pub(crate) has_victims: bool,
    /// Returns whether it has anything to hit in a role.
    pub(crate) suits: fn(&NodeRole) -> bool,
    /// Describes such a role, for the error if a system has none.
    pub(crate) suitable_role: &'static str,
    pub(crate) draw: fn(&mut Draw<'_>) -> TypedFault,
}

/// The plans that have a kind's episode although nobody has named the kind.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Planned {
    Always,
    /// Those of systems with roles.
    WithRoles,
    /// None, so that the kind changes the plan of no seed.
    OnRequest,
}

/// The choices for one fault on one role.
pub(crate) struct Draw<'a> {
    pub(crate) role: &'a NodeRole,
    pub(crate) leader: NodeId,
    /// The nodes of the role, in random order.
    pub(crate) nodes: &'a [NodeId],
    pub(crate) clients: u32,
    pub(crate) rng: &'a mut Pcg64Mcg,
}

impl Kind {
    /// Returns the defaults for a member of a family.
    pub(super) const fn new(name: &'static str, family: FaultKind) -> Kind {
        Kind {
            name,
            singular: name,
            plural: name,
            family,
            released: family,
            syntax: &[],
            needs: Needs::Nothing,
            needs_kernel_network: false,
            driver: Driver::Injector,
            effect: Effect::Degraded,
            overlap: Overlap::OnOtherNodes,
            graceful: None,
            generator: None,
            episode: None,
        }
    }

    pub(crate) fn find(name: &str) -> Option<&'static Kind> {
        KINDS.iter().copied().find(|kind| kind.name == name)
    }

    pub(crate) fn is_base(&self) -> bool {
        self == self.family.base()
    }

    /// Returns whether a run has the kind only if it is named. Neither `all` nor its base kind includes it.
    pub(crate) fn is_opt_in(&self) -> bool {
        matches!(self.driver, Driver::Script | Driver::Background)
    }

    pub(crate) fn is_background(&self) -> bool {
        self.driver == Driver::Background
    }

    /// Returns whether every default run tries to inject it into every role.
    pub(crate) fn is_standard(&self) -> bool {
        match &self.episode {
            Some(episode) => episode.planned == Planned::Always,
            None => self.is_base(),
        }
    }

    pub(crate) fn is_graceful(&self) -> bool {
        self.graceful.is_some()
    }

    /// Returns the kind that can replace this one.
    pub(crate) fn graceful_form(&self) -> Option<&'static Kind> {
        KINDS.iter().copied().find(|other| other.is_graceful() && other.family.base() == self)
    }

    /// Returns whether a role allows the kind, and has anything for it to hit.
    pub(crate) fn can_attack(&self, role: &NodeRole) -> bool {
        role.kinds().contains(self) && self.episode.as_ref().is_none_or(|episode| (episode.suits)(role))
    }

    /// Formats a count: `1 kill`, `6 membership changes`.
    pub(crate) fn counted(&self, count: usize) -> String {
        format!("{count} {}", if count == 1 { self.singular } else { self.plural })
    }
}

impl KindEpisode {
    /// Returns an episode that suits any role, and runs only if its kind is named.
    pub(super) const fn new(draw: fn(&mut Draw<'_>) -> TypedFault) -> KindEpisode {
        KindEpisode {
            planned: Planned::OnRequest,
            weight: 1,
            nodes_min: 1,
            has_victims: true,
            suits: |_| true,
            suitable_role: "a node",
            draw,
        }
    }
}

impl Draw<'_> {
    /// Returns the leader half of the time, and otherwise any node.
    pub(super) fn one_node(&mut self) -> Victims {
        let node = if self.rng.random() { self.leader } else { self.nodes[0] };
        Victims::Nodes(vec![node])
    }
}

impl PartialEq for Kind {
    fn eq(&self, other: &Kind) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for Kind {}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

impl fmt::Debug for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}
