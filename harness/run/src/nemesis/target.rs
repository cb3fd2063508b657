//! The cluster as the nemesis sees it. It is a trait so that schedules can be tested without processes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ordeal_client::wire::NodeId;
use ordeal_cluster::{Action, Cluster, Evidence, NodeState, NotVerified};
use ordeal_lab::{Impairments, Link};
use ordeal_output::exit::Cause;
use ordeal_system::{Moving, NodeView, leaders};

use super::action_error::ActionError;

/// The cluster operations that the nemesis uses.
pub trait FaultTarget: Send + Sync {
    /// Performs an action and verifies its effect.
    ///
    /// # Errors
    /// If the action failed or could not be verified.
    fn act(&self, action: &Action) -> Result<Evidence, NotVerified>;

    /// Like [`FaultTarget::act`], and an error says whether the system or the harness has failed. A target without
    /// processes takes no steps of its own to start a node.
    fn perform(&self, action: &Action) -> Result<Evidence, ActionError> {
        let cause = match action {
            Action::Start { .. } | Action::StartAll { .. } | Action::StartDamaged { .. } => Cause::Cluster,
            _ => Cause::SetUp,
        };
        self.act(action).map_err(|reason| ActionError { cause, reason })
    }

    /// Carries out an [`Action::Impair`] that overlaps others, changing all impairments from `before` to
    /// `after`.
    ///
    /// # Errors
    /// As [`FaultTarget::act`].
    fn impair(
        &self,
        action: &Action,
        _before: &Impairments,
        _after: &Impairments,
    ) -> Result<Evidence, NotVerified> {
        self.act(action)
    }

    /// The state of every node's process.
    fn states(&self) -> BTreeMap<NodeId, NodeState>;

    /// Returns whether a node runs. It may be a spare, which a cluster leaves out of its states.
    fn is_up(&self, node: NodeId) -> bool {
        matches!(self.states().get(&node), Some(NodeState::Up { .. }))
    }

    /// Returns the status of the running nodes.
    fn views(&self) -> BTreeMap<NodeId, NodeView>;

    /// Starts migrating a shard to the group `steps` after its owner, without waiting.
    ///
    /// # Errors
    /// If the migration does not start.
    fn open_move(&self, shard: u32, steps: u32) -> Result<Moving, NotVerified>;

    /// Returns the actions that clear all remaining clock and resource faults.
    fn remedies(&self) -> Vec<Action> {
        Vec::new()
    }

    /// Returns the time of a node's first start after the given time, both in nanoseconds since the run
    /// began.
    fn born_since(&self, _node: NodeId, _since_ns: u64) -> Option<u64> {
        None
    }

    /// Returns the number of completed client operations, if they are counted.
    fn answered(&self) -> u64 {
        0
    }

    /// Returns how many messages of a kind have crossed a link, if they are counted.
    fn passed(&self, _link: Link, _message: &str) -> u64 {
        0
    }

    /// Blocks a node's syncs from the `count`th next one on, or releases them with `None`.
    fn hold_sync(&self, _node: NodeId, _count: Option<u64>) {}

    /// Returns whether a node is blocked on a held sync.
    fn holds_sync(&self, _node: NodeId) -> bool {
        false
    }

    /// Returns the processes, whose events triggers can wait for.
    fn cluster(&self) -> Option<&Cluster> {
        None
    }

    /// Returns the leader of the most groups, if any node claims to lead.
    fn leader(&self) -> Option<NodeId> {
        leader_of_most(&leaders(&self.views()))
    }
}

impl FaultTarget for Cluster {
    fn cluster(&self) -> Option<&Cluster> {
        Some(self)
    }

    fn impair(
        &self,
        action: &Action,
        before: &Impairments,
        after: &Impairments,
    ) -> Result<Evidence, NotVerified> {
        self.network().impair(action, before, after)
    }

    fn act(&self, action: &Action) -> Result<Evidence, NotVerified> {
        Cluster::act(self, action)
    }

    fn perform(&self, action: &Action) -> Result<Evidence, ActionError> {
        self.try_act(action).map_err(|error| ActionError::new(action, &error))
    }

    fn states(&self) -> BTreeMap<NodeId, NodeState> {
        self.processes().states()
    }

    fn is_up(&self, node: NodeId) -> bool {
        matches!(self.processes().state(node), NodeState::Up { .. })
    }

    fn views(&self) -> BTreeMap<NodeId, NodeView> {
        self.membership().views()
    }

    fn remedies(&self) -> Vec<Action> {
        Cluster::remedies(self)
    }

    fn born_since(&self, node: NodeId, since_ns: u64) -> Option<u64> {
        self.supervisor().born_since(node, since_ns)
    }

    fn answered(&self) -> u64 {
        self.completed().get().map_or(0, |count| count())
    }

    fn passed(&self, link: Link, message: &str) -> u64 {
        self.lab().passed(link, message)
    }

    fn hold_sync(&self, node: NodeId, count: Option<u64>) {
        self.disks().hold_sync(node, count);
    }

    fn holds_sync(&self, node: NodeId) -> bool {
        self.disks().holds_sync(node)
    }

    fn open_move(&self, shard: u32, steps: u32) -> Result<Moving, NotVerified> {
        let action = Action::MoveShard { shard, steps };
        self.membership().open_move(shard, steps).map_err(|error| NotVerified::from_error(&action, &error))
    }
}

/// Returns the node that leads the most data groups. The lowest id wins a tie.
fn leader_of_most(leaders: &BTreeMap<u32, (u64, NodeId)>) -> Option<NodeId> {
    let mut counts: BTreeMap<NodeId, usize> = BTreeMap::new();
    for (_, (_, node)) in leaders.iter().filter(|(group, _)| **group > 0) {
        *counts.entry(*node).or_default() += 1;
    }
    counts.into_iter().max_by_key(|&(node, count)| (count, Reverse(node))).map(|(node, _)| node)
}

/// The nodes that are neither down nor paused.
pub(super) fn running(target: &dyn FaultTarget) -> Vec<NodeId> {
    let states = target.states().into_iter();
    states.filter(|(_, state)| matches!(state, NodeState::Up { .. })).map(|(node, _)| node).collect()
}

#[cfg(test)]
mod tests {
    use ordeal_system::GroupView;

    use super::*;

    #[test]
    fn the_newest_term_leads_and_the_leader_of_most_groups_is_the_leader() {
        let view = |node: u32, groups: &[(u32, u64, bool)]| {
            let group = |&(group, term, leads)| GroupView { group, term, leads, ..GroupView::default() };
            (NodeId(node), NodeView { node: NodeId(node), groups: groups.iter().map(group).collect() })
        };
        let views = BTreeMap::from([
            view(1, &[(0, 2, true), (1, 3, true), (2, 7, false), (3, 1, true)]),
            view(2, &[(1, 4, true), (2, 7, true), (3, 1, false)]),
            // The controller holds no data, so it does not count.
            view(3, &[(0, 5, true)]),
        ]);
        let leaders = leaders(&views);
        assert_eq!(
            leaders,
            BTreeMap::from([
                (0, (5, NodeId(3))),
                (1, (4, NodeId(2))),
                (2, (7, NodeId(2))),
                (3, (1, NodeId(1))),
            ])
        );
        assert_eq!(leader_of_most(&leaders), Some(NodeId(2)));
        assert_eq!(leader_of_most(&BTreeMap::new()), None);
    }
}
