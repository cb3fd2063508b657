//! One group on this node: its Raft replica, its state machine, and the messages that wait for a durable
//! write.

use std::collections::VecDeque;

use ordeal_client::wire::{
    GroupId, GroupStatus, NodeId, PeerMode, PeerStatus, RefusalReason, Reply, RoleName, ShardId,
};
use ordeal_wal::mutant;

use super::backoff::Backoff;
use super::changes::GroupWatches;
use super::config::{EngineConfig, EngineError};
use super::garbage::{Garbage, Item};
use super::io::{Output, Restored};
use super::state::State;
use super::tracked::Tracked;
use super::waiters::{Waiter, Waiters};
use super::writes::Writes;
use crate::mover::Mover;
use crate::raft::{
    FollowerMode, FollowerStatus, Index, LogId, Message, Persist, Raft, Ready, Recovered, Role, Term, Ticket,
};
use crate::shard::Machine;
use crate::shard::moving::Stage;

/// A group's replica and related state.
///
/// Invariants:
/// * `state` reflects exactly the entries through `applied`.
/// * `held` is ordered by ticket, and none of its tickets is durable.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) id: GroupId,
    pub(super) raft: Tracked,
    pub(super) state: State,
    /// The last entry whose effect is in `state`.
    pub(super) applied: LogId,
    /// The last entry covered by the newest snapshot, and its length.
    pub(super) snapshot: LogId,
    pub(super) snapshot_bytes: u64,
    /// Whether there is memory for the snapshot that a follower needs.
    pub(super) may_hold_snapshot: bool,
    /// Bytes of the entries applied since.
    pub(super) bytes_since: u64,
    /// The last log index at start-up.
    pub(super) recovered: Index,
    /// Whether a snapshot is being taken.
    pub(super) taking_snapshot: bool,
    /// Whether a snapshot is requested because the disk or the memory is nearly full.
    pub(super) frees_space: bool,
    /// Whether the next one is due already.
    pub(super) is_late: bool,
    /// Backoff after a snapshot for a follower failed for lack of space.
    pub(super) no_space: Backoff,
    /// Remaining ticks of the raised snapshot threshold that applies during imports.
    pub(super) settling: u32,
    /// The received snapshot that is being decoded.
    pub(super) restoring: Option<LogId>,
    /// Ticket of the newest write given out, and of the newest known to be durable.
    issued: Ticket,
    durable: Ticket,
    writes: Writes,
    /// Whether the last poll produced nothing, and nothing outside `raft` has changed since.
    pub(super) is_quiet: bool,
    held: VecDeque<(Ticket, NodeId, Message)>,
    /// The last `Ready`, drained except for unprocessed events.
    pub(super) ready: Ready,
    /// The leader's migration driver, with the term that it belongs to.
    pub(super) mover: Option<(Term, Mover)>,
    /// Whether the mover should re-examine the state.
    pub(super) mover_due: bool,
    pub(super) watchers: GroupWatches,
}

impl Group {
    /// Creates a group from recovered state, `ticks` after the node started.
    pub(super) fn new(
        config: &EngineConfig,
        id: GroupId,
        recovered: Recovered,
        ticks: u64,
    ) -> Result<Self, EngineError> {
        let mut state = State::first(config, id);
        let (mut applied, mut snapshot_bytes) = (LogId::ZERO, 0);
        if let Some(snapshot) = &recovered.snapshot {
            let last = snapshot.last;
            state = State::restore(id, snapshot.state()).map_err(|error| EngineError::Snapshot {
                group: id,
                last,
                error,
            })?;
            (applied, snapshot_bytes) = (last, snapshot.state().len() as u64);
        }
        assert!(state.applied() == applied.index, "a snapshot is of the entry that it names");
        Ok(Group {
            id,
            recovered: recovered.entries.last().map_or(0, |entry| entry.id.index),
            raft: Tracked::new(Raft::new(config.raft(id, ticks), recovered)),
            state,
            applied,
            snapshot: applied,
            snapshot_bytes,
            bytes_since: 0,
            taking_snapshot: false,
            frees_space: false,
            is_late: false,
            no_space: Backoff::default(),
            settling: 0,
            restoring: None,
            issued: Ticket::default(),
            writes: Writes::default(),
            is_quiet: false,
            durable: Ticket::default(),
            held: VecDeque::new(),
            ready: Ready::default(),
            mover: None,
            mover_due: true,
            may_hold_snapshot: true,
            watchers: GroupWatches::default(),
        })
    }

    /// Advances all timers except Raft's, which is ticked separately.
    pub(super) fn tick(&mut self) {
        self.tick_snapshots();
        if let Some((_, mover)) = &mut self.mover {
            mover.tick(self.applied.index, self.raft.status().last.index);
        }
        self.mover_due = true;
    }

    /// This write and all before it are durable.
    pub(super) fn persisted(&mut self, ticket: Ticket) {
        assert!(self.durable < ticket, "{}: a write becomes durable once", self.id);
        assert!(ticket <= self.issued, "{}: only a write that was given out becomes durable", self.id);
        self.durable = ticket;
        self.is_quiet = false;
        self.raft.persisted(ticket);
    }

    /// Whether the group may have output.
    pub(super) fn may_have_output(&self) -> bool {
        !self.is_quiet || self.raft.is_dirty()
    }

    /// Emits messages, writes and background jobs, leaving events for [`Group::process_events`]. Returns
    /// false if there was neither output nor an event.
    pub(super) fn emit_output(
        &mut self,
        config: &EngineConfig,
        outputs: &mut VecDeque<Output>,
        batch: &mut Vec<(GroupId, Persist)>,
    ) -> bool {
        let (group, before) = (self.id, outputs.len() + batch.len());
        let snapshot = self.snapshot_when_due(config);
        self.release(outputs);
        if mutant("moves-apply-waits") && self.state.data().is_some_and(Machine::has_arrivals) {
            return false;
        }
        self.raft.fill(&mut self.ready);
        let is_ready = !self.ready.is_empty();
        if is_ready {
            self.take_ready(outputs);
        }
        if let Some(job) = snapshot {
            outputs.push_back(Output::TakeSnapshot(job));
        }
        if !self.writes.is_empty() {
            let (persist, store) = self.writes.next(group, self.applied);
            batch.extend(persist.map(|persist| (group, persist)));
            outputs.extend(store.map(Output::StoreSnapshot));
        }
        let any = is_ready || outputs.len() + batch.len() > before;
        self.is_quiet = !any && !self.raft.needs_state();
        any
    }

    /// Drains everything except the events from `ready`.
    fn take_ready(&mut self, outputs: &mut VecDeque<Output>) {
        for (to, message) in self.ready.send_now.drain(..) {
            outputs.push_back(Output::Send { to, group: self.id, message });
        }
        if let Some(persist) = self.ready.persist.take() {
            assert!(persist.ticket > self.issued, "{}: tickets grow", self.id);
            self.issued = persist.ticket;
            self.writes.push(persist);
        }
        for (to, message) in self.ready.send_after_persist.drain(..) {
            self.held.push_back((self.issued, to, message));
        }
        self.release(outputs);
    }

    /// Builds a `NotLeader` refusal with a leader hint.
    pub(super) fn not_leader(&self, config: &EngineConfig, leader: Option<NodeId>) -> Reply {
        let addresses = self.raft.membership().addresses();
        let address = |node| {
            addresses.get(&node).map(|logged: &String| (node, config.address(node, logged).to_owned()))
        };
        Reply::Refused(RefusalReason::NotLeader { group: self.id, leader: leader.and_then(address) })
    }

    /// Whether there is any state to read. False while waiting for a first or a replacement snapshot.
    pub(super) fn has_state(&self) -> bool {
        self.applied.index > 0 || self.raft.status().first == 1
    }

    /// For `status`.
    pub(super) fn status(&self, config: &EngineConfig) -> GroupStatus {
        let (status, membership) = (self.raft.status(), self.raft.membership());
        GroupStatus {
            group: self.id,
            role: match status.role {
                Role::Follower => RoleName::Follower,
                Role::PreCandidate => RoleName::PreCandidate,
                Role::Candidate => RoleName::Candidate,
                Role::Leader => RoleName::Leader,
            },
            term: status.term,
            leader: status.leader,
            is_quiesced: status.is_quiesced,
            lost: status.lost as u64,
            commit: status.commit,
            applied: self.applied.index,
            first: status.first,
            last: status.last.index,
            log_bytes: status.log_bytes as u64,
            snapshot: status.snapshot.index,
            snapshot_bytes: self.snapshot_bytes,
            digest: self.state.digest(),
            shards: self.owned() as u64,
            keys: self.state.data().map_or(0, Machine::keys) as u64,
            sessions: self.state.data().map_or(0, Machine::sessions) as u64,
            members: (membership.addresses().iter())
                .map(|(&node, logged)| (node, config.address(node, logged).to_owned()))
                .collect(),
            voters: membership.voters().iter().copied().collect(),
            outgoing: membership.outgoing().iter().copied().collect(),
            learners: membership.learners().collect(),
            peers: self
                .raft
                .followers()
                .into_iter()
                .map(|(node, status)| peer(config, node, status))
                .collect(),
            moves: self.state.data().map_or_else(Vec::new, Machine::moves),
        }
    }

    fn release(&mut self, outputs: &mut VecDeque<Output>) {
        while let Some((_, to, message)) = self.held.pop_front_if(|(ticket, ..)| *ticket <= self.durable) {
            outputs.push_back(Output::Send { to, group: self.id, message });
        }
    }

    /// Whether this node leads it, and has applied all that was committed before.
    pub(super) fn leads(&self) -> bool {
        let (term, role, ..) = self.raft.brief_status();
        role == Role::Leader && self.applied.term == term
    }

    /// Ensures that the mover belongs to the current term, so that no soft state survives from an earlier
    /// one.
    pub(super) fn mover(&mut self) {
        let (term, ..) = self.raft.brief_status();
        if self.mover.as_ref().is_none_or(|&(of, _)| of != term) {
            self.mover = Some((term, Mover::new(self.id)));
        }
    }

    /// How many shards it owns.
    fn owned(&self) -> usize {
        let shards =
            |machine: &Machine| machine.shards().filter(|&shard| self.epoch(shard).is_some()).count();
        self.state.data().map_or(0, shards)
    }

    /// The epoch in which it owns this shard, if it does.
    pub(super) fn epoch(&self, shard: ShardId) -> Option<u64> {
        match self.state.data()?.stage(shard) {
            Stage::Owned { epoch } | Stage::Leaving { epoch, .. } | Stage::Frozen { epoch, .. } => {
                Some(epoch)
            }
            Stage::Arriving { .. } | Stage::Away { .. } | Stage::Absent => None,
        }
    }

    /// The file of a snapshot of the leader is durable.
    pub(super) fn stored(&mut self, last: LogId) {
        self.is_quiet = false;
        self.writes.stored(last);
    }

    /// Installs a decoded snapshot. Returns the waiters for entries that it covers, whose outcome is unknown.
    pub(super) fn restored(
        &mut self,
        restored: Restored,
        waiters: &mut Waiters,
        garbage: &mut Garbage,
    ) -> Vec<Waiter> {
        let Restored { group: _, last, bytes, state } = restored;
        assert!(
            self.restoring.take() == Some(last),
            "{}: {last} is restored without being asked for",
            self.id
        );
        assert!(last.index >= self.applied.index, "{}: a snapshot never takes the state back", self.id);
        if mutant("snapshot-not-loaded") {
            (self.applied.index + 1..=last.index).for_each(|index| self.state.skip(index));
        } else {
            garbage.add(Item::State(Box::new(std::mem::replace(&mut self.state, *state))));
        }
        self.applied = last;
        self.mover_due = true;
        self.covered_by_snapshot(bytes);
        self.raft.installed(last);
        std::iter::from_fn(|| waiters.take_upto(self.id, last.index)).collect()
    }
}

fn peer(config: &EngineConfig, node: NodeId, status: FollowerStatus) -> PeerStatus {
    PeerStatus {
        node,
        matched: status.match_index,
        next: status.next_index,
        mode: match status.mode {
            FollowerMode::Probe => PeerMode::Probe,
            FollowerMode::Replicate => PeerMode::Replicate,
            FollowerMode::Snapshot => PeerMode::Snapshot,
        },
        in_flight: status.in_flight as u64,
        heard_ms: u64::from(status.silent_ticks) * config.tick_ms,
    }
}
