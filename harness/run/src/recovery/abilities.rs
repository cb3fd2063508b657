//! The things that a node can do, and the comparison with what it could do before the first fault.
//!
//! Roles move, so an ability need not return to the same node: as many nodes must have it as before. If only the leader
//! served reads, any one node will do, and if all did, all must.

use std::collections::{BTreeMap, BTreeSet};

use ordeal_client::wire::NodeId;

/// The most basic first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Ability {
    Runs,
    Listens,
    ReportsStatus,
    /// Its applied index reaches that of the other nodes.
    Applies,
    Reads,
    /// A read at the node returns a write from after the healing.
    ShowsWrites,
    /// It answers the workload's clients.
    Serves,
    TakesWrites,
    /// It reads keys of the workload that it has served before.
    ServesOldKeys,
    /// No kind of operation keeps failing there.
    PerformsEachKind,
    /// It leads no group whose membership change or migration is open.
    FinishesChanges,
}

/// The nodes that have each ability.
#[derive(Debug, Clone, Default)]
pub(super) struct Abilities(BTreeSet<(Ability, NodeId)>);

impl Ability {
    /// Describes a node that lacks it.
    pub(super) fn lack(self) -> &'static str {
        match self {
            Ability::Runs => "is not running",
            Ability::Listens => "has opened no port",
            Ability::ReportsStatus => "does not report its status",
            Ability::Applies => "does not catch up",
            Ability::Reads => "answers no reads",
            Ability::ShowsWrites => "does not show new writes",
            Ability::Serves => "answers no clients",
            Ability::TakesWrites => "no longer takes writes",
            Ability::ServesOldKeys => "no longer reads keys that it has served",
            Ability::PerformsEachKind => "no longer performs a kind of operation",
            Ability::FinishesChanges => "does not finish a membership change or migration",
        }
    }
}

impl Abilities {
    /// Returns whether it is new.
    pub(super) fn add(&mut self, ability: Ability, node: NodeId) -> bool {
        self.0.insert((ability, node))
    }

    pub(super) fn extend(&mut self, other: &Abilities) {
        self.0.extend(&other.0);
    }

    pub(super) fn has(&self, ability: Ability, node: NodeId) -> bool {
        self.0.contains(&(ability, node))
    }

    pub(super) fn count(&self, ability: Ability) -> usize {
        self.0.iter().filter(|(other, _)| *other == ability).count()
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(Ability, NodeId) -> bool) {
        self.0.retain(|&(ability, node)| keeps(ability, node));
    }

    /// Returns the most basic ability that each of `nodes` had here and lacks `now`, unless another has taken it over.
    /// Any other node of the cluster is exempt, and may have taken any role with it.
    pub(super) fn missing(&self, now: &Abilities, nodes: &[NodeId]) -> BTreeMap<NodeId, Ability> {
        let exempt = self.count(Ability::Runs).saturating_sub(nodes.len());
        let is_short = |ability| {
            nodes.iter().filter(|&&node| now.has(ability, node)).count() + exempt < self.count(ability)
        };
        let lacking = self.0.iter().rev().filter(|&&(ability, node)| {
            nodes.contains(&node) && !now.has(ability, node) && is_short(ability)
        });
        let mut missing = BTreeMap::new();
        missing.extend(lacking.map(|&(ability, node)| (node, ability)));
        missing
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_judged_by_what_the_cluster_could_do_before() {
        let reading = |nodes: &[u32]| {
            let running = [1, 2, 3].map(|node| (Ability::Runs, NodeId(node)));
            Abilities(nodes.iter().map(|&node| (Ability::Reads, NodeId(node))).chain(running).collect())
        };
        let cases: [(&str, [&[u32]; 4]); 6] = [
            ("one is stuck", [&[1, 2, 3], &[1, 3], &[1, 2, 3], &[2]]),
            ("a witness never served", [&[1, 2], &[1, 2], &[1, 2, 3], &[]]),
            ("one is stuck beside a witness", [&[1, 2], &[1], &[1, 2, 3], &[2]]),
            ("only the leader serves, and it has changed", [&[1], &[3], &[1, 2, 3], &[]]),
            ("one is exempt", [&[1, 2, 3], &[1, 2], &[1, 2], &[]]),
            ("an exempt one excuses no other", [&[1, 2, 3], &[1, 3], &[1, 2], &[2]]),
        ];
        for (case, [before, now, expected, stuck]) in cases {
            let missing =
                reading(before).missing(&reading(now), &Vec::from_iter(expected.iter().copied().map(NodeId)));
            assert_eq!(Vec::from_iter(missing.keys().map(|node| node.0)), stuck, "{case}");
        }
    }
}
