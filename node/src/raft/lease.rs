//! Optional leader leases (thesis §6.4.1): the leader serves reads locally while no other leader can have
//! been elected.
//!
//! ```text
//! leader  heartbeat sent ────── lease_ticks ─────▶│               reads need no round
//! voter      heartbeat received ────── election_ticks ────────▶│  grants no vote, not even to itself
//!                                                 │◀─ margin ─▶│
//! ```
//!
//! A voter that hears the leader withholds its vote for an election timeout, even if its term changes. The
//! lease runs from the **sending** of a heartbeat that a majority acknowledged. Safety depends on these clock
//! assumptions, which the driver must meet:
//!
//! * Drift is bounded: one replica counts at most 10 ticks while another counts 9.
//! * Ticks are delivered at most [`LATE_TICKS_MAX`] late relative to messages.
//! * All due ticks are delivered between a request and the next `Ready`, or [`Raft::ticks_lost`] is called,
//!   so that a paused process does not trust an expired lease.
//!
//! A restarted voter withholds its vote for an election timeout. A leadership transfer (thesis §3.10)
//! bypasses the voters' wait, so it ends the lease.
//!
//! Replicas may have different timeouts. Each heartbeat reply states the voter's, and the shortest bounds the
//! lease.

use std::collections::VecDeque;

use ordeal_wal::mutant;

use super::{Raft, State};

/// How many overdue ticks the driver may deliver after a later message.
pub const LATE_TICKS_MAX: u32 = 5;

/// Returns the longest safe lease for an election timeout, or `None` if there is none. Subtracts late ticks,
/// a tick of granularity on each side, and a tenth for clock drift.
#[must_use]
pub fn lease_ticks(election_ticks: u32) -> Option<u32> {
    let kept = election_ticks.checked_sub(LATE_TICKS_MAX + 2)?;
    let lease = kept - kept.div_ceil(10);
    (lease > 0).then_some(lease)
}

/// A leader's lease.
#[derive(Debug, Clone, Default)]
pub(super) struct Lease {
    /// Recent unconfirmed heartbeats as (first round of the tick, tick).
    heartbeats: VecDeque<(u64, u64)>,
    /// The send time of the latest heartbeat that a majority acknowledged.
    from: Option<u64>,
    /// Disables the lease for the rest of the term.
    given_up: bool,
}

impl Lease {
    /// Records that `round` was sent.
    pub(super) fn sent(&mut self, round: u64, now: u64, lease_ticks: u32) {
        while self.heartbeats.front().is_some_and(|(_, tick)| now - tick >= u64::from(lease_ticks)) {
            self.heartbeats.pop_front();
        }
        if self.heartbeats.back().is_none_or(|(_, tick)| *tick < now) {
            self.heartbeats.push_back((round, now));
        }
    }

    /// Records that a majority acknowledged `round`.
    pub(super) fn confirmed(&mut self, round: u64) {
        while let Some((_, tick)) = self.heartbeats.pop_front_if(|(first, _)| *first <= round) {
            self.from = Some(tick);
        }
    }

    /// Invalidates all heartbeats sent so far.
    fn forget(&mut self) {
        self.heartbeats.clear();
        self.from = None;
    }
}

impl Raft {
    /// Whether the lease is valid.
    pub(super) fn holds_lease(&self) -> bool {
        let (State::Leader(leader), Some(ticks)) = (&self.state, self.config.lease_ticks) else {
            return false;
        };
        let acked = leader.followers.values().filter(|follower| follower.acked_round > 0);
        let shortest = acked.map(|follower| lease_ticks(follower.promise_ticks).unwrap_or(0)).min();
        let ticks = shortest.map_or(ticks, |shortest| shortest.min(ticks));
        let is_recent = |from| self.now - from < u64::from(ticks);
        leader.lease.from.is_some_and(is_recent) && !leader.lease.given_up
    }

    /// Reports that more time has passed than the ticks show, as after a pause. Invalidates the lease.
    pub fn ticks_lost(&mut self) {
        if let State::Leader(leader) = &mut self.state
            && !mutant("lease-survives-pause")
        {
            leader.lease.forget();
        }
    }

    /// Disables the lease for this term, because a `TimeoutNow` may take effect at any later time.
    pub(super) fn give_up_lease(&mut self) {
        if let State::Leader(leader) = &mut self.state {
            leader.lease.given_up = !mutant("lease-kept-on-transfer");
        }
    }

    /// How long we withhold our vote after hearing the leader.
    pub(super) fn promise_ticks(&self) -> u32 {
        if self.config.lease_ticks.is_some() { self.config.election_ticks } else { 0 }
    }

    /// Whether a leader's lease still forbids us to vote or campaign.
    pub(super) fn is_promised(&self) -> bool {
        self.timer.since_promise < self.promise_ticks() && !mutant("lease-ignored-by-voters")
    }
}
