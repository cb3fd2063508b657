//! The follower's side of log replication (§5.3): AppendEntries and heartbeats.
//!
//! The leader has every committed entry (Leader Completeness, Figure 3). Committed entries are therefore
//! never truncated, and a `previous` that was compacted away counts as a match.

use ordeal_client::wire::NodeId;
use ordeal_wal::mutant;

use super::snapshot::INDEX_MAX;
use super::{AppendResult, Entry, Index, LogId, Message, Payload, Raft, Term};

/// The smallest unit that the WAL writes.
const BLOCK_BYTES: usize = 4096;

impl Raft {
    /// AppendEntries RPC, receiver (Figure 2).
    pub(super) fn on_append_entries(
        &mut self,
        from: NodeId,
        term: Term,
        previous: LogId,
        entries: Vec<Entry>,
        leader_commit: Index,
    ) {
        let Some(upto) = last_of_request(term, previous, &entries) else { return };
        // "1. Reply false if term < currentTerm". The reply's term makes the old leader step down. With
        // pre-vote and CheckQuorum, this is the only way for a node with a higher term to rejoin (thesis
        // §9.6).
        let is_stale = term < self.hard_state.term;
        if is_stale && mutant("stale-leader-not-answered") {
            return;
        }
        if is_stale && !mutant("stale-leader-accepted") {
            return self.refuse_append(from, previous);
        }
        if !(is_stale || self.accept_leader(from, term)) || !self.agrees_with_committed(previous, &entries) {
            return;
        }
        if self.has_lost_state() {
            return; // acknowledge nothing until the snapshot is repaired (`repair`, rule 2)
        }
        // "2. Reply false if log doesn't contain an entry at prevLogIndex whose term matches prevLogTerm"
        let matches = self.log.holds(previous)
            || (mutant("previous-term-not-checked") && previous.index <= self.log.last().index);
        if previous.index > self.commit && !matches {
            return self.refuse_append(from, previous);
        }
        if !self.reserve_space(&entries) {
            return; // treated as lost: the leader will retransmit
        }
        let before = self.log.last();
        if mutant("delete-all-after-previous") && previous.index.max(self.commit) < before.index {
            self.truncate_from(previous.index.max(self.commit) + 1);
        }
        self.take_entries(entries);
        if self.disk_stalls() && self.log.last() == before {
            return; // a retransmission, whose reply is already waiting for the disk
        }
        // "5. If leaderCommit > commitIndex, set commitIndex = min(leaderCommit, index of last new entry)".
        // Entries after this request's last one may be from another leader.
        let verified = if mutant("commit-beyond-request") { self.log.last().index } else { upto };
        if mutant("commit-index-lowered") && leader_commit > self.commit {
            self.commit = leader_commit.min(verified);
        }
        self.commit_upto(leader_commit.min(verified));
        let upto = if mutant("match-from-followers-end") { self.log.last().index } else { upto };
        // Never acknowledge past a lost entry (`repair`, rule 2).
        let upto = self.log.first_lost().map_or(upto, |lost| upto.min(lost - 1));
        let result = AppendResult::Matched { upto };
        // Wait for the disk even if no entry was new: an earlier write may still be in progress.
        let reply = Message::AppendEntriesReply { term: self.hard_state.term, result };
        let is_duplicate = self.log.last() == before;
        if mutant("append-not-awaited") || (mutant("duplicate-append-not-awaited") && is_duplicate) {
            return self.output.send_now(from, reply);
        }
        self.output.send_after_persist(from, reply);
    }

    /// Steps 3 and 4: "If an existing entry conflicts with a new one (same index but different terms), delete
    /// the existing entry and all that follow it. Append any new entries not already in the log". Truncates
    /// only at a conflict, because a delayed request must not shorten the log.
    fn take_entries(&mut self, entries: Vec<Entry>) {
        let mut lost = Vec::new();
        for entry in entries {
            if self.log.is_lost(entry.id) {
                lost.push(entry);
                continue;
            }
            if !self.is_missing(&entry)
                || (mutant("conflict-not-truncated") && entry.id.index <= self.log.last().index)
            {
                continue;
            }
            if entry.id.index <= self.log.last().index {
                self.truncate_from(entry.id.index);
            }
            self.memberships.append(&entry);
            self.log.append(entry);
        }
        self.refill(lost);
    }

    fn is_missing(&self, entry: &Entry) -> bool {
        entry.id.index > self.commit && !self.log.holds(entry.id)
    }

    /// Limits further commands to `bytes` because the disk is nearly full. Each append counts as at least one
    /// block. Appends over the limit and snapshots are dropped without a reply. A new leader's no-op is still
    /// accepted, because reads wait for it.
    pub fn refuse_entries_beyond(&mut self, bytes: usize) {
        self.available_bytes = Some(bytes);
    }

    /// Whether [`Raft::refuse_entries_beyond`] is in effect.
    #[must_use]
    pub fn refuses_entries(&self) -> bool {
        self.available_bytes.is_some()
    }

    /// Lifts the limit set by [`Raft::refuse_entries_beyond`].
    pub fn accept_entries(&mut self) {
        self.available_bytes = None;
    }

    /// Reserves disk space for the new or repaired commands in `entries`. Returns false if they do not fit.
    pub(super) fn reserve_space(&mut self, entries: &[Entry]) -> bool {
        let Some(available_bytes) = self.available_bytes else { return true };
        let commands = entries.iter().filter(|entry| matches!(entry.payload, Payload::Command(_)));
        let missing = commands.filter(|entry| self.is_missing(entry) || self.log.is_lost(entry.id));
        let needed: usize = missing.map(|entry| entry.payload.len().max(1)).sum();
        let left = available_bytes.checked_sub(needed.next_multiple_of(BLOCK_BYTES));
        self.available_bytes = Some(left.unwrap_or(available_bytes));
        left.is_some()
    }

    pub(super) fn truncate_from(&mut self, index: Index) {
        assert!(index > self.commit, "entry {index} is committed, up to {}", self.commit);
        self.log.truncate_from(index);
        self.memberships.truncate_from(index);
        self.durability.truncated_from(index);
    }

    /// Whether the request is consistent with our committed entries, as it always is in a healthy group.
    fn agrees_with_committed(&self, previous: LogId, entries: &[Entry]) -> bool {
        let ids = std::iter::once(previous).chain(entries.iter().map(|entry| entry.id));
        ids.take_while(|id| id.index <= self.commit)
            .all(|id| id.index < self.log.base().index || self.log.holds(id))
    }

    fn refuse_append(&mut self, to: NodeId, previous: LogId) {
        // The leader has all committed entries, so the hint never needs to precede the base.
        let upto = previous.index.min(self.log.last().index);
        let hint = self.log.last_not_above(upto, previous.term).unwrap_or(self.log.base());
        let result = AppendResult::Conflict { previous: previous.index, hint };
        self.output.send_now(to, Message::AppendEntriesReply { term: self.hard_state.term, result });
    }

    /// Handles a heartbeat. The leader has already capped `commit` at our match index.
    pub(super) fn on_heartbeat(
        &mut self,
        from: NodeId,
        term: Term,
        commit: Index,
        round: u64,
        quiesce: bool,
    ) {
        if term < self.hard_state.term {
            if mutant("stale-leader-not-answered") {
                return;
            }
            // Round 0 reports our term without confirming any read.
            let term = self.hard_state.term;
            let reply = Message::HeartbeatReply { term, round: 0, rest: false, promise: 0 };
            return self.output.send_now(from, reply);
        }
        if !self.accept_leader(from, term) {
            return;
        }
        self.commit_upto(commit.min(self.log.last().index));
        let quiesce = quiesce && self.agrees_to_quiesce();
        let promise = self.promise_ticks();
        self.send_in_term(from, Message::HeartbeatReply { term, round, rest: quiesce, promise });
    }

    /// Sends a message that depends only on the current term, as soon as that term is durable. Drops it if it
    /// would have to wait for a stalled disk.
    fn send_in_term(&mut self, to: NodeId, message: Message) {
        if self.durability.holds_term(self.hard_state.term) {
            self.output.send_now(to, message);
        } else if !self.disk_stalls() {
            self.output.send_after_persist(to, message);
        }
    }
}

/// Returns the last index that a request covers, or `None` if the request is malformed: a gap, an index out
/// of range, a term that decreases or exceeds the sender's, or an invalid membership.
fn last_of_request(term: Term, previous: LogId, entries: &[Entry]) -> Option<Index> {
    let mut last = previous;
    if last.index > INDEX_MAX || last.term > term || (last.index == 0) != (last.term == 0) {
        return None;
    }
    for entry in entries {
        let follows = entry.id.index == last.index + 1 && entry.id.term >= last.term.max(1);
        let is_invalid = matches!(&entry.payload, Payload::Membership(membership) if !membership.is_sound());
        if !follows || is_invalid || entry.id.term > term || entry.id.index > INDEX_MAX {
            return None;
        }
        last = entry.id;
    }
    Some(last.index)
}
