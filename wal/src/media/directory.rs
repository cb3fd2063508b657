//! WAL storage in a real directory.
//!
//! Syncing a file does not make its name durable; that takes a sync of the directory.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::hash::{BuildHasher, Hasher};
use std::io::{self, IoSlice};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use memmap2::Advice;

use super::{Ahead, Guard, Media, Source, Span, Store, Syncer, unlink, unlink_at_once};
use crate::SyncMode;
use crate::bytes::zeros;
use crate::layout::BLOCK;
use crate::mmap::Mapping;
use crate::recovery::number_of;

/// Marks a directory written without syncs. Opening it with syncs first flushes the whole file system.
const UNSYNCED: &str = "UNSYNCED";

/// Preallocation syncs in chunks, so that a concurrent commit does not wait for a whole segment.
const SYNC_EVERY: usize = 64 * BLOCK;
/// Segments up to this size are synced in one go, because a writer is waiting for them.
const SINGLE_SYNC_BYTES: usize = 256 * BLOCK;

/// Stores of at least this size use a system call instead of the mapping. Page faults make the mapping cost
/// 3.5 µs per block against 1.6 µs (ext4). The two are equal for one block, and without syncs there are no
/// faults.
const WRITE_FROM: usize = 2 * BLOCK;

/// A directory with one file per segment, a `LOCK` file, and the markers `UNSYNCED` (written without syncs)
/// and `HOLE` (a whole group may be lost).
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    sync: SyncMode,
    /// Kept open, so that the directory can be synced even when descriptors run out.
    names: OnceLock<File>,
}

impl Directory {
    /// Refers to `path`, which is created when the log is opened.
    #[must_use]
    pub fn new(path: &Path, sync: SyncMode) -> Directory {
        Directory { path: path.to_owned(), sync, names: OnceLock::new() }
    }

    /// Removes partly preallocated segments, so that free space can be measured. The log must not be open.
    ///
    /// # Errors
    /// I/O errors.
    pub fn remove_unfinished(&self) -> io::Result<()> {
        let names = match self.list() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(), // there is no log yet
            names => names?,
        };
        let mut unfinished = names.iter().filter(|name| number_of(name, ".tmp").is_some());
        unfinished.try_for_each(|name| unlink_at_once(&self.path.join(name)))
    }

    /// Maintains the `UNSYNCED` marker. The flush also covers the owner's other files on this file system.
    fn take_over(&self, names: &File) -> io::Result<()> {
        let unsynced = self.path.join(UNSYNCED);
        match self.sync {
            SyncMode::Never => create(&unsynced, true).map(drop),
            SyncMode::Always if unsynced.exists() => {
                nix::unistd::syncfs(names)?;
                fs::remove_file(unsynced)
            }
            SyncMode::Always => Ok(()),
        }
    }

    fn zeros(&self, path: &Path, bytes: usize, cancelled: &AtomicBool) -> io::Result<File> {
        let file = create(path, true)?;
        // One block per write. Larger writes create large page cache folios, and each later store through the
        // mapping would then write back a whole megabyte (measured on kernel 6.18).
        for offset in (0..bytes).step_by(BLOCK) {
            if cancelled.load(Ordering::Relaxed) {
                return Err(io::ErrorKind::Interrupted.into());
            }
            file.write_all_at(&[0; BLOCK], offset as u64)?;
            let is_sync_point = bytes > SINGLE_SYNC_BYTES && (offset + BLOCK).is_multiple_of(SYNC_EVERY);
            if self.sync == SyncMode::Always && is_sync_point {
                file.sync_data()?;
            }
        }
        if self.sync == SyncMode::Always {
            file.sync_all()?;
        }
        Ok(file)
    }
}

impl Media for Directory {
    fn lock(&self) -> io::Result<Guard> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.path)?;
        let file = create(&self.path.join("LOCK"), false)?;
        match file.try_lock() {
            Ok(()) => {
                let names = File::open(&self.path)?;
                self.take_over(&names)?;
                // If a segment exists, the parent directories are already durable.
                let is_new = !self.list()?.iter().any(|name| number_of(name, ".wal").is_some());
                if is_new && self.sync == SyncMode::Always {
                    sync_above(&self.path, names.metadata()?.dev())?;
                }
                // A handle from an earlier lock is equivalent.
                let _ = self.names.set(names);
                Ok(Box::new(Lock { file }))
            }
            Err(TryLockError::WouldBlock) => Err(io::ErrorKind::WouldBlock.into()),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            // Our file names are all UTF-8.
            names.extend(entry?.file_name().into_string());
        }
        Ok(names)
    }

    fn create(&self, name: &str, bytes: usize, cancelled: &AtomicBool) -> io::Result<Box<dyn Store>> {
        let path = self.path.join(name);
        // Without syncs the pages are already dirty. With syncs, dirtying them early would write them twice.
        let ahead = match self.sync {
            SyncMode::Always => Advice::PopulateRead,
            SyncMode::Never => Advice::PopulateWrite,
        };
        let synced = || -> io::Result<Arc<dyn Syncer>> {
            // Reopen, because the kernel reports a writeback error once per open file.
            let file = File::options().read(true).write(true).open(&path)?;
            Ok(Arc::new(Synced { backing: map(&file, bytes, Advice::Random)?.ok_or(file), sync: self.sync }))
        };
        let created = self.zeros(&path, bytes, cancelled).and_then(|file| {
            let (mapping, syncers) = (map(&file, bytes, ahead)?, [synced()?, synced()?]);
            Ok(Mapped { mapping, file, syncers, sync: self.sync })
        });
        match created {
            Ok(mapped) => Ok(Box::new(mapped)),
            Err(error) => {
                // Free the space. If this fails, the next open removes the file.
                let _ = fs::remove_file(&path);
                Err(error)
            }
        }
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn Source>> {
        let file = File::open(self.path.join(name))?;
        // The shared lock keeps the contents intact if the file is removed, unless removal has already begun.
        let is_being_removed = matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
        if is_being_removed || file.metadata()?.nlink() == 0 {
            return Err(io::ErrorKind::NotFound.into());
        }
        Ok(Box::new(Read { file, sync: self.sync }))
    }

    /// The file is not mapped: reading has left it in large folios, which a store would write back whole.
    fn reopen(&self, name: &str) -> io::Result<Option<Box<dyn Store>>> {
        let open = || File::options().read(true).write(true).open(self.path.join(name));
        let synced = || -> io::Result<Arc<dyn Syncer>> {
            Ok(Arc::new(Synced { backing: Err(open()?), sync: self.sync }))
        };
        let file = open()?;
        if file.metadata()?.nlink() > 1 {
            return Ok(None);
        }
        Ok(Some(Box::new(Mapped { mapping: None, file, syncers: [synced()?, synced()?], sync: self.sync })))
    }

    fn free_bytes(&self) -> Option<u64> {
        let stat = nix::sys::statvfs::statvfs(&self.path).ok().filter(|stat| stat.blocks() > 0)?;
        Some(stat.blocks_available().saturating_mul(stat.fragment_size()))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }

    fn link(&self, name: &str, second: &str) -> io::Result<()> {
        let (from, to) = (self.path.join(name), self.path.join(second));
        match fs::hard_link(&from, &to) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            // The file system has no hard links, so copy.
            Err(error)
                if matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::Unsupported) =>
            {
                let half = self.path.join(format!("{second}.tmp"));
                fs::copy(&from, &half)?;
                File::open(&half)?.sync_all()?;
                fs::rename(half, to)
            }
            linked => linked,
        }
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        match unlink(&self.path.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    fn sync_names(&self) -> io::Result<()> {
        match (self.sync, self.names.get()) {
            (SyncMode::Always, Some(names)) => names.sync_all(),
            (SyncMode::Always, None) => sync_directory(&self.path),
            (SyncMode::Never, _) => Ok(()),
        }
    }

    /// Random enough that no two files share it: the standard library seeds its hashers from the system.
    fn salt(&self) -> u64 {
        std::collections::hash_map::RandomState::new().build_hasher().finish()
    }

    fn ahead(&self) -> Ahead {
        Ahead::Thread
    }

    fn path(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }
}

/// The directory lock. The kernel releases it when the process dies.
#[derive(Debug)]
struct Lock {
    file: File,
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing the file is not enough: a child that another thread is just starting holds it too until its
        // exec. If this fails, closing still does what it can.
        let _ = self.file.unlock();
    }
}

#[derive(Debug)]
struct Mapped {
    mapping: Option<Mapping>,
    file: File,
    syncers: [Arc<dyn Syncer>; 2],
    sync: SyncMode,
}

/// A second descriptor and mapping of a segment, used only for syncing.
#[derive(Debug)]
struct Synced {
    /// The descriptor stays open only if it could not be mapped.
    backing: Result<Mapping, File>,
    sync: SyncMode,
}

impl Store for Mapped {
    fn write(&mut self, offset: usize, spans: &[Span<'_>]) -> io::Result<()> {
        if let Some(mapping) = &mut self.mapping
            && (spans.iter().map(Span::bytes).sum::<usize>() < WRITE_FROM || self.sync == SyncMode::Never)
        {
            Span::placed(offset, spans).for_each(|(at, bytes)| mapping.write(at, bytes));
            return Ok(());
        }
        write_all_at(&self.file, offset, spans)
    }

    fn syncer(&self, sequence: u64) -> Arc<dyn Syncer> {
        let [even, odd] = &self.syncers;
        Arc::clone(if sequence.is_multiple_of(2) { even } else { odd })
    }
}

/// Maps a segment. Without address space for that, the log uses system calls, which are only slower.
fn map(file: &File, bytes: usize, ahead: Advice) -> io::Result<Option<Mapping>> {
    match Mapping::new(file, bytes, ahead) {
        Err(error) if error.kind() == io::ErrorKind::OutOfMemory => Ok(None),
        mapping => mapping.map(Some),
    }
}

/// Writes all spans with vectored I/O. Padding is written too, to avoid read-modify-write of partial blocks.
fn write_all_at(file: &File, mut offset: usize, spans: &[Span<'_>]) -> io::Result<()> {
    let mut slices = Vec::with_capacity(2 * spans.len());
    for span in spans {
        match *span {
            Span::Bytes(bytes) => slices.push(IoSlice::new(bytes)),
            Span::Blank(bytes) => slices.extend(zeros(bytes).map(IoSlice::new)),
        }
    }
    let mut rest = slices.as_mut_slice();
    while !rest.is_empty() {
        let written = rustix::io::retry_on_intr(|| rustix::io::pwritev(file, rest, offset as u64))?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        IoSlice::advance_slices(&mut rest, written);
        offset += written;
    }
    Ok(())
}

impl Syncer for Synced {
    fn sync(&self, offset: usize, bytes: usize) -> io::Result<()> {
        match (self.sync, &self.backing) {
            (SyncMode::Never, _) => Ok(()),
            (SyncMode::Always, Ok(mapping)) => mapping.sync(offset, bytes),
            (SyncMode::Always, Err(file)) => file.sync_data(),
        }
    }
}

#[derive(Debug)]
struct Read {
    file: File,
    sync: SyncMode,
}

impl Source for Read {
    fn length(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn read(&self, offset: usize, bytes: &mut [u8]) -> io::Result<usize> {
        let mut done = 0;
        while done < bytes.len() {
            match self.file.read_at(&mut bytes[done..], (offset + done) as u64) {
                Ok(0) => break,
                Ok(count) => done += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(done)
    }

    fn settle(&self) -> io::Result<()> {
        if self.sync == SyncMode::Always {
            self.file.sync_data()?;
            // Only advisory, so recovery also rewrites everything not proven durable.
            let advice = nix::fcntl::PosixFadviseAdvice::POSIX_FADV_DONTNEED;
            let _ = nix::fcntl::posix_fadvise(&self.file, 0, 0, advice);
        }
        Ok(())
    }
}

/// Syncs all ancestors of `path`, even existing ones, whose creator may have crashed before syncing. Stops at
/// another file system or an inaccessible directory.
fn sync_above(path: &Path, device: u64) -> io::Result<()> {
    for above in std::path::absolute(path)?.ancestors().skip(1) {
        match File::open(above) {
            Ok(names) if names.metadata()?.dev() == device => names.sync_all()?,
            Err(error) if error.kind() != io::ErrorKind::PermissionDenied => return Err(error),
            Ok(_) | Err(_) => break,
        }
    }
    Ok(())
}

/// Opens or creates a file that only its owner can access. It is readable too, so that it can be mapped.
fn create(path: &Path, truncate: bool) -> io::Result<File> {
    OpenOptions::new().create(true).truncate(truncate).read(true).write(true).mode(0o600).open(path)
}

fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}
