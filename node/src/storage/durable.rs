//! Atomic, crash-safe creation of files and directories.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::time::{Duration, Instant};

use ordeal_wal::mutant;
use rustix::fs::{OFlags, fcntl_setfl};

use super::StorageError;
use super::error::io_error;

/// Suffix of a temporary file.
pub(super) const TEMP_SUFFIX: &str = ".tmp";

/// Large files are written in chunks, so that a concurrent WAL sync waits for at most one.
pub(super) const CHUNK_BYTES: usize = 256 << 10;

/// Alignment of a chunk's address, offset and length, sufficient for direct I/O on any disk.
const BLOCK: usize = 64 << 10;

/// After a chunk, sleep for this multiple of its write time. That leaves most of the bandwidth to the WAL,
/// even if three nodes share a disk.
const PAUSE_SHARE: u32 = 8;
/// Cap on that sleep, which adds at most 8 s per 100 MB.
const PAUSE_MAX: Duration = Duration::from_millis(20);

/// Writes a file atomically: temporary file, sync, rename, directory sync. Returns the result of `content`.
pub(super) fn write_durably<T>(
    dir: &Path,
    name: &str,
    content: impl FnOnce(&mut dyn Write) -> io::Result<T>,
) -> Result<T, StorageError> {
    write_throttled(dir, name, &|| true, content)
}

/// Like [`write_durably`], but throttled in favour of the WAL unless `is_waiting`.
pub(super) fn write_throttled<T>(
    dir: &Path,
    name: &str,
    is_waiting: &dyn Fn() -> bool,
    content: impl FnOnce(&mut dyn Write) -> io::Result<T>,
) -> Result<T, StorageError> {
    // Open the directory first, so that running out of descriptors cannot leave an unsynced name.
    let names = File::open(dir).map_err(io_error("open", dir))?;
    let temp_path = dir.join(format!("{name}{TEMP_SUFFIX}"));
    // A power failure during the rename can leave this as a second name of the file itself.
    if temp_path.metadata().is_ok_and(|file| file.nlink() > 1) {
        fs::remove_file(&temp_path).map_err(io_error("remove", &temp_path))?;
    }
    let mut file = ChunkedWriter::new(
        private_file().truncate(true).open(&temp_path).map_err(io_error("create", &temp_path))?,
        is_waiting,
    );
    let skip_sync = mutant("snapshot-data-not-synced") && name.ends_with(".snap");
    let written = content(&mut file).and_then(|value| file.end(skip_sync).map(|()| value));
    let written = written.map_err(io_error("write", &temp_path));
    if written.as_ref().is_err_and(StorageError::is_no_space) {
        // Free the space. If this fails, the next start removes the file.
        let _left = fs::remove_file(&temp_path);
    }
    let value = written?;
    fs::rename(&temp_path, dir.join(name)).map_err(io_error("rename", &temp_path))?;
    if !(mutant("snapshot-rename-not-synced") && name.ends_with(".snap")) {
        names.sync_all().map_err(io_error("sync", dir))?;
    }
    Ok(value)
}

/// A file that is being written, a chunk at a time.
struct ChunkedWriter<'a> {
    file: File,
    is_waiting: &'a dyn Fn() -> bool,
    /// Buffer for one chunk, with slack for alignment to [`BLOCK`].
    buffer: Vec<u8>,
    begin: usize,
    filled: usize,
    /// Bytes in the file already.
    put: u64,
    /// Whether direct I/O is in use, so that chunks need no sync of their own.
    is_direct: bool,
}

impl<'a> ChunkedWriter<'a> {
    fn new(file: File, is_waiting: &'a dyn Fn() -> bool) -> Self {
        let buffer = vec![0; BLOCK + CHUNK_BYTES];
        let begin = buffer.as_ptr().align_offset(BLOCK);
        ChunkedWriter { file, is_waiting, buffer, begin, filled: 0, put: 0, is_direct: false }
    }

    /// Writes the buffer, padded to whole blocks.
    fn put(&mut self) -> io::Result<()> {
        if self.put == 0 {
            // Bypass the page cache where supported: the file is not read soon, and the copy is the main
            // cost.
            self.is_direct = fcntl_setfl(&self.file, OFlags::DIRECT).is_ok();
        }
        let begun = Instant::now();
        self.file.write_all(&self.buffer[self.begin..][..self.filled.next_multiple_of(BLOCK)])?;
        if !self.is_direct {
            self.file.sync_data()?;
        }
        if !(self.is_waiting)() {
            std::thread::sleep((begun.elapsed() * PAUSE_SHARE).min(PAUSE_MAX));
        }
        self.put += self.filled as u64;
        self.filled = 0;
        Ok(())
    }

    /// Writes the remainder and syncs. Only a mutant skips the sync.
    fn end(mut self, skip_sync: bool) -> io::Result<()> {
        if self.put == 0 {
            self.file.write_all(&self.buffer[self.begin..][..self.filled])?;
        } else {
            self.put()?;
            self.file.set_len(self.put)?;
        }
        if skip_sync { Ok(()) } else { self.file.sync_all() }
    }
}

impl Write for ChunkedWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.filled == CHUNK_BYTES {
            self.put()?;
        }
        let taken = bytes.len().min(CHUNK_BYTES - self.filled);
        self.buffer[self.begin + self.filled..][..taken].copy_from_slice(&bytes[..taken]);
        self.filled += taken;
        Ok(taken)
    }

    /// Does nothing; only `end` makes the file durable.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Options that open or create a file that only its owner can access.
pub(super) fn private_file() -> fs::OpenOptions {
    let mut options = File::options();
    options.read(true).write(true).create(true).mode(0o600);
    options
}

/// Makes names in the directory durable.
pub(super) fn sync_dir(dir: &Path) -> Result<(), StorageError> {
    File::open(dir).and_then(|file| file.sync_all()).map_err(io_error("sync", dir))
}

/// Makes a private directory and its missing parents, each name durable in its parent.
pub(super) fn create_dir_durably(dir: &Path) -> Result<(), StorageError> {
    let dir = std::path::absolute(dir).map_err(io_error("find", dir))?;
    let missing: Vec<&Path> = dir.ancestors().take_while(|ancestor| !ancestor.exists()).collect();
    fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir).map_err(io_error("create", &dir))?;
    for created in missing {
        if let Some(parent) = created.parent() {
            sync_dir(parent)?;
        }
    }
    Ok(())
}
