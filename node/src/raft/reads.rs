//! Linearizable reads without a log entry (ReadIndex, §8 and thesis §6.4).
//!
//! A read records the commit index, waits until a majority acknowledges a heartbeat round **started after the
//! read arrived**, and then waits for that index to be applied. A new leader's commit index may be stale, so
//! reads first wait for a commit in its term.
//!
//! Replies carry their round number; otherwise a reply to an old heartbeat could confirm a new read
//! (etcd-io/raft PR 397). Reads that arrive during a round share the next one. See also `lease` and
//! `read_index`.

use std::collections::VecDeque;

use ordeal_client::wire::NodeId;
use ordeal_wal::mutant;

use super::{Event, Index, Message, ProposeError, Raft, State};

/// The origin of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reader {
    /// A local read, with its token.
    Local(u64),
    /// A follower's read index request, with its number.
    Member(NodeId, u64),
}

impl Reader {
    /// The token of a local read. Followers time out their own reads.
    fn token(self) -> Option<u64> {
        match self {
            Reader::Local(token) => Some(token),
            Reader::Member(..) => None,
        }
    }
}

/// Reads of a leader that are not confirmed yet.
#[derive(Debug, Clone, Default)]
pub(super) struct Reads {
    /// Before an entry of this term is committed.
    early: Vec<Reader>,
    /// Ticks since the first early read arrived.
    early_ticks: u32,
    /// By ascending round and index.
    waiting: VecDeque<Read>,
}

#[derive(Debug, Clone)]
struct Read {
    reader: Reader,
    index: Index,
    /// Confirmed by this round, or a later one.
    round: u64,
}

impl Reads {
    pub(super) fn count(&self) -> usize {
        self.early.len() + self.waiting.len()
    }

    /// Removes all reads on stepping down, and returns the local tokens.
    pub(super) fn drain_tokens(&mut self) -> Vec<u64> {
        let waiting = self.waiting.drain(..).map(|read| read.reader);
        let all = self.early.drain(..).chain(waiting);
        all.filter_map(Reader::token).collect()
    }

    /// Advances time. Returns the early reads once they have waited for `timeout_ticks`.
    fn tick(&mut self, timeout_ticks: u32) -> Vec<Reader> {
        self.early_ticks = if self.early.is_empty() { 0 } else { self.early_ticks + 1 };
        if self.early_ticks < timeout_ticks {
            return Vec::new();
        }
        self.early_ticks = 0;
        std::mem::take(&mut self.early)
    }
}

/// Confirmed reads that wait for their index to be applied, in index order. They survive a leader change.
#[derive(Debug, Clone, Default)]
pub(super) struct Confirmed {
    reads: VecDeque<(Index, u64)>,
    /// Ticks for which the front read has been at the front.
    waiting_ticks: u32,
}

impl Confirmed {
    /// Adds a read. Read indexes never decrease, even across leaders.
    pub(super) fn push(&mut self, index: Index, token: u64) {
        let newest = self.reads.back().map_or(0, |(index, _)| *index);
        self.reads.push_back((index.max(newest), token));
    }

    /// The number of reads.
    pub(super) fn count(&self) -> usize {
        self.reads.len()
    }

    /// The next read whose index is applied.
    pub(super) fn pop_reached(&mut self, applied: Index) -> Option<u64> {
        let (_, token) = self.reads.pop_front_if(|(index, _)| *index <= applied)?;
        self.waiting_ticks = 0;
        Some(token)
    }

    /// Advances time. Returns all reads if none has completed for `timeout_ticks`.
    fn tick(&mut self, timeout_ticks: u32) -> VecDeque<(Index, u64)> {
        self.waiting_ticks = if self.reads.is_empty() { 0 } else { self.waiting_ticks + 1 };
        if self.waiting_ticks < timeout_ticks {
            return VecDeque::new();
        }
        self.waiting_ticks = 0;
        std::mem::take(&mut self.reads)
    }
}

impl Raft {
    /// Queues a read on the leader. The next [`Raft::ready`] starts its round unless one is in flight.
    pub(super) fn queue_read(&mut self, reader: Reader) -> Result<(), ProposeError> {
        let committed_own_term = self.committed_own_term();
        let (index, round, confirmed) = (self.commit, self.round + 1, self.confirmed_reads.count());
        let reads_max = self.config.reads_max;
        let repairing = self.is_repairing();
        let reads = &mut self.as_leader()?.reads;
        if reads.count() + confirmed >= reads_max || repairing {
            return Err(ProposeError::Busy);
        }
        if committed_own_term || mutant("read-before-own-commit") {
            reads.waiting.push_back(Read { reader, index, round });
        } else {
            reads.early.push(reader);
        }
        Ok(())
    }

    /// Whether an entry of this term is committed, which makes the commit index current (thesis §6.4).
    pub(super) fn committed_own_term(&self) -> bool {
        self.log.term_at(self.commit) == Some(self.hard_state.term)
    }

    /// Admits the early reads after the first commit of this term.
    pub(super) fn admit_reads(&mut self) {
        let (index, round) = (self.commit, self.round + 1);
        let State::Leader(leader) = &mut self.state else { return };
        let admitted = leader.reads.early.drain(..).map(|reader| Read { reader, index, round });
        leader.reads.waiting.extend(admitted);
    }

    /// Starts a round if a read needs one and there is no valid lease.
    pub(super) fn start_round_if_due(&mut self) {
        let State::Leader(leader) = &self.state else { return };
        let Some(oldest) = leader.reads.waiting.front().map(|read| read.round) else { return };
        if self.holds_lease() || mutant("read-without-quorum") {
            self.confirm_reads_upto(u64::MAX);
        } else if oldest > self.round {
            self.broadcast_heartbeat();
            self.confirm_reads();
        }
    }

    /// "The leader issues a new round of heartbeats and waits for their acknowledgments from a majority of
    /// the cluster" (thesis §6.4). We answer our own at once.
    pub(super) fn confirm_reads(&mut self) {
        let State::Leader(leader) = &mut self.state else { return };
        if leader.reads.waiting.is_empty() && self.config.lease_ticks.is_none() {
            return;
        }
        let (own, newest) = (self.config.id, self.round);
        let round = self.memberships.latest().reached(|node| match leader.followers.get(&node) {
            Some(follower) => follower.acked_round,
            None => {
                if node == own {
                    newest
                } else {
                    0
                }
            }
        });
        let acked = leader.followers.values().map(|follower| follower.acked_round);
        let round = if mutant("read-on-first-ack") { acked.max().unwrap_or(round) } else { round };
        leader.lease.confirmed(round);
        self.confirm_reads_upto(round);
    }

    /// Fails reads that are stuck because nothing is being applied or committed, as with a stalled or full
    /// disk, so that clients can try elsewhere.
    pub(super) fn tick_waiting_reads(&mut self) {
        let timeout_ticks = 2 * self.config.election_ticks + self.disk_allowance_ticks();
        for (_, token) in self.confirmed_reads.tick(timeout_ticks) {
            self.output.emit(Event::ReadFailed { token });
        }
        let State::Leader(leader) = &mut self.state else { return };
        for token in leader.reads.tick(timeout_ticks).into_iter().filter_map(Reader::token) {
            self.output.emit(Event::ReadFailed { token });
        }
    }

    fn confirm_reads_upto(&mut self, round: u64) {
        let (term, commit) = (self.hard_state.term, self.commit);
        let State::Leader(leader) = &mut self.state else { return };
        while let Some(read) = leader.reads.waiting.pop_front_if(|read| read.round <= round) {
            match read.reader {
                Reader::Local(token) => self.confirmed_reads.push(read.index, token),
                Reader::Member(to, number) => {
                    // Include the commit index, so that the follower need not wait for a heartbeat.
                    let commit = leader.followers.get(&to).map_or(0, |f| f.match_index.min(commit));
                    let reply = Message::ReadIndexReply { term, number, index: read.index, commit };
                    self.output.send_now(to, reply);
                }
            }
        }
    }
}
