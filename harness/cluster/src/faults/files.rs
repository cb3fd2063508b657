//! Faults that replace a node's files: an older copy is put back, or a removed member starts anew.

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use ordeal_base::node_id::NodeId;
use ordeal_lab::directory;

use crate::Cluster;
use crate::failed_start::FailedStart;
use crate::process::ExitAllowance;

/// The extensions of the copies beside a data directory.
const OLDER: &str = "older";
const NEWEST: &str = "newest";

impl Cluster {
    /// Returns the data directory of a node that is down, for the harness to write to. A disk fault would fail that,
    /// so it ends here, as it would at the node's next start.
    pub(super) fn writable_data_dir(&self, node: NodeId) -> PathBuf {
        if let Some(disk) = self.slots.get(&node).and_then(|slot| slot.disk.as_ref()) {
            disk.clear_faults();
        }
        self.data_dir(node)
    }

    /// Lets `change` work on the data directory of a node that is down. After an error the node stays down, because
    /// it cannot be held responsible for files that the harness has left half changed.
    pub(crate) fn change_files(
        &self,
        node: NodeId,
        change: impl FnOnce(&Path) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        change(&self.writable_data_dir(node)).inspect_err(|_| self.abandon(node))
    }

    /// Copies the files of a node that is down.
    pub fn back_up(&self, node: NodeId) -> anyhow::Result<()> {
        directory::overwrite(&self.data_dir(node), &self.data_dir(node).with_extension(OLDER))
    }

    /// Starts a node that is down on its backup. It may refuse that, now or later. Returns the evidence.
    pub fn roll_back(&self, node: NodeId) -> anyhow::Result<String> {
        self.change_files(node, |dir| {
            directory::overwrite(dir, &dir.with_extension(NEWEST))?;
            directory::displace(&dir.with_extension(OLDER), dir)
        })?;
        self.slot(node)?.process.set_intact_files(false);
        self.slot(node)?.process.allow_exit_after_next_start(ExitAllowance::Discarded);
        Ok(match self.start_node(node, true) {
            Ok((pid, _)) => format!("pid {pid} runs on the older files"),
            Err(error) if !error.is::<FailedStart>() => return Err(error),
            Err(refusal) => format!("with the older files {refusal:#}"),
        })
    }

    /// Restarts a node on the files that it had before [`Cluster::roll_back`].
    pub fn roll_forward(&self, node: NodeId) -> anyhow::Result<()> {
        self.stop_retired(node);
        self.change_files(node, |dir| directory::overwrite(&dir.with_extension(NEWEST), dir))?;
        self.with_node_lock(node, Self::start_again).map(drop)
    }

    /// Allows a node to exit because it is about to be removed from the cluster.
    pub fn retire(&self, node: NodeId) {
        self.slots[&node].process.allow_exit(ExitAllowance::Discarded);
    }

    /// Kills a node whose files will be replaced, unless it has exited.
    pub fn stop_retired(&self, node: NodeId) {
        // This fails only if the node is down, and a start fails if it is not.
        let _ = self.with_node_lock(node, Self::kill);
    }

    /// Starts a node that has been added again, with new files. Returns the evidence.
    pub fn rejoin(&self, node: NodeId) -> anyhow::Result<String> {
        let slot = self.slot(node)?;
        slot.has_rejoined.store(true, Ordering::Relaxed);
        slot.process.set_corrupted(false);
        self.lifecycle().rejoin(self, node)
    }
}
