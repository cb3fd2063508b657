//! Behaviour on a full disk. The node refuses client writes, drops leaders' entries and transfers its
//! leaderships. It still votes, sends heartbeats and serves reads, using reserved space.
//!
//! `capacity` normally refuses growth well before this point, while deletes can still be logged.

use std::ops::RangeInclusive;

use ordeal_client::wire::{GroupId, RefusalReason, Reply};
use ordeal_wal::mutant;

use super::backoff::Backoff;
use super::node::Engine;
use crate::raft::{Raft, Role};

/// Backoff between leadership transfers on a full disk, from 30 s to an hour. Each costs a term and reserved
/// space, and is useless if all disks are full.
const TRANSFER_TICKS: RangeInclusive<u32> = 3_000..=360_000;

/// Larger migration steps carry shard data and wait for space. Smaller ones may be needed to unfreeze a
/// shard.
const STEP_BYTES_MAX: usize = 1 << 10;

/// The disk-full state.
#[derive(Debug, Default)]
pub(super) struct Space {
    pub(super) is_full: bool,
    /// Until leadership may be handed over again.
    transfer_backoff: Backoff,
}

impl Engine {
    /// There is no space for more entries.
    pub(super) fn disk_full(&mut self) {
        self.space.is_full = true;
        self.share_space();
        self.transfer_when_full();
    }

    /// On a full disk, gives each group its share of the remaining space.
    pub(super) fn share_space(&mut self) {
        if self.space.is_full {
            // Followers accept a little more than leaders do, so that the leader refuses a write instead of
            // waiting for them.
            let bytes = self.config.full_append_bytes / self.groups.len().max(1);
            let accepting = self.groups.iter_mut().filter(|group| !group.raft.refuses_entries());
            accepting.for_each(|group| group.raft.refuse_entries_beyond(bytes));
        }
    }

    /// There is space again.
    pub(super) fn disk_has_space(&mut self) {
        self.space.is_full = false;
        self.space.transfer_backoff.reset();
        for group in self.groups.iter_mut() {
            if !mutant("entries-refused-after-full-disk") {
                group.raft.accept_entries();
            }
            group.no_space = Backoff::default();
        }
    }

    /// Advances time by one tick.
    pub(super) fn tick_space(&mut self) {
        self.space.transfer_backoff.tick();
        if self.space.is_full || self.is_low_on_disk() {
            self.transfer_when_full();
        }
    }

    /// The refusal for a write on a full disk, if this replica is the one to refuse it.
    pub(super) fn refusal_when_full(&self, raft: &Raft) -> Option<Reply> {
        let refuses = self.space.is_full && raft.status().role == Role::Leader;
        refuses.then_some(Reply::Refused(RefusalReason::DiskFull))
    }

    /// Whether a migration step may be proposed. A full disk allows only small steps, one at a time, since
    /// each takes a block and may never commit.
    pub(super) fn has_space_for(&self, group: GroupId, step: &[u8]) -> bool {
        let raft = &self.groups[group].raft;
        let status = raft.status();
        let is_alone = status.commit == status.last.index;
        let is_short = self.is_low_on_disk() || self.is_backlogged();
        (self.refusal_when_full(raft).is_none() && !is_short) || (step.len() <= STEP_BYTES_MAX && is_alone)
    }

    fn transfer_when_full(&mut self) {
        let leads = self.groups.iter().any(|group| group.raft.status().role == Role::Leader);
        if leads && self.space.transfer_backoff.is_over() {
            self.space.transfer_backoff.begin(TRANSFER_TICKS);
            self.transfer_leaderships();
        }
    }
}
