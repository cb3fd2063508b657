//! Finds a segment's frames: sequentially while they are intact, and otherwise by searching for heads and
//! mirrors. `replay.rs` interprets the results.

use std::collections::BTreeMap;

use crate::bytes::{is_zero, length};
use crate::frame::{self, Copy, HEAD_BYTES, Head, MAGIC, MIRROR_STEP};
use crate::layout::{BLOCK, FRAMES_START, SegmentHeader};
use crate::mutant::mutant;
use crate::runs::{RunOp, Runs, entry_checksum};
use crate::stride::Stride;
use crate::window::Window;

/// An invalid field and its offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(crate) offset: usize,
    pub(crate) what: &'static str,
}

/// A frame that was found by its head or its mirror.
#[derive(Debug, Clone)]
pub(crate) struct Found {
    pub(crate) head: Head,
    pub(crate) checksum: u32,
    pub(crate) directory: Vec<u8>,
    /// The offset of the copy to use: the head if it is intact.
    pub(crate) at: usize,
}

impl Found {
    pub(crate) fn copy(&self) -> Copy<'_> {
        Copy { head: self.head, checksum: self.checksum, directory: &self.directory }
    }

    /// Whether the head itself is intact, or only the mirror.
    pub(crate) fn has_head(&self) -> bool {
        self.at == self.head.offset
    }
}

/// The head and directory at `at`, whole or not.
pub(crate) fn copy_at<'a>(
    window: &'a mut Window,
    at: usize,
    segment: &SegmentHeader,
) -> Result<Copy<'a>, &'static str> {
    let head = window.at(at, HEAD_BYTES);
    let count = frame::copy_bytes(head, segment).ok_or("magic of frame")?;
    frame::decode(window.at(at, count), segment)
}

/// The frame at `at`, if it is intact, has the expected number and follows the previous one.
pub(crate) fn whole_frame<'a>(
    window: &'a mut Window,
    at: usize,
    segment: &SegmentHeader,
    sequence: u64,
    previous: u32,
    stride: &mut Stride,
) -> Result<Copy<'a>, Fault> {
    let fault = |what| Fault { offset: at, what };
    let Copy { head, checksum, .. } = copy_at(window, at, segment).map_err(fault)?;
    if head.offset != at {
        return Err(fault("place of frame"));
    }
    if head.sequence != sequence {
        return Err(fault("sequence of frame"));
    }
    if !follows(&head, previous) {
        return Err(fault("checksum of the frame before, repeated in the frame"));
    }
    let payload_at = HEAD_BYTES + head.directory_bytes;
    let all = window.at(at, payload_at + head.payload_bytes);
    let (directory, contents) = all.split_at_checked(payload_at).ok_or(fault("frame cut short"))?;
    let copy = Copy { head, checksum, directory: directory.get(HEAD_BYTES..).unwrap_or_default() };
    match damaged_entries(&copy, contents, stride).first() {
        Some(damaged) => Err(damaged.fault),
        None => Ok(copy),
    }
}

/// Whether a frame follows one with this checksum; 0 is one that could not be read.
pub(crate) fn follows(head: &Head, previous: u32) -> bool {
    previous == 0 || head.previous == 0 || head.previous == previous
}

/// An entry with a checksum mismatch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DamagedEntry {
    pub(crate) group: u64,
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) fault: Fault,
}

/// Compares all entries of a frame with their checksums. Contents that are missing are damaged.
pub(crate) fn damaged_entries(copy: &Copy<'_>, contents: &[u8], stride: &mut Stride) -> Vec<DamagedEntry> {
    let mut damaged = Vec::new();
    for run in Runs::of(copy.directory).flatten() {
        let RunOp::Entries { first, term, items, .. } = run.op else { continue };
        let mut at = run.payload_at;
        if stride.all_intact((run.group, first, term), items, contents.get(at..).unwrap_or_default()) {
            continue;
        }
        for (index, (length, checksum)) in (first..).zip(items.iter()) {
            let content = contents.get(at..at.saturating_add(length));
            if content.is_none_or(|content| {
                entry_checksum(run.group, index, term, content) != checksum
                    && !mutant("checksum-not-verified")
            }) {
                let fault = Fault { offset: copy.head.payload_offset() + at, what: "checksum of entry" };
                damaged.push(DamagedEntry { group: run.group, index, term, fault });
            }
            at = at.saturating_add(length);
        }
    }
    damaged
}

/// A hashing budget for candidate copies. Client data could otherwise make every eight bytes claim to be a
/// segment-sized copy.
#[derive(Debug)]
struct HashBudget {
    bytes_left: usize,
}

impl HashBudget {
    fn on(segment: &SegmentHeader) -> HashBudget {
        // Real heads and mirrors need less than one segment; allow three more for false candidates.
        HashBudget { bytes_left: 4 * length(segment.length) }
    }

    /// The copy at `at`, if any. Copies that end within their block are exempt from the budget, costing at
    /// most 1 MiB per block.
    fn copy_at<'a>(
        &mut self,
        window: &'a mut Window,
        at: usize,
        segment: &SegmentHeader,
    ) -> Option<Copy<'a>> {
        let bytes = frame::claimed_bytes(window.at(at, HEAD_BYTES), segment)?;
        if bytes > BLOCK {
            self.bytes_left = self.bytes_left.checked_sub(bytes)?;
        }
        copy_at(window, at, segment).ok()
    }

    /// The mirror at `at`, if any. A mirror ends at a block boundary.
    fn mirror_at<'a>(
        &mut self,
        window: &'a mut Window,
        at: usize,
        segment: &SegmentHeader,
    ) -> Option<Copy<'a>> {
        let bytes = frame::claimed_bytes(window.at(at, HEAD_BYTES), segment)?;
        let ends_a_block = (at + bytes.next_multiple_of(MIRROR_STEP)).is_multiple_of(BLOCK);
        if ends_a_block { self.copy_at(window, at, segment) } else { None }
    }
}

/// Visits every valid head and mirror from `at` on. Returns the offset of the trailing zeros.
pub(crate) fn look_for_copies(
    window: &mut Window,
    mut at: usize,
    segment: &SegmentHeader,
    mut visit: impl FnMut(&Copy<'_>, usize),
) -> usize {
    let (mut end, mut budget) = (at, HashBudget::on(segment));
    while at < window.length() {
        let mut step = BLOCK;
        let is_blank_block = is_zero(window.at(at, BLOCK));
        if is_blank_block {
            // Prepared, and not written to yet.
        } else if let Some(copy) = budget.copy_at(window, at, segment)
            && copy.head.offset == at
        {
            visit(&copy, at);
            // Nothing else begins inside of a frame.
            step = copy.head.bytes.max(BLOCK);
        } else {
            for mirror in mirror_places(window.at(at, BLOCK), at) {
                if let Some(copy) = budget.mirror_at(window, mirror, segment) {
                    visit(&copy, mirror);
                }
            }
        }
        at += step;
        if !is_blank_block {
            end = at;
        }
    }
    end
}

/// All frames from `at` on of which a head or a mirror is readable, by their sequence.
pub(crate) fn look_for_frames(
    window: &mut Window,
    at: usize,
    segment: &SegmentHeader,
) -> BTreeMap<u64, Found> {
    let mut found: BTreeMap<u64, Found> = BTreeMap::new();
    look_for_copies(window, at, segment, |copy, at| {
        let seen =
            || Found { head: copy.head, checksum: copy.checksum, directory: copy.directory.to_vec(), at };
        // Prefer an intact head, so that the directory matches its offset even if the copies differ.
        if at == copy.head.offset {
            found.insert(copy.head.sequence, seen());
        } else {
            found.entry(copy.head.sequence).or_insert_with(seen);
        }
    });
    found
}

/// Where in a block a mirror may begin.
fn mirror_places(block: &[u8], at: usize) -> Vec<usize> {
    let places = (at..).step_by(MIRROR_STEP).zip(block.as_chunks::<MIRROR_STEP>().0);
    places.filter(|(_, bytes)| bytes.starts_with(&MAGIC)).map(|(place, _)| place).collect()
}

/// The evidence in all of a segment's heads and mirrors, including those of corrupt frames.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Evidence {
    /// The highest frame proven durable.
    pub(crate) durable: u64,
    /// The highest recorded `oldest` segment.
    pub(crate) oldest: u64,
    /// Nothing was ever written from here on.
    pub(crate) end: usize,
}

pub(crate) fn evidence(window: &mut Window, segment: &SegmentHeader) -> Evidence {
    let (durable, oldest) = (segment.durable, segment.oldest);
    let mut found = Evidence { durable, oldest, end: FRAMES_START };
    let end = look_for_copies(window, FRAMES_START, segment, |copy, _| {
        let durable = if mutant("wal-page-cache-believed") { copy.head.sequence } else { copy.head.durable };
        found.durable = found.durable.max(durable);
        found.oldest = found.oldest.max(copy.head.oldest);
    });
    Evidence { end, ..found }
}

/// The highest frame proven durable by a frame that a misdirected write placed inside `frame`.
pub(crate) fn proof_inside(window: &mut Window, frame: &Found, segment: &SegmentHeader) -> u64 {
    let blocks = (frame.head.offset..frame.head.offset + frame.head.bytes).step_by(BLOCK).skip(1);
    let mut budget = HashBudget::on(segment);
    blocks.filter_map(|at| Some(budget.copy_at(window, at, segment)?.head.durable)).max().unwrap_or(0)
}

/// Whether nothing was written from `at` on.
pub(crate) fn is_blank(window: &mut Window, at: usize) -> bool {
    (at..window.length()).step_by(BLOCK).all(|at| is_zero(window.at(at, BLOCK)))
}
