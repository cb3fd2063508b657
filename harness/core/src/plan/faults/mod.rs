//! One module per released fault kind, each with its [`Descriptor`], syntax, generator and cluster actions. Later kinds
//! are in `added`.

pub(crate) mod added;
mod between;
mod clocks;
pub(crate) mod cut_clients;
mod damage;
mod disk;
pub(crate) mod episode;
mod join_leave;
mod kill;
pub(super) mod kill_mover;
pub(crate) mod kill_process;
mod members;
mod move_shards;
pub(super) mod packets;
pub(super) mod partition;
mod pause;
pub(crate) mod pause_clients;
pub(crate) mod pause_process;
mod power;
mod resources;
pub(crate) mod rollback;
pub(crate) mod stop;
pub(crate) mod sync_stall;
mod transfer;

use std::fmt;

use self::added::{AddedFault, AddedKind};
use super::slot::Slot;
use super::{Fault, FaultKind, MembersChange, PlannedFault, Settings, SyntaxError, Words};
use crate::cluster::Action;
use crate::node_id::NodeId;

/// The true kind of a fault.
#[derive(Clone, Copy)]
pub enum Kind {
    Released(FaultKind),
    Added(&'static AddedKind),
}

/// The facts about one released fault kind.
pub(super) struct Descriptor {
    /// The name in `--faults`.
    name: &'static str,
    /// Singular and plural, for counts.
    noun: (&'static str, &'static str),
    pub(super) needs: Needs,
    /// Whether the cluster carries it out through its admin API.
    is_admin: bool,
    pub(super) generator: Generator,
    /// Schedule keywords, each with the parser for the words after it.
    syntax: &'static [(&'static str, Parser)],
}

type Parser = fn(&mut Words<'_>) -> Result<Fault, SyntaxError>;

/// The topology that a fault kind needs.
pub(super) enum Needs {
    Nothing,
    /// A minimum number of nodes, and the reason.
    Nodes(u32, &'static str),
    /// Like `Nodes`, but only in uniform plans, where faults overlap by chance.
    Bystanders(u32, &'static str),
    /// At least two data groups.
    Groups,
}

/// How the uniform strategy draws faults of a kind.
pub(super) enum Generator {
    /// From the shared random stream. Adding a kind here would change the plan of every seed.
    Shared(fn(Slot<'_>) -> Fault),
    /// The given number of faults, from a stream of their own.
    Own(fn(&Settings, usize) -> Vec<PlannedFault>),
}

/// A fault as cluster actions.
pub(crate) struct Injection {
    pub(crate) name: String,
    /// Each action, with the action that undoes it.
    pub(crate) steps: Vec<(Action, Action)>,
}

impl Kind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Kind::Released(kind) => kind.descriptor().name,
            Kind::Added(kind) => kind.name,
        }
    }

    pub(crate) fn nearest(self) -> FaultKind {
        match self {
            Kind::Released(kind) => kind,
            Kind::Added(kind) => kind.nearest,
        }
    }

    pub(crate) fn counted(self, count: usize) -> String {
        let (singular, plural) =
            if let Kind::Added(kind) = self { kind.noun } else { self.nearest().descriptor().noun };
        format!("{count} {}", if count == 1 { singular } else { plural })
    }
}

impl fmt::Debug for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl From<FaultKind> for Kind {
    fn from(kind: FaultKind) -> Kind {
        Kind::Released(kind)
    }
}

impl FaultKind {
    /// Whether it needs several data groups.
    #[must_use]
    pub fn is_of_groups(self) -> bool {
        matches!(self.descriptor().needs, Needs::Groups)
    }

    /// Whether uniform plans draw it from the shared random stream.
    #[must_use]
    pub fn has_track(self) -> bool {
        matches!(self.descriptor().generator, Generator::Shared(_))
    }

    /// Whether the cluster itself carries it out. That needs a quorum, so other faults can prevent it.
    #[must_use]
    pub fn is_change(self) -> bool {
        self.descriptor().is_admin
    }

    /// Formats a count: `1 kill`, `6 membership changes`.
    #[must_use]
    pub fn counted(self, count: usize) -> String {
        Kind::Released(self).counted(count)
    }

    /// Returns the reason if a uniform plan cannot use this kind on the given topology.
    #[must_use]
    pub fn unsupported(self, nodes: u32, groups: u32) -> Option<&'static str> {
        match self.descriptor().needs {
            Needs::Nothing => None,
            Needs::Nodes(least, reason) | Needs::Bystanders(least, reason) => {
                (nodes < least).then_some(reason)
            }
            Needs::Groups => (groups < 2).then_some("a migration needs two groups"),
        }
    }

    pub(super) fn descriptor(self) -> &'static Descriptor {
        match self {
            FaultKind::Kill => &kill::DESCRIPTOR,
            FaultKind::Pause => &pause::DESCRIPTOR,
            FaultKind::Partition => &partition::DESCRIPTOR,
            FaultKind::Members => &members::DESCRIPTOR,
            FaultKind::Transfer => &transfer::DESCRIPTOR,
            FaultKind::MoveShards => &move_shards::DESCRIPTOR,
            FaultKind::JoinLeave => &join_leave::DESCRIPTOR,
            FaultKind::KillMover => &kill_mover::DESCRIPTOR,
            FaultKind::Packets => &packets::DESCRIPTOR,
            FaultKind::Power => &power::DESCRIPTOR,
            FaultKind::Disk => &disk::DESCRIPTOR,
            FaultKind::Clocks => &clocks::DESCRIPTOR,
            FaultKind::Resources => &resources::DESCRIPTOR,
            FaultKind::Damage => &damage::DESCRIPTOR,
            FaultKind::Episode => &episode::DESCRIPTOR,
        }
    }
}

impl fmt::Display for FaultKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.descriptor().name)
    }
}

impl Fault {
    /// Parses a fault in its printed form, leaving the words after it.
    ///
    /// # Errors
    /// The first unexpected word.
    pub fn read(words: &mut Words<'_>) -> Result<Fault, SyntaxError> {
        let syntax = || {
            FaultKind::ALL.into_iter().chain([FaultKind::Episode]).flat_map(|kind| kind.descriptor().syntax)
        };
        if let Some((_, parse)) = syntax().find(|(keyword, _)| words.take(keyword)) {
            return parse(words);
        }
        if words.take(resources::OLD_KEYWORD) {
            return resources::read(words);
        }
        if let Some(added) = AddedFault::read(words)? {
            return Ok(added.into());
        }
        let keywords: Vec<&str> =
            syntax().map(|(keyword, _)| *keyword).chain(AddedKind::keywords()).collect();
        Err(words.error(&format!("a fault: one of {}", keywords.join(", "))))
    }

    /// Returns the actions of a fault whose victims are resolved, or `None` if it is not a fixed list of
    /// actions.
    pub(crate) fn injection(
        &self,
        cluster: &[NodeId],
        spare: Option<NodeId>,
        running: &[NodeId],
    ) -> Option<Injection> {
        if let Some(between) = self.between() {
            return Some(between.injection());
        }
        Some(match self {
            Fault::Kill { victims } => kill::inject(victims.named()),
            Fault::Pause { victims } => pause::inject(victims.named()),
            Fault::Power { victims, loss } => power::inject(victims.named(), *loss, running),
            Fault::Disk { victims, trouble: fault } => disk::inject(victims.named(), *fault),
            Fault::Damage { victims, harm: corruption, seed } => {
                damage::inject(victims.named(), *corruption, *seed)
            }
            Fault::Clocks { victims, wrong: clock_fault } => clocks::inject(victims.named(), *clock_fault),
            Fault::Resources { victims, strain: limit } => resources::inject(victims.named(), *limit),
            Fault::Partition { .. } | Fault::Cut { .. } => partition::inject(self.cut(cluster, spare)?),
            Fault::Packets { treatment: impairment, seed, .. } => {
                // The spare node may vote and lead.
                let nodes: Vec<NodeId> = cluster.iter().copied().chain(spare).collect();
                packets::inject(self.impaired_links(&nodes)?, *impairment, *seed)
            }
            Fault::Members { .. }
            | Fault::Transfer { .. }
            | Fault::MoveShards { .. }
            | Fault::JoinLeave { .. }
            | Fault::KillMover { .. }
            | Fault::Episode { .. } => return None,
        })
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Fault::Kill { victims } => write!(f, "kill {victims}"),
            Fault::Pause { victims } => write!(f, "pause {victims}"),
            Fault::Power { victims, loss } => power::write(f, victims, loss),
            Fault::Disk { victims, trouble: fault } => disk::write(f, victims, *fault),
            Fault::Damage { victims, harm: corruption, seed } => {
                write!(f, "damage {victims} {corruption} draw {seed}")
            }
            Fault::Clocks { victims, wrong: clock_fault } => write!(f, "clocks {victims} {clock_fault}"),
            Fault::Resources { victims, strain: limit } => write!(f, "limit {victims} {limit}"),
            Fault::Partition { shape, around } => write!(f, "partition {shape} {around}"),
            Fault::Cut { victims, ways: directions } => write!(f, "cut {victims} {directions} rest"),
            Fault::Packets { reach, victims, treatment: impairment, seed } => {
                write!(f, "packets {reach} {victims} {impairment} seed {seed}")
            }
            Fault::Members { change: MembersChange::Joins(node) } => write!(f, "add {node}"),
            Fault::Members { change: MembersChange::Leaves(subject) } => write!(f, "remove {subject}"),
            Fault::Transfer { order } => {
                write!(f, "transfer")?;
                order.iter().try_for_each(|node| write!(f, " {node}"))
            }
            Fault::MoveShards { shard, steps } => write!(f, "move s{shard} +{steps}"),
            Fault::Episode { name, seed } => match (self.added(), self.between()) {
                (Some(added), _) => added.fmt(f),
                (_, Some(between)) => between.fmt(f),
                (None, None) => write!(f, "episode {name} seed {seed}"),
            },
            Fault::JoinLeave { group } => write!(f, "leave g{group}"),
            Fault::KillMover { shard, steps, part, moment } => {
                write!(f, "kill-mover {part} s{shard} +{steps} {moment}")
            }
        }
    }
}

impl Injection {
    fn per_node(
        verb: &str,
        nodes: &[NodeId],
        suffix: &str,
        step: impl Fn(NodeId) -> (Action, Action),
    ) -> Injection {
        Injection { name: name(verb, nodes) + suffix, steps: nodes.iter().copied().map(step).collect() }
    }
}

fn name(verb: &str, nodes: &[NodeId]) -> String {
    nodes.iter().fold(verb.to_owned(), |name, node| format!("{name} {node}"))
}
