//! Checks that run alongside the workload.

pub(super) mod diagnostics;
pub(super) mod interim;
pub mod invariants;
pub(super) mod leaders;
pub(super) mod online;

use std::collections::BTreeMap;
use std::sync::{Mutex, OnceLock};
use std::time::{Duration, Instant};

use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_cluster::Cluster;
use ordeal_results::artifacts::Event;
use ordeal_system::NodeView;

use self::invariants::{InvariantMonitor, have_converged};
use self::leaders::{Excess, Leaders};
use super::session::Session;

/// How long idle replicas may take to catch up: 40 heartbeats, each of which carries the commit index.
const CONVERGENCE_TIME_MAX: Duration = Duration::from_secs(2);
const POLL_PAUSE: Duration = Duration::from_millis(20);

/// Receives every status that the run fetches from a node. Checks invariants and logs leader changes, and knows whether
/// the run has seen a violation.
#[derive(Default)]
pub(super) struct Monitor {
    state: Mutex<State>,
    /// The kind of the first violation that was found in a history while it was recorded.
    early_violation: OnceLock<String>,
}

#[derive(Default)]
struct State {
    invariants: InvariantMonitor,
    leaders: Leaders,
}

impl Monitor {
    pub(super) fn observe(&self, session: &Session<'_>, view: &NodeView) {
        let (mut state, node) = (self.state.locked(), view.node);
        if session.system.has_raft_invariants() {
            state.invariants.note(view);
        }
        for of in &view.groups {
            let at_ns = session.now_ns();
            if state.leaders.note(node, of, at_ns) {
                let event = Event::Leader { at_ns, group: of.group, term: of.term, node };
                session.report_error(session.events.write(&event).map_err(Into::into));
            }
        }
    }

    /// Fetches and observes the status of each node.
    pub(super) fn poll(&self, session: &Session<'_>, cluster: &Cluster) -> BTreeMap<NodeId, NodeView> {
        let views = cluster.membership().views();
        for view in views.values() {
            self.observe(session, view);
        }
        views
    }

    /// Polls until all replicas can be compared. One that still lags afterwards is slow, not incorrect.
    pub(super) fn compare_replicas(&self, session: &Session<'_>, cluster: &Cluster) {
        let since = Instant::now();
        loop {
            let views = self.poll(session, cluster);
            // A system need not report any status.
            let is_done = views.is_empty() || have_converged(&views, &cluster.supervisor().expected_nodes());
            if is_done || since.elapsed() >= CONVERGENCE_TIME_MAX {
                return;
            }
            std::thread::sleep(POLL_PAUSE);
        }
    }

    /// See [`Leaders::excesses`].
    pub(super) fn leader_excesses(&self, nodes: &[NodeId], first_fault_ns: u64, now_ns: u64) -> Vec<Excess> {
        self.state.locked().leaders.excesses(nodes, first_fault_ns, now_ns)
    }

    /// Returns whether a node has begun to lead since this time, and still does.
    pub(super) fn has_new_leader(&self, since_ns: u64) -> bool {
        self.state.locked().leaders.has_new_claim(since_ns)
    }

    pub(super) fn violations(&self) -> Vec<String> {
        self.state.locked().invariants.broken.clone()
    }

    /// Returns the kind of violation that the run has seen so far, if any.
    pub(super) fn violation_seen(&self) -> Option<&str> {
        match self.early_violation.get() {
            Some(kind) => Some(kind),
            None if self.violations().is_empty() => None,
            None => Some("broken invariant"),
        }
    }

    /// Adds to a progress line that a violation has been seen, if one has.
    pub(super) fn noting_violation(&self, line: String) -> String {
        match self.violation_seen() {
            Some(kind) => format!("{line}; violation seen: {kind}"),
            None => line,
        }
    }
}

/// Counts installed snapshots in the part of the nodes' logs that is kept.
pub(super) fn snapshots_installed(cluster: &Cluster, nodes: &[NodeId]) -> Option<u64> {
    let marker = cluster.system().snapshot_marker()?;
    let files =
        nodes.iter().map(|&node| cluster.log_file(node)).flat_map(|log| [log.with_extension("old"), log]);
    let logs = files.flat_map(std::fs::read);
    Some(logs.map(|log| String::from_utf8_lossy(&log).matches(marker).count() as u64).sum())
}
