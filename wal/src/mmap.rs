//! The memory mapping of a segment, and this crate's only unsafe code.
//!
//! Callers must uphold these conditions:
//! * The whole file is zero-filled and synced before it is mapped (`media/directory.rs`). On a file system
//!   that writes in place, no store can then raise SIGBUS for lack of space.
//! * The directory is locked, and no process truncates a mapped segment.
//! * Nothing is read through the mapping. An ordinary read reports a bad sector as an error instead of a
//!   signal.
//!
//! Large stores use ordinary writes to the same file. Both share the page cache, so one sync covers both.

use std::fs::File;
use std::io;

use memmap2::{Advice, MmapMut, MmapOptions};

/// A segment's file, mapped for writing.
#[derive(Debug)]
pub(crate) struct Mapping {
    map: MmapMut,
}

impl Mapping {
    /// Maps the first `length` bytes, which must exist. `ahead` prefaults the pages; `PopulateWrite` also
    /// dirties them.
    pub(crate) fn new(file: &File, length: usize, ahead: Advice) -> io::Result<Mapping> {
        let map = map_shared(file, length)?;
        // Disable readahead to avoid large folios, where one store writes back a megabyte (measured on ext4
        // and XFS, kernel 6.18). This affects only performance.
        let _ = map.advise(Advice::Random);
        // The pages are in the cache, as they were just written.
        let _ = map.advise(ahead);
        Ok(Mapping { map })
    }

    /// Stores bytes. Nothing is durable before [`Mapping::sync`].
    pub(crate) fn write(&mut self, offset: usize, bytes: &[u8]) {
        self.map[offset..offset + bytes.len()].copy_from_slice(bytes);
    }

    /// Waits until these bytes are on the disk: one msync.
    pub(crate) fn sync(&self, offset: usize, length: usize) -> io::Result<()> {
        self.map.flush_range(offset, length)
    }
}

#[expect(
    unsafe_code,
    reason = "a mapping of a file cannot be made safely: others could shorten or change the file"
)]
fn map_shared(file: &File, length: usize) -> io::Result<MmapMut> {
    // SAFETY: the file is a segment of a directory that this process holds locked; nobody else writes to it
    // or shortens it while it is mapped, and all its blocks are allocated (see the list on top).
    unsafe { MmapOptions::new().len(length).map_mut(file) }
}
