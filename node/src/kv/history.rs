//! A shard's recent changes, in log order, for watches. They are replicated state: snapshots include them and
//! they migrate with the shard, so a watcher can resume at any node.
//!
//! Changes are stored in copy-on-write parts. Invariants:
//! * Marks increase strictly, and every change above the *floor* is retained.
//! * The newest change is always kept; the others must fit the limits.
//! * The retained set and its digest depend only on the changes, the limits and the trims in the log.

use std::collections::VecDeque;
use std::sync::Arc;

use ordeal_client::wire::{Mark, Version};

use super::digest;
use super::item::Item;

/// Default retention over all shards: 10 s at 25,000 writes per second, ample for a failover.
const TOTAL_CHANGES: u32 = 1 << 18;

/// Byte budget per retained change, for a total of 128 MiB.
const BUDGET_BYTES_PER_CHANGE: usize = 512;

/// Memory overhead charged per change.
const CHANGE_BYTES: usize = 80;

/// A part is closed at this many changes, or at the byte limit below.
const PART_CHANGES: usize = 64;
const PART_BYTES: usize = 64 << 10;

/// Retention limits for one shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Kept {
    /// Changes.
    pub changes: usize,
    /// Their accounted size.
    pub bytes: usize,
}

impl Kept {
    /// The default: an equal share for each of `shards`, with a minimum.
    #[must_use]
    pub fn of(shards: u32) -> Kept {
        Kept::changes((TOTAL_CHANGES / shards.max(1)).clamp(64, 8_192))
    }

    /// Limits for `changes` changes of typical size.
    #[must_use]
    pub fn changes(changes: u32) -> Kept {
        let changes = changes as usize;
        Kept { changes, bytes: changes * BUDGET_BYTES_PER_CHANGE }
    }
}

/// A change of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// Key, value and version, shared with the live state. A deletion has an empty value.
    item: Item,
    removed: bool,
    /// Position among the changes of its version, from 1.
    part: u32,
    digest: u64,
}

impl Event {
    /// Creates change number `part`, counted from 1, of the item's version.
    #[must_use]
    pub fn new(item: Item, removed: bool, part: u32) -> Event {
        Event::with_digest(item.digest(), item, removed, part)
    }

    fn with_digest(of_item: u64, item: Item, removed: bool, part: u32) -> Event {
        let digest = digest::mix(&[13, of_item, u64::from(part), u64::from(removed)]);
        Event { item, removed, part, digest }
    }

    /// The key, new value and version.
    #[must_use]
    pub fn item(&self) -> &Item {
        &self.item
    }

    /// Whether the key was removed.
    #[must_use]
    pub fn is_removal(&self) -> bool {
        self.removed
    }

    /// The position after this change, assuming that its version has more changes.
    #[must_use]
    pub fn mark(&self) -> Mark {
        Mark { version: self.item.version(), delivered: self.part }
    }

    /// The position after this change, given the next one. Without one, its version is complete, because
    /// entries are applied atomically.
    #[must_use]
    pub fn behind(&self, next: Option<&Event>) -> Mark {
        let of_next = next.map(|next| next.item.version());
        if of_next == Some(self.item.version()) { self.mark() } else { Mark::after(self.item.version()) }
    }

    fn bytes(&self) -> usize {
        CHANGE_BYTES + self.item.key().len() + self.item.value().len()
    }
}

#[derive(Debug, Clone, Default)]
struct Part {
    events: Vec<Event>,
    bytes: usize,
}

/// The last changes of a shard.
#[derive(Debug, Clone)]
pub struct History {
    parts: VecDeque<Arc<Part>>,
    /// Expired changes at the start of the first part, which are freed with it.
    expired: usize,
    count: usize,
    bytes: usize,
    floor: Mark,
    /// Sum over the changes.
    digest: u64,
    limits: Kept,
}

impl History {
    /// Creates an empty history.
    #[must_use]
    pub fn new(limits: Kept) -> Self {
        let parts = VecDeque::new();
        History { parts, expired: 0, count: 0, bytes: 0, floor: Mark::BEGINNING, digest: 0, limits }
    }

    /// Records a write or deletion. `of_item` is the item's digest.
    pub(super) fn note(&mut self, item: Item, of_item: u64, removed: bool) {
        let part = match self.newest() {
            Some(newest) if newest.item.version() == item.version() => newest.part + 1,
            Some(_) | None => 1,
        };
        let noted = self.push(Event::with_digest(of_item, item, removed, part));
        assert!(noted, "a shard's versions must increase");
    }

    /// Appends a change. Returns false, changing nothing, if it is out of order.
    #[must_use]
    pub fn push(&mut self, event: Event) -> bool {
        if self.newest().map_or(self.floor, Event::mark) >= event.mark() {
            return false;
        }
        self.count += 1;
        self.bytes += event.bytes();
        self.digest = self.digest.wrapping_add(event.digest);
        let full = |part: &Arc<Part>| part.events.len() >= PART_CHANGES || part.bytes >= PART_BYTES;
        if self.parts.back().is_none_or(full) {
            self.parts.push_back(Arc::new(Part { events: Vec::with_capacity(PART_CHANGES), bytes: 0 }));
        }
        let last = Arc::make_mut(self.parts.back_mut().expect("just added"));
        last.bytes += event.bytes();
        last.events.push(event);
        self.evict(self.limits);
        true
    }

    /// Drops the oldest changes until the rest fit `bytes`, but keeps the newest.
    pub(crate) fn trim(&mut self, bytes: usize) {
        self.evict(Kept { bytes, ..self.limits });
    }

    /// The accounted size of the changes that [`History::trim`] can drop.
    pub(crate) fn trimmable_bytes(&self) -> usize {
        self.bytes - self.newest().map_or(0, Event::bytes)
    }

    /// Drops the changes up to `floor`.
    pub fn cut(&mut self, floor: Mark) {
        while self.oldest().is_some_and(|oldest| oldest.mark() <= floor) {
            self.forget();
        }
        self.floor = self.floor.max(floor);
    }

    /// The mark after which all changes are retained.
    #[must_use]
    pub fn floor(&self) -> Mark {
        self.floor
    }

    /// The position of the newest change.
    #[must_use]
    pub fn end(&self) -> Mark {
        self.newest().map_or(self.floor, |newest| newest.behind(None))
    }

    /// The changes after a mark, in order.
    pub fn behind(&self, mark: Mark) -> impl Iterator<Item = &Event> {
        let is_delivered = |part: &Arc<Part>| part.events.last().is_some_and(|last| last.mark() <= mark);
        // Fast path: watchers are usually up to date.
        let from = if self.parts.back().is_some_and(is_delivered) {
            self.parts.len()
        } else {
            self.parts.partition_point(is_delivered)
        };
        self.parts.range(from..).enumerate().flat_map(move |(at, part)| {
            let kept = &part.events[if from + at == 0 { self.expired } else { 0 }..];
            if at == 0 { &kept[kept.partition_point(|event| event.mark() <= mark)..] } else { kept }
        })
    }

    /// Digest of the changes and the floor.
    #[must_use]
    pub fn digest(&self) -> u64 {
        let Mark { version: Version { epoch, index }, delivered } = self.floor;
        digest::mix(&[14, epoch, index, u64::from(delivered), self.digest])
    }

    fn evict(&mut self, limits: Kept) {
        while self.count > 1 && (self.count > limits.changes || self.bytes > limits.bytes) {
            let (oldest, next) = (self.oldest().expect("one of several"), self.oldest_skipping(1));
            self.floor = oldest.behind(next);
            self.forget();
        }
    }

    fn newest(&self) -> Option<&Event> {
        self.parts.back().and_then(|part| part.events.last())
    }

    fn oldest(&self) -> Option<&Event> {
        self.oldest_skipping(0)
    }

    /// The oldest change after skipping `others`, which is 0 or 1.
    fn oldest_skipping(&self, others: usize) -> Option<&Event> {
        let here = self.parts.front()?.events.get(self.expired + others);
        here.or_else(|| self.parts.get(1)?.events.first())
    }

    /// Forgets the oldest change.
    fn forget(&mut self) {
        let oldest = self.oldest().expect("the history is not empty");
        let (bytes, digest) = (oldest.bytes(), oldest.digest);
        self.count -= 1;
        self.bytes -= bytes;
        self.digest = self.digest.wrapping_sub(digest);
        self.expired += 1;
        if self.expired == self.parts[0].events.len() {
            self.parts.pop_front();
            self.expired = 0;
        }
    }
}

impl PartialEq for History {
    fn eq(&self, other: &History) -> bool {
        self.floor == other.floor && self.behind(self.floor).eq(other.behind(other.floor))
    }
}

impl Eq for History {}
