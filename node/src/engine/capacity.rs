//! Keeps a node within its memory and its disk. Leaders enforce the limits before they propose, so applying an
//! entry never depends on local resources.
//!
//! * At the quota, a leader refuses writes that would make the data larger.
//! * A snapshot must be written before the log can be freed. While free space would not hold one, a leader
//!   accepts only deletes, and every replica takes a snapshot as soon as that frees space.
//! * While the process is close to its memory limit, writes wait, and logs and histories are shortened.
//! * Leaders trim watch histories that outgrow their budget.
//!
//! `intake` applies the same budget to followers and migrations. An engine without a [`Budget`] does none of this.

use ordeal_client::wire::txn::{Txn, TxnOp};
use ordeal_client::wire::usage::QUOTA_EXCEEDED;
use ordeal_client::wire::{Alarm, GroupId, RefusalReason, Reply, Usage};

use super::group::Group;
use super::node::Engine;
use crate::kv::Op;
use crate::raft::Role;
use crate::shard::{Footprint, KEY_OVERHEAD_BYTES, Machine};

/// Interval between checks of the disk alarm and the histories.
const CHECK_TICKS: u64 = 10;
/// Interval between snapshots to free space.
const COMPACT_TICKS: u64 = 50;
/// Age of the disk alarm at which leadership moves to a node that may have space.
const TRANSFER_TICKS: u64 = 20;
/// Age of the disk alarm at which histories are trimmed, which may end a lagging watch.
const TRIM_TICKS: u64 = 300;
/// Divides the budgets of logs and histories while memory is short.
const LOW_MEMORY_DIVISOR: u64 = 8;
/// Smallest gain that is worth a snapshot, and the space to leave beside one.
const SLACK_BYTES: u64 = 256 << 10;

/// The limits of a node, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Budget {
    /// Keys and values of all groups.
    pub quota_bytes: u64,
    /// Keys and values beyond which no shard is imported. It exceeds the quota, so that full groups can trade shards.
    pub import_bytes: u64,
    /// The states of all groups, and a snapshot that is being installed. A follower's states may take half.
    pub state_bytes: u64,
    /// Watch histories of all groups.
    pub history_bytes: u64,
    /// Growth of the logs that forces a snapshot or, while one is being written, makes writes wait.
    pub backlog_bytes: u64,
    /// Memory that must remain free, for buffers and for what is already on its way.
    pub memory_margin_bytes: u64,
    /// Disk space that must remain beside a snapshot.
    pub disk_margin_bytes: u64,
}

/// The state of admission control.
#[derive(Debug, Default)]
pub(super) struct Capacity {
    budget: Option<Budget>,
    /// Bytes that may be admitted in this tick without measuring again.
    headroom: u64,
    /// Recently admitted bytes, which the last measurement of the disk may not reflect. Decays each tick.
    recent: u64,
    disk_available: Option<u64>,
    memory_available: Option<u64>,
    /// Whether writes wait for disk space, which a snapshot in progress may be occupying.
    pub(super) waits_for_disk: bool,
    /// The tick at which the disk alarm was raised.
    low_since: Option<u64>,
    /// Under a disk alarm, the space that the next snapshot needs.
    compaction_bytes: u64,
}

impl Engine {
    /// Enforces these limits from now on.
    pub(crate) fn set_budget(&mut self, budget: Budget) {
        self.capacity.budget = Some(budget);
    }

    /// Records the free disk space, including the node's reserve.
    pub(crate) fn set_disk_available(&mut self, bytes: Option<u64>) {
        self.capacity.disk_available = bytes;
    }

    /// Records how much more memory the process may take.
    pub(crate) fn set_memory_available(&mut self, bytes: Option<u64>) {
        self.capacity.memory_available = bytes;
    }

    /// The measured memory beyond the margin. It covers what the budget cannot count: buffers and fragmentation.
    pub(super) fn spare_memory(&self) -> u64 {
        let measured = self.capacity.memory_available.zip(self.capacity.budget);
        measured.map_or(u64::MAX, |(available, budget)| available.saturating_sub(budget.memory_margin_bytes))
    }

    /// The memory that a snapshot may take for a while, which includes half of the margin.
    pub(super) fn memory_for_snapshots(&self) -> u64 {
        let measured = self.capacity.memory_available.zip(self.capacity.budget);
        measured
            .map_or(u64::MAX, |(available, budget)| available.saturating_sub(budget.memory_margin_bytes / 2))
    }

    /// Whether the disk is full, or too full for anything but deletes.
    pub(crate) fn has_disk_alarm(&self) -> bool {
        self.capacity.low_since.is_some() || self.space.is_full
    }

    /// Under a disk alarm, the space for a snapshot that frees more or that a follower needs. Otherwise 0.
    pub(crate) fn compaction_bytes(&self) -> u64 {
        self.capacity.compaction_bytes
    }

    pub(super) fn budget(&self) -> Option<Budget> {
        self.capacity.budget
    }

    /// Whether the logs have outgrown their budget or the memory, so that migration chunks must wait.
    pub(super) fn is_backlogged(&self) -> bool {
        self.capacity.budget.is_some_and(|budget| self.backlog_bytes() > budget.backlog_bytes)
            || self.spare_memory() == 0
    }

    /// The bytes of all logs that wait to be applied, or for a snapshot to finish.
    pub(super) fn backlog_bytes(&self) -> u64 {
        self.groups.iter().map(Group::backlog_bytes).sum()
    }

    /// Whether the disk has been nearly full for long enough to give up leadership.
    pub(super) fn is_low_on_disk(&self) -> bool {
        self.is_low_for(TRANSFER_TICKS)
    }

    /// The reply to a usage request.
    pub(super) fn usage(&self) -> Usage {
        let data_bytes = self.footprint().data_bytes;
        let quota_bytes = self.capacity.budget.map_or(u64::MAX, |budget| budget.quota_bytes);
        let alarms = [(data_bytes >= quota_bytes, Alarm::Quota), (self.has_disk_alarm(), Alarm::DiskFull)];
        let alarms = alarms.into_iter().filter_map(|(is_raised, alarm)| is_raised.then_some(alarm)).collect();
        Usage { data_bytes, quota_bytes, disk_available_bytes: self.capacity.disk_available, alarms }
    }

    /// Decides whether a write may be proposed.
    pub(super) fn admit(&mut self, group: GroupId, key: &[u8], op: Op<'_>) -> Result<(), Reply> {
        let Some(budget) = self.capacity.budget else { return Ok(()) };
        let (Op::Put(value) | Op::Append(value) | Op::Cas { new: value, .. } | Op::Txn(value)) = op else {
            return Ok(());
        };
        let bytes = (key.len() + value.len()) as u64 + KEY_OVERHEAD_BYTES;
        if self.capacity.headroom < bytes {
            self.capacity.headroom = self.headroom(budget, group, key, op).map_err(Reply::Refused)?;
        }
        self.capacity.headroom = self.capacity.headroom.saturating_sub(bytes);
        self.capacity.recent += bytes;
        Ok(())
    }

    /// Updates the disk alarm and frees what can be freed.
    pub(super) fn tick_capacity(&mut self) {
        let Some(budget) = self.capacity.budget else { return };
        self.capacity.headroom = 0;
        self.capacity.recent -= self.capacity.recent.div_ceil(8);
        if !self.ticks.is_multiple_of(CHECK_TICKS) {
            return;
        }
        let (snapshot_memory, mut is_low_on_memory) = (self.memory_for_snapshots(), self.spare_memory() == 0);
        for group in self.groups.iter_mut() {
            group.may_hold_snapshot = group.snapshot_estimate() <= snapshot_memory;
            is_low_on_memory |= group.raft.needs_state() && !group.may_hold_snapshot;
        }
        if is_low_on_memory {
            self.note_shortage();
        }
        let share = if is_low_on_memory { LOW_MEMORY_DIVISOR } else { 1 };
        let budget = Budget {
            history_bytes: budget.history_bytes / share,
            backlog_bytes: budget.backlog_bytes / share,
            ..budget
        };
        let footprint = self.footprint();
        self.check_disk(budget, footprint);
        let available = self.capacity.disk_available.unwrap_or(u64::MAX);
        let history_max =
            budget.history_bytes.min(if self.is_low_for(TRIM_TICKS) { available / 4 } else { u64::MAX });
        if footprint.history_bytes > history_max {
            self.trim_histories(history_max / 2 / u64::from(self.config.shards));
        }
        // Imports raise the snapshot threshold, which must not let a log outgrow the memory.
        if self.groups.iter().map(|group| group.bytes_since).sum::<u64>() > budget.backlog_bytes
            && let Some(group) = self.groups.iter_mut().max_by_key(|group| group.bytes_since)
        {
            (group.frees_space, group.is_quiet) = (true, false);
        }
        self.compact_within(available);
    }

    /// Under a disk alarm, requests the snapshots that free space. Their need is announced one check ahead, so that
    /// the node can release its reserve first.
    fn compact_within(&mut self, available: u64) {
        if !self.has_disk_alarm() {
            self.capacity.compaction_bytes = 0;
            return;
        }
        let announced_bytes = self.capacity.compaction_bytes;
        let is_due = self.ticks.is_multiple_of(COMPACT_TICKS);
        let mut needed_bytes = 0;
        for group in self.groups.iter_mut() {
            if group.taking_snapshot {
                // The part that is written is missing from `available`.
                needed_bytes = needed_bytes.max(announced_bytes);
            } else if let Some(bytes) = group.space_for_snapshot(available) {
                let is_worthwhile = group.is_worth_compacting();
                if is_worthwhile || group.raft.needs_state() {
                    needed_bytes = needed_bytes.max(bytes);
                }
                if is_worthwhile && is_due && announced_bytes > 0 && group.no_space.is_over() {
                    (group.frees_space, group.is_quiet) = (true, false);
                }
            }
        }
        self.capacity.compaction_bytes = needed_bytes;
    }

    /// Checks a write against fresh measurements, and returns the bytes that can follow it unchecked.
    fn headroom(
        &mut self,
        budget: Budget,
        group: GroupId,
        key: &[u8],
        op: Op<'_>,
    ) -> Result<u64, RefusalReason> {
        let is_leader =
            self.groups.get(group).is_some_and(|member| member.raft.brief_status().1 == Role::Leader);
        if !is_leader || only_deletes(op) {
            return Ok(0);
        }
        let footprint = self.footprint();
        let Some(disk_spare) = self.check_disk(budget, footprint) else {
            return Err(if self.has_disk_alarm() { RefusalReason::DiskFull } else { RefusalReason::Busy });
        };
        let unapplied: u64 = self.groups.iter().map(Group::unapplied_bytes).sum();
        let member = &self.groups[group];
        // A write takes space twice: in the log and in the next snapshot.
        let disk = (disk_spare / 2).checked_sub(unapplied.max(self.capacity.recent));
        let log = budget.backlog_bytes.checked_sub(self.backlog_bytes());
        let memory = Some(self.spare_memory()).filter(|&bytes| bytes > 0);
        let headroom = disk.min(log).min(memory).ok_or(RefusalReason::Busy)?;
        let quota = budget.quota_bytes.saturating_sub(footprint.data_bytes + unapplied);
        if quota > 0 || !member.state.data().is_some_and(|machine| machine.grows(key, op)) {
            return Ok(headroom.min(quota));
        }
        // Entries in flight decide the matter, and a new leader's state may be stale.
        if footprint.data_bytes < budget.quota_bytes || !member.leads() {
            return Err(RefusalReason::Busy);
        }
        let (bytes, limit) = (footprint.data_bytes, budget.quota_bytes);
        Err(RefusalReason::TooLong { what: QUOTA_EXCEEDED.to_owned(), bytes, limit })
    }

    /// Raises or clears the disk alarm. Returns the space beyond a snapshot and the margin, if there is any.
    fn check_disk(&mut self, budget: Budget, footprint: Footprint) -> Option<u64> {
        let available = self.capacity.disk_available.unwrap_or(u64::MAX);
        let spare = available.checked_sub(footprint.snapshot_bytes + budget.disk_margin_bytes);
        self.capacity.waits_for_disk = spare.is_none();
        if spare.is_some() {
            self.capacity.low_since = None;
        } else if !self.groups.iter().any(|group| group.taking_snapshot) {
            // A snapshot that is being written occupies its space only briefly.
            self.capacity.low_since.get_or_insert(self.ticks);
        }
        spare
    }

    fn is_low_for(&self, ticks: u64) -> bool {
        self.capacity.low_since.is_some_and(|since| self.ticks - since >= ticks)
    }

    /// The footprint of all groups. Snapshots are written one at a time, so only the largest counts.
    pub(super) fn footprint(&self) -> Footprint {
        let each = self.groups.iter().filter_map(|group| group.state.data()).map(Machine::footprint);
        each.fold(Footprint::default(), |sum, group| Footprint {
            data_bytes: sum.data_bytes + group.data_bytes,
            history_bytes: sum.history_bytes + group.history_bytes,
            snapshot_bytes: sum.snapshot_bytes.max(group.snapshot_bytes),
        })
    }

    fn trim_histories(&mut self, shard_bytes: u64) {
        for group in self.groups.iter_mut().filter(|group| group.leads() && !self.space.is_full) {
            for trim in group.state.data().map(|machine| machine.trims(shard_bytes)).unwrap_or_default() {
                // A refused trim is proposed again at the next check.
                let _busy = group.raft.propose(trim);
            }
        }
    }
}

impl Group {
    /// The size of a snapshot of the current state, with some slack.
    pub(super) fn snapshot_estimate(&self) -> u64 {
        let bytes = self.state.data().map_or(0, |machine| machine.footprint().snapshot_bytes);
        bytes + bytes / 8 + SLACK_BYTES
    }

    fn backlog_bytes(&self) -> u64 {
        // A follower's entries may await a leader for long, and must not stop the other groups.
        let makes_progress = self.raft.brief_status().1 == Role::Leader
            || self.raft.has_more_to_apply()
            || self.restoring.is_some();
        let unapplied = if makes_progress { self.unapplied_bytes() } else { 0 };
        unapplied + if self.taking_snapshot { self.bytes_since } else { 0 }
    }

    fn unapplied_bytes(&self) -> u64 {
        let entries = self.raft.status().last.index.saturating_sub(self.applied.index);
        self.raft.bytes_after(self.applied.index) + entries * KEY_OVERHEAD_BYTES
    }

    /// The disk space that a snapshot needs, if no more than that is `available`.
    fn space_for_snapshot(&self, available: u64) -> Option<u64> {
        let bytes = self.state.data()?.footprint().snapshot_bytes + SLACK_BYTES;
        (bytes <= available).then_some(bytes)
    }

    /// Whether a snapshot would be clearly smaller than what it replaces.
    fn is_worth_compacting(&self) -> bool {
        let Some(new) = self.state.data().map(|machine| machine.footprint().snapshot_bytes) else {
            return false;
        };
        let covered = self.raft.status().snapshot.index;
        let old = self.snapshot_bytes + self.raft.bytes_after(covered);
        self.applied.index > covered && old > new + new / 16 + SLACK_BYTES
    }
}

/// Whether a write is a transaction that stores nothing.
fn only_deletes(op: Op<'_>) -> bool {
    let Op::Txn(bytes) = op else { return false };
    let stores = |op: &TxnOp| matches!(op, TxnOp::Put { .. } | TxnOp::Append { .. });
    Txn::from_bytes(bytes).is_ok_and(|txn| !txn.then.iter().chain(&txn.otherwise).any(stores))
}
