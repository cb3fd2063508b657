//! A node's durable state on any media: the WAL of all groups and the snapshots that it refers to.
//!
//! [`super::Storage`] uses a real directory and the simulator a faulty in-memory disk, so both exercise the
//! same encoding, write order and recovery.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use nix::errno::Errno;
use ordeal_client::wire::GroupId;
use ordeal_wal::media::Media;
use ordeal_wal::mutant;
use ordeal_wal::{Begun, Synced, Wal, WalError};

use super::error::unless_full;
use super::recovery::{self, Memory};
use super::{SnapshotFiles, StorageError, entry};
use crate::engine::Batch;
use crate::raft::{Entry, LogId, Payload, Persist, Recovered};

/// A turn with more than this is written in several frames, so that they fit into segments of the usual
/// length.
const FRAME_BYTES: usize = 4 << 20;

/// Offset of each group's auxiliary WAL group, which has no entries. Its term is the highest index that ever
/// held a configuration, written in the same frame. A lost entry above it is known not to be one
/// (`raft/repair.rs`, rule 5).
pub(super) const CONFIGURED: u64 = 1 << 32;

/// An open WAL with its snapshots. It guarantees this order:
///
/// * A snapshot file is durable before the WAL refers to it.
/// * That reference is durable before the previous snapshot is removed.
/// * Entries are dropped no earlier than the frame that refers to a covering snapshot.
#[derive(Debug)]
pub struct Journal<S> {
    wal: Wal,
    snapshots: S,
    /// The frame that is being filled.
    frame: ordeal_wal::Batch,
    /// Writes that were already durable when their batches ran out of space.
    written: usize,
    /// The values stored under [`CONFIGURED`].
    configured: BTreeMap<GroupId, u64>,
    /// Groups with entries that are damaged.
    damaged: BTreeSet<GroupId>,
    failed: bool,
}

impl<S: SnapshotFiles> Journal<S> {
    /// Opens the WAL and returns each group's durable state. Unless `is_single_node` is set, a corrupt
    /// snapshot is left for peers to repair.
    ///
    /// # Errors
    /// If the data belongs to another node, is in use or corrupt, or the disk is full.
    pub fn open(
        media: Arc<dyn Media>,
        options: ordeal_wal::Options,
        snapshots: S,
        is_single_node: bool,
    ) -> Result<(Journal<S>, BTreeMap<GroupId, Recovered>), StorageError> {
        let dir: PathBuf = media.path("").components().collect();
        let (mut wal, found) = Wal::open_on(media, options).map_err(recovery_error)?;
        recovery::log_report(&found.report);
        let memory = recovery::groups(&dir, &wal, &found, &snapshots, is_single_node);
        // An open usually adds a segment, so reclaim even if recovery failed. The recovery error takes precedence.
        let reclaimed = unless_full(wal.reclaim().map_err(StorageError::from));
        let Memory { groups: recovered, configured } = memory?;
        reclaimed?;
        let kept: Vec<_> = recovered
            .iter()
            .filter_map(|(&group, memory)| Some((group, memory.snapshot.as_ref()?.last)))
            .collect();
        let lost: Vec<_> =
            recovered.iter().filter_map(|(&group, memory)| Some((group, memory.state_lost?))).collect();
        snapshots.keep_only(&kept, &lost)?;
        let damaged = recovered.iter().filter(|(_, memory)| !memory.lost.is_empty());
        let damaged = damaged.map(|(&group, _)| group).collect();
        let frame = ordeal_wal::Batch::new();
        Ok((Journal { wal, snapshots, frame, written: 0, configured, damaged, failed: false }, recovered))
    }

    /// Makes batches durable, in order, with one sync for all groups.
    ///
    /// # Errors
    /// After [`StorageError::is_no_space`], retry with the same batches; any part that is durable is skipped.
    /// All other errors are fatal.
    ///
    /// # Panics
    /// If called after a fatal error, or if a batch is inconsistent with earlier ones.
    pub fn persist_all(&mut self, batches: &[Batch]) -> Result<(), StorageError> {
        assert!(!self.failed, "nothing is persisted after a failure");
        let persisted = self.try_persist(batches);
        if let Err(error) = &persisted {
            self.failed = !error.is_no_space();
            self.forget_unwritten();
        }
        persisted
    }

    /// Rolls back the bookkeeping for a frame that was not written.
    fn forget_unwritten(&mut self) {
        for (group, index) in &mut self.configured {
            *index = self.wal.group(CONFIGURED | u64::from(group.0)).map_or(0, |log| log.term);
        }
    }

    /// Starts a commit that may overlap another. The caller syncs it and calls [`Journal::end`]. `None` means
    /// that nothing was done: wait for running commits, then use [`Journal::persist_all`].
    ///
    /// # Errors
    /// All errors are fatal.
    ///
    /// # Panics
    /// As [`Journal::persist_all`].
    pub fn begin(&mut self, batches: &[Batch]) -> Result<Option<Begun>, StorageError> {
        assert!(!self.failed, "nothing is persisted after a failure");
        let writes = || batches.iter().flat_map(|batch| &batch.groups);
        if self.written > 0 || writes().any(|(_, persist)| persist.snapshot.is_some()) {
            return Ok(None);
        }
        self.frame.clear();
        writes().for_each(|(group, persist)| self.put(*group, persist));
        let begun = if self.frame.is_empty() || self.frame.bytes() > FRAME_BYTES {
            Ok(None)
        } else {
            self.wal.begin(&mut self.frame).map_err(StorageError::from)
        };
        match begun {
            Ok(Some(begun)) => Ok(Some(begun)),
            Err(error) if !error.is_no_space() => {
                self.failed = true;
                Err(error)
            }
            Ok(None) | Err(_) => {
                self.forget_unwritten();
                Ok(None)
            }
        }
    }

    /// Ends a commit. On return, its batches and all earlier ones are durable.
    ///
    /// # Errors
    /// All errors are fatal.
    ///
    /// # Panics
    /// If an earlier commit has not ended, or after an error.
    pub fn end(&mut self, synced: Synced) -> Result<(), StorageError> {
        assert!(!self.failed, "nothing is persisted after a failure");
        let ended = self.wal.end(synced).map_err(StorageError::from);
        self.failed = ended.is_err();
        ended
    }

    fn try_persist(&mut self, batches: &[Batch]) -> Result<(), StorageError> {
        let writes = || batches.iter().flat_map(|batch| &batch.groups);
        self.frame.clear();
        for (count, (group, persist)) in (1..).zip(writes()).skip(self.written) {
            if let Some(snapshot) = &persist.snapshot {
                self.snapshots.write(*group, snapshot)?;
                if mutant("old-snapshot-removed-early") {
                    unless_full(self.snapshots.remove_before(*group, snapshot.last))?;
                }
            }
            self.put(*group, persist);
            if self.frame.bytes() > FRAME_BYTES {
                self.wal.commit(&mut self.frame)?;
                self.frame.clear();
                self.written = count;
            }
        }
        self.wal.commit(&mut self.frame)?;
        self.written = 0;
        for (group, persist) in writes() {
            if let Some(snapshot) = &persist.snapshot {
                unless_full(self.snapshots.remove_before(*group, snapshot.last))?;
            }
        }
        Ok(())
    }

    /// Frees obsolete data and returns whether there is space. If not, the caller must refuse entries and
    /// keep the reserve for votes. Call it after reporting each write, since it may itself write megabytes.
    ///
    /// # Errors
    /// All errors are fatal.
    pub fn reclaim_space(&mut self) -> Result<bool, StorageError> {
        let has_space = unless_full(self.wal.reclaim().map_err(StorageError::from))
            .and_then(|()| Ok(self.wal.has_space()?));
        self.failed |= has_space.is_err();
        self.log_repaired();
        has_space
    }

    /// Limits the length of future segments.
    pub(super) fn set_segment_bytes_max(&mut self, bytes: u64) {
        self.wal.set_segment_bytes_max(bytes);
    }

    /// Frees nearly dead segments early, because the disk is nearly full.
    pub(super) fn shrink(&mut self) -> Result<(), StorageError> {
        let shrunk = unless_full(self.wal.shrink().map_err(StorageError::from));
        self.failed |= shrunk.is_err();
        shrunk
    }

    /// Logs groups whose repair is complete.
    fn log_repaired(&mut self) {
        let wal = &self.wal;
        self.damaged.retain(|&group| {
            let is_intact = wal.group(u64::from(group.0)).is_none_or(|state| state.faulty.is_empty());
            if is_intact {
                tracing::info!(%group, "all damaged log entries are repaired");
            }
            !is_intact
        });
    }

    /// Makes corruption of the last frame distinguishable from a torn write. Call it when idle.
    ///
    /// # Errors
    /// As [`Journal::persist_all`].
    ///
    /// # Panics
    /// If called after an error.
    pub fn mark(&mut self) -> Result<(), StorageError> {
        assert!(!self.failed, "nothing is persisted after a failure");
        let marked = unless_full(self.wal.mark().map_err(StorageError::from));
        self.failed = marked.is_err();
        marked
    }

    /// Bytes of the log on disk, the segment that is prepared for later included.
    #[must_use]
    pub fn log_disk_bytes(&self) -> u64 {
        self.wal.disk_bytes()
    }

    /// The snapshot store, for writing snapshots on another thread before a batch refers to them.
    pub fn snapshots(&self) -> &S {
        &self.snapshots
    }

    /// One write of one group, in the order of the fields of [`Persist`].
    fn put(&mut self, group: GroupId, persist: &Persist) {
        let (id, frame) = (u64::from(group.0), &mut self.frame);
        if let Some(hard_state) = persist.hard_state {
            frame.hard_state(id, hard_state.term, hard_state.vote.map_or(0, |node| u64::from(node.0)));
        }
        if let Some(snapshot) = &persist.snapshot {
            let LogId { index, term } = snapshot.last;
            frame.install(id, index, term);
        }
        if let Some(from) = persist.truncate_from {
            frame.truncate(id, from);
        }
        let is_configuration = |entry: &&Entry| matches!(entry.payload, Payload::Membership(_));
        let newest = persist.entries.iter().filter(is_configuration).map(|entry| entry.id.index).max();
        let configured_index = self.configured.entry(group).or_default();
        if let Some(index) = newest.filter(|index| index > configured_index) {
            *configured_index = index;
            frame.hard_state(CONFIGURED | id, index, 0);
        }
        for entry in &persist.entries {
            entry::put(frame, id, entry);
        }
        for entry in &persist.repairs {
            entry::put_repair(frame, id, entry);
        }
        if persist.first > self.wal.first(id) {
            frame.compact(id, persist.first);
        }
    }
}

/// Classifies an error during recovery, where unreadable data may have been acknowledged.
fn recovery_error(error: WalError) -> StorageError {
    match error {
        WalError::Damaged { path, offset, what } => {
            StorageError::Unreadable { path, what: format!("damaged {what} at {offset}") }
        }
        // The WAL never rewrites that sector, so the error would recur at every start.
        WalError::Io { what: "read", path, source } if source.raw_os_error() == Some(Errno::EIO as i32) => {
            StorageError::Unreadable {
                path,
                what: format!("{source}; if this recurs after a restart, the data is lost"),
            }
        }
        error => error.into(),
    }
}
