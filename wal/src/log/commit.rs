//! A commit in three steps: a frame is stored, a sync makes it durable, and the log is told. The sync needs nothing of the log, so
//! one more commit can begin while it goes on: on a disk whose syncs are slow, nobody has to wait for two of them.
//!
//! ```text
//!   begin ─── Begun::sync ─────────────── end
//!                    begin ─── Begun::sync ─────────────── end
//! ```
//!
//! What frees segments, and what needs a new one, goes alone: what a frame says of the oldest segment is then true of all that
//! is durable, and a segment is sealed with all of it durable.

use std::io;
use std::sync::Arc;

use super::Wal;
use crate::batch::Batch;
use crate::bytes::length;
use crate::error::{WalError, io_error};
use crate::frame::{Head, Mirror, frame_bytes};
use crate::groups::Site;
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

/// What the disk said to a commit.
#[derive(Debug)]
#[must_use = "the log counts it as durable when it is told"]
pub struct Synced {
    sequence: u64,
    said: io::Result<()>,
}

impl Begun {
    /// Waits for the disk, on any thread.
    pub fn sync(self) -> Synced {
        let sync = || self.syncer.sync(self.offset, self.bytes);
        let skip = mutant("wal-acknowledged-before-sync") && self.sequence % 2 == 1;
        let said = match if skip { Ok(()) } else { sync() } {
            Err(_) if mutant("wal-sync-error-retried") => sync(),
            Err(_) if mutant("sync-error-ignored") => Ok(()),
            said => said,
        };
        Synced { sequence: self.sequence, said }
    }
}

impl Wal {
    /// Writes a batch as one frame and makes it durable: one sync, however many groups there are in it. When this
    /// returns, the batch and all before it are. Nothing in it is nothing done. The batch stays as it is: [`Batch::clear`] it
    /// before it is filled anew.
    ///
    /// # Errors
    /// [`WalError::TooLarge`], [`WalError::NoSpace`]: the log is as it was. All others poison it.
    ///
    /// # Panics
    /// When entries of a group leave a gap, or stand before the first that is still needed: what would be written is no log. When
    /// another commit is under way.
    pub fn commit(&mut self, batch: &mut Batch) -> Result<(), WalError> {
        self.check_poison()?;
        if batch.is_empty() {
            return Ok(());
        }
        self.put(batch)?;
        self.marked = false;
        Ok(())
    }

    /// Begins to commit a batch; the sync is the caller's, and [`Wal::end`] must be told of it before anything else is committed, but for
    /// one more that may begin meanwhile. None, and nothing done, if this one has to wait until those under way have ended.
    ///
    /// [`Wal::read`], [`Wal::group`] and [`Wal::first`] answer with the batch from now on, durable or not: until the end nobody may
    /// be promised anything by what they say.
    ///
    /// # Errors
    /// As [`Wal::commit`].
    ///
    /// # Panics
    /// When entries of a group leave a gap, or stand before the first that is still needed.
    pub fn begin(&mut self, batch: &mut Batch) -> Result<Option<Begun>, WalError> {
        self.check_poison()?;
        let bytes = self.frame_of(batch)?;
        let fits_beside = self.under_way == 1
            && self.has_place(batch, bytes)
            && ((self.oldest_needed() <= self.oldest && !self.is_too_long())
                || mutant("wal-freed-too-early"));
        if self.under_way > 0 && !fits_beside {
            return Ok(None);
        }
        let begun = self.store(batch, bytes)?;
        self.marked = false;
        Ok(Some(begun))
    }

    /// Ends a commit. When this returns, its batch and all before it are durable.
    ///
    /// # Errors
    /// Any poisons the log.
    ///
    /// # Panics
    /// When one that began before has not ended yet.
    pub fn end(&mut self, Synced { sequence, said }: Synced) -> Result<(), WalError> {
        self.check_poison()?;
        assert_eq!(sequence, self.next - self.under_way, "commits end in the order in which they began");
        let said = said.map_err(|error| self.failed("sync", error));
        self.poison_on_error(said)?;
        self.under_way -= 1;
        let freed = self.free_before(self.oldest);
        self.poison_on_error(freed)?;
        self.prepare_ahead();
        Ok(())
    }

    /// Proves the last frame durable by one behind it, unless that was done. To be called when the log has been idle for
    /// some time: until then, damage to the last frame cannot be told from a torn tail.
    ///
    /// # Errors
    /// As [`Wal::commit`].
    ///
    /// # Panics
    /// When a commit is under way.
    pub fn mark(&mut self) -> Result<(), WalError> {
        self.check_poison()?;
        if !self.marked {
            self.put(&mut Batch::new())?;
            self.marked = true;
        }
        Ok(())
    }

    /// Commits a frame, also one that holds nothing.
    pub(super) fn put(&mut self, batch: &mut Batch) -> Result<(), WalError> {
        assert_eq!(self.under_way, 0, "this commit goes alone");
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

    /// Whether a frame still goes into the current segment.
    fn has_place(&self, batch: &Batch, bytes: usize) -> bool {
        // What has no entries may still go when there is no space for more: votes, and what frees space.
        let reserve = if batch.entries > 0 { reserve(self.current.length) } else { 0 };
        self.end + bytes + reserve <= length(self.current.length)
    }

    /// Stores a frame, in a new segment if need be. Nothing of it is durable yet.
    fn store(&mut self, batch: &mut Batch, bytes: usize) -> Result<Begun, WalError> {
        if !self.has_place(batch, bytes) {
            self.make_place(bytes)?;
        }
        let (sequence, offset, durable) = (self.next, self.end, self.next - 1 - self.under_way);
        let durable = if mutant("wal-proved-too-early") { sequence - 1 } else { durable };
        if self.under_way == 0 || mutant("wal-freed-too-early") {
            self.oldest_told();
        }
        let written = self.write_frame(batch, bytes, durable);
        self.poison_on_error(written)?;
        self.under_way += 1;
        Ok(Begun { sequence, offset, bytes, syncer: self.file.syncer(sequence) })
    }

    /// Turns to a new segment, with room for so many bytes.
    fn make_place(&mut self, bytes: usize) -> Result<(), WalError> {
        let mut turned = self.turn(bytes);
        let is_full = matches!(turned, Err(WalError::NoSpace { .. }));
        if is_full && self.oldest_needed() > self.oldest && self.end + BLOCK <= length(self.current.length) {
            // Space that is only waiting for a frame that says so.
            self.put(&mut Batch::new())?;
            turned = self.turn(bytes);
        }
        match turned {
            // Nothing was written yet.
            Err(error @ (WalError::NoSpace { .. } | WalError::TooLarge { .. })) => Err(error),
            turned => self.poison_on_error(turned),
        }
    }

    /// Lays a frame at the end of the current segment. Nothing of it is durable yet.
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
        // Should it panic, and somebody go on with this log: what it knows is not what it has written.
        self.half_done = true;
        self.groups.apply_batch(batch, Site { segment: head.segment, directory, payload: payload_at });
        self.half_done = false;
        head.payload_bytes = batch.payload.len();
        let checksum = head.encode(self.current.salt, &batch.directory, &mut self.scratch);
        let written = self.file.write(head.offset, &head.spans(&self.scratch, &batch.payload));
        written.map_err(|error| self.failed("write", error))?;
        self.last_checksum = checksum;
        self.next += 1;
        self.end += bytes;
        Ok(())
    }

    /// What the system answered about the current segment.
    pub(super) fn failed(&self, what: &'static str, error: io::Error) -> WalError {
        io_error(what, self.media.path(&segment_name(self.current.segment)))(error)
    }
}
