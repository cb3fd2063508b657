//! Names from earlier releases, kept so that programs written against them still compile.
//!
//! Each submodule holds the aliases that the public module of the same name re-exports. The workspace itself
//! must not use these names.

use ordeal_client::wire::{Configuration, GroupId, MoveId, NodeId, ShardId};

use crate::engine::{Engine, SnapshotJob};
use crate::kv::{Kv, Session};
use crate::mover::{Action, Message, Mover};
use crate::raft::{Index, Raft, Role, Term};
use crate::shard::Machine;
use crate::shard::moving::{Chunk, Cursor, MigrationOutcome};
use crate::storage::{KnownPeers, Storage, StorageError};

pub(crate) mod changes {
    pub use crate::shard::changes::ChangeBatch as Told;
}

pub(crate) mod membership {
    pub use crate::raft::membership::InvalidChange as Unfit;
}

pub(crate) mod message {
    pub use crate::mover::message::{ChunkRange as Way, Envelope as Letter};
}

pub(crate) mod mover {
    pub use crate::mover::{
        Action as Wish, BACKLOG_MAX as CROWD, CHUNK_BYTES as PARCEL_BYTES, CHUNKS_MAX as PARCELS_MAX,
        DECISION_TIMEOUT_TICKS as ASK_TICKS, DIRTY_MAX as NOTED_MAX, Envelope as Letter,
        FREEZE_CHANGES_MAX as LEFT_MAX, IMPORT_TIMEOUT_TICKS as FORSAKEN_TICKS,
        RESENDS_BEFORE_BACKOFF as LOST_TRIES_MAX, RETRY_TICKS as AGAIN_TICKS,
    };
}

pub(crate) mod moving {
    pub use crate::shard::moving::{Chunk as Parcel, MigrationOutcome as Fate};
}

pub(crate) mod raft {
    pub use crate::raft::{ChangeStatus as Changing, InvalidChange as Unfit};
}

pub(crate) mod session {
    pub use crate::kv::session::SequenceStatus as Turn;
}

pub(crate) mod shard {
    pub use crate::shard::ChangeBatch as Told;
}

pub(crate) mod storage {
    pub use crate::storage::KnownPeers as Acquaintances;
}

#[doc(hidden)]
impl SnapshotJob {
    pub fn give_state(&self, take: &mut dyn FnMut(&[u8])) {
        self.stream_state(take);
    }
}

#[doc(hidden)]
impl Engine {
    #[must_use]
    pub fn hands_over(&self) -> bool {
        self.is_transferring()
    }

    #[must_use]
    pub fn applies_much_next(&self) -> bool {
        self.has_large_apply_pending()
    }

    #[must_use]
    pub fn hurries_snapshots(&self) -> bool {
        self.has_urgent_snapshot()
    }

    pub fn standing(&self, group: GroupId) -> Option<(Term, Role, Index, Index)> {
        self.brief_status(group)
    }
}

#[doc(hidden)]
impl Session {
    pub fn become_later(&mut self, settled: u64, used: u64) {
        self.advance_to(settled, used);
    }
}

#[doc(hidden)]
impl Kv {
    pub fn go_on_from(&mut self, last: u64, index: u64) {
        self.rebase_time(last, index);
    }
}

#[doc(hidden)]
impl Mover {
    pub fn look(&mut self, machine: &Machine, configuration: &Configuration) {
        self.reconcile(machine, configuration);
    }

    pub fn hear(&mut self, machine: &Machine, from: GroupId, message: Message) {
        self.handle(machine, from, message);
    }

    pub fn wishes(&mut self) -> impl Iterator<Item = Action> {
        self.actions()
    }
}

#[doc(hidden)]
impl Raft {
    #[must_use]
    pub fn has_news(&self) -> bool {
        self.may_have_ready()
    }

    #[must_use]
    pub fn standing(&self) -> (Term, Role, Index, Index) {
        self.brief_status()
    }

    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        self.is_quiesced()
    }

    #[must_use]
    pub fn counting_on_us(&self) -> Vec<NodeId> {
        self.heartbeat_dependents()
    }

    #[must_use]
    pub fn wants_silence(&self) -> bool {
        self.suppresses_node_heartbeats()
    }

    #[must_use]
    pub fn is_handing_over(&self) -> bool {
        self.is_transferring()
    }
}

#[doc(hidden)]
impl Machine {
    #[must_use]
    pub fn snapshot_of_about(&self, bytes: usize) -> Vec<u8> {
        self.snapshot_with_capacity(bytes)
    }

    pub fn on_their_way(&self) -> impl Iterator<Item = ShardId> {
        self.migrating_shards()
    }

    #[must_use]
    pub fn fate(&self, shard: ShardId, id: MoveId, epoch: u64) -> MigrationOutcome {
        self.migration_outcome(shard, id, epoch)
    }

    #[must_use]
    pub fn is_parcel(&self, shard: ShardId, from: &Cursor, to: &Cursor, bytes: &[u8]) -> bool {
        self.is_valid_chunk(shard, from, to, bytes)
    }

    #[must_use]
    pub fn parcel(&self, shard: ShardId, from: &Cursor, bytes_max: usize) -> Option<Chunk> {
        self.chunk(shard, from, bytes_max)
    }
}

#[doc(hidden)]
impl Storage {
    pub fn acquaintances(&self) -> Result<KnownPeers, StorageError> {
        self.known_peers()
    }
}
