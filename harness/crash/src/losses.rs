//! Traces the pieces that a power loss has taken back to the calls that had made them.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use ordeal_lab::disk::call::CallKind;
use ordeal_lab::disk::image::Image;
use ordeal_lab::disk::{DiskModel, Piece, Torn};

use super::journal::Event;
use super::record::Recording;
use super::runner::Runner;

/// A recording as it is under one disk model.
#[derive(Clone, Copy)]
pub(super) struct Disks<'a> {
    pub(super) recording: &'a Recording,
    pub(super) runner: &'a Runner<'a>,
    pub(super) model: DiskModel,
}

impl Disks<'_> {
    /// Returns the disk at a point.
    pub(super) fn at(&self, point: usize) -> anyhow::Result<Image> {
        let image = self.recording.journal.image(point)?;
        if image.model() == self.model {
            return Ok(image);
        }
        self.recording
            .image_under(self.model, point, self.runner)?
            .context("the recording has another disk model")
    }

    /// Returns the positions of the calls before `point` that have made these pieces. A piece from before a restart
    /// has none.
    pub(super) fn calls_of(
        &self,
        pieces: &BTreeSet<Piece>,
        torn: Torn,
        point: usize,
    ) -> anyhow::Result<BTreeSet<usize>> {
        let mut calls = self.calls_of_records(pieces, point)?;
        let mut files = BTreeSet::from_iter(pieces.iter().filter_map(|piece| piece.ino()));
        for (at, entry) in self.recording.journal.entries()[..point].iter().enumerate().rev() {
            if entry.event.is(CallKind::Sync) {
                files.retain(|ino| !entry.syncs(*ino));
            }
            let (Some(ino), Event::Call(call, range)) = (entry.ino, &entry.event) else { continue };
            let has = |piece| pieces.contains(&piece);
            let is_lost = match (call.kind, *range) {
                (_, Some((offset, length))) => {
                    // A new block is one piece, even where others tear into sectors.
                    let starts = [Torn::Block, torn].map(|unit| offset - offset % unit.bytes());
                    let data = |offset| Piece::Data { ino, offset };
                    has(data(starts[0]))
                        || pieces.range(data(starts[1])..data(offset + length)).next().is_some()
                        || (has(Piece::Size { ino })
                            && pieces.range(data(0)..data(usize::MAX)).next().is_none())
                }
                (CallKind::Truncate | CallKind::Allocate, _) => {
                    has(Piece::Truncation { ino }) || has(Piece::Size { ino })
                }
                _ => has(Piece::Attributes { ino }),
            };
            if is_lost && files.contains(&ino) {
                calls.insert(at);
            }
        }
        Ok(calls)
    }

    fn calls_of_records(&self, pieces: &BTreeSet<Piece>, point: usize) -> anyhow::Result<BTreeSet<usize>> {
        let mut calls = BTreeSet::new();
        let Some(&Piece::Record { stamp: oldest }) = pieces.first() else { return Ok(calls) };
        // A later record has a higher stamp, and a commit raises the next stamp by less than a record does.
        let made = first_that(0, point, |at| Ok(self.at(at)?.next_stamp() > oldest + 1))?;
        let from = made.saturating_sub(1);
        let mut image = self.at(from)?;
        let mut left = pieces.iter().filter(|piece| piece.ino().is_none()).count();
        for at in from..point {
            let record = Piece::Record { stamp: image.next_stamp() };
            image = self.recording.journal.replay(image, at, at + 1)?;
            if pieces.contains(&record) && (Piece::Record { stamp: image.next_stamp() }) > record {
                calls.insert(at);
                left -= 1;
            }
            if left == 0 {
                break;
            }
        }
        Ok(calls)
    }
}

/// Returns the files that the recording has written and left, but never synced.
pub(super) fn never_synced(recording: &Recording) -> anyhow::Result<Vec<String>> {
    let journal = &recording.journal;
    // Whether each file has been synced since its first write.
    let mut files = BTreeMap::<u64, bool>::new();
    for entry in journal.entries() {
        match entry.ino {
            Some(ino) if entry.event.is(CallKind::Write) => _ = files.entry(ino).or_default(),
            Some(ino) => _ = files.entry(ino).and_modify(|is_synced| *is_synced |= entry.syncs(ino)),
            None if entry.event.is(CallKind::Sync) => {
                for (ino, is_synced) in &mut files {
                    *is_synced |= entry.syncs(*ino);
                }
            }
            None => {}
        }
    }
    let left = journal.image(journal.entries().len())?.files();
    Ok(left.into_iter().filter(|file| files.get(&file.ino) == Some(&false)).map(|file| file.path).collect())
}

/// Bisects a range for the first number with a property. `last` is known to have it.
pub(super) fn first_that(
    mut first: usize,
    mut last: usize,
    mut holds: impl FnMut(usize) -> anyhow::Result<bool>,
) -> anyhow::Result<usize> {
    while first < last {
        let middle = first.midpoint(last);
        if holds(middle)? { last = middle } else { first = middle + 1 }
    }
    Ok(last)
}
