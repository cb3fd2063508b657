//! Disk faults: failing syncs, a full disk and a slow disk. A node may exit because of the first two.

use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context, ensure};
use nix::errno::Errno;
use ordeal_base::node_id::NodeId;
use ordeal_lab::disk::call::{CallKind, Side};
use ordeal_lab::disk::self_test::{Answer, probe};
use ordeal_lab::disk::{Disk, DiskFault};

use super::Verification;
use crate::observe::Release;
use crate::process::{ExitAllowance, describe};
use crate::{Cluster, NodeState, Unmet, proof};

/// How long to wait for a sync to fail. A busy node syncs every millisecond, and an isolated one never does.
const SYNC_TIME_MAX: Duration = Duration::from_millis(500);
/// How long to wait for a node to exit after a failed sync.
const END_TIME_MAX: Duration = Duration::from_secs(2);
/// The same after one call has failed. A node that carries on must have time to act on it.
const REACTION_TIME_MAX: Duration = Duration::from_millis(150);

impl Cluster {
    pub fn inject_disk_fault(&self, node: NodeId, fault: DiskFault) -> Verification {
        let slot = self.slot(node)?;
        let disk = slot.disk()?;
        slot.process.running_pid()?;
        let held = self.hub.held(node).filter(|(side, _)| *side == Side::Before).map(|(_, call)| call);
        match fault {
            DiskFault::Errors { from: 1 } if held.is_some() => return self.fail_call(node),
            DiskFault::Errors { .. } => return self.fail_syncs(node, disk, fault),
            DiskFault::Full => slot.process.allow_exit(ExitAllowance::Disk),
            DiskFault::Slow { .. } => {}
        }
        disk.inject(fault);
        // A probe would wait behind a sync that is held.
        self.hold_sync(node, None);
        if fault == DiskFault::Full && held.is_some_and(CallKind::needs_space) {
            slot.process.allow_exit(ExitAllowance::FailedSync);
            self.hub.release(node, Release::Fail(Errno::ENOSPC));
        }
        self.hub.release(node, Release::Proceed);
        let applied = (self.clock)();
        let answer = probe(&self.data_dir(node))?;
        let proof = match (fault, answer) {
            (DiskFault::Full, Answer::Refused { .. }) => "there is no space left for a probe",
            (DiskFault::Slow { ms }, Answer::Synced { ms: took }) if took >= ms => {
                "a probe's sync was delayed"
            }
            (DiskFault::Errors { .. } | DiskFault::Full | DiskFault::Slow { .. }, answer) => {
                disk.clear_faults();
                slot.process.withdraw_allowance(ExitAllowance::Disk);
                anyhow::bail!("a probe of the disk was {answer}")
            }
        };
        Ok((applied, format!("{proof} ({answer})")))
    }

    /// Fails the one call that a trigger holds. Later calls succeed.
    fn fail_call(&self, node: NodeId) -> Verification {
        let process = &self.slot(node)?.process;
        process.allow_exit(ExitAllowance::Disk);
        process.allow_exit(ExitAllowance::FailedSync);
        if !self.hub.release(node, Release::Fail(Errno::EIO)) {
            process.withdraw_allowance(ExitAllowance::Disk);
            return Err(Unmet("the call was no longer held").into());
        }
        let applied = (self.clock)();
        let reaction = describe_reaction(process.wait_for_end(REACTION_TIME_MAX));
        Ok((applied, format!("the held call was answered with an I/O error, {reaction}")))
    }

    /// Fails syncs until the node has seen one fail.
    fn fail_syncs(&self, node: NodeId, disk: &Disk, fault: DiskFault) -> Verification {
        let process = &self.slot(node)?.process;
        process.allow_exit(ExitAllowance::Disk);
        let before = disk.failed();
        disk.inject(fault);
        // A held sync becomes the first to fail.
        self.hold_sync(node, None);
        self.hub.release(node, Release::Proceed);
        let (_, has_failed) = proof::until(SYNC_TIME_MAX, || disk.failed(), |&failed| failed > before);
        if !has_failed {
            disk.clear_faults();
        }
        // A sync may have failed just before the fault was cleared.
        if disk.failed() == before {
            process.withdraw_allowance(ExitAllowance::Disk);
            return Err(Unmet("the node synced nothing that could fail").into());
        }
        let applied = (self.clock)();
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

    /// Clears a disk fault, and restarts the node if it exited because of it.
    pub fn clear_disk_fault(&self, node: NodeId) -> Verification {
        let slot = self.slot(node)?;
        slot.disk()?.clear_faults();
        slot.process.withdraw_allowance(ExitAllowance::Disk);
        if slot.process.has_failed_stop() {
            return self.start_again(node);
        }
        let applied = (self.clock)();
        let answer = probe(&self.data_dir(node))?;
        ensure!(matches!(answer, Answer::Synced { .. }), "a probe of the disk was {answer}");
        Ok((applied, format!("a probe of the disk was {answer}")))
    }

    /// Restarts nodes that exited over a fault after the fault had been cleared.
    ///
    /// # Errors
    /// If a node does not start.
    pub fn start_late(&self) -> anyhow::Result<()> {
        for (&node, _) in self.slots.iter().filter(|(_, slot)| slot.process.has_failed_late()) {
            self.with_node_lock(node, |this, node| {
                // Another thread may have restarted it.
                let left = this.slot(node)?.process.has_failed_late();
                if left { this.start_again(node) } else { Ok((0, String::new())) }
            })
            .with_context(|| format!("start {node}, which had exited because of a failed sync"))?;
        }
        Ok(())
    }

    /// Returns whether all nodes are running, apart from spares and nodes with corrupted files.
    #[must_use]
    pub fn is_up(&self) -> bool {
        self.states().iter().all(|(node, state)| {
            matches!(state, NodeState::Up { .. }) || self.slots[node].process.is_corrupted()
        })
    }

    /// Makes each sync of a node take this long, as it does on a real disk. That is no fault.
    pub fn set_sync_latency(&self, node: NodeId, latency: Duration) {
        self.slots.get(&node).and_then(|slot| slot.disk.as_ref()).inspect(|disk| disk.set_latency(latency));
    }

    /// Clears all disk faults.
    pub fn clear_disk_faults(&self) {
        self.disks().for_each(Disk::clear_faults);
    }
}

fn describe_reaction(ended: Option<ExitStatus>) -> String {
    ended.map_or_else(
        || "the node keeps running".to_owned(),
        |status| format!("the node exited ({})", describe(status)),
    )
}
