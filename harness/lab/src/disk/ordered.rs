//! The order in which ext4 lets the data and the size of a file reach the disk (`data=ordered`).
//!
//! A block that exists on disk is overwritten in place, at any time. A new block needs a journal entry, which comes
//! after all those that preceded its write. Under `dioread_nolock`, the default since Linux 5.6, it needs two: the first
//! gives it a place and raises the file's size when its write begins, and the second reveals its data when that write has
//! ended. A commit between them leaves zeros.
//!
//! The rules of the model follow Linux 6.1. Their sources are below `fs/ext4/` and `Documentation/`:
//!
//! - Changes of metadata go through one journal, so a prefix of them survives
//!   (`filesystems/ext4/journal.rst`).
//! - `fsync` commits the journal up to the file's last change, and nothing for an unchanged file
//!   (`ext4_fsync_journal` in `fsync.c`).
//! - `fdatasync` commits it only up to the last change of the file's size or blocks, and nothing after an
//!   overwrite (the same, and the callers of `ext4_update_inode_fsync_trans`).
//! - A sync of a directory commits the whole journal (`ext4_sync_file` in `fsync.c`).
//! - An existing block is overwritten in place, and may tear into sectors (`data=ordered` in
//!   `admin-guide/ext4.rst`).
//! - A new block appears whole, and only with all metadata that changed before its write (`ext4_map_blocks`
//!   in `inode.c`).
//! - A commit does not wait for the write of a new block (`dioread_nolock` in `admin-guide/ext4.rst`,
//!   `mpage_map_and_submit_extent` in `inode.c`, `ext4_end_io_end` in `page-io.c`).
//! - An append within the last block changes the size before its data is written, which can leave zeros
//!   (`ext4_da_write_end` in `inode.c`).
//! - `fallocate` raises the size on disk to its end, ahead of unsynced appends (`ext4_alloc_file_blocks` in
//!   `extents.c`).
//! - Renaming over a file, or closing one that was truncated to nothing, begins to write its new blocks
//!   (`auto_da_alloc` in `admin-guide/ext4.rst`, `ext4_rename` in `namei.c`, `ext4_release_file` in
//!   `file.c`).
//! - `sync_file_range` with `SYNC_FILE_RANGE_WRITE` does the same. After one of its waits, the next commit
//!   includes the data. The model applies it to the whole file (`sync_file_range` in `fs/sync.c`).
//! - Those flushes cover neither overwritten blocks nor those that `fallocate` reserved
//!   (`ext4_alloc_da_blocks` in `inode.c`).
//!
//! Real ext4 can do worse in two ways, both of which the strict model covers:
//!
//! - The kernel commits and writes back on timers. In the model, an append leaves zeros only if a sync or
//!   later metadata follows it, a sync of new blocks commits the whole journal, and most earlier versions of
//!   a block are gone.
//! - File times advance in ticks, so an overwrite and `fsync` may commit nothing. In the model, every write
//!   changes them.

use std::collections::BTreeMap;
use std::ops::Range;

use super::blocks::{BLOCK, Block, Blocks};
use super::{Lost, Piece, Survives, Torn};

/// Where the journal ends after a power loss.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Cut {
    /// Every change up to this stamp survives.
    pub(super) committed: u64,
    /// Changes up to this one may have been committed along with those.
    pub(super) reached: u64,
    /// No change after this one survives.
    pub(super) possible: u64,
}

/// An unsynced block.
#[derive(Debug, Clone, Copy)]
pub(super) struct Dirty {
    /// The stamp of its last write.
    pub(super) stamp: u64,
    /// The end of what was written, as an offset in the file.
    pub(super) end: usize,
    /// Whether it was a hole or only reserved.
    pub(super) is_new: bool,
    /// Whether it still has no place on the disk.
    pub(super) is_delayed: bool,
    /// Whether a flush has begun its first write, for which nothing has waited.
    pub(super) is_in_flight: bool,
}

/// A journalled change of a file, with what was unsynced just before it.
#[derive(Debug, Clone)]
pub(super) struct Step {
    pub(super) stamp: u64,
    pub(super) kind: StepKind,
    pub(super) size: usize,
    pub(super) written: BTreeMap<usize, (Dirty, Block)>,
    pub(super) appends: Vec<Append>,
}

/// An append within an existing block. The journal has its size without its data.
#[derive(Debug, Clone, Copy)]
pub(super) struct Append {
    pub(super) stamp: u64,
    pub(super) size: usize,
    /// Whether the block is known to exist.
    pub(super) is_certain: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum StepKind {
    Resize(usize),
    /// `fallocate` raises the size on disk to its end, even if the file is longer.
    Extend(usize),
    /// Frees blocks. Newer kernels also raise the size on disk to the end of the hole, which is the second field.
    Punch(Range<usize>, usize),
    /// A rename over another file, the close of one that was emptied, or `sync_file_range`. It gives the delayed
    /// blocks their place, and begins to write them.
    Flush,
    /// `sync_file_range` has waited for the blocks in flight.
    Wait,
    /// No change, but a moment at which the blocks may have been written.
    WriteBack,
}

/// Applies the unsynced changes that survive to the durable blocks.
pub(super) struct Replay<'a> {
    disk: &'a mut Blocks,
    ino: u64,
    torn: Torn,
    cut: Cut,
    /// The blocks that lost steps had freed. Later writes to them went elsewhere.
    freed: Vec<Range<usize>>,
    is_past_cut: bool,
    pub(super) lost: Lost,
}

impl<'a> Replay<'a> {
    pub(super) fn new(disk: &'a mut Blocks, ino: u64, torn: Torn, cut: Cut) -> Replay<'a> {
        Replay { disk, ino, torn, cut, freed: Vec::new(), is_past_cut: false, lost: Lost::default() }
    }

    pub(super) fn apply(&mut self, step: &Step, survives: &mut Survives<'_>) {
        let is_kept = step.stamp <= self.cut.committed;
        for &Append { stamp, size, is_certain } in &step.appends {
            let may_survive = stamp <= self.cut.reached && size > self.disk.size;
            if (is_certain && stamp <= self.cut.committed)
                || (may_survive && survives(Piece::Size { ino: self.ino }))
            {
                self.disk.size = self.disk.size.max(size);
            }
        }
        // Only the last versions count as lost or kept.
        self.lost = Lost::default();
        self.write_back(step, is_kept, survives);
        match (&step.kind, is_kept) {
            (StepKind::Resize(size), true) => self.disk.resize(*size),
            (StepKind::Resize(size), false) => self.freed.push(size.div_ceil(BLOCK)..usize::MAX),
            (StepKind::Extend(size), true) => self.disk.size = self.disk.size.max(*size),
            (StepKind::Punch(indexes, end), true) => {
                self.disk.punch(indexes.clone());
                if *end > self.disk.size && survives(Piece::Size { ino: self.ino }) {
                    self.disk.size = *end;
                }
            }
            (StepKind::Punch(indexes, _), false) => self.freed.push(indexes.clone()),
            (StepKind::Extend(_) | StepKind::Flush | StepKind::Wait | StepKind::WriteBack, _) => {}
        }
        self.is_past_cut |= step.stamp > self.cut.possible;
    }

    /// Writes blocks in ascending order. The size follows them up to the first that is lost, or covers the lost ones
    /// too if their writes had begun before the last commit.
    fn write_back(&mut self, step: &Step, is_kept: bool, survives: &mut Survives<'_>) {
        let (sets_size, mut has_gap) = (is_kept && matches!(step.kind, StepKind::Resize(_)), false);
        let mut begun_end = 0;
        for (&index, (dirty, block)) in &step.written {
            let is_in_place =
                self.disk.map.contains_key(&index) && !self.freed.iter().any(|range| range.contains(&index));
            let offset = index * BLOCK;
            let end = step.size.min(if is_in_place { dirty.end } else { offset + BLOCK });
            let extends = end > self.disk.size && !sets_size;
            let is_placed = is_kept && step.kind == StepKind::Flush && dirty.is_delayed;
            let is_forced = is_kept && step.kind == StepKind::Wait && dirty.is_in_flight;
            let is_ordered = extends || (dirty.is_in_flight && !is_in_place);
            let may_journal =
                !self.is_past_cut && dirty.stamp <= self.cut.possible && !(is_ordered && has_gap);
            let is_written = if is_in_place && !is_forced {
                self.overwrite(index, block, survives)
            } else if is_forced || (may_journal && survives(Piece::Data { ino: self.ino, offset })) {
                self.disk.map.insert(index, Block::clone(block));
                self.lost.bytes_kept += end - offset;
                true
            } else {
                self.lost.bytes += end - offset;
                false
            };
            // A block that is written in place does not change the size by itself.
            let size = Piece::Size { ino: self.ino };
            if extends && (is_placed || (is_written && may_journal && (!is_in_place || survives(size)))) {
                self.disk.size = end;
            }
            has_gap |= is_ordered && (!is_written || end > self.disk.size);
            if extends && !is_in_place && !self.is_past_cut && dirty.stamp <= self.cut.reached {
                begun_end = end.min(dirty.end);
            }
        }
        if begun_end > self.disk.size && survives(Piece::Size { ino: self.ino }) {
            self.disk.size = begun_end;
        }
    }

    /// Writes the changed pieces of a block that survive, and returns whether all do.
    pub(super) fn overwrite(&mut self, index: usize, new: &[u8; BLOCK], survives: &mut Survives<'_>) -> bool {
        let (unit, lost_before) = (self.torn.bytes(), self.lost.bytes);
        for (from, piece) in (0..).step_by(unit).zip(new.chunks(unit)) {
            if self.disk.bytes(index)[from..from + unit] == *piece {
                continue;
            }
            if survives(Piece::Data { ino: self.ino, offset: index * BLOCK + from }) {
                self.disk.write(index, from, piece);
                self.lost.bytes_kept += unit;
            } else {
                self.lost.bytes += unit;
            }
        }
        self.lost.bytes == lost_before
    }
}
