//! Migration messages between the leaders of two groups. They may be lost, delayed or duplicated.

use ordeal_client::wire::{GroupId, MoveId, NodeId, ShardId};
use serde::{Deserialize, Serialize};

use crate::shard::moving::{Cursor, MigrationOutcome, Seal};

/// The range that a chunk covers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkRange {
    /// Where it begins.
    pub from: Cursor,
    /// Where it ends.
    pub to: Cursor,
}

impl Message {
    /// The migration that the message belongs to.
    #[must_use]
    pub fn move_id(&self) -> MoveId {
        match *self {
            Message::Offer { id, .. }
            | Message::Part { id, .. }
            | Message::Last { id, .. }
            | Message::Ask { id, .. }
            | Message::Progress { id, .. } => id,
        }
    }
}

/// A migration message with its origin.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    /// The sending group.
    pub from: GroupId,
    /// That group's leader at the time of sending. A message that reaches a follower is forwarded once.
    pub writer: NodeId,
    /// The message.
    pub message: Message,
}

/// A message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    /// From the donor: start the import and report progress.
    Offer {
        /// The shard.
        shard: ShardId,
        /// The migration.
        id: MoveId,
        /// The epoch in which the recipient is to own it.
        epoch: u64,
    },
    /// From the donor: a chunk.
    Part {
        /// The shard.
        shard: ShardId,
        /// The migration.
        id: MoveId,
        /// The chunk's range.
        way: ChunkRange,
        /// Its bytes.
        #[serde(with = "serde_bytes")]
        bytes: Vec<u8>,
    },
    /// From the donor: the final chunk of a frozen shard.
    Last {
        /// The shard.
        shard: ShardId,
        /// The migration.
        id: MoveId,
        /// The chunk's range.
        way: ChunkRange,
        /// Its bytes.
        #[serde(with = "serde_bytes")]
        bytes: Vec<u8>,
        /// The summary that the complete copy must match.
        seal: Seal,
    },
    /// From the donor: decide now, refusing unless the shard is already adopted.
    Ask {
        /// The shard.
        shard: ShardId,
        /// The migration.
        id: MoveId,
        /// The epoch in which the recipient would own it.
        epoch: u64,
    },
    /// From the recipient: its decision and progress.
    Progress {
        /// The shard.
        shard: ShardId,
        /// The migration.
        id: MoveId,
        /// The decision in its log.
        fate: MigrationOutcome,
        /// The import's position, while it is open.
        cursor: Option<Cursor>,
    },
}
