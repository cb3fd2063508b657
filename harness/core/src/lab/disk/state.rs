//! The state of a disk: its files and its active faults.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use nix::errno::Errno;
use nix::fcntl::FallocateFlags;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::call::{Change, FileCall, Paths, Watcher};
use super::content::Unsynced;
use super::ext4::Ext4Guarantees;
use super::tree::Tree;
use super::{DiskFault, DiskModel, Loss, Lost};

/// The reported capacity.
pub(super) const BYTES: usize = 1 << 40;
/// The largest file. Even a sparse one costs 2 MiB of memory per GiB.
const FILE_BYTES_MAX: usize = 64 << 30;

/// Receives each change that succeeded.
pub(crate) type Sink = Box<dyn FnMut(&Change, &FileCall) + Send>;

/// Accepts or declines a change that is about to be applied.
pub(crate) type Selector = Box<dyn FnMut(&Change, &FileCall) -> bool + Send>;

pub(super) struct State {
    pub(super) tree: Tree,
    paths: Paths,
    pub(super) sink: Option<Sink>,
    pub(super) watcher: Option<Arc<Watcher>>,
    /// What the sync that is being applied covers, if not the whole file.
    covered: Option<Unsynced>,
    ext4: Ext4Guarantees,
    /// Whether a power loss has lost something that ext4 might have kept.
    pub(super) beyond_ext4: bool,
    /// The number of completed syncs, including failed ones.
    pub(super) syncs: u64,
    /// The number of the first sync that fails.
    pub(super) fails_from: Option<u64>,
    /// Selects a single sync that fails.
    pub(super) fails_once: Option<Selector>,
    /// The number of failed syncs.
    pub(super) failed: u64,
    /// Whether files cannot grow.
    pub(super) full: bool,
    /// Added to each sync.
    pub(super) delay: Duration,
    /// Added too, but no fault: it outlasts restarts.
    pub(super) latency: Duration,
    /// The number of the first sync that is held.
    held_from: Option<u64>,
    /// Whether a sync is being held.
    pub(super) holding: bool,
    /// The calls that have taken effect and may be held. Meanwhile no slow sync ends, so that a crash hits the disk
    /// as it was at that call.
    pub(super) unanswered: u32,
}

impl State {
    pub(super) fn new(tree: Tree) -> State {
        State {
            tree,
            paths: Paths::default(),
            sink: None,
            watcher: None,
            covered: None,
            ext4: Ext4Guarantees::default(),
            beyond_ext4: false,
            syncs: 0,
            fails_from: None,
            fails_once: None,
            failed: 0,
            full: false,
            delay: Duration::ZERO,
            latency: Duration::ZERO,
            held_from: None,
            holding: false,
            unanswered: 0,
        }
    }

    /// Names a change that is about to be applied.
    pub(super) fn describe(&mut self, change: &Change) -> FileCall {
        self.paths.describe(&self.tree, change)
    }

    /// Applies a change under the active faults, and records it if it succeeds.
    pub(super) fn apply(&mut self, change: &Change) -> Result<(), Errno> {
        let call = self.sink.is_some().then(|| self.describe(change));
        if call
            .as_ref()
            .is_some_and(|call| self.fails_once.take_if(|selects| selects(change, call)).is_some())
        {
            let fails_from = self.fails_from.replace(0);
            let failed = self.apply(change);
            self.fails_from = fails_from;
            return failed;
        }
        if self.tree.model == DiskModel::Strict {
            self.ext4.note(&mut self.tree, change);
        }
        match change {
            Change::Create { parent, name, mode } => self.tree.create(*parent, name, *mode).map(drop),
            Change::MakeDirectory { parent, name, mode } => {
                self.grow(true)?;
                self.tree.make_directory(*parent, name, *mode).map(drop)
            }
            Change::MakeNode { parent, name, mode } => self.tree.make_node(*parent, name, *mode).map(drop),
            Change::Symlink { parent, name, target } => {
                self.tree.symlink(*parent, name, Path::new(target)).map(drop)
            }
            Change::Link { ino, parent, name } => self.tree.link(*ino, *parent, name).map(drop),
            Change::Remove { parent, name } => self.tree.remove(*parent, name),
            Change::Rename { parent, name, to, new_name } => {
                self.tree.rename((*parent, name), (*to, new_name))
            }
            Change::Write { ino, offset, bytes } => self.write(*ino, *offset, bytes),
            Change::Resize { ino, size } => self.resize(*ino, *size),
            Change::Allocate { ino, offset, length, mode } => self.allocate(*ino, *offset, *length, *mode),
            Change::Chmod { ino, mode } => self.tree.chmod(*ino, *mode),
            Change::Sync { ino } => self.sync(*ino),
            Change::SyncDirectory { ino } => self.sync_names(*ino),
        }?;
        if let Change::Write { ino, .. } | Change::Resize { ino, .. } | Change::Allocate { ino, .. } = change
        {
            self.tree.file(*ino)?.modified = Some(std::time::SystemTime::now());
        }
        if matches!(change, Change::Remove { .. } | Change::Rename { .. }) {
            self.paths.clear();
        }
        if let Some((sink, call)) = self.sink.as_mut().zip(call) {
            sink(change, &call);
        }
        Ok(())
    }

    /// Returns what a change would make durable, if it is the sync of a file. In a recording, a sync takes no time.
    pub(super) fn begin(&mut self, change: &Change) -> Option<Unsynced> {
        let (Change::Sync { ino }, None) = (change, &self.sink) else { return None };
        Some(self.tree.file(*ino).ok()?.unsynced())
    }

    /// Applies a change with the result of [`State::begin`].
    pub(super) fn finish(&mut self, change: &Change, covered: Option<Unsynced>) -> Result<(), Errno> {
        self.covered = covered;
        let applied = self.apply(change);
        self.covered = None;
        applied
    }

    /// Lets a change fail instead of applying it.
    pub(super) fn fail(&mut self, change: &Change, error: Errno) {
        if let (Change::Sync { ino }, Errno::EIO) = (change, error) {
            self.discard_unsynced(*ino);
        }
    }

    fn discard_unsynced(&mut self, ino: u64) {
        if let (DiskModel::Strict, Ok(file)) = (self.tree.model, self.tree.file(ino)) {
            file.fail_sync();
            self.ext4.has_discarded = true;
        }
    }

    pub(super) fn inject(&mut self, fault: DiskFault) {
        match fault {
            DiskFault::Errors { from } => self.fails_from = Some(self.syncs + from),
            DiskFault::Full => self.full = true,
            DiskFault::Slow { ms } => self.delay = Duration::from_millis(ms),
        }
    }

    pub(super) fn clear_faults(&mut self) {
        (self.fails_from, self.full, self.delay) = (None, false, Duration::ZERO);
        self.hold(None);
    }

    pub(super) fn hold(&mut self, count: Option<u64>) {
        self.held_from = count.map(|count| self.syncs + count);
        self.holding = false;
    }

    /// Whether the next sync has to wait.
    pub(super) fn is_held(&mut self) -> bool {
        let held = self.held_from.is_some_and(|from| self.syncs + 1 >= from);
        self.holding |= held;
        held
    }

    /// Refuses growth on a full disk.
    pub(super) fn grow(&mut self, grows: bool) -> Result<(), Errno> {
        if self.full && grows {
            return Err(Errno::ENOSPC);
        }
        Ok(())
    }

    pub(super) fn write(&mut self, ino: u64, offset: usize, bytes: &[u8]) -> Result<(), Errno> {
        self.check_growth(ino, offset.saturating_add(bytes.len()))?;
        self.tree.file(ino)?.write(offset, bytes);
        Ok(())
    }

    pub(super) fn resize(&mut self, ino: u64, size: usize) -> Result<(), Errno> {
        self.check_growth(ino, size)?;
        self.tree.set_size(ino, size)
    }

    /// Implements `fallocate`: preallocation, hole punching and zeroing.
    pub(super) fn allocate(
        &mut self,
        ino: u64,
        offset: usize,
        length: usize,
        mode: i32,
    ) -> Result<(), Errno> {
        let mode = FallocateFlags::from_bits_retain(mode);
        let zeroing = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_ZERO_RANGE;
        if !(zeroing | FallocateFlags::FALLOC_FL_KEEP_SIZE).contains(mode) {
            return Err(Errno::EOPNOTSUPP);
        }
        let end = offset.saturating_add(length);
        if !mode.contains(FallocateFlags::FALLOC_FL_PUNCH_HOLE) {
            self.check_growth(ino, end)?;
        }
        let file = self.tree.file(ino)?;
        if mode.intersects(zeroing) {
            file.zero(offset, length);
        }
        if !mode.contains(FallocateFlags::FALLOC_FL_KEEP_SIZE) && end > file.size() {
            self.tree.set_size(ino, end)?;
        }
        Ok(())
    }

    /// Checks that a file may extend to `end`.
    fn check_growth(&mut self, ino: u64, end: usize) -> Result<(), Errno> {
        if end > FILE_BYTES_MAX {
            return Err(Errno::EFBIG);
        }
        let grows = end > self.tree.file(ino)?.size();
        self.grow(grows)
    }

    pub(super) fn sync(&mut self, ino: u64) -> Result<(), Errno> {
        if !self.count_sync() {
            let Some(covered) = self.covered.take() else { return self.tree.sync_file(ino) };
            if self.tree.file(ino)?.has_failed_since(&covered) {
                return Err(Errno::EIO);
            }
            if !self.tree.file(ino)?.sync_only(&covered) {
                self.ext4.note_unsynced(ino);
            }
            self.tree.commit_journal();
            return Ok(());
        }
        self.discard_unsynced(ino);
        Err(Errno::EIO)
    }

    pub(super) fn sync_names(&mut self, ino: u64) -> Result<(), Errno> {
        if self.count_sync() {
            return Err(Errno::EIO);
        }
        self.tree.sync_names(ino)
    }

    /// Counts a sync and returns whether it fails.
    fn count_sync(&mut self) -> bool {
        self.syncs += 1;
        let fails = self.fails_from.is_some_and(|from| self.syncs >= from);
        self.failed += u64::from(fails);
        fails
    }

    pub(super) fn lose_power(&mut self, loss: &Loss) -> Lost {
        self.paths.clear();
        let mut rng = Pcg64Mcg::seed_from_u64(loss.seed);
        let lost = self.tree.lose_power(loss.torn, &mut || rng.random_range(0..100) < loss.keep_percent);
        let guarantees = std::mem::take(&mut self.ext4);
        self.beyond_ext4 |=
            self.tree.model == DiskModel::Strict && guarantees.are_broken_by(lost, loss.keep_percent > 0);
        lost
    }
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("State").field("syncs", &self.syncs).finish_non_exhaustive()
    }
}
