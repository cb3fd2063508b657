//! The state machine of a data group.
//!
//! Invariants:
//! * The state reflects exactly the entries through `applied`, each applied once and in order.
//! * A key is stored only in the shard given by [`shard_of`].
//! * A held shard is neither arriving nor away.
//!
//! Clones are copy-on-write, so another thread can serialize a snapshot while entries are applied.

use std::collections::BTreeMap;
use std::sync::Arc;

use ordeal_client::wire::txn::Txn;
use ordeal_client::wire::{GroupId, MoveId, RefusalReason, Reply, SessionId, ShardId, Version, shard_of};
use ordeal_wal::mutant;

use super::Command;
use super::export::{Changed, Export};
use super::import::Import;
use crate::kv::digest;
use crate::kv::parts::look_ahead;
use crate::kv::{Claim, Kept, Kv, Op};

pub use ordeal_client::wire::EPOCH_FIRST;

/// The replicated state machine of a data group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Machine {
    pub(super) applied: u64,
    /// Shards of the whole cluster.
    pub(super) shards: u32,
    /// Change retention per shard.
    pub(super) kept: Kept,
    pub(super) held: BTreeMap<ShardId, Arc<Held>>,
    /// Shards being imported.
    pub(super) arriving: BTreeMap<ShardId, Arc<Import>>,
    /// Shards that have migrated away.
    pub(super) away: BTreeMap<ShardId, Away>,
    /// The latest finished migration of each shard. Steps of it and of earlier ones start nothing.
    pub(super) spent: BTreeMap<ShardId, MoveId>,
}

/// A shard that the group owns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Held {
    /// How often it has changed its owner.
    pub(super) epoch: u64,
    pub(super) kv: Kv,
    /// Set while the shard is being exported.
    pub(super) leaving: Option<Export>,
}

/// Where a shard went.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Away {
    /// The epoch in which the other group owned it.
    pub(super) epoch: u64,
    pub(super) to: GroupId,
}

/// The result of applying a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Applied {
    /// The reply for the client, the same on every replica.
    Reply(Reply),
    /// A migration step. Discarded data is returned, because dropping it may be slow.
    Step(Option<Leftover>),
}

/// The data of an exported shard or an aborted import.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leftover(pub(super) LeftoverOf);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum LeftoverOf {
    Held(Arc<Held>),
    Arriving(Arc<Import>),
}

impl Machine {
    /// Creates the initial state, which owns the empty shards `owned` out of `shards`.
    #[must_use]
    pub fn new(shards: u32, owned: impl IntoIterator<Item = ShardId>) -> Self {
        Machine::keeping(shards, Kept::of(shards), owned)
    }

    /// Like [`Machine::new`], with the given change retention.
    #[must_use]
    pub fn keeping(shards: u32, kept: Kept, owned: impl IntoIterator<Item = ShardId>) -> Self {
        assert!(shards > 0, "a cluster has at least one shard");
        let empty = |shard: ShardId| {
            assert!(shard.0 < shards, "{shard} is one of {shards}");
            (shard, Arc::new(Held { epoch: EPOCH_FIRST, kv: Kv::new(kept), leaving: None }))
        };
        Machine {
            applied: 0,
            shards,
            kept,
            held: owned.into_iter().map(empty).collect(),
            arriving: BTreeMap::new(),
            away: BTreeMap::new(),
            spent: BTreeMap::new(),
        }
    }

    /// Applies the command at `index`.
    ///
    /// # Panics
    /// If `index` is not the next one, or the command is invalid. Commands are validated before they are
    /// proposed.
    pub fn apply(&mut self, index: u64, bytes: &Arc<[u8]>) -> Applied {
        let command = Command::decode(bytes)
            .unwrap_or_else(|error| panic!("entry {index} was validated before it was proposed: {error}"));
        self.advance(index);
        match command {
            Command::OpenSession { shard } => Applied::Reply(match self.served(shard) {
                Err(refusal) => Reply::Refused(refusal),
                Ok(held) => {
                    let session = held.kv.open_session(index);
                    if let Some(export) = &mut held.leaving {
                        export.note(index, Changed::Session(session));
                    }
                    Reply::SessionOpened(session)
                }
            }),
            Command::Write { shard, session, sequence, settled, key, op } => {
                assert!(shard_of(key, self.shards) == shard, "the key of entry {index} belongs to {shard}");
                Applied::Reply(match self.served(shard) {
                    Err(refusal) => Reply::Refused(refusal),
                    Ok(held) => {
                        let claim = Claim { session, sequence, settled };
                        let version = Version { epoch: held.epoch, index };
                        let reply = held.kv.write(version, claim, key, op, bytes);
                        held.note_write(version, session, (key, op), &reply);
                        reply
                    }
                })
            }
            Command::Move { shard, id, step } => match command.trimmed_to() {
                Some(bytes) => {
                    self.trim_history(shard, bytes);
                    Applied::Step(None)
                }
                None => Applied::Step(self.step(index, shard, id, step)),
            },
        }
    }

    /// Prefetches the memory that the commands will touch, since cache misses dominate in a large state. The
    /// result is meaningless and only defeats the optimizer.
    pub fn look_ahead<'a>(&'a self, commands: impl Iterator<Item = &'a [u8]>) -> u64 {
        let position = |bytes| match Command::decode(bytes) {
            Ok(Command::Write { shard, key, .. }) => self.held.get(&shard).map(|held| (held.kv.parts(), key)),
            Ok(Command::OpenSession { .. } | Command::Move { .. }) | Err(_) => None,
        };
        look_ahead(commands.filter_map(position))
    }

    /// Passes over the entry at `index`, which holds no command.
    pub fn skip(&mut self, index: u64) {
        self.advance(index);
    }

    /// Reads a key from the state as it is.
    #[must_use]
    pub fn read(&self, key: &[u8]) -> Reply {
        let shard = shard_of(key, self.shards);
        match self.held.get(&shard) {
            Some(held) if held.is_frozen() && !mutant("moves-read-while-frozen") => {
                Reply::Refused(RefusalReason::Frozen { shard })
            }
            Some(held) => Reply::Value(held.kv.read(key)),
            None => Reply::Refused(refusal(&self.away, shard)),
        }
    }

    /// Index of the last entry whose effect is in the state.
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// Checksum of the state, without `applied`: equal on all replicas that applied the same entries.
    #[must_use]
    pub fn digest(&self) -> u64 {
        let held = self.held.iter().map(|(shard, held)| held.digest(*shard));
        let arriving =
            self.arriving.iter().map(|(shard, import)| digest::mix(&[7, shard.0.into(), import.digest()]));
        let away = self
            .away
            .iter()
            .map(|(shard, away)| digest::mix(&[8, shard.0.into(), away.epoch, away.to.0.into()]));
        let spent = self.spent.iter().map(|(shard, id)| digest::mix(&[9, shard.0.into(), id.0]));
        let all = held.chain(arriving).chain(away).chain(spent);
        let cluster = digest::mix(&[12, self.shards.into(), self.kept.changes as u64]);
        all.fold(cluster, u64::wrapping_add)
    }

    /// All shards of the cluster, here or not.
    pub fn shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        (0..self.shards).map(ShardId)
    }

    /// How many keys there are.
    #[must_use]
    pub fn keys(&self) -> usize {
        self.held.values().map(|held| held.kv.keys()).sum()
    }

    /// How many sessions are open.
    #[must_use]
    pub fn sessions(&self) -> usize {
        self.held.values().map(|held| held.kv.sessions().len()).sum()
    }

    /// The shard, if it is served here.
    fn served(&mut self, shard: ShardId) -> Result<&mut Held, RefusalReason> {
        match self.held.get_mut(&shard) {
            Some(held) if held.is_frozen() && !mutant("moves-ownership-on-receipt") => {
                Err(RefusalReason::Frozen { shard })
            }
            Some(held) => Ok(Arc::make_mut(held)),
            None => Err(refusal(&self.away, shard)),
        }
    }

    fn advance(&mut self, index: u64) {
        assert!(index == self.applied + 1, "entry {index} follows {}", self.applied);
        self.applied = index;
    }
}

/// Why a shard that is not held is not served.
pub(super) fn refusal(away: &BTreeMap<ShardId, Away>, shard: ShardId) -> RefusalReason {
    match away.get(&shard) {
        Some(&Away { epoch, to }) => RefusalReason::Moved { shard, epoch, group: to },
        None => RefusalReason::WrongGroup { shard },
    }
}

impl Held {
    pub(super) fn is_frozen(&self) -> bool {
        self.leaving.as_ref().is_some_and(|export| export.frozen.is_some())
    }

    /// During an export, marks a write's session as dirty, and also its keys if it took effect now.
    fn note_write(
        &mut self,
        version: Version,
        session: SessionId,
        (key, op): (&[u8], Op<'_>),
        reply: &Reply,
    ) {
        let Some(export) = &mut self.leaving else { return };
        if self.kv.sessions().get(session).is_some() {
            export.note(version.index, Changed::Session(session));
        }
        match (reply, op) {
            (Reply::Written { created, .. }, _) if *created == version => {
                export.note(version.index, Changed::Key(key.into()));
            }
            (Reply::Txn { created, succeeded, .. }, Op::Txn(bytes)) if *created == version => {
                let txn = Txn::from_bytes(bytes).expect("the write was just applied");
                for op in txn.branch(*succeeded).iter().filter(|op| !op.is_read()) {
                    export.note(version.index, Changed::Key(op.key().into()));
                }
            }
            _ => {}
        }
    }

    fn digest(&self, shard: ShardId) -> u64 {
        let leaving = self.leaving.as_ref().map_or(0, Export::digest);
        digest::mix(&[u64::from(shard.0), self.epoch, self.kv.digest(), self.kv.moments(), leaving])
    }
}
