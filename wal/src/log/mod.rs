//! The log itself: open, read, reclaim; `commit.rs` writes, and `turn.rs` goes from one segment to the next.

mod commit;
mod turn;

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::Arc;

use crate::Options;
use crate::batch::Batch;
use crate::error::{WalError, io_error};
use crate::group::Piece;
use crate::groups::Groups;
use crate::layout::{FRAMES_START, SegmentHeader};
use crate::media::{Directory, Guard, Media, Store};
use crate::prepare::{Spare, prepare};
use crate::read::{copies, read_group};
use crate::recovered::{GroupState, Recovered};
use crate::recovery::{self, Asker, HOLE, segment_name, unfinished_name};
use crate::space::{room, twice, within_range};
pub use commit::{Begun, Synced};

/// An open log. One writer: it is neither shared nor cloned. Dropping it syncs nothing.
///
/// Invariants:
/// * `end` is a block's start, at or behind which nothing was ever written in the current segment.
/// * All frames before `next` are durable, but for the last `under_way`, which are at most two and in the current segment.
/// * `oldest` is written in the current segment's header or in a frame, and does not change while one is under way; what is
///   before it is unlinked, or will be when that frame is durable.
#[derive(Debug)]
pub struct Wal {
    media: Arc<dyn Media>,
    options: Options,
    groups: Groups,
    /// Numbers and lengths of the segments before the current one, oldest first.
    kept: VecDeque<(u64, u64)>,
    current: SegmentHeader,
    file: Box<dyn Store>,
    end: usize,
    next: u64,
    /// So many frames are stored and not known to be durable.
    under_way: u64,
    last_checksum: u32,
    /// The first segment that counts, as told in `current` or in a frame.
    oldest: u64,
    /// Whether a frame stands behind the last one that holds anything.
    marked: bool,
    /// Length of the next segment.
    next_length: u64,
    spare: Option<Spare>,
    /// The last try to prepare the next segment found no room for it.
    short: bool,
    poisoned: Option<String>,
    /// A batch is being noted: should that panic, nothing goes on.
    half_done: bool,
    /// Head and directory of the frame being written.
    scratch: Vec<u8>,
    /// Last, so that it is let go after everything else.
    _guard: Guard,
}

impl Wal {
    /// Opens the log of a directory, which is made if it is missing, and returns what it holds.
    ///
    /// # Errors
    /// As [`Wal::open_on`].
    pub fn open(dir: &Path, options: Options) -> Result<(Wal, Recovered), WalError> {
        Wal::open_on(Arc::new(Directory::new(dir, options.sync)), options)
    }

    /// Opens a log wherever it lives. Damage is no error but a finding in what is returned, except where nothing can be
    /// said of what is lost. Each life begins a segment of its own: who opens often and writes little calls [`Wal::reclaim`], too.
    ///
    /// # Errors
    /// [`WalError::Locked`], [`WalError::Foreign`], [`WalError::Version`], [`WalError::Flags`], [`WalError::Damaged`]:
    /// nothing was touched. [`WalError::TooLarge`]: of damaged segments more has to be written anew than one can hold.
    /// [`WalError::NoSpace`], [`WalError::Io`]: may be tried again. So may what the disk would not read, where nothing else
    /// tells what it is: it is never taken for lost.
    pub fn open_on(media: Arc<dyn Media>, options: Options) -> Result<(Wal, Recovered), WalError> {
        let options = within_range(options);
        let guard = match media.lock() {
            Ok(guard) => guard,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                return Err(WalError::Locked { path: media.path("LOCK") });
            }
            Err(error) => return Err(io_error("lock", media.path("LOCK"))(error)),
        };
        let survey = recovery::survey(&*media, Asker::Owner(options.store_id))?;
        for name in &survey.unfinished {
            media.remove(name).map_err(io_error("remove", media.path(name)))?;
        }
        let mut batches = vec![survey.groups.table()];
        batches.extend(copies(&*media, &survey.to_be_copied())?);
        let (header, store) = begin(&*media, &options, &survey.header, &batches)?;
        set_aside(&*media, &survey.unread())?;
        if survey.finds_hole {
            note_hole(&*media, survey.newest)?;
        }
        let mut wal = Wal {
            kept: survey.kept.into_iter().collect(),
            file: store,
            end: FRAMES_START,
            next: header.first_frame,
            under_way: 0,
            last_checksum: header.previous_checksum,
            oldest: 0,
            marked: true,
            next_length: twice(header.length, &options),
            spare: None,
            short: false,
            poisoned: None,
            half_done: false,
            scratch: Vec::new(),
            groups: survey.groups,
            current: header,
            media,
            options,
            _guard: guard,
        };
        wal.activate(batches)?;
        wal.remove_old(&survey.segments)?;
        let states = wal.groups.by_id.iter().map(|(&id, group)| (id, GroupState::of(group))).collect();
        Ok((wal, Recovered { groups: states, report: survey.report }))
    }

    /// Frees the segments that no group needs any more. While the log is longer than [`Options::slack_bytes`] and twice
    /// what is needed of it, or takes three quarters of [`Options::total_bytes_max`], moves what is needed of the oldest segment to
    /// the end; at most one segment a call. While a commit is under way it does nothing.
    ///
    /// # Errors
    /// As [`Wal::commit`]; and [`WalError::Damaged`] when an entry that is to be moved is.
    pub fn reclaim(&mut self) -> Result<(), WalError> {
        self.check_poison()?;
        if self.under_way > 0 || !self.is_too_long() {
            return Ok(());
        }
        if self.oldest_needed() == self.oldest && self.oldest < self.current.segment {
            let oldest = self.oldest;
            let moved: Vec<(u64, Piece)> = self.groups.pieces_where(|spot| spot.segment == oldest);
            let copied = match copies(&*self.media, &moved) {
                // Nothing was changed, and nothing is broken: another time.
                Err(error @ WalError::NoSpace { .. }) => return Err(error),
                copied => self.poison_on_error(copied)?,
            };
            for mut batch in copied {
                self.put(&mut batch)?;
            }
        }
        if self.oldest_needed() > self.oldest {
            self.marked = false;
            self.mark()?;
        }
        Ok(())
    }

    /// Reads the entries of a group from this index on, in order: index, term and content. Slots that are faulty are
    /// left out. Those of a commit that is under way are read, too, and need not be durable.
    ///
    /// # Errors
    /// [`WalError::Damaged`] when the disk has damaged one since the log was opened, [`WalError::NoSpace`] without a
    /// descriptor to read with, [`WalError::Io`]; and whatever `visit` answers. None of them poisons. [`WalError::Poisoned`] after a
    /// failure: what would be read may never have reached the disk.
    pub fn read<E: From<WalError>>(
        &self,
        group: u64,
        from: u64,
        mut visit: impl FnMut(u64, u64, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        self.check_poison()?;
        read_group(&*self.media, &self.groups, group, from, &mut visit)
    }

    /// What the log knows of a group now, with the commits under way. After a failure nobody knows how much of it is on the disk.
    #[must_use]
    pub fn group(&self, group: u64) -> Option<GroupState> {
        self.groups.by_id.get(&group).map(GroupState::of)
    }

    /// Lowest index of a group that is still needed; 1 for one that the log does not know. See [`Wal::group`].
    #[must_use]
    pub fn first(&self, group: u64) -> u64 {
        self.groups.by_id.get(&group).map_or(1, crate::group::Group::first)
    }

    /// Bytes of all files of the log, the next segment included while it is prepared.
    #[must_use]
    pub fn disk_bytes(&self) -> u64 {
        let kept: u64 = self.kept.iter().map(|(_, length)| length).sum();
        kept + self.current.length + self.spare.as_ref().map_or(0, Spare::length)
    }

    /// Bytes of the entries that are still needed.
    #[must_use]
    pub fn live_bytes(&self) -> u64 {
        self.groups.usage.bytes()
    }

    /// Number of the last frame. All up to it are durable, but for those whose commits are under way.
    #[must_use]
    pub fn sequence(&self) -> u64 {
        self.next - 1
    }

    /// Number of the segment that is written to.
    #[must_use]
    pub fn segment(&self) -> u64 {
        self.current.segment
    }

    fn oldest_needed(&self) -> u64 {
        self.groups.usage.oldest().unwrap_or(self.current.segment)
    }

    /// What the next frame, or header, says of the oldest segment: what is needed now, with all of it durable.
    fn oldest_told(&mut self) {
        self.oldest = self.oldest_needed().max(self.oldest);
    }

    /// Removes those of the segments found that do not count.
    fn remove_old(&self, found: &[u64]) -> Result<(), WalError> {
        for &segment in found.iter().filter(|&&segment| segment < self.oldest) {
            let name = segment_name(segment);
            self.media.remove(&name).map_err(io_error("remove", self.media.path(&name)))?;
        }
        Ok(())
    }

    fn is_too_long(&self) -> bool {
        let (taken, live) = (self.disk_bytes(), self.live_bytes());
        // Beyond this the slack may never be there to be had: a full log could not be made shorter, as what is moved takes space first.
        let is_nearly_full = taken > self.options.total_bytes_max / 4 * 3;
        let blank = self.current.length - self.end as u64 + self.spare.as_ref().map_or(0, Spare::length);
        // Less than a fifth of what is written is not worth moving the others for.
        let is_worth_it = taken - blank > live + live / 4;
        taken > 2 * live + self.options.slack_bytes || (is_nearly_full && is_worth_it)
    }

    fn check_poison(&self) -> Result<(), WalError> {
        if self.half_done {
            let cause = "a batch that makes no sense was left half way".to_owned();
            return Err(WalError::Poisoned { cause });
        }
        match &self.poisoned {
            Some(cause) => Err(WalError::Poisoned { cause: cause.clone() }),
            None => Ok(()),
        }
    }

    fn poison_on_error<T>(&mut self, result: Result<T, WalError>) -> Result<T, WalError> {
        if let Err(error) = &result {
            self.poisoned = Some(error.to_string());
        }
        result
    }
}

impl Drop for Wal {
    fn drop(&mut self) {
        if let Some(spare) = self.spare.take() {
            // What cannot be removed now is at the next open.
            spare.discard();
        }
    }
}

/// Gives segments of which something could not be read a name that we never remove: that may have been a passing trouble of the
/// disk, and what they hold need not be anywhere else. Their own name stays as long as they count. Durable before the next segment
/// has its name, which may say that they do not.
fn set_aside(media: &dyn Media, unread: &[u64]) -> Result<(), WalError> {
    for &segment in unread {
        let name = segment_name(segment);
        let linked = media.link(&name, &format!("{name}.damaged"));
        linked.map_err(io_error("set aside", media.path(&name)))?;
    }
    if unread.is_empty() { Ok(()) } else { media.sync_names().map_err(io_error("sync", media.path(""))) }
}

/// Notes that all of a group may be missing. Durable before the next segment has its name, as behind the table of that one nothing is
/// missing any more. It is a second name of the newest segment, whose space stays taken for it.
fn note_hole(media: &dyn Media, newest: u64) -> Result<(), WalError> {
    let name = segment_name(newest);
    media.link(&name, HOLE).map_err(io_error("set aside", media.path(&name)))?;
    media.sync_names().map_err(io_error("sync", media.path("")))
}

/// The first segment of a life. Never an append to a segment of an earlier life: its last block may hold half of what was
/// torn, and its pages are not as `Directory` made them.
fn begin(
    media: &dyn Media,
    options: &Options,
    header: &SegmentHeader,
    batches: &[Batch],
) -> Result<(SegmentHeader, Box<dyn Store>), WalError> {
    let length = options.segment_bytes_first.max(room(batches, 0)?);
    let store = prepare(media, &unfinished_name(header.segment), length)?;
    Ok((SegmentHeader { salt: media.salt(), length, ..*header }, store))
}
