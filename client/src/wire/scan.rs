//! Paged, linearizable reads of one shard, for listing and backups.
//!
//! A shard's keys are ordered by hash. The order depends only on the keys, so a scan continues after a key at
//! any replica or later owner, whether or not that key still exists.

use serde::{Deserialize, Serialize};

use super::ids::{ShardId, Version};

/// Maximum entries in a page.
pub const PAGE_ENTRIES_MAX: u32 = 4_096;
/// A page ends once its keys and values reach this size.
pub const PAGE_BYTES: usize = 256 << 10;
/// Maximum keys examined for a page, which bounds the cost of a prefix that matches few.
pub const PAGE_EXAMINED_MAX: usize = 8_192;

/// A request for one page.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scan {
    /// The shard.
    pub shard: ShardId,
    /// Only keys with this prefix are returned.
    #[serde(with = "serde_bytes")]
    pub prefix: Vec<u8>,
    /// The previous page's [`ScanPage::next`]; `None` for the first page.
    #[serde(with = "serde_bytes")]
    pub after: Option<Vec<u8>>,
    /// Maximum entries, clamped to 1 to [`PAGE_ENTRIES_MAX`].
    pub limit: u32,
    /// Whether to return values.
    pub values: bool,
    /// Set to read all pages from one state of the shard. Otherwise each page reads the latest.
    pub pin: Option<Pin>,
}

/// Asks the node to retain a copy-on-write snapshot of the shard between pages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pin {
    /// A unique number of the reader, which has at most one snapshot per node.
    pub reader: u64,
    /// The previous page's [`ScanPage::at`]. If the node does not have that state, it replies with the
    /// *first* page of a newer one.
    pub at: Option<Version>,
}

/// One page of a shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanPage {
    /// The state that was read: the shard's epoch and its group's applied index.
    pub at: Version,
    /// The matching keys. A page may be empty and not be the last.
    pub entries: Vec<KeyValue>,
    /// The last key examined; `None` at the end of the shard.
    #[serde(with = "serde_bytes")]
    pub next: Option<Vec<u8>>,
}

/// A key with its value and version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyValue {
    /// The key.
    #[serde(with = "serde_bytes")]
    pub key: Vec<u8>,
    /// The value; empty unless values were requested.
    #[serde(with = "serde_bytes")]
    pub value: Vec<u8>,
    /// The version of the last write.
    pub version: Version,
}
