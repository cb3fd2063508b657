//! Decides which of the possible steps adds most to the ledger.
//!
//! A new kind of step comes before a new step, that before a new pair, and that before a new triple. Among equals, the
//! pair that has had the fewest turns wins, for the time that its step costs. Pairs therefore keep coming in even rounds
//! while the triples are covered, and each night tries them on its own build. A step that has many new pairs to begin counts
//! as cheaper, and a random fraction of a turn breaks ties.

use std::collections::BTreeMap;

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use serde::{Deserialize, Serialize};

use super::Subject;
use crate::ledger::{KindName, Ledger, Pair, Placed, StepId};
use crate::step::Target;

/// The cost of a step that has not been tried. It competes only with others of which the same is true.
const UNKNOWN_COST_MS: u64 = 1_000;
/// Each miss in a row halves the chance that a step is considered, up to this many times.
const BACKOFF_DOUBLINGS_MAX: u32 = 8;

/// One shard's part of the pairs and the triples. The `index` counts from 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Portion {
    pub index: u64,
    pub count: u64,
}

#[derive(Clone, Copy)]
pub(super) struct Candidate {
    pub(super) offer: usize,
    pub(super) subject: Subject,
    pub(super) placed: Placed,
    pub(super) is_urgent: bool,
}

pub(super) struct Ranking {
    portion: Portion,
    /// A hash of the name of each kind on offer, by its position in the ledger. It is the same in all shards.
    hashes: BTreeMap<usize, u32>,
    /// The number of new pairs that each step could begin, when the walk began.
    open_pairs: BTreeMap<StepId, usize>,
}

/// The most that a step would add to the ledger, from the least to the most.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Gain {
    Nothing,
    Triple,
    Pair,
    Step,
    Kind,
    /// A fault that the run must have.
    Urgent,
}

impl Default for Portion {
    fn default() -> Portion {
        Portion { index: 0, count: 1 }
    }
}

impl Ranking {
    /// Takes the kinds on offer, and their names.
    pub(super) fn new(ids: &[StepId], names: &[KindName], portion: Portion, ledger: &Ledger) -> Ranking {
        let mut ranking = Ranking { portion, hashes: BTreeMap::new(), open_pairs: BTreeMap::new() };
        for (id, KindName { role, kind }) in ids.iter().zip(names) {
            ranking.hashes.insert(id.kind(), crc32fast::hash(format!("{role}\n{kind}").as_bytes()));
        }
        for (&first, seconds) in &ledger.pairs {
            let is_open =
                |(second, pair): &(&StepId, &Pair)| pair.turns() == 0 && ranking.owns(&[first, **second]);
            let count = seconds.iter().filter(is_open).count();
            ranking.open_pairs.insert(first, count);
        }
        ranking
    }

    /// Returns the best of the candidates that follow the `recent` steps.
    pub(super) fn best(
        &self,
        candidates: &[Candidate],
        recent: &[Placed],
        ledger: &Ledger,
        rng: &mut Pcg64Mcg,
    ) -> Option<Candidate> {
        let mut best: Option<(Candidate, Option<Gain>, f64)> = None;
        for &candidate in candidates {
            let step = candidate.placed;
            let counts = ledger.counts(step.first);
            // A step that never takes effect would otherwise stay the best for ever.
            let is_considered = counts.recent_misses == 0
                || rng.random_ratio(1, 1 << counts.recent_misses.min(BACKOFF_DOUBLINGS_MAX));
            let turns = recent.last().map_or(0, |last| fewest_turns(*last, step, ledger));
            let gain = if is_considered { Some(self.gain(candidate, recent, ledger)) } else { None };
            let cost_ms = counts.cost_ms().unwrap_or(UNKNOWN_COST_MS);
            let open_pairs = self.open_pairs.get(&step.first).copied().unwrap_or(0);
            let price = (turns as f64 + rng.random::<f64>()) * cost_ms as f64 / (1 + open_pairs) as f64;
            if best.is_none_or(|(_, best_gain, best_price)| (gain, -price) > (best_gain, -best_price)) {
                best = Some((candidate, gain, price));
            }
        }
        best.map(|(candidate, ..)| candidate)
    }

    fn gain(&self, candidate: Candidate, recent: &[Placed], ledger: &Ledger) -> Gain {
        let step = candidate.placed;
        if candidate.is_urgent {
            return Gain::Urgent;
        }
        if ledger.counts(step.first).hits == 0 {
            let is_new_kind =
                Target::ALL.iter().all(|&target| ledger.counts(step.first.on(target)).hits == 0);
            return if is_new_kind { Gain::Kind } else { Gain::Step };
        }
        let Some(last) = recent.last() else { return Gain::Nothing };
        for name in step.later_names() {
            if ledger.pair(last.first, name).is_none_or(|pair| pair.turns() == 0)
                && self.owns(&[last.first, name])
            {
                return Gain::Pair;
            }
        }
        let [before, _] = recent else { return Gain::Nothing };
        for second in last.later_names() {
            let pair = ledger.pair(before.first, second);
            for third in step.later_names() {
                if pair.is_none_or(|pair| !pair.thirds.contains(&third))
                    && self.owns(&[before.first, second, third])
                {
                    return Gain::Triple;
                }
            }
        }
        Gain::Nothing
    }

    /// Returns whether a sequence consists of kinds on offer, and belongs to this shard.
    fn owns(&self, sequence: &[StepId]) -> bool {
        let mut hasher = crc32fast::Hasher::new();
        for step in sequence {
            let Some(hash) = self.hashes.get(&step.kind()) else { return false };
            if self.portion.count > 1 {
                hasher.update(&hash.to_le_bytes());
                hasher.update(&[step.target() as u8]);
            }
        }
        // A checksum is linear. Without the product, two shards would split the steps rather than the pairs.
        let mixed = u64::from(hasher.finalize()).wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 32;
        mixed % self.portion.count.max(1) == self.portion.index
    }
}

fn fewest_turns(last: Placed, step: Placed, ledger: &Ledger) -> u64 {
    step.later_names().map(|name| ledger.pair(last.first, name).map_or(0, Pair::turns)).min().unwrap_or(0)
}
