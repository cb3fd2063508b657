//! Follower reads (thesis §6.4). The follower gets a confirmed read index from the leader, waits until it has
//! applied that index, and reads its own state.
//!
//! One request is in flight at a time and covers any number of reads. Later reads go with the next request,
//! sent after the reply or a timeout. A reply releases only the reads of its own and earlier requests.
//! Request numbers start at [`super::Config::incarnation`], so that replies from before a restart are
//! ignored.

use std::collections::VecDeque;

use ordeal_client::wire::NodeId;
use ordeal_wal::mutant;

use super::reads::Reader;
use super::snapshot::INDEX_MAX;
use super::{Event, Index, Message, ProposeError, Raft, State, Term};

/// Reads that wait for the leader's answer.
#[derive(Debug, Clone)]
pub(super) struct FollowerReads {
    /// Number of the last request.
    number: u64,
    /// (Number of the read's first request, token), in order.
    in_flight: VecDeque<(u64, u64)>,
    /// Reads for the next request.
    next: Vec<u64>,
    /// Ticks since the request left.
    elapsed: u32,
    /// Ticks since the leader answered, or the first request was made.
    silent_ticks: u32,
    /// The leader that these reads wait for.
    leader: Option<NodeId>,
}

impl FollowerReads {
    /// Numbers requests from `incarnation + 1`.
    pub(super) fn new(incarnation: u64) -> Self {
        FollowerReads {
            number: incarnation,
            in_flight: VecDeque::new(),
            next: Vec::new(),
            elapsed: 0,
            silent_ticks: 0,
            leader: None,
        }
    }

    fn count(&self) -> usize {
        self.in_flight.len() + self.next.len()
    }
}

impl Raft {
    /// Starts a linearizable read on a leader or follower, which ends in [`Event::ReadReady`] or
    /// [`Event::ReadFailed`].
    ///
    /// # Errors
    /// If no leader is known, or too many reads are pending. No event follows.
    pub fn read_here(&mut self, token: u64) -> Result<(), ProposeError> {
        let (State::Follower, Some(leader)) = (&self.state, self.leader) else { return self.read(token) };
        if self.follower_reads.count() + self.confirmed_reads.count() >= self.config.reads_max {
            return Err(ProposeError::Busy);
        }
        self.follower_reads.leader = Some(leader);
        self.follower_reads.next.push(token);
        self.finish();
        Ok(())
    }

    /// Sends a request for the queued reads, unless one is in flight.
    pub(super) fn request_read_index_if_due(&mut self) {
        let FollowerReads { in_flight, next, leader: Some(leader), .. } = &self.follower_reads else {
            return;
        };
        if in_flight.is_empty() && !next.is_empty() {
            let to = *leader;
            self.follower_reads.silent_ticks = 0;
            self.send_read_index(to);
        }
    }

    /// Sends a new request that covers all pending reads.
    fn send_read_index(&mut self, to: NodeId) {
        let is_reused = mutant("read-index-number-reused") && !self.follower_reads.in_flight.is_empty();
        let number = self.follower_reads.number.wrapping_add(u64::from(!is_reused));
        (self.follower_reads.number, self.follower_reads.elapsed) = (number, 0);
        self.follower_reads.in_flight.extend(self.follower_reads.next.drain(..).map(|token| (number, token)));
        let message = Message::ReadIndex { term: self.hard_state.term, number: self.follower_reads.number };
        self.output.send_now(to, message);
    }

    /// Retries an unanswered request under a new number. Fails the reads after an election timeout.
    pub(super) fn tick_reads(&mut self) {
        let FollowerReads { in_flight, leader: Some(leader), elapsed, silent_ticks, .. } =
            &mut self.follower_reads
        else {
            return;
        };
        if in_flight.is_empty() {
            return;
        }
        (*elapsed, *silent_ticks) = (*elapsed + 1, *silent_ticks + 1);
        if *silent_ticks >= self.config.election_ticks {
            return self.fail_follower_reads();
        }
        // A reply takes at most two round trips, so one heartbeat interval is enough.
        if *elapsed >= self.config.heartbeat_ticks {
            let to = *leader;
            self.send_read_index(to);
        }
    }

    /// Fails the pending reads if the leader has changed.
    pub(super) fn fail_reads_of_old_leader(&mut self) {
        if self.follower_reads.leader.is_none() || self.follower_reads.leader == self.leader {
            return;
        }
        self.fail_follower_reads();
    }

    fn fail_follower_reads(&mut self) {
        self.follower_reads.leader = None;
        let in_flight = self.follower_reads.in_flight.drain(..).map(|(_, token)| token);
        for token in in_flight.chain(self.follower_reads.next.drain(..)) {
            self.output.emit(Event::ReadFailed { token });
        }
    }

    /// Handles a follower's request for a read index. The follower retries if we drop it.
    pub(super) fn on_read_index(&mut self, from: NodeId, term: Term, number: u64) {
        if self.accept_follower(from, term) {
            if mutant("follower-read-unconfirmed") && self.committed_own_term() {
                let reply = Message::ReadIndexReply { term, number, index: self.commit, commit: 0 };
                return self.output.send_now(from, reply);
            }
            let _busy_or_deposed = self.queue_read(Reader::Member(from, number));
        }
    }

    /// Handles the leader's reply: the covered reads now wait for `index` to be applied.
    pub(super) fn on_read_index_reply(
        &mut self,
        from: NodeId,
        term: Term,
        number: u64,
        index: Index,
        commit: Index,
    ) {
        if term != self.hard_state.term || self.leader != Some(from) || index > INDEX_MAX {
            return;
        }
        self.commit_upto(commit.min(self.log.last().index));
        // Compare by age, because numbers wrap. A number from before a restart appears older than all others.
        let newest = self.follower_reads.number;
        let age = |number: u64| newest.wrapping_sub(number);
        if self.follower_reads.in_flight.front().is_none_or(|&(first, _)| age(first) < age(number)) {
            return;
        }
        self.follower_reads.silent_ticks = 0;
        while let Some((_, token)) =
            self.follower_reads.in_flight.pop_front_if(|&mut (first, _)| age(first) >= age(number))
        {
            let index = if mutant("follower-read-own-commit") { self.commit } else { index };
            self.confirmed_reads.push(index, token);
        }
    }
}
