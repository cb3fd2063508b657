//! Keeps a group available when writes take longer than an election timeout. The paper assumes that they do not (§5.6).
//!
//! 1. A leader whose disk stalls gives way only to a majority that stores its entries much faster.
//! 2. An election takes two writes in a row: the candidate's vote, and then those of the voters. A replica whose own writes
//!    are slow expects the same of the others, and postpones its next campaign.
//! 3. A candidate with a fast disk cannot know how slow its voters are. So votes still count after its timer has expired,
//!    until the term ends or has a leader (`election`). A slow voter grants no pre-vote until its vote is out.
//!
//! Safety depends on none of this. In rule 3, the replica is what the paper calls a candidate all along.

use rand::RngExt;

use super::{Raft, State, Term};

/// The longest write that timeouts allow for, in election timeouts. It bounds the delay after a disk has recovered.
const WRITE_TIMEOUTS_MAX: u32 = 20;

/// The postponement of a campaign under rule 2.
#[derive(Debug, Clone, Default)]
pub(super) struct Patience {
    until_tick: u64,
    /// The last term whose pre-candidate we have waited for.
    awaited_term: Term,
}

impl Raft {
    /// Rule 1. Call it once per tick of a leader.
    pub(super) fn should_give_way(&mut self) -> bool {
        let State::Leader(leader) = &self.state else { return false };
        let stored_by_peers = self.membership().reached(|node| match leader.followers.get(&node) {
            Some(follower) if follower.is_responsive(&self.config) => follower.match_index,
            Some(_) | None => 0,
        });
        self.durability.tick_peers(stored_by_peers);
        self.disk_stalls() && self.durability.is_outpaced(stored_by_peers, self.config.stall_ticks)
    }

    /// The time that a timeout must add for a write, and for the one ahead of it in the queue. Zero on a fast disk.
    pub(super) fn disk_allowance_ticks(&self) -> u32 {
        let ticks = self.durability.latency.usual_ticks();
        if ticks < self.config.stall_ticks / 2 {
            return 0;
        }
        2 * ticks.min(WRITE_TIMEOUTS_MAX * self.config.election_ticks)
    }

    /// Rule 2, after granting a pre-vote for `term`. Only once per term, since a pre-candidate that hears nobody asks forever.
    pub(super) fn await_candidate(&mut self, term: Term) {
        if self.patience.awaited_term < term {
            self.patience.awaited_term = term;
            self.await_votes();
        }
    }

    /// Rule 2, once our own vote is durable.
    pub(super) fn await_votes(&mut self) {
        let ticks = self.disk_allowance_ticks();
        if ticks > 0 {
            // It replaces the election timer, so it must break ties too.
            let jitter_ticks = self.rng.random_range(0..=self.config.election_ticks / 2);
            self.patience.until_tick = self.now + u64::from(ticks + jitter_ticks);
        }
    }

    /// Rule 3. A pre-vote would overtake our vote, and end the term in which that counts.
    pub(super) fn is_voting_slowly(&self) -> bool {
        !self.durability.holds(self.hard_state) && self.disk_allowance_ticks() > 0
    }

    /// Whether a campaign is postponed.
    pub(super) fn awaits_disks(&self) -> bool {
        self.now < self.patience.until_tick || self.is_voting_slowly()
    }
}
