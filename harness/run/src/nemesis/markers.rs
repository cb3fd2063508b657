//! Checks the data of nodes that have returned, before a later fault or a snapshot repairs it. Timed faults and episodes
//! both use this, each at its own pace.
//!
//! The clients of each node read the workload's markers there. Those reads are in the history, and only the checker
//! gives a verdict. Under a promise that allows stale reads they prove nothing, so a run in which the replicas keep
//! disagreeing gets no more faults, and its final reads find them as they are.

use std::time::{Duration, Instant};

use ordeal_base::latch::Latch;
use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_workload::Observers;

use crate::session::Session;

/// The time in which the replicas of a healed cluster may converge, unless the system declares more. It only ends the faults:
/// the final reads wait in full.
const CONVERGENCE_TIME: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(3);

/// One round of reads.
pub(crate) struct Round<'a> {
    pub nodes: &'a [NodeId],
    pub is_whole_cluster: bool,
    /// Whether the clients of those nodes read at once, and not at their usual rate.
    pub is_urgent: bool,
    pub time_max: Duration,
}

/// A wait for replicas to agree.
pub(crate) struct Convergence<'a> {
    pub session: &'a Session<'a>,
    /// Returns the nodes that disagree now.
    pub divergent: &'a dyn Fn() -> Vec<NodeId>,
    /// Returns the pause before the next look, given the wait so far.
    pub pause: fn(Duration) -> Duration,
}

impl Round<'_> {
    /// Has the markers read, unless `over` is set first. Returns the nodes whose answers are wrong.
    pub fn read(&self, clients: &Observers, over: &Latch) -> Vec<NodeId> {
        let markers = &clients.markers;
        markers.locked().begin_round(self.nodes, self.is_whole_cluster);
        if self.is_urgent && markers.locked().is_reading() {
            for &node in self.nodes {
                clients.burst(node);
            }
        }
        let deadline = Instant::now() + self.time_max;
        while markers.locked().is_reading() && Instant::now() < deadline && !over.wait(POLL_INTERVAL) {}
        markers.locked().end_round()
    }
}

impl Convergence<'_> {
    /// Returns a node that still disagrees after `limit`. A run that stops first blames none.
    pub fn laggard(&self, limit: Duration) -> Option<NodeId> {
        let since = Instant::now();
        loop {
            let node = *(self.divergent)().first()?;
            if since.elapsed() >= limit {
                return Some(node);
            }
            if self.session.stop.wait((self.pause)(since.elapsed())) {
                return None;
            }
        }
    }

    /// Ends the faults if the replicas of a healed cluster do not converge.
    pub fn require(&self) {
        let declared = self.session.system.capabilities().recovery_timeout.unwrap_or_default();
        let Some(node) = self.laggard(CONVERGENCE_TIME.max(declared)) else { return };
        let name = self.session.names.label(node);
        let line = format!("{name} has recovered with other data than its peers, so the faults end here");
        self.session.screen.say(&line);
        self.session.stop.set();
    }
}
