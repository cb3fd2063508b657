//! The index of all groups, updated run by run.

use std::collections::BTreeMap;

use crate::batch::Batch;
use crate::bytes::word;
use crate::group::{Group, Location, Piece};
use crate::runs::{ITEM_BYTES, RUN_BYTES, Run, RunOp, Runs};
use crate::usage::Usage;

/// Groups by id, and their use of segments.
#[derive(Debug, Clone, Default)]
pub(crate) struct Groups {
    pub(crate) by_id: BTreeMap<u64, Group>,
    pub(crate) usage: Usage,
    /// Scratch space, empty between batches.
    patches: Vec<(usize, Patch)>,
}

/// The location of the frame being applied.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FrameLocation {
    pub(crate) segment: u64,
    /// Offset of the directory, and of the contents, in the segment.
    pub(crate) directory: usize,
    pub(crate) payload: usize,
}

impl Groups {
    /// Applies a run of a frame.
    pub(crate) fn apply(&mut self, run: &Run<'_>, frame_location: FrameLocation) {
        let usage = &mut self.usage;
        match run.op {
            RunOp::Destroy => {
                if let Some(mut group) = self.by_id.remove(&run.group) {
                    group.forget_entries(usage);
                }
                return;
            }
            RunOp::Ignored => return,
            _ => {}
        }
        let group = self.by_id.entry(run.group).or_default();
        match run.op {
            RunOp::Entries { first, term, before, items, repair } => {
                let location = Location {
                    segment: frame_location.segment,
                    items: word(frame_location.directory + run.at + RUN_BYTES),
                    contents: word(frame_location.payload + run.payload_at),
                    skip: 0,
                    bytes: word(items.count() * ITEM_BYTES + run.payload_bytes),
                };
                let piece = Piece { first, count: items.count() as u64, term, location: Some(location) };
                if repair { group.repair(piece, usage) } else { group.append(piece, before, usage) }
            }
            RunOp::HardState { term, vote } => {
                (group.term, group.vote, group.uncertainty.vote) = (term, vote, false);
            }
            RunOp::Truncate { from, before } => group.truncate(from, before, usage),
            RunOp::Snapshot { index, term, ends_log } => group.note_snapshot(index, term, ends_log, usage),
            RunOp::Compact { first } => group.compact(first, usage),
            RunOp::State(state) => group.reconcile(state, usage),
            RunOp::Destroy | RunOp::Ignored => {}
        }
    }

    /// Applies a batch that will be written at `frame_location`, and fills in the fields that only the log
    /// knows.
    ///
    /// # Panics
    /// If entries leave a gap or precede the log's first index.
    pub(crate) fn apply_batch(&mut self, batch: &mut Batch, frame_location: FrameLocation) {
        let mut patches = std::mem::take(&mut self.patches);
        for run in Runs::of(&batch.directory) {
            let mut run = run.expect("a batch is made of whole runs");
            let group = self.by_id.get(&run.group);
            let term_before =
                |index: u64| group.map_or(u64::from(index != 1) * u64::MAX, |group| group.term_at(index - 1));
            match &mut run.op {
                RunOp::Entries { first, before, repair: false, .. } => {
                    let (lowest, next) = group.map_or((1, 1), |group| (group.first(), group.next()));
                    assert!(
                        (lowest..=next).contains(first),
                        "entry {first} of group {} is outside its log, {lowest}..{next}",
                        run.group
                    );
                    *before = term_before(*first);
                    patches.push((run.at, Patch::Before(*before)));
                }
                RunOp::Truncate { from, before } if *from > 0 => {
                    *before = term_before(*from);
                    patches.push((run.at, Patch::Before(*before)));
                }
                RunOp::Snapshot { index, term, ends_log }
                    if Batch::is_undecided(&batch.directory, run.at) =>
                {
                    *ends_log = !group.is_some_and(|group| group.holds(*index, *term));
                    patches.push((run.at, Patch::EndsLog(*ends_log)));
                }
                _ => {}
            }
            self.apply(&run, frame_location);
        }
        for (at, patch) in patches.drain(..) {
            match patch {
                Patch::Before(before) => batch.set_before(at, before),
                Patch::EndsLog(ends_log) => batch.set_ends_log(at, ends_log),
            }
        }
        self.patches = patches;
    }

    /// Whether a batch changes the term or the vote of any group.
    pub(crate) fn changes_hard_state(&self, batch: &Batch) -> bool {
        batch.hard_states.iter().any(|&(id, term, vote)| {
            self.by_id.get(&id).is_none_or(|group| (group.term, group.vote) != (term, vote))
        })
    }

    /// The pieces whose location matches, with their groups.
    pub(crate) fn pieces_where(&self, chosen: impl Fn(&Location) -> bool) -> Vec<(u64, Piece)> {
        let all = self.by_id.iter().flat_map(|(&id, group)| group.pieces().map(move |piece| (id, *piece)));
        all.filter(|(_, piece)| piece.location.as_ref().is_some_and(&chosen)).collect()
    }

    /// The state of all groups, for the first frame of a segment.
    pub(crate) fn table(&self) -> Batch {
        let mut batch = Batch::new();
        for (&id, group) in &self.by_id {
            batch.state(id, group);
        }
        batch
    }
}

#[derive(Debug, Clone)]
enum Patch {
    Before(u64),
    EndsLog(bool),
}
