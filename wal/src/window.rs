//! Reads a segment through a bounded buffer. An unreadable block is returned as zeros.
//!
//! Unwritten space is also zeros, so the window records read failures. Call [`Window::take_unread`] before
//! treating zeros as the end of the log.

use std::io;

use crate::layout::{BLOCK, to_block};
use crate::media::Source;

/// Read size for full scans. It amortizes system calls and still fits the CPU cache (1 MiB was 8% slower).
pub(crate) const LONG: usize = 256 << 10;
/// Initial read size for random access. It doubles while reads are sequential.
const SHORT: usize = 4 << 10;

/// A part of a segment in memory.
#[derive(Debug)]
pub(crate) struct Window {
    source: Box<dyn Source>,
    /// The size in the segment's header. A shorter file is padded with zeros.
    length: usize,
    /// The minimum read size.
    chunk: usize,
    start: usize,
    bytes: Vec<u8>,
    filled: usize,
    /// The last block that could not be read, and why.
    failed: Option<(usize, io::Error)>,
    /// The file was found to end before its segment does.
    is_cut: bool,
}

/// Why returned zeros may not be the real contents.
#[derive(Debug)]
pub(crate) enum Unread {
    /// A read error, which may be transient.
    Failed(io::Error),
    /// The file is shorter than its segment.
    Cut,
}

impl Window {
    /// A window for a full scan.
    pub(crate) fn new(source: Box<dyn Source>, length: usize) -> Window {
        let bytes = Vec::new();
        Window { source, length, chunk: LONG, start: 0, bytes, filled: 0, failed: None, is_cut: false }
    }

    /// A window for random access.
    pub(crate) fn of_parts(source: Box<dyn Source>, length: usize) -> Window {
        Window { chunk: SHORT, ..Window::new(source, length) }
    }

    /// Reuses the buffer of a finished window.
    pub(crate) fn reusing(self, done: Option<Window>) -> Window {
        Window { bytes: done.map(|done| done.bytes).unwrap_or_default(), filled: 0, ..self }
    }

    pub(crate) fn length(&self) -> usize {
        self.length
    }

    /// Returns `count` bytes at `offset`, or fewer at the end of the segment.
    pub(crate) fn at(&mut self, offset: usize, count: usize) -> &[u8] {
        let end = offset.saturating_add(count).min(self.length);
        let offset = offset.min(end);
        if offset < self.start || end > self.start + self.filled {
            self.fill(offset, end);
        }
        &self.bytes[offset - self.start..end - self.start]
    }

    /// Moves the window to cover at least `offset..end`, reusing buffered data.
    fn fill(&mut self, offset: usize, end: usize) {
        let start = offset / BLOCK * BLOCK;
        let is_sequential = start == self.start + self.filled && self.length > LONG;
        let ahead = if is_sequential { (2 * self.filled).min(LONG) } else { 0 };
        let filled = to_block(end - start).max(self.chunk).max(ahead).min(self.length - start);
        let here = self.start..self.start + self.filled;
        // Whole blocks, as both start at one, and `filled` ends at one but for the end of the segment.
        let cached = if here.contains(&start) { (here.end - start).min(filled) } else { 0 };
        if self.bytes.len() < filled {
            let old = std::mem::replace(&mut self.bytes, vec![0; filled]);
            if cached > 0 {
                self.bytes[..cached].copy_from_slice(&old[start - here.start..][..cached]);
            }
        } else if cached > 0 {
            self.bytes.copy_within(start - here.start..start - here.start + cached, 0);
        }
        (self.start, self.filled) = (start, filled);
        let bytes = &mut self.bytes[cached..filled];
        match self.source.read(start + cached, bytes) {
            Ok(count) if count == bytes.len() => {}
            Ok(_) | Err(_) => self.fill_by_blocks(start + cached, cached, filled),
        }
    }

    /// Rereads block by block after an error, so that only bad blocks are lost.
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

    /// Takes the read failure recorded at or after the block of `offset`, if any.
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
