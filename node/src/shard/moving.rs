//! The shard migration protocol between a *donor* and a *recipient* group: copy first, freeze last, and let
//! the recipient's log decide. Migration state is replicated; the leaders drive the steps.
//!
//! ```text
//!   donor       Owned(e) ──ExportBegin──▶ Leaving ──Freeze──▶ Frozen ──ExportDone──▶ Away(e + 1)
//!                 ▲                          │                  │
//!                 └───────ExportCancel───────┘                  │   the copy travels in chunks, each from one
//!                 └──────────────────────Unfreeze───────────────┘   Cursor to the next
//!
//!   recipient   ──ImportBegin──▶ Arriving ──Parcel…──Adopt──▶ Owned(e + 1)
//!                                    └───────Refuse─────────▶ never again this move
//! ```
//!
//! Safety:
//! * The recipient accepts a chunk only at its exact cursor, so duplicate, late and deposed leaders' chunks
//!   have no effect, and any donor leader can resume.
//! * A fuzzy scan of keys and sessions is followed by everything changed since the export began, in log
//!   order. The watch history is sent alongside.
//! * A frozen shard serves neither reads nor writes.
//! * [`Step::Adopt`] succeeds only if the copy's digest and key count match the frozen shard's.
//! * Exactly one of `Adopt` and `Refuse` takes effect. The donor unfreezes only after `Refuse` and deletes
//!   only after `Adopt`. No clock is involved.
//! * Data belongs to a (shard, epoch) pair, so a shard that returns is distinct.

use ordeal_client::wire::{GroupId, Mark, MoveId, SessionId, ShardId};
use serde::{Deserialize, Serialize};

/// A position in a shard's copy. Everything before it has been received.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cursor {
    /// Items up to this key, in hash order; none for `None`.
    Items {
        /// The key.
        #[serde(with = "serde_bytes")]
        after: Option<Vec<u8>>,
    },
    /// All items, and sessions up to this one's reply.
    Sessions {
        /// The session and its last received sequence number, or `None` if it is complete.
        after: Option<(SessionId, Option<u64>)>,
    },
    /// All sessions, and the donor's changes up to an entry.
    Changes {
        /// Its index.
        upto: u64,
        /// Progress within the next entry's changes, if they were split.
        part: Option<Part>,
        /// Position in the watch history.
        watch_mark: Mark,
    },
}

/// Progress within one entry's changes: first its session, then its keys in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Part {
    /// The session's replies up to a sequence number.
    Session {
        /// Index of the entry.
        index: u64,
        /// The number.
        sequence: u64,
    },
    /// The session, and the keys up to this one.
    Key {
        /// Index of the entry.
        index: u64,
        /// The key.
        #[serde(with = "serde_bytes")]
        key: Vec<u8>,
    },
}

impl Cursor {
    /// The start of a copy.
    pub const START: Cursor = Cursor::Items { after: None };
}

/// A migration step in a log. Steps are idempotent, and have no effect if their precondition fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step<'a> {
    /// Donor: start tracking changes.
    ExportBegin {
        /// The epoch in which it owns the shard.
        epoch: u64,
        /// The recipient.
        to: GroupId,
    },
    /// Donor: stop serving the shard.
    Freeze,
    /// Donor: the recipient has adopted the shard.
    ExportDone,
    /// Donor: cancel the migration, started or not. No effect once the shard is frozen.
    ExportCancel,
    /// Donor: resume serving, because the recipient has refused.
    Unfreeze,
    /// Recipient: start an import.
    ImportBegin {
        /// The epoch in which it is to own the shard.
        epoch: u64,
        /// The donor.
        from: GroupId,
    },
    /// Recipient: apply a chunk.
    Chunk {
        /// The encoded chunk.
        bytes: &'a [u8],
    },
    /// Recipient: apply the final chunk, and take ownership if the copy is complete.
    Adopt {
        /// The summary that the complete copy must match.
        seal: Seal,
        /// The final chunk.
        bytes: &'a [u8],
    },
    /// Recipient: permanently refuse this migration, unless it is already adopted.
    Refuse {
        /// The epoch in which it would own the shard.
        epoch: u64,
    },
}

impl<'a> Step<'a> {
    /// The step that applies an encoded chunk.
    pub(crate) fn chunk(bytes: &'a [u8]) -> Self {
        Step::Chunk { bytes }
    }
}

/// A summary of a frozen shard, which its copy must match.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seal {
    /// Digest of the items, sessions and retained changes.
    pub digest: u64,
    /// How many keys there are.
    pub keys: u64,
    /// The shard's logical time when it was frozen.
    pub moment: u64,
    /// Sessions that were not used since this moment have expired.
    pub oldest_use: u64,
}

/// A shard's migration stage in one group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stage {
    /// It is not here, and never was.
    Absent,
    /// It is served here.
    Owned {
        /// The epoch.
        epoch: u64,
    },
    /// It is served here, and being copied.
    Leaving {
        /// The epoch.
        epoch: u64,
        /// The migration.
        id: MoveId,
        /// The recipient.
        to: GroupId,
    },
    /// It is here, complete, and not served.
    Frozen {
        /// The epoch.
        epoch: u64,
        /// The migration.
        id: MoveId,
        /// The recipient.
        to: GroupId,
    },
    /// It is being imported.
    Arriving {
        /// In which epoch it will be owned here.
        epoch: u64,
        /// The migration.
        id: MoveId,
        /// The donor.
        from: GroupId,
        /// How far its copy has come.
        cursor: Cursor,
    },
    /// It has migrated away.
    Away {
        /// The epoch in which the recipient owned it.
        epoch: u64,
        /// The recipient.
        to: GroupId,
    },
}

/// The recipient's decision on a migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MigrationOutcome {
    /// Undecided.
    Open,
    /// The recipient owns the shard, or did.
    Adopted,
    /// The recipient has permanently refused.
    Refused,
}

/// A chunk of a migrating shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chunk {
    /// The shard.
    pub shard: ShardId,
    /// Where it begins.
    pub from: Cursor,
    /// Where it ends; equal to `from` if nothing is left.
    pub to: Cursor,
    /// The payload for [`Step::Chunk`] or [`Step::Adopt`].
    pub bytes: Vec<u8>,
}
