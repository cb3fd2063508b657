//! Dispatches inputs to groups and merges their output into one ordered stream.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use ordeal_client::wire::{Answer, GroupId, NodeId, NodeStatus, RefusalReason, Reply, Welcome};
use ordeal_wal::mutant;

use super::capacity::Capacity;
use super::changes::Watches;
use super::config::{CONTROLLER, EngineConfig, EngineError};
use super::events::EventContext;
use super::frozen::Frozen;
use super::garbage::{Garbage, Item};
use super::group::Group;
use super::groups::Groups;
use super::intake::Intake;
use super::io::{Batch, BatchTicket, ClientKey, Input, Output, StoredSnapshot};
use super::members::Members;
use super::moves::Moves;
use super::scans::Pins;
use super::space::Space;
use super::turn::Turn;
use super::waiters::{Waiter, Waiters};
use crate::raft::{self, Index, Membership, Message, Persist, Recovered, Term, Ticket, WriteLatency};

/// This many events take about 20 µs, longer than flushing the messages queued before them.
const FLUSH_FIRST_EVENTS: usize = 16;

/// A whole node, sans-I/O.
#[derive(Debug)]
pub struct Engine {
    pub(super) config: EngineConfig,
    pub(super) groups: Groups,
    pub(super) members: Members,
    pub(super) moves: Moves,
    pub(super) frozen: Frozen,
    pub(super) watches: Watches,
    pub(super) waiters: Waiters,
    pub(super) outputs: VecDeque<Output>,
    pub(super) space: Space,
    pub(super) capacity: Capacity,
    pub(super) intake: Intake,
    pub(super) pins: Pins,
    pub(crate) garbage: Garbage,
    pub(super) turn: Turn,
    /// Replies from groups, not yet moved to `outputs`.
    replies: VecDeque<(GroupId, Waiter, Reply)>,
    /// Whether the groups' output has been collected, so that their events come next.
    is_collected: bool,
    /// Whether the last turn left something over.
    has_more: bool,
    /// Ticks since this node started.
    pub(super) ticks: u64,
    /// Number of the newest batch.
    batches: u64,
    /// Writes given out and not yet durable, with their batches, oldest first.
    outstanding: VecDeque<(BatchTicket, GroupId, Ticket)>,
    batch_latency: WriteLatency,
}

impl Engine {
    /// Creates a node from recovered state. Initial groups without state start empty; any other recovered
    /// group was created later.
    ///
    /// # Errors
    /// If the recovered state does not fit the configuration or this build.
    ///
    /// # Panics
    /// If the node is not a member, or there are no shards or groups.
    pub fn new(
        config: EngineConfig,
        mut recovered: BTreeMap<GroupId, Recovered>,
    ) -> Result<Self, EngineError> {
        config.check();
        let mut groups = Groups::default();
        for &id in [CONTROLLER].iter().chain(&config.groups) {
            groups.insert(Group::new(&config, id, recovered.remove(&id).unwrap_or_default(), 0)?);
        }
        for (id, recovered) in recovered.into_iter().filter(|_| !mutant("groups-begun-anew")) {
            groups.insert(Group::new(&config, id, recovered, 0)?);
        }
        let mut engine = Engine {
            members: Members::of(&config, &groups),
            moves: Moves::new(groups[CONTROLLER].state.latest().expect("the controller's")),
            frozen: Frozen::default(),
            watches: Watches::default(),
            config,
            groups,
            waiters: Waiters::default(),
            outputs: VecDeque::new(),
            space: Space::default(),
            capacity: Capacity::default(),
            intake: Intake::default(),
            pins: Pins::default(),
            garbage: Garbage::default(),
            turn: Turn::default(),
            replies: VecDeque::new(),
            is_collected: false,
            has_more: false,
            ticks: 0,
            batches: 0,
            outstanding: VecDeque::new(),
            batch_latency: WriteLatency::default(),
        };
        engine.create_groups();
        Ok(engine)
    }

    /// Handles an input. Its effects appear in [`Engine::poll`].
    ///
    /// # Panics
    /// If an unissued batch is reported durable, or on a status request (use [`Engine::status`]).
    pub fn handle(&mut self, input: Input) {
        match input {
            Input::Tick => self.tick(),
            Input::NodeHeartbeat(node) => {
                for group in self.groups.iter_mut() {
                    group.raft.node_alive(node);
                }
            }
            Input::LongMessage(node) => {
                for group in self.groups.iter_mut() {
                    group.raft.long_message(node);
                }
            }
            Input::Peer { from, group, message } => self.peer(from, group, message),
            Input::Envelope { from, group, envelope } => self.on_envelope(from, group, *envelope),
            Input::Control(command) => self.control(&command),
            Input::TicksLost => {
                for group in self.groups.iter_mut() {
                    group.raft.ticks_lost();
                }
            }
            Input::PeerClosed(peer) => {
                for group in self.groups.iter_mut() {
                    group.raft.leader_unreachable(peer);
                }
            }
            Input::PeerUp(peer) => {
                for group in self.groups.iter_mut() {
                    group.raft.peer_reachable(peer);
                }
            }
            Input::Request { from, request } => self.request(from, request),
            Input::ClientGone(client) => self.waiters.client_gone(client),
            Input::Persisted(ticket) => self.persisted(ticket),
            Input::TransferLeaderships => self.transfer_leaderships(),
            Input::DiskFull => self.disk_full(),
            Input::DiskHasSpace => self.disk_has_space(),
            Input::SnapshotGivenUp(group) => {
                self.groups[group].snapshot_abandoned();
            }
            Input::SnapshotTaken(taken) => {
                self.groups[taken.group].snapshot_taken(taken);
            }
            Input::SnapshotStored(StoredSnapshot { group, last }) => {
                self.groups[group].stored(last);
            }
            Input::SnapshotRestored(restored) => {
                let group = &mut self.groups[restored.group];
                for waiter in group.restored(restored, &mut self.waiters, &mut self.garbage) {
                    self.reply(waiter.client, waiter.request, Reply::Unknown);
                }
            }
        }
    }

    /// The next thing to do, in order, or `None` when the turn is over.
    pub fn poll(&mut self) -> Option<Output> {
        while self.outputs.is_empty() && self.run_next_phase() {}
        if self.outputs.is_empty() {
            self.has_more = std::mem::take(&mut self.turn).is_over;
        }
        self.outputs.pop_front()
    }

    /// Whether the next [`Engine::poll`] will apply many entries, so that queued messages should be flushed
    /// first.
    #[must_use]
    pub fn has_large_apply_pending(&self) -> bool {
        self.outputs.is_empty()
            && self.groups.iter().map(|group| group.ready.events.len()).sum::<usize>() >= FLUSH_FIRST_EVENTS
    }

    /// Whether the last turn ended before all was done: then the next one needs no input.
    #[must_use]
    pub fn has_more(&self) -> bool {
        self.has_more
    }

    /// Whether a group's next snapshot is due before its current one has finished, or writes wait for the
    /// space that it occupies.
    #[must_use]
    pub fn has_urgent_snapshot(&self) -> bool {
        self.capacity.waits_for_disk || self.groups.iter().any(|group| group.is_late || group.frees_space)
    }

    /// The handshake reply for new connections.
    #[must_use]
    pub fn welcome(&self) -> Welcome {
        Welcome {
            cluster: self.config.cluster,
            node: self.config.node,
            members: self.members().iter().map(|(&node, address)| (node, address.clone())).collect(),
            layout: self.config.layout(),
            owners: self.owners(),
            groups: self.group_members(),
        }
    }

    /// The reply to [`RequestBody::Status`](ordeal_client::wire::RequestBody::Status). The caller supplies
    /// the figures that need I/O.
    #[must_use]
    pub fn status(&self, uptime_ms: u64, log_disk_bytes: u64) -> NodeStatus {
        NodeStatus {
            cluster: self.config.cluster,
            node: self.config.node,
            directory: self.config.directory,
            version: self.config.version.clone(),
            uptime_ms,
            log_disk_bytes,
            configuration: self.moves.configuration().number,
            groups: self.groups.iter().map(|group| group.status(&self.config)).collect(),
        }
    }

    /// The status of the local replica of a group.
    #[must_use]
    pub fn member(&self, group: GroupId) -> Option<raft::Status> {
        self.groups.get(group).map(|group| group.raft.status())
    }

    /// Each group's term and known leader.
    pub fn leaders(&self) -> impl Iterator<Item = (GroupId, Term, Option<NodeId>)> {
        let of = |member: &Group| {
            let status = member.raft.status();
            (member.id, status.term, status.leader)
        };
        self.groups.iter().map(of)
    }

    /// Term, role, commit index and applied index of the local replica. Cheap enough to call every turn.
    #[must_use]
    #[inline]
    pub fn brief_status(&self, group: GroupId) -> Option<(Term, raft::Role, Index, Index)> {
        self.groups.get(group).map(|group| group.raft.brief_status())
    }

    /// The latest configuration in the local replica's log.
    #[must_use]
    pub fn membership(&self, group: GroupId) -> Option<&Arc<Membership>> {
        self.groups.get(group).map(|group| group.raft.membership())
    }

    /// Term of an entry of a group's log, as this node holds it in memory: its disk may be after.
    #[must_use]
    pub fn term_at(&self, group: GroupId, index: Index) -> Option<Term> {
        self.groups.get(group)?.raft.term_at(index)
    }

    /// Digest of a group's applied state.
    #[must_use]
    pub fn digest(&self, group: GroupId) -> Option<u64> {
        self.groups.get(group).map(|group| group.state.digest())
    }

    /// How long a recent batch took to become durable.
    pub(crate) fn disk_write_ms(&self) -> u64 {
        u64::from(self.batch_latency.latest_ticks()) * self.config.tick_ms
    }

    /// The clients with a request that has been waiting for disks since before the last call.
    pub(crate) fn delayed_clients(&mut self) -> BTreeSet<ClientKey> {
        self.waiters.delayed_clients(!self.outstanding.is_empty())
    }

    /// Ticks all groups, and sends node heartbeats for the quiesced ones.
    fn tick(&mut self) {
        self.ticks += 1;
        self.batch_latency.tick();
        let writing = self.groups.iter().map(|group| group.raft.writing()).sum();
        for group in self.groups.iter_mut() {
            for discarded in group.raft.take_discarded() {
                self.garbage.add(Item::Raft(discarded));
            }
            group.raft.tick(writing);
        }
        self.tick_moves();
        self.tick_watches();
        self.tick_capacity();
        self.tick_intake();
        self.tick_space();
        self.pins.tick(&mut self.garbage);
        let is_heartbeat_tick = self.ticks.is_multiple_of(u64::from(self.config.heartbeat_ticks));
        if is_heartbeat_tick && !self.groups.iter().any(|group| group.raft.suppresses_node_heartbeats()) {
            let mut dependents: Vec<NodeId> =
                self.groups.iter().flat_map(|group| group.raft.heartbeat_dependents()).collect();
            dependents.sort_unstable();
            dependents.dedup();
            self.outputs.extend(dependents.into_iter().map(|to| Output::NodeHeartbeat { to }));
        }
    }

    /// Delivers a peer's message, unless the group is unknown here or memory is short. The handshake has verified the sender's
    /// cluster.
    fn peer(&mut self, from: NodeId, group: GroupId, message: Message) {
        if self.admits_message(group, &message)
            && let Some(group) = self.groups.get_mut(group)
        {
            group.raft.step(from, message);
        }
    }

    fn persisted(&mut self, ticket: BatchTicket) {
        assert!(ticket.0 <= self.batches, "batch {} was never given out", ticket.0);
        self.batch_latency.completed(ticket.0);
        while let Some((_, group, write)) = self.outstanding.pop_front_if(|(batch, ..)| *batch <= ticket) {
            self.groups[group].persisted(write);
        }
    }

    /// Runs the next phase of a turn: collect output, process events, then follow up. Returns false when
    /// done.
    fn run_next_phase(&mut self) -> bool {
        if std::mem::take(&mut self.is_collected) {
            self.process_events();
            // After each batch, because a whole turn may produce more changes than a shard retains.
            self.notify_watchers();
            if self.turn.is_over {
                self.follow_up();
            }
            return true;
        }
        if self.turn.is_over {
            return false;
        }
        self.is_collected = self.collect_output();
        self.is_collected || self.follow_up()
    }

    /// Collects each group's messages, and their writes as one batch. Returns false if there was nothing.
    fn collect_output(&mut self) -> bool {
        let mut writes: Vec<(GroupId, Persist)> = Vec::new();
        let mut any = self.report_members();
        for member in self.groups.iter_mut().filter(|member| member.may_have_output()) {
            any |= member.emit_output(&self.config, &mut self.outputs, &mut writes);
        }
        if !writes.is_empty() {
            self.batches += 1;
            self.batch_latency.issued(self.batches);
            let ticket = BatchTicket(self.batches);
            self.outstanding.extend(writes.iter().map(|(group, persist)| (ticket, *group, persist.ticket)));
            self.outputs.push_back(Output::Persist(Batch { ticket, groups: writes }));
        }
        any
    }

    /// Processes all groups' events and replies to the waiters.
    fn process_events(&mut self) {
        let Engine { config, waiters, turn, outputs, replies, groups, pins, .. } = self;
        let mut node = EventContext { config, waiters, turn, outputs, pins, replies };
        for member in groups.iter_mut().filter(|member| !member.ready.events.is_empty()) {
            member.process_events(&mut node);
        }
        while let Some((group, waiter, reply)) = self.replies.pop_front() {
            self.answer(group, &waiter, reply);
        }
    }

    /// Notifies watchers and drives migrations. Returns false if there was nothing to do.
    fn follow_up(&mut self) -> bool {
        let mut any = self.notify_watchers();
        any |= self.drive_moves();
        self.thaw();
        any
    }

    pub(super) fn reply(&mut self, to: ClientKey, id: u64, mut reply: Reply) {
        // A hint from the shard map may predate the node's move.
        if let Reply::Refused(RefusalReason::NotLeader { leader: Some((node, address)), .. }) = &mut reply {
            *address = self.config.address(*node, address).to_owned();
        }
        self.outputs.push_back(Output::Reply { to, answer: Answer { id, node: self.config.node, reply } });
    }
}
