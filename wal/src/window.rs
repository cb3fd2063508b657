//! Reading a segment piece by piece: memory stays bounded, and a block that cannot be read is handed out as zeros, that is, as
//! damaged. A read answers a bad sector with an error, where a mapping would answer with a signal.
//!
//! Zeros are also what was never written. So a window keeps in mind which of them nobody has read, and whoever takes zeros for
//! the end of the log asks it first ([`Window::take_unread`]).

use std::io;

use crate::layout::{BLOCK, to_block};
use crate::media::Source;

/// What is read at once, by those who read everything: enough for a call to cost nothing beside it, and little enough for
/// the bytes to be in the nearest caches still when their checksums are taken (a megabyte was 8 % slower).
pub(crate) const LONG: usize = 256 << 10;
/// The same, by those who read here and there: a block, which holds a short frame or the most of one. Twice as much each
/// time for as long as they read on where they were, in a segment that is worth it.
const SHORT: usize = 4 << 10;

/// A part of a segment in memory.
#[derive(Debug)]
pub(crate) struct Window {
    source: Box<dyn Source>,
    /// Bytes of the segment, as its header says; a file that is shorter is handed out as if zeros followed.
    length: usize,
    /// What is read at once, at least.
    chunk: usize,
    start: usize,
    bytes: Vec<u8>,
    filled: usize,
    /// The last block that could not be read, and why.
    failed: Option<(usize, io::Error)>,
    /// The file was found to end before its segment does.
    is_cut: bool,
}

/// Why bytes are not known to be the zeros as which they were handed out.
#[derive(Debug)]
pub(crate) enum Unread {
    /// The system would not read them; another time it may.
    Failed(io::Error),
    /// The file is shorter than its segment.
    Cut,
}

impl Window {
    /// For reading all of it.
    pub(crate) fn new(source: Box<dyn Source>, length: usize) -> Window {
        let bytes = Vec::new();
        Window { source, length, chunk: LONG, start: 0, bytes, filled: 0, failed: None, is_cut: false }
    }

    /// For reading parts of it.
    pub(crate) fn of_parts(source: Box<dyn Source>, length: usize) -> Window {
        Window { chunk: SHORT, ..Window::new(source, length) }
    }

    /// The same, with the memory of one that is done.
    pub(crate) fn in_place_of(self, done: Option<Window>) -> Window {
        Window { bytes: done.map(|done| done.bytes).unwrap_or_default(), filled: 0, ..self }
    }

    pub(crate) fn length(&self) -> usize {
        self.length
    }

    /// So many bytes from `offset` on; fewer only at the end of the segment.
    pub(crate) fn at(&mut self, offset: usize, count: usize) -> &[u8] {
        let end = offset.saturating_add(count).min(self.length);
        let offset = offset.min(end);
        if offset < self.start || end > self.start + self.filled {
            self.fill(offset, end);
        }
        &self.bytes[offset - self.start..end - self.start]
    }

    /// Makes the window reach from `offset` to `end`, and farther. What it holds of that already is not read again.
    fn fill(&mut self, offset: usize, end: usize) {
        let start = offset / BLOCK * BLOCK;
        let reads_on = start == self.start + self.filled && self.length > LONG;
        let ahead = if reads_on { (2 * self.filled).min(LONG) } else { 0 };
        let filled = to_block(end - start).max(self.chunk).max(ahead).min(self.length - start);
        let here = self.start..self.start + self.filled;
        // Whole blocks, as both start at one, and `filled` ends at one but for the end of the segment.
        let known = if here.contains(&start) { (here.end - start).min(filled) } else { 0 };
        if self.bytes.len() < filled {
            let old = std::mem::replace(&mut self.bytes, vec![0; filled]);
            if known > 0 {
                self.bytes[..known].copy_from_slice(&old[start - here.start..][..known]);
            }
        } else if known > 0 {
            self.bytes.copy_within(start - here.start..start - here.start + known, 0);
        }
        (self.start, self.filled) = (start, filled);
        let bytes = &mut self.bytes[known..filled];
        match self.source.read(start + known, bytes) {
            Ok(count) if count == bytes.len() => {}
            Ok(_) | Err(_) => self.fill_by_blocks(start + known, known, filled),
        }
    }

    /// Reads what stands at `offset` into this part of the window once more, so that nothing is missing but what has to be.
    fn fill_by_blocks(&mut self, offset: usize, from: usize, to: usize) {
        for (at, block) in (offset..).step_by(BLOCK).zip(self.bytes[from..to].chunks_mut(BLOCK)) {
            let count = match self.source.read(at, block) {
                Ok(count) => {
                    self.is_cut |= count < block.len();
                    count
                }
                Err(error) => {
                    if self.failed.as_ref().is_none_or(|(last, _)| *last <= at) {
                        self.failed = Some((at, error));
                    }
                    0
                }
            };
            block[count..].fill(0);
        }
    }

    /// Why something from the block of `offset` on was never read, if it was asked for and was not. It is told once.
    pub(crate) fn take_unread(&mut self, offset: usize) -> Option<Unread> {
        match self.failed.take_if(|(last, _)| *last >= offset / BLOCK * BLOCK) {
            Some((_, error)) => Some(Unread::Failed(error)),
            None => std::mem::take(&mut self.is_cut).then_some(Unread::Cut),
        }
    }
}

/// Bytes in memory, to be read as a segment.
#[cfg(test)]
#[derive(Debug)]
pub(crate) struct Fixed(pub(crate) Vec<u8>);

#[cfg(test)]
impl Source for Fixed {
    fn length(&self) -> std::io::Result<u64> {
        Ok(self.0.len() as u64)
    }

    fn read(&self, offset: usize, bytes: &mut [u8]) -> std::io::Result<usize> {
        let rest = self.0.get(offset..).unwrap_or_default();
        let count = rest.len().min(bytes.len());
        bytes[..count].copy_from_slice(&rest[..count]);
        Ok(count)
    }

    fn settle(&self) -> std::io::Result<()> {
        Ok(())
    }
}
