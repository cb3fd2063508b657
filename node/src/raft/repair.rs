//! Repairs corrupt entries and snapshots from other replicas (CTRL; Alagappan et al., "Protocol-Aware
//! Recovery for Consensus-Based Storage", FAST '18).
//!
//! A *lost* entry has a known index and term but no payload. Truncating it could lose an acknowledged write.
//! By log matching (§5.3), the id determines the payload, so an intact copy from any replica is correct.
//!
//! At every heartbeat interval the replica sends `Fetch` to all peers. An intact leader rewinds its progress
//! and resends entries or a snapshot. Any other peer replies `Fetched`, listing each entry as present or
//! absent and omitting those that it has lost or compacted. A repaired entry counts once it is durable.
//!
//! # Rules
//!
//! 1. A lost entry still counts when logs are compared, for elections (§5.4.1) and for matching (§5.3).
//! 2. It is not acknowledged, sent or applied, and no later entry is acknowledged or applied. The leader may
//!    keep an older, higher match index until the `Fetch` arrives; rule 6 makes that safe.
//! 3. An append refills it, a conflict truncates it, and a snapshot covers it. Entries after that snapshot
//!    are kept, because they may have been acknowledged.
//! 4. A replica with lost entries campaigns two election timeouts late, and ignores `TimeoutNow`.
//! 5. It does not campaign while a lost entry after its latest known configuration may be a configuration,
//!    because it could win with an obsolete quorum. A peer that has compacted the entry supplies its
//!    snapshot's configuration.
//! 6. A leader discards a lost entry only if a majority of voters (of both halves, if joint), excluding
//!    itself, report it absent **in the leader's term**.
//!
//! Rule 6 is safe because an entry commits when a majority acknowledges it to one leader. A voter that
//! reports it absent in our term has not acknowledged it in an earlier term and no longer can, and every
//! majority includes such a voter. A report from an older term would not do: that voter could still
//! acknowledge the entry to a leader that counts our acknowledgement from before the corruption. Members
//! added by a later configuration need not be counted, since committing that configuration would have
//! committed the entry.
//!
//! # A corrupt snapshot
//!
//! The WAL still has the snapshot's last id, so the replica can vote. It does not campaign (rule 5),
//! acknowledge or apply (rule 2). It reports the id to the leader, which thereby learns that the entry is
//! committed and sends a snapshot that covers it.
//!
//! # A leader with lost entries
//!
//! A lost entry that was never replicated could keep all shorter logs from winning forever, so its holder may
//! become leader to resolve it. That leader appends nothing and refuses proposals and reads until one of
//! these happens:
//!
//! * All entries are repaired: it appends its no-op and leads normally.
//! * Rule 6 applies: it steps down and truncates.
//! * Another voter acknowledges the whole log: it transfers leadership to that voter.
//! * Nothing is repaired for two election timeouts: it steps down.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ordeal_client::wire::NodeId;

use super::log::weight;
use super::transfer::Transfer;
use super::{Config, Entry, Index, Leader, LogId, Lost, Membership, Message, Payload, Raft, State, Term};

/// Maximum ids per request. The next request follows as soon as a reply repairs something.
pub(super) const FETCH_MAX: usize = 256;

/// Repair state beyond the log's own record of lost entries.
#[derive(Debug, Clone, Default)]
pub(super) struct Repair {
    /// Ticks since the last `Fetch` broadcast.
    since_fetch_ticks: u32,
    /// Indexes of lost entries that may be configurations. Some may since have been repaired or truncated.
    possible_memberships: BTreeSet<Index>,
    /// The last entry of a snapshot that is damaged.
    state: Option<LogId>,
}

/// State of a leader that has lost entries.
#[derive(Debug, Clone, Default)]
pub(super) struct Repairing {
    /// Ticks since the last repair.
    idle_ticks: u32,
    /// The peers that reported each entry absent in our term.
    absent: BTreeMap<Index, BTreeSet<NodeId>>,
}

impl Repair {
    pub(super) fn of(lost: &[Lost], state: Option<LogId>) -> Repair {
        let possible_memberships =
            lost.iter().filter(|lost| lost.may_be_membership).map(|lost| lost.id.index);
        Repair { since_fetch_ticks: 0, possible_memberships: possible_memberships.collect(), state }
    }
}

impl Raft {
    /// Whether any entry or the snapshot is lost.
    pub(super) fn has_lost_entries(&self) -> bool {
        self.log.first_lost().is_some() || self.has_lost_state()
    }

    /// Whether the snapshot is corrupt.
    pub(super) fn has_lost_state(&self) -> bool {
        self.repair.state.is_some()
    }

    /// The last entry of that snapshot.
    pub(super) fn state_lost(&self) -> Option<LogId> {
        self.repair.state
    }

    /// Records that the leader has replaced the corrupt snapshot.
    pub(super) fn mark_state_repaired(&mut self) {
        self.repair.state = None;
    }

    /// Whether this is a leader that still has lost entries.
    pub(super) fn is_repairing(&self) -> bool {
        matches!(&self.state, State::Leader(leader) if leader.repairing.is_some())
    }

    /// Whether the latest configuration of the log is known (rule 5).
    pub(super) fn knows_membership(&self) -> bool {
        let behind = self.repair.possible_memberships.range(self.memberships.latest_index() + 1..);
        !self.has_lost_state() && !behind.into_iter().any(|&index| self.log.is_lost_at(index))
    }

    /// Broadcasts `Fetch` every heartbeat interval, or every election timeout while the disk is full.
    pub(super) fn tick_repair(&mut self) {
        if !self.has_lost_entries() {
            return;
        }
        let Config { heartbeat_ticks, election_ticks, .. } = self.config;
        let pause_ticks = if self.refuses_entries() { election_ticks } else { heartbeat_ticks };
        self.repair.since_fetch_ticks += 1;
        if self.repair.since_fetch_ticks >= pause_ticks {
            self.repair.since_fetch_ticks = 0;
            // The leader may have been added by a lost configuration entry.
            let peers: BTreeSet<NodeId> = self.membership().members().chain(self.leader).collect();
            peers.into_iter().for_each(|node| self.send_fetch(node));
        }
    }

    /// Asks `to` for the first lost entries, if there are any.
    pub(super) fn send_fetch(&mut self, to: NodeId) {
        if self.has_lost_entries() && to != self.config.id {
            let ids = self.log.lost().take(FETCH_MAX).collect();
            let (term, state) = (self.hard_state.term, self.repair.state);
            self.output.send_now(to, Message::Fetch { term, ids, state });
        }
    }

    /// Handles `Fetch`. An intact leader rewinds the sender's progress. Any other replica replies once its
    /// log and term are durable (rule 6).
    pub(super) fn on_fetch(&mut self, from: NodeId, term: Term, ids: &[LogId], state: Option<LogId>) {
        let lowest = ids.iter().chain(&state).map(|id| id.index).min().unwrap_or(0);
        if lowest == 0 || ids.len() > FETCH_MAX {
            return;
        }
        if let Some(last) = state.filter(|&last| self.log.holds(last) && !self.is_repairing()) {
            self.commit_upto(last.index); // what a snapshot held was committed
        }
        match &mut self.state {
            State::Leader(leader) if leader.repairing.is_none() => {
                if let Some(follower) =
                    leader.followers.get_mut(&from).filter(|_| term == self.hard_state.term)
                {
                    match state {
                        Some(last) => follower.lost_state(last.index),
                        None => follower.lost_from(lowest),
                    }
                }
            }
            State::Leader(_) | State::Follower | State::PreCandidate(_) | State::Candidate(_) => {
                self.reply_to_fetch(from, ids);
            }
        }
    }

    fn reply_to_fetch(&mut self, to: NodeId, ids: &[LogId]) {
        let (mut entries, mut absent, mut bytes) = (Vec::new(), Vec::new(), 0);
        // Compacted entries were committed and lost ones may have been, so neither kind is reported absent.
        for &id in ids.iter().filter(|id| id.index > self.log.base().index) {
            if !self.log.holds(id) {
                absent.push(id);
            } else if let Some(entry) = self.log.entry(id.index) {
                bytes += weight(&entry);
                if entries.is_empty() || bytes <= self.config.append_bytes_max {
                    entries.push(entry);
                }
            }
        }
        let is_compacted = ids.iter().any(|id| id.index <= self.log.base().index);
        let snapshot = self.snapshot.as_ref().filter(|_| is_compacted);
        let covered = snapshot.map(|snapshot| (snapshot.last, Arc::clone(&snapshot.membership)));
        if !entries.is_empty() || !absent.is_empty() || covered.is_some() {
            let term = self.hard_state.term;
            self.output.send_after_persist(to, Message::Fetched { term, entries, absent, covered });
        }
    }

    /// Handles the reply to a `Fetch`.
    pub(super) fn on_fetched(
        &mut self,
        from: NodeId,
        term: Term,
        mut entries: Vec<Entry>,
        absent: &[LogId],
        covered: Option<(LogId, Arc<Membership>)>,
    ) {
        entries.retain(|entry| self.log.is_lost(entry.id));
        // A write that does not fit would block later ones, including other groups' votes. Dropped entries
        // are fetched again.
        let entries = if self.reserve_space(&entries) { entries } else { Vec::new() };
        if self.refill(entries) && absent.is_empty() {
            self.send_fetch(from);
        }
        if let Some((last, membership)) = covered
            && membership.is_sound()
            && self.log.holds(last)
            && !self.is_repairing()
            && self.has_lost_entries()
        {
            self.commit_upto(last.index);
            self.memberships.learn(last.index, membership);
        }
        self.count_absent(from, term, absent);
    }

    /// Restores those of `entries` that are lost here. Returns whether there were any.
    pub(super) fn refill(&mut self, entries: Vec<Entry>) -> bool {
        let mut first = None;
        for entry in entries.into_iter().filter(|entry| is_sound(&entry.payload)) {
            if self.log.is_lost(entry.id) {
                first = Some(first.map_or(entry.id.index, |first: Index| first.min(entry.id.index)));
                self.memberships.insert(&entry);
                self.durability.filled(entry.id.index);
                self.log.fill(entry);
            }
        }
        let Some(first) = first else { return false };
        self.log.recompute_weights_from(first);
        let all = !self.has_lost_entries();
        if let State::Leader(Leader { repairing: repairing @ Some(_), .. }) = &mut self.state {
            *repairing = (!all).then(|| Repairing { idle_ticks: 0, ..repairing.take().unwrap_or_default() });
            self.follow_membership();
            if all {
                self.append_as_leader(Payload::Noop);
            }
        }
        true
    }

    /// Rule 6.
    fn count_absent(&mut self, from: NodeId, term: Term, absent: &[LogId]) {
        let State::Leader(Leader { repairing: Some(repairing), .. }) = &mut self.state else { return };
        if term != self.hard_state.term || absent.len() > FETCH_MAX {
            return;
        }
        for id in absent.iter().filter(|id| id.index > self.commit && self.log.is_lost(**id)) {
            repairing.absent.entry(id.index).or_default().insert(from);
        }
        let (own, latest) = (self.config.id, self.memberships.latest());
        let nowhere = repairing.absent.iter().find(|(index, nodes)| {
            self.log.is_lost_at(**index) && latest.has_majority(|node| node != own && nodes.contains(&node))
        });
        if let Some((&index, _)) = nowhere {
            self.become_follower(self.hard_state.term, None);
            self.truncate_from(index);
        }
    }

    /// Makes a repairing leader transfer leadership to an intact voter, or eventually step down.
    pub(super) fn tick_repairing(&mut self) {
        let (last, own) = (self.log.last().index, self.config.id);
        let State::Leader(leader) = &mut self.state else { return };
        let Some(repairing) = &mut leader.repairing else { return };
        repairing.idle_ticks += 1;
        if repairing.idle_ticks >= 2 * self.config.election_ticks {
            return self.become_follower(self.hard_state.term, None);
        }
        // After two heartbeat intervals, any available copy would have arrived.
        if leader.pending_transfer.is_none() && repairing.idle_ticks >= 2 * self.config.heartbeat_ticks {
            let mut voters = self.memberships.latest().voters().iter().filter(|&&voter| voter != own);
            let is_up_to_date =
                |voter: &&NodeId| leader.followers.get(voter).is_some_and(|f| f.match_index == last);
            leader.pending_transfer = voters.find(is_up_to_date).map(|&to| Transfer::new(to));
        }
    }
}

/// Validates a payload from the network.
fn is_sound(payload: &Payload) -> bool {
    match payload {
        Payload::Membership(membership) => membership.is_sound(),
        Payload::Noop | Payload::Command(_) => true,
    }
}
