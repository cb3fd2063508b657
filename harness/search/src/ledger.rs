//! The ledger: the steps, and the ordered pairs and triples of steps, that have taken effect.
//!
//! A step or a pair has an entry as soon as a cluster has offered it, so the ledger also knows what is left. A sequence
//! begins with the leader, a follower or all nodes. Its later steps may instead take the same node again.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::lag::Lag;
use crate::step::Target;

/// A pair that has missed this often counts as if it had taken effect once, so that it keeps no other waiting.
const MISSES_PER_HIT: u64 = 2;
/// With more triples than this, their round begins again. That bounds the file at about 10 MB.
const TRIPLES_MAX: usize = 2_000_000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    /// A [`StepId`] refers to a position here.
    kinds: Vec<KindName>,
    pub(crate) steps: BTreeMap<StepId, StepCounts>,
    /// By the first step, and then by the second.
    pub(crate) pairs: BTreeMap<StepId, BTreeMap<StepId, Pair>>,
    /// The result of the search for the lag, under each hash of a run's settings.
    pub lags: BTreeMap<String, Lag>,
}

/// A kind of step on one role. The role of a system without roles has an empty name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KindName {
    pub(crate) role: String,
    pub(crate) kind: String,
}

/// A kind and a target. It is valid only within one ledger.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct StepId(usize);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StepCounts {
    /// The times that it took effect.
    pub(crate) hits: u64,
    /// The attempts without effect since the last of those.
    pub(crate) recent_misses: u32,
    /// The time of all attempts, including the ends of their faults.
    pub(crate) time_ms: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Pair {
    pub(crate) hits: u64,
    pub(crate) misses: u64,
    /// The steps that have followed it.
    pub(crate) thirds: BTreeSet<StepId>,
}

/// A step on a certain node, under the names that it has in a sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Placed {
    /// Its name on its own, and at the start of a sequence.
    pub(crate) first: StepId,
    /// Whether its node is that of the step before it.
    pub(crate) is_same: bool,
}

impl Ledger {
    /// Returns how often each step has taken effect, by its name.
    pub fn hits_by_name(&self) -> BTreeMap<String, u64> {
        self.steps.iter().map(|(&step, counts)| (self.name(step), counts.hits)).collect()
    }

    /// Merges the ledger of another shard. Shards share their past, so each count becomes the larger of the two, and
    /// merging again changes nothing.
    pub fn merge(&mut self, other: &Ledger) {
        self.combine(other, &Ledger::default(), |own, new, _| own.max(new));
    }

    /// Adds what `later` has gained since it was `earlier`.
    pub(crate) fn add_gain(&mut self, later: &Ledger, earlier: &Ledger) {
        self.combine(later, earlier, |own, new, old| own.saturating_add(new.saturating_sub(old)));
    }

    /// Returns the step with which a kind takes the leader. [`StepId::on`] gives the others.
    pub(crate) fn intern(&mut self, name: &KindName) -> StepId {
        let position = self.kinds.iter().position(|known| known == name).unwrap_or_else(|| {
            self.kinds.push(name.clone());
            self.kinds.len() - 1
        });
        StepId(position * Target::ALL.len())
    }

    /// Notes that a step is possible after the `last` one.
    pub(crate) fn offer(&mut self, last: Option<Placed>, step: Placed) {
        self.steps.entry(step.first).or_default();
        if let Some(last) = last {
            for second in step.later_names() {
                self.pair_mut(last.first, second);
            }
        }
    }

    /// Notes an attempt at a step. `recent` are up to two steps that took effect before it, the oldest first.
    pub(crate) fn record(&mut self, recent: &[Placed], step: Placed, has_effect: bool) {
        let counts = self.steps.entry(step.first).or_default();
        counts.hits = counts.hits.saturating_add(has_effect.into());
        counts.recent_misses = if has_effect { 0 } else { counts.recent_misses.saturating_add(1) };
        if let Some(last) = recent.last() {
            for second in step.later_names() {
                let pair = self.pair_mut(last.first, second);
                let count = if has_effect { &mut pair.hits } else { &mut pair.misses };
                *count = count.saturating_add(1);
            }
        }
        if has_effect && let [first, second] = recent {
            for second in second.later_names() {
                self.pair_mut(first.first, second).thirds.extend(step.later_names());
            }
        }
    }

    pub(crate) fn charge(&mut self, step: StepId, time_ms: u64) {
        let counts = self.steps.entry(step).or_default();
        counts.time_ms = counts.time_ms.saturating_add(time_ms);
    }

    pub(crate) fn counts(&self, step: StepId) -> StepCounts {
        self.steps.get(&step).copied().unwrap_or_default()
    }

    pub(crate) fn pair(&self, first: StepId, second: StepId) -> Option<&Pair> {
        self.pairs.get(&first)?.get(&second)
    }

    /// Returns a name such as `kill leader`, or `kill db leader` in a system with roles.
    pub(crate) fn name(&self, step: StepId) -> String {
        let KindName { role, kind } = &self.kinds[step.kind()];
        let separator = if role.is_empty() { "" } else { " " };
        format!("{kind} {role}{separator}{}", step.target())
    }

    pub(crate) fn triple_count(&self) -> usize {
        self.pairs.values().flat_map(BTreeMap::values).map(|pair| pair.thirds.len()).sum()
    }

    /// Returns whether each step has a kind, as it does unless the file is damaged.
    pub(crate) fn is_consistent(&self) -> bool {
        let mut steps = Vec::from_iter(self.steps.keys().chain(self.pairs.keys()));
        for (second, pair) in self.pairs.values().flatten() {
            steps.push(second);
            steps.extend(pair.thirds.last());
        }
        steps.iter().all(|step| step.kind() < self.kinds.len())
    }

    fn pair_mut(&mut self, first: StepId, second: StepId) -> &mut Pair {
        self.pairs.entry(first).or_default().entry(second).or_default()
    }

    /// `join` takes this ledger's count, the other's, and the other's earlier one.
    fn combine(&mut self, other: &Ledger, earlier: &Ledger, join: fn(u64, u64, u64) -> u64) {
        let kinds = Vec::from_iter(other.kinds.iter().map(|name| self.intern(name)));
        let translate = |step: StepId| kinds[step.kind()].on(step.target());
        for (&step, new) in &other.steps {
            let old = earlier.counts(step);
            let own = self.steps.entry(translate(step)).or_default();
            own.hits = join(own.hits, new.hits, old.hits);
            own.time_ms = join(own.time_ms, new.time_ms, old.time_ms);
            if *new != old {
                own.recent_misses = new.recent_misses;
            }
        }
        let unknown = Pair::default();
        for (&first, seconds) in &other.pairs {
            for (&second, new) in seconds {
                let old = earlier.pair(first, second).unwrap_or(&unknown);
                let own = self.pair_mut(translate(first), translate(second));
                own.hits = join(own.hits, new.hits, old.hits);
                own.misses = join(own.misses, new.misses, old.misses);
                own.thirds.extend(new.thirds.difference(&old.thirds).copied().map(translate));
            }
        }
        for (key, &lag) in &other.lags {
            let own = self.lags.entry(key.clone()).or_default();
            *own = lag.max(*own);
        }
        if self.triple_count() > TRIPLES_MAX {
            for pair in self.pairs.values_mut().flat_map(BTreeMap::values_mut) {
                pair.thirds.clear();
            }
        }
    }
}

impl StepId {
    /// Returns the step of the same kind with another target.
    pub(crate) fn on(self, target: Target) -> StepId {
        StepId(self.kind() * Target::ALL.len() + target as usize)
    }

    pub(crate) fn kind(self) -> usize {
        self.0 / Target::ALL.len()
    }

    pub(crate) fn target(self) -> Target {
        Target::ALL[self.0 % Target::ALL.len()]
    }
}

impl StepCounts {
    /// Returns the mean time that it takes to make it take effect, once it has been tried.
    pub(crate) fn cost_ms(self) -> Option<u64> {
        if self.time_ms == 0 { None } else { Some(self.time_ms.div_ceil(self.hits.max(1))) }
    }
}

impl Pair {
    /// Returns the number of turns that it has had.
    pub(crate) fn turns(&self) -> u64 {
        self.hits.saturating_add(self.misses / MISSES_PER_HIT)
    }
}

impl Placed {
    /// Returns its names as the second or the third step. A leader that the last step has taken too has two.
    pub(crate) fn later_names(self) -> impl Iterator<Item = StepId> {
        let names = match (self.is_same, self.first.target()) {
            (false, _) => [Some(self.first), None],
            (true, Target::Leader) => [Some(self.first), Some(self.first.on(Target::Same))],
            (true, _) => [Some(self.first.on(Target::Same)), None],
        };
        names.into_iter().flatten()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Records steps on followers, of which none takes the node of the last.
    pub(crate) fn take(ledger: &mut Ledger, kinds: &[&str]) {
        let mut recent = Vec::new();
        for kind in kinds {
            let name = KindName { role: String::new(), kind: (*kind).to_owned() };
            let step = Placed { first: ledger.intern(&name).on(Target::Follower), is_same: false };
            ledger.record(&recent[recent.len().saturating_sub(2)..], step, true);
            ledger.charge(step.first, 100);
            recent.push(step);
        }
    }

    fn triples(ledger: &Ledger) -> BTreeSet<[String; 3]> {
        let mut triples = BTreeSet::new();
        for (&first, seconds) in &ledger.pairs {
            for (&second, pair) in seconds {
                triples.extend(
                    pair.thirds.iter().map(|&third| [first, second, third].map(|step| ledger.name(step))),
                );
            }
        }
        triples
    }

    #[test]
    fn shards_that_know_their_kinds_in_another_order_merge_once() {
        let [mut first, mut second] = [Ledger::default(), Ledger::default()];
        take(&mut first, &["kill", "pause", "cut"]);
        take(&mut second, &["cut", "cut", "kill"]);
        let expected = &triples(&first) | &triples(&second);
        first.merge(&second);
        assert_eq!(triples(&first), expected);
        assert_eq!(first.hits_by_name()["cut follower"], 2);
        let merged = first.clone();
        first.merge(&second);
        assert_eq!(first, merged);
    }

    #[test]
    fn a_step_without_effect_covers_nothing() {
        let mut ledger = Ledger::default();
        take(&mut ledger, &["kill", "pause"]);
        let [kill, pause] =
            [0, 1].map(|at| Placed { first: *ledger.steps.keys().nth(at).unwrap(), is_same: false });
        ledger.record(&[kill, pause], kill, false);
        assert_eq!(ledger.pair(pause.first, kill.first).unwrap().hits, 0);
        assert_eq!((ledger.triple_count(), ledger.counts(kill.first).hits), (0, 1));
    }
}
