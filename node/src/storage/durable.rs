//! Files and names that are there after any crash, whole, or not at all.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::fs::{OFlags, fcntl_setfl};

use super::StorageError;
use super::error::io_error;
use crate::mutant::mutant;

/// The end of the name of a file that is being written.
pub(super) const ASIDE: &str = ".tmp";

/// A long file goes to the disk in portions, so that the log's syncs, which come meanwhile, wait for one of them only.
pub(super) const PORTION: usize = 256 << 10;

/// Where a portion begins in memory and in the file, and how long it is, are multiples of this: no disk wants more of who
/// writes past the system's cache.
const BLOCK: usize = 64 << 10;

/// After a portion nothing is written for so many times as long as it took: most of the disk's time is left, also where three nodes
/// have one disk.
const REST_SHARE: u32 = 8;
/// But no longer: so 100 MB take 8 s at worst beside what the disk takes.
const REST_MAX: Duration = Duration::from_millis(20);

/// Writes a file so that after any crash there is either nothing or all of it under its name: aside, sync, rename,
/// sync of the directory. Gives what `content` gives.
pub(super) fn write_durably<T>(
    dir: &Path,
    name: &str,
    content: impl FnOnce(&mut dyn Write) -> io::Result<T>,
) -> Result<T, StorageError> {
    write_with_rests(dir, name, &|| true, content)
}

/// As [`write_durably`], with rests between portions, in which the disk is the log's; none while somebody `is_waiting`.
pub(super) fn write_with_rests<T>(
    dir: &Path,
    name: &str,
    is_waiting: &dyn Fn() -> bool,
    content: impl FnOnce(&mut dyn Write) -> io::Result<T>,
) -> Result<T, StorageError> {
    // Before there is a name that it could not make durable for want of a descriptor.
    let names = File::open(dir).map_err(io_error("open", dir))?;
    let aside = dir.join(format!("{name}{ASIDE}"));
    let mut file = Portions::new(File::create(&aside).map_err(io_error("create", &aside))?, is_waiting);
    let written = content(&mut file).and_then(|given| file.end().map(|()| given));
    let written = written.map_err(io_error("write", &aside));
    if written.as_ref().is_err_and(StorageError::is_no_space) {
        // Half a file counts for nothing, and somebody needs the space. If that fails, the next start does it.
        let _left = fs::remove_file(&aside);
    }
    let given = written?;
    fs::rename(&aside, dir.join(name)).map_err(io_error("rename", &aside))?;
    if !(mutant("snapshot-rename-not-synced") && name.ends_with(".snap")) {
        names.sync_all().map_err(io_error("sync", dir))?;
    }
    Ok(given)
}

/// A file that is being written, a portion at a time.
struct Portions<'a> {
    file: File,
    is_waiting: &'a dyn Fn() -> bool,
    /// Room for a portion that begins at a multiple of [`BLOCK`].
    room: Vec<u8>,
    begin: usize,
    filled: usize,
    /// Bytes in the file already.
    put: u64,
    /// Whether writes go past the system's cache: then a portion is with the disk without a sync.
    is_direct: bool,
}

impl<'a> Portions<'a> {
    fn new(file: File, is_waiting: &'a dyn Fn() -> bool) -> Self {
        let room = vec![0; BLOCK + PORTION];
        let begin = room.as_ptr().align_offset(BLOCK);
        Portions { file, is_waiting, room, begin, filled: 0, put: 0, is_direct: false }
    }

    /// Puts what there is into the file, in whole blocks.
    fn put(&mut self) -> io::Result<()> {
        if self.put == 0 {
            // Nobody reads it soon, and a copy in the system's cache costs more than all else. A file system that has no such
            // writes says so, and makes one.
            self.is_direct = fcntl_setfl(&self.file, OFlags::DIRECT).is_ok();
        }
        let begun = Instant::now();
        self.file.write_all(&self.room[self.begin..][..self.filled.next_multiple_of(BLOCK)])?;
        if !self.is_direct {
            self.file.sync_data()?;
        }
        if !(self.is_waiting)() {
            std::thread::sleep((begun.elapsed() * REST_SHARE).min(REST_MAX));
        }
        self.put += self.filled as u64;
        self.filled = 0;
        Ok(())
    }

    /// That was all of it.
    fn end(mut self) -> io::Result<()> {
        if self.put == 0 {
            self.file.write_all(&self.room[self.begin..][..self.filled])?;
        } else {
            self.put()?;
            self.file.set_len(self.put)?;
        }
        self.file.sync_all()
    }
}

impl Write for Portions<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.filled == PORTION {
            self.put()?;
        }
        let taken = bytes.len().min(PORTION - self.filled);
        self.room[self.begin + self.filled..][..taken].copy_from_slice(&bytes[..taken]);
        self.filled += taken;
        Ok(taken)
    }

    /// It is durable when it has ended, and not before.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Makes names in the directory durable.
pub(super) fn sync_dir(dir: &Path) -> Result<(), StorageError> {
    File::open(dir).and_then(|file| file.sync_all()).map_err(io_error("sync", dir))
}

/// Makes a directory and its missing parents, each name durable in its parent.
pub(super) fn create_dir_durably(dir: &Path) -> Result<(), StorageError> {
    let dir = std::path::absolute(dir).map_err(io_error("find", dir))?;
    let missing: Vec<&Path> = dir.ancestors().take_while(|ancestor| !ancestor.exists()).collect();
    fs::create_dir_all(&dir).map_err(io_error("create", &dir))?;
    for made in missing {
        if let Some(parent) = made.parent() {
            sync_dir(parent)?;
        }
    }
    Ok(())
}
