//! Schedules syncs. One starts at once if none is running. If syncs are slow, a second starts halfway through
//! the first.
//!
//! ```text
//!   quick   ██─██─██─██─          slow   ██████████──██████████──
//!                                             ██████████──██████████
//! ```
//!
//! A write then waits for at most one and a half slow syncs instead of two. Fast syncs do not overlap, since
//! larger batches cost less CPU.

use std::time::{Duration, Instant};

use super::super::limits::SLOW_SYNC;

/// The syncs of a node, counted. At most two are in progress.
#[derive(Debug, Default)]
pub(super) struct SyncSlots {
    begun: u64,
    ended: u64,
    /// When the latest sync started; `None` before that, or if it must not be overlapped.
    syncing_since: Option<Instant>,
    /// How long the last two took.
    took: [Duration; 2],
}

impl SyncSlots {
    /// Time until a sync may start, or `None` if one must end first.
    pub(super) fn delay(&self, now: Instant) -> Option<Duration> {
        match self.syncing_since {
            _ if self.in_flight() == 0 => Some(Duration::ZERO),
            Some(since) if self.has_free_slot() => {
                Some((self.typical_duration() / 2).saturating_sub(now - since))
            }
            Some(_) | None => None,
        }
    }

    /// Whether one may begin before another has ended.
    pub(super) fn has_free_slot(&self) -> bool {
        let may_overlap = || self.syncing_since.is_some() && self.typical_duration() >= SLOW_SYNC;
        self.in_flight() == 0 || (self.in_flight() == 1 && may_overlap())
    }

    pub(super) fn in_flight(&self) -> u64 {
        self.begun - self.ended
    }

    /// Number of the next to begin.
    pub(super) fn next(&self) -> u64 {
        self.begun
    }

    /// Starts a sync and returns its number.
    pub(super) fn begin(&mut self) -> u64 {
        self.syncing_since = None;
        self.begun += 1;
        self.begun - 1
    }

    /// Records that the latest sync has started and may be overlapped.
    pub(super) fn note_syncing(&mut self, since: Instant) {
        self.syncing_since = Some(since);
    }

    /// Whether all before this one have ended.
    pub(super) fn is_first(&self, turn: u64) -> bool {
        self.ended == turn
    }

    /// Ends the oldest sync. `took` is its duration, if it was a single sync.
    pub(super) fn end(&mut self, took: Option<Duration>) {
        self.ended += 1;
        if let Some(took) = took {
            self.took = [took, self.took[0]];
        }
    }

    /// The typical sync time, ignoring a single outlier.
    fn typical_duration(&self) -> Duration {
        self.took[0].min(self.took[1])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    /// Returns the state after two syncs of the given durations, with a third in progress.
    fn after(took: [Duration; 2], begun: Instant) -> SyncSlots {
        let mut sync_slots = SyncSlots::default();
        for took in took {
            assert_eq!(sync_slots.delay(begun), Some(Duration::ZERO), "nothing is held back");
            sync_slots.begin();
            sync_slots.end(Some(took));
        }
        sync_slots.begin();
        assert_eq!(sync_slots.delay(begun), None, "the write has not reached the disk yet");
        sync_slots.note_syncing(begun);
        sync_slots
    }

    #[test]
    fn a_second_sync_starts_halfway_through_a_slow_one() {
        let now = Instant::now();
        let mut sync_slots = after([4 * MS, 6 * MS], now);
        assert_eq!(sync_slots.delay(now + MS), Some(MS));
        assert_eq!(sync_slots.delay(now + 3 * MS), Some(Duration::ZERO));
        let second = sync_slots.begin();
        sync_slots.note_syncing(now + 3 * MS);
        assert_eq!(sync_slots.delay(now + 9 * MS), None, "at most two syncs overlap");
        assert!(!sync_slots.is_first(second));
        sync_slots.end(None);
        assert!(sync_slots.is_first(second));
        assert_eq!(sync_slots.delay(now + 5 * MS), Some(Duration::ZERO), "and so on");
    }

    #[test]
    fn a_fast_sync_is_not_overlapped_even_after_a_slow_one() {
        let now = Instant::now();
        for took in [[MS / 5, MS / 4], [90 * MS, MS / 4], [MS / 4, 90 * MS]] {
            assert_eq!(after(took, now).delay(now + 50 * MS), None, "{took:?}");
        }
    }
}
