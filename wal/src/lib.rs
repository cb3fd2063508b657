//! A checksummed, memory-mapped write-ahead log shared by many Raft groups. Groups, indexes, terms and votes
//! are plain numbers, and entries are opaque bytes.
//!
//! # Guarantees
//!
//! When [`Wal::commit`] or [`Wal::end`] returns, that batch and all earlier ones survive `kill -9`, an OS
//! crash or a power failure at any later instant, including during segment rollover, reclamation or recovery.
//! A batch whose commit did not return is recovered completely or not at all, except that its term and vote
//! may survive alone. Everything that [`Wal::open`] returns is durable.
//!
//! Recovery distinguishes corruption from a torn tail. Invalid bytes that were never known to be synced end
//! the log and are reported in [`Report::torn`]. Corruption of synced data is never skipped and never
//! shortens the log. If no redundant copy repairs it, it is reported as lost entries ([`GroupState::faulty`])
//! or as possibly lost state ([`GroupState::amnesia`]), and everything else is recovered.
//!
//! # Limits
//!
//! 1. Corruption of the last frame, or of a whole suffix of the log, looks like a torn tail. So does
//!    corruption of the second last frame if the last two syncs overlapped ([`Wal::begin`]). Call
//!    [`Wal::mark`] after a few idle milliseconds to close this window. Until then, [`Torn::entries`] lists
//!    the entries if their directory is readable, and terms and votes still count.
//! 2. A directory restored from an older copy, or without its newest segment, is a valid older log. Only
//!    other replicas can notice.
//! 3. Losing both copies of a segment header loses the segment, which is an error for the newest one. Losing
//!    both copies of a frame's directory leaves a hole.
//! 4. Corruption may preserve a 32-bit checksum by chance.
//! 5. A disk that ignores flushes voids the guarantees. So does [`SyncMode::Never`] on a power failure.
//! 6. On a copy-on-write file system (btrfs, ZFS), a full disk may kill the process with a signal, because
//!    preallocation reserves no space. Committed data is unaffected.
//!
//! A failed write or sync poisons the log, and later calls return [`WalError::Poisoned`]. Nothing is retried,
//! because the kernel may have dropped the data and report success the next time. Lack of space for a new
//! segment does not poison it.
//!
//! # Modules
//!
//! ```text
//! batch                 contents of one frame     media     a directory, or simulated storage
//! log                   open, commit, rollover    prepare   preallocates the next segment
//! groups, group, usage  index of entries          mmap      the only unsafe code
//! layout, frame, runs   on-disk format            read      reads entries back
//! recovery, replay      recovery                  space     segment sizes
//! scan, window          finds frames              stride    batched checksums
//! inspect               read-only inspection
//! ```
//!
//! # Example
//!
//! ```
//! use ordeal_wal::{Batch, Options, Wal, WalError};
//!
//! let dir = tempfile::tempdir()?;
//! let (mut wal, recovered) = Wal::open(dir.path(), Options::default())?;
//! assert!(recovered.groups.is_empty());
//!
//! // One frame, one sync, for any number of groups.
//! let mut batch = Batch::new();
//! batch.hard_state(1, 5, 3);
//! batch.entry(1, 1, 5, &[b"set x=", b"1"]);
//! batch.entry(2, 1, 7, &[b"of another group"]);
//! wal.commit(&mut batch)?;
//! drop(wal);
//!
//! let (wal, recovered) = Wal::open(dir.path(), Options::default())?;
//! assert_eq!((recovered.groups[&1].term, recovered.groups[&1].vote), (5, 3));
//! wal.read(1, 1, |index, term, content| {
//!     assert_eq!((index, term, content), (1, 5, &b"set x=1"[..]));
//!     Ok::<(), WalError>(())
//! })?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod batch;
mod bytes;
mod error;
mod frame;
mod group;
mod groups;
mod inspect;
mod layout;
mod log;
pub mod media;
mod mmap;
mod mutant;
mod prepare;
mod read;
mod recovered;
mod recovery;
mod replay;
mod runs;
mod scan;
mod space;
mod stride;
mod usage;
mod window;

pub use batch::Batch;
pub use error::{Shortage, WalError};
pub use inspect::{EntrySeen, Examined, FrameSeen, RunSeen, Seen, SegmentSeen, entries_of, examine, inspect};
pub use layout::VERSION;
pub use log::{Begun, Synced, Wal};
pub use mutant::mutant;
pub use recovered::{Amnesia, Damage, Faulty, GroupState, Loss, Recovered, Report, Torn};

/// Maximum frame size, and so roughly the maximum batch size. Snapshots belong in separate files.
pub const FRAME_BYTES_MAX: usize = 256 << 20;

/// WAL settings. All except `store_id` may change between opens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Options {
    /// Identifies the owner. A directory with another store's segments is refused.
    pub store_id: u64,
    /// Size of the first segment after opening; each later one doubles. Clamped to 32 KiB..=1 GiB.
    pub segment_bytes_first: u64,
    /// Limit of that doubling, at least `segment_bytes_first`. Only an oversized frame or table gets a larger
    /// segment.
    pub segment_bytes_max: u64,
    /// Limit on the total size of the segments, enforced with [`WalError::NoSpace`]. [`Wal::open`] may exceed
    /// it by one segment, so that a full log can still be compacted.
    pub total_bytes_max: u64,
    /// [`Wal::reclaim`] lets the log grow to twice its live data plus this, while a quarter of
    /// `total_bytes_max` is free.
    pub slack_bytes: u64,
    /// Whether a commit reaches the disk.
    pub sync: SyncMode,
}

impl Default for Options {
    /// Store 0, segments of 1 to 64 MiB, 4 GiB in all, 256 MiB of slack, always synced.
    fn default() -> Self {
        Options {
            store_id: 0,
            // Small, so that an empty log opens at once.
            segment_bytes_first: 1 << 20,
            // Large, so that rollovers (four flushes) are rare: one per 16,000 single-block commits.
            segment_bytes_max: 64 << 20,
            total_bytes_max: 4 << 30,
            slack_bytes: 256 << 20, // 4 segments: the open one, the next, and two that wait to be freed
            sync: SyncMode::Always,
        }
    }
}

/// Whether a commit reaches the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyncMode {
    /// Every commit waits for the disk.
    Always,
    /// Commits are not synced. They survive a process crash, but a power failure may lose them or corrupt the
    /// log.
    Never,
}
