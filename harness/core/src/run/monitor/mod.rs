//! Checks that run alongside the workload.

pub(super) mod diagnostics;
pub(crate) mod invariants;
pub(super) mod online;

use std::collections::BTreeMap;
use std::sync::Mutex;

use super::session::Session;
use crate::artifacts::Event;
use crate::cluster::Cluster;
use crate::node_id::NodeId;
use crate::system::NodeView;
use crate::threads::Lock;
use invariants::InvariantMonitor;

/// Receives every status that the run fetches from a node. Checks invariants and logs leader changes.
#[derive(Default)]
pub(super) struct Monitor {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    invariants: InvariantMonitor,
    /// The term in which a node leads a group, according to its last status.
    claims: BTreeMap<(u32, NodeId), u64>,
}

impl Monitor {
    pub(super) fn observe(&self, session: &Session<'_>, view: &NodeView) {
        let (mut state, node) = (self.state.locked(), view.node);
        if session.system.has_raft_invariants() {
            state.invariants.note(view);
        }
        for of in &view.groups {
            if !of.leads {
                state.claims.remove(&(of.group, node));
            } else if state.claims.insert((of.group, node), of.term) != Some(of.term) {
                let event = Event::Leader { at_ns: session.now_ns(), group: of.group, term: of.term, node };
                session.report_error(session.events.write(&event).map_err(Into::into));
            }
        }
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
