//! Polls every node's status directly, bypassing network faults, and checks the safety invariants.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::cluster::{Cluster, NodeState};
use crate::lab::ProxyLab;
use crate::latch::Latch;
use crate::node_id::NodeId;
use crate::run::monitor::invariants::Ledger;
use crate::system::NodeView;

/// Between two looks; twice as long at more than seven nodes, as each look takes some time of every process.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// How long a node may take to say how it is: its own disk and a busy machine, no network.
const VIEW_TIMEOUT: Duration = Duration::from_millis(500);

/// Looks at a cluster.
pub struct Watch<'a> {
    cluster: &'a Cluster,
    lab: Arc<ProxyLab>,
    ledger: Mutex<Ledger>,
}

impl<'a> Watch<'a> {
    pub(crate) fn new(cluster: &'a Cluster, lab: Arc<ProxyLab>) -> Watch<'a> {
        Watch { cluster, lab, ledger: Mutex::default() }
    }

    /// Looks now and then until told to stop.
    pub(crate) fn run(&self, over: &Latch) {
        let every = if self.cluster.nodes().len() > 7 { 2 * LOOK_EVERY } else { LOOK_EVERY };
        let mut since = Instant::now();
        while !over.wait(every) {
            let late = since.elapsed().saturating_sub(every);
            self.look();
            since = Instant::now();
            let mut ledger = self.ledger();
            ledger.stall_max = ledger.stall_max.max(late);
        }
    }

    /// What the nodes that run say of themselves, now.
    pub(crate) fn look(&self) -> BTreeMap<NodeId, NodeView> {
        let states = self.cluster.states();
        let up = states.into_iter().filter(|(_, state)| matches!(state, NodeState::Up { .. }));
        let places: Vec<_> = up.filter_map(|(node, _)| Some((node, self.lab.direct(node)?))).collect();
        let system = self.cluster.system();
        let views: BTreeMap<NodeId, NodeView> = std::thread::scope(|scope| {
            let ask = |(node, address)| (node, scope.spawn(move || system.view(address, VIEW_TIMEOUT)));
            let threads: Vec<_> = places.into_iter().map(ask).collect();
            threads.into_iter().filter_map(|(node, thread)| Some((node, thread.join().ok()??))).collect()
        });
        let mut ledger = self.ledger();
        views.values().for_each(|view| ledger.note(view));
        views
    }

    pub(crate) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
