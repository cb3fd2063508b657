//! The file system interface of the WAL, implemented by a real [`Directory`] and by [`Memory`], which can
//! simulate a power failure at any point.

mod directory;
mod memory;
mod sectors;
mod unlink;

use std::any::Any;
use std::fmt::Debug;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

pub use directory::Directory;
pub use memory::{Crash, Fault, Keep, Memory, Tear};
pub use unlink::{unlink, unlink_at_once};

/// Storage for the files of one log.
pub trait Media: Send + Sync + Debug {
    /// Takes an exclusive lock for the guard's lifetime, creating the directory if necessary.
    ///
    /// # Errors
    /// `WouldBlock` if the lock is held.
    fn lock(&self) -> io::Result<Guard>;

    /// Names of all files.
    ///
    /// # Errors
    /// I/O errors.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Creates or replaces a file, fills it durably with zeros so that later writes need no space, and maps
    /// it. Removes the file on an error if possible.
    ///
    /// # Errors
    /// `StorageFull` or `QuotaExceeded` without space, `Interrupted` if cancelled.
    fn create(&self, name: &str, bytes: usize, cancelled: &AtomicBool) -> io::Result<Box<dyn Store>>;

    /// Opens a file to read it.
    ///
    /// # Errors
    /// I/O errors.
    fn open(&self, name: &str) -> io::Result<Box<dyn Source>>;

    /// Opens an existing file to write it. Returns `None` if the media cannot, or if the file has another name,
    /// under which it must not change.
    ///
    /// # Errors
    /// I/O errors.
    fn reopen(&self, _name: &str) -> io::Result<Option<Box<dyn Store>>> {
        Ok(None)
    }

    /// The space that is left for new files, if it is known.
    fn free_bytes(&self) -> Option<u64> {
        None
    }

    /// Renames a file, replacing any file named `to`.
    ///
    /// # Errors
    /// I/O errors, after which either name may survive a power failure.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Creates a hard link, unless `second` exists.
    ///
    /// # Errors
    /// I/O errors.
    fn link(&self, name: &str, second: &str) -> io::Result<()>;

    /// Removes a name, if it exists.
    ///
    /// # Errors
    /// I/O errors.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Makes the names durable.
    ///
    /// # Errors
    /// I/O errors.
    fn sync_names(&self) -> io::Result<()>;

    /// A number that no other file of the log has had; it need not be secret.
    fn salt(&self) -> u64;

    /// How files are created ahead of their use.
    fn ahead(&self) -> Ahead;

    /// A file's path, for messages.
    fn path(&self, name: &str) -> PathBuf;
}

/// How the next file is created while the one before fills.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ahead {
    /// By another thread.
    Thread,
    /// Synchronously, for deterministic simulation.
    InOrder,
    /// Not at all: when it is needed.
    Never,
}

/// Holds a lock until it is dropped.
pub type Guard = Box<dyn Any + Send + Sync>;

/// A part of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Span<'a> {
    /// These bytes.
    Bytes(&'a [u8]),
    /// Padding over a range that is still zero, and so need not be written.
    Blank(usize),
}

impl<'a> Span<'a> {
    /// Its length.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match *self {
            Span::Bytes(bytes) => bytes.len(),
            Span::Blank(bytes) => bytes,
        }
    }

    /// The non-blank spans with their offsets, starting at `offset`.
    pub fn placed(mut offset: usize, spans: &[Span<'a>]) -> impl Iterator<Item = (usize, &'a [u8])> {
        spans.iter().filter_map(move |span| {
            offset += span.bytes();
            match *span {
                Span::Bytes(bytes) => Some((offset - bytes.len(), bytes)),
                Span::Blank(_) => None,
            }
        })
    }
}

/// A file that is written.
pub trait Store: Send + Debug {
    /// Writes consecutive spans within the file. They are not durable before [`Syncer::sync`].
    ///
    /// # Errors
    /// I/O errors, after which any part may have been written.
    fn write(&mut self, offset: usize, spans: &[Span<'_>]) -> io::Result<()>;

    /// The syncer for a frame. Consecutive frames get different ones, because the kernel reports a writeback
    /// error only once per open file, possibly to the wrong sync.
    fn syncer(&self, sequence: u64) -> Arc<dyn Syncer>;
}

/// Syncs a file, concurrently with further writes.
pub trait Syncer: Send + Sync + Debug {
    /// Waits until a range is durable.
    ///
    /// # Errors
    /// I/O errors. Do not retry: a second sync may succeed although the data is lost.
    fn sync(&self, offset: usize, bytes: usize) -> io::Result<()>;
}

/// A file that is read.
pub trait Source: Send + Debug {
    /// Its length.
    ///
    /// # Errors
    /// I/O errors.
    fn length(&self) -> io::Result<u64>;

    /// Reads into `bytes`. The read is short only at the end of the file.
    ///
    /// # Errors
    /// I/O errors.
    fn read(&self, offset: usize, bytes: &mut [u8]) -> io::Result<usize>;

    /// Syncs the file and drops it from the page cache, so that reads reflect the disk.
    ///
    /// # Errors
    /// I/O errors.
    fn settle(&self) -> io::Result<()>;
}
