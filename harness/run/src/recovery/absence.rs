//! Decides, without I/O, whether the active faults only keep a minority of the nodes away.
//!
//! A node is *away* if it is down, paused, or cut off from all nodes that are not. Any other fault, even a slow link, may
//! rightly keep a system from serving. So may an earlier fault, if it hit a node that has not been seen to work since: the
//! nodes that are left may then lack data.

use std::collections::BTreeSet;

use ordeal_client::wire::NodeId;
use ordeal_lab::Link;
use ordeal_plan::FaultKind;
use ordeal_results::artifacts::fault_log::VerifiedFault;
use ordeal_system::NodeRole;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Absence {
    pub(super) away: Vec<NodeId>,
    /// When the last of the faults began.
    pub(super) since_ns: u64,
}

/// The facts that the decision needs.
pub(super) struct Situation<'a> {
    pub(super) faults: &'a [VerifiedFault],
    pub(super) roles: &'a [NodeRole],
    /// Whether a majority of the nodes has each write. Otherwise two of five may hold most copies of a shard.
    pub(super) has_majority_copies: bool,
    /// When the last check of recovery that passed began.
    pub(super) recovered_ns: Option<u64>,
    /// Returns when the last operation that a node has answered was sent.
    pub(super) last_answer_ns: &'a dyn Fn(NodeId) -> Option<u64>,
}

impl Situation<'_> {
    /// Returns the absence, if the other nodes must serve.
    pub(super) fn absence(&self) -> Option<Absence> {
        let mut present = BTreeSet::from_iter(self.roles.iter().flat_map(|role| role.nodes.iter().copied()));
        let all = present.clone();
        let mut cut = BTreeSet::new();
        let mut since_ns = None;
        for fault in self.faults.iter().filter(|fault| fault.undone_ns.is_none()) {
            match fault.kind {
                FaultKind::Kill | FaultKind::Stop | FaultKind::Power | FaultKind::Pause => {
                    for node in &fault.nodes {
                        // A spare may be a member, or may have a group of its own.
                        all.get(node)?;
                        present.remove(node);
                    }
                }
                FaultKind::Partition | FaultKind::Packets
                    if fault.are_links_silent && !fault.links.is_empty() =>
                {
                    cut.extend(&fault.links);
                }
                _ => return None,
            }
            since_ns = since_ns.max(Some(fault.verified_ns));
        }
        let present = largest_side(&present, &cut)?;
        let away = Vec::from_iter(all.difference(&present).copied());
        let is_bearable = self.roles.iter().all(|role| self.can_spare(role, &away));
        if away.is_empty() || !is_bearable || !present.iter().all(|&node| self.has_recovered(node)) {
            return None;
        }
        Some(Absence { away, since_ns: since_ns? })
    }

    fn can_spare(&self, role: &NodeRole, away: &[NodeId]) -> bool {
        let count = role.nodes.iter().filter(|node| away.contains(node)).count();
        let is_minority = 2 * count < role.nodes.len() && (count == 1 || self.has_majority_copies);
        count == 0 || (role.fails_over && is_minority)
    }

    fn has_recovered(&self, node: NodeId) -> bool {
        self.faults.iter().all(|fault| {
            let Some(undone_ns) = fault.undone_ns else { return true };
            if self.recovered_ns >= Some(undone_ns) {
                return true;
            }
            // A node that rebuilds its data, or that joins, may answer clients long before it may vote.
            if fault.kind.is_change() || fault.kind.category() == FaultKind::Damage {
                return false;
            }
            let was_spared =
                !fault.nodes.is_empty() && !fault.nodes.contains(&node) && fault.links.is_empty();
            was_spared || (self.last_answer_ns)(node) >= Some(undone_ns)
        })
    }
}

/// Returns the largest set of `nodes` that all reach each other, and that has no link to or from any other.
fn largest_side(nodes: &BTreeSet<NodeId>, cut: &BTreeSet<Link>) -> Option<BTreeSet<NodeId>> {
    let is_open = |from, to| !cut.contains(&Link { from, to });
    let side_of = |&from: &NodeId| BTreeSet::from_iter(nodes.iter().copied().filter(|&to| is_open(from, to)));
    let side = nodes.iter().map(side_of).max_by_key(BTreeSet::len)?;
    for &inside in &side {
        for &other in nodes {
            let is_inside = side.contains(&other);
            if is_open(inside, other) != is_inside || is_open(other, inside) != is_inside {
                return None;
            }
        }
    }
    Some(side)
}

#[cfg(test)]
mod tests {
    use ordeal_lab::all_links;

    use super::*;

    fn nodes(numbers: &[u32]) -> Vec<NodeId> {
        numbers.iter().copied().map(NodeId).collect()
    }

    fn on_nodes(kind: FaultKind, victims: &[u32]) -> VerifiedFault {
        VerifiedFault {
            number: 0,
            kind,
            nodes: nodes(victims),
            links: BTreeSet::new(),
            are_links_silent: true,
            asked_ns: 10,
            verified_ns: 11,
            undone_ns: None,
        }
    }

    fn cutting(is_cut: impl Fn(u32, u32) -> bool) -> VerifiedFault {
        let mut links = all_links(&nodes(&[1, 2, 3, 4, 5]));
        links.retain(|link| is_cut(link.from.0, link.to.0));
        VerifiedFault { links, ..on_nodes(FaultKind::Partition, &[]) }
    }

    fn ended(fault: VerifiedFault) -> VerifiedFault {
        VerifiedFault { undone_ns: Some(5), ..fault }
    }

    /// Of five nodes, only n2 has answered since the faults that have ended.
    fn away(faults: &[VerifiedFault], has_majority_copies: bool, recovered_ns: Option<u64>) -> Vec<u32> {
        let roles = [NodeRole { nodes: nodes(&[1, 2, 3, 4, 5]), fails_over: true, ..NodeRole::default() }];
        let last_answer_ns = |node| Some(if node == NodeId(2) { 7 } else { 1 });
        let situation = Situation {
            faults,
            roles: &roles,
            has_majority_copies,
            recovered_ns,
            last_answer_ns: &last_answer_ns,
        };
        situation.absence().iter().flat_map(|absence| &absence.away).map(|node| node.0).collect()
    }

    #[test]
    fn only_a_clean_absence_of_a_minority_counts() {
        use FaultKind::{Clocks, Damage, Kill, KillProcess, Pause};
        let isolate = || cutting(|from, to| (from == 1) != (to == 1));
        let cases: [(&str, Vec<VerifiedFault>, &[u32]); 14] = [
            ("no fault", vec![], &[]),
            ("a kill", vec![on_nodes(Kill, &[1])], &[1]),
            ("an isolation and a pause", vec![isolate(), on_nodes(Pause, &[4])], &[1, 4]),
            ("two against three", vec![cutting(|from, to| (from < 3) != (to < 3))], &[1, 2]),
            ("a majority", vec![on_nodes(Kill, &[1, 2, 3])], &[]),
            ("a node that is only mute", vec![cutting(|from, _| from == 1)], &[]),
            ("a bridge", vec![cutting(|from, to| from + to == 3)], &[]),
            ("slow links", vec![VerifiedFault { are_links_silent: false, ..isolate() }], &[]),
            ("a kill beside a skewed clock", vec![on_nodes(Kill, &[1]), on_nodes(Clocks, &[2])], &[]),
            ("a part of a node", vec![on_nodes(KillProcess, &[1])], &[]),
            ("the spare", vec![on_nodes(Kill, &[1, 6])], &[]),
            ("after a node that works again", vec![ended(on_nodes(Kill, &[2])), on_nodes(Kill, &[1])], &[1]),
            ("after one that may still lag", vec![ended(on_nodes(Kill, &[3])), on_nodes(Kill, &[1])], &[]),
            ("after damage", vec![ended(on_nodes(Damage, &[2])), on_nodes(Kill, &[1])], &[]),
        ];
        for (case, faults, expected) in cases {
            assert_eq!(away(&faults, true, None), expected, "{case}");
        }
    }

    #[test]
    fn a_check_of_recovery_settles_all_earlier_faults() {
        let faults = [ended(on_nodes(FaultKind::Damage, &[3])), on_nodes(FaultKind::Kill, &[1])];
        assert_eq!((away(&faults, true, Some(4)), away(&faults, true, Some(6))), (vec![], vec![1]));
    }

    #[test]
    fn without_copies_on_a_majority_only_one_node_can_be_spared() {
        let away_after_kill = |victims| away(&[on_nodes(FaultKind::Kill, victims)], false, None);
        assert_eq!((away_after_kill(&[1]), away_after_kill(&[1, 2])), (vec![1], vec![]));
    }
}
