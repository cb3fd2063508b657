//! What nodes say of themselves, each view held against all before it. Two leaders in one term, or two states at one applied index,
//! break a promise of safety that no client may ever notice.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use ordeal_client::wire::NodeId;

use crate::system::NodeView;

/// States of a group that are remembered, the newest of them: 7 nodes looked at 20 times a second for ten minutes.
const STATES_MAX: usize = 100_000;
/// Broken promises that are kept: replicas that differ go on to do so at every index.
const BROKEN_MAX: usize = 10;

/// What was seen so far.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    leaders: BTreeMap<(u32, u64), NodeId>,
    /// By group and index.
    states: BTreeMap<u32, BTreeMap<u64, (u64, NodeId)>>,
    /// States of two nodes at one index that were found equal.
    pub(crate) compared: u64,
    /// The longest log of anybody, in bytes of commands.
    pub(crate) log_bytes_max: u64,
    /// The newest snapshot of anybody.
    pub(crate) snapshot_max: u64,
    /// The longest that a look was late: this machine has other things to do then.
    pub(crate) stall_max: Duration,
    /// What is broken.
    pub(crate) broken: Vec<String>,
}

impl Ledger {
    /// Adds what a node says of itself.
    pub(crate) fn note(&mut self, view: &NodeView) {
        for of in &view.groups {
            if of.leads {
                let leader = *self.leaders.entry((of.group, of.term)).or_insert(view.node);
                if leader != view.node {
                    self.find(format!(
                        "{leader} and {} both lead g{} in term {}",
                        view.node, of.group, of.term
                    ));
                }
            }
            self.log_bytes_max = self.log_bytes_max.max(of.log_bytes);
            self.snapshot_max = self.snapshot_max.max(of.snapshot);
            let states = self.states.entry(of.group).or_default();
            if states.len() >= STATES_MAX {
                states.pop_first();
            }
            match states.entry(of.applied) {
                Entry::Vacant(free) => {
                    free.insert((of.digest, view.node));
                }
                Entry::Occupied(known) => {
                    let (digest, node) = *known.get();
                    if digest != of.digest {
                        self.find(format!(
                            "{node} and {} have applied g{} up to {} and differ: digests {digest:016x} and {:016x}",
                            view.node, of.group, of.applied, of.digest
                        ));
                    } else if node != view.node {
                        self.compared += 1;
                    }
                }
            }
        }
    }

    fn find(&mut self, what: String) {
        if self.broken.len() < BROKEN_MAX && !self.broken.contains(&what) {
            self.broken.push(what);
        }
    }
}

/// Whether all of these nodes answered, and the members of each group have applied as much as each other: so they were all compared.
pub(crate) fn are_level(views: &BTreeMap<NodeId, NodeView>, nodes: &[NodeId]) -> bool {
    let mut applied: BTreeMap<u32, u64> = BTreeMap::new();
    nodes.iter().all(|node| {
        views.get(node).is_some_and(|view| {
            // Where a node is no member of a group, its member of it waits, empty.
            let mut members = view.groups.iter().filter(|of| of.is_of(*node));
            members.all(|of| *applied.entry(of.group).or_insert(of.applied) == of.applied)
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system::GroupView;

    fn view(node: u32, term: u64, leads: bool, applied: u64, digest: u64) -> NodeView {
        let voters = [1, 2].map(NodeId).into();
        let group = GroupView { group: 1, term, leads, voters, applied, digest, ..GroupView::default() };
        NodeView { node: NodeId(node), groups: vec![group] }
    }

    #[test]
    fn two_leaders_in_a_term_and_two_states_at_an_index_are_found_once_each() {
        let mut ledger = Ledger::default();
        for seen in [view(1, 4, true, 10, 7), view(2, 4, false, 10, 7), view(2, 5, true, 11, 8)] {
            ledger.note(&seen);
            ledger.note(&seen);
        }
        assert_eq!((ledger.broken.len(), ledger.compared), (0, 2), "{:?}", ledger.broken);
        for _ in 0..2 {
            ledger.note(&view(3, 5, true, 11, 9));
        }
        assert_eq!(ledger.broken.len(), 2, "{:?}", ledger.broken);
        assert!(ledger.broken[0].contains("n2 and n3 both lead g1 in term 5"), "{:?}", ledger.broken);
        assert!(ledger.broken[1].contains("differ"), "{:?}", ledger.broken);
    }

    #[test]
    fn members_are_level_when_all_answered_and_have_applied_as_much() {
        let check = |applied: &[(u32, u64)], expected: bool| {
            let of = |&(node, applied): &(u32, u64)| (NodeId(node), view(node, 1, false, applied, 7));
            let views: BTreeMap<_, _> = applied.iter().map(of).collect();
            assert_eq!(are_level(&views, &[1, 2, 3].map(NodeId)), expected, "{applied:?}");
        };
        // n3 votes in no group here, and waits.
        check(&[(1, 10), (2, 10), (3, 0)], true);
        check(&[(1, 10), (2, 9), (3, 0)], false);
        check(&[(1, 10), (2, 10)], false);
    }
}
