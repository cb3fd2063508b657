//! How the faults of a kind are written and drawn.

use ordeal_client::wire::NodeId;
use ordeal_system::NodeRole;
use rand::RngExt;
use rand_pcg::Pcg64Mcg;

use super::slot::Slot;
use super::{Entry, Fault, FaultKind, Settings, SyntaxError, Victims, Words};

/// The syntax and the generators of a fault kind.
pub struct Definition {
    /// The ways to write its faults in a schedule.
    pub(super) syntax: &'static [Syntax],
    /// How a uniform plan draws the faults of a base kind. The other kinds take turns in their time slots.
    pub(super) generator: Option<Generator>,
    /// How a fault of any other kind is drawn. Episodes with scripts inject the base kinds.
    pub episode: Option<KindEpisode>,
}

/// A keyword of schedules, with the parser for the words after it.
pub(super) struct Syntax {
    pub(super) keyword: &'static str,
    pub(super) read: fn(&mut Words<'_>) -> Result<Fault, SyntaxError>,
}

/// How the uniform strategy draws the faults of a base kind.
pub(super) enum Generator {
    /// From the shared random stream. Adding a kind here would change the plan of every seed.
    Shared(fn(Slot<'_>) -> Fault),
    /// The given number of faults, from a stream of their own.
    Own(fn(&Settings, usize) -> Vec<Entry>),
}

/// The episode that injects one fault of a kind, and heals it after a few failover times. It has the kind's name.
pub struct KindEpisode {
    pub planned: Planned,
    /// Its turns in a round of a plan.
    pub weight: usize,
    pub nodes_min: u32,
    /// Whether its fault hits nodes. Otherwise one role's turns are enough.
    pub has_victims: bool,
    /// Returns whether it has anything to hit in a role.
    pub suits: fn(&NodeRole) -> bool,
    /// Describes such a role, for the error if a system has none.
    pub suitable_role: &'static str,
    pub draw: fn(&mut Draw<'_>) -> Fault,
}

/// The plans that have a kind's episode although nobody has named the kind.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Planned {
    Always,
    /// Those of systems with roles.
    WithRoles,
    /// None, so that the kind changes the plan of no seed.
    OnRequest,
}

/// The choices for one fault on one role.
pub struct Draw<'a> {
    pub role: &'a NodeRole,
    pub leader: NodeId,
    /// The nodes of the role, in random order.
    pub nodes: &'a [NodeId],
    pub clients: u32,
    pub rng: &'a mut Pcg64Mcg,
}

/// Returns whether every default run tries to inject a kind into every role.
pub fn is_standard(kind: FaultKind) -> bool {
    match &Definition::of(kind).episode {
        Some(episode) => episode.planned == Planned::Always,
        None => kind.is_base(),
    }
}

/// Returns whether a role allows a kind, and has anything for it to hit.
pub fn can_attack(kind: FaultKind, role: &NodeRole) -> bool {
    let episode = Definition::of(kind).episode.as_ref();
    role.kinds().contains(kind) && episode.is_none_or(|episode| (episode.suits)(role))
}

impl Definition {
    /// A kind that is neither written nor drawn.
    pub(super) const NONE: Definition = Definition { syntax: &[], generator: None, episode: None };
}

impl KindEpisode {
    /// Returns an episode that suits any role, and runs only if its kind is named.
    pub(super) const fn new(draw: fn(&mut Draw<'_>) -> Fault) -> KindEpisode {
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
