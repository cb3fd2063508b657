//! Corrupts a file of a killed node and restarts the node.
//!
//! Refusing to start on corrupted files is correct. A node of the built-in store then gets its files back, so
//! that the cluster does not lose a member with each fault; a panic or a hang still counts as a crash. A node
//! of an external system stays down, so only one is ever corrupted.

use anyhow::Context;

use super::Proven;
use crate::cluster::{Cluster, Unmet};
use crate::lab::corruption;
use crate::lab::corruption::Corruption;
use crate::node_id::NodeId;

impl Cluster {
    pub(crate) fn damage(&self, node: NodeId, harm: Corruption, seed: u64) -> Proven {
        let mut others = self.seats.iter().filter(|(other, _)| **other != node);
        if others.any(|(_, seat)| seat.process.is_corrupted()) {
            return Err(Unmet("another node already has corrupted files").into());
        }
        let (applied, killed) = self.kill(node)?;
        // The corruption is synced, so it would wait behind a held sync.
        self.hold_sync(node, None);
        let dir = self.data_dir(node);
        if self.capabilities.detects_corruption {
            let done = corruption::harm(&dir, self.system.damaged_endings(), harm, seed)?;
            return Ok((applied, format!("{killed}; {done}")));
        }
        match corruption::corrupt(&dir, self.system.damaged_endings(), harm, seed) {
            Ok(done) => {
                self.seat(node)?.process.mark_corrupted();
                Ok((applied, format!("{killed}; {done}")))
            }
            Err(error) => {
                self.start_again(node)?;
                Err(error.context(Unmet("no file could be corrupted")))
            }
        }
    }

    pub(super) fn start_damaged(&self, node: NodeId) -> Proven {
        // Such a node may vote or accept writes before it notices, and restoring its files would undo
        // that.
        if !self.capabilities.detects_corruption {
            return self.start_again(node);
        }
        let dir = self.data_dir(node);
        let proof = match self.start_node(node, true) {
            Ok((pid, address)) => format!("pid {pid} listens on {address} with corrupted files"),
            Err(refusal) => {
                corruption::mend(&dir)?;
                let (pid, address) = self.start_node(node, false).context("with its files restored")?;
                format!(
                    "with corrupted files {refusal:#}; pid {pid} listens on {address} with its files restored"
                )
            }
        };
        corruption::forget(&dir);
        Ok(((self.clock)(), proof))
    }
}
