//! Leader election (§5.2, §5.4.1) with pre-vote, leader stickiness and CheckQuorum (thesis §9.6, §4.2.3,
//! §6.2).
//!
//! ```text
//!               timeout             majority would vote          majority voted
//!   Follower ───────────▶ PreCandidate ───────────▶ Candidate ───────────▶ Leader
//!      ▲                       │                        │                    │
//!      └───────────────────────┴── a leader, or a higher term ───────────────┘ or no majority heard (CheckQuorum)
//! ```
//!
//! A vote counts only once it is durable, including the candidate's own. Only `enter_term` changes the term,
//! and it replaces the vote at the same time.

use ordeal_client::wire::NodeId;
use ordeal_wal::mutant;
use rand::RngExt;

use super::progress::Progress;
use super::quorum::Votes;
use super::readiness::Undecided;
use super::reads::Reads;
use super::repair::Repairing;
use super::slow_disk::Patience;
use super::{Event, HardState, Leader, Lease, LogId, Message, Payload, Raft, State, Term};

/// Why an election starts.
#[derive(Debug, Clone, Copy)]
enum Campaign {
    Timeout,
    Transfer,
}

impl Raft {
    /// Advances the timer of a follower or candidate. "If a follower receives no communication over a period
    /// of time called the election timeout, then it begins an election" (§5.2).
    pub(super) fn tick_election(&mut self) {
        self.timer.since_leader = self.timer.since_leader.saturating_add(1);
        self.timer.since_candidate = self.timer.since_candidate.saturating_add(1);
        self.timer.elapsed = self.timer.elapsed.saturating_add(1);
        // A replica with lost entries lets intact replicas campaign first (`repair`, rule 4).
        let extra_ticks = if self.has_lost_entries() { 2 * self.config.election_ticks } else { 0 };
        let timed_out = self.timer.elapsed >= self.timer.timeout.max(self.timer.not_before) + extra_ticks
            && !self.awaits_disks();
        let is_heartbeat_tick = self.timer.elapsed.is_multiple_of(self.config.heartbeat_ticks);
        if (!timed_out && !is_heartbeat_tick) || !self.may_campaign_now() {
            return;
        }
        if timed_out {
            self.become_pre_candidate();
        } else {
            self.resend_vote_requests();
        }
    }

    fn may_campaign_now(&self) -> bool {
        let voting = matches!(self.state, State::Candidate(_)) && !self.durability.holds(self.hard_state);
        self.may_campaign() && !self.disk_stalls() && !self.is_promised() && !voting
    }

    /// Restarts the election timer with a new random timeout. The range can be narrow because simultaneous
    /// pre-candidates yield to each other. It starts one tick above the minimum, so that most voters'
    /// stickiness has expired.
    pub(super) fn reset_timer(&mut self) {
        (self.timer.elapsed, self.timer.not_before) = (0, 0);
        let least = self.config.election_ticks;
        let spread = if mutant("control-wide-election-timeout") { least } else { (least / 4).max(2) };
        self.timer.timeout = self.rng.random_range(least + 1..=least + spread);
    }

    /// Handles a vote or pre-vote request. Membership is not checked, because the candidate may have a newer
    /// configuration (thesis §4.1).
    pub(super) fn on_request_vote(
        &mut self,
        from: NodeId,
        term: Term,
        last: LogId,
        pre: bool,
        is_transfer: bool,
    ) {
        if mutant("learner-does-not-vote") && self.membership().learners().any(|node| node == self.config.id)
        {
            return;
        }
        if term < self.hard_state.term {
            if pre && mutant("stale-pre-vote-not-answered") {
                return;
            }
            return self.send_vote_reply(from, term, pre, false);
        }
        if (self.has_live_leader() || self.is_promised()) && !is_transfer {
            return; // "within the minimum election timeout of hearing from a current leader" (thesis §4.2.3)
        }
        if last.term > term {
            return; // malformed: an entry from a future term
        }
        if pre {
            let can_vote = term > self.hard_state.term || self.may_vote_for(from);
            // With a stalled disk, the real vote would never be sent.
            let granted =
                can_vote && self.is_up_to_date(last) && !self.disk_stalls() && !self.is_voting_slowly();
            if granted {
                self.yield_to(from, last);
                self.await_candidate(term);
            }
            return self.send_vote_reply(from, term, pre, granted);
        }
        if term > self.hard_state.term {
            self.become_follower(term, None);
        }
        let granted = self.may_vote_for(from) && self.is_up_to_date(last);
        if granted && self.hard_state.vote.is_none() {
            self.hard_state.vote = Some(from);
            self.reset_timer();
            self.timer.since_candidate = 0;
        }
        self.send_vote_reply(from, term, pre, granted);
    }

    /// The election restriction (§5.4.1): whether a log that ends at `last` is at least as up to date as
    /// ours.
    fn is_up_to_date(&self, last: LogId) -> bool {
        match self.log.last() {
            own if mutant("vote-by-index-only") => last.index >= own.index,
            own if mutant("vote-by-term-only") => last.term >= own.term,
            own if mutant("lost-entries-ignored-by-voter") => {
                let intact = self.log.first_lost().map_or(own.index, |lost| lost - 1);
                self.log.term_at(intact).is_none_or(|term| last >= LogId::new(intact, term))
            }
            own => last >= own,
        }
    }

    fn may_vote_for(&self, candidate: NodeId) -> bool {
        self.hard_state.vote.is_none_or(|vote| vote == candidate) || mutant("vote-twice")
    }

    fn has_live_leader(&self) -> bool {
        match self.state {
            State::Leader(_) => true, // else CheckQuorum would have ended it
            State::Follower | State::PreCandidate(_) | State::Candidate(_) => {
                self.leader.is_some() && self.timer.since_leader < self.config.election_ticks
            }
        }
    }

    fn send_vote_reply(&mut self, to: NodeId, request_term: Term, pre: bool, granted: bool) {
        let term = if pre && granted { request_term } else { self.hard_state.term };
        let reply = Message::RequestVoteReply { term, request_term, pre, granted };
        if granted && !pre && !mutant("vote-not-awaited") {
            self.output.send_after_persist(to, reply);
        } else {
            self.output.send_now(to, reply);
        }
    }

    /// Handles a vote reply. It counts only in the term that it was requested for.
    pub(super) fn on_request_vote_reply(
        &mut self,
        from: NodeId,
        term: Term,
        request_term: Term,
        pre: bool,
        granted: bool,
    ) {
        if !self.membership().is_voter(from) {
            return;
        }
        let is_pre_vote_grant = pre && granted;
        if !is_pre_vote_grant && term > self.hard_state.term {
            return self.become_follower(term, None);
        }
        let own = self.hard_state.term;
        if !pre
            && request_term == own
            && term == own
            && let Some(votes) = &mut self.late_votes
        {
            votes.record(from, granted);
            if self.memberships.latest().has_majority(|voter| votes.of_voter(voter) == Some(true)) {
                self.become_leader();
            }
            return;
        }
        match &mut self.state {
            State::PreCandidate(votes) if pre && Some(request_term) == own.checked_add(1) => {
                votes.record(from, granted);
            }
            State::Candidate(votes) if !pre && request_term == own && term == own => {
                votes.record(from, granted);
            }
            State::Candidate(votes) if mutant("stale-vote-reply") && !pre => votes.record(from, granted),
            State::Candidate(votes) if mutant("pre-vote-counted") && request_term == own => {
                votes.record(from, granted);
            }
            State::Follower | State::PreCandidate(_) | State::Candidate(_) | State::Leader(_) => return,
        }
        self.count_votes();
    }

    /// Tallies the votes. A candidate becomes leader only once its own vote is durable.
    pub(super) fn count_votes(&mut self) {
        let latest = self.memberships.latest();
        let won = |votes: &Votes| latest.has_majority(|voter| votes.of_voter(voter) == Some(true));
        let lost = |votes: &Votes| !latest.has_majority(|voter| votes.of_voter(voter) != Some(false));
        match &self.state {
            State::PreCandidate(votes) if won(votes) => self.become_candidate(Campaign::Timeout),
            State::Candidate(votes) if won(votes) => {
                if self.durability.holds(self.hard_state) {
                    self.become_leader();
                }
            }
            State::PreCandidate(votes) | State::Candidate(votes) if lost(votes) => {
                self.state = State::Follower; // lost; the timer runs on
            }
            State::PreCandidate(_) | State::Candidate(_) | State::Follower | State::Leader(_) => {}
        }
    }

    fn become_pre_candidate(&mut self) {
        self.reset_timer();
        self.timer.since_candidate = 0;
        let Some(term) = self.hard_state.term.checked_add(1) else { return };
        self.leader = None;
        self.wake();
        let pre_candidate = State::PreCandidate(Votes::of(self.config.id));
        if let State::Candidate(votes) = std::mem::replace(&mut self.state, pre_candidate) {
            self.late_votes = Some(votes);
        }
        self.request_pre_votes(term);
        self.count_votes();
    }

    /// Repeats the vote requests at every heartbeat interval (§5.5). A request may have been lost, or ignored
    /// by a voter that had heard from the leader more recently.
    fn resend_vote_requests(&mut self) {
        match (&self.state, self.hard_state.term.checked_add(1)) {
            (State::PreCandidate(_), Some(next)) => self.request_pre_votes(next),
            (State::Candidate(_), _) => self.request_votes(Campaign::Timeout),
            (State::PreCandidate(_) | State::Follower | State::Leader(_), _) => {}
        }
    }

    fn request_pre_votes(&mut self, term: Term) {
        let last = self.log.last();
        for to in self.other_voters() {
            let request = Message::RequestVote { term, last, pre: true, is_transfer: false };
            self.output.send_now(to, request);
        }
    }

    fn request_votes(&mut self, campaign: Campaign) {
        let (term, last, is_transfer) =
            (self.hard_state.term, self.log.last(), matches!(campaign, Campaign::Transfer));
        for to in self.other_voters() {
            let request = Message::RequestVote { term, last, pre: false, is_transfer };
            self.output.send_after_persist(to, request);
        }
    }

    /// "To begin an election, a follower increments its current term and transitions to candidate state. It
    /// then votes for itself and issues RequestVote RPCs in parallel to each of the other servers" (§5.2).
    fn become_candidate(&mut self, campaign: Campaign) {
        let Some(term) = self.hard_state.term.checked_add(1) else { return };
        self.enter_term(term, Some(self.config.id));
        self.reset_timer();
        self.leader = None;
        self.state = State::Candidate(Votes::of(self.config.id));
        self.request_votes(campaign);
    }

    /// Restarts the timer, because the vote requests are only sent now.
    pub(super) fn on_own_vote_durable(&mut self) {
        self.reset_timer();
        self.count_votes();
    }

    /// Campaigns without a pre-vote, as the target of a leadership transfer (thesis §3.10).
    pub(super) fn campaign_as_transferee(&mut self) {
        self.become_candidate(Campaign::Transfer);
    }

    fn become_leader(&mut self) {
        assert!(self.durability.holds(self.hard_state), "became leader before its own vote was durable");
        let repairing = self.has_lost_entries().then(Repairing::default);
        // A repairing leader appends no no-op, so it probes with its last entry.
        let next_index = self.log.last().index + u64::from(repairing.is_none());
        let others = self.membership().members().filter(|&node| node != self.config.id);
        let followers = others.map(|node| (node, Progress::new(next_index))).collect();
        let (reads, lease) = (Reads::default(), Lease::default());
        let is_intact = repairing.is_none();
        let announced_commit = self.commit;
        self.state = State::Leader(Leader {
            followers,
            announced_commit,
            reads,
            lease,
            pending_transfer: None,
            undecided: Undecided::default(),
            repairing,
            needs_state: None,
        });
        self.leader = Some(self.config.id);
        self.late_votes = None;
        self.patience = Patience::default();
        self.abandon_snapshot();
        // "each leader commits a blank no-op entry into the log at the start of its term" (§8)
        if is_intact {
            self.append_as_leader(Payload::Noop);
        }
    }

    /// Follows `leader`, if known, in `term`, which is this one or a higher one.
    pub(super) fn become_follower(&mut self, term: Term, leader: Option<NodeId>) {
        if term > self.hard_state.term {
            self.enter_term(term, None);
        } else if mutant("vote-cleared-within-term") {
            self.hard_state.vote = None;
        }
        if let State::Leader(old) = &mut self.state {
            for token in old.reads.drain_tokens() {
                let serve = mutant("read-served-on-step-down");
                self.output.emit(if serve {
                    Event::ReadReady { token }
                } else {
                    Event::ReadFailed { token }
                });
            }
            self.reset_timer();
        }
        self.state = State::Follower;
        self.leader = leader;
        self.late_votes = None;
        self.wake();
    }

    /// The only place where the term increases. Replaces the vote with it.
    fn enter_term(&mut self, term: Term, vote: Option<NodeId>) {
        assert!(term > self.hard_state.term, "term {} must not decrease to {term}", self.hard_state.term);
        self.hard_state = HardState { term, vote };
        self.late_votes = None;
        if !mutant("partial-snapshot-blocks-next-leader") {
            self.abandon_snapshot();
        }
        self.timer.since_leader = u32::MAX;
    }

    /// Accepts `from` as the leader of `term`, which is at least ours. Returns false if that term has another
    /// leader.
    pub(super) fn accept_leader(&mut self, from: NodeId, term: Term) -> bool {
        assert!(term >= self.hard_state.term, "stale leaders are rejected earlier");
        if term == self.hard_state.term {
            let has_other_leader = self.leader.is_some_and(|leader| leader != from);
            if has_other_leader || matches!(self.state, State::Leader(_)) {
                return false; // a term has one leader (Election Safety, Figure 3)
            }
        }
        self.become_follower(term, Some(from));
        self.record_leader_contact();
        self.timer.since_promise = 0;
        true
    }

    /// Resets the election timer after contact with the leader.
    pub(super) fn record_leader_contact(&mut self) {
        (self.timer.elapsed, self.timer.not_before) = (0, 0);
        self.timer.since_leader = 0;
        self.patience = Patience::default();
    }
}
