//! A simulated client with the library's routing, retries, backoff, deadline and outcomes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ordeal_client::wire::{
    GroupId, NodeId, Owner, ReadLevel, RefusalReason, Reply, Request, RequestBody, SessionId, ShardId,
    Version, WriteOp, shard_of,
};
use ordeal_history::{Answer, Call, Claim, ClientId, Event, OpId, Outcome, Value};
use ordeal_node::engine::ClientKey;
use rand::RngExt;
use rand_pcg::Pcg32;

use crate::plan::{Plan, SECOND_US};
use crate::script::CallKind;

/// The attempt timeout, backoff range and redirect limit, as in the client library.
const ATTEMPT_US: u64 = SECOND_US / 2;
const BACKOFF_FIRST_US: u64 = 5_000;
const BACKOFF_MAX_US: u64 = 200_000;
const HOPS_MAX: u32 = 3;

/// A side effect that a client requests.
#[derive(Debug)]
pub enum Action {
    Send {
        node: NodeId,
        connection: ClientKey,
        request: Request,
    },
    /// Closes a connection.
    Hangup {
        node: NodeId,
        connection: ClientKey,
    },
    /// Sets a timer for the attempt or backoff with this number.
    Wake {
        at_us: u64,
        number: u64,
    },
    /// The operation has ended, with or without a reply. `slot` is its key slot and that slot's generation.
    Finished {
        slot: Option<(usize, u64)>,
        answered: bool,
        unknown: bool,
    },
}

/// The environment of a client's step.
#[derive(Debug)]
pub struct Context<'a> {
    pub now_us: u64,
    pub plan: &'a Plan,
    pub rng: &'a mut Pcg32,
    pub actions: Vec<Action>,
    pub history: &'a mut Vec<Event>,
    pub sessions: &'a mut Sessions,
    pub operations: &'a mut u64,
    pub connections: &'a mut u64,
}

/// One session per shard, shared by a group of clients.
#[derive(Debug, Clone, Default)]
pub struct Sessions(BTreeMap<ShardId, SharedSession>);

#[derive(Debug, Clone)]
struct SharedSession {
    session: SessionId,
    next: u64,
    /// Sequence numbers that are still in use.
    open: BTreeSet<u64>,
}

#[derive(Debug)]
pub struct Client {
    id: ClientId,
    leaders: BTreeMap<GroupId, NodeId>,
    /// The known shard owners.
    owners: BTreeMap<ShardId, Owner>,
    connections: BTreeMap<NodeId, ClientKey>,
    /// The round-robin counter that picks a node when no leader is known.
    round_robin: u32,
    open: Option<Operation>,
    /// The number of the current attempt or backoff. Events with another number are stale.
    number: u64,
    /// The last value seen for each key, so that compare-and-set operations can succeed.
    seen: BTreeMap<Arc<str>, Option<Value>>,
}

#[derive(Debug)]
struct Operation {
    op: OpId,
    key: Arc<str>,
    slot: Option<(usize, u64)>,
    shard: ShardId,
    call: Call,
    deadline_us: u64,
    /// A write's session and sequence number, once assigned. Retries reuse them.
    session: Option<(SessionId, u64)>,
    pending_at: Option<NodeId>,
    may_be_received: bool,
    hops: u32,
    backoffs: u32,
}

impl Client {
    pub fn new(id: u32) -> Self {
        Client {
            id: ClientId(id),
            leaders: BTreeMap::new(),
            owners: BTreeMap::new(),
            connections: BTreeMap::new(),
            round_robin: id,
            open: None,
            number: 0,
            seen: BTreeMap::new(),
        }
    }

    pub fn is_idle(&self) -> bool {
        self.open.is_none()
    }

    /// Whether a timer with this number is still current.
    pub fn expects(&self, number: u64) -> bool {
        self.number == number
    }

    /// Starts an operation with a timeout of `time_us`.
    pub fn begin(
        &mut self,
        context: &mut Context<'_>,
        key: &str,
        slot: Option<(usize, u64)>,
        call: Call,
        time_us: u64,
    ) {
        assert!(self.open.is_none(), "one operation at a time");
        *context.operations += 1;
        let op = OpId(*context.operations);
        let key: Arc<str> = key.into();
        let shard =
            shard_of(key.as_bytes(), u32::try_from(context.plan.shards).expect("a simulation is small"));
        // Add 1 ns to order this after the previous return, which may be in the same microsecond. Equal times
        // count as concurrent.
        let (client, time_ns) = (self.id, context.now_us * 1_000 + 1);
        context.history.push(Event::Invoke { op, client, key: key.clone(), call: call.clone(), time_ns });
        self.open = Some(Operation {
            op,
            key,
            slot,
            shard,
            call,
            deadline_us: context.now_us + time_us,
            session: None,
            pending_at: None,
            may_be_received: false,
            hops: 0,
            backoffs: 0,
        });
        self.attempt(context);
    }

    /// Builds this client's next call of the given kind on a key.
    pub fn call(&self, kind: CallKind, key: &str, number: u64) -> Call {
        let value = Value::from(format!("{}.{number};", self.id.0));
        match kind {
            CallKind::Read => Call::Read,
            CallKind::Write => Call::Write(value),
            CallKind::Append => Call::Append(value),
            CallKind::Cas => Call::Cas { expected: self.seen.get(key).cloned().flatten(), new: value },
            CallKind::Delete => Call::Delete,
        }
    }

    /// Handles the end of an attempt's timeout or of a backoff.
    pub fn wake(&mut self, context: &mut Context<'_>) {
        let Some(open) = &mut self.open else { return };
        match open.pending_at.take() {
            Some(node) => {
                self.lost(context, node);
                self.back_off(context);
            }
            None => self.attempt(context),
        }
    }

    /// Handles a broken connection.
    pub fn broken(&mut self, context: &mut Context<'_>, node: NodeId, connection: ClientKey) {
        if self.connections.get(&node) != Some(&connection) {
            return;
        }
        self.connections.remove(&node);
        if let Some(open) = &mut self.open
            && open.pending_at == Some(node)
        {
            open.pending_at = None;
            self.lost(context, node);
            self.back_off(context);
        }
    }

    /// Handles a reply.
    pub fn answered(
        &mut self,
        context: &mut Context<'_>,
        node: NodeId,
        connection: ClientKey,
        id: u64,
        reply: Reply,
    ) {
        let current = id == self.number && self.connections.get(&node) == Some(&connection);
        let Some(open) = self.open.as_mut().filter(|open| current && open.pending_at == Some(node)) else {
            return;
        };
        open.pending_at = None;
        let opening = open.session.is_none() && open.call != Call::Read;
        match reply {
            Reply::SessionOpened(session) => {
                assert!(opening, "a session is opened only on request");
                context.sessions.opened(open.shard, session);
                self.attempt(context);
            }
            Reply::Refused(reason) => self.refused(context, node, reason),
            Reply::Unknown => {
                open.may_be_received |= !opening;
                self.back_off(context);
            }
            Reply::Value(found) => {
                let seen = found.as_ref().map(|&(_, version)| history_version(version));
                let value = found.map(|(value, _)| text(value));
                self.seen.insert(open.key.clone(), value.clone());
                self.finish(context, Some(node), Outcome::Ok(Answer::Value(value), Claim::seen(seen)));
            }
            Reply::Written { created, replaced } => {
                let done = if matches!(open.call, Call::Cas { .. }) { Answer::CasDone } else { Answer::Done };
                let (created, replaced) = (Some(history_version(created)), replaced.map(history_version));
                self.finish(context, Some(node), Outcome::Ok(done, Claim::created(created, replaced)));
            }
            Reply::CasFailed { found } => {
                let seen = found.as_ref().map(|&(_, version)| history_version(version));
                let value = found.map(|(value, _)| text(value));
                self.seen.insert(open.key.clone(), value.clone());
                let answer = value.map_or(Answer::CasFailedAbsent, |value| Answer::CasFailed(Some(value)));
                self.finish(context, Some(node), Outcome::Ok(answer, Claim::seen(seen)));
            }
            Reply::Status(_)
            | Reply::Members { .. }
            | Reply::Transferring { .. }
            | Reply::Configuration(_)
            | Reply::Decided(_)
            | Reply::Changes { .. }
            | Reply::Page(_)
            | Reply::Usage(_)
            | Reply::Txn { .. } => panic!("unexpected reply"),
        }
    }

    fn refused(&mut self, context: &mut Context<'_>, node: NodeId, reason: RefusalReason) {
        let open = self.open.as_mut().expect("an operation is open");
        match reason {
            RefusalReason::NotLeader { group, leader } => {
                // The node's view may be newer or older than ours. The next node will correct it.
                let known = self.owners.get(&open.shard).map_or(1, |owner| owner.epoch);
                self.owners.insert(open.shard, Owner { group, epoch: known });
                let hint = leader.map(|(leader, _)| leader).filter(|&leader| leader != node);
                match hint {
                    Some(leader) => self.leaders.insert(group, leader),
                    None => self.leaders.remove(&group),
                };
                if hint.is_some() && open.hops < HOPS_MAX {
                    open.hops += 1;
                    self.attempt(context);
                } else {
                    self.back_off(context);
                }
            }
            RefusalReason::Moved { shard, epoch, group } => {
                let known = self.owners.entry(shard).or_insert(Owner { group, epoch: 0 });
                if known.epoch < epoch && open.hops < HOPS_MAX {
                    *known = Owner { group, epoch };
                    open.hops += 1;
                    self.attempt(context);
                } else {
                    self.back_off(context);
                }
            }
            // Another node may know where the shard is.
            RefusalReason::WrongGroup { .. } => {
                self.leaders.retain(|_, leader| *leader != node);
                self.back_off(context);
            }
            RefusalReason::Busy
            | RefusalReason::DiskFull
            | RefusalReason::Frozen { .. }
            | RefusalReason::WindowFull { .. } => {
                self.back_off(context);
            }
            RefusalReason::SessionUnknown | RefusalReason::SequencePast => {
                if let Some((session, _)) = open.session {
                    context.sessions.lost(open.shard, session);
                }
                if open.may_be_received {
                    self.finish(context, None, Outcome::Unknown(reason.to_string()));
                } else {
                    open.session = None;
                    self.back_off(context);
                }
            }
            RefusalReason::TooLong { .. }
            | RefusalReason::Stopping
            | RefusalReason::MembersBusy
            | RefusalReason::Compacted { .. }
            | RefusalReason::Unfit(_) => panic!("unexpected refusal `{reason}`"),
        }
    }

    fn attempt(&mut self, context: &mut Context<'_>) {
        let open = self.open.as_mut().expect("an operation is open");
        if open.session.is_none() && open.call != Call::Read {
            open.session = context.sessions.take(open.shard);
        }
        let key = open.key.as_bytes().to_vec();
        let body = match (&open.call, open.session) {
            (Call::Read, _) => RequestBody::Read { key, level: context.plan.read_level(self.id.0) },
            (_, None) => RequestBody::OpenSession { shard: open.shard },
            (call, Some((session, sequence))) => {
                let settled = context.sessions.settled(open.shard, session, sequence);
                RequestBody::Write { session, sequence, settled, key, op: op_of(call) }
            }
        };
        let group = owner(&self.owners, context.plan, open.shard);
        let any_node =
            matches!(body, RequestBody::Read { level: ReadLevel::Stale | ReadLevel::Follower, .. });
        let node = self.leaders.get(&group).copied().filter(|_| !any_node).unwrap_or_else(|| {
            self.round_robin += 1;
            NodeId(1 + self.round_robin % u32::try_from(context.plan.nodes).expect("a simulation is small"))
        });
        open.pending_at = Some(node);
        let connection = *self.connections.entry(node).or_insert_with(|| {
            *context.connections += 1;
            ClientKey(*context.connections)
        });
        let at_us = (context.now_us + ATTEMPT_US).min(open.deadline_us.max(context.now_us + 1));
        self.number += 1;
        let epoch = self.owners.get(&open.shard).map_or(1, |owner| owner.epoch);
        let request = Request { id: self.number, epoch, body };
        context.actions.push(Action::Send { node, connection, request });
        context.actions.push(Action::Wake { at_us, number: self.number });
    }

    /// Abandons an unanswered attempt and closes its connection.
    fn lost(&mut self, context: &mut Context<'_>, node: NodeId) {
        let open = self.open.as_mut().expect("an operation is open");
        open.may_be_received |= open.session.is_some();
        self.leaders.retain(|_, leader| *leader != node);
        if let Some(connection) = self.connections.remove(&node) {
            context.actions.push(Action::Hangup { node, connection });
        }
    }

    fn back_off(&mut self, context: &mut Context<'_>) {
        let open = self.open.as_mut().expect("an operation is open");
        let full = (BACKOFF_FIRST_US << open.backoffs.min(10)).min(BACKOFF_MAX_US);
        let at_us = context.now_us + context.rng.random_range(full / 2..=full);
        open.backoffs += 1;
        open.hops = 0;
        if at_us < open.deadline_us {
            self.number += 1;
            context.actions.push(Action::Wake { at_us, number: self.number });
        } else if open.may_be_received {
            self.finish(context, None, Outcome::Unknown("timed out".to_owned()));
        } else {
            self.finish(context, None, Outcome::Failed("no node accepted the request in time".to_owned()));
        }
    }

    fn finish(&mut self, context: &mut Context<'_>, node: Option<NodeId>, outcome: Outcome) {
        let open = self.open.take().expect("an operation is open");
        if let Some((session, sequence)) = open.session {
            context.sessions.release(open.shard, session, sequence);
        }
        let (answered, unknown) =
            (matches!(outcome, Outcome::Ok(..)), matches!(outcome, Outcome::Unknown(_)));
        if let (true, Some(node)) = (answered, node) {
            self.leaders.insert(owner(&self.owners, context.plan, open.shard), node);
        }
        let (time_ns, node) = (context.now_us * 1_000, node.map(|node| node.to_string().into()));
        context.history.push(Event::Return { op: open.op, time_ns, outcome, node });
        self.number += 1;
        context.actions.push(Action::Finished { slot: open.slot, answered, unknown });
    }
}

impl Sessions {
    /// Assigns the next sequence number, if the shard has a session.
    fn take(&mut self, shard: ShardId) -> Option<(SessionId, u64)> {
        let shared = self.0.get_mut(&shard)?;
        let sequence = shared.next;
        shared.next += 1;
        shared.open.insert(sequence);
        Some((shared.session, sequence))
    }

    /// Records a new session, unless another client was faster.
    fn opened(&mut self, shard: ShardId, session: SessionId) {
        self.0.entry(shard).or_insert(SharedSession { session, next: 1, open: BTreeSet::new() });
    }

    /// Forgets a session that the cluster no longer knows.
    fn lost(&mut self, shard: ShardId, session: SessionId) {
        if self.0.get(&shard).is_some_and(|shared| shared.session == session) {
            self.0.remove(&shard);
        }
    }

    /// Releases a sequence number that will not be retried.
    fn release(&mut self, shard: ShardId, session: SessionId, sequence: u64) {
        if let Some(shared) = self.0.get_mut(&shard).filter(|shared| shared.session == session) {
            shared.open.remove(&sequence);
        }
    }

    /// The sequence number up to which all writes have ended, to send with the write `sequence`.
    fn settled(&self, shard: ShardId, session: SessionId, sequence: u64) -> u64 {
        let shared = self.0.get(&shard).filter(|shared| shared.session == session);
        shared.and_then(|shared| shared.open.first()).map_or(sequence - 1, |first| first - 1)
    }
}

fn owner(known: &BTreeMap<ShardId, Owner>, plan: &Plan, shard: ShardId) -> GroupId {
    if let Some(owner) = known.get(&shard) {
        return owner.group;
    }
    let groups = u32::try_from(plan.initial_groups()).expect("a simulation is small");
    GroupId(1 + shard.0 % groups)
}

fn op_of(call: &Call) -> WriteOp {
    let bytes = |value: &Value| value.as_str().as_bytes().to_vec();
    match call {
        Call::Read => panic!("a read is not a write"),
        Call::Txn(_) => panic!("these clients send no transactions"),
        Call::Write(value) => WriteOp::Put(bytes(value)),
        Call::Append(value) => WriteOp::Append(bytes(value)),
        Call::Delete => WriteOp::Delete,
        Call::Cas { expected, new } => {
            WriteOp::Cas { expected: expected.as_ref().map(bytes), new: bytes(new) }
        }
    }
}

fn text(value: Vec<u8>) -> Value {
    Value::from(String::from_utf8(value).expect("this workload writes text"))
}

fn history_version(version: Version) -> ordeal_history::Version {
    ordeal_history::Version { epoch: version.epoch, index: version.index }
}
