//! The simulated disks of the nodes, and their faults: failing syncs, a full disk and a slow disk.
//!
//! A node may exit because of the first two.

use std::path::PathBuf;
use std::process::ExitStatus;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, ensure};
use nix::errno::Errno;
use ordeal_base::threads::{Lock, concurrently};
use ordeal_client::wire::NodeId;
use ordeal_lab::directory::DISPLACED;
use ordeal_lab::disk::call::{CallKind, FileCall, Side};
use ordeal_lab::disk::image::Image;
use ordeal_lab::disk::self_test::{Answer, probe};
use ordeal_lab::disk::{Disk, DiskFault, Lost, is_being_killed};

use crate::environment::Environment;
use crate::observe::Release;
use crate::per_node::PerNode;
use crate::process::{ExitAllowance, Process, describe};
use crate::{Unmet, Verification, proof};

/// How long to wait for a sync to fail. A busy node syncs every millisecond, and an isolated one never does.
const SYNC_TIME_MAX: Duration = Duration::from_millis(500);
/// How long to wait for a node to exit after a failed sync.
const END_TIME_MAX: Duration = Duration::from_secs(2);
/// The same after one call has failed. A node that carries on must have time to act on it.
const REACTION_TIME_MAX: Duration = Duration::from_millis(150);

/// The simulated disks. A node on a plain directory has none, and the methods then do nothing.
pub struct NodeDisks {
    env: Arc<Environment>,
    disks: PerNode<Disk>,
    power_losses: Mutex<PowerLosses>,
}

/// The power losses so far.
#[derive(Debug, Clone, Copy, Default)]
pub struct PowerLosses {
    pub count: usize,
    /// Whether one has taken all unsynced data from all disks at once.
    pub has_hit_all_nodes: bool,
}

impl NodeDisks {
    /// Returns the disks in the order of their nodes.
    pub fn all(&self) -> impl Iterator<Item = Arc<Disk>> + use<> {
        self.disks.all().into_values()
    }

    pub fn power_losses(&self) -> PowerLosses {
        *self.power_losses.locked()
    }

    /// Returns whether the nodes are on simulated disks.
    pub fn are_simulated(&self) -> bool {
        self.all().next().is_some()
    }

    /// Makes each sync of a node take this long, as it does on a real disk. That is no fault.
    pub fn set_sync_latency(&self, node: NodeId, latency: Duration) {
        if let Some(disk) = self.find(node) {
            disk.set_latency(latency);
        }
    }

    /// Blocks a node's syncs from the `count`th next one on, or releases them with `None`. If the node is
    /// killed meanwhile, those syncs never happen.
    pub fn hold_sync(&self, node: NodeId, count: Option<u64>) {
        if let Some(disk) = self.find(node) {
            disk.hold(count);
        }
    }

    /// Returns whether a node is blocked on a held sync.
    #[must_use]
    pub fn holds_sync(&self, node: NodeId) -> bool {
        self.find(node).is_some_and(|disk| disk.holds())
    }

    /// Returns how many syncs a node has made, if it is on a simulated disk.
    #[must_use]
    pub fn syncs(&self, node: NodeId) -> Option<u64> {
        Some(self.find(node)?.syncs())
    }

    /// Returns how often a node's disk has refused a change because it was full.
    #[must_use]
    pub fn refusals(&self, node: NodeId) -> u64 {
        self.find(node).map_or(0, |disk| disk.refusals())
    }

    /// Makes all that has been written durable.
    pub fn sync_all(&self) {
        for disk in self.all() {
            disk.sync_all();
        }
    }

    /// Clears all disk faults.
    pub fn clear_faults(&self) {
        for disk in self.all() {
            disk.clear_faults();
        }
    }

    /// Unmounts the disks and writes their contents to the data directories. The nodes must have exited.
    ///
    /// # Errors
    /// If a disk is still in use or its files cannot be written.
    pub fn close(&self) -> anyhow::Result<()> {
        concurrently(self.disks.all(), |(node, disk)| disk.close().with_context(|| node.to_string()))
            .map(drop)
    }

    /// Returns the current contents of a node's disk, which stays mounted.
    pub fn image(&self, node: NodeId) -> Option<Image> {
        let disk = self.find(node)?;
        // Without it, the image only lacks the latest writes to mappings.
        let _ = disk.write_back();
        Some(Image::of(&disk))
    }

    pub(crate) fn new(env: Arc<Environment>) -> NodeDisks {
        NodeDisks { env, disks: PerNode::new(), power_losses: Mutex::default() }
    }

    /// Mounts a disk over the data directory of a node, and reports its calls to the hub.
    pub(crate) fn mount(&self, process: &Process) -> anyhow::Result<()> {
        let node = process.node();
        let disk = Disk::with_model(&self.env.data_dir(node), self.env.capabilities.disk_model)?;
        if self.env.system.provisioning().is_some() {
            disk.note_files_outside(&self.env.dir)?;
        }
        let hub = Arc::clone(&self.env.hub);
        disk.watch(Box::new(move |side, call: &FileCall, caller| {
            // The harness's own files.
            if call.path.raw.starts_with(DISPLACED) {
                return Ok(());
            }
            // Write-back comes from the page cache, which outlives the process.
            let is_write_back = caller == 0;
            match hub.call(node, side, call, &|| !is_write_back && is_being_killed(caller)) {
                Release::Fail(error) => Err(error),
                Release::Abort if !is_write_back => Err(Errno::EINTR),
                Release::Proceed | Release::Abort => Ok(()),
            }
        }));
        process.set_intact_files(true);
        self.adopt(node, disk);
        Ok(())
    }

    /// Counts a power loss, given what each of its disks has lost.
    pub(crate) fn note_power_loss(&self, lost: &[Lost]) {
        let has_kept_any = lost.iter().any(|lost| lost.bytes_kept + lost.names_kept > 0);
        let mut losses = self.power_losses.locked();
        losses.count += 1;
        losses.has_hit_all_nodes |= lost.len() >= self.all().count() && !has_kept_any;
    }

    /// Takes over a disk that is mounted already.
    pub(crate) fn adopt(&self, node: NodeId, disk: Disk) {
        self.disks.insert(node, disk);
    }

    /// Unmounts the disk of a node without writing it to the data directory.
    pub(crate) fn discard(&self, node: NodeId) -> anyhow::Result<()> {
        if let Some(disk) = self.find(node) {
            disk.unmount()?;
        }
        self.disks.remove(node);
        Ok(())
    }

    pub(crate) fn find(&self, node: NodeId) -> Option<Arc<Disk>> {
        self.disks.find(node)
    }

    pub(crate) fn get(&self, node: NodeId) -> anyhow::Result<Arc<Disk>> {
        self.find(node).context("the node is not on a simulated disk")
    }

    /// Lets a node's held sync and held call proceed.
    pub(crate) fn unblock(&self, node: NodeId) {
        self.hold_sync(node, None);
        self.env.hub.release(node, Release::Proceed);
    }

    /// Returns the data directory of a node that is down, for the harness to write to. A disk fault would fail that,
    /// so it ends here, as it would at the node's next start.
    pub(crate) fn writable_data_dir(&self, node: NodeId) -> PathBuf {
        if let Some(disk) = self.find(node) {
            disk.clear_faults();
        }
        self.env.data_dir(node)
    }

    pub(crate) fn inject(&self, process: &Process, fault: DiskFault) -> Verification {
        let node = process.node();
        let disk = self.get(node)?;
        process.running_pid()?;
        let held = self.env.hub.held(node).filter(|(side, _)| *side == Side::Before).map(|(_, call)| call);
        match fault {
            DiskFault::Errors { from: 1 } if held.is_some() => return self.fail_call(process),
            DiskFault::Errors { .. } => return self.fail_syncs(process, &disk, fault),
            DiskFault::Full => process.allow_exit(ExitAllowance::Disk),
            DiskFault::Slow { .. } => {}
        }
        disk.inject(fault);
        // A probe would wait behind a sync that is held.
        self.hold_sync(node, None);
        if fault == DiskFault::Full && held.is_some_and(CallKind::needs_space) {
            process.allow_exit(ExitAllowance::FailedSync);
            self.env.hub.release(node, Release::Fail(Errno::ENOSPC));
        }
        self.env.hub.release(node, Release::Proceed);
        let applied = self.env.now_ns();
        let answer = probe(&self.env.data_dir(node))?;
        let proof = match (fault, answer) {
            (DiskFault::Full, Answer::Refused { .. }) => "there is no space left for a probe",
            (DiskFault::Slow { ms }, Answer::Synced { ms: took }) if took >= ms => {
                "a probe's sync was delayed"
            }
            (DiskFault::Errors { .. } | DiskFault::Full | DiskFault::Slow { .. }, answer) => {
                disk.clear_faults();
                process.withdraw_allowance(ExitAllowance::Disk);
                anyhow::bail!("a probe of the disk was {answer}")
            }
        };
        Ok((applied, format!("{proof} ({answer})")))
    }

    /// Clears the fault of a node's disk. Returns `None` if the node has exited because of it.
    pub(crate) fn clear(&self, process: &Process) -> anyhow::Result<Option<(u64, String)>> {
        let node = process.node();
        self.get(node)?.clear_faults();
        process.withdraw_allowance(ExitAllowance::Disk);
        if process.liveness().is_excused_exit() {
            return Ok(None);
        }
        let applied = self.env.now_ns();
        let answer = probe(&self.env.data_dir(node))?;
        ensure!(matches!(answer, Answer::Synced { .. }), "a probe of the disk was {answer}");
        Ok(Some((applied, format!("a probe of the disk was {answer}"))))
    }

    /// Fails the one call that a trigger holds. Later calls succeed.
    fn fail_call(&self, process: &Process) -> Verification {
        process.allow_exit(ExitAllowance::Disk);
        process.allow_exit(ExitAllowance::FailedSync);
        if !self.env.hub.release(process.node(), Release::Fail(Errno::EIO)) {
            process.withdraw_allowance(ExitAllowance::Disk);
            return Err(Unmet("the call was no longer held").into());
        }
        let applied = self.env.now_ns();
        let reaction = describe_reaction(process.wait_for_end(REACTION_TIME_MAX));
        Ok((applied, format!("the held call was answered with an I/O error, {reaction}")))
    }

    /// Fails syncs until the node has seen one fail.
    fn fail_syncs(&self, process: &Process, disk: &Disk, fault: DiskFault) -> Verification {
        process.allow_exit(ExitAllowance::Disk);
        let before = disk.failed();
        disk.inject(fault);
        // A held sync becomes the first to fail.
        self.unblock(process.node());
        let (_, has_failed) = proof::until(SYNC_TIME_MAX, || disk.failed(), |&failed| failed > before);
        if !has_failed {
            disk.clear_faults();
        }
        // A sync may have failed just before the fault was cleared.
        if disk.failed() == before {
            process.withdraw_allowance(ExitAllowance::Disk);
            return Err(Unmet("the node synced nothing that could fail").into());
        }
        let applied = self.env.now_ns();
        process.allow_exit(ExitAllowance::FailedSync);
        // Syncs keep failing, so a node that carries on loses the writes that it acknowledges.
        let ended = process.wait_for_end(END_TIME_MAX);
        disk.clear_faults();
        if ended.is_none() {
            process.withdraw_allowance(ExitAllowance::Disk);
        }
        let reaction = describe_reaction(ended);
        Ok((applied, format!("a sync of the node was answered with an I/O error, {reaction}")))
    }
}

fn describe_reaction(ended: Option<ExitStatus>) -> String {
    ended.map_or_else(
        || "the node keeps running".to_owned(),
        |status| format!("the node exited ({})", describe(status)),
    )
}
