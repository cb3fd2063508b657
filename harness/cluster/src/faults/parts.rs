//! Faults that hit less than a node: one of its processes, or its links to the clients.

use std::collections::BTreeSet;

use anyhow::Context;
use nix::sys::signal::Signal;
use ordeal_base::node_id::NodeId;
use ordeal_base::threads::Lock;

use crate::Cluster;
use crate::observe::Release;

impl Cluster {
    /// Returns the number of processes that the harness has started on a node that runs.
    pub fn process_count(&self, node: NodeId) -> usize {
        self.slots[&node].process.root_count()
    }

    /// Kills or stops one process of a node, with its descendants. Returns the evidence.
    pub fn halt_process(&self, node: NodeId, index: usize, signal: Signal) -> anyhow::Result<String> {
        let slot = self.slot(node)?;
        let _guard = slot.action_lock.locked();
        // A thread that waits for its disk obeys no signal.
        self.hold_sync(node, None);
        self.hub.release(node, Release::Proceed);
        slot.process.halt_one(index, signal)
    }

    /// Undoes [`Cluster::halt_process`], unless the whole node has exited since.
    pub fn restore_process(&self, node: NodeId) -> anyhow::Result<()> {
        let slot = self.slot(node)?;
        let _guard = slot.action_lock.locked();
        let mut is_main_new = false;
        slot.process.restore_one(|index| {
            is_main_new = index == 0;
            let processes = self.lifecycle().processes(self, node, false)?;
            self.spawn_process(node, processes.get(index).context("the node has no such process")?)
        })?;
        if is_main_new {
            self.begin_after_start(node)?;
        }
        Ok(())
    }

    /// As [`Lab::cut_clients`](ordeal_lab::Lab::cut_clients).
    pub fn cut_clients(&self, nodes: &BTreeSet<NodeId>, keeps_requests: bool) -> anyhow::Result<()> {
        let _guard = self.network.locked();
        self.lab.cut_clients(nodes, keeps_requests)
    }
}
