//! Checks the data of the nodes after each timed fault, before a later fault or a snapshot repairs it.
//!
//! The clients of each node read the workload's markers there, as they do after an episode. Those reads are in the
//! history, and only the checker gives a verdict. Under a promise that allows stale reads they prove nothing, so the next
//! fault waits for a node with a gap in its data. If the gap stays, the faults end, and the final reads find it.
//! A node that merely lags delays nothing, because a schedule may be meant to strike during its catch-up.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ordeal_base::latch::Latch;
use ordeal_base::node_id::NodeId;
use ordeal_base::threads::Lock;
use ordeal_cluster::{Cluster, NodeState};
use ordeal_workload::Observers;

use super::active::ActiveFaults;
use crate::session::Session;
use crate::state::RunState;

/// The pause between two rounds of reads, and the longest time of one.
const ROUND_PAUSE: Duration = Duration::from_millis(400);
const ROUND_TIME_MAX: Duration = Duration::from_secs(1);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The time in which the replicas of a healed cluster may converge, as in the final reads.
const CONVERGENCE_TIME: Duration = Duration::from_secs(10);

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
            self.clients.markers.locked().begin_round(&nodes, nodes == self.cluster.serving_nodes());
            let deadline = Instant::now() + ROUND_TIME_MAX;
            while self.clients.markers.locked().is_reading() && Instant::now() < deadline && !over.is_set() {
                std::thread::sleep(POLL_INTERVAL);
            }
            has_wrong_markers = !self.clients.markers.locked().end_round().is_empty();
        }
    }

    /// Waits while a node of the healed cluster has a gap in its data, and ends the faults if that lasts.
    pub(super) fn await_gaps(&self) {
        let began = Instant::now();
        loop {
            let mut nodes = self.clients.markers.locked().nodes_with_gaps();
            nodes.retain(|node| self.cluster.supervisor().expected_nodes().contains(node));
            let Some(&node) = nodes.first() else { return };
            if began.elapsed() >= CONVERGENCE_TIME {
                end_faults_for_divergence(&self.run.session, node);
            }
            if self.run.session.stop.wait(POLL_INTERVAL) {
                return;
            }
        }
    }
}

pub(crate) fn end_faults_for_divergence(session: &Session<'_>, node: NodeId) {
    let name = session.names.label(node);
    let line = format!("{name} has recovered with other data than its peers, so the faults end here");
    session.screen.say(&line);
    session.stop.set();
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
