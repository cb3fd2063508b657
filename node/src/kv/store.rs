//! One shard's versioned keys and values, with exactly-once writes.

use std::sync::Arc;

use ordeal_client::wire::txn::Txn;
use ordeal_client::wire::{
    Mark, RefusalReason, Reply, SESSION_WINDOW_MAX, SessionId, VALUE_BYTES_MAX, Version, WriteOp,
};
use ordeal_wal::mutant;

use super::digest;
use super::history::{Event, History, Kept};
use super::item::Item;
use super::parts::Parts;
use super::session::{Claim, SequenceStatus, Session, Sessions};

/// A [`WriteOp`] that borrows from its encoded command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Op<'a> {
    /// Set the value.
    Put(&'a [u8]),
    /// Add bytes to the end of the value; an absent one counts as empty.
    Append(&'a [u8]),
    /// Remove the key.
    Delete,
    /// Set the value if the present one is as expected.
    Cas {
        /// The value that must be there; `None`: the key must be absent.
        expected: Option<&'a [u8]>,
        /// The value to set.
        new: &'a [u8],
    },
    /// Execute an encoded transaction.
    Txn(&'a [u8]),
}

impl<'a> From<&'a WriteOp> for Op<'a> {
    fn from(op: &'a WriteOp) -> Op<'a> {
        match op {
            WriteOp::Put(value) => Op::Put(value),
            WriteOp::Append(tail) => Op::Append(tail),
            WriteOp::Delete => Op::Delete,
            WriteOp::Cas { expected, new } => Op::Cas { expected: expected.as_deref(), new },
            WriteOp::Txn(bytes) => Op::Txn(bytes),
        }
    }
}

/// A shard's data and sessions. Clones are copy-on-write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Kv {
    data: Parts,
    sessions: Sessions,
    history: History,
    /// Sum over `data`; the sessions keep their own.
    digest: u64,
    /// Offset from log index to moment; see [`Kv::moment`].
    moments: u64,
}

impl Kv {
    /// Creates an empty shard with the given change retention.
    #[must_use]
    pub fn new(kept: Kept) -> Self {
        Kv {
            data: Parts::default(),
            sessions: Sessions::default(),
            history: History::new(kept),
            digest: 0,
            moments: 0,
        }
    }

    /// The shard's logical time at `index`. Unlike the index, it keeps increasing when the shard migrates to
    /// another group. Session ids and expiry use it.
    #[must_use]
    pub fn moment(&self, index: u64) -> u64 {
        index.wrapping_add(self.moments)
    }

    /// Rebases logical time after a migration, so that `index` maps to `last + 1`.
    pub fn rebase_time(&mut self, last: u64, index: u64) {
        self.moments = last.wrapping_add(1).wrapping_sub(index);
    }

    /// The offset from log index to moment.
    #[must_use]
    pub fn moments(&self) -> u64 {
        self.moments
    }

    /// Restores that offset from a snapshot.
    pub fn set_moments(&mut self, moments: u64) {
        self.moments = moments;
    }

    /// Opens a session for the entry at `index`, expiring others if necessary.
    pub fn open_session(&mut self, index: u64) -> SessionId {
        self.sessions.open(self.moment(index))
    }

    /// Applies a write as `version`, or returns the cached reply if it is a retry. For a put, `command` must
    /// end with the key and value, which the stored item then shares.
    pub fn write(
        &mut self,
        version: Version,
        claim: Claim,
        key: &[u8],
        op: Op<'_>,
        command: &Arc<[u8]>,
    ) -> Reply {
        let turn = self.sessions.turn(claim);
        let is_fresh = matches!(turn, SequenceStatus::Fresh);
        let reply = match turn {
            SequenceStatus::Unknown => Reply::Refused(RefusalReason::SessionUnknown),
            SequenceStatus::Again(_) if mutant("retry-applied-twice") => {
                self.effect(version, key, op, command)
            }
            SequenceStatus::Past if mutant("late-duplicate-applied") => {
                self.effect(version, key, op, command)
            }
            SequenceStatus::Past => Reply::Refused(RefusalReason::SequencePast),
            SequenceStatus::Ahead => Reply::Refused(RefusalReason::WindowFull { limit: SESSION_WINDOW_MAX }),
            SequenceStatus::Again(Reply::CasFailed { found })
                if mutant("retried-cas-reported-as-success") =>
            {
                Reply::Written { created: version, replaced: found.map(|(_, version)| version) }
            }
            SequenceStatus::Again(reply) => reply,
            SequenceStatus::Fresh => self.effect(version, key, op, command),
        };
        self.sessions.note(claim, self.moment(version.index), is_fresh.then_some(&reply));
        reply
    }

    /// The value of a key, and its version.
    #[must_use]
    pub fn read(&self, key: &[u8]) -> Option<(Vec<u8>, Version)> {
        self.data.find(key).map(|item| (item.value().to_vec(), item.version()))
    }

    /// Appends an item from a snapshot. Returns false, changing nothing, if it violates the order of
    /// [`Kv::iter`].
    #[must_use]
    pub fn push(&mut self, item: Item) -> bool {
        let digest = item.digest();
        let pushed = self.data.push(item);
        if pushed {
            self.digest = self.digest.wrapping_add(digest);
        }
        pushed
    }

    /// Inserts or replaces a migrated item.
    pub fn stage(&mut self, item: Item) {
        self.digest = self.digest.wrapping_add(item.digest());
        if let Some(before) = self.data.put(item) {
            self.digest = self.digest.wrapping_sub(before.digest());
        }
    }

    /// Applies a migrated deletion.
    pub fn unstage(&mut self, key: &[u8]) {
        self.remove(key);
    }

    /// Drops the changes up to `floor` and appends migrated ones. Returns false if they are out of order.
    pub fn stage_history(&mut self, floor: Mark, events: Vec<Event>) -> bool {
        self.history.cut(floor);
        events.into_iter().all(|event| self.history.push(event))
    }

    /// Appends a change from a snapshot. Returns false if it is out of order.
    #[must_use]
    pub fn push_event(&mut self, event: Event) -> bool {
        self.history.push(event)
    }

    /// See [`History::trim`].
    pub(crate) fn trim_history(&mut self, bytes: usize) {
        self.history.trim(bytes);
    }

    /// The last changes.
    #[must_use]
    pub fn history(&self) -> &History {
        &self.history
    }

    /// An empty shard whose sessions have other limits than usual.
    #[cfg(test)]
    pub(crate) fn with_limits(limits: super::session::Limits) -> Self {
        Kv { sessions: Sessions::with_limits(limits), ..Kv::new(Kept::of(1)) }
    }

    /// Adds a session from a snapshot.
    pub fn insert_session(&mut self, id: SessionId, session: Session) {
        self.sessions.insert(id, session);
    }

    /// All items, in an order that follows from their keys alone.
    pub fn iter(&self) -> impl Iterator<Item = &Item> {
        self.data.iter()
    }

    /// The items after `key`, which need not exist, in the order of [`Kv::iter`]. All items for `None`.
    pub fn after(&self, key: Option<&[u8]>) -> impl Iterator<Item = &Item> {
        self.data.after(key)
    }

    /// The item of a key.
    #[must_use]
    pub fn item(&self, key: &[u8]) -> Option<&Item> {
        self.data.find(key)
    }

    /// The items, for [`look_ahead`](super::parts::look_ahead).
    pub(crate) fn parts(&self) -> &Parts {
        &self.data
    }

    /// The sessions.
    #[must_use]
    pub fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    /// How many keys there are.
    #[must_use]
    pub fn keys(&self) -> usize {
        self.data.len()
    }

    /// Digest of the items, sessions and retained changes. Maintained incrementally.
    #[must_use]
    pub fn digest(&self) -> u64 {
        digest::mix(&[self.digest, self.sessions.digest(), self.history.digest()])
    }

    fn effect(&mut self, version: Version, key: &[u8], op: Op<'_>, command: &Arc<[u8]>) -> Reply {
        match op {
            Op::Put(value) if value.len() > 1 << 16 && mutant("large-value-truncated") => {
                self.put(Item::new(key, &value[..1 << 16], version))
            }
            Op::Put(value) => self.put(Item::at_end_of(command, key, value, version)),
            Op::Append(tail) => self.append(version, key, tail),
            Op::Delete => Reply::Written { created: version, replaced: self.unset(version, key) },
            Op::Txn(bytes) => {
                let txn = Txn::from_bytes(bytes).unwrap_or_else(|error| {
                    panic!("transaction {version} was validated before it was proposed: {error}")
                });
                self.transact(version, &txn)
            }
            Op::Cas { expected, new } => {
                if self.data.find(key).map(Item::value) == expected {
                    return self.put(Item::new(key, new, version));
                }
                Reply::CasFailed { found: self.read(key) }
            }
        }
    }

    fn append(&mut self, version: Version, key: &[u8], tail: &[u8]) -> Reply {
        let before = self.data.find(key);
        let bytes = before.map_or(0, |item| item.value().len()) + tail.len();
        if bytes > VALUE_BYTES_MAX {
            return Reply::Refused(RefusalReason::TooLong {
                what: "value".to_owned(),
                bytes: bytes as u64,
                limit: VALUE_BYTES_MAX as u64,
            });
        }
        let after = before.map(|item| item.with_tail(tail, version));
        self.put(after.unwrap_or_else(|| Item::new(key, tail, version)))
    }

    fn put(&mut self, item: Item) -> Reply {
        Reply::Written { created: item.version(), replaced: self.set(item) }
    }

    /// Stores an item and returns the replaced version.
    pub(super) fn set(&mut self, item: Item) -> Option<Version> {
        let created = item.version();
        let digest = item.digest();
        self.digest = self.digest.wrapping_add(digest);
        self.history.note(item.clone(), digest, false);
        let before = self.data.put(item);
        if let Some(before) = &before {
            self.digest = self.digest.wrapping_sub(before.digest());
        }
        let replaced = before.map(|item| item.version());
        assert!(replaced < Some(created), "a key's versions must increase");
        replaced
    }

    /// Deletes a key and returns its version. Deleting an absent key records no change.
    pub(super) fn unset(&mut self, version: Version, key: &[u8]) -> Option<Version> {
        let is_old = |item: &Item| item.version().index + 200 < version.index;
        if mutant("delete-misses-old-key") && self.item(key).is_some_and(is_old) {
            return self.item(key).map(Item::version);
        }
        let before = self.remove(key)?;
        let removed = Item::new(key, &[], version);
        self.history.note(removed.clone(), removed.digest(), true);
        Some(before.version())
    }

    fn remove(&mut self, key: &[u8]) -> Option<Item> {
        let item = self.data.remove(key)?;
        self.digest = self.digest.wrapping_sub(item.digest());
        Some(item)
    }
}
