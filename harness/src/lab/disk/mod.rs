//! Disks that forget: a file system of our own under the data directory of each node, which knows what was synced.
//!
//! ```text
//!   node ── write, mmap, msync, rename ──▶ kernel, page cache ──▶ /dev/fuse ──▶ serve ──▶ tree ─▶ content
//!                                                                                ▲
//!   cluster ── lose power, refuse syncs, be full, be slow ──▶ Disk ──────────────┘
//! ```
//!
//! * [`Disk`]: the disk of one node: mounted over its data directory, and written there as plain files when it is closed.
//! * `serve`: answers the kernel. `state`: what is wrong with a disk. `tree`, `content`: what it holds, without a world.
//! * [`mod@reference`]: a program that writes, syncs, writes and reads, in a process of its own: the proof that all this forgets.
//!
//! The page cache is the kernel's own: a process that is killed takes nothing with it. When the power fails, the file system is unmounted,
//! loses what it has to, and is mounted anew, so that no cache remembers what the disk does not.
//!
//! No thread of the harness may touch such a directory itself: it would wait for other threads of the same process, and a process that
//! is killed while it does can never end. Who has to look does so in a process of its own.

mod content;
mod mount;
pub mod reference;
mod serve;
mod state;
mod tree;

use std::fmt;
use std::ops::AddAssign;

use serde::{Deserialize, Serialize};

pub use mount::{Disk, refused};

/// What lies under the data directories of a cluster's nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Disks {
    /// The machine's own file system.
    #[default]
    Plain,
    /// A [`Disk`] for each.
    Forgetting,
}

/// The guarantees that a disk gives for data that was not synced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum DiskModel {
    /// Only POSIX's: a name is durable once its directory is synced, and unsynced sectors survive independently.
    /// A failed sync discards its data.
    Strict,
    /// Like ext4 with `data=ordered`: any sync commits all names, an unsynced append survives as a prefix, and
    /// renaming over a file flushes the new one. A failed sync leaves its data unsynced.
    Ext4,
}

/// What a loss of power asks about each thing that was not synced: does it stay?
type Stays<'a> = dyn FnMut() -> bool + 'a;

/// What a loss of power does to what was not synced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// So many of a hundred pieces, and of a hundred names, stay all the same.
    pub keep_percent: u8,
    /// What stays or goes as a whole.
    pub torn: Torn,
    /// Decides which.
    pub seed: u64,
}

/// How much of a file stays or goes as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Torn {
    /// 512 bytes: what a disk writes at once.
    Sector,
    /// 4096 bytes: what a page cache writes at once.
    Block,
}

/// What a loss of power did.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Lost {
    /// Bytes that are as they were at the last sync.
    pub bytes: usize,
    /// Bytes that stayed, though they were not synced.
    pub bytes_kept: usize,
    /// Names that mean what they meant at the last sync of their directory.
    pub names: usize,
    /// Names that stayed, though they were not synced.
    pub names_kept: usize,
}

/// What can be wrong with a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Trouble {
    /// This sync from now on, counted from 1, is answered with an I/O error, and so are all behind it. What they were for never
    /// reaches the disk.
    Errors {
        /// Which.
        from: u64,
    },
    /// There is no room for a longer file.
    Full,
    /// Syncs take longer.
    Slow {
        /// By so many milliseconds.
        ms: u64,
    },
}

impl Loss {
    /// Nothing stays.
    pub const ALL: Loss = Loss { keep_percent: 0, torn: Torn::Block, seed: 0 };
}

impl Torn {
    /// So many bytes.
    #[must_use]
    pub fn bytes(self) -> usize {
        match self {
            Torn::Sector => 512,
            Torn::Block => content::BLOCK,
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
            0 => f.write_str("nothing stays that was not synced"),
            percent => {
                write!(f, "of what was not synced {percent} % of each {} bytes stay", self.torn.bytes())
            }
        }
    }
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Trouble::Errors { from } => write!(f, "sync {from} from then on fails"),
            Trouble::Full => f.write_str("full"),
            Trouble::Slow { ms } => write!(f, "{ms} ms slower"),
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
