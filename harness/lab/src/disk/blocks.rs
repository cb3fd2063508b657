//! The bytes of a sparse file. Copies share their blocks.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, LazyLock};

/// The size of a page in the page cache.
pub(super) const BLOCK: usize = 4096;

pub(super) type Block = Arc<[u8; BLOCK]>;

pub(super) static ZEROS: [u8; BLOCK] = [0; BLOCK];
/// Written zeros differ from a hole, but need no memory of their own.
static ZERO_BLOCK: LazyLock<Block> = LazyLock::new(|| Arc::new(ZEROS));

/// A size, and the blocks that have been written, by their index.
#[derive(Debug, Clone, Default)]
pub(super) struct Blocks {
    pub(super) size: usize,
    pub(super) map: BTreeMap<usize, Block>,
}

impl Blocks {
    /// Reads up to `length` bytes.
    pub(super) fn read(&self, offset: usize, length: usize) -> Vec<u8> {
        let end = offset.saturating_add(length).min(self.size);
        let mut bytes = Vec::with_capacity(end.saturating_sub(offset));
        for (index, within) in spans(offset..end) {
            bytes.extend_from_slice(&self.bytes(index)[within]);
        }
        bytes
    }

    /// Returns a block, or zeros for a hole.
    pub(super) fn bytes(&self, index: usize) -> &[u8; BLOCK] {
        self.map.get(&index).map_or(&ZEROS, |block| block)
    }

    /// Writes within one block. The size stays as it is.
    pub(super) fn write(&mut self, index: usize, within: usize, piece: &[u8]) {
        if let Ok(whole) = <&[u8; BLOCK]>::try_from(piece) {
            self.map.insert(index, if *whole == ZEROS { Arc::clone(&ZERO_BLOCK) } else { Arc::new(*whole) });
        } else {
            let block = self.map.entry(index).or_insert_with(|| Arc::clone(&ZERO_BLOCK));
            Arc::make_mut(block)[within..within + piece.len()].copy_from_slice(piece);
        }
    }

    /// Makes a block equal to that of `other`.
    pub(super) fn copy(&mut self, index: usize, other: &Blocks) {
        match other.map.get(&index) {
            Some(block) => self.map.insert(index, Arc::clone(block)),
            None => self.map.remove(&index),
        };
    }

    /// Sets the size. No byte beyond it returns when the file grows again.
    pub(super) fn resize(&mut self, size: usize) {
        self.map.split_off(&size.div_ceil(BLOCK));
        let (index, within) = (size / BLOCK, size % BLOCK);
        if self.bytes(index)[within..] != ZEROS[within..] {
            self.write(index, within, &ZEROS[within..]);
        }
        self.size = size;
    }

    pub(super) fn punch(&mut self, indexes: Range<usize>) {
        self.map.extract_if(indexes, |_, _| true).for_each(drop);
    }

    /// Returns the blocks that are not all zeros, with their offsets.
    pub(super) fn nonzero(&self) -> impl Iterator<Item = (usize, &[u8])> {
        let blocks =
            self.map.iter().filter(|(_, block)| !Arc::ptr_eq(block, &ZERO_BLOCK) && ***block != ZEROS);
        blocks.map(|(index, block)| (index * BLOCK, &block[..BLOCK.min(self.size - index * BLOCK)]))
    }

    /// Returns the first offset from `offset` on that is in a written block, or else in a hole.
    pub(super) fn seek(&self, offset: usize, wants_data: bool) -> Option<usize> {
        let first = offset / BLOCK;
        let mut written = self.map.range(first..).map(|(index, _)| *index);
        let index = match wants_data {
            true => written.next()?,
            false => first + written.zip(first..).take_while(|(index, next)| index == next).count(),
        };
        (offset < self.size).then_some((index * BLOCK).max(offset).min(self.size))
    }
}

/// Splits a range of bytes into the index of each block and the range within it.
pub(super) fn spans(bytes: Range<usize>) -> impl Iterator<Item = (usize, Range<usize>)> {
    let indexes = if bytes.is_empty() { 0..0 } else { bytes.start / BLOCK..bytes.end.div_ceil(BLOCK) };
    indexes.map(move |index| {
        let start = index * BLOCK;
        (index, bytes.start.saturating_sub(start)..BLOCK.min(bytes.end - start))
    })
}
