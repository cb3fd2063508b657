//! A simulated node's storage: the real journal and WAL on a disk that loses unsynced data. Every recovery
//! must return all synced batches and a prefix of the pending ones.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ordeal_client::wire::GroupId;
use ordeal_node::engine::{Batch, BatchTicket, Input};
use ordeal_node::raft::{Index, LogId, Recovered, Snapshot, Term};
use ordeal_node::storage::{Journal, SnapshotFiles, StorageError};
use ordeal_wal::Begun;
use ordeal_wal::media::{Fault, Media, Memory, Tear};
use rand::RngExt;
use rand_pcg::Pcg32;

use crate::crashes::{CrashMode, PowerLoss};
use crate::shadow::Shadow;
use crate::snapshots::SnapshotStore;

/// Small, so that the log often rolls over, frees old segments and relocates their live entries.
const SEGMENT_BYTES_FIRST: u64 = 32 << 10;
const SEGMENT_BYTES_MAX: u64 = 128 << 10;
const SLACK_BYTES: u64 = 256 << 10;
/// The sizes of a disk sector and of a WAL block.
const SECTOR: usize = 512;
const BLOCK: usize = 4096;

/// A node's disk.
#[derive(Debug)]
pub struct Disk {
    memory: Memory,
    snapshots: SnapshotStore,
    /// None while the node is down.
    journal: Option<Journal<SnapshotStore>>,
    /// The synced contents, which must survive any crash.
    synced: Shadow,
    /// The contents once all submitted batches are written.
    written: Shadow,
    /// Submitted batches that are not known to be synced, oldest first.
    pending: VecDeque<Batch>,
    /// A second power failure, after this many operations of the next start.
    again: Option<(u64, PowerLoss)>,
    marked: bool,
    /// Whether the node has been notified that the disk is full.
    is_out_of_space: bool,
    /// Whether an upcoming operation is set to fail.
    failing: bool,
    corrupt: bool,
    rng: Pcg32,
}

impl Disk {
    /// An empty disk.
    pub fn new(seed: u64, node: u32) -> Self {
        let mut rng = Pcg32::new(seed, 3_000 + u64::from(node));
        Disk {
            memory: Memory::with_salts(u64::from(rng.random::<u32>())).preparing_ahead(),
            snapshots: SnapshotStore::default(),
            journal: None,
            synced: Shadow::default(),
            written: Shadow::default(),
            pending: VecDeque::new(),
            again: None,
            marked: true,
            is_out_of_space: false,
            failing: false,
            corrupt: false,
            rng,
        }
    }

    /// Recovers the node's state, and checks it against the model.
    pub fn start(&mut self) -> Result<BTreeMap<GroupId, Recovered>, StorageError> {
        if let Some((operations, power)) = self.again.take() {
            self.stop_after(operations);
            drop(self.open());
            self.lose_power(power);
        }
        let (journal, recovered) = self.open()?;
        let shadows = [&self.synced, &self.written];
        let (found, mut kept) = (Shadow::of(&recovered, shadows), self.synced.clone());
        let mut lost: &[Batch] = self.pending.make_contiguous();
        while let Some((first, others)) = lost.split_first()
            && !found.matches(&kept, lost)
        {
            kept.apply(first);
            lost = others;
        }
        assert!(
            found.matches(&kept, lost),
            "disk: recovered {}, but {} was synced and {} submitted",
            found.summary(),
            self.synced.summary(),
            kept.summary()
        );
        self.pending.clear();
        (self.synced, self.written) = (found.clone(), found);
        (self.journal, self.marked, self.is_out_of_space) = (Some(journal), true, false);
        Ok(recovered)
    }

    /// Submits a batch without making it durable.
    pub fn write(&mut self, batch: Batch) {
        self.written.apply(&batch);
        self.pending.push_back(batch);
    }

    /// Makes this batch and all earlier ones durable with one sync.
    pub fn sync(&mut self, ticket: BatchTicket) -> Result<(), StorageError> {
        let count = self.pending.iter().take_while(|batch| batch.ticket <= ticket).count();
        if count > 0 {
            let journal = self.journal.as_mut().expect("it is up");
            journal.persist_all(&self.pending.make_contiguous()[..count])?;
            self.pending.drain(..count).for_each(|batch| self.synced.apply(&batch));
            self.marked = false;
        }
        Ok(())
    }

    /// Called when the node is idle. Writes a marker that proves the last frame durable.
    pub fn idle(&mut self) -> Result<(), StorageError> {
        if !self.marked && self.pending.is_empty() {
            self.journal.as_mut().expect("it is up").mark()?;
            self.marked = true;
        }
        Ok(())
    }

    /// Returns an input for the engine if the disk has become full or has free space again.
    pub fn poll_space(&mut self) -> Result<Option<Input>, StorageError> {
        let is_out_of_space = !self.journal.as_mut().expect("it is up").reclaim_space()?;
        let changed = is_out_of_space != self.is_out_of_space;
        self.is_out_of_space = is_out_of_space;
        Ok(changed.then_some(if is_out_of_space { Input::DiskFull } else { Input::DiskHasSpace }))
    }

    /// Simulates another process that uses up all free space.
    pub fn fill(&mut self) {
        self.memory.fill();
    }

    /// Removes the space limit.
    pub fn free(&mut self) {
        self.memory.limit(usize::MAX);
    }

    /// Stores a snapshot on behalf of the background thread.
    pub fn store(&mut self, group: GroupId, snapshot: &Snapshot) -> Result<(), StorageError> {
        self.snapshots.write(group, snapshot)
    }

    /// Crashes the node, possibly partway through its pending writes.
    pub fn die(&mut self, mode: CrashMode) {
        if let Some(mut journal) = self.journal.take()
            && mode.after != Some(0)
            && !self.pending.is_empty()
        {
            if let Some(operations) = mode.after {
                self.stop_after(operations);
            }
            // The first batch is already being written. The others share the next sync, which may overlap
            // with it.
            let (first, others) = self.pending.make_contiguous().split_at(1);
            let written = if mode.after.is_some_and(|operations| operations % 2 == 1) {
                persist_overlapping(&mut journal, first, others)
            } else {
                journal.persist_all(first).and_then(|()| journal.persist_all(others))
            };
            let _stopped = written.and_then(|()| journal.reclaim_space());
        }
        self.clear_faults();
        if let Some(power) = mode.power {
            self.lose_power(power);
            self.again = Some((power.again, power)).filter(|&(operations, _)| operations > 0);
        }
    }

    /// Makes one operation fail, after `operations` more have succeeded.
    pub fn fail_after(&mut self, operations: u64) {
        self.memory.plan(Fault::Fail(self.memory.operations() + operations));
        self.failing = true;
    }

    /// Silently corrupts acknowledged data. Returns whether there was any to corrupt. An error comes from the
    /// node's own I/O and crashes it.
    pub fn rot(&mut self) -> Result<bool, StorageError> {
        if self.journal.is_none() || !self.pending.is_empty() {
            return Ok(false);
        }
        if self.rng.random_range(0..4) == 0 {
            let rng = &mut self.rng;
            let corrupted = self.snapshots.rot(|count| rng.random_range(0..count));
            self.corrupt |= corrupted;
            return Ok(corrupted);
        }
        // Write the idle marker first. Without it, a corrupt last frame is indistinguishable from a torn
        // write.
        self.idle()?;
        let mut names = self.memory.list().unwrap_or_default();
        names.retain(|name| name.ends_with(".wal"));
        let Some(newest) = names.last().cloned() else { return Ok(false) };
        let name = names.swap_remove(self.rng.random_range(0..names.len()));
        let bytes = self.memory.read_all(&name).unwrap_or_default();
        let blocks = bytes.chunks(BLOCK).enumerate().filter(|(_, block)| block.iter().any(|&byte| byte != 0));
        let mut blocks: Vec<usize> = blocks.map(|(block, _)| block * BLOCK).collect();
        if name == newest {
            blocks.pop();
        }
        if blocks.is_empty() {
            return Ok(false);
        }
        let at = blocks[self.rng.random_range(0..blocks.len())];
        match self.rng.random_range(0..3) {
            0 => self.memory.flip(&name, 8 * at + self.rng.random_range(0..8 * BLOCK)),
            1 => {
                let sector = at + SECTOR * self.rng.random_range(0..BLOCK / SECTOR);
                self.wipe(&name, &bytes, sector, SECTOR);
            }
            _ => self.wipe(&name, &bytes, at, BLOCK),
        }
        self.corrupt = true;
        Ok(true)
    }

    /// Whether the disk has been corrupted, in which case the node may refuse to start.
    pub fn is_corrupt(&self) -> bool {
        self.corrupt
    }

    /// Whether the entry is durable, in the log or in a snapshot.
    pub fn has_durably(&self, group: GroupId, id: LogId) -> bool {
        self.synced.has(group, id)
    }

    /// Whether the entry has been submitted, durably or not, in the log or in a snapshot.
    pub fn has(&self, group: GroupId, id: LogId) -> bool {
        self.written.has(group, id)
    }

    /// The term of the entry at `index`, durable or not. This includes the snapshot's last entry.
    pub fn term_at(&self, group: GroupId, index: Index) -> Option<Term> {
        self.written.term_at(group, index)
    }

    fn open(&self) -> Result<(Journal<SnapshotStore>, BTreeMap<GroupId, Recovered>), StorageError> {
        let options = ordeal_wal::Options {
            store_id: 7,
            segment_bytes_first: SEGMENT_BYTES_FIRST,
            segment_bytes_max: SEGMENT_BYTES_MAX,
            slack_bytes: SLACK_BYTES,
            ..ordeal_wal::Options::default()
        };
        Journal::open(Arc::new(self.memory.clone()), options, self.snapshots.clone(), false)
    }

    fn stop_after(&mut self, operations: u64) {
        self.memory.plan(Fault::Stop(self.memory.operations() + operations));
        // Each of the few steps of a snapshot write is equally likely to be the last.
        self.snapshots.stop_after(Some(operations % 4));
    }

    /// Clears the injected faults, and returns whether an operation was set to fail.
    pub fn take_failure(&mut self) -> bool {
        let failing = self.failing;
        self.clear_faults();
        failing
    }

    fn clear_faults(&mut self) {
        self.failing = false;
        self.memory.repair();
        self.snapshots.stop_after(None);
    }

    fn lose_power(&mut self, power: PowerLoss) {
        self.clear_faults();
        let tear = if power.torn_bytes < 4096 { Tear::Sector } else { Tear::Block };
        let rng = &mut self.rng;
        let mut keep = || rng.random_range(0..100) < power.keep_percent;
        self.memory = self.memory.lose_power(tear, &mut |_| keep());
        self.snapshots.lose_power(keep);
    }

    fn wipe(&self, name: &str, bytes: &[u8], at: usize, count: usize) {
        for (position, byte) in bytes.iter().enumerate().skip(at).take(count) {
            (0..8)
                .filter(|bit| byte >> bit & 1 == 1)
                .for_each(|bit| self.memory.flip(name, 8 * position + bit));
        }
    }
}

/// Overlaps two syncs, as nodes with slow disks do. The later one completes first.
fn persist_overlapping(
    journal: &mut Journal<SnapshotStore>,
    first: &[Batch],
    others: &[Batch],
) -> Result<(), StorageError> {
    let Some(one) = journal.begin(first)? else { return journal.persist_all(first) };
    let two = journal.begin(others)?.map(Begun::sync);
    journal.end(one.sync())?;
    two.map_or(Ok(()), |two| journal.end(two))
}
