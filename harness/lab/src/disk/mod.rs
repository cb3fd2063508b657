//! Simulated disks: an in-memory FUSE file system under each data directory, which tracks what was synced.
//!
//! ```text
//!   node ── write, mmap, fsync, rename ──▶ kernel, page cache ──▶ serve ──▶ device ──▶ state ──▶ tree
//!        └─ sync, syncfs ──────────────────────────────────▶ intercept ─────▲         ▲
//!   cluster ── power loss, failed or slow syncs, full disk ──▶ Disk ──────────────────┘
//! ```
//!
//! [`Disk`] mounts one. `serve` turns the kernel's requests into the changes of `call`, and `state` applies them under
//! the active faults and within the free `space`. `tree`, `inode` and `content` hold the data, `journal` tracks what is durable, and `power` and
//! `ordered` decide what a power loss leaves, `overtaken` finds its worst moments, and `undone` names what it took. The header of `ordered` has the rules of ext4. [`self_test`] is a self-test.
//!
//! The page cache is the kernel's, so killing a process loses nothing. A power loss unmounts the file system,
//! discards unsynced data and mounts it again.
//!
//! No harness thread may access such a directory. It would wait for other threads of its own process, and a
//! process that is killed in that state can never exit. Use a child process.

mod blocks;
pub mod call;
mod content;
mod device;
mod ext4;
pub mod image;
mod inode;
pub(crate) mod intercept;
mod journal;
pub mod marks;
mod mount;
mod ordered;
mod outside;
mod overtaken;
mod page_cache;
mod plain;
mod power;
pub mod self_test;
mod serve;
mod space;
mod state;
mod tree;
mod undone;
mod view;
mod write_back;

use std::fmt;
use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

pub use self::device::is_being_killed;
pub use self::inode::Time;
pub(crate) use self::mount::SOURCE;
pub use self::mount::{Disk, refused};
pub use self::outside::Reported;
pub(crate) use self::outside::{Attempts, Intent};
pub use self::state::Failure;
pub use self::view::DiskView;

/// The file system under the nodes' data directories.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Disks {
    /// The machine's own file system.
    #[default]
    Plain,
    /// A simulated [`Disk`] for each node.
    Forgetting,
}

/// The guarantees that a disk gives for data that was not synced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum DiskModel {
    /// Only POSIX's: a name is durable once its directory is synced, and unsynced sectors survive
    /// independently. A failed sync discards its data.
    Strict,
    /// Like ext4 with `data=ordered`: changes of metadata survive in order, and renaming over a file keeps the new
    /// size, but may leave zeros. A failed sync leaves its data unsynced.
    Ext4,
}

/// Decides whether one piece of unsynced state survives a power loss.
type Survives<'a> = dyn FnMut(Piece) -> bool + 'a;

/// A part of the unsynced state that survives a power loss, or is lost, as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Piece {
    /// The metadata that one call has changed. On ext4, all later changes are lost with it.
    Record { stamp: u64 },
    /// The file times that calls have set in passing. On ext4, also the growth of files after the last record that
    /// survives.
    Times,
    /// The size of a file, where no record has it.
    Size { ino: u64 },
    /// Under the strict model, the removal of a file's end. Later writes to that part are lost with it.
    Truncation { ino: u64 },
    /// Under the strict model, the attributes that were set.
    Attributes { ino: u64 },
    /// A block or a sector.
    Data { ino: u64, offset: usize },
}

/// The effect of a power loss on unsynced data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// The probability that an unsynced piece or name survives, in percent.
    pub keep_percent: u8,
    /// The size of a piece.
    pub torn: Torn,
    /// Seeds the choice of survivors.
    pub seed: u64,
}

/// The unit at which writes are torn.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Torn {
    /// 512 bytes.
    Sector,
    /// 4096 bytes.
    Block,
}

/// The outcome of a power loss.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LossReport {
    pub amount: Lost,
    /// The unsynced changes that it has undone, such as `the rename of a to b`, the most unexpected first.
    pub changes: Vec<String>,
}

/// How much a power loss has taken.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Lost {
    /// Unsynced bytes that were lost.
    pub bytes: usize,
    /// Unsynced bytes that survived.
    pub bytes_kept: usize,
    /// Unsynced directory changes that were lost.
    pub names: usize,
    /// Unsynced directory changes that survived.
    pub names_kept: usize,
}

/// A disk fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DiskFault {
    /// Syncs fail with an I/O error.
    Errors {
        /// The first sync to fail; 1 is the next one.
        from: u64,
    },
    /// No blocks can be allocated.
    Full,
    /// Syncs take longer.
    Slow {
        /// The added latency.
        ms: u64,
    },
}

impl Loss {
    /// Loses everything that was not synced.
    pub const ALL: Loss = Loss { keep_percent: 0, torn: Torn::Block, seed: 0 };
}

impl Piece {
    /// Returns its file, unless it belongs to the journal.
    pub fn ino(self) -> Option<u64> {
        match self {
            Piece::Size { ino }
            | Piece::Truncation { ino }
            | Piece::Attributes { ino }
            | Piece::Data { ino, .. } => Some(ino),
            Piece::Record { .. } | Piece::Times => None,
        }
    }
}

impl Torn {
    /// Returns the size of the unit.
    #[must_use]
    pub fn bytes(self) -> usize {
        match self {
            Torn::Sector => 512,
            Torn::Block => blocks::BLOCK,
        }
    }
}

impl AddAssign for Lost {
    fn add_assign(&mut self, other: Lost) {
        self.bytes += other.bytes;
        self.bytes_kept += other.bytes_kept;
        self.names += other.names;
        self.names_kept += other.names_kept;
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.keep_percent {
            0 => f.write_str("all unsynced data is lost"),
            percent => {
                write!(f, "{percent} % of unsynced {}-byte pieces survive", self.torn.bytes())
            }
        }
    }
}

impl fmt::Display for DiskFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DiskFault::Errors { from } => write!(f, "sync {from} from then on fails"),
            DiskFault::Full => f.write_str("full"),
            DiskFault::Slow { ms } => write!(f, "{ms} ms slower"),
        }
    }
}

impl fmt::Display for Lost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Lost { bytes, bytes_kept, names, names_kept } = *self;
        let (all_bytes, all_names) = (bytes + bytes_kept, names + names_kept);
        if all_bytes + all_names == 0 {
            return f.write_str("all was synced");
        }
        write!(
            f,
            "{bytes} of {all_bytes} bytes and {names} of {all_names} names that were not synced are lost"
        )
    }
}

#[cfg(test)]
mod tests;
