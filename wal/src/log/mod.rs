//! Opening, reading and reclaiming the log. `start.rs` provides the first segment to write, `commit.rs` writes
//! frames and `rollover.rs` switches segments.

mod commit;
mod rollover;
mod start;

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::Arc;

use crate::Options;
use crate::error::{WalError, io_error};
use crate::group::Piece;
use crate::groups::Groups;
use crate::layout::SegmentHeader;
use crate::media::{Directory, Guard, Media, Store};
use crate::prepare::Spare;
use crate::read::{copies, read_group};
use crate::recovered::{GroupState, Recovered};
use crate::recovery::{self, HOLE, ReadMode, segment_name};
use crate::space::{twice, within_range};
pub use commit::{Begun, Synced};
use start::Start;

/// An open log with a single writer. Dropping it does not sync.
///
/// Invariants:
/// * `end` is block-aligned, and the current segment is unwritten from there on.
/// * All frames before `next` are durable except the last `in_flight`, which are at most two and in the
///   current segment.
/// * `oldest` is recorded in the current header or a frame, and is constant during a commit. Earlier segments
///   are deleted once that record is durable.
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
    /// Frames stored but not yet known to be durable.
    in_flight: u64,
    last_checksum: u32,
    /// The oldest live segment, as last recorded.
    oldest: u64,
    /// Whether a mark follows the last non-empty frame.
    marked: bool,
    /// Length of the next segment.
    next_length: u64,
    spare: Option<Spare>,
    /// The last try to prepare the next segment found no space for it.
    short: bool,
    poisoned: Option<String>,
    /// Set while the index is updated, so that a panic poisons the log.
    is_updating: bool,
    /// Head and directory of the frame being written.
    scratch: Vec<u8>,
    /// Declared last, so that it is released last.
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

    /// Opens a log on any media. Corruption is reported in the result rather than as an error, unless its
    /// extent is unknown. An open starts a new segment, so a caller that opens often should also call
    /// [`Wal::reclaim`]. On a disk that is full or has less than [`Options::slack_bytes`] free, it continues the
    /// newest segment if it can.
    ///
    /// # Errors
    /// [`WalError::Locked`], [`WalError::Foreign`], [`WalError::Version`], [`WalError::Flags`] and
    /// [`WalError::Damaged`] leave the files untouched. [`WalError::TooLarge`] means that the data to rewrite
    /// exceeds a segment. [`WalError::NoSpace`] and [`WalError::Io`] may be retried; a read error that hides
    /// essential data is never treated as a loss.
    pub fn open_on(media: Arc<dyn Media>, options: Options) -> Result<(Wal, Recovered), WalError> {
        let options = within_range(options);
        let guard = match media.lock() {
            Ok(guard) => guard,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                return Err(WalError::Locked { path: media.path("LOCK") });
            }
            Err(error) => return Err(io_error("lock", media.path("LOCK"))(error)),
        };
        let survey = recovery::survey(&*media, ReadMode::Owner(options.store_id))?;
        for name in &survey.unfinished {
            media.remove(name).map_err(io_error("remove", media.path(name)))?;
        }
        let start = Start::choose(&*media, &options, &survey)?;
        set_aside(&*media, &survey.unread())?;
        if survey.finds_hole {
            note_hole(&*media, survey.newest)?;
        }
        let Start { tail, store, first_frames, is_marked } = start;
        let mut wal = Wal {
            kept: survey.kept.into_iter().filter(|&(segment, _)| segment < tail.header.segment).collect(),
            file: store,
            end: tail.end,
            next: tail.next,
            in_flight: 0,
            last_checksum: tail.last_checksum,
            oldest: if first_frames.is_some() { 0 } else { survey.header.oldest },
            marked: is_marked,
            next_length: twice(tail.header.length, &options).max(options.segment_bytes_first),
            spare: None,
            short: false,
            poisoned: None,
            is_updating: false,
            scratch: Vec::new(),
            groups: survey.groups,
            current: tail.header,
            media,
            options,
            _guard: guard,
        };
        if let Some(batches) = first_frames {
            wal.activate(batches)?;
        }
        wal.remove_old(&survey.segments)?;
        match wal.mark() {
            Ok(()) | Err(WalError::NoSpace { .. }) => {}
            Err(error) => return Err(error),
        }
        let states = wal.groups.by_id.iter().map(|(&id, group)| (id, GroupState::of(group))).collect();
        Ok((wal, Recovered { groups: states, report: survey.report }))
    }

    /// Deletes segments that no group needs. If the log exceeds twice its live data plus
    /// [`Options::slack_bytes`], or three quarters of [`Options::total_bytes_max`], also relocates the oldest
    /// segment's live entries. Does nothing during a commit.
    ///
    /// # Errors
    /// As [`Wal::commit`], and [`WalError::Damaged`] if an entry to relocate is corrupt.
    pub fn reclaim(&mut self) -> Result<(), WalError> {
        self.check_poison()?;
        if self.in_flight > 0 || !self.is_too_long() {
            return Ok(());
        }
        self.free_oldest()
    }

    /// Deletes old segments for as long as little of each is live, whatever the size of the log. Call it when
    /// the disk is nearly full.
    ///
    /// # Errors
    /// As [`Wal::reclaim`].
    pub fn shrink(&mut self) -> Result<(), WalError> {
        self.check_poison()?;
        // Relocation may add segments, which must not prolong the loop.
        for _ in 0..self.kept.len() {
            let Some(&(oldest, length)) = self.kept.front() else { break };
            let pieces = self.groups.pieces_where(|location| location.segment == oldest);
            let live: u64 = pieces
                .iter()
                .filter_map(|(_, piece)| piece.location)
                .map(|location| u64::from(location.bytes))
                .sum();
            if self.in_flight > 0 || live > length / 16 {
                break;
            }
            self.free_oldest()?;
        }
        Ok(())
    }

    /// Relocates the oldest segment's live entries, and deletes the segments that are no longer needed.
    fn free_oldest(&mut self) -> Result<(), WalError> {
        if self.oldest_needed() == self.oldest && self.oldest < self.current.segment {
            let oldest = self.oldest;
            let moved: Vec<(u64, Piece)> = self.groups.pieces_where(|location| location.segment == oldest);
            let copied = match copies(&*self.media, &moved) {
                // Nothing changed, so this can be retried.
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

    /// Visits a group's entries from an index on, as (index, term, content). Skips faulty slots. Includes
    /// commits in progress, which may not be durable.
    ///
    /// # Errors
    /// [`WalError::Damaged`] for corruption since opening, [`WalError::NoSpace`] without a descriptor,
    /// [`WalError::Io`], or the error of `visit`; none of these poisons the log. [`WalError::Poisoned`] after
    /// an earlier failure.
    pub fn read<E: From<WalError>>(
        &self,
        group: u64,
        from: u64,
        mut visit: impl FnMut(u64, u64, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        self.check_poison()?;
        read_group(&*self.media, &self.groups, group, from, &mut visit)
    }

    /// A group's current state, including commits in progress. After a failure it may not be durable.
    #[must_use]
    pub fn group(&self, group: u64) -> Option<GroupState> {
        self.groups.by_id.get(&group).map(GroupState::of)
    }

    /// Lowest index of a group that is still needed; 1 for one that the log does not know. See
    /// [`Wal::group`].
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

    /// Number of the last frame. All up to it are durable, but for those whose commits are in progress.
    #[must_use]
    pub fn sequence(&self) -> u64 {
        self.next - 1
    }

    /// Number of the segment that is written to.
    #[must_use]
    pub fn segment(&self) -> u64 {
        self.current.segment
    }

    /// Changes [`Options::segment_bytes_max`] for the segments that have not been prepared yet.
    pub fn set_segment_bytes_max(&mut self, bytes: u64) {
        self.options = within_range(Options { segment_bytes_max: bytes, ..self.options });
        self.next_length = self.next_length.min(self.options.segment_bytes_max);
    }

    fn oldest_needed(&self) -> u64 {
        self.groups.usage.oldest().unwrap_or(self.current.segment)
    }

    /// Advances the oldest live segment for the next frame or header. All commits must be durable.
    fn advance_oldest(&mut self) {
        self.oldest = self.oldest_needed().max(self.oldest);
    }

    /// Deletes the obsolete segments among `found`.
    fn remove_old(&self, found: &[u64]) -> Result<(), WalError> {
        for &segment in found.iter().filter(|&&segment| segment < self.oldest) {
            let name = segment_name(segment);
            self.media.remove(&name).map_err(io_error("remove", self.media.path(&name)))?;
        }
        Ok(())
    }

    fn is_too_long(&self) -> bool {
        let (taken, live) = (self.disk_bytes(), self.live_bytes());
        // Relocation needs free space, so start before the log is full.
        let is_nearly_full = taken > self.options.total_bytes_max / 4 * 3;
        let blank = self.current.length - self.end as u64 + self.spare.as_ref().map_or(0, Spare::length);
        // Relocate only if at least a fifth of the data is dead.
        let is_worthwhile = taken - blank > live + live / 4;
        taken > 2 * live + self.options.slack_bytes || (is_nearly_full && is_worthwhile)
    }

    fn check_poison(&self) -> Result<(), WalError> {
        if self.is_updating {
            let cause = "an invalid batch was partly applied".to_owned();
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
            // The next open removes whatever remains.
            spare.discard();
        }
    }
}

/// Quarantines partly unreadable segments under a second, permanent name, since the error may be transient
/// and the data unique. This is durable before the next segment can declare them obsolete.
fn set_aside(media: &dyn Media, unread: &[u64]) -> Result<(), WalError> {
    for &segment in unread {
        let name = segment_name(segment);
        let linked = media.link(&name, &format!("{name}.damaged"));
        linked.map_err(io_error("set aside", media.path(&name)))?;
    }
    if unread.is_empty() { Ok(()) } else { media.sync_names().map_err(io_error("sync", media.path(""))) }
}

/// Creates the `HOLE` marker as a hard link to the newest segment. It must be durable before the next
/// segment, whose table would hide the loss.
fn note_hole(media: &dyn Media, newest: u64) -> Result<(), WalError> {
    let name = segment_name(newest);
    media.link(&name, HOLE).map_err(io_error("set aside", media.path(&name)))?;
    media.sync_names().map_err(io_error("sync", media.path("")))
}
