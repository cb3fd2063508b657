//! Power loss: nodes are killed at the same moment, and their disks lose unsynced data.

use std::collections::BTreeSet;

use anyhow::Context;
use ordeal_base::node_id::NodeId;
use ordeal_base::threads::{Lock, concurrently};
use ordeal_lab::disk::{Disk, Loss};

use super::Verification;
use crate::running::Slot;
use crate::{Cluster, NodeState};

impl Cluster {
    /// A node that is already down loses its page cache too.
    pub fn lose_power(&self, nodes: &BTreeSet<NodeId>, loss: &Loss) -> Verification {
        let slots: Vec<(NodeId, &Slot)> =
            nodes.iter().map(|&node| Ok((node, self.slot(node)?))).collect::<anyhow::Result<_>>()?;
        // Locking in id order cannot deadlock: all other holders of several locks use `try_lock`.
        let _guards: Vec<_> = slots.iter().map(|(_, slot)| slot.action_lock.locked()).collect();
        let killed = self.at_once(&slots, |node, slot| match slot.process.state() {
            NodeState::Up { .. } | NodeState::Paused { .. } => match self.kill(node) {
                Err(_) if matches!(slot.process.state(), NodeState::Down | NodeState::Crashed { .. }) => {
                    Ok("it had just exited".to_owned())
                }
                killed => Ok(killed?.1),
            },
            NodeState::Down | NodeState::Crashed { .. } => Ok("it was down".to_owned()),
        })?;
        let applied = (self.clock)();
        let lost = self.at_once(&slots, |node, slot| {
            slot.kill_guests();
            // Each disk loses different data.
            let loss = Loss { seed: loss.seed.wrapping_add(u64::from(node.0)), ..*loss };
            Ok(slot.disk()?.lose_power(&loss)?.to_string())
        })?;
        // The name of the fault already has a single node.
        if let ([killed], [lost]) = (&killed[..], &lost[..]) {
            return Ok((applied, format!("{killed}, {lost}")));
        }
        let describe = |((node, _), (killed, lost)): (&(NodeId, _), _)| format!("{node}: {killed}, {lost}");
        let proofs: Vec<String> = slots.iter().zip(killed.iter().zip(&lost)).map(describe).collect();
        Ok((applied, proofs.join("; ")))
    }

    /// Starts several nodes at once.
    pub fn start_all(&self, nodes: &BTreeSet<NodeId>) -> Verification {
        let slots: Vec<(NodeId, &Slot)> =
            nodes.iter().map(|&node| Ok((node, self.slot(node)?))).collect::<anyhow::Result<_>>()?;
        // A node that had exited over a disk fault is also restarted when that fault ends.
        let start = |this: &Self, node| match this.slot(node)?.process.state() {
            NodeState::Up { pid } => Ok((0, format!("pid {pid} had been started already"))),
            _ => this.start_again(node),
        };
        let started = self.at_once(&slots, |node, _| Ok(self.with_node_lock(node, start)?.1))?;
        Ok(((self.clock)(), started.join("; ")))
    }

    /// Runs `work` for all nodes in parallel, and returns the first error.
    fn at_once<T: Send>(
        &self,
        slots: &[(NodeId, &Slot)],
        work: impl Fn(NodeId, &Slot) -> anyhow::Result<T> + Sync,
    ) -> anyhow::Result<Vec<T>> {
        concurrently(slots, |&(node, slot)| work(node, slot).with_context(|| node.to_string()))
    }

    /// Unmounts the disks and writes their contents to the data directories. The nodes must have exited.
    ///
    /// # Errors
    /// If a disk is still in use or its files cannot be written.
    pub fn close_disks(&self) -> anyhow::Result<()> {
        let slots: Vec<(NodeId, &Slot)> = self.slots.iter().map(|(&node, slot)| (node, slot)).collect();
        self.at_once(&slots, |_, slot| slot.disk.as_ref().map_or(Ok(()), Disk::close)).map(drop)
    }

    /// Blocks a node's syncs from the `count`th next one on, or releases them with `None`. If the node is
    /// killed meanwhile, those syncs never happen.
    pub fn hold_sync(&self, node: NodeId, count: Option<u64>) {
        if let Some(disk) = self.slots.get(&node).and_then(|slot| slot.disk.as_ref()) {
            disk.hold(count);
        }
    }

    /// Returns whether a node is blocked on a held sync.
    #[must_use]
    pub fn holds_sync(&self, node: NodeId) -> bool {
        self.slots.get(&node).and_then(|slot| slot.disk.as_ref()).is_some_and(Disk::holds)
    }

    /// Returns how many syncs a node has made, if it is on a simulated disk.
    #[must_use]
    pub fn syncs(&self, node: NodeId) -> Option<u64> {
        self.slots.get(&node)?.disk.as_ref().map(Disk::syncs)
    }
}

impl Slot {
    pub fn disk(&self) -> anyhow::Result<&Disk> {
        self.disk.as_ref().context("the node is not on a simulated disk")
    }
}
