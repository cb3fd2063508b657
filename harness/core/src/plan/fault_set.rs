//! The fault kinds that a run asks for, and those that its topology and machine allow.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use super::FaultKind;
use super::faults::Needs;
use super::faults::added::{AddedKind, stop};
use super::settings::{SettingsError, VOTERS_MIN, invalid};

/// The name of function stalls in `--faults`.
pub(crate) const STALLS: &str = "stalls";

/// The requested fault kinds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FaultSet {
    /// Every kind that the build, the topology and the machine support.
    All,
    /// Like `All`, and these kinds are required.
    AllAnd(Vec<FaultKind>),
    /// A subset of `All`. The seed selects the kinds and their rates.
    Swarm,
    /// Exactly these kinds, all required. Sorted and without duplicates.
    Named(Vec<FaultKind>),
}

/// The value of `--faults`. The released [`FaultSet`] cannot name `stop`, so it has `kill` in that place.
#[derive(Debug, Clone)]
pub struct FaultList {
    /// The released kinds.
    pub set: FaultSet,
    /// Whether the list has `stop` but not `kill`.
    pub only_stops: bool,
    /// Whether the list has `stalls`, which `all` does not include.
    pub has_stalls: bool,
}

/// An unavailable fault kind, with the reason.
pub type LeftOut = (FaultKind, String);

/// The topology and machine properties that determine which fault kinds are available.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Capabilities {
    /// Nodes of the cluster.
    pub nodes: u32,
    /// The number of data groups.
    pub groups: u32,
    /// Nodes per data group, or `None` for all.
    pub replicas: Option<u32>,
    /// Kinds that the machine or the network backend does not support, with the reason.
    pub refused: BTreeMap<FaultKind, String>,
}

impl Capabilities {
    /// Returns the capabilities of a machine that supports every fault, with each node in all groups.
    #[must_use]
    pub fn of(nodes: u32, groups: u32) -> Capabilities {
        Capabilities { nodes, groups, replicas: None, refused: BTreeMap::new() }
    }

    /// Returns the reason if this kind is unavailable.
    #[must_use]
    pub fn lack(&self, kind: FaultKind) -> Option<String> {
        self.obstacle(kind, true)
    }

    fn obstacle(&self, kind: FaultKind, is_uniform: bool) -> Option<String> {
        // A removed node would rejoin as a member of all groups.
        let spreads = kind == FaultKind::Members && self.replicas.is_some_and(|count| count < self.nodes);
        let applies = is_uniform || !matches!(kind.descriptor().needs, Needs::Bystanders(..));
        let topology = kind.unsupported(self.nodes, self.groups).filter(|_| applies);
        let topology = topology.or(spreads.then_some("with --replicas each group has nodes of its own"));
        topology.map(str::to_owned).or_else(|| self.refused.get(&kind).cloned())
    }
}

impl FaultSet {
    /// Whether a kind was requested by name.
    pub(crate) fn names(&self, kind: FaultKind) -> bool {
        matches!(self, FaultSet::Named(kinds) | FaultSet::AllAnd(kinds) if kinds.contains(&kind))
    }

    /// Returns the available kinds, and those of `all` that are left out, with the reason.
    ///
    /// # Errors
    /// If a kind that was requested by name is unavailable.
    pub fn resolve(
        &self,
        capabilities: &Capabilities,
    ) -> Result<(Vec<FaultKind>, Vec<LeftOut>), SettingsError> {
        self.resolve_for(capabilities, true)
    }

    /// Like [`FaultSet::resolve`]. Only a uniform plan needs extra nodes for faults that overlap by chance.
    pub(crate) fn resolve_for(
        &self,
        capabilities: &Capabilities,
        is_uniform: bool,
    ) -> Result<(Vec<FaultKind>, Vec<LeftOut>), SettingsError> {
        let of_all =
            || FaultKind::ALL.into_iter().filter(|kind| capabilities.groups > 1 || !kind.is_of_groups());
        let (requested, required): (Vec<FaultKind>, &[FaultKind]) = match self {
            FaultSet::All | FaultSet::Swarm => (of_all().collect(), &[]),
            FaultSet::AllAnd(kinds) => {
                let requested = BTreeSet::from_iter(of_all().chain(kinds.iter().copied()));
                (Vec::from_iter(requested), kinds)
            }
            FaultSet::Named(kinds) => (kinds.clone(), kinds),
        };
        let with_obstacle = |&kind: &FaultKind| Some((kind, capabilities.obstacle(kind, is_uniform)?));
        let left_out: Vec<LeftOut> = requested.iter().filter_map(with_obstacle).collect();
        if let Some((kind, reason)) = left_out.iter().find(|(kind, _)| required.contains(kind)) {
            let Capabilities { nodes, groups, .. } = capabilities;
            let more = match kind {
                kind if capabilities.refused.contains_key(kind) => "`ordeal doctor` says what is missing",
                kind if kind.is_of_groups() => "--groups 2",
                FaultKind::Members if *nodes >= VOTERS_MIN => "leave --replicas out",
                _ => "--nodes 5",
            };
            return invalid(
                format!("fault `{kind}` is unavailable with {nodes} nodes and {groups} groups: {reason}"),
                format!("{more}, or leave `{kind}` out of --faults"),
            );
        }
        let kinds =
            requested.into_iter().filter(|&kind| capabilities.obstacle(kind, is_uniform).is_none()).collect();
        Ok((kinds, left_out))
    }
}

impl FromStr for FaultList {
    type Err = SettingsError;

    fn from_str(text: &str) -> Result<Self, SettingsError> {
        let has = |wanted: &str| text.split(',').any(|name| name.trim() == wanted);
        let names = text.split(',').map(|name| if name.trim() == stop::NAME { "kill" } else { name });
        let names = Vec::from_iter(names.filter(|name| name.trim() != STALLS));
        let set = if names.is_empty() { FaultSet::Named(Vec::new()) } else { names.join(",").parse()? };
        Ok(FaultList {
            set,
            only_stops: has(stop::NAME) && !has("kill") && !has("all"),
            has_stalls: has(STALLS),
        })
    }
}

impl FromStr for FaultSet {
    type Err = SettingsError;

    /// Parses `none`, `swarm`, or a comma-separated list of `all` and fault kinds.
    fn from_str(text: &str) -> Result<Self, SettingsError> {
        if text == "none" {
            return Ok(FaultSet::Named(Vec::new()));
        }
        if text == "swarm" {
            return Ok(FaultSet::Swarm);
        }
        let (mut all, mut kinds) = (false, BTreeSet::new());
        for name in text.split(',') {
            if name.trim() == "all" {
                all = true;
                continue;
            }
            if let Some(AddedKind { name, nearest, .. }) = AddedKind::find(name.trim()) {
                let hint = format!("--faults {nearest}, which allows it too");
                return invalid(format!("`{name}` belongs to the fault `{nearest}`"), hint);
            }
            let Some(kind) = FaultKind::ALL.into_iter().find(|kind| kind.to_string() == name.trim()) else {
                return invalid(
                    format!("unknown fault `{}`", name.trim()),
                    "none, swarm, or all or some of kill,stop,pause,partition,members,transfer,packets,power,disk,clocks,resources,damage,stalls,move-shards,join-leave,kill-mover",
                );
            };
            kinds.insert(kind);
        }
        let kinds = Vec::from_iter(kinds);
        Ok(match (all, kinds.is_empty()) {
            (true, true) => FaultSet::All,
            (true, false) => FaultSet::AllAnd(kinds),
            (false, _) => FaultSet::Named(kinds),
        })
    }
}
