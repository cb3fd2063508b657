//! The order in which crash points are tried: one state of each class in turn, the rarest class first.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use rand::seq::SliceRandom;
use rand_pcg::Pcg64Mcg;

use super::history::History;
use super::journal::{Event, Journal};

/// The points between the same two kinds of calls.
pub(super) struct Class {
    pub(super) name: String,
    /// The points that have states left, the next one first.
    pub(super) pending: VecDeque<Point>,
}

/// A point, and the progress through its states.
pub(super) struct Point {
    pub(super) at: usize,
    /// The position of its first state. It differs among the points of a class, so that each kind of state comes
    /// up early.
    pub(super) first_state: usize,
    pub(super) states_tried: usize,
}

/// Groups all points of a journal. Of equally rare classes, the one with the most to lose comes first.
pub(super) fn classes(journal: &Journal, history: &History, rng: &mut Pcg64Mcg) -> Vec<Class> {
    let mut classes: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    (0..=journal.entries().len())
        .for_each(|point| classes.entry(journal.class(point)).or_default().push(point));
    let mut classes = Vec::from_iter(classes);
    classes.sort_by_key(|(_, points)| {
        let last = points[points.len() - 1];
        (points.len(), Reverse(history.acknowledged(journal.time_ns(last))), last)
    });
    let class = |(name, points)| {
        let point = |(first_state, at)| Point { at, first_state, states_tried: 0 };
        let pending = varied(points, journal, rng).into_iter().enumerate().map(point).collect();
        Class { name, pending }
    };
    classes.into_iter().map(class).collect()
}

/// Shuffles points so that those with different amounts of unsynced work alternate.
fn varied(mut points: Vec<usize>, journal: &Journal, rng: &mut Pcg64Mcg) -> Vec<usize> {
    const CALLS_MAX: usize = 16;
    let unsynced = |point: usize| {
        let recent = journal.entries()[..point].iter().rev().take(CALLS_MAX);
        let lengths = recent.take_while(|entry| !entry.event.is_sync()).map(|entry| match entry.event {
            Event::Call(_, Some((_, length))) => length,
            _ => 0,
        });
        let (calls, bytes) = lengths.fold((0usize, 0), |(calls, bytes), length| (calls + 1, bytes + length));
        (calls.checked_ilog2(), bytes.checked_ilog2())
    };
    points.shuffle(rng);
    let mut seen = BTreeMap::new();
    let rank =
        |point| (*seen.entry(unsynced(point)).and_modify(|count| *count += 1).or_insert(0usize), point);
    let mut ranked = Vec::from_iter(points.into_iter().map(rank));
    ranked.sort_by_key(|(rank, _)| *rank);
    ranked.into_iter().map(|(_, point)| point).collect()
}
