//! Segment rollover and deletion. The next segment is preallocated while the current one fills, starts with
//! the table of all groups, and is renamed into place once it is durable.

use std::sync::Arc;

use super::Wal;
use crate::batch::Batch;
use crate::error::{Shortage, WalError, io_error};
use crate::frame::{Mirror, frame_bytes};
use crate::layout::{BLOCK, FRAMES_START, SegmentHeader};
use crate::media::{Ahead, Span, Store};
use crate::mutant::mutant;
use crate::prepare::{Progress, Spare, prepare};
use crate::recovery::{segment_name, unfinished_name};
use crate::space::{required_length, twice};

impl Wal {
    /// Whether the next segment is ready or expected to be. When this first turns false, half of the current
    /// segment remains for pending writes and votes. Each call retries the preallocation.
    ///
    /// # Errors
    /// As [`Wal::commit`], except for lack of space.
    pub fn has_space(&mut self) -> Result<bool, WalError> {
        self.check_poison()?;
        self.check_spare()?;
        self.prepare_ahead();
        self.check_spare()?;
        Ok(!self.short)
    }

    /// Rolls over to a segment with space for its table and a frame of `needed` bytes.
    pub(super) fn roll_over(&mut self, needed: usize) -> Result<(), WalError> {
        let batches = vec![self.groups.table()];
        let at_least = required_length(&batches, needed)?;
        let (store, length) = self.take_prepared(at_least)?;
        let header = SegmentHeader {
            segment: self.current.segment + 1,
            salt: self.media.salt(),
            length,
            first_frame: self.next,
            previous_segment: self.current.segment,
            previous_checksum: self.last_checksum,
            ..self.current
        };
        let old = std::mem::replace(&mut self.current, header);
        self.kept.push_back((old.segment, old.length));
        self.file = store;
        self.short = false;
        self.next_length = twice(length, &self.options);
        self.activate(batches)
    }

    /// Writes the header and first frames to the preallocated segment, syncs it and renames it into place.
    pub(super) fn activate(&mut self, batches: Vec<Batch>) -> Result<(), WalError> {
        let (proven, segment) = (self.next - 1, self.current.segment);
        (self.end, self.marked) = (FRAMES_START, true);
        let (unfinished, name) = (unfinished_name(segment), segment_name(segment));
        for mut batch in batches {
            let bytes = frame_bytes(batch.directory.len(), batch.payload.len(), Mirror::Apart);
            self.write_frame(&mut batch, bytes, proven)?;
        }
        self.advance_oldest();
        self.current.oldest = self.oldest;
        self.current.durable = self.next - 1;
        let header = self.current.encode();
        let failed = |what| io_error(what, self.media.path(&unfinished));
        for copy in [0, BLOCK] {
            self.file.write(copy, &[Span::Bytes(&header)]).map_err(failed("write"))?;
        }
        if mutant("segment-published-before-sync") {
            self.media.rename(&unfinished, &name).map_err(failed("rename"))?;
            self.media.sync_names().map_err(failed("sync name of"))?;
            self.file.syncer(self.next).sync(0, self.end).map_err(failed("sync"))?;
            return self.free_before(self.oldest);
        }
        self.file.syncer(self.next).sync(0, self.end).map_err(failed("sync"))?;
        self.media.rename(&unfinished, &name).map_err(failed("rename"))?;
        if !mutant("wal-directory-not-synced") {
            self.media.sync_names().map_err(failed("sync name of"))?;
        }
        self.free_before(self.oldest)
    }

    /// Returns the spare segment or creates one. Falls back to a small one when space is short, so that votes
    /// are not blocked.
    fn take_prepared(&mut self, at_least: u64) -> Result<(Box<dyn Store>, u64), WalError> {
        let name = unfinished_name(self.current.segment + 1);
        if let Some(spare) = self.spare.take()
            && let Some(created) =
                spare.created(at_least).map_err(io_error("prepare", self.media.path(&name)))?
        {
            return Ok(created);
        }
        let (usual, short) = (self.next_length.max(at_least), self.options.segment_bytes_first.max(at_least));
        match self.create_segment(&name, usual) {
            Err(WalError::NoSpace { .. }) if short < usual => self.create_segment(&name, short),
            created => created,
        }
    }

    fn create_segment(&self, name: &str, length: u64) -> Result<(Box<dyn Store>, u64), WalError> {
        let limit = self.options.total_bytes_max;
        if self.disk_bytes() + length > limit {
            let shortage = Shortage::Limit(limit);
            return Err(WalError::NoSpace { path: self.media.path(""), wanted: length, shortage });
        }
        prepare(&*self.media, name, length).map(|store| (store, length))
    }

    /// Starts preallocating the next segment, if there is space.
    pub(super) fn prepare_ahead(&mut self) {
        let length = self.next_length;
        if self.spare.is_none()
            && self.end as u64 > self.current.length / 2
            && self.media.ahead() != Ahead::Never
        {
            if self.disk_bytes() + length > self.options.total_bytes_max {
                self.short = true;
                return;
            }
            let name = unfinished_name(self.current.segment + 1);
            self.spare = Spare::start(Arc::clone(&self.media), name, length);
        }
    }

    /// Checks the preallocation, and tries a smaller segment if it did not fit.
    fn check_spare(&mut self) -> Result<(), WalError> {
        if let Some(spare) = self.spare.take_if(|spare| spare.progress() == Progress::Running) {
            self.spare = Some(spare.settled());
        }
        match self.spare.as_ref().map(Spare::progress) {
            Some(Progress::Ready) => self.short = false,
            Some(Progress::NoSpace) => {
                (self.short, self.spare) = (true, None);
                self.next_length = self.options.segment_bytes_first;
            }
            Some(Progress::Failed) => {
                let failed = self.spare.take().map_or(Ok(()), |spare| {
                    let error =
                        io_error("prepare", self.media.path(&unfinished_name(self.current.segment + 1)));
                    spare.finish().map(drop).map_err(error)
                });
                return self.poison_on_error(failed);
            }
            Some(Progress::Running) | None => {}
        }
        Ok(())
    }

    /// Deletes the segments before `oldest`, which is durably recorded. No directory sync is needed, because
    /// recovery ignores them if they reappear.
    pub(super) fn free_before(&mut self, oldest: u64) -> Result<(), WalError> {
        while let Some((segment, _)) = self.kept.pop_front_if(|(segment, _)| *segment < oldest) {
            let name = segment_name(segment);
            self.media.remove(&name).map_err(io_error("remove", self.media.path(&name)))?;
        }
        Ok(())
    }
}
