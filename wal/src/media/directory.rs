//! A log in a directory of the real file system.
//!
//! A file's own sync does not make its name durable; only a sync of the directory does. Logs that forgot this lost
//! everything on file systems that take it at its word.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::hash::{BuildHasher, Hasher};
use std::io::{self, IoSlice};
use std::os::unix::fs::{FileExt, MetadataExt};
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

/// There as long as somebody has written without syncs. Whoever counts on what the disk has makes all of that durable first.
const UNSYNCED: &str = "UNSYNCED";

/// Zeros go to the disk in portions: a commit that comes meanwhile waits behind one of these, and not behind a whole
/// segment (seen: 150 ms at the disk of a busy machine, of three nodes at once).
const SYNC_EVERY: usize = 64 * BLOCK;
/// A short one is not made in portions: somebody waits for it.
const AT_ONCE: usize = 256 * BLOCK;

/// Stores of so many bytes and more go by a write to the file, not through the mapping: a block that is stored to for the
/// first time is a fault of 2 to 3 µs there, and in a write half of it (3.5 and 1.6 µs a block with the copy, ext4). For one
/// block the call would take what the fault does. Without syncs there are no faults.
const WRITE_FROM: usize = 2 * BLOCK;

/// A directory, with the lock file `LOCK` and one file a segment; `UNSYNCED` where the last life wrote without syncs; and `HOLE` where all of
/// a group may be lost.
#[derive(Debug)]
pub struct Directory {
    path: PathBuf,
    sync: SyncMode,
    /// Open as long as the log: a name must become durable also when there is no descriptor left.
    names: OnceLock<File>,
}

impl Directory {
    /// The directory of a log; it is made when the log is opened.
    #[must_use]
    pub fn new(path: &Path, sync: SyncMode) -> Directory {
        Directory { path: path.to_owned(), sync, names: OnceLock::new() }
    }

    /// Removes the segments that the last life had begun to prepare, and their space with them, for who wants to know how much there is
    /// before the log is opened. Nobody may have it open.
    ///
    /// # Errors
    /// Those of the system.
    pub fn remove_unfinished(&self) -> io::Result<()> {
        let names = match self.list() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(), // there is no log yet
            names => names?,
        };
        let mut unfinished = names.iter().filter(|name| number_of(name, ".tmp").is_some());
        unfinished.try_for_each(|name| unlink_at_once(&self.path.join(name)))
    }

    /// Those before may have synced nothing, neither here nor what belongs to it elsewhere on the same disk.
    fn take_over(&self, names: &File) -> io::Result<()> {
        let unsynced = self.path.join(UNSYNCED);
        match self.sync {
            SyncMode::Never => File::create(unsynced).map(drop),
            SyncMode::Always if unsynced.exists() => {
                nix::unistd::syncfs(names)?;
                fs::remove_file(unsynced)
            }
            SyncMode::Always => Ok(()),
        }
    }

    fn zeros(&self, path: &Path, bytes: usize, cancelled: &AtomicBool) -> io::Result<File> {
        // Readable as well, as a file that is only writable cannot be mapped.
        let mut options = File::options();
        let file = options.create(true).truncate(true).read(true).write(true).open(path)?;
        // One block a write, although fewer and longer ones were faster: longer ones make large folios of the page cache,
        // and then each later store through the mapping writes a whole megabyte to the disk (measured, kernel 6.18).
        for offset in (0..bytes).step_by(BLOCK) {
            if cancelled.load(Ordering::Relaxed) {
                return Err(io::ErrorKind::Interrupted.into());
            }
            file.write_all_at(&[0; BLOCK], offset as u64)?;
            let portion = bytes > AT_ONCE && (offset + BLOCK).is_multiple_of(SYNC_EVERY);
            if self.sync == SyncMode::Always && portion {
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
        fs::create_dir_all(&self.path)?;
        let mut options = OpenOptions::new();
        let file = options.create(true).write(true).truncate(false).open(self.path.join("LOCK"))?;
        match file.try_lock() {
            Ok(()) => {
                let names = File::open(&self.path)?;
                self.take_over(&names)?;
                // Where there is a segment all the names above it are durable.
                let is_new = !self.list()?.iter().any(|name| number_of(name, ".wal").is_some());
                if is_new && self.sync == SyncMode::Always {
                    sync_above(&self.path, names.metadata()?.dev())?;
                }
                // Locked before by the same one: that one is as good.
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
            // A name that is no text is none of ours.
            names.extend(entry?.file_name().into_string());
        }
        Ok(names)
    }

    fn create(&self, name: &str, bytes: usize, cancelled: &AtomicBool) -> io::Result<Box<dyn Store>> {
        let path = self.path.join(name);
        // Without syncs the zeros are dirty pages anyway. With them each sync makes its pages clean again, and to have
        // dirtied them before their time would only write them twice.
        let ahead = match self.sync {
            SyncMode::Always => Advice::PopulateRead,
            SyncMode::Never => Advice::PopulateWrite,
        };
        let synced = || -> io::Result<Arc<dyn Syncer>> {
            // Opened anew, as errors are told to each opening.
            let file = File::options().read(true).write(true).open(&path)?;
            Ok(Arc::new(Synced { mapping: Mapping::new(&file, bytes, Advice::Random)?, sync: self.sync }))
        };
        let made = self.zeros(&path, bytes, cancelled).and_then(|file| {
            let (mapping, syncers) = (Mapping::new(&file, bytes, ahead)?, [synced()?, synced()?]);
            Ok(Mapped { mapping, file, syncers, sync: self.sync })
        });
        match made {
            Ok(mapped) => Ok(Box::new(mapped)),
            Err(error) => {
                // Half a file of zeros takes the very space that is missing. Should even this fail, the next open removes it.
                let _ = fs::remove_file(&path);
                Err(error)
            }
        }
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn Source>> {
        let file = File::open(self.path.join(name))?;
        // From now on its owner may remove it, and it stays whole for us; unless that began before.
        let is_going = matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
        if is_going || file.metadata()?.nlink() == 0 {
            return Err(io::ErrorKind::NotFound.into());
        }
        Ok(Box::new(Read { file, sync: self.sync }))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }

    fn link(&self, name: &str, second: &str) -> io::Result<()> {
        let (from, to) = (self.path.join(name), self.path.join(second));
        match fs::hard_link(&from, &to) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            // This file system knows no second names: a copy does as well.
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

/// Held as long as it lives, and let go by the kernel when the process dies, however it dies.
#[derive(Debug)]
struct Lock {
    file: File,
}

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing the file is not enough: a child that another thread is just starting holds it too until its exec. If
        // this fails, closing still does what it can.
        let _ = self.file.unlock();
    }
}

#[derive(Debug)]
struct Mapped {
    mapping: Mapping,
    file: File,
    syncers: [Arc<dyn Syncer>; 2],
    sync: SyncMode,
}

/// The same file, opened and mapped once more, and never stored to.
#[derive(Debug)]
struct Synced {
    mapping: Mapping,
    sync: SyncMode,
}

impl Store for Mapped {
    fn write(&mut self, offset: usize, spans: &[Span<'_>]) -> io::Result<()> {
        if spans.iter().map(Span::bytes).sum::<usize>() < WRITE_FROM || self.sync == SyncMode::Never {
            Span::placed(offset, spans).for_each(|(at, bytes)| self.mapping.write(at, bytes));
            return Ok(());
        }
        write_all_at(&self.file, offset, spans)
    }

    fn syncer(&self, sequence: u64) -> Arc<dyn Syncer> {
        let [even, odd] = &self.syncers;
        Arc::clone(if sequence.is_multiple_of(2) { even } else { odd })
    }
}

/// With one call, unless the system takes less; blanks, too, so that no block is read for having a part of it written.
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
        if self.sync == SyncMode::Always { self.mapping.sync(offset, bytes) } else { Ok(()) }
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
            // Advice: it may be ignored. What nothing proves durable is therefore written anew besides.
            let advice = nix::fcntl::PosixFadviseAdvice::POSIX_FADV_DONTNEED;
            let _ = nix::fcntl::posix_fadvise(&self.file, 0, 0, advice);
        }
        Ok(())
    }
}

/// Makes the name of a directory durable, and the names of those above it. Also where they were there before: who made them may have died
/// too early for that. What is on another file system, or not ours to open, was not made with it.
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

fn sync_directory(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}
