//! Checks the [markers](super::markers) of the nodes after each timed fault.
//!
//! The reads go on beside the faults, and the next fault waits only for a node with a gap in its data.
//! A node that merely lags delays nothing, because a schedule may be meant to strike during its catch-up.

use std::collections::BTreeMap;
use std::time::Duration;

use ordeal_base::latch::Latch;
use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_cluster::{Cluster, NodeState};
use ordeal_workload::Observers;

use super::active::ActiveFaults;
use super::markers::{Convergence, Round};
use crate::state::RunState;

/// The pause between two rounds of reads, and the longest time of one.
const ROUND_PAUSE: Duration = Duration::from_millis(400);
const ROUND_TIME_MAX: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Checks the nodes that return from timed faults.
pub(crate) struct Returns<'a> {
    pub run: &'a RunState<'a>,
    pub cluster: &'a Cluster,
    pub clients: &'a Observers,
}

impl Returns<'_> {
    /// Has the markers read while a fault has just ended or a node gets them wrong, until `over` is set.
    pub(super) fn check(&self, faults: &ActiveFaults, over: &Latch) {
        let mut pids = running(self.cluster);
        let mut has_wrong_markers = false;
        while !over.wait(ROUND_PAUSE) {
            if !has_wrong_markers && !faults.has_one_just_ended() {
                continue;
            }
            let now_running = running(self.cluster);
            for (&node, &pid) in &now_running {
                if pids.insert(node, pid) != Some(pid) {
                    self.clients.markers.locked().note_restart(node);
                }
            }
            let nodes = Vec::from_iter(now_running.into_keys());
            let is_whole_cluster = nodes == self.cluster.serving_nodes();
            let round = Round { nodes: &nodes, is_whole_cluster, is_urgent: false, time_max: ROUND_TIME_MAX };
            has_wrong_markers = !round.read(self.clients, over).is_empty();
        }
    }

    /// Waits while a node of the healed cluster has a gap in its data, and ends the faults if that lasts.
    pub(super) fn await_gaps(&self) {
        let divergent = || {
            let mut nodes = self.clients.markers.locked().nodes_with_gaps();
            nodes.retain(|node| self.cluster.supervisor().expected_nodes().contains(node));
            nodes
        };
        Convergence { session: &self.run.session, divergent: &divergent, pause: |_| POLL_INTERVAL }.require();
    }
}

/// Returns the process of each node that runs and serves clients.
fn running(cluster: &Cluster) -> BTreeMap<NodeId, i32> {
    let mut pids = BTreeMap::new();
    for node in cluster.serving_nodes() {
        if let NodeState::Up { pid } = cluster.processes().state(node) {
            pids.insert(node, pid);
        }
    }
    pids
}
