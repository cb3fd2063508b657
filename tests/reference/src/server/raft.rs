//! Leader election and log replication, as in sections 5.2 to 5.4 of the Raft paper, and the defects that break them.
//!
//! A position in the log is a length: `commit` entries are committed. Messages wait in an outbox, which `flush` hands out
//! only after it has made the state durable.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::sync::Arc;

use reference::record::NodeId;
use reference::{Defect, Quirk};
use serde::{Deserialize, Serialize};

use crate::operation::Command;
use crate::storage::{Entry, Storage};
use crate::witness::Witness;

/// The shortest election timeout. The longest is twice that.
const ELECTION_TICKS: u64 = 4;
/// A leader that has not heard from a majority for this long steps down.
const QUORUM_TICKS: u64 = 8;
const RESIGN_TICKS: u64 = 20;
const SLOW_FAILOVER_TICKS: u64 = 60;
/// Keeps a message within a few packets.
const BATCH_ENTRIES_MAX: usize = 32;
/// After this many elections in a row, a node is probably cut off.
const HOPELESS_ELECTIONS: u32 = 2;

#[derive(Serialize, Deserialize)]
pub struct Envelope {
    pub to: NodeId,
    from: NodeId,
    term: u64,
    message: Message,
}

#[derive(Serialize, Deserialize)]
enum Message {
    RequestVote {
        last_term: u64,
        length: usize,
    },
    Vote,
    Append(Append),
    /// The follower's log matches the leader's up to this length.
    Accept(usize),
    /// The leader should try again from this length.
    Reject(usize),
    /// A follower passes on a client's request.
    Propose(Command),
}

#[derive(Serialize, Deserialize)]
struct Append {
    /// The number of entries before these, and the term of the last one.
    start: usize,
    start_term: u64,
    entries: Vec<Entry>,
    commit: usize,
}

pub struct Raft {
    id: NodeId,
    peers: Vec<NodeId>,
    witness: Arc<Witness>,
    storage: Storage,
    role: Role,
    leader: Option<NodeId>,
    commit: usize,
    election_ticks_left: u64,
    /// The elections that it has started since it last had a leader, if it has had one.
    failed_elections: Option<u32>,
    has_resigned: bool,
    /// The time for which a quirk still keeps it out of elections, once it has lost a leader.
    hesitation_ticks: u64,
    has_given_up: bool,
    has_rolled_back: bool,
    outbox: Vec<Envelope>,
}

enum Role {
    Follower,
    Candidate { votes: BTreeSet<NodeId> },
    Leader { followers: BTreeMap<NodeId, Progress>, quorum: usize, age_ticks: u64 },
}

/// What a leader knows of a follower.
#[derive(Default)]
struct Progress {
    sent: usize,
    matched: usize,
    sent_commit: usize,
    needs_heartbeat: bool,
    silent_ticks: u64,
}

impl Raft {
    pub fn new(id: NodeId, nodes: usize, storage: Storage, witness: Arc<Witness>) -> Raft {
        let hesitation_ticks = if witness.has_quirk(Quirk::SlowFailover) { SLOW_FAILOVER_TICKS } else { 0 };
        let mut raft = Raft {
            id,
            peers: (1..=nodes).map(NodeId).filter(|node| *node != id).collect(),
            witness,
            storage,
            role: Role::Follower,
            leader: None,
            commit: 0,
            election_ticks_left: 0,
            failed_elections: None,
            has_resigned: false,
            hesitation_ticks,
            has_given_up: false,
            has_rolled_back: false,
            outbox: Vec::new(),
        };
        raft.reset_election_timer();
        raft
    }

    pub fn storage(&self) -> &Storage {
        &self.storage
    }

    pub fn commit(&self) -> usize {
        self.commit
    }

    pub fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader { .. })
    }

    /// Whether it leads, but has not heard from a quorum for long.
    pub fn has_lost_quorum(&self) -> bool {
        let Role::Leader { followers, quorum, .. } = &self.role else { return false };
        1 + followers.values().filter(|follower| follower.silent_ticks < QUORUM_TICKS).count() < *quorum
    }

    /// Whether it has had a leader, and now has none.
    pub fn has_lost_leader(&self) -> bool {
        self.leader.is_none() && self.failed_elections.is_some()
    }

    /// Whether a defect has made it ignore its peers.
    pub fn has_given_up(&self) -> bool {
        self.has_given_up
    }

    /// Returns whether a defect has replaced committed entries since the last call.
    pub fn take_rollback(&mut self) -> bool {
        std::mem::take(&mut self.has_rolled_back)
    }

    /// Tries to get a command into the log. It may get there once for each call, or never.
    pub fn propose(&mut self, command: Command) {
        if self.is_leader() {
            self.storage.append(Entry { term: self.storage.term(), command: Some(command) });
        } else if let Some(leader) = self.leader {
            self.send(leader, Message::Propose(command));
        }
    }

    pub fn tick(&mut self) {
        let Role::Leader { followers, age_ticks, .. } = &mut self.role else {
            self.election_ticks_left = self.election_ticks_left.saturating_sub(1);
            if self.election_ticks_left == 0 && self.failed_elections.is_some() && self.hesitation_ticks > 0 {
                self.hesitation_ticks -= 1;
            } else if self.election_ticks_left == 0 && !self.has_given_up {
                self.campaign();
            }
            return;
        };
        *age_ticks += 1;
        for follower in followers.values_mut() {
            follower.needs_heartbeat = true;
            follower.silent_ticks += 1;
        }
        if *age_ticks >= RESIGN_TICKS && !self.has_resigned && self.witness.has_quirk(Quirk::LeaderResigns) {
            self.has_resigned = true;
            self.step_down();
        } else if self.has_lost_quorum() && !self.witness.has(Defect::DeposedLeaderReads) {
            self.step_down();
        }
    }

    pub fn receive(&mut self, Envelope { from, term, message, .. }: Envelope) {
        if self.has_given_up {
            return;
        }
        if term > self.storage.term() {
            self.storage.set_vote(term, None);
            self.step_down();
        }
        if term < self.storage.term() {
            // The term of the reply deposes an old leader.
            if let Message::Append(append) = message {
                self.send(from, Message::Reject(append.start));
            }
            return;
        }
        match message {
            Message::RequestVote { last_term, length } => self.consider_vote(from, last_term, length),
            Message::Vote => self.count_vote(from),
            Message::Append(append) => self.append(from, append),
            Message::Accept(length) => {
                if let Some(follower) = self.hear_from(from) {
                    follower.matched = follower.matched.max(length);
                }
            }
            Message::Reject(length) => {
                if let Some(follower) = self.hear_from(from) {
                    follower.sent = follower.sent.min(length);
                    follower.needs_heartbeat = true;
                }
            }
            Message::Propose(command) if self.is_leader() => self.propose(command),
            Message::Propose(_) => {}
        }
    }

    /// Saves the state, and returns the messages that may then be sent.
    pub fn flush(&mut self) -> io::Result<Vec<Envelope>> {
        self.storage.save(self.is_leader())?;
        self.advance_commit();
        self.replicate();
        Ok(std::mem::take(&mut self.outbox))
    }

    fn campaign(&mut self) {
        let is_hopeless = self.failed_elections.is_some_and(|count| count >= HOPELESS_ELECTIONS);
        self.leader = None;
        if is_hopeless && self.witness.strikes(Defect::NeverRejoins) {
            self.has_given_up = true;
            return;
        }
        if let Some(count) = &mut self.failed_elections {
            *count += 1;
        }
        self.storage.set_vote(self.storage.term() + 1, Some(self.id));
        eprintln!("INFO starting an election in term {}", self.storage.term());
        if is_hopeless && self.witness.strikes(Defect::SplitsBrain) {
            return self.lead(1);
        }
        self.role = Role::Candidate { votes: BTreeSet::new() };
        self.reset_election_timer();
        let length = self.storage.entries().len();
        for peer in self.peers.clone() {
            self.send(peer, Message::RequestVote { last_term: self.term_at(length), length });
        }
        self.count_vote(self.id);
    }

    fn consider_vote(&mut self, candidate: NodeId, last_term: u64, length: usize) {
        if self.storage.vote().is_some_and(|vote| vote != candidate) {
            return;
        }
        let own_length = self.storage.entries().len();
        let is_up_to_date = (last_term, length) >= (self.term_at(own_length), own_length);
        if is_up_to_date || self.witness.strikes(Defect::VotesForStaleLog) {
            self.storage.set_vote(self.storage.term(), Some(candidate));
            self.reset_election_timer();
            self.send(candidate, Message::Vote);
        }
    }

    fn count_vote(&mut self, voter: NodeId) {
        let Role::Candidate { votes } = &mut self.role else { return };
        votes.insert(voter);
        let nodes = self.peers.len() + 1;
        let majority = nodes / 2 + 1;
        if votes.len() < majority {
            return;
        }
        let lacks_votes = votes.len() < nodes && self.failed_elections.is_some();
        if !(lacks_votes && self.witness.strikes(Defect::NeedsAllVotes)) {
            self.lead(majority);
        }
    }

    fn lead(&mut self, quorum: usize) {
        eprintln!("INFO leading in term {}", self.storage.term());
        let sent = self.storage.entries().len();
        let followers =
            self.peers.iter().map(|peer| (*peer, Progress { sent, ..Progress::default() })).collect();
        self.role = Role::Leader { followers, quorum, age_ticks: 0 };
        self.leader = Some(self.id);
        self.failed_elections = Some(0);
        // The entries of earlier terms are committed along with this one.
        self.storage.append(Entry { term: self.storage.term(), command: None });
    }

    fn step_down(&mut self) {
        if self.is_leader() {
            eprintln!("INFO stepping down in term {}", self.storage.term());
            self.reset_election_timer();
        }
        self.role = Role::Follower;
        self.leader = None;
    }

    fn append(&mut self, leader: NodeId, Append { start, start_term, entries, commit }: Append) {
        if self.leader != Some(leader) {
            self.step_down();
            self.leader = Some(leader);
            eprintln!("INFO following node {} in term {}", leader.0, self.storage.term());
        }
        self.failed_elections = Some(0);
        self.reset_election_timer();

        let length = self.storage.entries().len();
        if start > length {
            return self.send(leader, Message::Reject(length));
        }
        let own_term = self.term_at(start);
        if own_term != start_term {
            // Skips the whole term that is in conflict.
            let before_term = self.storage.entries()[..start].partition_point(|entry| entry.term < own_term);
            return self.send(leader, Message::Reject(before_term));
        }

        let end = start + entries.len();
        for (position, entry) in (start..).zip(entries) {
            match self.storage.entries().get(position) {
                Some(own) if own.term == entry.term => continue,
                Some(_) => self.truncate(position),
                None => {}
            }
            self.storage.append(entry);
        }
        self.commit = self.commit.max(commit.min(end));
        self.send(leader, Message::Accept(end));
    }

    fn truncate(&mut self, length: usize) {
        if length < self.commit {
            assert!(self.witness.has_defects(), "a committed entry was replaced");
            self.witness.strikes(Defect::CommitsAlone);
            self.commit = length;
            self.has_rolled_back = true;
        }
        self.storage.truncate(length);
    }

    fn hear_from(&mut self, node: NodeId) -> Option<&mut Progress> {
        let Role::Leader { followers, .. } = &mut self.role else { return None };
        let follower = followers.get_mut(&node)?;
        follower.silent_ticks = 0;
        Some(follower)
    }

    fn advance_commit(&mut self) {
        let Role::Leader { followers, quorum, .. } = &self.role else { return };
        let quorum = if self.witness.has(Defect::CommitsAlone) { 1 } else { *quorum };
        let own_length = self.storage.entries().len();
        let mut lengths = Vec::from_iter(followers.values().map(|follower| follower.matched.min(own_length)));
        lengths.push(own_length);
        lengths.sort_unstable();
        let replicated = lengths[lengths.len() - quorum];
        if self.term_at(replicated) == self.storage.term() {
            self.commit = self.commit.max(replicated);
        }
    }

    fn replicate(&mut self) {
        let Role::Leader { followers, .. } = &mut self.role else { return };
        let log = self.storage.entries();
        let mut appends = Vec::new();
        for (node, follower) in followers {
            let start = follower.sent;
            if start == log.len() && follower.sent_commit == self.commit && !follower.needs_heartbeat {
                continue;
            }
            // If this batch is lost, the follower rejects the next one.
            follower.sent = log.len().min(start + BATCH_ENTRIES_MAX);
            follower.sent_commit = self.commit;
            follower.needs_heartbeat = false;
            let entries = log[start..follower.sent].to_vec();
            appends.push((
                *node,
                Append { start, start_term: last_term(&log[..start]), entries, commit: self.commit },
            ));
        }
        for (node, append) in appends {
            self.send(node, Message::Append(append));
        }
    }

    fn term_at(&self, length: usize) -> u64 {
        last_term(&self.storage.entries()[..length])
    }

    fn reset_election_timer(&mut self) {
        let factor = if self.witness.has_quirk(Quirk::SlowElections) { 2 } else { 1 };
        let jitter = RandomState::new().hash_one(self.id.0) % (ELECTION_TICKS + 1);
        self.election_ticks_left = factor * (ELECTION_TICKS + jitter);
    }

    fn send(&mut self, to: NodeId, message: Message) {
        self.outbox.push(Envelope { to, from: self.id, term: self.storage.term(), message });
    }
}

fn last_term(entries: &[Entry]) -> u64 {
    entries.last().map_or(0, |entry| entry.term)
}
