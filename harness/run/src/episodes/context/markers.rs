//! Checks the data of nodes that have returned, before a later fault or snapshot repairs it.
//!
//! The clients of each node read the workload's markers there. Those reads are in the history, and only the checker
//! gives a verdict. Under a promise that allows stale reads they prove nothing, so a run in which the replicas keep
//! disagreeing gets no more faults, and its final reads find them as they are.

use std::time::{Duration, Instant};

use ordeal_base::node_id::NodeId;
use ordeal_base::threads::Lock;

use super::Context;
use crate::nemesis::returns::end_faults_for_divergence;

/// One round of reads may take this share of the failover time, or the time below if that is longer.
const ROUND_FAILOVERS: f64 = 0.3;
const ROUND_TIME_MIN: Duration = Duration::from_millis(300);
const POLL_INTERVAL: Duration = Duration::from_millis(3);
/// The pause between rounds is a quarter of the wait so far, and at least this long.
const ROUND_PAUSE_MIN: Duration = Duration::from_millis(50);
/// The failover times in which a node may catch up while other faults last.
const CATCH_UP_FAILOVERS: u32 = 3;
/// The time in which the replicas of a healed cluster may converge, as in the final reads.
const CONVERGENCE_TIME: Duration = Duration::from_secs(10);

impl Context<'_> {
    /// Waits for nodes to catch up, and returns whether one of them still gives wrong answers that others do not.
    pub(crate) fn has_wrong_markers(&self, recovered: &[NodeId]) -> bool {
        !self.divergent_nodes(recovered, CATCH_UP_FAILOVERS * self.failover()).is_empty()
    }

    /// Ends the faults if the replicas of the healed cluster do not converge.
    pub(super) fn compare_markers(&self) {
        if let Some(&node) =
            self.divergent_nodes(&self.cluster.supervisor().expected_nodes(), CONVERGENCE_TIME).first()
        {
            end_faults_for_divergence(&self.run.session, node);
        }
    }

    /// Reads markers at `nodes` until their answers are right, for at most `limit`. Returns those whose answers are not.
    fn divergent_nodes(&self, nodes: &[NodeId], limit: Duration) -> Vec<NodeId> {
        let since = Instant::now();
        loop {
            self.read_markers(nodes);
            let mut divergent = self.clients.markers.locked().end_round();
            divergent.retain(|node| nodes.contains(node));
            if divergent.is_empty() || since.elapsed() >= limit {
                return divergent;
            }
            if self.run.session.stop.wait(ROUND_PAUSE_MIN.max(since.elapsed() / 4)) {
                return Vec::new();
            }
        }
    }

    fn read_markers(&self, nodes: &[NodeId]) {
        let markers = &self.clients.markers;
        let mut readable = nodes.to_vec();
        readable.retain(|&node| self.clients.has_pinned_writers(node));
        let is_whole_cluster = nodes == self.cluster.supervisor().expected_nodes();
        markers.locked().begin_round(&readable, is_whole_cluster);
        if !markers.locked().is_reading() {
            return;
        }
        for node in readable {
            self.clients.burst(node);
        }
        let deadline = Instant::now() + self.failover().mul_f64(ROUND_FAILOVERS).max(ROUND_TIME_MIN);
        while markers.locked().is_reading() && Instant::now() < deadline {
            if self.run.session.stop.wait(POLL_INTERVAL) {
                return;
            }
        }
    }
}
