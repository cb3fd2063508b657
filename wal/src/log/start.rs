//! Provides the segment that a log writes to after it is opened.
//!
//! That is usually a new one, which can be mapped and leaves acknowledged frames untouched. On a nearly full disk a
//! new one may not fit, and each restart would take space that only compaction can free. The log then *resumes* its
//! newest segment, which needs no space.
//!
//! Resuming does in place what a new segment ensures. Frames that are not proven durable are written again, since the
//! page cache may hold what the disk lacks. Everything after them is zeroed, so that no part of a torn frame can be
//! mistaken for a later one. A crash at any point leaves the same frames, and at most a smaller torn tail.

use crate::Options;
use crate::batch::Batch;
use crate::bytes;
use crate::error::{WalError, io_error, space_error};
use crate::layout::{BLOCK, FRAMES_START, SegmentHeader};
use crate::media::{Media, Span, Store};
use crate::prepare::prepare;
use crate::read::copies;
use crate::recovery::{Survey, Tail, segment_name, source, unfinished_name};
use crate::scan;
use crate::space::required_length;
use crate::stride::Stride;
use crate::window::Window;

/// A segment that is blank from its tail on.
#[derive(Debug)]
pub(super) struct Start {
    pub(super) tail: Tail,
    pub(super) store: Box<dyn Store>,
    /// For a new segment: the table and the copied entries, which have yet to be written.
    pub(super) first_frames: Option<Vec<Batch>>,
    /// Whether every frame with contents is proven durable.
    pub(super) is_marked: bool,
}

impl Start {
    /// Creates a segment or resumes the newest. If neither works, creates the shortest possible one.
    pub(super) fn choose(media: &dyn Media, options: &Options, survey: &Survey) -> Result<Start, WalError> {
        if media.free_bytes().is_none_or(|free_bytes| free_bytes >= options.slack_bytes) {
            match Start::create(media, survey, options.segment_bytes_first) {
                Err(WalError::NoSpace { .. }) => {}
                created => return created,
            }
        }
        match Start::resume(media, survey) {
            Ok(Some(resumed)) => Ok(resumed),
            Ok(None) | Err(WalError::NoSpace { .. }) => Start::create(media, survey, 0),
            Err(error) => Err(error),
        }
    }

    fn create(media: &dyn Media, survey: &Survey, length_min: u64) -> Result<Start, WalError> {
        let mut batches = vec![survey.groups.table()];
        batches.extend(copies(media, &survey.to_be_copied())?);
        let length = length_min.max(required_length(&batches, 0)?);
        let store = prepare(media, &unfinished_name(survey.header.segment), length)?;
        let header = SegmentHeader { salt: media.salt(), length, ..survey.header };
        let tail = Tail {
            header,
            next: header.first_frame,
            end: FRAMES_START,
            last_checksum: header.previous_checksum,
        };
        Ok(Start { tail, store, first_frames: Some(batches), is_marked: true })
    }

    /// Returns `None` if the log needs a new segment.
    fn resume(media: &dyn Media, survey: &Survey) -> Result<Option<Start>, WalError> {
        let Some(tail) = survey.tail else { return Ok(None) };
        let name = segment_name(tail.header.segment);
        let file = source(media, &tail.header)?;
        if file.length().map_err(io_error("measure", media.path(&name)))? < tail.header.length {
            return Ok(None);
        }
        let length = bytes::length(tail.header.length);
        // A copy of the segment may be sparse, and then needs space after all.
        let failed = |what| space_error(what, media.path(&name), tail.header.length);
        let Some(mut store) = media.reopen(&name).map_err(failed("open"))? else { return Ok(None) };
        let mut window = Window::new(file, tail.end);
        let frames = scan::look_for_frames(&mut window, survey.proven_end, &tail.header);
        let mut is_marked = true;
        let mut copy = Vec::new();
        for sequence in survey.header.first_frame..tail.next {
            let Some(frame) = frames.get(&sequence) else { return Ok(None) };
            let payload = window.at(frame.head.payload_offset(), frame.head.payload_bytes);
            // The second read may differ from the first, if that came from the cache.
            if !scan::damaged_entries(&frame.copy(), payload, &mut Stride::default()).is_empty() {
                return Ok(None);
            }
            // Encoding the frame again restores a head or mirror that was torn.
            frame.head.encode(tail.header.salt, &frame.directory, &mut copy);
            store.write(frame.head.offset, &frame.head.spans(&copy, payload)).map_err(failed("write"))?;
            is_marked &= frame.directory.is_empty();
        }
        for offset in (tail.end..length).step_by(BLOCK) {
            store.write(offset, &[Span::Bytes(&[0; BLOCK])]).map_err(failed("write"))?;
        }
        let synced = store.syncer(tail.next).sync(survey.proven_end, length - survey.proven_end);
        synced.map_err(io_error("sync", media.path(&name)))?;
        Ok(Some(Start { tail, store, first_frames: None, is_marked }))
    }
}
