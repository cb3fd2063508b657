//! Corrupts a file of a killed node and restarts the node.
//!
//! Refusing to start on corrupted files is correct. A node of the built-in store then gets its files back, so
//! that the cluster does not lose a member with each fault; a panic or a hang still counts as a crash. A node
//! of an external system keeps its corrupted files unless an episode knows that it refused them, so only one node
//! at a time is corrupted.

use anyhow::Context;
use ordeal_base::node_id::NodeId;
use ordeal_base::threads::Lock;
use ordeal_lab::corruption::{Corruption, Target};
use ordeal_lab::{corruption, directory};

use super::Verification;
use crate::failed_start::FailedStart;
use crate::{Cluster, NodeState, Unmet};

impl Cluster {
    /// Returns the node that runs, or refuses to run, on corrupted files.
    pub fn corrupted(&self) -> Option<NodeId> {
        self.slots.iter().find(|(_, slot)| slot.process.is_corrupted()).map(|(&node, _)| node)
    }

    /// Returns the classes of a node's files that damage may hit. Files that vanish meanwhile may leave it empty.
    pub fn damage_classes(&self, node: NodeId) -> Vec<String> {
        corruption::classes(&self.data_dir(node), self.system.damaged_endings()).unwrap_or_default()
    }

    /// Aims the next damage at one class of files.
    pub fn aim_damage(&self, class: Option<String>) {
        // Only a simulated disk shows which files are written in place.
        let is_watched = self.disks().next().is_some();
        let target = class.map(|class| {
            let is_immutable = is_watched && self.hub.memory().class(&format!("write {class}")).is_none();
            Target { class, is_immutable }
        });
        *self.damage_target.locked() = target;
    }

    pub fn damage(&self, node: NodeId, kind: Corruption, seed: u64) -> Verification {
        let corrupted = self.corrupted();
        if corrupted.is_some_and(|other| other != node) {
            return Err(Unmet("another node already has corrupted files").into());
        }
        let (applied, killed) = match self.kill(node) {
            Err(_) if corrupted.is_some() && self.state(node) == NodeState::Down => {
                ((self.clock)(), "it is down".to_owned())
            }
            killed => killed?,
        };
        // The corruption is synced, so it would wait behind a held sync.
        self.hold_sync(node, None);
        self.slot(node)?.process.set_intact_files(false);
        let target = self.damage_target.locked().take();
        let suffixes = self.system.damaged_endings();
        let done = corruption::corrupt(&self.writable_data_dir(node), suffixes, target.as_ref(), kind, seed);
        if let Some(Target { class, .. }) = &target
            && done.as_ref().is_ok_and(|done| done.starts_with(&format!("in {class}, ")))
        {
            self.hub.struck(&format!("damage {class}"), kind.to_string());
        }
        if self.capabilities.detects_corruption {
            return Ok((applied, format!("{killed}; {}", done?)));
        }
        match done {
            Ok(done) => {
                self.slot(node)?.process.set_corrupted(true);
                Ok((applied, format!("{killed}; {done}")))
            }
            Err(error) => {
                self.start_again(node)?;
                Err(error.context(Unmet("no file could be corrupted")))
            }
        }
    }

    /// Restarts a node that is down on the files that it had before they were last corrupted.
    pub fn repair(&self, node: NodeId) -> anyhow::Result<()> {
        self.change_files(node, corruption::restore)?;
        self.slot(node)?.process.set_corrupted(false);
        self.with_node_lock(node, Self::start_again).map(drop)
    }

    pub(super) fn start_damaged(&self, node: NodeId) -> Verification {
        // Such a node may vote or accept writes before it notices, and restoring its files would undo
        // that.
        if !self.capabilities.detects_corruption {
            return self.start_again(node);
        }
        let dir = self.data_dir(node);
        // A node may replace files before it refuses. With new inodes, it would take the restored ones for a copy.
        self.change_files(node, directory::pin)?;
        let proof = match self.start_node(node, true) {
            Ok((pid, address)) => {
                directory::unpin(&dir)?;
                format!("pid {pid} listens on {address} with corrupted files")
            }
            Err(error) if !error.is::<FailedStart>() => {
                self.abandon(node);
                return Err(error);
            }
            Err(refusal) => {
                self.change_files(node, corruption::restore).context("restore its files")?;
                let (pid, address) = self.start_node(node, false).context("with its files restored")?;
                format!(
                    "with corrupted files {refusal:#}; pid {pid} listens on {address} with its files restored"
                )
            }
        };
        corruption::delete_backup(&dir);
        Ok(((self.clock)(), proof))
    }
}
