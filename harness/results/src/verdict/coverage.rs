//! The coverage counts that follow from a run's history and events.

use std::collections::BTreeMap;

use super::Concluded;
use crate::artifacts::{Coverage, Event, spans};

/// Adds those counts to the ones that the nemesis observed.
pub fn complete(coverage: &mut Coverage, run: &Concluded) {
    // The leaders are recorded once before the clients start. A system may have several, one for each shard.
    let (mut groups, mut has_begun) = (BTreeMap::new(), false);
    let is_change = |event: &&Event| {
        has_begun |= matches!(event, Event::Phase { phase, .. } if phase == "clients");
        let Event::Leader { group: group @ 1.., node, term, .. } = event else { return false };
        // A leader whose probe failed for a moment is no new leader.
        groups.insert(*group, (*node, *term)).is_some_and(|last| last != (*node, *term)) && has_begun
    };
    coverage.leader_changes = run.events.iter().filter(is_change).count() as u64;
    if !groups.is_empty() && run.plan.settings.nodes > 1 {
        coverage.count("leader change", coverage.leader_changes);
    }
    if let Some(count) = coverage.snapshots_installed.filter(|_| run.plan.settings.nodes > 1) {
        coverage.count("snapshot installed", count);
    }

    // An action that never worked has not run.
    for (name, count) in coverage.actions.clone() {
        coverage.count(&format!("{name} in the background"), count.succeeded);
    }

    let spans = spans(&run.events);
    super::roles::count_operations(&mut coverage.by_role, &spans, &run.history);
    super::roles::count_stalls(coverage, run);
    let mut starts: Vec<u64> = spans.iter().map(|span| span.applied_ns()).collect();
    let mut ends: Vec<u64> = spans.iter().filter_map(|span| span.undone_ns()).collect();
    starts.sort_unstable();
    ends.sort_unstable();
    let is_faulty = |at: &u64| starts.partition_point(|ns| ns <= at) > ends.partition_point(|ns| ns <= at);
    let completions = run.history.operations.iter().filter_map(|operation| operation.answered_ns());
    coverage.operations_during_faults = completions.filter(is_faulty).count() as u64;
    for &kind in &run.plan.settings.faults {
        coverage.count(
            &format!("{kind} fault"),
            spans.iter().filter(|span| span.kind.category() == kind).count() as u64,
        );
    }
}
