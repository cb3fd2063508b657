//! The contents of one file: what a reader sees, what is durable, and what a power loss leaves of the difference.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::blocks::{BLOCK, Blocks, ZEROS, spans};
use super::ordered::{Append, Cut, Dirty, Replay, Step, StepKind};
use super::{Lost, Piece, Survives, Torn};

/// A file keeps this many steps. An older one becomes durable, as it would by write-back.
const STEPS_MAX: usize = 16;

/// The contents of a file. A *stamp* is a position in the [journal](super::journal).
#[derive(Debug, Clone, Default)]
pub(super) struct Content {
    /// Whether the file has been truncated to nothing since it was last closed.
    pub(super) is_replaced: bool,
    /// The stamp of a change that has zeroed a part of a block. ext4 writes that block when it commits the change.
    pub(super) zeroed_at: Option<u64>,
    /// The last block of the latest zeroed range. ext4 may or may not have written it.
    pub(super) zeroed_edge: Option<usize>,
    now: Blocks,
    durable: Blocks,
    /// The blocks that were written since the last sync.
    dirty: BTreeMap<usize, Dirty>,
    /// The blocks that were truncated or punched since then.
    dropped: BTreeSet<usize>,
    /// The smallest size to which the file was truncated since then.
    truncated_to: Option<usize>,
    /// The blocks that `fallocate` has reserved.
    reserved: Vec<Range<usize>>,
    /// On ext4, the journalled changes since the last sync, and the appends since the last of them.
    steps: Vec<Step>,
    appends: Vec<Append>,
    /// Counts resizes, holes and flushes. A sync that overlaps one covers the whole file.
    reshapes: u64,
    failed_syncs: u64,
}

/// What a file had unsynced when a sync began. The sync owes nothing to writes that come while it runs.
#[derive(Debug)]
pub(super) struct Unsynced {
    blocks: Vec<usize>,
    size: usize,
    reshapes: u64,
    failed_syncs: u64,
}

impl Content {
    /// Creates durable contents.
    pub(super) fn of(bytes: &[u8]) -> Content {
        let mut content = Content::default();
        content.write(0, bytes, 0);
        content.sync();
        content
    }

    pub(super) fn size(&self) -> usize {
        self.now.size
    }

    /// Returns what a reader sees.
    pub(super) fn blocks(&self) -> &Blocks {
        &self.now
    }

    /// Returns what every power loss leaves.
    pub(super) fn durable(&self) -> &Blocks {
        &self.durable
    }

    /// Reads up to `length` bytes.
    pub(super) fn read(&self, offset: usize, length: usize) -> Vec<u8> {
        self.now.read(offset, length)
    }

    /// Returns the bytes of the written and reserved blocks.
    pub(super) fn allocated(&self) -> usize {
        let unwritten = self.reserved.iter().map(|it| it.len() - self.now.map.range(it.clone()).count());
        (self.now.map.len() + unwritten.sum::<usize>()) * BLOCK
    }

    /// Returns how many of these blocks are neither written nor reserved.
    pub(super) fn holes(&self, indexes: Range<usize>) -> usize {
        let unwritten = |part: Range<usize>| part.len() - self.now.map.range(part).count();
        let overlaps =
            self.reserved.iter().map(|range| range.start.max(indexes.start)..range.end.min(indexes.end));
        let reserved: usize = overlaps.filter(|part| !part.is_empty()).map(unwritten).sum();
        unwritten(indexes) - reserved
    }

    pub(super) fn is_synced(&self) -> bool {
        self.dirty.is_empty()
            && self.dropped.is_empty()
            && self.steps.is_empty()
            && self.size() == self.durable.size
    }

    /// Returns whether writing the file back changes its metadata, beyond what the journal has already.
    pub(super) fn has_new_blocks(&self) -> bool {
        self.dirty.values().any(|dirty| dirty.is_new)
    }

    /// Returns whether the size on disk may be less than `size`.
    pub(super) fn may_be_shorter_than(&self, size: usize) -> bool {
        size > self.durable.size || !self.steps.is_empty()
    }

    pub(super) fn has_delayed_blocks(&self) -> bool {
        self.dirty.values().any(|dirty| dirty.is_delayed)
    }

    pub(super) fn has_blocks_in_flight(&self) -> bool {
        self.dirty.values().any(|dirty| dirty.is_in_flight)
    }

    pub(super) fn write(&mut self, offset: usize, mut bytes: &[u8], stamp: u64) {
        for (index, within) in spans(offset..offset + bytes.len()) {
            let is_new = !self.now.map.contains_key(&index);
            let is_delayed = is_new && !self.reserved.iter().any(|range| range.contains(&index));
            let (end, piece) = (index * BLOCK + within.end, bytes.split_off(..within.len()));
            let dirty = self.dirty.entry(index).or_insert(Dirty {
                stamp,
                end,
                is_new,
                is_delayed,
                is_in_flight: false,
            });
            (dirty.stamp, dirty.end) = (stamp, dirty.end.max(end));
            if end > self.now.size && (!dirty.is_new || self.zeroed_edge == Some(index)) {
                self.appends.pop_if(|last| last.stamp == stamp);
                self.appends.push(Append { stamp, size: end, is_certain: !dirty.is_new });
            }
            self.now.write(index, within.start, piece.expect("the spans cover the bytes"));
            self.now.size = self.now.size.max(end);
        }
    }

    /// Truncates the file or extends it with a hole.
    pub(super) fn resize(&mut self, size: usize) {
        if size < self.now.size {
            self.truncated_to = Some(self.truncated_to.map_or(size, |earlier| earlier.min(size)));
        }
        if size <= self.now.size {
            self.dropped.extend(self.now.map.range(size / BLOCK..).map(|(index, _)| index));
            self.forget(size.div_ceil(BLOCK)..usize::MAX);
            self.dirty.entry(size / BLOCK).and_modify(|dirty| dirty.end = dirty.end.min(size));
        }
        self.now.resize(size);
        self.reshapes += 1;
    }

    /// Turns whole blocks into a hole.
    pub(super) fn punch(&mut self, indexes: Range<usize>) {
        self.dropped.extend(self.now.map.range(indexes.clone()).map(|(index, _)| index));
        self.now.punch(indexes.clone());
        self.forget(indexes);
        self.reshapes += 1;
    }

    /// Overwrites bytes with zeros, except in holes and beyond the end.
    pub(super) fn zero(&mut self, bytes: Range<usize>, stamp: u64) {
        for (index, within) in spans(bytes.start..bytes.end.min(self.now.size)) {
            if self.now.map.contains_key(&index) {
                self.write(index * BLOCK + within.start, &ZEROS[within], stamp);
            }
        }
    }

    pub(super) fn reserve(&mut self, indexes: Range<usize>) {
        self.dirty.range_mut(indexes.clone()).for_each(|(_, dirty)| dirty.is_delayed = false);
        let touches = |other: &mut Range<usize>| other.start <= indexes.end && indexes.start <= other.end;
        let touching = self.reserved.extract_if(.., touches);
        let merged = touching.fold(indexes.clone(), |all, it| all.start.min(it.start)..all.end.max(it.end));
        self.reserved.push(merged);
    }

    fn forget(&mut self, indexes: Range<usize>) {
        self.dirty.extract_if(indexes.clone(), |_, _| true).for_each(drop);
        let rest =
            |it: &Range<usize>| [it.start..it.end.min(indexes.start), it.start.max(indexes.end)..it.end];
        self.reserved = self.reserved.iter().flat_map(rest).filter(|it| !it.is_empty()).collect();
    }

    /// Notes a journalled change that is about to be made. Returns a stamp if the journal must commit up to it.
    pub(super) fn add_step(&mut self, stamp: u64, kind: StepKind) -> Option<u64> {
        let with_tails = matches!(kind, StepKind::Flush | StepKind::WriteBack);
        let step = self.take_step(stamp, kind, with_tails);
        for dirty in self.dirty.values_mut() {
            match step.kind {
                StepKind::Flush if dirty.is_delayed => {
                    *dirty = Dirty { is_new: false, is_delayed: false, is_in_flight: true, ..*dirty };
                }
                StepKind::Wait => dirty.is_in_flight = false,
                _ => {}
            }
        }
        self.steps.push(step);
        self.reshapes += 1;
        let oldest = (self.steps.len() > STEPS_MAX).then(|| self.steps.remove(0))?;
        let cut = Cut { committed: oldest.stamp, reached: oldest.stamp, possible: oldest.stamp };
        Replay::new(&mut self.durable, 0, Torn::Block, cut).apply(&oldest, &mut |_| true);
        let is_durable = |index: usize| {
            (index + 1) * BLOCK <= self.durable.size
                && self.durable.map.get(&index) == self.now.map.get(&index)
        };
        self.dirty.retain(|index, dirty| dirty.stamp >= oldest.stamp || !is_durable(*index));
        Some(oldest.stamp)
    }

    /// A flush also writes the last block, whose tail a truncation has zeroed.
    fn take_step(&mut self, stamp: u64, kind: StepKind, with_tails: bool) -> Step {
        let in_place = Dirty { stamp, end: 0, is_new: false, is_delayed: false, is_in_flight: false };
        let tails = self.dropped.iter().filter(|_| with_tails).map(|index| (*index, in_place));
        let dirty = tails.chain(self.dirty.iter().map(|(index, dirty)| (*index, *dirty)));
        let written =
            dirty.filter_map(|(index, dirty)| Some((index, (dirty, self.now.map.get(&index)?.clone()))));
        Step {
            stamp,
            kind,
            size: self.now.size,
            written: written.collect(),
            appends: std::mem::take(&mut self.appends),
        }
    }

    /// Returns the blocks that may differ from the durable ones, and considers them clean.
    fn take_changed(&mut self) -> BTreeSet<usize> {
        (self.steps, self.appends, self.zeroed_at) = (Vec::new(), Vec::new(), None);
        self.truncated_to = None;
        let mut changed = std::mem::take(&mut self.dropped);
        changed.extend(std::mem::take(&mut self.dirty).into_keys());
        changed
    }

    pub(super) fn sync(&mut self) {
        for index in self.take_changed() {
            self.durable.copy(index, &self.now);
        }
        self.durable.size = self.now.size;
    }

    pub(super) fn unsynced(&self) -> Unsynced {
        let Content { reshapes, failed_syncs, .. } = *self;
        Unsynced { blocks: self.dirty.keys().copied().collect(), size: self.now.size, reshapes, failed_syncs }
    }

    /// Returns whether a failed sync has discarded data since another one began, which must then fail too.
    pub(super) fn has_failed_since(&self, covered: &Unsynced) -> bool {
        self.failed_syncs != covered.failed_syncs
    }

    /// Ends a sync that began earlier. A block that was written both before and since becomes durable as it is now,
    /// and so does a file that was resized since.
    pub(super) fn sync_only(&mut self, covered: &Unsynced) {
        if self.reshapes != covered.reshapes {
            return self.sync();
        }
        // A later sync may have ended first.
        let is_truncated = !self.dropped.is_empty() || self.durable.size > self.now.size;
        let size = if is_truncated { covered.size } else { covered.size.max(self.durable.size) };
        self.truncated_to = None;
        for index in std::mem::take(&mut self.dropped) {
            self.durable.copy(index, &self.now);
        }
        for &index in &covered.blocks {
            self.durable.copy(index, &self.now);
            match self.dirty.get_mut(&index) {
                Some(dirty) if self.now.size.min((index + 1) * BLOCK) > size => {
                    *dirty = Dirty { is_new: false, is_delayed: false, is_in_flight: false, ..*dirty };
                }
                _ => _ = self.dirty.remove(&index),
            }
        }
        self.durable.resize(size);
        self.steps.clear();
        self.appends.retain(|append| append.size > size);
    }

    /// Discards unsynced writes. As on Linux file systems after a failed sync, the kernel's page cache still
    /// shows them and considers them clean.
    pub(super) fn fail_sync(&mut self) {
        self.failed_syncs += 1;
        if let Some(size) = self.unsynced_truncation() {
            self.durable.resize(size);
        }
        self.take_changed();
        self.durable.resize(self.now.size);
        self.now = self.durable.clone();
    }

    /// Keeps or reverts a truncation, the size and each unsynced piece independently. The result is durable.
    pub(super) fn lose_power(&mut self, ino: u64, torn: Torn, survives: &mut Survives<'_>) -> Lost {
        let mut lost_truncation = None;
        match self.unsynced_truncation() {
            Some(size) if survives(Piece::Truncation { ino }) => self.durable.resize(size),
            size => lost_truncation = size,
        }
        let keeps_size = lost_truncation.is_none()
            && (self.now.size == self.durable.size || survives(Piece::Size { ino }));
        let size = if keeps_size { self.now.size } else { self.durable.size };
        let mut lost = Lost { bytes: lost_truncation.map_or(0, |end| size - end), ..Lost::default() };
        for index in self.take_changed() {
            let mut block = *self.now.bytes(index);
            if let Some(end) = lost_truncation {
                let from = end.saturating_sub(index * BLOCK).min(BLOCK);
                block[from..].copy_from_slice(&self.durable.bytes(index)[from..]);
            }
            let mut replay = Replay::new(&mut self.durable, ino, torn, Cut::default());
            replay.overwrite(index, &block, survives);
            lost += replay.lost;
        }
        self.restart(size);
        lost
    }

    /// Returns the size that a truncation has left, if it has removed durable bytes.
    fn unsynced_truncation(&self) -> Option<usize> {
        self.truncated_to.filter(|size| *size < self.durable.size)
    }

    /// Like `lose_power`, in an order that ext4 allows after its journal has ended at `cut`.
    pub(super) fn lose_power_ordered(
        &mut self,
        ino: u64,
        torn: Torn,
        cut: Cut,
        survives: &mut Survives<'_>,
    ) -> Lost {
        let last = self.take_step(u64::MAX, StepKind::WriteBack, false);
        let mut replay = Replay::new(&mut self.durable, ino, torn, cut);
        for step in self.steps.iter().chain([&last]) {
            replay.apply(step, survives);
        }
        let lost = replay.lost;
        self.take_changed();
        self.restart(self.durable.size);
        lost
    }

    fn restart(&mut self, size: usize) {
        self.is_replaced = false;
        self.durable.resize(size);
        self.now = self.durable.clone();
        self.forget(size.div_ceil(BLOCK)..usize::MAX);
    }
}
