//! The pipelined client's logic, sans-I/O. Each entry point takes the current time, and results are collected
//! with [`Core::effect`], [`Core::writer`] and [`Core::done`].

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use rand::SeedableRng;
use rand_pcg::Pcg32;

use super::links::{LinkId, Links};
use super::ops::{Done, OPERATIONS_MAX, Op, OpId, Operation, Ops, Purpose, Stage};
use super::session::Session;
use crate::config::ClientConfig;
use crate::error::{ClientError, LinkError};
use crate::retry::{Next, RetryState, Stop, Target};
use crate::router::{Destination, Router};
use crate::wire::{
    Answer, FrameWriter, GroupId, NodeId, ReadLevel, Reply, RequestBody, SessionId, ShardId, Welcome,
};

/// An action for the driver.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    /// Connect to this address and perform the handshake.
    Dial { link: LinkId, address: String, node: Option<NodeId> },
    /// Close.
    Hangup { link: LinkId },
}

/// The sans-I/O client.
#[derive(Debug)]
pub(crate) struct Core {
    pub(super) router: Router,
    pub(super) deadline: Duration,
    pub(super) attempt_timeout: Duration,
    /// Connections to one node.
    links_per_node: usize,
    pub(super) jitter: Pcg32,
    pub(super) ops: Ops,
    pub(super) links: Links,
    pub(super) sessions: BTreeMap<ShardId, Session>,
    /// Operations to advance before the current call returns.
    pub(super) ready: VecDeque<OpId>,
    effects: VecDeque<Effect>,
    done: VecDeque<Done>,
    /// The time of the last call.
    pub(super) now: Instant,
}

impl Core {
    pub(crate) fn new(config: ClientConfig, links_per_node: usize, now: Instant) -> Core {
        assert!(links_per_node > 0, "at least one connection is needed");
        Core {
            deadline: config.deadline,
            attempt_timeout: config.attempt_timeout,
            links_per_node,
            jitter: Pcg32::seed_from_u64(config.seed),
            router: Router::new(config),
            ops: Ops::default(),
            links: Links::default(),
            sessions: BTreeMap::new(),
            ready: VecDeque::new(),
            effects: VecDeque::new(),
            done: VecDeque::new(),
            now,
        }
    }

    /// How many operations are in progress.
    pub(crate) fn in_flight(&self) -> usize {
        self.ops.len()
    }

    /// Accepts an operation, unless too many are pending.
    pub(crate) fn submit(&mut self, now: Instant, token: u64, operation: Operation) -> Result<(), Operation> {
        // Each may need a session opened beside it.
        if self.ops.submitted() >= OPERATIONS_MAX / 2 {
            return Err(operation);
        }
        self.now = now;
        let retry = RetryState::new(now, self.deadline);
        let id = self.ops.add(Purpose::Submitted(token), operation.into(), retry);
        self.ready.push_back(id);
        self.run();
        Ok(())
    }

    /// Handles a completed handshake.
    pub(crate) fn on_welcome(&mut self, now: Instant, id: LinkId, welcome: &Welcome) {
        let known = self.router.shards();
        let Some(link) = self.links.get(id) else { return };
        let address = link.destination.address.clone();
        if let Some(shards) = known.filter(|&shards| shards != welcome.owners.len()) {
            let message =
                format!("the node reports {} shards, but others reported {shards}", welcome.owners.len());
            return self.broken(now, id, &LinkError::Protocol(message));
        }
        self.now = now;
        link.last_received = now;
        self.ready.extend(link.waiting.drain(..));
        self.router.on_welcome(&address, welcome);
        if let Some(other) = self.links.open(id, welcome.node) {
            self.retire(other);
        }
        self.run();
    }

    /// Handles a failed connection. Unanswered requests given to its socket may have been received.
    pub(crate) fn broken(&mut self, now: Instant, id: LinkId, error: &LinkError) {
        self.now = now;
        let Some(link) = self.links.remove(id) else { return };
        self.effects.push_back(Effect::Hangup { link: id });
        let destination = Destination {
            address: link.destination.address.clone(),
            node: link.node.or(link.destination.node),
        };
        self.router.failed(&destination, now);
        if let LinkError::WrongNode { .. } = error {
            self.router.forget_identity(&destination.address);
        }
        for slot in 0..self.ops.slots() {
            let Some(op) = self.ops.at(slot) else { continue };
            let op_id = op.id;
            if !matches!(op.stage, Stage::Sent { link, .. } if link == id) {
                continue;
            }
            let handed_out = op_id.serial() <= link.handed_out;
            self.ops.expect(op_id).retry.may_be_received |= handed_out;
            self.failed_at(op_id, &destination.address, error);
        }
        for op_id in link.waiting {
            if self.ops.find(op_id).is_some() {
                self.failed_at(op_id, &destination.address, error);
            }
        }
        self.run();
    }

    /// Records that part of a reply arrived.
    pub(crate) fn receiving(&mut self, now: Instant, id: LinkId) {
        if let Some(link) = self.links.get(id) {
            (link.last_received, link.is_receiving) = (now, true);
        }
    }

    /// Handles a reply.
    pub(crate) fn answered(&mut self, now: Instant, id: LinkId, answer: Answer) {
        self.now = now;
        let Some(link) = self.links.get(id) else { return };
        (link.last_received, link.is_receiving) = (now, false);
        let expected = link.node.expect("replies follow the handshake");
        if answer.node != expected {
            return self.broken(now, id, &LinkError::WrongNode { found: answer.node, expected });
        }
        let op_id = OpId(answer.id);
        let Some(op) = self.ops.find(op_id) else { return };
        if !matches!(op.stage, Stage::Sent { link, .. } if link == id) {
            return;
        }
        self.request_is_over(id);
        self.on_reply(op_id, id, answer.node, answer.reply);
        self.run();
    }

    /// Expires attempts, backoffs and deadlines.
    pub(crate) fn tick(&mut self, now: Instant) {
        self.now = now;
        for link in self.links.dialled_too_long(now, self.attempt_timeout) {
            self.broken(now, link, &LinkError::Timeout(self.attempt_timeout));
        }
        for slot in 0..self.ops.slots() {
            let Some(op) = self.ops.at(slot) else { continue };
            let (id, deadline) = (op.id, op.retry.deadline);
            match op.stage {
                Stage::Sent { link, at, reply_timeout } if now >= at + reply_timeout => {
                    self.silent(id, link, at, reply_timeout);
                }
                Stage::Paused { until } if now >= until => {
                    let id = self.ops.renew(id, Stage::Queued);
                    self.ready.push_back(id);
                }
                Stage::Queued if now >= deadline => self.stop(id, Stop::OutOfTime),
                Stage::Queued | Stage::Sent { .. } | Stage::Paused { .. } => {}
            }
        }
        self.run();
    }

    /// The next thing to do.
    pub(crate) fn effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    /// A link that has something new to send.
    pub(crate) fn dirty(&mut self) -> Option<LinkId> {
        self.links.dirty.first().copied()
    }

    /// A link's output, which from now on counts as possibly received.
    pub(crate) fn writer(&mut self, link: LinkId) -> Option<&mut FrameWriter> {
        self.links.writer(link, self.ops.serial())
    }

    /// The next outcome.
    pub(crate) fn done(&mut self) -> Option<Done> {
        self.done.pop_front()
    }

    /// Advances all ready operations.
    fn run(&mut self) {
        while let Some(id) = self.ready.pop_front() {
            if self.ops.find(id).is_some()
                && let Err(stop) = self.advance(id)
            {
                self.stop(id, stop);
            }
        }
    }

    /// Sends an operation, or parks it until it has a connection and a session.
    fn advance(&mut self, id: OpId) -> Result<(), Stop> {
        let now = self.now;
        let op = self.ops.expect(id);
        op.retry.left(now).ok_or(Stop::OutOfTime)?;
        if op.shard.is_none() {
            op.shard = match &op.body {
                RequestBody::Read { key, .. } | RequestBody::Write { key, .. } => self.router.shard(key),
                RequestBody::OpenSession { shard } | RequestBody::Changes { shard, .. } => Some(*shard),
                _ => None,
            };
        }
        let Some(shard) = op.shard else {
            // Any node's handshake gives the shard count.
            self.link_for(id, Target::Any)?;
            return Ok(());
        };
        let target = match op.body {
            RequestBody::Read { level: ReadLevel::Stale, .. } => Target::Any,
            _ => Target::Leader(shard),
        };
        if matches!(op.body, RequestBody::Write { .. }) && op.number.is_none() && !self.number(id, shard) {
            return Ok(());
        }
        let keeps_preference = self.ops.expect(id).retry.keeps_preference();
        match self.link_for(id, target)? {
            Some((node, _))
                if keeps_preference && target == Target::Any && self.router.prefers_other_than(node, now) =>
            {
                self.next(id, Next::Follow);
                Ok(())
            }
            Some((_, link)) => self.send(id, target, link),
            None => Ok(()),
        }
    }

    /// Gives a write its number in the session of its shard, or parks it with the session.
    fn number(&mut self, id: OpId, shard: ShardId) -> bool {
        let session = self.sessions.entry(shard).or_insert_with(|| {
            let retry = RetryState::new(self.now, self.deadline);
            let body = RequestBody::OpenSession { shard };
            self.ready.push_back(self.ops.add(Purpose::Session(shard), body, retry));
            Session::default()
        });
        let Some(number) = session.number() else {
            session.waiting.push_back(id);
            return false;
        };
        let op = self.ops.expect(id);
        op.number = Some(number);
        if let RequestBody::Write { session, sequence, .. } = &mut op.body {
            (*session, *sequence) = number;
        }
        true
    }

    /// Returns an open link and its node for an attempt, or parks the operation until one opens.
    fn link_for(&mut self, id: OpId, target: Target) -> Result<Option<(NodeId, LinkId)>, Stop> {
        let link_index = id.slot() % self.links_per_node;
        let op = self.ops.expect(id);
        op.retry.attempt();
        if let Target::Leader(shard) = target
            && let Some(node) = self.router.leading(self.router.group(shard).unwrap_or(GroupId(0)))
            && let Some(link) = self.links.to(node, link_index)
        {
            return Ok(Some((node, link)));
        }
        let (error_free, keeps_preference) = (op.retry.is_error_free(), op.retry.keeps_preference());
        let destination = self.choose((error_free, keeps_preference), target, link_index);
        if let Some(node) = destination.node
            && let Some(link) = self.links.to(node, link_index)
        {
            return Ok(Some((node, link)));
        }
        let link = self.links.dialled(Some(&destination.address), link_index).unwrap_or_else(|| {
            let link = self.links.dial(destination.clone(), link_index, self.now);
            let (address, node) = (destination.address, destination.node);
            self.effects.push_back(Effect::Dial { link, address, node });
            link
        });
        self.links.get(link).expect("dialled").waiting.push(id);
        Ok(None)
    }

    /// Picks the leader if the request needs it. Otherwise picks the preferred or a connected node, and after
    /// a failure goes round-robin.
    fn choose(
        &mut self,
        (error_free, keeps_preference): (bool, bool),
        target: Target,
        link_index: usize,
    ) -> Destination {
        let now = self.now;
        let undiscovered = target == Target::Any && self.router.is_preferred_undiscovered(now);
        let known = match target {
            Target::Leader(_) | Target::Group(_) => {
                let group = self.group(target);
                let leader = self.router.leader(group, now).or_else(|| self.router.member(group, now));
                leader.or_else(|| self.router.preferred(now).filter(|_| error_free))
            }
            Target::Any => self.router.preferred(now).filter(|_| keeps_preference),
        };
        if let Some(destination) = known {
            return destination;
        }
        if error_free && !undiscovered {
            let connected = self.links.any_open(link_index).and_then(|node| self.router.destination_of(node));
            let dialled = self.links.dialled(None, link_index);
            let dialled = dialled.and_then(|link| self.links.get(link)).map(|link| link.destination.clone());
            if let Some(destination) = connected.or(dialled) {
                return destination;
            }
        }
        self.router.next_round_robin(now)
    }

    fn send(&mut self, id: OpId, target: Target, link: LinkId) -> Result<(), Stop> {
        let group = self.group(target);
        let (now, attempt_timeout) = (self.now, self.attempt_timeout);
        let op = self.ops.expect(id);
        let reply_timeout = op.retry.reply_timeout(now, attempt_timeout, &op.body)?;
        if let (RequestBody::Write { settled, .. }, Some(shard)) = (&mut op.body, op.shard)
            && let Some(session) = self.sessions.get(&shard).filter(|s| s.id == op.number.map(|(id, _)| id))
        {
            *settled = session.settled();
        }
        let epoch = op.shard.map_or(0, |shard| self.router.epoch(shard));
        let id = self.ops.renew(id, Stage::Sent { link, at: now, reply_timeout });
        self.links.push(link, group, id, epoch, &self.ops.expect(id).body);
        Ok(())
    }

    /// Counts a finished request. A retired link closes after its last one.
    pub(super) fn request_is_over(&mut self, id: LinkId) {
        let Some(link) = self.links.get(id) else { return };
        link.unanswered -= 1;
        if link.retired && link.unanswered == 0 {
            self.links.remove(id);
            self.effects.push_back(Effect::Hangup { link: id });
        }
    }

    pub(super) fn retire(&mut self, id: LinkId) {
        if self.links.retire(id) {
            self.links.remove(id);
            self.effects.push_back(Effect::Hangup { link: id });
        }
    }

    /// Ends an operation without an answer.
    pub(super) fn stop(&mut self, id: OpId, stop: Stop) {
        let now = self.now;
        let op = self.ops.expect(id);
        // Only a write can have an unknown outcome; an unused session just expires.
        if !matches!(op.body, RequestBody::Write { .. }) {
            op.retry.may_be_received = false;
        }
        let retry = std::mem::replace(&mut op.retry, RetryState::new(now, Duration::ZERO));
        if let Purpose::Session(shard) = op.purpose {
            self.ops.remove(id);
            return self.unopened(shard, &retry, &stop);
        }
        self.finish(id, Err(retry.error(stop, now)));
    }

    /// Handles a failure to open a session. Waiting writes with time left retry, unless the failure is
    /// permanent.
    fn unopened(&mut self, shard: ShardId, retry: &RetryState, stop: &Stop) {
        let Some(session) = self.sessions.remove(&shard) else { return };
        for id in session.waiting {
            let Some(op) = self.ops.find(id) else { continue };
            if matches!(stop, Stop::OutOfTime) && op.retry.deadline > retry.deadline {
                self.ready.push_back(id);
                continue;
            }
            op.retry.inherit(retry);
            self.stop(id, stop.clone());
        }
    }

    pub(super) fn finish(&mut self, id: OpId, outcome: Result<(NodeId, Reply), ClientError>) {
        let Op { purpose, body, shard, number, .. } = self.ops.remove(id);
        match purpose {
            Purpose::Submitted(token) => {
                if let (Some(shard), Some((session, sequence))) = (shard, number) {
                    self.settled(shard, session, sequence);
                }
                self.done.push_back(Done { token, operation: Operation::of(body), outcome });
            }
            Purpose::Session(shard) => {
                let Ok((_, Reply::SessionOpened(id))) = outcome else {
                    unreachable!("a session request ends with its reply")
                };
                let Some(session) = self.sessions.get_mut(&shard) else { return };
                session.id = Some(id);
                self.ready.extend(session.waiting.drain(..));
            }
        }
    }

    /// Settles a sequence number and resumes a write that waited for the window.
    fn settled(&mut self, shard: ShardId, id: SessionId, sequence: u64) {
        let Some(session) = self.sessions.get_mut(&shard).filter(|session| session.id == Some(id)) else {
            return;
        };
        session.settle(sequence);
        let available = session.available().min(session.waiting.len());
        self.ready.extend(session.waiting.drain(..available));
    }

    pub(super) fn group(&self, target: Target) -> GroupId {
        match target {
            Target::Leader(shard) => self.router.group(shard).unwrap_or(GroupId(0)),
            Target::Group(group) => group,
            Target::Any => GroupId(0),
        }
    }
}
