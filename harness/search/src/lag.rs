//! Finds how many writes a node must miss until it catches up in another way, such as by a snapshot.
//!
//! A *trial* keeps a node away for some writes, and notes the classes of its log lines and file-system calls while it
//! catches up. The first trial is short, and shows the ordinary classes. So do the nodes that stay, which rotate and
//! compact their files under the same writes. Each further trial is four times as long. A class that is not ordinary may
//! be chance, so the search ends when such a class shows for the second time.

use std::collections::BTreeSet;

use ordeal_plan::FILL_WRITES_MAX;
use serde::{Deserialize, Serialize};

const FIRST_WRITES: u32 = 10;
const GROWTH: u32 = 4;

/// The result of the search so far. A greater value says more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Lag {
    /// A catch-up after this many writes has looked ordinary.
    Above(u32),
    Found(u32),
}

/// The trials of one run.
#[derive(Default)]
pub struct LagSearch {
    /// Absent before the first trial.
    ordinary: Option<BTreeSet<String>>,
    /// The other classes that have shown once.
    suspects: BTreeSet<String>,
}

impl Default for Lag {
    fn default() -> Lag {
        Lag::Above(FIRST_WRITES)
    }
}

impl LagSearch {
    /// Returns the writes of the next trial, unless the search is over.
    pub fn next_trial(&self, known: Lag) -> Option<u32> {
        let Lag::Above(writes) = known else { return None };
        let next = writes.saturating_mul(GROWTH);
        if next > FILL_WRITES_MAX {
            return None;
        }
        Some(if self.ordinary.is_some() { next } else { FIRST_WRITES })
    }

    /// Takes the classes of a trial: those of the node that caught up, and those of the others while it was away.
    pub fn note(&mut self, known: Lag, own: BTreeSet<String>, others: BTreeSet<String>) -> Lag {
        let Some(writes) = self.next_trial(known) else { return known };
        let Some(ordinary) = &mut self.ordinary else {
            self.ordinary = Some(own.into_iter().chain(others).collect());
            return known;
        };
        ordinary.extend(others);
        let unusual = &own - ordinary;
        if !unusual.is_disjoint(&self.suspects) {
            return Lag::Found(writes);
        }
        // The first suspects get another trial of the same length. In a noisy log, each trial has new ones.
        let is_repeated = self.suspects.is_empty() && !unusual.is_empty();
        self.suspects.extend(unusual);
        if is_repeated { known } else { Lag::Above(writes) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the writes of each trial and the result. `catch_up` gets the number of a trial and its writes.
    fn search(mut known: Lag, catch_up: impl Fn(usize, u32) -> String) -> (Vec<u32>, Lag) {
        let mut search = LagSearch::default();
        let mut trials = Vec::new();
        while let Some(writes) = search.next_trial(known) {
            let own = catch_up(trials.len(), writes).split(' ').map(str::to_owned).collect();
            let others = if writes >= 100 { ["append", "compact"] } else { ["append"; 2] };
            known = search.note(known, own, others.map(str::to_owned).into());
            trials.push(writes);
        }
        (trials, known)
    }

    fn with_snapshots_from(lag: u32) -> impl Fn(usize, u32) -> String {
        move |_, writes| {
            let classes = match writes {
                _ if writes >= lag => "start install",
                100.. => "start append compact",
                _ => "start append",
            };
            classes.to_owned()
        }
    }

    #[test]
    fn work_that_the_other_nodes_do_too_is_no_difference() {
        let expected = (vec![10, 40, 160, 640, 640], Lag::Found(640));
        assert_eq!(search(Lag::default(), with_snapshots_from(500)), expected);
    }

    #[test]
    fn a_later_run_goes_on_where_an_earlier_one_has_stopped() {
        let expected = (vec![10, 2_560, 2_560], Lag::Found(2_560));
        assert_eq!(search(Lag::Above(640), with_snapshots_from(2_000)), expected);
    }

    #[test]
    fn lines_that_show_once_end_no_search() {
        let (trials, lag) = search(Lag::default(), |trial, _| format!("start noise{trial}"));
        assert_eq!((trials.len(), lag), (7, Lag::Above(10_240)));
    }
}
