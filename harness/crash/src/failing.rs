//! Chooses the calls that are made to fail, and fails one of them in a new recording.
//!
//! Writes to one file come from different code if their sizes differ: a large value bypasses a buffer, and its error is
//! handled elsewhere. Within a class of calls, each order of magnitude of the size therefore gets equally many turns.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use ordeal_lab::disk::call::Change;
use ordeal_lab::disk::{Disk, Failure};
use rand::seq::SliceRandom;
use rand_pcg::Pcg64Mcg;

use super::Fault;
use super::journal::{Entry, Event, JournalWriter};
use super::names::Names;

/// The most calls of one class that are made to fail.
const FAILURES_MAX: usize = 64;

/// A class of calls that a fault can hit.
pub(super) struct FailingClass {
    pub(super) name: String,
    /// The calls that are left, and how each fails.
    pub(super) pending: VecDeque<(Position, Failure)>,
}

/// The call of a class that comes after `skipped` others of its magnitude.
#[derive(Clone, Copy)]
pub(super) struct Position {
    magnitude: u32,
    skipped: usize,
}

/// The call that fails.
pub(super) struct FailingCall {
    pub(super) fault: Fault,
    pub(super) class: String,
    pub(super) position: Position,
    pub(super) failure: Failure,
    pub(super) names: Arc<Names>,
}

/// Lists the classes of the calls that a fault can hit. The commonest come first, since acknowledgements wait for them.
pub(super) fn classes(
    entries: &[Entry],
    fault: Fault,
    is_allowed: impl Fn(usize) -> bool,
    is_server: bool,
    rng: &mut Pcg64Mcg,
) -> VecDeque<FailingClass> {
    let mut classes = BTreeMap::<String, BTreeMap<u32, Vec<usize>>>::new();
    for (point, entry) in entries.iter().enumerate() {
        if let Event::Call(call, range) = &entry.event
            && fault.can_hit(call.kind)
            && !entry.is_mapped()
        {
            let magnitude = magnitude(range.map_or(0, |(_, length)| length));
            classes.entry(entry.event.class()).or_default().entry(magnitude).or_default().push(point);
        }
    }
    let mut classes = Vec::from_iter(classes);
    classes.sort_by_key(|(_, sizes)| Reverse(sizes.values().map(Vec::len).sum::<usize>()));
    let draw = |(name, sizes): (String, BTreeMap<u32, Vec<usize>>)| {
        let mut calls = Vec::new();
        for (&magnitude, points) in &sizes {
            let mut allowed = Vec::from_iter((0..points.len()).filter(|at| is_allowed(points[*at])));
            // Another life of a server may make fewer calls.
            if is_server {
                allowed.truncate(allowed.len().div_ceil(2));
            }
            allowed.shuffle(rng);
            calls.extend((0..).zip(allowed).map(|(turn, skipped)| (turn, Position { magnitude, skipped })));
        }
        calls.sort_by_key(|(turn, position): &(usize, Position)| {
            (*turn, Reverse(sizes[&position.magnitude].len()))
        });
        let mut pending = VecDeque::new();
        for (_, position) in calls.into_iter().take(FAILURES_MAX) {
            let point = sizes[&position.magnitude][position.skipped];
            if fault == Fault::Full && entries[point].event.spans_blocks() {
                pending.push_back((position, Failure::NearlyFull));
            }
            pending.push_back((position, if fault == Fault::Full { Failure::Full } else { Failure::Io }));
        }
        (!pending.is_empty()).then_some(FailingClass { name, pending })
    };
    classes.into_iter().filter_map(draw).collect()
}

impl FailingCall {
    pub(super) fn arm(self, disk: &Disk, journal: &JournalWriter) {
        let (journal, mut skipped) = (journal.clone(), self.position.skipped);
        disk.fail_once(Box::new(move |change, call| {
            let length = if let Change::Write { bytes, .. } = change { bytes.len() } else { 0 };
            let is_alike = self.fault.can_hit(call.kind)
                && !matches!(change, Change::Write { is_mapped: true, .. })
                && magnitude(length) == self.position.magnitude
                && format!("{} {}", call.kind, self.names.mask(&call.path.raw)) == self.class;
            if is_alike && skipped == 0 {
                journal.append_failure(change, call, self.failure);
                return Some(self.failure);
            }
            skipped -= usize::from(is_alike);
            None
        }));
    }
}

/// Groups lengths by powers of eight. All under 512 bytes are alike, since a timestamp or a counter varies them.
fn magnitude(length: usize) -> u32 {
    (length / 64).max(1).ilog2() / 3
}
