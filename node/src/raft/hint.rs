//! Uses connection events to speed up elections.
//!
//! A killed leader's connections close long before an election timeout expires, and a new connection may
//! complete a quorum. Such hints prove nothing, so they only shorten the timer. The pre-vote that follows
//! fails if a majority still hears the leader. Conversely, the bytes of a large incomplete message count as a
//! sign of life.
//!
//! Hints make several replicas campaign at once, so this module also has pre-candidates yield to each other.
//! [`Raft::leader_heard`] is the hint given to clients.

use ordeal_client::wire::NodeId;
use ordeal_wal::mutant;
use rand::RngExt;

use super::{LogId, Raft, State};

/// Maximum random delay between a hint and the pre-vote, which staggers the candidates.
const HINT_TICKS_MAX: u32 = 3;

/// Election timeouts for which a large message may substitute for heartbeats. 10 s is enough to send the
/// largest value to several followers at 1 MB/s.
const LONG_MESSAGE_TIMEOUTS: u32 = 40;

/// Clients are redirected only to a leader heard within this many heartbeats.
pub(super) const LIVE_LEADER_HEARTBEATS: u32 = 2;

impl Raft {
    /// Returns the leader if it was heard recently, so that clients are not redirected to a silent one.
    #[must_use]
    pub fn leader_heard(&self) -> Option<NodeId> {
        let fresh = self.timer.since_leader <= LIVE_LEADER_HEARTBEATS * self.config.heartbeat_ticks;
        self.leader.filter(|_| fresh)
    }

    /// Reports that a connection to or from `node` closed. If `node` is our leader, we become willing to vote
    /// and campaign after a few ticks, unless it is heard again. If we lead, we start no change that depends
    /// on `node`.
    pub fn leader_unreachable(&mut self, node: NodeId) {
        match &mut self.state {
            State::Follower if self.leader == Some(node) && !mutant("control-no-disconnect-hint") => {
                self.campaign_soon();
                self.timer.since_leader = u32::MAX;
                self.wake();
            }
            State::Leader(leader) => {
                if let Some(follower) = leader.followers.get_mut(&node) {
                    follower.closed = true;
                }
            }
            State::Follower | State::PreCandidate(_) | State::Candidate(_) => {}
        }
        self.finish();
    }

    /// Reports a new connection to `node`. A leader retransmits whatever was in flight. A follower without a
    /// leader campaigns after a few ticks, unless it saw a candidate within half an election timeout, which
    /// keeps flapping links from causing a storm of requests.
    pub fn peer_reachable(&mut self, node: NodeId) {
        self.send_fetch(node);
        match self.state {
            State::Follower
                if self.leader.is_none()
                    && self.membership().is_voter(node)
                    && self.timer.since_candidate >= self.yield_ticks() =>
            {
                self.campaign_soon();
            }
            State::Leader(_) => self.resend(node),
            State::Follower | State::PreCandidate(_) | State::Candidate(_) => {}
        }
        self.finish();
    }

    /// Reports progress of a large message to or from `node`. Heartbeats queue after it, so its bytes count
    /// as contact. Followers accept that only for a limited time, because the bytes may belong to another
    /// group.
    pub fn long_message(&mut self, node: NodeId) {
        let timeout_ticks = LONG_MESSAGE_TIMEOUTS.saturating_mul(self.config.election_ticks);
        // The connection closed, so these may be the buffered bytes of a dead process.
        let may_be_dead = self.timer.since_leader == u32::MAX;
        if matches!(self.state, State::Leader(_))
            || (!may_be_dead && self.timer.since_promise < timeout_ticks)
        {
            self.record_contact(node);
        }
    }

    /// Records contact with `node`.
    pub(super) fn record_contact(&mut self, node: NodeId) {
        match &mut self.state {
            State::Leader(leader) => {
                if let Some(follower) = leader.followers.get_mut(&node) {
                    follower.record_message();
                }
            }
            State::Follower if self.leader == Some(node) => self.record_leader_contact(),
            State::Follower | State::PreCandidate(_) | State::Candidate(_) => {}
        }
        self.finish();
    }

    fn campaign_soon(&mut self) {
        let delay = self.rng.random_range(1..=HINT_TICKS_MAX);
        let elapsed = self.timer.timeout.saturating_sub(delay);
        self.timer.elapsed = self.timer.elapsed.max(elapsed);
    }

    /// How long to yield: enough for two slow syncs, but less than a full timeout in case the candidate dies.
    fn yield_ticks(&self) -> u32 {
        self.config.election_ticks / 2
    }

    /// Delays our own campaign by half an election timeout in favour of `candidate`. Of two simultaneous
    /// pre-candidates, the one with the newer log or else the larger id continues. The total delay is capped
    /// at two election timeouts.
    pub(super) fn yield_to(&mut self, candidate: NodeId, last: LogId) {
        match self.state {
            State::PreCandidate(_)
                if (last, candidate) < (self.log.last(), self.config.id) && !self.has_lost_entries() =>
            {
                return;
            }
            State::PreCandidate(_) => {
                self.state = State::Follower;
                self.timer.elapsed = self.timer.timeout;
            }
            State::Follower => {}
            State::Candidate(_) | State::Leader(_) => return,
        }
        self.timer.since_candidate = 0;
        let later = self.timer.elapsed.saturating_add(self.yield_ticks());
        self.timer.not_before = later.min(2 * self.config.election_ticks);
    }
}
