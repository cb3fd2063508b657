//! The data directory: persists the engine's writes and recovers them at start-up.
//!
//! ```text
//! data/1/                              --dir of node n1
//! ├── lock                             locked by the running process; holds its pid
//! ├── identity                         cluster and node, written once
//! ├── members                          initial members, written once
//! ├── peers                            each peer's directory id at first contact
//! ├── initial                          whether the cluster began empty or from a backup, written once
//! ├── origin                           how often the directory was copied
//! ├── stamp                            its history and its peers'; tells it from its copies
//! ├── reserve                          space that is given up when the disk is full
//! ├── holes                            present if the WAL may have lost a group; prevents a start
//! ├── snapshots/
//! │   ├── g0-812-4.snap                latest snapshot of group 0, through entry 812@4
//! │   └── g1-20051-7.snap.tmp          being written; removed at the next start
//! └── wal/                             one log for all groups (ordeal-wal)
//!     ├── 0000000000000007.wal
//!     └── 0000000000000005.wal.damaged quarantined; may be deleted after repair
//! ```
//!
//! `journal.rs` works over any media. This file adds the lock, the identity and the free-space check.
//!
//! Each [`Storage::persist_all`] is a group commit: one frame and one sync for all groups. A snapshot file is
//! durable before the WAL refers to it, and the old one is removed only afterwards.
//!
//! Space is freed in whole segments. An idle group can pin an old segment, so once the WAL exceeds twice its
//! live data plus [`Options::slack_bytes`], the oldest segment's live data is rewritten at the end.
//!
//! A failed write or sync is fatal and never retried. Only recovery can determine what reached the disk.

mod durable;
mod entry;
mod error;
mod fingerprint;
mod first_members;
mod history;
mod identity;
mod initial_state;
mod journal;
mod known_peers;
mod monitor;
mod node_list;
mod offline;
mod origin;
mod recovery;
mod snapshots;
mod space;
mod stamp;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use ordeal_client::wire::{DirectoryId, GroupId, NodeId};
use ordeal_wal::media::Directory;
use ordeal_wal::{Begun, SyncMode, Synced};

pub(crate) use entry::decode as decode_entry;
pub use error::StorageError;
pub(crate) use error::{OperatorError, shell_quoted};
pub(crate) use first_members::recorded as recorded_first_members;
pub(crate) use history::Mark;
pub(crate) use identity::of as identity_of;
pub use identity::{FORMAT, Identity};
pub(crate) use initial_state::InitialState;
pub use journal::Journal;
pub use known_peers::KnownPeers;
pub(crate) use monitor::{DirectoryMonitor, MarkRegistry};
pub(crate) use offline::{Replica, create_restored, read_replicas};
pub(crate) use origin::{Origin, Placement};
pub use snapshots::{SnapshotFiles, Snapshots};
pub(crate) use space::{SpaceMonitor, disk_bytes};

use crate::engine::Batch;
use crate::raft::Recovered;

/// Storage settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Options {
    /// Whether a sync reaches the disk.
    pub sync: SyncMode,
    /// Length of the log's first segment after a start; each later one is twice as long.
    pub segment_bytes_first: u64,
    /// Maximum segment size.
    pub segment_bytes_max: u64,
    /// The WAL may grow to twice its live data plus this.
    pub slack_bytes: u64,
    /// A first start with less free space than this is refused.
    pub free_bytes_min: u64,
}

impl Default for Options {
    fn default() -> Self {
        Options {
            sync: SyncMode::Always,
            // Small, so that an empty node is ready at once.
            segment_bytes_first: 1 << 20,
            segment_bytes_max: 16 << 20,
            slack_bytes: 64 << 20, // 4 segments: the open one, the next, and two that wait to be released
            free_bytes_min: 32 << 20, // 2 segments: the open one and the next
        }
    }
}

/// Hard limit on the WAL's size, which keeps a bug from filling a shared disk.
const LOG_BYTES_MAX: u64 = 16 << 30;

/// A file that says that the log had a hole when it was opened.
const HOLES: &str = "holes";

/// Changes [`Options::segment_bytes_max`] of an open log, from any thread.
#[derive(Debug, Clone)]
pub(crate) struct SegmentLimit(Arc<AtomicU64>);

impl SegmentLimit {
    pub(crate) fn set(&self, bytes: u64) {
        self.0.store(bytes, Ordering::Relaxed);
    }
}

/// An open data directory.
#[derive(Debug)]
pub struct Storage {
    dir: PathBuf,
    directory: DirectoryId,
    evidence: origin::Evidence,
    is_synced: bool,
    journal: Journal<Snapshots>,
    /// Set by the [`SpaceMonitor`] while the disk is nearly full.
    is_tight: Arc<AtomicBool>,
    segment_limit: SegmentLimit,
    /// Declared last, so that it is released last.
    _lock: File,
}

impl Storage {
    /// Opens or creates the data directory, and returns each group's durable state.
    ///
    /// # Errors
    /// If the directory belongs to another node, is in use or corrupt, or the disk is full.
    pub fn open(
        dir: &Path,
        identity: &Identity,
        options: Options,
    ) -> Result<(Storage, BTreeMap<GroupId, Recovered>), StorageError> {
        let lock = identity::lock(dir)?;
        let directory = identity::claim(dir, identity)?;
        let evidence = origin::Evidence::gather(dir)?;
        let snapshots = Snapshots::open(dir.join("snapshots"))?;
        let log = dir.join("wal");
        let media = Arc::new(Directory::new(&log, options.sync));
        // Our own temporary files may be filling the disk.
        snapshots.remove_unfinished()?;
        media.remove_unfinished().map_err(error::io_error("tidy up", &log))?;
        let begun = first_members::recorded(dir)?;
        if begun.is_none() {
            check_space(dir, options.free_bytes_min)?;
        }
        let wal_options = ordeal_wal::Options {
            store_id: identity.store_id(),
            segment_bytes_first: options.segment_bytes_first,
            segment_bytes_max: options.segment_bytes_max,
            total_bytes_max: LOG_BYTES_MAX,
            slack_bytes: options.slack_bytes,
            sync: options.sync,
        };
        // Without syncs, a power failure may legitimately lose the whole log.
        if begun.is_some() && options.sync == SyncMode::Always && !has_log(dir) {
            let what = "holds no log, although this node has run before: is its disk mounted?".to_owned();
            return Err(StorageError::Unreadable { path: log, what });
        }
        let is_single_node = begun.is_some_and(|members| members.len() == 1);
        // Opening the WAL would report the hole again and add a segment at every attempt.
        if dir.join(HOLES).exists() {
            return Err(StorageError::Holes { dir: dir.to_owned() });
        }
        let open = || Journal::open(Arc::clone(&media) as _, wal_options, snapshots.clone(), is_single_node);
        let opened = match open() {
            // The log could not resume its newest segment. The node must start, because only deleting keys may be
            // able to free space.
            Err(error) if error.is_no_space() && space::release_reserve(dir) => open(),
            opened => opened,
        };
        if let Err(StorageError::Holes { .. }) = &opened {
            durable::write_durably(dir, HOLES, |_| Ok(()))?;
        }
        let (journal, recovered) = opened?;
        let storage = Storage {
            dir: dir.to_owned(),
            directory,
            evidence,
            is_synced: options.sync == SyncMode::Always,
            journal,
            is_tight: Arc::default(),
            segment_limit: SegmentLimit(Arc::new(options.segment_bytes_max.into())),
            _lock: lock,
        };
        Ok((storage, recovered))
    }

    /// The directory's random id, assigned at creation.
    #[must_use]
    pub fn directory(&self) -> DirectoryId {
        self.directory
    }

    /// Returns the initial members, recording `ours` if the directory is new.
    ///
    /// # Errors
    /// If the `members` file is corrupt or inaccessible.
    pub fn first_members(
        &self,
        ours: &BTreeMap<NodeId, String>,
    ) -> Result<BTreeMap<NodeId, String>, StorageError> {
        first_members::remember(&self.dir, ours)
    }

    /// Returns the known peer identities.
    ///
    /// # Errors
    /// If the `peers` file cannot be read.
    pub fn known_peers(&self) -> Result<KnownPeers, StorageError> {
        KnownPeers::of(&self.dir)
    }

    /// Makes a batch durable.
    ///
    /// # Errors
    /// See [`Journal::persist_all`].
    pub fn persist(&mut self, batch: &Batch) -> Result<(), StorageError> {
        self.persist_all(std::slice::from_ref(batch))
    }

    /// Makes batches durable.
    ///
    /// # Errors
    /// See [`Journal::persist_all`], also for panics.
    pub fn persist_all(&mut self, batches: &[Batch]) -> Result<(), StorageError> {
        self.journal.persist_all(batches)
    }

    /// Starts a commit.
    ///
    /// # Errors
    /// See [`Journal::begin`], also for panics.
    pub fn begin(&mut self, batches: &[Batch]) -> Result<Option<Begun>, StorageError> {
        self.journal.begin(batches)
    }

    /// Ends a commit.
    ///
    /// # Errors
    /// See [`Journal::end`], also for panics.
    pub fn end(&mut self, synced: Synced) -> Result<(), StorageError> {
        self.journal.end(synced)
    }

    /// Makes corruption of the last frame distinguishable from a torn write.
    ///
    /// # Errors
    /// See [`Journal::mark`], also for panics.
    pub fn mark(&mut self) -> Result<(), StorageError> {
        self.journal.mark()
    }

    /// Frees obsolete data and returns whether there is space for further writes.
    ///
    /// # Errors
    /// See [`Journal::reclaim_space`].
    pub fn reclaim_space(&mut self) -> Result<bool, StorageError> {
        self.journal.set_segment_bytes_max(self.segment_limit.0.load(Ordering::Relaxed));
        if self.is_tight.load(Ordering::Relaxed) {
            self.journal.shrink()?;
        }
        self.journal.reclaim_space()
    }

    /// Bytes of the log on disk, the segment that is prepared for later included.
    #[must_use]
    pub fn log_disk_bytes(&self) -> u64 {
        self.journal.log_disk_bytes()
    }

    /// Returns a handle that takes effect at the next [`Storage::reclaim_space`].
    pub(crate) fn segment_limit(&self) -> SegmentLimit {
        self.segment_limit.clone()
    }

    /// The snapshot store, for writing snapshots on another thread before a batch refers to them.
    #[must_use]
    pub fn snapshots(&self) -> Snapshots {
        self.journal.snapshots().clone()
    }
}

/// Whether the log has any segment: each start that succeeds leaves one.
fn has_log(dir: &Path) -> bool {
    match fs::read_dir(dir.join("wal")) {
        // Opening the WAL will report the error.
        Err(error) => error.kind() != io::ErrorKind::NotFound,
        Ok(mut names) => names
            .any(|name| name.map_or(true, |name| name.path().extension().is_some_and(|end| end == "wal"))),
    }
}

fn check_space(dir: &Path, needed_bytes: u64) -> Result<(), StorageError> {
    let free_bytes = free_bytes(dir)?;
    if free_bytes < needed_bytes {
        return Err(StorageError::NoSpace { dir: dir.to_owned(), free_bytes, needed_bytes });
    }
    Ok(())
}

fn free_bytes(dir: &Path) -> Result<u64, StorageError> {
    let stat =
        nix::sys::statvfs::statvfs(dir).map_err(|errno| error::io_error("measure", dir)(errno.into()))?;
    Ok(stat.blocks_available().saturating_mul(stat.fragment_size()))
}

#[cfg(test)]
mod tests {
    use ordeal_client::wire::{ClusterId, Layout};

    use super::*;

    /// Regression test: a node killed on a nearly full disk could not restart, because its own leftover files
    /// used the space.
    #[test]
    fn unfinished_files_are_removed_before_the_free_space_check() {
        let dir = tempfile::tempdir().unwrap();
        let layout = Layout { groups: 1, replicas: None, shards: 64, kept_changes: None };
        let identity = Identity { cluster: ClusterId(0xc0ffee), node: NodeId(1), layout };
        let open = |free_bytes_min| {
            let options = Options { sync: SyncMode::Never, free_bytes_min, ..Options::default() };
            Storage::open(dir.path(), &identity, options).map(drop)
        };
        open(0).unwrap();
        let unfinished =
            ["snapshots/g1-9-1.snap.tmp", "wal/0000000000000009.tmp"].map(|name| dir.path().join(name));
        unfinished.iter().for_each(|path| fs::write(path, "half of it").unwrap());
        // The space check must fail, so any file that is gone afterwards was removed before the check.
        assert!(matches!(open(u64::MAX), Err(StorageError::NoSpace { .. })));
        assert!(unfinished.iter().all(|path| !path.exists()));
    }
}
