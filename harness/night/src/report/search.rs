//! The sequences of steps that the nights of a results directory have covered, and how long the rest would take.

use ordeal_search::{Progress, Share};
use serde::Serialize;

use super::{Fact, duration};
use crate::record::Record;

/// The steps that a fact names. The page has all.
const MISSING_NAMED_MAX: usize = 6;

#[derive(Debug, Clone, Serialize)]
pub(super) struct Search {
    steps: Sequences,
    pairs: Sequences,
    triples: Sequences,
    pub(super) missing_steps: Vec<String>,
}

/// The sequences of one length.
#[derive(Debug, Clone, Copy, Serialize)]
pub(super) struct Sequences {
    pub(super) covered: u64,
    pub(super) possible: u64,
    /// The least budget that the rest needs at this night's pace. Absent if the night had no walk.
    #[serde(skip_serializing_if = "Option::is_none")]
    left_ms: Option<u64>,
}

impl Search {
    pub(super) fn of_night(records: &[Record]) -> Option<Search> {
        let all = records.iter().filter_map(|record| record.search.as_ref());
        let Progress { steps, pairs, triples, missing_steps } =
            all.max_by_key(|progress| progress.triples.covered)?;
        let walk_ms: u128 = records.iter().map(|record| u128::from(record.usage.walk_ms)).sum();
        let elapsed_ms = records.iter().map(|record| record.elapsed_ms).max()?;
        let at_pace = |share: &Share| {
            let left_ms = (u128::from(share.left_ms) * u128::from(elapsed_ms)).checked_div(walk_ms);
            let left_ms = left_ms.and_then(|left_ms| left_ms.try_into().ok());
            Sequences { covered: share.covered, possible: share.possible, left_ms }
        };
        Some(Search {
            steps: at_pace(steps),
            pairs: at_pace(pairs),
            triples: at_pace(triples),
            missing_steps: missing_steps.clone(),
        })
    }

    pub(super) fn rows(&self) -> [(&'static str, Sequences); 3] {
        [("steps", self.steps), ("pairs", self.pairs), ("triples", self.triples)]
    }

    /// Returns the share of the pairs or, once those are all covered, of the triples.
    pub(super) fn frontier(&self) -> String {
        let (name, sequences) =
            if self.pairs.covered < self.pairs.possible { self.rows()[1] } else { self.rows()[2] };
        format!("{} of {name}", sequences.percent())
    }

    pub(super) fn facts(&self) -> Vec<Fact> {
        let Search { steps, pairs, triples, missing_steps } = self;
        let shares = format!("{} of their pairs, {} of their triples", pairs.percent(), triples.percent());
        let mut facts =
            vec![("coverage", format!("{} of {} steps, {shares}", steps.covered, steps.possible))];
        let mut times = Vec::new();
        for (name, sequences) in &self.rows()[1..] {
            times.extend(sequences.left().map(|time| format!("{time} for the {name}")));
        }
        if !times.is_empty() {
            facts.push(("left", format!("at least {}", times.join(", and "))));
        }
        let (named, others) = missing_steps.split_at(missing_steps.len().min(MISSING_NAMED_MAX));
        if !named.is_empty() {
            let rest = if others.is_empty() { String::new() } else { format!(", and {} more", others.len()) };
            facts.push(("not taken", format!("{}{rest}", named.join(", "))));
        }
        facts
    }
}

impl Sequences {
    /// Rounds down, so that only all of them are 100%.
    pub(super) fn percent(self) -> String {
        let per_mille = self.covered.saturating_mul(1_000).checked_div(self.possible).unwrap_or(0);
        if per_mille < 100 {
            format!("{}.{}%", per_mille / 10, per_mille % 10)
        } else {
            format!("{}%", per_mille / 10)
        }
    }

    pub(super) fn left(self) -> Option<String> {
        self.left_ms
            .filter(|left_ms| *left_ms > 0)
            .map(|left_ms| duration(left_ms.clamp(1_000, u64::MAX / 2)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_follows_the_pace_of_all_shards() {
        let share = |covered, possible| Share { covered, possible, left_ms: 1_000 * (possible - covered) };
        let search = Progress {
            steps: share(39, 40),
            pairs: share(800, 2_000),
            triples: share(900, 72_900),
            missing_steps: vec!["remove leader".to_owned()],
        };
        let mut shard = Record { search: Some(search), elapsed_ms: 300_000, ..Record::default() };
        assert_eq!(Search::of_night(&[shard.clone()]).unwrap().facts().len(), 2, "it had no walk");
        shard.usage.walk_ms = 600_000;
        let facts = Search::of_night(&[shard.clone(), shard]).unwrap().facts();
        assert_eq!(
            Vec::from_iter(facts.iter().map(|(_, text)| text.as_str())),
            [
                "39 of 40 steps, 40% of their pairs, 1.2% of their triples",
                "at least 5m for the pairs, and 5h for the triples",
                "remove leader"
            ]
        );
    }
}
