//! Checks the status that nodes report against Raft's safety properties (Figure 3), which clients may never
//! see broken: one leader per term, leader completeness, and equal state and voters at equal log positions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ordeal_client::wire::NodeId;
use ordeal_system::{GroupView, NodeView};

/// How many of a group's newest states are kept: enough for 7 nodes polled 20 times a second for ten minutes.
const STATES_MAX: usize = 100_000;
/// The most violations that are kept, since diverged replicas differ at every later index.
const BROKEN_MAX: usize = 10;

/// A leader is compared with this many preceding terms, which bounds the cost in a long run.
const TERMS_COMPARED: usize = 16;

/// Everything that nodes have reported so far.
#[derive(Debug, Default)]
pub struct InvariantMonitor {
    leaders: BTreeMap<(u32, u64), NodeId>,
    /// By group and index.
    states: BTreeMap<u32, BTreeMap<u64, (u64, NodeId)>>,
    /// By group and term: the highest index that a node in that term had applied.
    applied: BTreeMap<(u32, u64), (u64, NodeId)>,
    /// By group and index: the voters according to a fully applied log that ends there.
    voters: BTreeMap<u32, BTreeMap<u64, (BTreeSet<NodeId>, NodeId)>>,
    /// The number of times that two nodes had equal states at the same index.
    pub compared: u64,
    /// The largest log of any node, in bytes of commands.
    pub log_bytes_max: u64,
    /// The newest snapshot of any node.
    pub snapshot_max: u64,
    /// The longest delay of a poll, which indicates an overloaded machine.
    pub stall_max: Duration,
    /// The violations found.
    pub broken: Vec<String>,
}

impl InvariantMonitor {
    /// Records a node's status and checks it.
    pub fn note(&mut self, view: &NodeView) {
        for replica in &view.groups {
            if replica.leads {
                let leader = *self.leaders.entry((replica.group, replica.term)).or_insert(view.node);
                if leader != view.node {
                    self.find(format!(
                        "{leader} and {} both lead g{} in term {}",
                        view.node, replica.group, replica.term
                    ));
                }
            }
            // A probe that does not report log positions leaves `last` at zero.
            if replica.last > 0 {
                self.check_completeness(view.node, replica);
                self.check_voters(view.node, replica);
            }
            self.log_bytes_max = self.log_bytes_max.max(replica.log_bytes);
            self.snapshot_max = self.snapshot_max.max(replica.snapshot);
            let states = self.states.entry(replica.group).or_default();
            if states.len() >= STATES_MAX {
                states.pop_first();
            }
            let (digest, node) = *states.entry(replica.applied).or_insert((replica.digest, view.node));
            if digest != replica.digest {
                self.find(format!(
                    "{node} and {} have applied g{} up to {} and differ: digests {digest:016x} and {:016x}",
                    view.node, replica.group, replica.applied, replica.digest
                ));
            } else if node != view.node {
                self.compared += 1;
            }
        }
    }

    /// An entry that was applied in some term is in the log of every later leader.
    fn check_completeness(&mut self, node: NodeId, replica: &GroupView) {
        let GroupView { group, term, last, .. } = *replica;
        let highest = self.applied.entry((group, term)).or_insert((replica.applied, node));
        *highest = (*highest).max((replica.applied, node));
        let earlier =
            self.applied.range((group, 0)..(group, term)).rev().take(TERMS_COMPARED).map(|(_, seen)| *seen);
        if replica.leads
            && let Some((index, other)) = earlier.max().filter(|(index, _)| *index > last)
        {
            self.find(format!(
                "{node} leads g{group} in term {term} without entry {index}, which {other} had applied"
            ));
        }
    }

    fn check_voters(&mut self, node: NodeId, replica: &GroupView) {
        // A joining node knows no voters until it reaches the entry that adds it.
        if replica.applied != replica.last || replica.voters.is_empty() {
            return;
        }
        let seen = self.voters.entry(replica.group).or_default();
        if seen.len() >= STATES_MAX {
            seen.pop_first();
        }
        let (voters, other) =
            seen.entry(replica.last).or_insert_with(|| (replica.voters.clone(), node)).clone();
        if voters != replica.voters {
            self.find(format!(
                "{other} and {node} have the same log of g{} but different voters: {voters:?} and {:?}",
                replica.group, replica.voters
            ));
        }
    }

    fn find(&mut self, description: String) {
        if self.broken.len() < BROKEN_MAX && !self.broken.contains(&description) {
            self.broken.push(description);
        }
    }
}

/// Returns whether all `nodes` answered and each group's members have the same applied index, which means
/// that all of them were compared.
pub(crate) fn have_converged(views: &BTreeMap<NodeId, NodeView>, nodes: &[NodeId]) -> bool {
    let mut applied: BTreeMap<u32, u64> = BTreeMap::new();
    nodes.iter().all(|node| {
        views.get(node).is_some_and(|view| {
            // A node keeps an empty, idle replica of each group that it does not belong to.
            let mut members = view.groups.iter().filter(|replica| replica.is_of(*node));
            members.all(|replica| *applied.entry(replica.group).or_insert(replica.applied) == replica.applied)
        })
    })
}

#[cfg(test)]
mod tests {
    use ordeal_system::GroupView;

    use super::*;

    fn view(node: u32, term: u64, leads: bool, applied: u64, digest: u64) -> NodeView {
        let voters = [1, 2].map(NodeId).into();
        let group = GroupView { group: 1, term, leads, voters, applied, digest, ..GroupView::default() };
        NodeView { node: NodeId(node), groups: vec![group] }
    }

    #[test]
    fn a_later_leader_has_every_applied_entry_and_equal_logs_have_equal_voters() {
        let violations = |term, applied, last, voters: &[u32]| {
            let (mut first, mut second) = (view(1, 4, false, 10, 7), view(2, term, true, applied, 7));
            (first.groups[0].last, second.groups[0].last) = (10, last);
            second.groups[0].voters = voters.iter().copied().map(NodeId).collect();
            let mut monitor = InvariantMonitor::default();
            monitor.note(&first);
            monitor.note(&second);
            monitor.broken.len()
        };
        assert_eq!(violations(5, 10, 10, &[1, 2]), 0);
        assert_eq!(violations(5, 8, 9, &[1, 2]), 1);
        assert_eq!(violations(3, 8, 9, &[1, 2]), 0, "a deposed leader may lag");
        assert_eq!(violations(5, 10, 10, &[1, 2, 3]), 1);
        assert_eq!(violations(5, 10, 11, &[1, 2, 3]), 0, "entry 11 may change the voters");
    }

    #[test]
    fn two_leaders_in_a_term_and_two_states_at_an_index_are_found_once_each() {
        let mut monitor = InvariantMonitor::default();
        for seen in [view(1, 4, true, 10, 7), view(2, 4, false, 10, 7), view(2, 5, true, 11, 8)] {
            monitor.note(&seen);
            monitor.note(&seen);
        }
        assert_eq!((monitor.broken.len(), monitor.compared), (0, 2), "{:?}", monitor.broken);
        for _ in 0..2 {
            monitor.note(&view(3, 5, true, 11, 9));
        }
        assert_eq!(monitor.broken.len(), 2, "{:?}", monitor.broken);
        assert!(monitor.broken[0].contains("n2 and n3 both lead g1 in term 5"), "{:?}", monitor.broken);
        assert!(monitor.broken[1].contains("differ"), "{:?}", monitor.broken);
    }

    #[test]
    fn replicas_have_converged_when_all_report_the_same_applied_index() {
        let check = |applied: &[(u32, u64)], expected: bool| {
            let replica = |&(node, applied): &(u32, u64)| (NodeId(node), view(node, 1, false, applied, 7));
            let views: BTreeMap<_, _> = applied.iter().map(replica).collect();
            assert_eq!(have_converged(&views, &[1, 2, 3].map(NodeId)), expected, "{applied:?}");
        };
        // n3 is not a voter of any group, so its replica is idle.
        check(&[(1, 10), (2, 10), (3, 0)], true);
        check(&[(1, 10), (2, 9), (3, 0)], false);
        check(&[(1, 10), (2, 10)], false);
    }
}
