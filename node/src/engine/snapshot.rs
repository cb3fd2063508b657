//! Decides when a group takes a snapshot.

use std::ops::RangeInclusive;
use std::sync::Arc;

use super::backoff::Backoff;
use super::config::EngineConfig;
use super::group::Group;
use super::io::{SnapshotJob, TakenSnapshot};
use crate::shard::Machine;

/// A quiesced group takes a snapshot when its log exceeds both this size and 1/`QUIESCED_SHARE` of the state.
const QUIESCED_BYTES: u64 = 4 << 20;
const QUIESCED_SHARE: u64 = 16;

/// A busy group waits until its log reaches 1/`BUSY_SHARE` of the state, for a write amplification of five. A
/// value of 2 would give three, but double the replay at a restart.
const BUSY_SHARE: u64 = 4;

/// Multiplies the thresholds during an import, to avoid repeated snapshots of a growing, incomplete shard.
const IMPORT_THRESHOLD_FACTOR: u64 = 8;

/// The raised thresholds last 3 s beyond the last import, so that a snapshot does not delay the next shard's
/// handover.
const SETTLING_TICKS: u32 = 300;

/// Backoff, from 5 s to 5 min, for a follower's snapshot that ran out of space. Each attempt briefly fills
/// the disk.
const NO_SPACE_TICKS: RangeInclusive<u32> = 500..=30_000;

impl Group {
    /// Advances the snapshot timers.
    pub(super) fn tick_snapshots(&mut self) {
        // A timer may expire in this tick.
        self.is_quiet &= self.no_space.is_over() && self.settling == 0;
        self.no_space.tick();
        let arriving = self.state.data().is_some_and(Machine::has_arrivals);
        self.settling = if arriving { SETTLING_TICKS } else { self.settling.saturating_sub(1) };
    }

    pub(super) fn snapshot_when_due(&mut self, config: &EngineConfig) -> Option<SnapshotJob> {
        let factor = if self.settling > 0 { IMPORT_THRESHOLD_FACTOR } else { 1 };
        let entries = self.applied.index - self.snapshot.index;
        let long = entries > config.snapshot_entries.saturating_mul(factor)
            || self.bytes_since > config.snapshot_bytes.saturating_mul(factor);
        // Wait until the log has grown in proportion to the state, so that a large state is not rewritten for
        // a few entries. The log stays bounded.
        let due = long && self.bytes_since >= self.snapshot_bytes / BUSY_SHARE;
        self.is_late = self.taking_snapshot && due;
        // An idle group takes a snapshot earlier, to shorten a restart.
        let idle = self.raft.is_quiesced()
            && self.bytes_since > QUIESCED_BYTES.max(self.snapshot_bytes / QUIESCED_SHARE);
        let needed = self.raft.needs_state() && self.no_space.is_over() && self.may_hold_snapshot;
        if self.taking_snapshot || self.restoring.is_some() || !(due || idle || needed || self.frees_space) {
            return None;
        }
        if self.applied.index < self.recovered && self.raft.has_more_to_apply() {
            return None; // copy-on-write would slow down the replay after a restart
        }
        let membership = Arc::clone(self.raft.membership_at(self.applied.index));
        if membership.is_empty() {
            return None; // a snapshot needs a configuration
        }
        let about_bytes = self.snapshot_bytes + self.bytes_since;
        (self.taking_snapshot, self.frees_space) = (true, false);
        self.covered_by_snapshot(self.snapshot_bytes);
        let (group, last, state) = (self.id, self.applied, Box::new(self.state.clone()));
        let is_long = about_bytes > config.held_bytes && !needed;
        // The log may be far larger than what it adds to the state.
        let about_bytes = if needed { about_bytes.min(self.snapshot_estimate()) } else { about_bytes };
        Some(SnapshotJob { group, last, membership, state, about_bytes, is_long })
    }

    /// Handles a finished snapshot. It has no effect if a received snapshot has superseded it.
    pub(super) fn snapshot_taken(&mut self, taken: TakenSnapshot) {
        let TakenSnapshot { group: _, snapshot, bytes } = taken;
        assert!(self.taking_snapshot, "{}: a snapshot finished without being requested", self.id);
        (self.taking_snapshot, self.is_quiet) = (false, false);
        self.no_space = Backoff::default();
        if snapshot.last == self.snapshot {
            self.snapshot_bytes = bytes;
        }
        self.raft.compact(snapshot.last, snapshot.data);
    }

    /// Handles a snapshot that ran out of space. It is retried at the next threshold, or after a backoff if a
    /// follower needs it.
    pub(super) fn snapshot_abandoned(&mut self) {
        assert!(self.taking_snapshot, "{}: a snapshot was abandoned without being requested", self.id);
        (self.taking_snapshot, self.is_quiet) = (false, false);
        self.no_space.begin(NO_SPACE_TICKS);
    }

    pub(super) fn covered_by_snapshot(&mut self, bytes: u64) {
        (self.snapshot, self.snapshot_bytes, self.bytes_since) = (self.applied, bytes, 0);
    }
}
