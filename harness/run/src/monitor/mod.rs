//! Checks that run alongside the workload.

pub(super) mod diagnostics;
mod interim;
pub mod invariants;
pub(super) mod leaders;
pub(super) mod online;

use std::sync::Mutex;

use ordeal_base::node_id::NodeId;
use ordeal_base::threads::Lock;
use ordeal_cluster::Cluster;
use ordeal_results::artifacts::Event;
use ordeal_system::NodeView;

use self::invariants::InvariantMonitor;
use self::leaders::{Excess, Leaders};
use super::session::Session;

/// Receives every status that the run fetches from a node. Checks invariants and logs leader changes.
#[derive(Default)]
pub(super) struct Monitor {
    state: Mutex<State>,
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

    /// See [`Leaders::excesses`].
    pub(super) fn leader_excesses(&self, nodes: &[NodeId], first_fault_ns: u64, now_ns: u64) -> Vec<Excess> {
        self.state.locked().leaders.excesses(nodes, first_fault_ns, now_ns)
    }

    pub(super) fn violations(&self) -> Vec<String> {
        self.state.locked().invariants.broken.clone()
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
