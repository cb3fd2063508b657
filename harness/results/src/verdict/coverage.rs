//! The coverage counts that follow from a run's history and events.

use std::collections::BTreeMap;

use ordeal_history::{History, Operation};

use super::Concluded;
use super::availability::split::write_test;
use super::metrics::gap_longest_ns;
use crate::artifacts::{Coverage, Event, FaultSpan, spans};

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
    coverage.operations_during_faults = successes_during(&spans, &run.history);
    // Commands are neither reads nor writes, but any of them may write.
    let is_write = write_test(&run.result.dir).unwrap_or_else(|| Box::new(|_| true));
    coverage.write_outage_ms = outage_ms(run, &is_write);
    coverage.read_outage_ms = outage_ms(run, |operation| !is_write(operation));
    for &kind in &run.plan.settings.faults {
        coverage.count(
            &format!("{kind} fault"),
            spans.iter().filter(|span| span.kind.category() == kind).count() as u64,
        );
    }
}

/// Counts the operations that the filter `outcome:ok fault:any` selects.
fn successes_during(spans: &[FaultSpan], history: &History) -> u64 {
    let mut starts_ns = Vec::from_iter(spans.iter().map(FaultSpan::asked_ns));
    let mut ends_ns = Vec::from_iter(spans.iter().filter_map(FaultSpan::undone_ns));
    starts_ns.sort_unstable();
    ends_ns.sort_unstable();
    let mut count = 0;
    for operation in &history.operations {
        if let Some(answered_ns) = operation.answered_ns() {
            let begun = starts_ns.partition_point(|&ns| ns <= answered_ns);
            let ended = ends_ns.partition_point(|&ns| ns < operation.invoked_ns);
            count += u64::from(begun > ended);
        }
    }
    count
}

/// Returns the longest time in which none of some operations succeeded, if the clients sent any. It is measured like the
/// run's longest gap, and so is never shorter.
fn outage_ms(run: &Concluded, is_counted: impl Fn(&Operation) -> bool) -> Option<u64> {
    let window = run.metrics.from_ns..run.metrics.until_ns;
    let mut counted = run.history.operations.iter().filter(|operation| is_counted(operation));
    let answers_ns =
        counted.clone().filter_map(Operation::answered_ns).filter(|ns| window.contains(ns)).collect();
    if !counted.any(|operation| window.contains(&operation.invoked_ns)) {
        return None;
    }
    Some(gap_longest_ns(answers_ns, window.start, window.end) / 1_000_000)
}
