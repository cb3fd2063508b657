//! Validates client requests and routes them to their group. In this module, `Err` carries an immediate
//! reply.

use std::sync::Arc;

use ordeal_client::wire::txn::Txn;
use ordeal_client::wire::{
    AdminChange, CommandId, GroupId, KEY_BYTES_MAX, Owner, ReadLevel, RefusalReason, Reply, Request,
    RequestBody, ShardId, VALUE_BYTES_MAX, shard_of,
};
use ordeal_wal::mutant;

use super::config::CONTROLLER;
use super::io::ClientKey;
use super::node::Engine;
use super::waiters::{Awaited, Waiter};
use crate::controller;
use crate::kv::{Claim, Op};
use crate::raft::{ProposeError, Raft};
use crate::shard::Command;

impl Engine {
    pub(super) fn request(&mut self, from: ClientKey, request: Request) {
        let Request { id, epoch, body } = request;
        let shard = self.shard_of(&body);
        let reply = match body {
            RequestBody::Status => panic!("the server answers status requests, because they need the clock"),
            RequestBody::OpenSession { shard } => self.open_session(from, id, shard),
            RequestBody::Read { key, level } => self.read(from, id, key, level),
            RequestBody::Write { session, sequence, settled, key, op } => {
                let claim = Claim { session, sequence, settled };
                self.write(from, id, claim, &key, Op::from(&op))
            }
            RequestBody::ChangeMembers { group, change } => self.change_members(from, id, group, change),
            RequestBody::Transfer { group, to } => Err(self.transfer(group, to)),
            RequestBody::Configuration { number } => self.query(from, id, number),
            RequestBody::Watch { after } => self.watch(from, id, after),
            RequestBody::Changes { shard, of, behind } => self.watch_changes(from, id, shard, of, behind),
            RequestBody::Admin { id: command, base, change } => self.admin(from, id, command, base, change),
            RequestBody::Scan(scan) => self.scan(from, id, scan),
            RequestBody::Usage => Err(Reply::Usage(Box::new(self.usage()))),
        };
        match (reply, shard) {
            (Ok(()), _) => {}
            // A client with a stale epoch is sent the newer owner.
            (Err(Reply::Refused(RefusalReason::NotLeader { .. })), Some(shard))
                if self.owner(shard).epoch > epoch && epoch > 0 =>
            {
                let Owner { group, epoch } = self.owner(shard);
                self.reply(from, id, Reply::Refused(RefusalReason::Moved { shard, epoch, group }));
            }
            (Err(reply), _) => self.reply(from, id, reply),
        }
    }

    /// The request's shard, if it has a valid one.
    fn shard_of(&self, body: &RequestBody) -> Option<ShardId> {
        match body {
            RequestBody::OpenSession { shard } | RequestBody::Changes { shard, .. } => {
                Some(*shard).filter(|shard| shard.0 < self.config.shards)
            }
            RequestBody::Read { key, .. } | RequestBody::Write { key, .. } => {
                Some(shard_of(key, self.config.shards))
            }
            RequestBody::Scan(scan) => Some(scan.shard).filter(|shard| shard.0 < self.config.shards),
            RequestBody::Usage
            | RequestBody::Status
            | RequestBody::ChangeMembers { .. }
            | RequestBody::Transfer { .. }
            | RequestBody::Configuration { .. }
            | RequestBody::Watch { .. }
            | RequestBody::Admin { .. } => None,
        }
    }

    fn open_session(&mut self, from: ClientKey, request: u64, shard: ShardId) -> Result<(), Reply> {
        if shard.0 >= self.config.shards {
            return Err(Reply::Refused(RefusalReason::WrongGroup { shard }));
        }
        self.propose_to(self.serving(shard), from, request, Command::OpenSession { shard }.encode())
    }

    fn write(
        &mut self,
        from: ClientKey,
        request: u64,
        claim: Claim,
        key: &[u8],
        op: Op<'_>,
    ) -> Result<(), Reply> {
        check_length("key", key, KEY_BYTES_MAX)?;
        match op {
            Op::Put(value) | Op::Append(value) => check_length("value", value, VALUE_BYTES_MAX)?,
            Op::Delete => {}
            Op::Cas { expected, new } => {
                check_length("value", expected.unwrap_or_default(), VALUE_BYTES_MAX)?;
                check_length("value", new, VALUE_BYTES_MAX)?;
            }
            Op::Txn(bytes) => check_txn(bytes, key, self.config.shards)?,
        }
        let shard = shard_of(key, self.config.shards);
        let Claim { session, sequence, settled } = claim;
        let group = self.serving(shard);
        if mutant("failed-cas-answered-locally")
            && let Op::Cas { expected, .. } = op
            && let Some(machine) = self.groups.get(group).filter(|g| g.leads()).and_then(|g| g.state.data())
            && let Reply::Value(found) = machine.read(key)
            && found.as_ref().map(|(value, _)| value.as_slice()) != expected
        {
            return Err(Reply::CasFailed { found });
        }
        self.admit(group, key, op)?;
        self.propose_to(
            group,
            from,
            request,
            Command::Write { shard, session, sequence, settled, key, op }.encode(),
        )
    }

    fn admin(
        &mut self,
        client: ClientKey,
        request: u64,
        id: CommandId,
        base: u64,
        change: AdminChange,
    ) -> Result<(), Reply> {
        self.check_placement(&change)?;
        let command = controller::Command::Admin { id, base, change }.encode();
        // Every replica must apply every entry, so an undecodable command must not enter the log.
        controller::Command::decode(&command)
            .map_err(|error| Reply::Refused(RefusalReason::invalid(error.to_string())))?;
        self.propose_to(CONTROLLER, client, request, command)
    }

    fn propose_to(
        &mut self,
        group: GroupId,
        client: ClientKey,
        request: u64,
        command: Arc<[u8]>,
    ) -> Result<(), Reply> {
        if !self.waiters.has_capacity(client) {
            return Err(Reply::Refused(RefusalReason::Busy));
        }
        if let Some(refusal) = self.groups.get(group).and_then(|group| self.refusal_when_full(&group.raft)) {
            return Err(refusal);
        }
        let member = self.groups.get_mut(group).ok_or_else(|| self.moves.elsewhere(group))?;
        match member.raft.propose(command) {
            Ok(id) => {
                self.waiters.add(Waiter { client, request, awaited: Awaited::Entry { group, id } });
                Ok(())
            }
            Err(error) => Err(self.not_proposed(group, error)),
        }
    }

    fn read(&mut self, client: ClientKey, request: u64, key: Vec<u8>, level: ReadLevel) -> Result<(), Reply> {
        check_length("key", &key, KEY_BYTES_MAX)?;
        let group = self.serving(shard_of(&key, self.config.shards));
        let start: fn(&mut Raft, u64) -> Result<(), ProposeError> = match level {
            ReadLevel::Stale => return Err(self.read_stale(group, &key)),
            ReadLevel::Linearizable => Raft::read,
            ReadLevel::Follower => Raft::read_here,
        };
        self.start_read(group, start, Waiter { client, request, awaited: Awaited::Read { key } })
    }

    fn read_stale(&mut self, group: GroupId, key: &[u8]) -> Reply {
        let here = self.groups.get(group);
        let here = here.filter(|group| !group.raft.membership().is_empty() && group.has_state());
        match here.and_then(|group| group.state.data()) {
            Some(machine) => self.turn.read(|| machine.read(key)),
            None => self.moves.elsewhere(group),
        }
    }

    fn query(&mut self, client: ClientKey, request: u64, number: Option<u64>) -> Result<(), Reply> {
        let awaited = Awaited::Configuration { number };
        self.start_read(CONTROLLER, Raft::read_here, Waiter { client, request, awaited })
    }

    pub(super) fn start_read(
        &mut self,
        group: GroupId,
        start: fn(&mut Raft, u64) -> Result<(), ProposeError>,
        waiter: Waiter,
    ) -> Result<(), Reply> {
        if !self.waiters.has_capacity(waiter.client) {
            return Err(Reply::Refused(RefusalReason::Busy));
        }
        let member = self.groups.get_mut(group).ok_or_else(|| self.moves.elsewhere(group))?;
        let token = self.waiters.add(waiter);
        start(&mut member.raft, token).map_err(|error| {
            self.waiters.take(token);
            self.not_proposed(group, error)
        })
    }

    /// Converts a Raft refusal into a reply.
    fn not_proposed(&self, group: GroupId, error: ProposeError) -> Reply {
        match error {
            ProposeError::Busy => Reply::Refused(RefusalReason::Busy),
            ProposeError::NotLeader { leader } => {
                let member = &self.groups[group];
                if member.raft.membership().is_empty() {
                    self.moves.elsewhere(group)
                } else {
                    member.not_leader(&self.config, leader)
                }
            }
        }
    }
}

/// Checks that `bytes` encode a single-shard transaction whose first key is `key`.
fn check_txn(bytes: &[u8], key: &[u8], shards: u32) -> Result<(), Reply> {
    let invalid = |text: String| Reply::Refused(RefusalReason::invalid(text));
    let txn = Txn::from_bytes(bytes).map_err(|error| invalid(error.to_string()))?;
    txn.shard(shards).map_err(|error| invalid(error.to_string()))?;
    let is_first = txn.keys().next() == Some(key);
    if is_first {
        Ok(())
    } else {
        Err(invalid("the request's key must be the transaction's first key".to_owned()))
    }
}

pub(super) fn check_length(what: &str, bytes: &[u8], limit: usize) -> Result<(), Reply> {
    if bytes.len() <= limit {
        return Ok(());
    }
    let (what, bytes, limit) = (what.to_owned(), bytes.len() as u64, limit as u64);
    Err(Reply::Refused(RefusalReason::TooLong { what, bytes, limit }))
}
