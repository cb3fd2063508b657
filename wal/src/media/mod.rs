//! Where a log lives: the few things it needs of a file system, so that it runs the same on a directory ([`Directory`])
//! and in memory ([`Memory`]), where a test or a simulator can cut the power at any moment.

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

/// A place for the files of one log.
pub trait Media: Send + Sync + Debug {
    /// Keeps everybody else away for as long as the guard lives. The place is made if it is missing.
    ///
    /// # Errors
    /// Of kind `WouldBlock` when somebody else is there.
    fn lock(&self) -> io::Result<Guard>;

    /// Names of all files.
    ///
    /// # Errors
    /// Those of the system.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Makes a file of zeros, all of them written and durable, so that no later store can lack space; and maps it. A file
    /// of that name is replaced. On an error nothing is left behind, as far as that can be.
    ///
    /// # Errors
    /// Of kind `StorageFull` or `QuotaExceeded` when there is no space, `Interrupted` when it was cancelled.
    fn create(&self, name: &str, bytes: usize, cancelled: &AtomicBool) -> io::Result<Box<dyn Store>>;

    /// Opens a file to read it.
    ///
    /// # Errors
    /// Those of the system.
    fn open(&self, name: &str) -> io::Result<Box<dyn Source>>;

    /// Gives a file another name; under which there was none, or which then is gone.
    ///
    /// # Errors
    /// Those of the system. Nobody knows then which of the two names will be there after a loss of power.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Gives a file a second name, under which it stays when the first is taken away. One that is there already is left as it is.
    ///
    /// # Errors
    /// Those of the system.
    fn link(&self, name: &str, second: &str) -> io::Result<()>;

    /// Takes a name away; one that is gone already is as good.
    ///
    /// # Errors
    /// Those of the system.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Makes the names durable.
    ///
    /// # Errors
    /// Those of the system.
    fn sync_names(&self) -> io::Result<()>;

    /// A number that no other file of the log has had; it need not be secret.
    fn salt(&self) -> u64;

    /// How files are created ahead of their use.
    fn ahead(&self) -> Ahead;

    /// A file as people know it, for messages.
    fn path(&self, name: &str) -> PathBuf;
}

/// How the next file is created while the one before fills.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ahead {
    /// By another thread.
    Thread,
    /// At once: in a simulation everything happens in order.
    InOrder,
    /// Not at all: when it is needed.
    Never,
}

/// What keeps others away until it is dropped.
pub type Guard = Box<dyn Any + Send + Sync>;

/// A part of what is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Span<'a> {
    /// These bytes.
    Bytes(&'a [u8]),
    /// So many zeros, where the file has had nothing else since it was created: they may be written, or left as they are.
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

    /// Those that are not blank, each with its offset, where the first begins at this one.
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
    /// Stores these inside of the file, one behind the other. Nothing is durable before [`Syncer::sync`].
    ///
    /// # Errors
    /// Those of the system; through a mapping there are none. Nobody knows then how much of it was stored.
    fn write(&mut self, offset: usize, spans: &[Span<'_>]) -> io::Result<()>;

    /// Who syncs the frame of this number. Two that follow one another have different ones: of bytes that were lost the system
    /// tells everyone who opened the file once, and a sync that began for other bytes may be the first to hear it.
    fn syncer(&self, sequence: u64) -> Arc<dyn Syncer>;
}

/// Makes durable what was written to a file; also while more is written.
pub trait Syncer: Send + Sync + Debug {
    /// Waits until a range is durable.
    ///
    /// # Errors
    /// Those of the system. Nobody knows then what reached the disk, and a second try may say "fine" of bytes that are lost.
    fn sync(&self, offset: usize, bytes: usize) -> io::Result<()>;
}

/// A file that is read.
pub trait Source: Send + Debug {
    /// Its length.
    ///
    /// # Errors
    /// Those of the system.
    fn length(&self) -> io::Result<u64>;

    /// Reads what there is, which is less than asked for only at the end of the file.
    ///
    /// # Errors
    /// Those of the system.
    fn read(&self, offset: usize, bytes: &mut [u8]) -> io::Result<usize>;

    /// Makes sure that what is read from now on is what the disk has: syncs, and drops what memory holds of the file.
    ///
    /// # Errors
    /// Those of the system.
    fn settle(&self) -> io::Result<()>;
}
