//! Model clients for migration tests. They pipeline and retry every kind of write, and verify each reply.

use std::collections::BTreeMap;
use std::sync::Arc;

use ordeal_client::wire::txn::{Compare, Operand, Relation, Txn, TxnOp, TxnResult};
use ordeal_client::wire::{RefusalReason, Reply, SessionId, ShardId, Version, WriteOp, shard_of};
use rand::RngExt;
use rand_pcg::Pcg32;

use super::moving::Stage;
use super::*;
use crate::kv::Op;

/// The number of settled writes kept for late duplicates.
const LATE_MAX: usize = 40;

/// The clients and the expected state of their keys.
pub(crate) struct Clients {
    shards: u32,
    keys: Vec<Vec<u8>>,
    clients: Vec<BTreeMap<ShardId, Session>>,
    /// The maximum number of unsettled writes per session.
    unsettled_max: usize,
    expected_data: BTreeMap<Vec<u8>, (Vec<u8>, Version)>,
    /// Settled writes and their replies.
    late: Vec<(Arc<[u8]>, Reply)>,
    /// Makes values unique.
    request_count: u64,
}

/// A client's session in one shard.
struct Session {
    id: SessionId,
    settled: u64,
    unsettled: BTreeMap<u64, Write>,
}

/// A write that is not settled.
struct Write {
    key: Vec<u8>,
    op: WriteOp,
    /// The reply from when the write took effect, if it has.
    first: Option<Reply>,
}

impl Session {
    fn command(&self, shard: ShardId, sequence: u64) -> Arc<[u8]> {
        let Write { key, op, .. } = &self.unsettled[&sequence];
        let (session, settled, op) = (self.id, self.settled, Op::from(op));
        Command::Write { shard, session, sequence, settled, key, op }.encode()
    }
}

impl Clients {
    pub(crate) fn new(count: usize, unsettled_max: usize, keys: Vec<Vec<u8>>, shards: u32) -> Self {
        let clients = (0..count).map(|_| BTreeMap::new()).collect();
        Clients {
            shards,
            keys,
            clients,
            unsettled_max,
            expected_data: BTreeMap::new(),
            late: Vec::new(),
            request_count: 0,
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.clients.len()
    }

    /// Sends one client request to the group.
    pub(crate) fn send_request(&mut self, client_index: usize, machine: &mut Machine, rng: &mut Pcg32) {
        self.request_count += 1;
        if !self.late.is_empty() && rng.random_range(0..8) == 0 {
            let client_index = rng.random_range(0..self.late.len());
            return self.send_late_duplicate(client_index, machine);
        }
        let key = self.keys[rng.random_range(0..self.keys.len())].clone();
        let shard = shard_of(&key, self.shards);
        if !self.clients[client_index].contains_key(&shard) {
            return self.open(client_index, shard, machine);
        }
        let sequence = self.sequence(client_index, &key, rng);
        self.write(client_index, shard, sequence, machine);
    }

    /// Retries every retryable write and reads every key.
    pub(crate) fn retry_all(&mut self, machine: &mut Machine) {
        for client_index in 0..self.clients.len() {
            let all = self.clients[client_index].iter().flat_map(|(&shard, session)| {
                session.unsettled.keys().map(move |&sequence| (shard, sequence))
            });
            for (shard, sequence) in all.collect::<Vec<_>>() {
                self.write(client_index, shard, sequence, machine);
            }
        }
        (0..self.late.len()).for_each(|client_index| self.send_late_duplicate(client_index, machine));
        self.read_all(machine);
    }

    /// Checks every key that the group serves against its expected value.
    pub(crate) fn read_all(&self, machine: &Machine) {
        self.keys.iter().for_each(|key| self.read(key, machine));
    }

    fn read(&self, key: &[u8], machine: &Machine) {
        let reply = machine.read(key);
        if !is_elsewhere(&reply) {
            assert_eq!(reply, Reply::Value(self.expected_data.get(key).cloned()), "{}", key.escape_ascii());
        }
    }

    fn open(&mut self, client_index: usize, shard: ShardId, machine: &mut Machine) {
        let Reply::SessionOpened(id) = answer(machine, &Command::OpenSession { shard }.encode()) else {
            return;
        };
        let taken = self.clients.iter().filter_map(|client| client.get(&shard)).any(|other| other.id == id);
        assert!(!taken, "the session id belongs to another client");
        self.clients[client_index].insert(shard, Session { id, settled: 0, unsettled: BTreeMap::new() });
    }

    /// Returns the sequence number of a new or retryable write.
    fn sequence(&mut self, client_index: usize, key: &[u8], rng: &mut Pcg32) -> u64 {
        let shard = shard_of(key, self.shards);
        let op = self.op(key, rng);
        let session = self.clients[client_index].get_mut(&shard).expect("the session is open");
        let is_full = session.unsettled.len() >= self.unsettled_max;
        if is_full || rng.random_range(0..16) == 0 {
            while let Some((&oldest, Write { first: Some(first), .. })) = session.unsettled.first_key_value()
            {
                self.late.push((session.command(shard, oldest), first.clone()));
                session.settled = oldest;
                session.unsettled.pop_first();
            }
            self.late.drain(..self.late.len().saturating_sub(LATE_MAX));
        }
        let again = session.unsettled.len();
        if again >= self.unsettled_max || (again > 0 && rng.random_range(0..2) == 0) {
            let position = rng.random_range(0..again);
            return *session.unsettled.keys().nth(position).expect("an unsettled write exists");
        }
        let next = session.unsettled.last_key_value().map_or(session.settled, |(&last, _)| last) + 1;
        session.unsettled.insert(next, Write { key: key.to_vec(), op, first: None });
        next
    }

    fn op(&self, key: &[u8], rng: &mut Pcg32) -> WriteOp {
        let new = format!("<{}>", self.request_count).into_bytes();
        match rng.random_range(0..10) {
            0..3 => WriteOp::Append(new),
            3 => WriteOp::Put(new),
            4..6 => WriteOp::Delete,
            6 => {
                let current = self.expected_data.get(key).map(|(value, _)| value.clone());
                WriteOp::Cas { expected: current.filter(|_| rng.random_range(0..3) > 0), new }
            }
            _ => WriteOp::Txn(self.txn(key, new, rng).to_bytes().expect("a valid transaction")),
        }
    }

    /// Compares a key, and writes it and another one of its shard.
    fn txn(&self, key: &[u8], new: Vec<u8>, rng: &mut Pcg32) -> Txn {
        let shard = shard_of(key, self.shards);
        let others = self.keys.iter().filter(|other| shard_of(other, self.shards) == shard && *other != key);
        let others: Vec<_> = others.collect();
        let (key, other) = (key.to_vec(), others[rng.random_range(0..others.len())].clone());
        let current = self.expected_data.get(&key);
        let with = match rng.random_range(0..4) {
            0 => Operand::Value(current.map(|(value, _)| value.clone())),
            1 => Operand::Version(current.map(|(_, version)| *version)),
            2 => Operand::Value(Some(new.clone())),
            _ => Operand::Version(None),
        };
        let relation = [Relation::Equal, Relation::NotEqual, Relation::Less][rng.random_range(0..3)];
        Txn {
            compares: vec![Compare { key: key.clone(), relation, with }],
            then: vec![
                TxnOp::Append { key: key.clone(), tail: new.clone() },
                TxnOp::Get { key: key.clone() },
                TxnOp::Delete { key: other.clone() },
            ],
            otherwise: vec![TxnOp::Put { key: other.clone(), value: new }, TxnOp::Get { key: other }],
        }
    }

    /// Sends or retries a write.
    fn write(&mut self, client_index: usize, shard: ShardId, sequence: u64, machine: &mut Machine) {
        let command = self.clients[client_index][&shard].command(shard, sequence);
        let reply = answer(machine, &command);
        if is_elsewhere(&reply) {
            return;
        }
        let (Stage::Owned { epoch } | Stage::Leaving { epoch, .. }) = machine.stage(shard) else {
            panic!("a group that does not serve {shard} replied {reply:?}")
        };
        let session = self.clients[client_index].get_mut(&shard).expect("the session is open");
        let write = session.unsettled.get_mut(&sequence).expect("it is not settled");
        if let Some(first) = &write.first {
            assert_eq!(*first, reply, "a retry gets the original reply");
            return;
        }
        let created = Version { epoch, index: machine.applied() };
        write.first = Some(reply.clone());
        let expected = effect(&mut self.expected_data, &write.key, &write.op, created);
        assert_eq!(reply, expected, "the write just took effect on the expected state");
    }

    /// Checks that a duplicate of a settled write has no effect.
    fn send_late_duplicate(&mut self, client_index: usize, machine: &mut Machine) {
        let (command, first) = &self.late[client_index];
        let reply = answer(machine, command);
        let past = Reply::Refused(RefusalReason::SequencePast);
        assert!(is_elsewhere(&reply) || reply == past || reply == *first, "{reply:?} after {first:?}");
    }
}

fn answer(machine: &mut Machine, command: &Arc<[u8]>) -> Reply {
    match machine.apply(machine.applied() + 1, command) {
        Applied::Reply(reply) => reply,
        Applied::Step(_) => panic!("a client command has a reply"),
    }
}

fn is_elsewhere(reply: &Reply) -> bool {
    use RefusalReason::{Frozen, Moved, WrongGroup};
    matches!(reply, Reply::Refused(Frozen { .. } | Moved { .. } | WrongGroup { .. }))
}

/// The reference model of a write's effect and reply.
fn effect(
    expected_data: &mut BTreeMap<Vec<u8>, (Vec<u8>, Version)>,
    key: &[u8],
    op: &WriteOp,
    created: Version,
) -> Reply {
    let found = expected_data.get(key).cloned();
    let replaced = found.as_ref().map(|(_, version)| *version);
    assert!(replaced < Some(created), "a key's versions must increase");
    let after = match op {
        WriteOp::Put(value) => value.clone(),
        WriteOp::Append(tail) => [found.map_or(Vec::new(), |(value, _)| value), tail.clone()].concat(),
        WriteOp::Delete => {
            expected_data.remove(key);
            return Reply::Written { created, replaced };
        }
        WriteOp::Cas { expected, new } => {
            if found.as_ref().map(|(value, _)| value) != expected.as_ref() {
                return Reply::CasFailed { found };
            }
            new.clone()
        }
        WriteOp::Txn(bytes) => {
            return transact(expected_data, &Txn::from_bytes(bytes).expect("a valid transaction"), created);
        }
    };
    expected_data.insert(key.to_vec(), (after, created));
    Reply::Written { created, replaced }
}

fn transact(expected_data: &mut BTreeMap<Vec<u8>, (Vec<u8>, Version)>, txn: &Txn, created: Version) -> Reply {
    let holds = |compare: &Compare| {
        let current = expected_data.get(&compare.key);
        let order = match &compare.with {
            Operand::Value(operand) => current.map(|(value, _)| value).cmp(&operand.as_ref()),
            Operand::Version(operand) => current.map(|(_, version)| *version).cmp(operand),
        };
        match compare.relation {
            Relation::Equal => order.is_eq(),
            Relation::NotEqual => order.is_ne(),
            Relation::Less => order.is_lt(),
            Relation::Greater => order.is_gt(),
        }
    };
    let succeeded = txn.compares.iter().all(holds);
    let mut one = |op: &TxnOp| {
        let write = match op {
            TxnOp::Get { key } => return TxnResult::Value(expected_data.get(key).cloned()),
            TxnOp::Put { value, .. } => WriteOp::Put(value.clone()),
            TxnOp::Append { tail, .. } => WriteOp::Append(tail.clone()),
            TxnOp::Delete { .. } => WriteOp::Delete,
        };
        match effect(expected_data, op.key(), &write, created) {
            Reply::Written { replaced, .. } => TxnResult::Written { replaced },
            other => panic!("{other:?} to a plain write"),
        }
    };
    let results = if succeeded { &txn.then } else { &txn.otherwise }.iter().map(&mut one).collect();
    Reply::Txn { succeeded, created, results }
}
