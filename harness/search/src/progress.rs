//! The share of the steps, the pairs and the triples that a ledger has covered, and the time that the rest would take.
//!
//! The possible steps and pairs are those that a cluster has offered. The triples are estimated from the pairs, and so
//! are the successors of a step that has not been taken.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ledger::{Ledger, StepId};
use crate::step::Target;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub steps: Share,
    pub pairs: Share,
    pub triples: Share,
    /// The names of the steps that have never taken effect.
    pub missing_steps: Vec<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share {
    pub covered: u64,
    pub possible: u64,
    /// The time for the rest, if each further step of one walk after another covered a new sequence.
    pub left_ms: u64,
}

impl Progress {
    /// Returns `None` if no walk has used the ledger.
    pub fn of(ledger: &Ledger) -> Option<Progress> {
        let costs_ms = Vec::from_iter(ledger.steps.values().filter_map(|counts| counts.cost_ms()));
        let total_ms = costs_ms.iter().fold(0, |sum: u64, cost_ms| sum.saturating_add(*cost_ms));
        let mean_ms = total_ms.checked_div(costs_ms.len() as u64)?;
        let share = |covered: usize, possible: usize| Share {
            covered: covered as u64,
            possible: possible.max(covered) as u64,
            left_ms: mean_ms.saturating_mul(possible.saturating_sub(covered) as u64),
        };

        let mut missing_steps = Vec::new();
        let mut possible_pairs = 0;
        let mut possible_triples = 0;
        let usual = ledger.pairs.values().map(BTreeMap::len).max().unwrap_or(ledger.steps.len());
        for (&step, counts) in &ledger.steps {
            if counts.hits == 0 {
                missing_steps.push(ledger.name(step));
            }
            possible_pairs += successors(ledger, step).unwrap_or(usual);
            possible_triples += match ledger.pairs.get(&step) {
                Some(seconds) => {
                    seconds.keys().map(|&second| successors(ledger, second).unwrap_or(usual)).sum()
                }
                None => usual * usual,
            };
        }
        let pairs = ledger.pairs.values().flat_map(BTreeMap::values);
        Some(Progress {
            steps: share(ledger.steps.len() - missing_steps.len(), ledger.steps.len()),
            pairs: share(pairs.filter(|pair| pair.hits > 0).count(), possible_pairs),
            triples: share(ledger.triple_count(), possible_triples),
            missing_steps,
        })
    }
}

/// Returns the number of steps that have been offered after one.
fn successors(ledger: &Ledger, step: StepId) -> Option<usize> {
    let count = |target| ledger.pairs.get(&step.on(target)).map(BTreeMap::len);
    match step.target() {
        Target::Same => count(Target::Leader).max(count(Target::Follower)),
        target => count(target),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::tests::take;

    #[test]
    fn two_steps_have_four_pairs_and_eight_triples() {
        let mut ledger = Ledger::default();
        assert_eq!(Progress::of(&ledger), None);
        take(&mut ledger, &["kill", "kill", "cut", "cut", "kill"]);
        let progress = Progress::of(&ledger).unwrap();
        assert_eq!(progress.pairs, Share { covered: 4, possible: 4, left_ms: 0 });
        assert_eq!(progress.triples, Share { covered: 3, possible: 8, left_ms: 500 });
    }
}
