//! Disk faults: failing syncs, a full disk and a slow disk. A node may exit because of the first two.

use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context, ensure};
use nix::errno::Errno;

use super::{Proven, in_words};
use crate::cluster::process::{Excuse, describe};
use crate::cluster::{Cluster, NodeState, Unmet, proof};
use crate::lab::disk::call::{CallKind, Side};
use crate::lab::disk::reference::{Answer, probe};
use crate::lab::disk::{Disk, DiskFault};
use crate::node_id::NodeId;
use crate::observe::Release;

/// How long to wait for a sync to fail. A busy node syncs every millisecond, and an isolated one never does.
const SYNC_TIME_MAX: Duration = Duration::from_millis(500);
/// How long to wait for a node to exit after a failed sync.
const END_TIME_MAX: Duration = Duration::from_secs(2);
/// The same after one call has failed. A node that carries on must be left time to do harm.
const REACTION_TIME_MAX: Duration = Duration::from_millis(150);

impl Cluster {
    pub(crate) fn spoil(&self, node: NodeId, trouble: DiskFault) -> Proven {
        let seat = self.seat(node)?;
        let disk = seat.disk()?;
        let state = seat.process.state();
        ensure!(matches!(state, NodeState::Up { .. }), "it is not running: {}", in_words(&state));
        let held = self.hub.held(node).filter(|(side, _)| *side == Side::Before).map(|(_, call)| call);
        match trouble {
            DiskFault::Errors { from: 1 } if held.is_some() => return self.fail_call(node),
            DiskFault::Errors { .. } => return self.fail_syncs(node, disk, trouble),
            DiskFault::Full => seat.process.excuse(Excuse::Disk),
            DiskFault::Slow { .. } => {}
        }
        disk.spoil(trouble);
        // A probe would wait behind a sync that is held.
        self.hold_sync(node, None);
        if trouble == DiskFault::Full && held.is_some_and(CallKind::needs_space) {
            seat.process.excuse(Excuse::FailedSync);
            self.hub.release(node, Release::Fail(Errno::ENOSPC));
        }
        self.hub.release(node, Release::Proceed);
        let applied = (self.clock)();
        let answer = probe(&self.data_dir(node))?;
        let proof = match (trouble, answer) {
            (DiskFault::Full, Answer::Refused { .. }) => "there is no space left for a probe",
            (DiskFault::Slow { ms }, Answer::Synced { ms: took }) if took >= ms => {
                "a probe's sync was delayed"
            }
            (DiskFault::Errors { .. } | DiskFault::Full | DiskFault::Slow { .. }, answer) => {
                disk.mend();
                seat.process.withdraw(Excuse::Disk);
                anyhow::bail!("a probe of the disk was {answer}")
            }
        };
        Ok((applied, format!("{proof} ({answer})")))
    }

    /// Fails the one call that a trigger holds. Later calls succeed.
    fn fail_call(&self, node: NodeId) -> Proven {
        let process = &self.seat(node)?.process;
        process.excuse(Excuse::Disk);
        process.excuse(Excuse::FailedSync);
        if !self.hub.release(node, Release::Fail(Errno::EIO)) {
            process.withdraw(Excuse::Disk);
            return Err(Unmet("the call was no longer held").into());
        }
        let applied = (self.clock)();
        let then = reaction(process.wait_for_end(REACTION_TIME_MAX));
        Ok((applied, format!("the held call was answered with an I/O error, {then}")))
    }

    /// Fails syncs until the node has seen one fail.
    fn fail_syncs(&self, node: NodeId, disk: &Disk, trouble: DiskFault) -> Proven {
        let process = &self.seat(node)?.process;
        process.excuse(Excuse::Disk);
        let before = disk.failed();
        disk.spoil(trouble);
        // A held sync becomes the first to fail.
        self.hold_sync(node, None);
        self.hub.release(node, Release::Proceed);
        let (_, met) = proof::until(SYNC_TIME_MAX, || disk.failed(), |&failed| failed > before);
        if !met {
            disk.mend();
        }
        // A sync may have failed just before the fault was cleared.
        if disk.failed() == before {
            process.withdraw(Excuse::Disk);
            return Err(Unmet("the node synced nothing that could fail").into());
        }
        let applied = (self.clock)();
        process.excuse(Excuse::FailedSync);
        // Syncs keep failing, so a node that carries on loses the writes that it acknowledges.
        let ended = process.wait_for_end(END_TIME_MAX);
        disk.mend();
        if ended.is_none() {
            process.withdraw(Excuse::Disk);
        }
        let then = reaction(ended);
        Ok((applied, format!("a sync of the node was answered with an I/O error, {then}")))
    }

    /// Clears a disk fault, and restarts the node if it exited because of it.
    pub(crate) fn mend(&self, node: NodeId) -> Proven {
        let seat = self.seat(node)?;
        seat.disk()?.mend();
        seat.process.withdraw(Excuse::Disk);
        if seat.process.has_failed_stop() {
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
        for (&node, _) in self.seats.iter().filter(|(_, seat)| seat.process.has_failed_late()) {
            self.in_turn(node, |this, node| {
                // Another thread may have restarted it.
                let left = this.seat(node)?.process.has_failed_late();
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
            matches!(state, NodeState::Up { .. }) || self.seats[node].process.is_corrupted()
        })
    }

    /// Clears all disk faults.
    pub fn mend_disks(&self) {
        self.disks().for_each(Disk::mend);
    }
}

fn reaction(ended: Option<ExitStatus>) -> String {
    ended.map_or_else(
        || "the node keeps running".to_owned(),
        |status| format!("the node exited ({})", describe(status)),
    )
}
