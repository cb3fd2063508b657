//! Keeps a failure that comes again and again from taking the night's time.
//!
//! A node that is stuck or does not start costs a long wait, and often the rest of its run. Once the night has seen such a
//! failure twice, most runs stop waiting for it early, and some leave out a fault kind that it seems to need. The others
//! change nothing, because another bug may have the same signature or need the same kind.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt;
use rand::seq::IteratorRandom;

use crate::rng::{Stream, generator};

const RUNS_MIN: u32 = 2;
/// One run in this many waits in full.
const FULL_WAIT_CYCLE: u64 = 5;
const AVOIDING_PROBABILITY: f64 = 1.0 / 3.0;

/// Tonight's failures of the cluster, by signature.
#[derive(Default)]
pub(super) struct Repeats(BTreeMap<String, Repeat>);

struct Repeat {
    runs: u32,
    /// The fault kinds that all of those runs had.
    common_kinds: BTreeSet<String>,
}

impl Repeats {
    pub(super) fn note(&mut self, signature: &str, kinds: &BTreeSet<String>) {
        let repeat =
            self.0.entry(signature.to_owned()).or_insert(Repeat { runs: 0, common_kinds: kinds.clone() });
        repeat.runs += 1;
        repeat.common_kinds.retain(|kind| kinds.contains(kind));
    }

    /// Returns the signatures for which the run with this number need not wait in full.
    pub(super) fn known(&self, run: u64) -> Vec<&str> {
        if run.is_multiple_of(FULL_WAIT_CYCLE) {
            return Vec::new();
        }
        self.repeated().map(|(signature, _)| signature.as_str()).collect()
    }

    /// Returns a kind that the run with this number should leave out.
    pub(super) fn avoided_kind(&self, run: u64) -> Option<&str> {
        let mut rng = generator(run, Stream::Faults);
        if !rng.random_bool(AVOIDING_PROBABILITY) {
            return None;
        }
        self.repeated().flat_map(|(_, repeat)| &repeat.common_kinds).choose(&mut rng).map(String::as_str)
    }

    fn repeated(&self) -> impl Iterator<Item = (&String, &Repeat)> {
        self.0.iter().filter(|(_, repeat)| repeat.runs >= RUNS_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_sighting_makes_some_runs_avoid_the_common_kind_and_most_stop_waiting() {
        let mut repeats = Repeats::default();
        repeats.note("stuck", &["kill", "disk"].map(str::to_owned).into());
        assert!((0..100).all(|run| repeats.known(run).is_empty() && repeats.avoided_kind(run).is_none()));

        repeats.note("stuck", &["pause", "disk"].map(str::to_owned).into());
        assert_eq!((0..100).filter(|run| repeats.known(*run) == ["stuck"]).count(), 80);
        let avoided = Vec::from_iter((0..100).filter_map(|run| repeats.avoided_kind(run)));
        assert!(
            (20..50).contains(&avoided.len()) && avoided.iter().all(|kind| *kind == "disk"),
            "{avoided:?}"
        );
    }
}
