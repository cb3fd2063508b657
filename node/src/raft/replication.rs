//! The leader's side of log replication (§5.3).
//!
//! Sending is level-triggered: every [`Raft::ready`] fills each follower's window. Proposals that arrive
//! together are batched, and none waits for a batch to fill.

use ordeal_client::wire::NodeId;
use ordeal_wal::mutant;

use super::progress::Mode;
use super::snapshot::STUCK_TIMEOUTS;
use super::{AppendResult, Entry, LogId, Message, Payload, Raft, Snapshot, State, Term};

impl Raft {
    /// Sends heartbeats and runs CheckQuorum: "a leader steps down if an election timeout elapses without a
    /// successful round of heartbeats to a majority of its cluster" (thesis §6.2). A leader with a stalled
    /// disk also steps down if others can do better, since its heartbeats would prevent their election.
    pub(super) fn tick_leader(&mut self) {
        self.tick_transfer();
        self.tick_repairing();
        let (own, timeout_ticks) = (self.config.id, self.config.election_ticks);
        let State::Leader(leader) = &mut self.state else { return };
        // Use the driver's tick count, so that all of a node's groups send heartbeats together.
        let heartbeat_due =
            (self.config.ticks_before + self.now).is_multiple_of(u64::from(self.config.heartbeat_ticks));
        let last = self.log.last().index;
        leader.followers.values_mut().for_each(|follower| follower.tick(last));
        let followers = &leader.followers;
        let has_quorum = self.memberships.latest().has_majority(|node| {
            node == own || followers.get(&node).is_some_and(|follower| follower.silent_ticks < timeout_ticks)
        });
        if !has_quorum && !mutant("leader-stays-without-quorum") {
            return self.become_follower(self.hard_state.term, None);
        }
        if self.should_give_way() {
            return self.step_down_stalled();
        }
        self.tick_quiesce();
        if heartbeat_due && !self.is_quiesced() {
            self.broadcast_heartbeat();
            self.confirm_reads(); // a sole voter confirms its own round
        }
    }

    /// "If command received from client: append entry to local log" (Figure 2, Leaders).
    pub(super) fn append_as_leader(&mut self, payload: Payload) -> LogId {
        self.wake();
        let id = LogId::new(self.log.last().index + 1, self.hard_state.term);
        let entry = Entry { id, payload };
        self.memberships.append(&entry);
        self.log.append(entry);
        id
    }

    /// "If last log index ≥ nextIndex for a follower: send AppendEntries RPC with log entries starting at
    /// nextIndex" (Figure 2, Leaders), as many as its window holds.
    pub(super) fn replicate(&mut self) {
        let State::Leader(leader) = &mut self.state else { return };
        let last = self.log.last().index;
        leader.needs_state = None;
        for (&to, follower) in &mut leader.followers {
            while follower.next_index <= last {
                let Some(capacity_bytes) = follower.available_bytes(&self.config) else { break };
                let previous = follower.next_index - 1;
                let lost = follower.state_lost;
                let Some(term) = self.log.term_at(previous).filter(|_| lost == 0) else {
                    assert!(
                        lost > 0 || self.snapshot.is_some(),
                        "compacted entries are covered by a durable snapshot"
                    );
                    let reaches =
                        |snapshot: &&Snapshot| snapshot.data.is_some() && snapshot.last.index >= lost;
                    let Some(snapshot) = self.snapshot.as_ref().filter(reaches).cloned() else {
                        leader.needs_state = leader.needs_state.max((self.applied >= lost).then_some(lost));
                        break;
                    };
                    let part =
                        follower.begin_transfer(snapshot, self.hard_state.term, self.config.chunk_bytes);
                    self.output.send_now(to, part);
                    break;
                };
                let entries = self.log.slice(follower.next_index, last, capacity_bytes);
                if entries.is_empty() {
                    break; // it is lost here as well
                }
                let upto = previous + entries.len() as u64;
                follower.sent(upto, self.log.bytes_after(previous) - self.log.bytes_after(upto));
                let message = Message::AppendEntries {
                    term: self.hard_state.term,
                    previous: LogId::new(previous, term),
                    entries,
                    commit: self.commit,
                };
                if mutant("control-sync-before-send") {
                    self.output.send_after_persist(to, message);
                    continue;
                }
                self.output.send_now(to, message);
            }
        }
    }

    /// Handles the reply to an append.
    pub(super) fn on_append_entries_reply(&mut self, from: NodeId, term: Term, result: AppendResult) {
        if !self.accept_follower(from, term) {
            return;
        }
        let State::Leader(leader) = &mut self.state else { return };
        let Some(follower) = leader.followers.get_mut(&from) else { return };
        match result {
            AppendResult::Matched { upto } => {
                let upto = if mutant("match-from-leaders-end") { self.log.last().index } else { upto };
                // Ignore a match beyond the end of our log.
                if upto <= self.log.last().index && follower.matched(upto, self.log.first()) {
                    self.commit_by_counting();
                }
            }
            AppendResult::Conflict { previous, hint } => {
                if hint.index < previous.saturating_add(1) && follower.is_current_conflict(previous) {
                    if previous == follower.match_index {
                        // The follower has lost acknowledged entries, or this reply is stale. In the second
                        // case the next probe restores the match.
                        follower.match_index = 0;
                    }
                    // Skip all of our entries of terms that the follower cannot have there (end of §5.3, both
                    // ways).
                    let upto = self.log.last_not_above(hint.index, hint.term);
                    follower.probe(upto.map_or(self.log.base().index, |id| id.index + 1));
                }
            }
        }
    }

    /// Checks the sender and term of a reply, stepping down on a member's higher term. Returns whether the
    /// reply should be processed.
    pub(super) fn accept_follower(&mut self, from: NodeId, term: Term) -> bool {
        if !self.membership().addresses().contains_key(&from) {
            return false;
        }
        if term > self.hard_state.term {
            self.become_follower(term, None);
            return false;
        }
        if term < self.hard_state.term && !mutant("stale-append-reply") {
            return false;
        }
        let State::Leader(leader) = &mut self.state else { return false };
        let Some(follower) = leader.followers.get_mut(&from) else { return false };
        follower.record_message();
        follower.has_replied = true;
        true
    }

    /// "send initial empty AppendEntries RPCs (heartbeat) to each server; repeat during idle periods" (Figure
    /// 2), each broadcast with a number of its own. Never a commit index beyond what the follower is known to
    /// hold.
    pub(super) fn broadcast_heartbeat(&mut self) {
        let quiesce = self.proposes_quiesce(self.round + 1);
        let State::Leader(leader) = &mut self.state else { return };
        self.round += 1;
        leader.lease.sent(self.round, self.now, self.config.lease_ticks.unwrap_or(0));
        for (&to, follower) in &leader.followers {
            let matched =
                if mutant("heartbeat-commit-unbounded") { self.commit } else { follower.match_index };
            let commit = self.commit.min(matched);
            let message =
                Message::Heartbeat { term: self.hard_state.term, commit, round: self.round, rest: quiesce };
            self.output.send_now(to, message);
        }
    }

    /// Announces a new commit index in an extra heartbeat, if configured.
    pub(super) fn announce_commit(&mut self) {
        let State::Leader(leader) = &mut self.state else { return };
        if (self.config.announces_commits || mutant("control-eager-commit-notice"))
            && leader.announced_commit < self.commit
        {
            leader.announced_commit = self.commit;
            self.broadcast_heartbeat();
        }
    }

    /// Retransmits whatever is in flight to a follower.
    pub(super) fn resend(&mut self, to: NodeId) {
        let (newest, timeout_ticks) = (self.snapshot_index(), STUCK_TIMEOUTS * self.config.election_ticks);
        let State::Leader(leader) = &mut self.state else { return };
        let Some(follower) = leader.followers.get_mut(&to).filter(|follower| follower.awaits_reply()) else {
            return;
        };
        follower.stalled_ticks = 0;
        match &follower.mode {
            Mode::Probe { .. } => follower.probe(follower.next_index),
            Mode::Replicate { .. } if mutant("inflight-window-never-freed") => {}
            Mode::Replicate { .. } => follower.probe(follower.match_index + 1),
            // The follower may lack the memory for this snapshot, and a newer one may be smaller.
            Mode::Snapshot(transfer)
                if follower.stuck_ticks >= timeout_ticks && transfer.snapshot.last.index < newest =>
            {
                follower.probe(follower.next_index);
            }
            Mode::Snapshot(transfer) => {
                let part = transfer.part(self.hard_state.term, self.config.chunk_bytes);
                self.output.send_now(to, part);
            }
        }
    }

    /// Handles a heartbeat reply. The follower is alive, so long-unanswered appends were lost and are resent.
    pub(super) fn on_heartbeat_reply(
        &mut self,
        from: NodeId,
        term: Term,
        round: u64,
        quiesce: bool,
        promise: u32,
    ) {
        if !self.accept_follower(from, term) || round > self.round {
            return;
        }
        let timeout_ticks = self.config.election_ticks + self.disk_allowance_ticks();
        let State::Leader(leader) = &mut self.state else { return };
        let Some(follower) = leader.followers.get_mut(&from) else { return };
        let round = if mutant("read-confirmed-by-old-reply") { self.round } else { round };
        if round >= follower.acked_round {
            (follower.acked_round, follower.promise_ticks) = (round, promise);
        }
        if follower.stalled_ticks >= timeout_ticks {
            self.resend(from);
        }
        self.confirm_reads();
        self.on_quiesce_reply(from, round, quiesce);
    }
}
