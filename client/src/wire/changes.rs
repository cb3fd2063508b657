//! Types for watching a shard's changes.
//!
//! A shard's versions are totally ordered, even across migrations. The changes of one transaction share a
//! version and are numbered. A [`Mark`] is a position between two changes, from which any node can resume a
//! watch exactly.
//!
//! ```text
//!   changes    1.41  │  1.42   1.42   1.42  │  1.57           a transaction made three
//!   marks          1.41   1.42+1 1.42+2   1.42     1.57
//! ```

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::ids::{ShardId, Version, shard_of, shard_of_prefix};

/// A reply to [`RequestBody::Changes`](super::RequestBody::Changes) ends once it reaches this size, a quarter
/// of a client's backpressure threshold.
pub const CHANGES_BYTES_MAX: usize = 256 << 10;

/// A position in a shard's changes: after all earlier versions and after `delivered` changes of this one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Mark {
    /// The version.
    pub version: Version,
    /// The number of its changes, or [`Mark::ALL`].
    pub delivered: u32,
}

impl Mark {
    /// All changes of a version.
    pub const ALL: u32 = u32::MAX;

    /// Before the first change of a shard.
    pub const BEGINNING: Mark = Mark::after(Version { epoch: 0, index: 0 });

    /// After all changes of this version, and of those before it.
    #[must_use]
    pub const fn after(version: Version) -> Mark {
        Mark { version, delivered: Mark::ALL }
    }
}

impl Default for Mark {
    fn default() -> Self {
        Mark::BEGINNING
    }
}

impl fmt::Display for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.delivered {
            Mark::ALL => write!(f, "{}", self.version),
            count => write!(f, "{}+{count}", self.version),
        }
    }
}

impl fmt::Debug for Mark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// An invalid mark.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a version, expected one like 1.42 or, within a transaction, 1.42+1")]
pub struct MarkError(pub String);

impl FromStr for Mark {
    type Err = MarkError;

    /// Parses the [`fmt::Display`] form.
    fn from_str(text: &str) -> Result<Self, MarkError> {
        let read = || {
            let (version, count) = match text.split_once('+') {
                Some((version, count)) => (version, count.parse().ok().filter(|&count| count != Mark::ALL)?),
                None => (text, Mark::ALL),
            };
            let (epoch, index) = version.split_once('.')?;
            Some(Mark {
                version: Version { epoch: epoch.parse().ok()?, index: index.parse().ok()? },
                delivered: count,
            })
        };
        read().ok_or_else(|| MarkError(text.to_owned()))
    }
}

/// The keys to watch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Interest {
    /// One key.
    Key(#[serde(with = "serde_bytes")] Vec<u8>),
    /// All keys with a prefix.
    Prefix(#[serde(with = "serde_bytes")] Vec<u8>),
}

impl Interest {
    /// The key or the prefix.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        match self {
            Interest::Key(bytes) | Interest::Prefix(bytes) => bytes,
        }
    }

    /// Whether `key` matches.
    #[must_use]
    pub fn takes(&self, key: &[u8]) -> bool {
        match self {
            Interest::Key(wanted) => wanted == key,
            Interest::Prefix(prefix) => key.starts_with(prefix),
        }
    }

    /// The shard of all matching keys, or `None` if they may be in any.
    #[must_use]
    pub fn shard(&self, shards: u32) -> Option<ShardId> {
        match self {
            Interest::Key(key) => Some(shard_of(key, shards)),
            Interest::Prefix(prefix) => shard_of_prefix(prefix, shards),
        }
    }
}

/// A key was written, or removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The key.
    #[serde(with = "serde_bytes")]
    pub key: Vec<u8>,
    /// The complete new value; `None` for a deletion.
    #[serde(with = "serde_bytes")]
    pub value: Option<Vec<u8>>,
    /// The position after this change, with the write's version.
    pub mark: Mark,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(epoch: u64, index: u64, count: u32) -> Mark {
        Mark { version: Version { epoch, index }, delivered: count }
    }

    #[test]
    fn marks_round_trip_through_text() {
        for (text, expected) in
            [("1.42", mark(1, 42, Mark::ALL)), ("2.7+3", mark(2, 7, 3)), ("0.0", Mark::BEGINNING)]
        {
            assert_eq!((expected.to_string().as_str(), text.parse()), (text, Ok(expected)));
        }
        for invalid in ["", "1", "1.", ".1", "1.2+", "1.2+x", "1.2+4294967295", "-1.2", "1.2.3", "1.2 "] {
            assert!(invalid.parse::<Mark>().is_err(), "{invalid}");
        }
    }

    #[test]
    fn marks_are_ordered_as_the_changes_are() {
        let all = [Mark::BEGINNING, mark(1, 41, 1), mark(1, 41, Mark::ALL), mark(1, 42, 1), mark(1, 42, 2)];
        assert!(all.is_sorted() && all[4] < mark(1, 42, Mark::ALL) && mark(1, 99, 1) < mark(2, 3, 1));
    }

    #[test]
    fn a_prefix_with_a_complete_tag_is_in_one_shard() {
        let shard = |text: &str| Interest::Prefix(text.into()).shard(64);
        assert_eq!(shard("{user7}."), Some(shard_of(b"{user7}.name", 64)));
        assert_eq!(shard("a{user7}"), Some(shard_of(b"a{user7}b{c}", 64)));
        for open in ["", "user7", "{user7", "{}", "{}{user7}", "user7}"] {
            assert_eq!(shard(open), None, "{open}");
        }
        assert_eq!(Interest::Key(b"{".to_vec()).shard(64), Some(shard_of(b"{", 64)));
        assert!(
            Interest::Prefix(b"us".to_vec()).takes(b"user") && !Interest::Key(b"us".to_vec()).takes(b"user")
        );
    }
}
