//! Polls every node's status directly, bypassing network faults, and checks the safety invariants.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use ordeal_base::latch::Latch;
use ordeal_base::threads::{Lock, concurrently};
use ordeal_client::wire::NodeId;
use ordeal_cluster::{Cluster, NodeState};
use ordeal_lab::ProxyLab;
use ordeal_run::monitor::invariants::InvariantMonitor;
use ordeal_system::NodeView;

/// The polling interval. It doubles above seven nodes, because each poll costs every node some CPU time.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The timeout of a status request, which bypasses network faults.
const VIEW_TIMEOUT: Duration = Duration::from_millis(500);

/// Polls a cluster's status.
pub(crate) struct Monitor<'a> {
    cluster: &'a Cluster,
    lab: Arc<ProxyLab>,
    invariants: Mutex<InvariantMonitor>,
}

impl<'a> Monitor<'a> {
    pub(crate) fn new(cluster: &'a Cluster, lab: Arc<ProxyLab>) -> Monitor<'a> {
        Monitor { cluster, lab, invariants: Mutex::default() }
    }

    /// Polls until `stop` is set.
    pub(crate) fn run(&self, stop: &Latch) {
        let every = if self.cluster.nodes().len() > 7 { 2 * POLL_INTERVAL } else { POLL_INTERVAL };
        let mut since = Instant::now();
        while !stop.wait(every) {
            let late = since.elapsed().saturating_sub(every);
            self.poll();
            since = Instant::now();
            let mut invariants = self.invariants();
            invariants.stall_max = invariants.stall_max.max(late);
        }
    }

    /// Fetches the status of each running node, and checks the invariants.
    pub(crate) fn poll(&self) -> BTreeMap<NodeId, NodeView> {
        let states = self.cluster.processes().states();
        let up = states.into_iter().filter(|(_, state)| matches!(state, NodeState::Up { .. }));
        let addresses: Vec<_> = up.filter_map(|(node, _)| Some((node, self.lab.direct(node)?))).collect();
        let system = self.cluster.system();
        let ask = |(node, address)| anyhow::Ok(system.view(address, VIEW_TIMEOUT).map(|view| (node, view)));
        let views = BTreeMap::from_iter(concurrently(addresses, ask).into_iter().flatten().flatten());
        let mut invariants = self.invariants();
        views.values().for_each(|view| invariants.note(view));
        views
    }

    pub(crate) fn invariants(&self) -> MutexGuard<'_, InvariantMonitor> {
        self.invariants.locked()
    }
}
