//! Read-only inspection: the result of recovery, and every readable frame with its faults. It takes no lock
//! and works on a live log, whose last frames may be incomplete and whose segments may disappear.

use std::fmt;
use std::io;

use crate::bytes::length;
use crate::error::{WalError, io_error};
use crate::frame::HEAD_BYTES;
use crate::groups::Groups;
use crate::layout::{BLOCK, FRAMES_START, HEADER_BYTES, HeaderFault, SegmentHeader};
use crate::media::{Media, Source};
use crate::read::read_group;
use crate::recovered::{GroupState, Recovered};
use crate::recovery::{self, ReadMode, number_of, segment_name};
use crate::runs::{Run, RunOp, Runs, entry_checksum};
use crate::scan;
use crate::stride::Stride;
use crate::window::Window;

/// Scans of a segment with gaps between frames. Gaps in a live log fill, while corruption persists.
const SCANS_MAX: usize = 3;

/// A segment or a frame, visited in log order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Seen {
    /// A segment begins.
    Segment(SegmentSeen),
    /// A frame of it.
    Frame(FrameSeen),
}

/// A segment's headers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentSeen {
    /// Its number.
    pub segment: u64,
    /// The store id, if a header is readable.
    pub store_id: u64,
    /// The recorded size, if a header is readable.
    pub bytes: u64,
    /// Its first frame.
    pub first_frame: u64,
    /// The oldest live segment when it was created.
    pub oldest: u64,
    /// The fault of each header copy, if any.
    pub faults: [Option<String>; 2],
}

/// A frame.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FrameSeen {
    /// Number of its segment.
    pub segment: u64,
    /// Where it starts in it.
    pub offset: u64,
    /// Its number.
    pub sequence: u64,
    /// The last frame that it proves durable.
    pub durable: u64,
    /// The oldest live segment.
    pub oldest: u64,
    /// Its length.
    pub bytes: u64,
    /// Whether only its mirror can be read.
    pub head_is_damaged: bool,
    /// Whether its mirror is corrupt.
    pub mirror_is_damaged: bool,
    /// Its directory.
    pub runs: Vec<RunSeen>,
    /// Group and index of entries that are damaged.
    pub damaged: Vec<(u64, u64)>,
    /// The offset of the head or mirror that was read.
    copy_at: usize,
}

/// An entry of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntrySeen<'a> {
    /// The group.
    pub group: u64,
    /// The index.
    pub index: u64,
    /// Its term.
    pub term: u64,
    /// The content's length, even if corrupt.
    pub bytes: u64,
    /// The content, or `None` if it is corrupt.
    pub content: Option<&'a [u8]>,
}

/// One run of a frame. Prints as `g1 entries 5..8 @3`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunSeen {
    /// The group.
    pub group: u64,
    /// The run's description.
    pub what: String,
}

impl fmt::Display for RunSeen {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "g{} {}", self.group, self.what)
    }
}

/// The state that [`crate::Wal::open`] would recover.
#[derive(Debug)]
pub struct Examined {
    /// The store id, if any header is readable.
    pub store_id: Option<u64>,
    /// The recovered state.
    pub recovered: Recovered,
    groups: Groups,
}

impl Examined {
    /// Reads a group's entries from the examined media, like [`crate::Wal::read`].
    ///
    /// # Errors
    /// As [`crate::Wal::read`]. A live log may have freed the entries since.
    pub fn read<E: From<WalError>>(
        &self,
        media: &dyn Media,
        group: u64,
        from: u64,
        mut visit: impl FnMut(u64, u64, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        read_group(media, &self.groups, group, from, &mut visit)
    }
}

/// Runs recovery without writing. On a live log, the result includes everything acknowledged before the call.
///
/// # Errors
/// As [`crate::Wal::open_on`], except that any single store id is accepted and no lock is needed.
pub fn examine(media: &dyn Media) -> Result<Examined, WalError> {
    // The owner may delete a segment between listing and reading. That is rare, so a few retries suffice.
    let mut tries = 5;
    let survey = loop {
        match recovery::survey(media, ReadMode::Inspector) {
            Err(WalError::Io { source, .. }) if tries > 0 && source.kind() == io::ErrorKind::NotFound => {
                tries -= 1;
            }
            survey => break survey?,
        }
    };
    let store_id = (!survey.kept.is_empty()).then_some(survey.header.store_id);
    let states = survey.groups.by_id.iter().map(|(&id, group)| (id, GroupState::of(group))).collect();
    Ok(Examined {
        store_id,
        recovered: Recovered { groups: states, report: survey.report },
        groups: survey.groups,
    })
}

/// Visits all segments and frames, oldest first, while `visit` returns true.
///
/// # Errors
/// I/O errors. A segment that disappears is skipped.
pub fn inspect(media: &dyn Media, mut visit: impl FnMut(Seen) -> bool) -> Result<(), WalError> {
    let names = media.list().map_err(io_error("list", media.path("")))?;
    let mut segments: Vec<u64> = names.iter().filter_map(|name| number_of(name, ".wal")).collect();
    segments.sort_unstable();
    for segment in segments {
        let Some(mut window) = open_if_present(media, segment, Window::new)? else { continue };
        let copies = headers(&mut window);
        let header = copies.iter().find_map(|copy| copy.ok());
        let seen = SegmentSeen {
            segment,
            store_id: header.map_or(0, |header| header.store_id),
            bytes: header.map_or(0, |header| header.length),
            first_frame: header.map_or(0, |header| header.first_frame),
            oldest: header.map_or(0, |header| header.oldest),
            faults: copies.map(|copy| copy.err().map(fault)),
        };
        if !visit(Seen::Segment(seen)) {
            return Ok(());
        }
        let Some(header) = header else { continue };
        let mut frames = scan::look_for_frames(&mut window, FRAMES_START, &header);
        for _ in 0..SCANS_MAX {
            let is_gap = |(one, next): (&u64, &u64)| one + 1 != *next;
            if !frames.keys().zip(frames.keys().skip(1)).any(is_gap) {
                break;
            }
            // A frame may have been incomplete when the scan passed it.
            let Some(again) = open_if_present(media, segment, Window::new)? else { break };
            window = again;
            frames = scan::look_for_frames(&mut window, FRAMES_START, &header);
        }
        for found in frames.into_values() {
            let contents = window.at(found.head.payload_offset(), found.head.payload_bytes);
            let damaged = scan::damaged_entries(&found.copy(), contents, &mut Stride::default());
            let mirror = scan::copy_at(&mut window, found.head.mirror_offset(), &header);
            let frame = FrameSeen {
                segment,
                offset: found.head.offset as u64,
                sequence: found.head.sequence,
                durable: found.head.durable,
                oldest: found.head.oldest,
                bytes: found.head.bytes as u64,
                head_is_damaged: !found.has_head(),
                mirror_is_damaged: mirror.is_err(),
                runs: Runs::of(&found.directory).flatten().map(|run| run_seen(&run)).collect(),
                damaged: damaged.iter().map(|entry| (entry.group, entry.index)).collect(),
                copy_at: found.at,
            };
            if !visit(Seen::Frame(frame)) {
                return Ok(());
            }
        }
    }
    Ok(())
}

/// Visits the entries of a previously seen frame, unless it has been deleted.
///
/// # Errors
/// I/O errors.
pub fn entries_of(
    media: &dyn Media,
    frame: &FrameSeen,
    mut visit: impl FnMut(EntrySeen<'_>),
) -> Result<(), WalError> {
    let Some(mut window) = open_if_present(media, frame.segment, Window::of_parts)? else { return Ok(()) };
    let Some(header) = headers(&mut window).into_iter().find_map(Result::ok) else { return Ok(()) };
    let Ok(copy) = scan::copy_at(&mut window, frame.copy_at, &header) else { return Ok(()) };
    if copy.head.sequence != frame.sequence {
        return Ok(());
    }
    let (head, directory) = (copy.head, copy.directory.to_vec());
    let payload_at = head.offset + HEAD_BYTES + head.directory_bytes;
    let contents = window.at(payload_at, head.payload_bytes);
    for run in Runs::of(&directory).flatten() {
        let RunOp::Entries { first, term, items, .. } = run.op else { continue };
        let mut at = run.payload_at;
        for (index, (bytes, checksum)) in (first..).zip(items.iter()) {
            let content = contents.get(at..at.saturating_add(bytes));
            let content =
                content.filter(|content| entry_checksum(run.group, index, term, content) == checksum);
            visit(EntrySeen { group: run.group, index, term, bytes: bytes as u64, content });
            at = at.saturating_add(bytes);
        }
    }
    Ok(())
}

/// A segment to read, if it is still there.
fn open_if_present(
    media: &dyn Media,
    segment: u64,
    window: impl Fn(Box<dyn Source>, usize) -> Window,
) -> Result<Option<Window>, WalError> {
    let path = || media.path(&segment_name(segment));
    let source = match media.open(&segment_name(segment)) {
        Ok(source) => source,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(io_error("open", path())(error)),
    };
    let bytes = source.length().map_err(io_error("stat", path()))?;
    Ok(Some(window(source, length(bytes))))
}

fn headers(window: &mut Window) -> [Result<SegmentHeader, HeaderFault>; 2] {
    [0, BLOCK].map(|at| SegmentHeader::decode(window.at(at, HEADER_BYTES)))
}

fn fault(fault: HeaderFault) -> String {
    match fault {
        HeaderFault::Damaged(what) => what.to_owned(),
        HeaderFault::Version(version) => format!("version {version}"),
        HeaderFault::Flags(flags) => format!("unknown flags {flags:#x}"),
    }
}

fn run_seen(run: &Run<'_>) -> RunSeen {
    let what = match run.op {
        RunOp::Entries { first, term, items, repair, .. } => {
            let end = first + items.count() as u64;
            let word = if repair { "repair" } else { "entries" };
            format!("{word} {first}..{end} @{term}, {} bytes", items.bytes())
        }
        RunOp::HardState { term, vote } => format!("term {term} vote {vote}"),
        RunOp::Truncate { from, .. } => format!("truncated from {from}"),
        RunOp::Snapshot { index, term, ends_log: false } => format!("snapshot {index}@{term}"),
        RunOp::Snapshot { index, term, ends_log: true } => format!("snapshot {index}@{term}, ends the log"),
        RunOp::Compact { first } => format!("compacted to {first}"),
        RunOp::Destroy => "destroyed".to_owned(),
        RunOp::State(state) => {
            let (first, end, term, vote) = (state.first, state.last + 1, state.term, state.vote);
            let (index, of) = state.snapshot;
            format!("state: entries {first}..{end}, term {term} vote {vote}, snapshot {index}@{of}")
        }
        RunOp::Ignored => "of a later version".to_owned(),
    };
    RunSeen { group: run.group, what }
}
