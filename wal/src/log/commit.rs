//! A commit has three steps: store the frame, sync it, and record the result. The sync does not borrow the
//! log, so a second commit can overlap it and no writer waits for two syncs.
//!
//! ```text
//!   begin ─── Begun::sync ─────────────── end
//!                    begin ─── Begun::sync ─────────────── end
//! ```
//!
//! A commit that frees segments or needs a new one never overlaps. Its record of the oldest segment then
//! holds for all durable data, and a segment is fully durable when it is sealed.

use std::io;
use std::sync::Arc;

use super::Wal;
use crate::batch::Batch;
use crate::bytes::length;
use crate::error::{WalError, io_error};
use crate::frame::{Head, Mirror, frame_bytes};
use crate::groups::FrameLocation;
use crate::layout::BLOCK;
use crate::media::Syncer;
use crate::mutant::mutant;
use crate::recovery::segment_name;
use crate::space::reserve;

/// A commit that has begun: its frame is stored, and not durable yet.
#[derive(Debug)]
#[must_use = "nothing is durable before its sync"]
pub struct Begun {
    sequence: u64,
    offset: usize,
    bytes: usize,
    syncer: Arc<dyn Syncer>,
}

/// The result of a commit's sync.
#[derive(Debug)]
#[must_use = "pass it to `Wal::end`"]
pub struct Synced {
    sequence: u64,
    result: io::Result<()>,
}

impl Begun {
    /// Waits for the disk, on any thread.
    pub fn sync(self) -> Synced {
        let sync = || self.syncer.sync(self.offset, self.bytes);
        let skip = mutant("wal-acknowledged-before-sync") && self.sequence % 2 == 1;
        let result = match if skip { Ok(()) } else { sync() } {
            Err(_) if mutant("wal-sync-error-retried") => sync(),
            Err(_) if mutant("sync-error-ignored") => Ok(()),
            result => result,
        };
        Synced { sequence: self.sequence, result }
    }
}

impl Wal {
    /// Writes a batch as one frame with one sync (group commit). On return, it and all earlier batches are
    /// durable. An empty batch does nothing. Call [`Batch::clear`] before reusing the batch.
    ///
    /// # Errors
    /// [`WalError::TooLarge`] and [`WalError::NoSpace`] leave the log unchanged. Other errors poison it.
    ///
    /// # Panics
    /// If a group's entries leave a gap or precede its first needed index, or another commit is in progress.
    pub fn commit(&mut self, batch: &mut Batch) -> Result<(), WalError> {
        self.check_poison()?;
        if batch.is_empty() {
            return Ok(());
        }
        self.put(batch)?;
        self.marked = false;
        Ok(())
    }

    /// Starts a commit. The caller runs the sync and passes the result to [`Wal::end`]. At most two commits
    /// overlap; `None` means that nothing was done and the earlier ones must end first.
    ///
    /// [`Wal::read`], [`Wal::group`] and [`Wal::first`] reflect the batch at once, before it is durable.
    ///
    /// # Errors
    /// As [`Wal::commit`].
    ///
    /// # Panics
    /// If a group's entries leave a gap or precede its first needed index.
    pub fn begin(&mut self, batch: &mut Batch) -> Result<Option<Begun>, WalError> {
        self.check_poison()?;
        let bytes = self.frame_of(batch)?;
        let may_overlap = self.in_flight == 1
            && self.fits_segment(batch, bytes)
            && ((self.oldest_needed() <= self.oldest && !self.is_too_long())
                || mutant("wal-freed-too-early"));
        if self.in_flight > 0 && !may_overlap {
            return Ok(None);
        }
        let begun = self.store(batch, bytes)?;
        self.marked = false;
        Ok(Some(begun))
    }

    /// Ends a commit. On return, its batch and all earlier ones are durable.
    ///
    /// # Errors
    /// Every error poisons the log.
    ///
    /// # Panics
    /// If an earlier commit has not ended.
    pub fn end(&mut self, Synced { sequence, result }: Synced) -> Result<(), WalError> {
        self.check_poison()?;
        assert_eq!(sequence, self.next - self.in_flight, "commits end in the order in which they began");
        let result = result.map_err(|error| self.failed("sync", error));
        self.poison_on_error(result)?;
        self.in_flight -= 1;
        let freed = self.free_before(self.oldest);
        self.poison_on_error(freed)?;
        self.prepare_ahead();
        Ok(())
    }

    /// Appends an empty frame that proves the last one durable, if necessary. Call it when the log is idle:
    /// until then, corruption of the last frame looks like a torn tail.
    ///
    /// # Errors
    /// As [`Wal::commit`].
    ///
    /// # Panics
    /// If a commit is in progress.
    pub fn mark(&mut self) -> Result<(), WalError> {
        self.check_poison()?;
        if !self.marked {
            self.put(&mut Batch::new())?;
            self.marked = true;
        }
        Ok(())
    }

    /// Commits a frame, even an empty one.
    pub(super) fn put(&mut self, batch: &mut Batch) -> Result<(), WalError> {
        assert_eq!(self.in_flight, 0, "this commit must not overlap another");
        let bytes = self.frame_of(batch)?;
        let begun = self.store(batch, bytes)?;
        self.end(begun.sync())
    }

    /// Length of the frame that a batch becomes.
    fn frame_of(&self, batch: &Batch) -> Result<usize, WalError> {
        let mirror = if self.groups.changes_hard_state(batch) { Mirror::Apart } else { Mirror::Near };
        let bytes = frame_bytes(batch.directory.len(), batch.payload.len(), mirror);
        if bytes > crate::FRAME_BYTES_MAX { Err(WalError::TooLarge { bytes }) } else { Ok(bytes) }
    }

    /// Whether a frame fits the current segment.
    fn fits_segment(&self, batch: &Batch, bytes: usize) -> bool {
        // Frames without entries may use the reserve, so that votes and compactions work on a full disk.
        let reserve = if batch.entries > 0 { reserve(self.current.length) } else { 0 };
        self.end + bytes + reserve <= length(self.current.length)
    }

    /// Stores a frame, in a new segment if need be. Nothing of it is durable yet.
    fn store(&mut self, batch: &mut Batch, bytes: usize) -> Result<Begun, WalError> {
        if !self.fits_segment(batch, bytes) {
            self.roll_over_for(bytes)?;
        }
        let (sequence, offset, durable) = (self.next, self.end, self.next - 1 - self.in_flight);
        let durable = if mutant("wal-proved-too-early") { sequence - 1 } else { durable };
        if self.in_flight == 0 || mutant("wal-freed-too-early") {
            self.advance_oldest();
        }
        let written = self.write_frame(batch, bytes, durable);
        self.poison_on_error(written)?;
        self.in_flight += 1;
        Ok(Begun { sequence, offset, bytes, syncer: self.file.syncer(sequence) })
    }

    /// Rolls over to a new segment with space for `bytes`.
    fn roll_over_for(&mut self, bytes: usize) -> Result<(), WalError> {
        let mut rolled_over = self.roll_over(bytes);
        let is_full = matches!(rolled_over, Err(WalError::NoSpace { .. }));
        if is_full && self.oldest_needed() > self.oldest && self.end + BLOCK <= length(self.current.length) {
            // Some segments can be freed as soon as a frame records that.
            self.put(&mut Batch::new())?;
            rolled_over = self.roll_over(bytes);
        }
        match rolled_over {
            // Nothing was written yet.
            Err(error @ (WalError::NoSpace { .. } | WalError::TooLarge { .. })) => Err(error),
            rolled_over => self.poison_on_error(rolled_over),
        }
    }

    /// Writes a frame at the end of the current segment, without syncing.
    pub(super) fn write_frame(
        &mut self,
        batch: &mut Batch,
        bytes: usize,
        durable: u64,
    ) -> Result<(), WalError> {
        let mut head = Head {
            sequence: self.next,
            durable,
            bytes,
            directory_bytes: batch.directory.len(),
            payload_bytes: batch.payload.len(),
            previous: self.last_checksum,
            offset: self.end,
            segment: self.current.segment,
            oldest: self.oldest,
        };
        let payload_at = head.payload_offset();
        let directory = payload_at - head.directory_bytes;
        // Poisons the log if the index update panics halfway.
        self.is_updating = true;
        self.groups
            .apply_batch(batch, FrameLocation { segment: head.segment, directory, payload: payload_at });
        self.is_updating = false;
        head.payload_bytes = batch.payload.len();
        let checksum = head.encode(self.current.salt, &batch.directory, &mut self.scratch);
        let written = self.file.write(head.offset, &head.spans(&self.scratch, &batch.payload));
        if !mutant("frame-write-error-ignored") {
            written.map_err(|error| self.failed("write", error))?;
        }
        self.last_checksum = checksum;
        self.next += 1;
        self.end += bytes;
        Ok(())
    }

    /// Wraps an I/O error with the current segment's path.
    pub(super) fn failed(&self, what: &'static str, error: io::Error) -> WalError {
        io_error(what, self.media.path(&segment_name(self.current.segment)))(error)
    }
}
