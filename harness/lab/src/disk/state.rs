//! The state of a disk: its files and its active faults.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use std::time::Duration;

use nix::errno::Errno;
use nix::fcntl::FallocateFlags;
use nix::libc::{self, S_IFLNK, S_IFMT, S_IFREG};

use super::blocks::BLOCK;
use super::call::{Change, FileCall, NewAttributes, Paths, UNNAMED, Watcher};
use super::content::Unsynced;
use super::ext4::Ext4Guarantees;
use super::inode::Time;
use super::marks::Tracker;
use super::overtaken::Overtaking;
use super::tree::Tree;
use super::{DiskFault, DiskModel, Loss, LossReport, Piece, space, undone};

/// The reported capacity.
pub(super) const BYTES: usize = 1 << 40;
/// The largest file on ext4.
const FILE_BYTES_MAX: usize = (16 << 40) - BLOCK;

/// Receives each change that succeeded, with its time.
pub(crate) type Sink = Box<dyn FnMut(&Change, &FileCall, Time) + Send>;

/// Decides whether a change that is about to be applied fails.
pub(crate) type Selector = Box<dyn FnMut(&Change, &FileCall) -> Option<Failure> + Send>;

/// The way in which a selected call fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failure {
    /// Only this call fails, with `EIO`.
    Io,
    /// The disk is full from this call on.
    Full,
    /// The same, but half of the blocks that this call needs are left.
    NearlyFull,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) tree: Tree,
    paths: Paths,
    pub(super) sink: Option<Sink>,
    pub(super) watcher: Option<Arc<Watcher>>,
    pub(super) tracker: Option<Tracker>,
    /// What the sync that is being applied covers, if not the whole file.
    covered: Option<Unsynced>,
    ext4: Ext4Guarantees,
    overtaking: Overtaking,
    /// Whether a power loss has lost something that ext4 might have kept.
    pub(super) beyond_ext4: bool,
    /// The number of completed syncs, including failed ones.
    pub(super) syncs: u64,
    /// The number of the first sync that fails.
    pub(super) fails_from: Option<u64>,
    /// Selects a single call that fails.
    pub(super) fails_once: Option<Selector>,
    /// The number of failed syncs and selected calls.
    pub(super) failed: u64,
    /// The blocks that are left, if the disk is full or nearly so.
    pub(super) free_blocks: Option<usize>,
    /// The number of changes for which those were too few.
    pub(super) refusals: u64,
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
    /// How often each file is open for reading and writing, as a shared mapping needs.
    pub(super) mappable: BTreeMap<u64, u64>,
    /// The calls that were refused although ext4 supports them.
    pub(super) unsupported: BTreeSet<&'static str>,
    /// Whether a process runs whose `sync` and `syncfs` cannot be intercepted.
    pub(super) misses_syncs: bool,
}

impl State {
    pub(super) fn new(tree: Tree) -> State {
        State { tree, ..State::default() }
    }

    /// Names a change that is about to be applied.
    pub(super) fn describe(&mut self, change: &Change) -> FileCall {
        self.paths.describe(&self.tree, change)
    }

    /// Names the unsynced call for which the moment before a change is the worst to lose power, if there is one.
    pub(super) fn overtaken_call(&mut self, change: &Change) -> Option<FileCall> {
        let record = self.overtaking.due(&self.tree, change)?;
        self.paths.describe_edits(&self.tree, record.edits())
    }

    /// Returns the inode and path of each file that may have a shared mapping.
    pub(super) fn mappable_files(&mut self) -> Vec<(u64, String)> {
        let files = self.mappable.keys().map(|&ino| (ino, self.paths.of(&self.tree, ino).raw.clone()));
        files.filter(|(_, path)| path != UNNAMED).collect()
    }

    /// Applies a change under the active faults, and records it if it succeeds. Returns the number of bytes written.
    pub(super) fn apply(&mut self, change: &Change) -> Result<usize, Errno> {
        let call = self.sink.is_some().then(|| self.describe(change));
        let failure =
            self.fails_once.as_mut().zip(call.as_ref()).and_then(|(selects, call)| selects(change, call));
        if let Some(failure) = failure {
            (self.fails_once, self.failed) = (None, self.failed + 1);
            match failure {
                Failure::Full => self.free_blocks = Some(0),
                Failure::NearlyFull => self.free_blocks = Some(space::needed_blocks(&self.tree, change) / 2),
                Failure::Io => {
                    self.fail(change, Errno::EIO);
                    return Err(Errno::EIO);
                }
            }
        }
        let shorter = match &mut self.free_blocks {
            Some(free_blocks) => {
                space::take(&self.tree, change, free_blocks).inspect_err(|_| self.refusals += 1)?
            }
            None => None,
        };
        let change = shorter.as_ref().unwrap_or(change);
        if self.tree.model == DiskModel::Strict {
            self.ext4.note(&self.tree, change);
        }
        self.overtaking.note(&self.tree, change);
        let now = Time::now();
        self.apply_at(change, now)?;
        self.tracker.iter_mut().for_each(|tracker| tracker.note(&self.tree, change));
        if let Some((sink, call)) = self.sink.as_mut().zip(call) {
            sink(change, &call, now);
        }
        Ok(if let Change::Write { bytes, .. } = change { bytes.len() } else { 0 })
    }

    pub(super) fn apply_at(&mut self, change: &Change, now: Time) -> Result<(), Errno> {
        self.tree.now = now;
        match change {
            Change::Create { parent, name, mode } => {
                let ino = self.create(*parent, name.as_ref(), mode | S_IFREG, &[])?;
                self.tree.opened(ino);
                Ok(())
            }
            Change::MakeNode { parent, name, mode } => self.create(*parent, Some(name), *mode, &[]).map(drop),
            Change::Symlink { parent, name, target } => {
                self.create(*parent, Some(name), S_IFLNK | 0o777, target.as_bytes()).map(drop)
            }
            Change::Link { ino, parent, name } => {
                self.tree.link(*ino, (*parent, name))?;
                self.paths.add(&self.tree, *ino, (*parent, name));
                Ok(())
            }
            Change::Remove { parent, name } => {
                self.paths.remove(&self.tree, (*parent, name));
                self.tree.remove((*parent, name))
            }
            Change::Rename { parent, name, to, new_name, exchanges } => {
                let (from, to) = ((*parent, &**name), (*to, &**new_name));
                [from, to].into_iter().for_each(|name| self.paths.remove(&self.tree, name));
                if *exchanges { self.tree.exchange(from, to) } else { self.tree.rename(from, to) }
            }
            Change::Write { ino, offset, bytes, .. } => {
                check_size(offset.saturating_add(bytes.len()))?;
                self.tree.write(*ino, *offset, bytes)
            }
            Change::Resize { ino, size } => {
                check_size(*size)?;
                self.tree.resize(*ino, *size)
            }
            Change::Allocate { ino, offset, length, mode } => self.allocate(*ino, *offset, *length, *mode),
            Change::SetAttributes { ino, set } => self.set_attributes(*ino, set),
            Change::SetExtended { ino, name, value, flags } => {
                self.set_extended(*ino, name, value.as_ref(), *flags)
            }
            Change::Sync { .. } | Change::SyncDirectory { .. } | Change::SyncAll if self.count_sync() => {
                self.fail(change, Errno::EIO);
                Err(Errno::EIO)
            }
            Change::Sync { ino, data_only } => self.sync(*ino, *data_only),
            Change::SyncDirectory { ino } => self.tree.sync_directory(*ino),
            Change::Close { ino } => self.tree.close_replaced(*ino),
            Change::Flush { ino } => self.tree.flush(*ino),
            Change::AwaitFlush { ino } => self.tree.await_flush(*ino),
            Change::SyncAll => {
                self.tree.sync_all();
                Ok(())
            }
        }
    }

    /// Returns what a change would make durable, if it is the sync of a file. In a recording, a sync takes no time.
    pub(super) fn begin(&mut self, change: &Change) -> Option<Unsynced> {
        let (Change::Sync { ino, .. }, None) = (change, &self.sink) else { return None };
        Some(self.tree.file(*ino).ok()?.unsynced())
    }

    /// Applies a change with the result of [`State::begin`].
    pub(super) fn finish(&mut self, change: &Change, covered: Option<Unsynced>) -> Result<usize, Errno> {
        self.covered = covered;
        let applied = self.apply(change);
        self.covered = None;
        applied
    }

    /// Lets a change fail instead of applying it.
    pub(super) fn fail(&mut self, change: &Change, error: Errno) {
        if let (Change::Sync { ino, .. }, Errno::EIO, DiskModel::Strict) = (change, error, self.tree.model)
            && let Ok(file) = self.tree.file_mut(*ino)
        {
            file.fail_sync();
            self.ext4.has_discarded = true;
        }
    }

    pub(super) fn inject(&mut self, fault: DiskFault) {
        match fault {
            DiskFault::Errors { from } => self.fails_from = Some(self.syncs + from),
            DiskFault::Full => self.free_blocks = Some(0),
            DiskFault::Slow { ms } => self.delay = Duration::from_millis(ms),
        }
    }

    pub(super) fn clear_faults(&mut self) {
        (self.fails_from, self.free_blocks, self.delay) = (None, None, Duration::ZERO);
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

    fn create(
        &mut self,
        parent: u64,
        name: Option<&OsString>,
        mode: u32,
        bytes: &[u8],
    ) -> Result<u64, Errno> {
        let ino = self.tree.create(parent, name.map(|name| &**name), mode, bytes)?;
        name.into_iter().for_each(|name| self.paths.add(&self.tree, ino, (parent, name)));
        Ok(ino)
    }

    /// Implements `fallocate`: preallocation, hole punching and zeroing.
    fn allocate(&mut self, ino: u64, offset: usize, length: usize, mode: i32) -> Result<(), Errno> {
        let mode = FallocateFlags::from_bits_retain(mode);
        let zeroing = FallocateFlags::FALLOC_FL_PUNCH_HOLE | FallocateFlags::FALLOC_FL_ZERO_RANGE;
        if !(zeroing | FallocateFlags::FALLOC_FL_KEEP_SIZE).contains(mode) {
            return Err(Errno::EOPNOTSUPP);
        }
        let (end, size) = (offset.saturating_add(length), self.tree.file(ino)?.size());
        if mode.contains(FallocateFlags::FALLOC_FL_PUNCH_HOLE) {
            // A hole that reaches the end takes the whole last block.
            let end = if end > size { size.next_multiple_of(BLOCK) } else { end };
            return self.tree.punch(ino, if offset < size { offset..end } else { 0..0 });
        }
        check_size(end)?;
        if length > BYTES {
            return Err(Errno::ENOSPC);
        }
        if mode.intersects(zeroing) {
            self.tree.punch(ino, offset..end)?;
            self.tree.file_mut(ino)?.zeroed_edge = Some(end / BLOCK);
        }
        self.tree.reserve(ino, offset..end, !mode.contains(FallocateFlags::FALLOC_FL_KEEP_SIZE))
    }

    fn set_attributes(&mut self, ino: u64, set: &NewAttributes) -> Result<(), Errno> {
        self.tree.set_attributes(ino, |it| {
            if set.uid.or(set.gid).is_some() && it.mode & S_IFMT == S_IFREG {
                it.mode &= !(libc::S_ISUID | if it.mode & libc::S_IXGRP == 0 { 0 } else { libc::S_ISGID });
            }
            it.mode = set.mode.map_or(it.mode, |mode| it.mode & S_IFMT | mode & !S_IFMT);
            (it.uid, it.gid) = (set.uid.unwrap_or(it.uid), set.gid.unwrap_or(it.gid));
            (it.accessed, it.modified) =
                (set.accessed.unwrap_or(it.accessed), set.modified.unwrap_or(it.modified));
            it.has_chosen_time |= set.modified.is_some();
        })
    }

    fn set_extended(
        &mut self,
        ino: u64,
        name: &OsString,
        value: Option<&Vec<u8>>,
        flags: i32,
    ) -> Result<(), Errno> {
        let all = &self.tree.inode(ino)?.attributes.extended;
        let others = all.iter().filter(|(other, _)| *other != name);
        let bytes =
            others.chain(value.map(|value| (name, value))).map(|(name, value)| name.len() + value.len());
        match (all.contains_key(name), value) {
            (true, Some(_)) if flags & libc::XATTR_CREATE != 0 => Err(Errno::EEXIST),
            (false, _) if value.is_none() || flags & libc::XATTR_REPLACE != 0 => Err(Errno::ENODATA),
            // ext4 has one block for them.
            _ if bytes.sum::<usize>() > BLOCK => Err(Errno::ENOSPC),
            (_, Some(value)) => {
                self.tree.set_attributes(ino, |it| _ = it.extended.insert(name.clone(), value.clone()))
            }
            (_, None) => self.tree.set_attributes(ino, |it| _ = it.extended.remove(name)),
        }
    }

    fn sync(&mut self, ino: u64, data_only: bool) -> Result<(), Errno> {
        let (covered, file) = (self.covered.take(), self.tree.file(ino)?);
        if covered.as_ref().is_some_and(|covered| file.has_failed_since(covered)) {
            return Err(Errno::EIO);
        }
        self.tree.sync_file(ino, data_only, covered.as_ref())?;
        if !self.tree.file(ino)?.is_synced() {
            self.ext4.note_unsynced(ino);
        }
        Ok(())
    }

    /// Counts a sync and returns whether it fails.
    fn count_sync(&mut self) -> bool {
        self.syncs += 1;
        let fails = self.fails_from.is_some_and(|from| self.syncs >= from);
        self.failed += u64::from(fails);
        fails
    }

    pub(super) fn lose_power(&mut self, loss: &Loss) -> LossReport {
        self.paths.clear();
        self.mappable.clear();
        self.overtaking = Overtaking::default();
        let before = self.tree.clone();
        let mut survives = self.tree.random_survivors(loss.keep_percent.into(), loss.seed);
        let mut kept_records = BTreeSet::new();
        let lost = self.tree.lose_power(loss.torn, &mut |piece| {
            let is_kept = survives(piece);
            if is_kept && let Piece::Record { stamp } = piece {
                kept_records.insert(stamp);
            }
            is_kept
        });
        self.tracker.iter_mut().for_each(|tracker| tracker.settle_all(&self.tree));
        let guarantees = std::mem::take(&mut self.ext4);
        self.beyond_ext4 |=
            self.tree.model == DiskModel::Strict && guarantees.are_broken_by(lost, loss.keep_percent > 0);
        LossReport { amount: lost, changes: undone::changes(&before, &self.tree, &kept_records) }
    }
}

fn check_size(size: usize) -> Result<(), Errno> {
    if size > FILE_BYTES_MAX { Err(Errno::EFBIG) } else { Ok(()) }
}

impl std::fmt::Debug for State {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("State").field("syncs", &self.syncs).finish_non_exhaustive()
    }
}
