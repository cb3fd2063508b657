//! The fault kinds that a topology and a machine support.

use std::collections::BTreeMap;

use ordeal_history::display::counted;
use ordeal_output::failure::{SettingsError, invalid};
use ordeal_system::faults::{FaultKind, FaultSelection, KindSet, Needs, VOTERS_MIN};

/// An unavailable fault kind, with the reason.
pub type LeftOut = (FaultKind, String);

/// The topology and machine properties that determine which fault kinds are available.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FaultSupport {
    /// Nodes of the cluster.
    pub nodes: u32,
    /// The number of data groups.
    pub groups: u32,
    /// Nodes per data group, or `None` for all.
    pub replicas: Option<u32>,
    /// Families that the machine or the network backend does not support, with the reason.
    pub refused: BTreeMap<FaultKind, String>,
}

/// The kinds of a list that a run can inject.
#[derive(Debug)]
pub struct Available {
    pub kinds: KindSet,
    /// The families of `all` that it cannot.
    pub left_out: Vec<LeftOut>,
}

impl FaultSupport {
    /// Returns the support of a machine that has every fault, with each node in all groups.
    #[must_use]
    pub fn of(nodes: u32, groups: u32) -> FaultSupport {
        FaultSupport { nodes, groups, replicas: None, refused: BTreeMap::new() }
    }

    /// Finds the available kinds of a list. A named kind must be available, and any other is left out with the reason.
    ///
    /// Only a plan that `is_uniform` needs extra nodes, for faults that overlap by chance.
    pub fn resolve(&self, selection: FaultSelection, is_uniform: bool) -> Result<Available, SettingsError> {
        let mut kinds = selection.kinds();
        let mut left_out = Vec::new();
        for family in kinds.families() {
            let Some(reason) = self.obstacle(family, is_uniform) else { continue };
            let members = kinds.within(&[family]);
            if let Some(kind) = members.intersection(selection.named).iter().next() {
                return self.unavailable(kind, &reason);
            }
            kinds = kinds.difference(members);
            // Nobody misses migrations in a cluster of one group.
            if self.groups > 1 || !family.is_of_groups() {
                left_out.push((family, reason));
            }
        }
        Ok(Available { kinds, left_out })
    }

    /// Returns the reason if a family is unavailable.
    pub fn obstacle(&self, family: FaultKind, is_uniform: bool) -> Option<String> {
        let reason = match family.needs() {
            Needs::Nodes(least, reason) if self.nodes < least => reason,
            Needs::Bystanders(least, reason) if is_uniform && self.nodes < least => reason,
            Needs::Groups if self.groups < 2 => "a migration needs two groups",
            // A removed node would rejoin as a member of all groups.
            _ if family == FaultKind::Members && self.replicas.is_some_and(|count| count < self.nodes) => {
                "with --replicas each group has nodes of its own"
            }
            _ => self.refused.get(&family)?,
        };
        Some(reason.to_owned())
    }

    fn unavailable<T>(&self, kind: FaultKind, reason: &str) -> Result<T, SettingsError> {
        let remedy = match kind.family() {
            family if self.refused.contains_key(&family) => "`ordeal doctor` says what is missing",
            family if family.is_of_groups() => "--groups 2",
            FaultKind::Members if self.nodes >= VOTERS_MIN => "leave --replicas out",
            _ => "--nodes 5",
        };
        let nodes = counted(self.nodes as usize, "node");
        let groups = counted(self.groups as usize, "group");
        invalid(
            format!("fault `{kind}` is unavailable with {nodes} and {groups}: {reason}"),
            format!("{remedy}, or leave `{kind}` out of --faults"),
        )
    }
}
