//! Reads the faults and the crash points that may have led to a failure.

use std::collections::BTreeSet;

use ordeal_output::problem::Problem;
use ordeal_plan::{Entry, FaultKind, KindSet};
use ordeal_results::artifacts::{Event, RunResult, spans};

use crate::outcome::Preconditions;

/// The parts of a run that say what happened when.
pub(super) struct Course<'a> {
    pub(super) run: &'a RunResult,
    /// The entries of its stored schedule.
    pub(super) entries: &'a [Entry],
    pub(super) events: &'a [Event],
}

impl Course<'_> {
    /// Returns those of a problem with these suspects.
    pub(super) fn before(&self, problem: &Problem, suspects: &[Vec<FaultKind>]) -> Preconditions {
        let mut preconditions = self.at(problem.at_ns.unwrap_or(u64::MAX));
        preconditions.suspects = suspects.iter().flatten().copied().collect();
        preconditions.kinds = preconditions.kinds.union(preconditions.suspects);
        preconditions
    }

    /// Returns those of the episode at a time. All of its faults are suspects.
    pub(super) fn at(&self, at_ns: u64) -> Preconditions {
        // 1. Find the episode. A run of timed faults counts as a whole.
        let episodes = self.run.coverage.as_ref().map(|coverage| &coverage.episodes[..]).unwrap_or_default();
        let position = episodes.iter().rposition(|episode| episode.from_ns <= at_ns);
        let from_ns = position.map_or(0, |position| episodes[position].from_ns);

        // 2. The stored schedule has its strikes.
        let mut events = BTreeSet::new();
        for (index, entry) in self.entries.iter().enumerate() {
            if position.is_none_or(|position| position == index) {
                events.extend(entry.event_triggers().iter().map(|trigger| trigger.pattern.class()));
            }
        }

        // 3. The event log has its faults.
        let mut kinds = KindSet::default();
        for span in spans(self.events) {
            if (from_ns..=at_ns).contains(&span.applied_ns()) {
                kinds.insert(span.kind);
            }
        }
        Preconditions { events, kinds, suspects: kinds }
    }
}
