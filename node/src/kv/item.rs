//! An immutable key, value and version, shared between copies of the state.
//!
//! Snapshots store items in *runs*, with little-endian integers:
//!
//! ```text
//!   run  := item+
//!   item := key bytes u32 | value bytes u32 | epoch u64 | index u64 | key … | value …
//! ```
//!
//! Items decoded from a run share one allocation. Runs are short, so that a surviving item pins little
//! memory.

use std::sync::Arc;

use ordeal_client::wire::Version;

use super::digest;

/// A run ends once it reaches this size.
pub const RUN_BYTES: usize = 16 << 10;

/// Lengths and version of an item in a run.
const HEAD_BYTES: usize = 4 + 4 + 8 + 8;

/// A key with its value.
#[derive(Debug, Clone)]
pub struct Item {
    /// Holds the key followed by the value, and possibly other items.
    bytes: Arc<[u8]>,
    /// Where the key begins.
    at: u32,
    key_bytes: u32,
    value_bytes: u32,
    /// Checksum of the value.
    checksum: u32,
    /// Version of the last write.
    version: Version,
}

impl Item {
    /// Creates an item, copying the key and value.
    #[must_use]
    pub fn new(key: &[u8], value: &[u8], version: Version) -> Self {
        Item::with_checksum(key, [value, &[]], version, digest::checksum(0, value))
    }

    /// Creates an item that shares `bytes`, which must end with the key and value.
    #[must_use]
    pub fn at_end_of(bytes: &Arc<[u8]>, key: &[u8], value: &[u8], version: Version) -> Self {
        let at = bytes.len() - key.len() - value.len();
        assert!(bytes[at..].starts_with(key), "the bytes end with key and value");
        Item {
            bytes: Arc::clone(bytes),
            at: length(at),
            key_bytes: length(key.len()),
            value_bytes: length(value.len()),
            checksum: digest::checksum(0, value),
            version,
        }
    }

    /// The key.
    #[must_use]
    pub fn key(&self) -> &[u8] {
        &self.bytes[self.at as usize..][..self.key_bytes as usize]
    }

    /// The value.
    #[must_use]
    pub fn value(&self) -> &[u8] {
        &self.bytes[self.at as usize + self.key_bytes as usize..][..self.value_bytes as usize]
    }

    /// The write that made the value.
    #[must_use]
    pub fn version(&self) -> Version {
        self.version
    }

    /// Digest of the key, value and version.
    #[must_use]
    pub fn digest(&self) -> u64 {
        digest::mix(&[
            1,
            u64::from(self.key_bytes),
            u64::from(digest::checksum(0, self.key())),
            u64::from(self.value_bytes),
            u64::from(self.checksum),
            self.version.epoch,
            self.version.index,
        ])
    }

    /// Returns the item with `tail` appended to its value.
    pub(super) fn with_tail(&self, tail: &[u8], version: Version) -> Item {
        Item::with_checksum(self.key(), [self.value(), tail], version, digest::checksum(self.checksum, tail))
    }

    /// Returns a copy that shares no allocation with other items.
    #[must_use]
    pub fn alone(&self) -> Item {
        let own = self.key_bytes as usize + self.value_bytes as usize;
        if self.bytes.len() == own {
            return self.clone();
        }
        let bytes = Arc::from(&self.bytes[self.at as usize..][..own]);
        Item { bytes, at: 0, ..*self }
    }

    /// The encoded size in a run.
    #[must_use]
    pub fn run_bytes(&self) -> usize {
        HEAD_BYTES + self.key_bytes as usize + self.value_bytes as usize
    }

    /// Adds it to a run.
    pub fn write_to(&self, run: &mut Vec<u8>) {
        run.extend_from_slice(&self.key_bytes.to_le_bytes());
        run.extend_from_slice(&self.value_bytes.to_le_bytes());
        run.extend_from_slice(&self.version.epoch.to_le_bytes());
        run.extend_from_slice(&self.version.index.to_le_bytes());
        let (at, length) = (self.at as usize, self.run_bytes() - HEAD_BYTES);
        run.extend_from_slice(&self.bytes[at..][..length]);
    }

    /// Decodes the item at offset `at`, or `None` if it is truncated. The next one starts [`Item::run_bytes`]
    /// later.
    #[must_use]
    pub fn read_from(run: &Arc<[u8]>, at: usize) -> Option<Item> {
        let (Written { key, value, version }, _) = written(run.get(at..)?)?;
        Some(Item {
            bytes: Arc::clone(run),
            at: u32::try_from(at + HEAD_BYTES).ok()?,
            key_bytes: length(key.len()),
            value_bytes: length(value.len()),
            checksum: digest::checksum(0, value),
            version,
        })
    }

    /// Returns the first item's key and the rest of the run, or `None` if it is truncated.
    #[must_use]
    pub fn first_key(run: &[u8]) -> Option<(&[u8], &[u8])> {
        written(run).map(|(first, rest)| (first.key, rest))
    }

    fn with_checksum(key: &[u8], [value, tail]: [&[u8]; 2], version: Version, checksum: u32) -> Item {
        let (key_bytes, value_bytes) = (length(key.len()), length(value.len() + tail.len()));
        Item { bytes: joined([key, value, tail]), at: 0, key_bytes, value_bytes, checksum, version }
    }
}

/// An encoded item.
struct Written<'a> {
    key: &'a [u8],
    value: &'a [u8],
    version: Version,
}

/// Splits off the first item.
fn written(mut rest: &[u8]) -> Option<(Written<'_>, &[u8])> {
    let key_bytes = u32::from_le_bytes(take(&mut rest)?);
    let value_bytes = u32::from_le_bytes(take(&mut rest)?);
    let epoch = u64::from_le_bytes(take(&mut rest)?);
    let index = u64::from_le_bytes(take(&mut rest)?);
    let (key, tail) = rest.split_at_checked(key_bytes as usize)?;
    let (value, tail) = tail.split_at_checked(value_bytes as usize)?;
    Some((Written { key, value, version: Version { epoch, index } }, tail))
}

/// Concatenates with one allocation.
fn joined(pieces: [&[u8]; 3]) -> Arc<[u8]> {
    let mut bytes: Arc<[u8]> = std::iter::repeat_n(0, pieces.iter().map(|piece| piece.len()).sum()).collect();
    let mut rest = Arc::get_mut(&mut bytes).expect("the buffer is not shared yet");
    for piece in pieces {
        rest.split_off_mut(..piece.len()).expect("the buffer has the total length").copy_from_slice(piece);
    }
    bytes
}

fn length(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("the key and value limits are far lower")
}

impl PartialEq for Item {
    fn eq(&self, other: &Item) -> bool {
        self.key() == other.key() && self.value() == other.value() && self.version == other.version
    }
}

impl Eq for Item {}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (head, tail) = rest.split_first_chunk()?;
    *rest = tail;
    Some(*head)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(key: &str, value: &str, index: u64) -> Item {
        Item::new(key.as_bytes(), value.as_bytes(), Version { epoch: 1, index })
    }

    #[test]
    fn items_round_trip_through_a_run_and_a_truncated_one_is_rejected() {
        let items = [item("a", "", 1), item("", "value", 2), item("key", "x", 3)];
        let mut bytes = Vec::new();
        items.iter().for_each(|item| item.write_to(&mut bytes));
        let run: Arc<[u8]> = bytes.clone().into();
        let mut at = 0;
        for item in &items {
            let read = Item::read_from(&run, at).expect("an item starts here");
            assert_eq!((&read, read.digest()), (item, item.digest()));
            assert_eq!((&read.alone(), read.alone().bytes.len()), (item, item.run_bytes() - HEAD_BYTES));
            let short: Arc<[u8]> = bytes[..at + item.run_bytes() - 1].into();
            assert_eq!((Item::read_from(&short, at), Item::first_key(&short[at..])), (None, None));
            at += item.run_bytes();
            assert_eq!(Item::first_key(&bytes[at - item.run_bytes()..]), Some((item.key(), &bytes[at..])));
        }
        assert_eq!((at, Item::read_from(&run, at)), (run.len(), None));
        assert_eq!(Item::read_from(&run, at + 1), None);
        let endless: Arc<[u8]> = [&[0xff; 8][..], &[0; 100]].concat().into();
        assert_eq!(Item::read_from(&endless, 0), None);
    }

    #[test]
    fn an_item_shares_the_end_of_its_command() {
        let command: Arc<[u8]> = b"head key value".as_slice().into();
        let shared = Item::at_end_of(&command, b"key ", b"value", Version { epoch: 1, index: 1 });
        let own = item("key ", "value", 1);
        assert_eq!((&shared, shared.digest(), shared.run_bytes()), (&own, own.digest(), own.run_bytes()));
        assert!(Arc::ptr_eq(&shared.bytes, &command));
        assert_eq!((shared.alone().bytes.len(), Arc::strong_count(&command)), (9, 2));
    }

    #[test]
    fn appended_bytes_follow_the_value() {
        let whole = item("k", "onetwo", 2);
        let grown = item("k", "one", 1).with_tail(b"two", whole.version());
        assert_eq!((&grown, grown.digest()), (&whole, whole.digest()));
    }
}
