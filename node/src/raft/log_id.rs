//! Log positions, entries and snapshots.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Membership, shared_bytes};

/// Index of an entry, from 1; 0 is the place before the first.
pub type Index = u64;
/// A term, from 1; 0 is before the first election.
pub type Term = u64;

/// The identity of an entry: two logs that hold the same id hold the same entries up to it (Log Matching,
/// §5.3). Ordered by term, then index: the order of "more up-to-date" logs (§5.4.1). Prints as `42@5`,
/// index@term.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct LogId {
    /// Term of the leader that made the entry. First, because it decides the order.
    pub term: Term,
    /// Index in the log.
    pub index: Index,
}

impl LogId {
    /// Before the first entry.
    pub const ZERO: LogId = LogId { term: 0, index: 0 };

    /// The id `index@term`.
    #[must_use]
    pub const fn new(index: Index, term: Term) -> Self {
        LogId { term, index }
    }
}

impl fmt::Display for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.index, self.term)
    }
}

impl fmt::Debug for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// An entry of the log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Index and term.
    pub id: LogId,
    /// The content.
    pub payload: Payload,
}

/// The content of an entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Payload {
    /// The first entry of a term. Committing it commits all earlier entries (§8).
    Noop,
    /// An encoded state machine command. The log and outgoing messages share the bytes.
    Command(#[serde(with = "shared_bytes")] Arc<[u8]>),
    /// The configuration from this entry on (§6).
    Membership(Arc<Membership>),
}

impl Payload {
    /// Bytes of the command or the membership, 0 for a no-op. For limits.
    #[must_use]
    pub fn len(&self) -> usize {
        match self {
            Payload::Noop => 0,
            Payload::Command(bytes) => bytes.len(),
            Payload::Membership(membership) => membership.weight(),
        }
    }

    /// Whether the payload has no bytes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// The state machine's state after applying all entries through `last` (§7).
#[derive(Clone, PartialEq, Eq)]
pub struct Snapshot {
    /// The last entry whose effect is in `data`.
    pub last: LogId,
    /// The configuration at that entry.
    pub membership: Arc<Membership>,
    /// The encoded state. `None` for a large local snapshot that is only on disk.
    pub data: Option<Arc<Vec<u8>>>,
}

impl Snapshot {
    /// Returns the encoded state.
    ///
    /// # Panics
    /// If the state is only on disk.
    #[must_use]
    pub fn state(&self) -> &[u8] {
        self.data.as_ref().expect("the snapshot's state is in memory")
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = self.data.as_ref().map(|data| data.len());
        write!(f, "Snapshot({}, {bytes:?} bytes)", self.last)
    }
}
