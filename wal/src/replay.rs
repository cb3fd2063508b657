//! Replays frames and classifies corruption. For frame *s*, where *D* is the highest frame proven durable:
//!
//! ```text
//!   whole                                                      applied
//!   s ≤ D, head or mirror readable                             its intact entries are applied, the others become FAULTY
//!   s ≤ D, neither readable                                    a HOLE: groups are in doubt until a later frame resolves it
//!   s > D, mirror and contents whole                           applied
//!   s > D, head or mirror readable, contents not               TORN: the log ends before it; its votes count nevertheless
//!   s > D, neither readable                                    TORN: the log ends before it
//!   behind a torn one                                          gone with it, whole or not; its votes count as well
//! ```
//!
//! In a sealed segment all frames are ≤ D. A torn frame's votes count, because it may really be a corrupt
//! acknowledged frame, and an unannounced vote is harmless. At most one frame follows it: the one whose sync
//! overlapped.

use std::collections::{BTreeMap, BTreeSet};

use crate::bytes;
use crate::frame::{Copy, HEAD_BYTES};
use crate::groups::{FrameLocation, Groups};
use crate::layout::{BLOCK, FRAMES_START, SegmentHeader};
use crate::mutant::mutant;
use crate::recovered::{Damage, Faulty, Loss, Report, Torn};
use crate::runs::{Run, RunOp, Runs};
use crate::scan::{self, DamagedEntry, Fault, Found};
use crate::stride::Stride;
use crate::window::Window;

/// The state of a log that is read from its oldest segment to its newest.
#[derive(Debug, Default)]
pub(crate) struct Replay {
    pub(crate) groups: Groups,
    pub(crate) report: Report,
    /// Set if frames are missing since the last table; true if they may include a term or vote.
    hole: Option<bool>,
    /// Segments with an unreadable table, which can be interpreted only with earlier ones.
    pub(crate) without_table: BTreeSet<u64>,
    /// The next frame's number and offset, and the previous frame's checksum.
    pub(crate) next: u64,
    pub(crate) at: usize,
    pub(crate) previous: u32,
    /// The highest `oldest` segment that a header or an applied frame records.
    pub(crate) oldest: u64,
    /// Whether a term or vote was taken from a torn frame.
    pub(crate) has_torn_votes: bool,
    stride: Stride,
    /// For the newest segment: D, the offset after it, and its checksum.
    pub(crate) proven: u64,
    pub(crate) proven_end: usize,
    pub(crate) proven_checksum: u32,
}

/// How far a segment goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Until {
    /// Up to this frame, as the header of the next segment says.
    Frame(u64),
    /// Unknown because the next segment is missing: up to the last frame found.
    LastFound,
    /// To the end of the log, all frames up to this one being durable.
    Proven(u64),
}

impl Replay {
    /// Notes that segments are missing before the next one.
    pub(crate) fn miss_segment(&mut self, segment: u64, what: &'static str) {
        self.report.damage.push(Damage { segment, offset: 0, what, loss: Loss::Segment });
        self.note_hole(true);
    }

    /// Notes that the newest segment has lost its end, with frames in it unless it `was_blank`.
    pub(crate) fn miss_end(&mut self, segment: u64, was_blank: bool) {
        let loss = if was_blank { Loss::Nothing } else { Loss::Frames(1) };
        self.report.damage.push(Damage { segment, offset: self.at as u64, what: "file cut short", loss });
        if !was_blank {
            self.note_hole(true);
        }
    }

    /// Reads a segment.
    pub(crate) fn segment(&mut self, window: &mut Window, header: &SegmentHeader, until: Until) {
        self.report.segments += 1;
        self.without_table.insert(header.segment);
        self.oldest = self.oldest.max(header.oldest);
        (self.next, self.at, self.previous) = (header.first_frame, FRAMES_START, header.previous_checksum);
        if let Until::Proven(durable) = until {
            self.proven = durable;
            if durable < self.next {
                (self.proven_end, self.proven_checksum) = (self.at, self.previous);
            }
        }
        let fault = loop {
            if until == Until::Frame(self.next) {
                return;
            }
            match scan::whole_frame(window, self.at, header, self.next, self.previous, &mut self.stride) {
                Ok(copy) => {
                    let at = copy.head.offset;
                    self.apply(&copy, at, &[], (header, until));
                }
                Err(fault) => break fault,
            }
        };
        self.replay_damaged(window, header, until, fault);
    }

    /// The slow path, from the first frame that is not intact.
    fn replay_damaged(
        &mut self,
        window: &mut Window,
        header: &SegmentHeader,
        mut until: Until,
        mut fault: Fault,
    ) {
        let found = scan::look_for_frames(window, self.at, header);
        // No more frames than blocks, whatever numbers a file may claim.
        let most = self.next + bytes::length(header.length).div_ceil(BLOCK) as u64;
        let mut durable = match until {
            Until::Frame(end) => end - 1,
            Until::LastFound => found.last_key_value().map_or(0, |(&last, _)| last),
            Until::Proven(durable) => durable,
        };
        loop {
            if until == Until::Frame(self.next) || (until == Until::LastFound && self.next > durable) {
                return;
            }
            let proven = self.next <= durable;
            // Require increasing offsets, because `Survey::to_be_copied` finds unproven frames by position.
            let belongs =
                |found: &&Found| found.head.offset >= self.at && scan::follows(&found.head, self.previous);
            let frame = found.get(&self.next).filter(belongs);
            match frame {
                Some(frame) => {
                    let contents = window.at(frame.head.payload_offset(), frame.head.payload_bytes);
                    let damaged = scan::damaged_entries(&frame.copy(), contents, &mut self.stride);
                    if !proven && !damaged.is_empty() && !mutant("wal-torn-tail-accepted") {
                        // A misdirected write over this frame may be the frame that proves it durable.
                        let hidden = scan::proof_inside(window, frame, header);
                        if hidden < self.next {
                            return self.torn(window, header, &found, damaged[0].fault);
                        }
                        (durable, self.proven, until) = (hidden, hidden, Until::Proven(hidden));
                        continue;
                    }
                    if proven {
                        self.note_damage(header.segment, frame, &damaged, fault);
                    }
                    self.apply(&frame.copy(), frame.at, &damaged, (header, until));
                }
                None if proven && self.next < most && !mutant("wal-middle-damage-cut") => {
                    let next = found.range(self.next..).find(|(_, frame)| frame.head.offset >= self.at);
                    self.skip(next.map(|(&next, frame)| (next, frame)), header, (durable, until), fault);
                }
                None => return self.torn(window, header, &found, fault),
            }
            fault = Fault { offset: self.at, what: "magic of frame" };
        }
    }

    /// Skips unreadable frames, up to the next readable or the last durable one.
    fn skip(
        &mut self,
        to: Option<(u64, &Found)>,
        header: &SegmentHeader,
        (durable, until): (u64, Until),
        fault: Fault,
    ) {
        let next = to.map_or(durable + 1, |(next, _)| next.min(durable + 1)).max(self.next + 1);
        let one_block =
            to.is_some_and(|(next, frame)| next == self.next + 1 && frame.head.offset == self.at + BLOCK);
        let loss = Loss::Frames(next - self.next);
        let damage = Damage { segment: header.segment, offset: fault.offset as u64, what: fault.what, loss };
        self.report.damage.push(damage);
        // A frame that changes a term or a vote has two blocks.
        self.note_hole(!one_block);
        self.at = to.map_or(self.at, |(_, frame)| frame.head.offset);
        (self.next, self.previous) = (next, 0);
        if until == Until::Proven(next - 1) {
            (self.proven_end, self.proven_checksum) = (self.at, 0);
        }
    }

    /// Ends the log here, recording a torn tail if there is one.
    fn torn(
        &mut self,
        window: &mut Window,
        header: &SegmentHeader,
        found: &BTreeMap<u64, Found>,
        fault: Fault,
    ) {
        let belongs = |frame: &&Found| {
            let follows = frame.head.sequence > self.next || scan::follows(&frame.head, self.previous);
            frame.head.offset >= self.at && follows
        };
        let behind: Vec<&Found> = found.range(self.next..).map(|(_, frame)| frame).filter(belongs).collect();
        if behind.is_empty() && scan::is_blank(window, self.at) {
            return;
        }
        let mut entries = Vec::new();
        for run in behind.iter().flat_map(|frame| Runs::of(&frame.directory)).flatten() {
            match run.op {
                RunOp::Entries { first, term, items, .. } => {
                    let faulty = Faulty { first, count: items.count() as u64, term: Some(term) };
                    entries.push((run.group, faulty));
                }
                RunOp::HardState { term, .. } if !destroy(&behind, run.group) => {
                    let known = self.groups.by_id.get(&run.group).map_or(0, |group| group.term);
                    if term >= known {
                        self.has_torn_votes = true;
                        self.apply_run(
                            &run,
                            FrameLocation { segment: header.segment, directory: 0, payload: 0 },
                        );
                    }
                }
                _ => {}
            }
        }
        let (segment, offset) = (header.segment, self.at as u64);
        self.report.torn = Some(Torn { segment, offset, what: fault.what, entries });
    }

    fn note_damage(&mut self, segment: u64, frame: &Found, damaged: &[DamagedEntry], fault: Fault) {
        for entry in damaged {
            let loss = Loss::Entry { group: entry.group, index: entry.index };
            let (offset, what) = (entry.fault.offset as u64, entry.fault.what);
            self.report.damage.push(Damage { segment, offset, what, loss });
        }
        if !frame.has_head() {
            let offset = frame.head.offset as u64;
            let what = if fault.offset == frame.head.offset { fault.what } else { "magic of frame" };
            self.report.damage.push(Damage { segment, offset, what, loss: Loss::Nothing });
        }
    }

    /// Applies a frame from the copy at `at`. Its corrupt entries become faulty slots.
    fn apply(
        &mut self,
        copy: &Copy<'_>,
        at: usize,
        damaged: &[DamagedEntry],
        (header, until): (&SegmentHeader, Until),
    ) {
        let head = &copy.head;
        let frame_location = FrameLocation {
            segment: head.segment,
            directory: at + HEAD_BYTES,
            payload: head.payload_offset(),
        };
        let is_table = head.sequence == header.first_frame;
        if is_table {
            self.keep_only_listed(copy);
        }
        for run in Runs::of(copy.directory).flatten() {
            self.apply_run(&run, frame_location);
        }
        if is_table {
            self.hole = None;
            self.without_table.remove(&header.segment);
        }
        for entry in damaged {
            if let Some(group) = self.groups.by_id.get_mut(&entry.group)
                && group.term_at(entry.index) == entry.term
            {
                group.damage(entry.index, entry.term, &mut self.groups.usage);
            }
        }
        self.report.frames += 1;
        self.report.bytes += head.bytes as u64;
        (self.next, self.at) = (head.sequence + 1, head.offset + head.bytes);
        self.previous = copy.checksum;
        self.oldest = self.oldest.max(head.oldest);
        if until == Until::Proven(head.sequence) {
            (self.proven_end, self.proven_checksum) = (self.at, self.previous);
        }
    }

    fn apply_run(&mut self, run: &Run<'_>, frame_location: FrameLocation) {
        // A group first seen after a hole may have been created in it.
        if let Some(may_vote) = self.hole
            && !matches!(run.op, RunOp::Destroy | RunOp::Ignored)
            && !self.groups.by_id.contains_key(&run.group)
        {
            self.groups.by_id.entry(run.group).or_default().note_hole(may_vote);
        }
        self.groups.apply(run, frame_location);
    }

    /// Drops the groups that a table omits. They were destroyed in a hole or in an unproven frame.
    fn keep_only_listed(&mut self, table: &Copy<'_>) {
        let listed: BTreeSet<u64> = Runs::of(table.directory).flatten().map(|run| run.group).collect();
        let Groups { by_id, usage, .. } = &mut self.groups;
        let old = std::mem::take(by_id);
        let (kept, gone): (BTreeMap<_, _>, BTreeMap<_, _>) =
            old.into_iter().partition(|(id, _)| listed.contains(id));
        gone.into_values().for_each(|mut group| group.forget_entries(usage));
        *by_id = kept;
    }

    fn note_hole(&mut self, may_vote: bool) {
        self.hole = Some(may_vote || self.hole.unwrap_or(false));
        for group in self.groups.by_id.values_mut() {
            group.note_hole(may_vote);
        }
    }

    /// Completes the report after the last segment.
    pub(crate) fn finish(&mut self) {
        // A one-block frame cannot introduce a group with a term or vote.
        self.report.groups_may_be_missing = self.may_lack_votes();
    }

    /// Whether a term or a vote may be missing since the last table.
    pub(crate) fn may_lack_votes(&self) -> bool {
        self.hole == Some(true)
    }
}

/// Whether one of the frames destroys the group, which voids its votes in them.
fn destroy(frames: &[&Found], group: u64) -> bool {
    let mut runs = frames.iter().flat_map(|frame| Runs::of(&frame.directory)).flatten();
    runs.any(|run| run.group == group && run.op == RunOp::Destroy)
}
