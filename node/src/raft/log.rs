//! The in-memory log (§5.3): contiguous entries after a base, which is the last compacted entry (§7).
//!
//! Invariants, asserted on append:
//! * Indexes are absolute and consecutive, starting at `base.index + 1`.
//! * Terms never decrease.
//! * `lost` lists the slots that have an id but no payload (see `repair`).
//!
//! [`super::durability`] tracks how much of the log is on disk.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;

use super::{Config, DISCARD_BYTES_MIN, Entry, Index, LogId, Payload, Term};

/// Approximate size of an entry's header, so that empty commands also count towards limits.
pub(super) const ENTRY_OVERHEAD_BYTES: usize = 32;

/// The entries after a base.
#[derive(Debug, Clone)]
pub(super) struct Log {
    base: LogId,
    slots: VecDeque<Slot>,
    lost: BTreeSet<Index>,
    /// Total weight of the compacted entries. `bytes_end` is cumulative, so compaction updates no slot.
    base_bytes: u64,
    /// Long runs of removed entries (see `discard`).
    pub(super) discarded: Vec<VecDeque<Slot>>,
}

#[derive(Debug, Clone)]
pub(crate) struct Slot {
    id: LogId,
    /// `None` if the entry is lost.
    payload: Option<Payload>,
    /// Weight of everything up to and including this entry.
    bytes_end: u64,
}

impl Slot {
    fn entry(&self) -> Option<Entry> {
        Some(Entry { id: self.id, payload: self.payload.clone()? })
    }
}

impl Log {
    /// Creates an empty log after `base`.
    pub(super) fn new(base: LogId) -> Self {
        Log { base, slots: VecDeque::new(), lost: BTreeSet::new(), base_bytes: 0, discarded: Vec::new() }
    }

    /// The entry before the first.
    pub(super) fn base(&self) -> LogId {
        self.base
    }

    /// Index of the first entry that could be here.
    pub(super) fn first(&self) -> Index {
        self.base.index + 1
    }

    /// The last entry, or the base when there is none.
    pub(super) fn last(&self) -> LogId {
        self.slots.back().map_or(self.base, |slot| slot.id)
    }

    /// The entry at `index`, unless it is lost or out of range.
    pub(super) fn entry(&self, index: Index) -> Option<Entry> {
        self.slot(index)?.entry()
    }

    /// The term at `index`, including the base and lost entries.
    pub(super) fn term_at(&self, index: Index) -> Option<Term> {
        if index == self.base.index {
            Some(self.base.term)
        } else {
            self.slot(index).map(|slot| slot.id.term)
        }
    }

    /// Whether the log has this id, even as a lost entry. If so, all earlier entries match too (§5.3).
    pub(super) fn holds(&self, id: LogId) -> bool {
        self.term_at(id.index) == Some(id.term)
    }

    /// Appends an entry.
    pub(super) fn append(&mut self, entry: Entry) {
        self.push(entry.id, Some(entry.payload));
    }

    /// Appends a placeholder for a lost entry.
    pub(super) fn append_lost(&mut self, id: LogId) {
        self.push(id, None);
        self.lost.insert(id.index);
    }

    fn push(&mut self, id: LogId, payload: Option<Payload>) {
        let last = self.last();
        assert!(id.index == last.index + 1, "append of {id} after {last} leaves a gap");
        assert!(id.term >= last.term, "append of {id} after {last} decreases the term");
        let bytes_end = self.bytes_upto(last.index) + weight_of(payload.as_ref());
        self.slots.push_back(Slot { id, payload, bytes_end });
    }

    /// The ids of the lost entries, by ascending index.
    pub(super) fn lost(&self) -> impl DoubleEndedIterator<Item = LogId> {
        self.lost.iter().filter_map(|&index| self.slot(index).map(|slot| slot.id))
    }

    /// The number of lost entries.
    pub(super) fn lost_count(&self) -> usize {
        self.lost.len()
    }

    /// Index of the first lost entry.
    pub(super) fn first_lost(&self) -> Option<Index> {
        self.lost.first().copied()
    }

    /// Whether the log has this id as a lost entry.
    pub(super) fn is_lost(&self, id: LogId) -> bool {
        self.is_lost_at(id.index) && self.holds(id)
    }

    /// Whether the entry at `index` is lost.
    pub(super) fn is_lost_at(&self, index: Index) -> bool {
        self.lost.contains(&index)
    }

    /// Restores a lost entry. Call [`Log::recompute_weights_from`] after the last one.
    pub(super) fn fill(&mut self, entry: Entry) {
        assert!(self.is_lost(entry.id), "{} is not lost", entry.id);
        self.lost.remove(&entry.id.index);
        let at = to_usize(entry.id.index - self.first());
        self.slots[at].payload = Some(entry.payload);
    }

    /// Recomputes the cumulative weights from `index` on.
    pub(super) fn recompute_weights_from(&mut self, index: Index) {
        let mut bytes_end = self.bytes_upto(index - 1);
        for slot in self.slots.range_mut(to_usize(index - self.base.index - 1)..) {
            bytes_end += weight_of(slot.payload.as_ref());
            slot.bytes_end = bytes_end;
        }
    }

    /// Removes everything from `index` on.
    pub(super) fn truncate_from(&mut self, index: Index) {
        assert!(index > self.base.index, "truncation from {index} reaches the base {}", self.base);
        self.remove(to_usize(index - self.first()).min(self.slots.len())..self.slots.len());
        self.lost.split_off(&index);
    }

    /// Compacts the log through `index`, which becomes the base.
    pub(super) fn cut_upto(&mut self, index: Index) {
        let id = self.slot(index).map(|slot| slot.id);
        let Some(base) = id else {
            panic!("compaction up to {index} is outside {}..={}", self.first(), self.last().index)
        };
        self.base_bytes = self.bytes_upto(index);
        self.remove(0..to_usize(index - self.base.index));
        self.lost = self.lost.split_off(&(index + 1));
        self.base = base;
    }

    /// Discards all entries and restarts after `base`.
    pub(super) fn reset(&mut self, base: LogId) {
        self.remove(0..self.slots.len());
        *self = Log { discarded: std::mem::take(&mut self.discarded), ..Log::new(base) };
    }

    /// Removes the slots at these positions, which are at either end.
    fn remove(&mut self, positions: Range<usize>) {
        if positions.is_empty() {
            return;
        }
        let bytes = self.slots[positions.end - 1].bytes_end - self.slots[positions.start].bytes_end;
        if bytes < DISCARD_BYTES_MIN as u64 {
            self.slots.drain(positions);
        } else if positions.start == 0 && positions.end > self.slots.len() / 2 {
            // Move the shorter part.
            let kept = self.slots.split_off(positions.end);
            self.discarded.push(std::mem::replace(&mut self.slots, kept));
        } else {
            self.discarded.push(self.slots.drain(positions).collect());
        }
    }

    /// Returns the longest prefix of `from..=upto` that fits `bytes_max`, but at least one entry. Stops
    /// before a lost entry.
    pub(super) fn slice(&self, from: Index, upto: Index, bytes_max: usize) -> Vec<Entry> {
        let upto = upto.min(self.last().index);
        if from < self.first() || from > upto {
            return Vec::new();
        }
        let slots = self.slots.range(to_usize(from - self.first())..=to_usize(upto - self.first()));
        let end = self.bytes_upto(from - 1).saturating_add(bytes_max as u64);
        let count = slots.clone().take_while(|slot| slot.bytes_end <= end).count().max(1);
        let mut entries = Vec::with_capacity(count);
        entries.extend(slots.take(count).map_while(Slot::entry));
        entries
    }

    /// The last entry at or before `index` whose term is at most `term` (end of §5.3), unless it precedes the
    /// base.
    pub(super) fn last_not_above(&self, index: Index, term: Term) -> Option<LogId> {
        let count = index.checked_sub(self.base.index)?;
        let with_term = self.slots.partition_point(|slot| slot.id.term <= term) as u64;
        match count.min(with_term) {
            0 => (self.base.term <= term).then_some(self.base),
            number => self.slot(self.base.index + number).map(|slot| slot.id),
        }
    }

    /// The first index to keep after a snapshot at `last`, given the limits on trailing entries.
    pub(super) fn trailing_from(&self, last: Index, config: &Config) -> Index {
        let by_count = (last + 1).saturating_sub(config.trailing_entries);
        by_count.max(self.first_within(last.min(self.last().index), config.trailing_bytes))
    }

    /// The lowest index from which the entries through `upto` fit `bytes_max`; `upto + 1` if none fits.
    fn first_within(&self, upto: Index, bytes_max: u64) -> Index {
        let least = self.bytes_upto(upto).saturating_sub(bytes_max);
        if self.base_bytes >= least {
            return self.first();
        }
        // Drop entries through the first one that ends at or after `least`.
        self.first() + 1 + self.slots.partition_point(|slot| slot.bytes_end < least) as u64
    }

    /// Weight of the entries after `index`.
    pub(super) fn bytes_after(&self, index: Index) -> u64 {
        self.bytes_upto(self.last().index) - self.bytes_upto(index.max(self.base.index))
    }

    /// Bytes of the commands.
    pub(super) fn command_bytes(&self) -> usize {
        to_usize(self.bytes_after(self.base.index)) - self.slots.len() * ENTRY_OVERHEAD_BYTES
    }

    fn bytes_upto(&self, index: Index) -> u64 {
        self.slot(index).map_or(self.base_bytes, |slot| slot.bytes_end)
    }

    fn slot(&self, index: Index) -> Option<&Slot> {
        let offset = index.checked_sub(self.base.index)?.checked_sub(1)?;
        self.slots.get(usize::try_from(offset).ok()?)
    }
}

/// The size of an entry for the purpose of limits.
pub(super) fn weight(entry: &Entry) -> usize {
    entry.payload.len() + ENTRY_OVERHEAD_BYTES
}

fn weight_of(payload: Option<&Payload>) -> u64 {
    (payload.map_or(0, Payload::len) + ENTRY_OVERHEAD_BYTES) as u64
}

fn to_usize(number: u64) -> usize {
    usize::try_from(number).expect("an in-memory length fits in usize")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ordeal_client::wire::NodeId;

    use super::*;
    use crate::raft::Payload;

    fn log(base: LogId, terms: &[Term]) -> Log {
        let mut log = Log::new(base);
        for &term in terms {
            let id = LogId::new(log.last().index + 1, term);
            log.append(Entry { id, payload: Payload::Command(Arc::from(&b"four"[..])) });
        }
        log
    }

    #[test]
    fn indexes_are_absolute_after_compaction() {
        let mut log = log(LogId::ZERO, &[1, 1, 2, 3]);
        log.cut_upto(2);
        assert_eq!((log.first(), log.base(), log.last()), (3, LogId::new(2, 1), LogId::new(4, 3)));
        assert_eq!([0, 1, 2, 3, 4, 5].map(|i| log.term_at(i)), [None, None, Some(1), Some(2), Some(3), None]);
        assert_eq!(log.command_bytes(), 8);
        log.truncate_from(4);
        assert_eq!(log.last(), LogId::new(3, 2));
        assert_eq!(log.bytes_after(2), 36);
    }

    #[test]
    fn long_runs_of_removed_entries_are_not_freed_in_place() {
        let command: Arc<[u8]> = vec![0; 1 << 20].into();
        let mut log = Log::new(LogId::ZERO);
        for index in 1..=100 {
            log.append(Entry { id: LogId::new(index, 1), payload: Payload::Command(Arc::clone(&command)) });
        }
        for index in [2, 20, 70] {
            log.cut_upto(index);
            assert_eq!(log.entry(index + 1).unwrap().id.index, index + 1);
        }
        log.truncate_from(91);
        assert_eq!(log.last().index, 90);
        log.reset(LogId::new(200, 1));
        assert_eq!(Vec::from_iter(log.discarded.iter().map(VecDeque::len)), [18, 50, 10, 20]);
        assert_eq!(Arc::strong_count(&command), 1 + 98);
    }

    #[test]
    fn trailing_entries_are_bounded_in_bytes() {
        let mut log = log(LogId::new(10, 1), &[1, 1, 1, 1]); // 11..=14, 36 bytes each
        let from = |log: &Log, last, trailing_entries, trailing_bytes| {
            let config = Config::new(NodeId(1), [NodeId(1)].into_iter().collect(), 0);
            log.trailing_from(last, &Config { trailing_entries, trailing_bytes, ..config })
        };
        let by_bytes =
            |log: &Log, last| [0, 35, 36, 71, 72, 108, 1000].map(|bytes| from(log, last, 99, bytes));
        assert_eq!(by_bytes(&log, 13), [14, 14, 13, 13, 12, 11, 11]);
        assert_eq!([0, 1, 2, 3, 99].map(|entries| from(&log, 13, entries, 1000)), [14, 13, 12, 11, 11]);
        assert_eq!(from(&log, 14, 99, 72), 13);
        log.cut_upto(12);
        assert_eq!([0, 36, 72, 1000].map(|bytes| from(&log, 14, 99, bytes)), [15, 14, 13, 13]);
    }

    #[test]
    fn a_slice_is_cut_at_its_tail_and_never_empty() {
        let log = log(LogId::new(10, 1), &[1, 2, 2]);
        let indexes = |from, upto, bytes| -> Vec<Index> {
            log.slice(from, upto, bytes).iter().map(|entry| entry.id.index).collect()
        };
        assert_eq!(indexes(11, 13, 0), [11]);
        assert_eq!(indexes(11, 13, 72), [11, 12]);
        assert_eq!(indexes(12, 13, 1000), [12, 13]);
        assert_eq!(indexes(14, 13, 1000), [0; 0]);
    }

    #[test]
    fn lost_entries_keep_their_position_and_can_be_repaired() {
        let mut log = log(LogId::new(10, 1), &[1, 2]); // 11, 12
        log.append_lost(LogId::new(13, 2));
        log.append(Entry { id: LogId::new(14, 2), payload: Payload::Noop });
        log.append_lost(LogId::new(15, 3));
        assert_eq!((log.last(), log.entry(13), log.term_at(13)), (LogId::new(15, 3), None, Some(2)));
        assert_eq!(log.slice(12, 15, 1000).len(), 1, "a slice ends before a lost entry");
        assert_eq!(log.slice(13, 15, 1000).len(), 0);
        assert!(log.is_lost(LogId::new(13, 2)) && !log.is_lost(LogId::new(13, 1)));
        let payload = Payload::Command(Arc::from(&b"four"[..]));
        log.fill(Entry { id: LogId::new(13, 2), payload });
        log.recompute_weights_from(13);
        assert_eq!((log.bytes_after(12), log.first_lost()), (36 + 32 + 32, Some(15)));
        log.truncate_from(15);
        assert_eq!((log.lost_count(), log.slice(12, 15, 1000).len()), (0, 3));
        log.append_lost(LogId::new(15, 4));
        log.cut_upto(15);
        assert_eq!((log.lost_count(), log.base()), (0, LogId::new(15, 4)));
    }

    #[test]
    fn the_last_entry_not_above_a_term() {
        let log = log(LogId::new(2, 2), &[2, 4, 4, 7]);
        assert_eq!(log.last_not_above(6, 7), Some(LogId::new(6, 7)));
        assert_eq!(log.last_not_above(6, 6), Some(LogId::new(5, 4)));
        assert_eq!(log.last_not_above(4, 6), Some(LogId::new(4, 4)));
        assert_eq!(log.last_not_above(6, 3), Some(LogId::new(3, 2)));
        assert_eq!(log.last_not_above(2, 2), Some(LogId::new(2, 2)));
        assert_eq!(log.last_not_above(6, 1), None);
        assert_eq!(log.last_not_above(1, 9), None);
    }
}
