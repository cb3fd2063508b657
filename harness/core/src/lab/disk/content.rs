//! The contents of one file: the current blocks, and an undo log back to the last sync.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;

use super::{Lost, Piece, Survives, Torn};

/// The size of a page in the page cache.
pub(super) const BLOCK: usize = 4096;

/// A block, or `None` for all zeros. It is copied on write.
type Block = Option<Arc<[u8; BLOCK]>>;

pub(super) static ZEROS: [u8; BLOCK] = [0; BLOCK];

/// The contents of a file.
///
/// `blocks` covers exactly `size` bytes, padded with zeros. `before` holds the durable version of every block
/// that was written since the last sync.
#[derive(Debug, Clone, Default)]
pub(super) struct Content {
    /// Programs compare these to tell whether a derived file is current. A power loss does not roll it back.
    pub(super) modified: Option<SystemTime>,
    size: usize,
    blocks: Vec<Block>,
    size_synced: usize,
    /// The smallest size since the last sync. Everything beyond it was appended.
    size_min: usize,
    /// The end of what `truncate` or `fallocate` has added. It matters only while it exceeds `size_min`.
    size_reserved: usize,
    before: BTreeMap<usize, Block>,
    truncations: u64,
    failed_syncs: u64,
}

/// What a file had unsynced when a sync began. The sync owes nothing to writes that come while it runs.
#[derive(Debug)]
pub(super) struct Unsynced {
    blocks: Vec<usize>,
    size: usize,
    truncations: u64,
    failed_syncs: u64,
}

impl Content {
    /// Creates durable contents.
    pub(super) fn of(bytes: &[u8]) -> Content {
        let mut content = Content { modified: Some(SystemTime::now()), ..Content::default() };
        content.write(0, bytes);
        content.sync();
        content
    }

    pub(super) fn size(&self) -> usize {
        self.size
    }

    /// Reads up to `length` bytes.
    pub(super) fn read(&self, offset: usize, length: usize) -> Vec<u8> {
        let end = offset.saturating_add(length).min(self.size);
        let mut bytes = Vec::with_capacity(end.saturating_sub(offset));
        let mut at = offset;
        while at < end {
            let (index, within) = (at / BLOCK, at % BLOCK);
            let until = BLOCK.min(within + end - at);
            bytes.extend_from_slice(&bytes_of(&self.blocks[index])[within..until]);
            at += until - within;
        }
        bytes
    }

    pub(super) fn write(&mut self, offset: usize, mut bytes: &[u8]) {
        if offset + bytes.len() > self.size {
            self.resize(offset + bytes.len());
        }
        let mut at = offset;
        while !bytes.is_empty() {
            let (index, within) = (at / BLOCK, at % BLOCK);
            let (piece, rest) = bytes.split_at(bytes.len().min(BLOCK - within));
            self.write_block(index, within, piece);
            (at, bytes) = (at + piece.len(), rest);
        }
    }

    fn write_block(&mut self, index: usize, within: usize, piece: &[u8]) {
        let block = &mut self.blocks[index];
        if let Ok(whole) = <&[u8; BLOCK]>::try_from(piece) {
            let new = (*whole != ZEROS).then(|| Arc::new(*whole));
            let old = std::mem::replace(block, new);
            self.before.entry(index).or_insert(old);
        } else {
            self.before.entry(index).or_insert_with(|| block.clone());
            let block = bytes_mut(block);
            block[within..within + piece.len()].copy_from_slice(piece);
        }
    }

    /// Truncates the file or extends it with zeros.
    pub(super) fn set_size(&mut self, size: usize) {
        if size > self.size {
            self.size_reserved = size;
        }
        self.resize(size);
    }

    fn resize(&mut self, size: usize) {
        let count = size.div_ceil(BLOCK);
        for index in count..self.blocks.len() {
            let old = self.blocks[index].take();
            self.before.entry(index).or_insert(old);
        }
        self.blocks.resize(count, None);
        if size < self.size && !size.is_multiple_of(BLOCK) {
            let within = size % BLOCK;
            self.write_block(count - 1, within, &ZEROS[within..]);
        }
        self.truncations += u64::from(size < self.size);
        self.size = size;
        (self.size_min, self.size_reserved) = (self.size_min.min(size), self.size_reserved.min(size));
    }

    pub(super) fn sync(&mut self) {
        self.before.clear();
        (self.size_synced, self.size_min) = (self.size, self.size);
    }

    /// Makes the size durable that was set explicitly, but no data. What a truncation removed cannot return.
    pub(super) fn commit_size(&mut self) {
        for (index, old) in self.before.range_mut(self.size_min / BLOCK..).filter(|(_, old)| old.is_some()) {
            bytes_mut(old)[self.size_min.saturating_sub(index * BLOCK)..].fill(0);
        }
        self.size_min = self.size_min.max(self.size_reserved);
        self.size_synced = self.size_min;
    }

    pub(super) fn unsynced(&self) -> Unsynced {
        Unsynced {
            blocks: self.before.keys().copied().collect(),
            size: self.size,
            truncations: self.truncations,
            failed_syncs: self.failed_syncs,
        }
    }

    /// Returns whether a failed sync has discarded data since another one began, which must then fail too.
    pub(super) fn has_failed_since(&self, covered: &Unsynced) -> bool {
        self.failed_syncs != covered.failed_syncs
    }

    /// Ends a sync that began earlier, and returns whether everything is durable. A block that was written both
    /// before and since becomes durable as it is now, and so does a file that was truncated since.
    pub(super) fn sync_only(&mut self, covered: &Unsynced) -> bool {
        if self.truncations != covered.truncations {
            self.sync();
            return true;
        }
        covered.blocks.iter().for_each(|index| _ = self.before.remove(index));
        // A later sync may have ended first.
        let size = covered.size.max(self.size_min);
        (self.size_synced, self.size_min) = (size, size);
        self.before.is_empty() && size == self.size
    }

    /// Discards unsynced writes. As on Linux file systems after a failed sync, the kernel's page cache still
    /// shows them and considers them clean.
    pub(super) fn fail_sync(&mut self) {
        self.failed_syncs += 1;
        for (index, old) in std::mem::take(&mut self.before) {
            if let Some(block) = self.blocks.get_mut(index) {
                *block = old;
            }
        }
        self.zero_padding();
        (self.size_synced, self.size_min) = (self.size, self.size);
    }

    /// Like `lose_power`, but the size on disk never covers appended data that was lost. A size that was set
    /// explicitly is one journalled update, and survives whole or not at all.
    pub(super) fn lose_power_ordered(&mut self, ino: u64, torn: Torn, survives: &mut Survives<'_>) -> Lost {
        let (is_truncated, is_reserved) =
            (self.size_min < self.size_synced, self.size_reserved > self.size_min);
        if (is_truncated || is_reserved) && !survives(Piece::Size { ino }) {
            // A lost truncation takes with it everything that was written later.
            let old_end = if is_truncated { 0 } else { self.size_synced };
            let mut is_kept =
                |piece| matches!(piece, Piece::Data { offset, .. } if offset < old_end) && survives(piece);
            return self.lose_power(ino, torn, &mut is_kept);
        }
        if is_reserved {
            self.commit_size();
        }
        let (start, size) = (self.size_min, self.size);
        let mut end = start;
        while end < size && survives(Piece::Data { ino, offset: end }) {
            end = size.min((end + 1).next_multiple_of(torn.bytes()));
        }
        let appended = self.read(start, end - start);
        self.resize(start);
        self.size_synced = start;
        let mut lost = self.lose_power(ino, torn, survives);
        self.write(start, &appended);
        self.sync();
        lost += Lost { bytes: size - end, bytes_kept: end - start, ..Lost::default() };
        lost
    }

    /// Zeroes a range, up to the end of the file.
    pub(super) fn zero(&mut self, offset: usize, length: usize) {
        let end = offset.saturating_add(length).min(self.size);
        for at in (offset..end).step_by(BLOCK) {
            self.write(at, &ZEROS[..BLOCK.min(end - at)]);
        }
    }

    /// Keeps or reverts each unsynced piece independently. The result is durable.
    pub(super) fn lose_power(&mut self, ino: u64, torn: Torn, survives: &mut Survives<'_>) -> Lost {
        let mut lost = Lost::default();
        let size = if self.size == self.size_synced || survives(Piece::Size { ino }) {
            self.size
        } else {
            self.size_synced
        };
        for (index, old) in std::mem::take(&mut self.before) {
            if index >= self.blocks.len() {
                self.blocks.resize(index + 1, None);
            }
            let now = &mut self.blocks[index];
            for from in (0..BLOCK).step_by(torn.bytes()) {
                let piece = from..from + torn.bytes();
                if bytes_of(now)[piece.clone()] == bytes_of(&old)[piece.clone()] {
                    continue;
                }
                if survives(Piece::Data { ino, offset: index * BLOCK + from }) {
                    lost.bytes_kept += torn.bytes();
                } else {
                    lost.bytes += torn.bytes();
                    let now = bytes_mut(now);
                    now[piece.clone()].copy_from_slice(&bytes_of(&old)[piece]);
                }
            }
        }
        self.resize(size);
        self.zero_padding();
        self.sync();
        lost
    }

    /// A reverted block may predate a truncation. Its bytes beyond the end must not return when the file grows.
    fn zero_padding(&mut self) {
        if let Some(last @ Some(_)) = self.blocks.get_mut(self.size / BLOCK)
            && bytes_of(last)[self.size % BLOCK..] != ZEROS[self.size % BLOCK..]
        {
            bytes_mut(last)[self.size % BLOCK..].fill(0);
        }
    }

    /// Returns the allocated blocks with their offsets.
    pub(super) fn blocks(&self) -> impl Iterator<Item = (usize, &[u8])> {
        let allocated =
            self.blocks.iter().enumerate().filter_map(|(index, block)| Some((index, block.as_ref()?)));
        allocated.map(|(index, block)| (index * BLOCK, &block[..BLOCK.min(self.size - index * BLOCK)]))
    }
}

fn bytes_of(block: &Block) -> &[u8; BLOCK] {
    block.as_deref().unwrap_or(&ZEROS)
}

fn bytes_mut(block: &mut Block) -> &mut [u8; BLOCK] {
    Arc::make_mut(block.get_or_insert_with(|| Arc::new(ZEROS)))
}
