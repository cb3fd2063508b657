//! Finds the sync that a failure lacks. It takes three steps, each of which checks further states:
//!
//! 1. Shrink the state to the fewest unsynced changes whose loss still fails.
//! 2. Find the first moment at which losing them fails. It follows the call or the acknowledgement that relied on them.
//! 3. Insert their syncs just before that moment, and crash there again.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use ordeal_lab::disk::call::CallKind;
use ordeal_lab::disk::image::Image;
use ordeal_lab::disk::{Piece, Time, Torn};
use ordeal_output::problem::ProblemKind;
use ordeal_output::secrets;
use serde::{Deserialize, Serialize};

use super::advice::{Deadline, Wording};
use super::crash::Crash;
use super::losses::{Disks, first_that};
use crate::restart::survivors::Survivors;

/// The most times that further syncs are added to a fix.
const ROUNDS_MAX: usize = 4;
/// The most points that are passed over because they fail without any loss.
const SKIPPED_POINTS_MAX: usize = 8;

/// Why a state has failed, and what would prevent that.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct RootCause {
    pub(super) text: String,
    pub(super) fix: String,
    /// The paths to sync. That of a directory ends with a slash.
    pub(super) syncs: Vec<String>,
    /// Whether the crash passes with those syncs.
    pub(super) confirmed: bool,
    /// The numbers of the first call that was lost, and of the last one before the syncs were due.
    pub(super) call: Option<usize>,
    pub(super) due_after_call: usize,
    #[serde(skip)]
    pub(super) key: CauseKey,
}

/// The error with which a check ends an investigation.
#[derive(Debug, thiserror::Error)]
#[error("the search for a cause took too long")]
pub(super) struct OutOfTime;

/// The classes of the calls that were lost. Failures with the same ones have the same cause.
pub(super) type CauseKey = BTreeSet<String>;

/// A state that has lost as little as it can.
pub(super) struct Shrunk {
    pub(super) crash: Crash,
    pub(super) key: CauseKey,
    changes: Vec<LostChange>,
}

/// One change of metadata, or the contents of one file.
struct LostChange {
    pieces: BTreeSet<Piece>,
    /// The positions of its calls.
    calls: BTreeSet<usize>,
}

/// Returns how a state fails, if it does.
type Check<'a> = &'a dyn Fn(Crash) -> anyhow::Result<Option<ProblemKind>>;

/// Checks the states of one recording, each only once.
pub(super) struct Investigation<'a> {
    disks: Disks<'a>,
    check: Check<'a>,
    /// The kind of the failure that is investigated.
    kind: ProblemKind,
    /// The result of each image, by its digest and the number of acknowledgements.
    known: HashMap<(u64, usize), Option<ProblemKind>>,
}

impl<'a> Investigation<'a> {
    pub(super) fn new(disks: Disks<'a>, failed: &Crash, kind: ProblemKind, check: Check<'a>) -> Self {
        let mut investigation = Investigation { disks, check, kind, known: HashMap::new() };
        investigation.known.insert(investigation.identity(failed), Some(kind));
        investigation
    }

    /// Step 1. There is no result if the state fails although nothing is lost.
    pub(super) fn shrink(&mut self, crash: &Crash) -> anyhow::Result<Option<Shrunk>> {
        let Some((before, survivors)) = &crash.origin else { return Ok(None) };
        let (recording, torn) = (self.disks.recording, survivors.torn());
        let mut changes = Vec::new();
        let mut key = CauseKey::new();
        for pieces in self.needed_changes(crash)? {
            let calls = self.disks.calls_of(&pieces, torn, crash.point)?;
            key.insert(match (calls.last(), pieces.first().and_then(|piece| piece.ino())) {
                (Some(&at), _) => recording.journal.entries()[at].event.class(),
                (None, Some(ino)) => format!("write {}", recording.names.mask(before.namer().path(ino))),
                (None, None) => "a change before the restart".to_owned(),
            });
            changes.push(LostChange { pieces, calls });
        }
        if changes.is_empty() {
            return Ok(None);
        }
        let survivors = without(changes.iter().map(|change| &change.pieces), torn);
        let shrunk =
            Crash { class: crash.class.clone(), ..Crash::new(recording, crash.point, before, &survivors) };
        Ok(Some(Shrunk { crash: shrunk, key, changes }))
    }

    /// Steps 2 and 3. If the time ends, the result says less. There is none if the loss only undoes the last call,
    /// since no sync can prevent that state.
    pub(super) fn explain(
        &mut self,
        shrunk: &Shrunk,
        wording: &Wording<'_>,
    ) -> anyhow::Result<Option<RootCause>> {
        let earliest = in_time(self.earliest(shrunk))?.flatten();
        let (crash, deadline) = earliest.unwrap_or_else(|| (shrunk.crash.clone(), Deadline::Crash));
        let (disk, survivors) = crash.origin.as_ref().expect("a power loss has an origin");
        let mut lost = Vec::new();
        let mut calls = BTreeSet::new();
        let is_made = |change: &&LostChange| change.calls.first().is_none_or(|at| *at < crash.point);
        let changes = Vec::from_iter(shrunk.changes.iter().filter(is_made));
        for change in &changes {
            let own = Vec::from_iter(change.calls.range(..crash.point).copied());
            let piece = *change.pieces.first().expect("a change has a piece");
            lost.push(wording.unsynced(&own, piece, &disk.namer(), survivors.torn()));
            calls.extend(own);
        }
        let mut cause = RootCause {
            text: wording.missing_sync(&lost, deadline),
            fix: String::new(),
            syncs: Vec::new(),
            confirmed: false,
            call: calls.first().map(|at| at + 1),
            due_after_call: crash.point,
            key: shrunk.key.clone(),
        };
        if let Deadline::Call(at) = deadline {
            // No sync can come between the parts of one call.
            if calls.contains(&at) {
                (cause.text, cause.fix) = wording.torn(at);
                let is_write = self.disks.recording.journal.entries()[at].event.is(CallKind::Write);
                return Ok(is_write.then_some(cause));
            }
            cause.due_after_call = at;
        }
        let pieces = changes.iter().filter_map(|change| change.pieces.first().copied());
        in_time(self.add_syncs(&mut cause, &crash, pieces.collect()))?;
        cause.fix = wording.fix(&cause.syncs, cause.confirmed);
        Ok(Some(cause))
    }

    /// Returns a smallest set of changes whose loss fails, or none.
    fn needed_changes(&mut self, crash: &Crash) -> anyhow::Result<Vec<BTreeSet<Piece>>> {
        let Some((before, survivors)) = &crash.origin else { return Ok(Vec::new()) };
        let (recording, torn) = (self.disks.recording, survivors.torn());
        let mut fails = |changes: &[BTreeSet<Piece>]| {
            let state = Crash::new(recording, crash.point, before, &without(changes, torn));
            self.fails(Crash { time_ns: crash.time_ns, ..state })
        };
        let all = changes_of(&survivors.all_lost(before));
        if matches!(survivors, Survivors::PartOfSector { .. }) || !fails(&all)? {
            return Ok(Vec::new());
        }
        let mut needed = minimize(all, &mut fails)?;
        // Where only a part of a file's data is lost, the order of its writes matters, so the exact part does too.
        let unsynced = before.unsynced(torn);
        for at in 0..needed.len() {
            let ino = needed[at].first().and_then(|piece| piece.ino());
            let is_data = |piece: &&Piece| matches!(piece, Piece::Data { .. }) && piece.ino() == ino;
            if unsynced.iter().filter(is_data).any(|piece| !needed[at].contains(piece)) {
                let parts =
                    Vec::from_iter(std::mem::take(&mut needed[at]).into_iter().map(|piece| [piece].into()));
                let parts = minimize(parts, |parts| fails(&[&needed[..], parts].concat()))?;
                needed[at] = parts.into_iter().flatten().collect();
            }
        }
        needed.retain(|pieces| !pieces.is_empty());
        Ok(needed)
    }

    /// Returns the first crash at which the same loss fails, and what has just happened then.
    fn earliest(&mut self, shrunk: &Shrunk) -> anyhow::Result<Option<(Crash, Deadline)>> {
        let disks = self.disks;
        let (_, survivors) = shrunk.crash.origin.as_ref().expect("a power loss has an origin");
        let crash_at = |point| anyhow::Ok(Crash::new(disks.recording, point, &disks.at(point)?, survivors));
        let made =
            shrunk.changes.iter().filter_map(|change| change.calls.first()).min().map_or(0, |at| at + 1);
        let first = first_that(made, shrunk.crash.point, |point| self.fails(crash_at(point)?))?;
        for point in (first..=shrunk.crash.point).take(SKIPPED_POINTS_MAX) {
            let crash = crash_at(point)?;
            // Another bug may make a point fail whatever survives.
            let intact = Crash::new(disks.recording, point, &disks.at(point)?, &Survivors::WrittenBack);
            if !self.fails(crash.clone())? || self.fails(intact)? {
                continue;
            }
            let Some(call) = point.checked_sub(1) else { return Ok(None) };
            let early = Crash { time_ns: disks.recording.journal.entries()[call].time_ns, ..crash.clone() };
            if self.fails(early.clone())? {
                return Ok(Some((early, Deadline::Call(call))));
            }
            let time_ns = crash.time_ns;
            return Ok(Some((crash, Deadline::Acknowledgement { time_ns })));
        }
        Ok(None)
    }

    /// Syncs the pieces where that is due, and then whatever else a crash at the same moment must not lose.
    fn add_syncs(
        &mut self,
        cause: &mut RootCause,
        crash: &Crash,
        mut pieces: Vec<Piece>,
    ) -> anyhow::Result<()> {
        let mut disk = self.disks.at(cause.due_after_call)?;
        for _ in 0..ROUNDS_MAX {
            let count = cause.syncs.len();
            for (ino, sync) in Vec::from_iter(pieces.iter().filter_map(|piece| disk.sync_for(*piece))) {
                let path = secrets::mask(disk.namer().path(ino)).into_owned();
                cause.syncs.extend((!cause.syncs.contains(&path)).then_some(path));
                disk = disk.apply([(sync, Some(Time::now()))]);
            }
            if cause.syncs.len() == count {
                break;
            }
            let fixed =
                self.disks.recording.journal.replay(disk.clone(), cause.due_after_call, crash.point)?;
            let Some(failed) = self.failing_state(&fixed, crash)? else {
                cause.confirmed = true;
                break;
            };
            pieces =
                self.needed_changes(&failed)?.iter().filter_map(|pieces| pieces.first().copied()).collect();
        }
        Ok(())
    }

    /// Tries the extreme power losses of a disk, at the moment of another crash.
    fn failing_state(&mut self, disk: &Image, moment: &Crash) -> anyhow::Result<Option<Crash>> {
        for survivors in [Survivors::Nothing, Survivors::Metadata] {
            let crash = Crash::new(self.disks.recording, moment.point, disk, &survivors);
            let crash = Crash { time_ns: moment.time_ns, ..crash };
            if self.result(crash.clone())?.is_some() {
                return Ok(Some(crash));
            }
        }
        Ok(None)
    }

    /// Returns whether a state fails in the way that is investigated.
    fn fails(&mut self, crash: Crash) -> anyhow::Result<bool> {
        Ok(self.result(crash)? == Some(self.kind))
    }

    fn result(&mut self, crash: Crash) -> anyhow::Result<Option<ProblemKind>> {
        let identity = self.identity(&crash);
        if let Some(&result) = self.known.get(&identity) {
            return Ok(result);
        }
        let result = (self.check)(crash)?;
        self.known.insert(identity, result);
        Ok(result)
    }

    fn identity(&self, crash: &Crash) -> (u64, usize) {
        (crash.image.digest(), self.disks.recording.history.acknowledged(crash.time_ns))
    }
}

/// Turns the end of the time into `None`.
pub(super) fn in_time<T>(result: anyhow::Result<T>) -> anyhow::Result<Option<T>> {
    match result {
        Err(error) if error.is::<OutOfTime>() => Ok(None),
        result => result.map(Some),
    }
}

fn without<'a>(changes: impl IntoIterator<Item = &'a BTreeSet<Piece>>, torn: Torn) -> Survivors {
    Survivors::Without(changes.into_iter().flatten().copied().collect(), torn)
}

/// Groups pieces into changes: the contents of each file, and then the records, the latest first. On ext4 a record
/// takes all later ones along, so the latest that fails is the smallest loss.
fn changes_of(pieces: &BTreeSet<Piece>) -> Vec<BTreeSet<Piece>> {
    let mut files = BTreeMap::<u64, BTreeSet<Piece>>::new();
    let mut others = Vec::new();
    for &piece in pieces.iter().rev() {
        match piece.ino().filter(|_| !matches!(piece, Piece::Attributes { .. })) {
            Some(ino) => _ = files.entry(ino).or_default().insert(piece),
            None => others.push(BTreeSet::from([piece])),
        }
    }
    files.into_values().chain(others).collect()
}

/// Returns a subset that fails, given that the whole does. It prefers early items, and bisects for each one that it
/// needs, as in QuickXplain (Junker, AAAI 2004).
fn minimize<T: Clone>(
    mut rest: Vec<T>,
    mut fails: impl FnMut(&[T]) -> anyhow::Result<bool>,
) -> anyhow::Result<Vec<T>> {
    let mut needed = Vec::new();
    while !rest.is_empty() && !fails(&needed)? {
        let count = first_that(1, rest.len(), |count| fails(&[&needed[..], &rest[..count]].concat()))?;
        rest.truncate(count);
        needed.extend(rest.pop());
    }
    Ok(needed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shrinking_finds_the_needed_items_in_few_checks() {
        for expected in [vec![], vec![0], vec![999], vec![700, 3]] {
            let mut checks = 0;
            let fails = |lost: &[u32]| {
                checks += 1;
                Ok(expected.iter().all(|item| lost.contains(item)))
            };
            assert_eq!(minimize((0..1_000).collect(), fails).unwrap(), expected);
            assert!(checks <= 1 + 11 * expected.len(), "{checks}");
        }
    }
}
