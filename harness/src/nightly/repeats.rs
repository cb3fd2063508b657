//! Keeps a failure that comes again and again from taking the night's time.
//!
//! A node that is stuck or does not start costs a long wait, and often the rest of its run. Once the night has seen such a
//! failure, most runs stop waiting for it early. From the second time, some leave out a fault kind that it seems to need.
//! The others change nothing, because another bug may have the same signature or need the same kind.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt;
use rand::seq::IteratorRandom;

use crate::rng::{Stream, generator};

const RUNS_MIN: u32 = 2;
/// The last run of this many waits in full.
const FULL_WAIT_CYCLE: u64 = 10;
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

    /// Returns the known signatures, unless the run with this number must wait in full.
    pub(super) fn known(&self, run: u64) -> Option<Vec<&str>> {
        if (run + 1).is_multiple_of(FULL_WAIT_CYCLE) {
            return None;
        }
        Some(self.0.keys().map(String::as_str).collect())
    }

    /// Returns a kind that the run with this number should leave out.
    pub(super) fn avoided_kind(&self, run: u64) -> Option<&str> {
        let mut rng = generator(run, Stream::Faults);
        if !rng.random_bool(AVOIDING_PROBABILITY) {
            return None;
        }
        let repeated = self.0.values().filter(|repeat| repeat.runs >= RUNS_MIN);
        repeated.flat_map(|repeat| &repeat.common_kinds).choose(&mut rng).map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn most_runs_stop_waiting_after_one_sighting_and_some_avoid_the_common_kind_after_two() {
        let mut repeats = Repeats::default();
        repeats.note("stuck", &["kill", "disk"].map(str::to_owned).into());
        assert!((0..100).all(|run| repeats.avoided_kind(run).is_none()));
        assert_eq!(Vec::from_iter((0..100).filter_map(|run| repeats.known(run))), [["stuck"]; 90]);

        repeats.note("stuck", &["pause", "disk"].map(str::to_owned).into());
        let avoided = Vec::from_iter((0..100).filter_map(|run| repeats.avoided_kind(run)));
        assert!(
            (20..50).contains(&avoided.len()) && avoided.iter().all(|kind| *kind == "disk"),
            "{avoided:?}"
        );
    }
}
