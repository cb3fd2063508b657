//! Checks the [markers](crate::nemesis::markers) of nodes that return during an episode, and of all nodes after it.

use std::time::Duration;

use ordeal_client::wire::NodeId;

use super::Context;
use crate::nemesis::markers::{Convergence, Round};

/// One round of reads may take this share of the failover time, or the time below if that is longer.
const ROUND_FAILOVERS: f64 = 0.3;
const ROUND_TIME_MIN: Duration = Duration::from_millis(300);
/// The pause between rounds is a quarter of the wait so far, and at least this long.
const ROUND_PAUSE_MIN: Duration = Duration::from_millis(50);
/// The failover times in which a node may catch up while other faults last.
const CATCH_UP_FAILOVERS: u32 = 3;

impl Context<'_> {
    /// Waits for nodes to catch up, and returns whether one of them still gives wrong answers that others do not.
    pub(crate) fn has_wrong_markers(&self, recovered: &[NodeId]) -> bool {
        let divergent = || self.divergent_nodes(recovered);
        let convergence = Convergence { session: &self.run.session, divergent: &divergent, pause };
        convergence.laggard(CATCH_UP_FAILOVERS * self.failover()).is_some()
    }

    /// Ends the faults if the replicas of the healed cluster do not converge.
    pub(super) fn compare_markers(&self) {
        let nodes = self.cluster.supervisor().expected_nodes();
        Convergence { session: &self.run.session, divergent: &|| self.divergent_nodes(&nodes), pause }
            .require();
    }

    /// Reads markers at `nodes` once, and returns those whose answers are wrong.
    fn divergent_nodes(&self, nodes: &[NodeId]) -> Vec<NodeId> {
        let mut readable = nodes.to_vec();
        readable.retain(|&node| self.clients.has_pinned_writers(node));
        let round = Round {
            nodes: &readable,
            is_whole_cluster: nodes == self.cluster.supervisor().expected_nodes(),
            is_urgent: true,
            time_max: self.failover().mul_f64(ROUND_FAILOVERS).max(ROUND_TIME_MIN),
        };
        let mut divergent = round.read(self.clients, self.run.session.stop);
        divergent.retain(|node| nodes.contains(node));
        divergent
    }
}

fn pause(waited: Duration) -> Duration {
    ROUND_PAUSE_MIN.max(waited / 4)
}
