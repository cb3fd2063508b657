//! When a group takes a snapshot of its state, and what is noted of the newest.

use std::ops::RangeInclusive;
use std::sync::Arc;

use super::config::EngineConfig;
use super::group::Group;
use super::io::{SnapshotJob, TakenSnapshot};
use super::pause::Pause;
use crate::shard::Machine;

/// A group at rest takes a snapshot when the entries behind the last one hold more than this (a restart applies them in some
/// ten milliseconds), and more than this part of the state, so that writing it is worth it.
const REST_BYTES: u64 = 4 << 20;
const REST_SHARE: u64 = 16;

/// And one that is at work when they hold more than this part of the state. Of a large state a put is then written five
/// times, once into the log and four times into snapshots; half of the state were three times, and twice the log to apply at
/// a restart, which three nodes do not do in a second.
const BUSY_SHARE: u64 = 4;

/// While shards arrive the log may grow by so many times as much as else. All of them were snapshots of a shard that is not whole yet,
/// each of them longer than the one before, while the disk is busy with what comes.
const ARRIVING_TIMES: u64 = 8;

/// And for so many ticks after the last has arrived, three seconds: who writes to a shard waits while it is handed over, and longer
/// while its new owners write a snapshot, of it or of one that came before. Of many that come one after the other there is one.
const SETTLING_TICKS: u32 = 300;

/// A snapshot that a follower needs, and for which there was no space, is tried again after so many ticks: 5 s, and up to 5 minutes. Each
/// try fills the disk for a moment.
const NO_SPACE_TICKS: RangeInclusive<u32> = 500..=30_000;

impl Group {
    /// Time passes for those who wait with a snapshot.
    pub(super) fn tick_snapshots(&mut self) {
        // What they wait for may be over now.
        self.is_quiet &= self.no_space.is_over() && self.settling == 0;
        self.no_space.tick();
        let arriving = self.state.data().is_some_and(Machine::has_arrivals);
        self.settling = if arriving { SETTLING_TICKS } else { self.settling.saturating_sub(1) };
    }

    pub(super) fn snapshot_when_due(&mut self, config: &EngineConfig) -> Option<SnapshotJob> {
        let times = if self.settling > 0 { ARRIVING_TIMES } else { 1 };
        let entries = self.applied.index - self.snapshot.index;
        let long = entries > config.snapshot_entries.saturating_mul(times)
            || self.bytes_since > config.snapshot_bytes.saturating_mul(times);
        // A snapshot costs its length; it waits until the log has grown by a part of that, so that a large state is not
        // written over and over for a few entries. The log stays bounded: by the limits, or that part of the state, and by
        // what comes while a snapshot is taken.
        let due = long && self.bytes_since >= self.snapshot_bytes / BUSY_SHARE;
        self.is_late = self.taking && due;
        // Who has nothing else to do takes one sooner, for a restart applies what is behind the snapshot.
        let idle =
            self.raft.is_at_rest() && self.bytes_since > REST_BYTES.max(self.snapshot_bytes / REST_SHARE);
        let needed = self.raft.needs_state() && self.no_space.is_over();
        if self.taking || self.restoring.is_some() || !(due || idle || needed) {
            return None;
        }
        if self.applied.index < self.recovered && self.raft.has_more_to_apply() {
            return None; // all wait for the rest of the log after a start, and beside a snapshot each write would copy its part
        }
        let membership = Arc::clone(self.raft.membership_at(self.applied.index));
        if membership.is_empty() {
            return None; // one that was told of nobody yet has nothing that others could not tell it
        }
        let about_bytes = self.snapshot_bytes + self.bytes_since;
        self.taking = true;
        self.covered_by_snapshot(self.snapshot_bytes);
        let (group, last, state) = (self.id, self.applied, Box::new(self.state.clone()));
        let is_long = about_bytes > config.held_bytes && !needed;
        Some(SnapshotJob { group, last, membership, state, about_bytes, is_long })
    }

    /// A snapshot is done. If one of the leader has overtaken it, it counts for nothing.
    pub(super) fn snapshot_taken(&mut self, taken: TakenSnapshot) {
        let TakenSnapshot { group: _, snapshot, bytes } = taken;
        assert!(self.taking, "{}: a snapshot was asked for before it is taken", self.id);
        (self.taking, self.is_quiet) = (false, false);
        self.no_space = Pause::default();
        if snapshot.last == self.snapshot {
            self.snapshot_bytes = bytes;
        }
        self.raft.compact(snapshot.last, snapshot.data);
    }

    /// There was no space for a snapshot: another one is tried when as many entries have come again, or for a follower after a while.
    pub(super) fn snapshot_given_up(&mut self) {
        assert!(self.taking, "{}: a snapshot was asked for before it is given up", self.id);
        (self.taking, self.is_quiet) = (false, false);
        self.no_space.begin(NO_SPACE_TICKS);
    }

    pub(super) fn covered_by_snapshot(&mut self, bytes: u64) {
        (self.snapshot, self.snapshot_bytes, self.bytes_since) = (self.applied, bytes, 0);
    }
}
