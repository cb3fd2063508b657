//! Quiescence of idle groups, as in CockroachDB and TiKV. A quiesced group sends nothing and relies on
//! node-level heartbeats, so a thousand idle groups cost no more messages than one.
//!
//! An idle leader whose followers are up to date proposes quiescence in a heartbeat, and quiesces once all
//! have agreed. Node heartbeats then reset the followers' election timers and satisfy CheckQuorum. Any other
//! message, a proposal, a read, a closed connection or a timeout wakes a replica.
//!
//! Liveness: without node heartbeats, timers expire as usual. If they continue although the leader has
//! stepped down, that replica is awake. It follows a new leader, or its pre-vote wakes the others, or its
//! disk is stalled and its node stops sending heartbeats ([`Raft::suppresses_node_heartbeats`]). Safety is
//! unaffected: votes and commits do not change, and a lease expires long before its group quiesces.

use ordeal_client::wire::NodeId;

use super::hint::LIVE_LEADER_HEARTBEATS;
use super::{Message, Raft, State};

/// A replica's quiescence state.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Quiescence {
    /// Ticks for which the leader has been idle.
    idle_ticks: u32,
    /// The round in which the leader first proposed to quiesce.
    proposed: Option<u64>,
    quiesced: bool,
    /// Whether it stepped down from leading a quiesced group because its disk stalled.
    stepped_down: bool,
}

impl Raft {
    /// Whether this replica is quiesced and relies on [`Raft::node_alive`].
    #[must_use]
    pub fn is_quiesced(&self) -> bool {
        self.quiescence.quiesced
    }

    /// The peers that depend on our node heartbeats while this group is quiesced.
    #[must_use]
    pub fn heartbeat_dependents(&self) -> Vec<NodeId> {
        if !self.quiescence.quiesced {
            return Vec::new();
        }
        match &self.state {
            State::Leader(leader) => leader.followers.keys().copied().collect(),
            State::Follower => self.leader.into_iter().collect(),
            State::PreCandidate(_) | State::Candidate(_) => Vec::new(),
        }
    }

    /// Whether node heartbeats must stop, because they would hide that this leader stepped down with a
    /// stalled disk.
    #[must_use]
    pub fn suppresses_node_heartbeats(&self) -> bool {
        self.quiescence.stepped_down && self.leader.is_none() && self.disk_stalls()
    }

    /// Steps down because the disk stalled. Quiesced followers are not notified.
    pub(super) fn step_down_stalled(&mut self) {
        let stepped_down = self.quiescence.quiesced;
        self.become_follower(self.hard_state.term, None);
        self.quiescence.stepped_down = stepped_down;
    }

    /// Handles a node-level heartbeat from `node`.
    pub fn node_alive(&mut self, node: NodeId) {
        if self.quiescence.quiesced {
            self.record_contact(node);
        }
    }

    /// Leaves quiescence. `stepped_down` stays set until another leader is known, because a follower can send
    /// us a read request without waking itself.
    pub(super) fn wake(&mut self) {
        let stepped_down = self.quiescence.stepped_down && self.leader.is_none();
        self.quiescence = Quiescence { stepped_down, ..Quiescence::default() };
    }

    /// Wakes for any message except those of the quiescence protocol and the endless requests of a removed
    /// node.
    pub(super) fn wake_for(&mut self, from: NodeId, message: &Message) {
        let keeps_quiesced =
            matches!(message, Message::Heartbeat { rest: true, .. } | Message::HeartbeatReply { .. });
        let is_ignored = matches!(message, Message::RequestVote { .. } | Message::Fetch { .. })
            && !self.membership().addresses().contains_key(&from);
        if !keeps_quiesced && !is_ignored {
            self.wake();
        }
    }

    /// Advances the leader's idle timer.
    pub(super) fn tick_quiesce(&mut self) {
        if self.config.quiesce_after_ticks.is_none() {
            return;
        }
        if self.has_nothing_to_do() {
            self.quiescence.idle_ticks = self.quiescence.idle_ticks.saturating_add(1);
            self.quiesce_when_agreed();
        } else {
            self.wake();
        }
    }

    /// Whether heartbeat round `round` should propose quiescence.
    pub(super) fn proposes_quiesce(&mut self, round: u64) -> bool {
        let due = self.config.quiesce_after_ticks.is_some_and(|ticks| self.quiescence.idle_ticks >= ticks);
        if due {
            self.quiescence.proposed.get_or_insert(round);
        }
        due
    }

    /// Quiesces a follower if its whole log is committed and durable.
    pub(super) fn agrees_to_quiesce(&mut self) -> bool {
        let last = self.log.last().index;
        self.quiescence.quiesced = self.commit == last && self.durability.durable() == last;
        self.quiescence.quiesced
    }

    /// Handles a follower's response. An awake follower needs heartbeats, so it wakes the leader.
    pub(super) fn on_quiesce_reply(&mut self, from: NodeId, round: u64, quiesce: bool) {
        if !quiesce && self.quiescence.quiesced {
            self.wake();
        }
        let State::Leader(leader) = &mut self.state else { return };
        if let Some(follower) = leader.followers.get_mut(&from).filter(|_| quiesce) {
            follower.quiesce_round = follower.quiesce_round.max(round);
        }
        self.quiesce_when_agreed();
    }

    fn quiesce_when_agreed(&mut self) {
        let (State::Leader(leader), Some(proposed)) = (&self.state, self.quiescence.proposed) else { return };
        self.quiescence.quiesced =
            leader.followers.values().all(|follower| follower.quiesce_round >= proposed);
    }

    /// Whether all followers are responsive and up to date, and nothing is pending.
    fn has_nothing_to_do(&self) -> bool {
        let State::Leader(leader) = &self.state else { return false };
        let last = self.log.last().index;
        let silence_ticks_max = LIVE_LEADER_HEARTBEATS * self.config.heartbeat_ticks;
        let decided = self.commit == last && self.applied == last && self.durability.durable() == last;
        let has_requests =
            leader.reads.count() + self.confirmed_reads.count() > 0 || leader.pending_transfer.is_some();
        decided
            && !has_requests
            && !self.membership().is_joint()
            && leader.followers.values().all(|follower| {
                follower.match_index == last
                    && !follower.awaits_reply()
                    && follower.silent_ticks <= silence_ticks_max
            })
    }
}
