//! What a run is expected to have done. It is weak without its coverage, fails without its goals, and is undecided without
//! any progress.

use ordeal_output::checks::Check;
use ordeal_plan::{Entry, FaultKind, KindSet, Variation, has_episodes, kinds_of};
use ordeal_results::artifacts::Event;
use ordeal_results::verdict::weak::Expected;
use ordeal_system::{Capabilities, NodeRole};

use crate::episodes;
use crate::spec::TestSpec;
use crate::state::RunState;
use crate::states::RareStates;

/// Returns the coverage that a run should have, given the entries that it has `executed`.
pub(super) fn coverage(run: &RunState<'_>, executed: &[Entry], capabilities: &Capabilities) -> Expected {
    let TestSpec { settings, options, entries, .. } = run.spec;
    // A run with goals was meant to have only the entries that had their turn.
    let meant = if run.goals.is_some() { executed } else { entries };
    Expected {
        kinds: expected_kinds(run.spec, meant, &capabilities.roles),
        fails_over: capabilities.fails_over && settings.nodes >= 3,
        own_episodes: episodes::registered(),
        states: RareStates { run }.expected(),
        is_time_auto: options.auto_time,
        has_goals: run.goals.is_some(),
        is_required: options.require_coverage == Some(true),
        unavailable: unavailable_kinds(run.spec),
        keeps_real_time: options.speed.is_some_and(|speed| !speed.is_fast())
            || run.spec.adapter.deployment().is_some(),
    }
}

/// Reports missed goals, unless a failure or an interrupt explains them. This comes last, because a run with a problem
/// skips some checks.
pub(super) fn report_missed_goals(run: &RunState<'_>) {
    let session = &run.session;
    let is_explained =
        session.has_problems() || session.interrupt.is_requested() || run.monitor.violation_seen().is_some();
    if !is_explained
        && let Some(problem) = run.goals.as_ref().and_then(|goals| goals.shortfall(run.timing.time))
    {
        session.report(problem);
    }
}

/// Explains a schedule of which no fault has happened, although at least one was due.
pub(super) fn missed_schedule(run: &RunState<'_>) -> Option<String> {
    if !run.spec.is_written || has_episodes(&run.spec.entries) {
        return None;
    }
    let events = run.session.dir.read_events().ok()?;
    let reason = events.iter().find_map(|event| match event {
        Event::FaultMissed { reason, .. } => Some(reason),
        _ => None,
    })?;
    Some(format!(
        "no fault of the schedule happened (the first: {reason}); check its triggers, or try a longer --time"
    ))
}

/// Final reads of an untouched cluster would pass, so a run that tested nothing must not be called valid.
pub(super) fn require_progress(
    run: &RunState<'_>,
    (completed, failed, unknown): (u64, u64, u64),
) -> anyhow::Result<()> {
    let session = &run.session;
    if session.has_problems() || session.interrupt.is_requested() {
        return Ok(());
    }
    let is_effect = |event: &Event| matches!(event, Event::FaultBegan { .. } | Event::Stopped { .. });
    let sent = completed + failed + unknown;
    if is_starved(completed, sent, run.spec.options.is_aimed()) {
        let text = format!("only {completed} of {sent} operations completed; try a longer --op-timeout");
        session.report_missed(Check::History, text);
    } else if ordeal_plan::has_episodes(&run.spec.entries)
        && !session.dir.read_events()?.iter().any(is_effect)
    {
        let text = "no episode could inject a fault; check the leader probe, or try a longer --time";
        session.report_missed(Check::Faults, text);
    }
    Ok(())
}

/// Returns the kinds that a run is weak without: the base kinds of the entries that it was `meant` to have, and the named
/// kinds of its plan.
fn expected_kinds(spec: &TestSpec, meant: &[Entry], roles: &[NodeRole]) -> KindSet {
    let kinds = if has_episodes(&spec.entries) { episodes::kinds } else { kinds_of };
    let planned = kinds(&spec.entries);
    let mut expected = kinds(meant).filter(FaultKind::is_base);
    // A focused run is one of many, which cover the kinds between them.
    if has_episodes(&spec.entries) && spec.options.varies(Variation::Episodes) {
        expected = expected.filter(|kind| spec.options.first.iter().any(|name| name == kind.name()));
    }
    // A written fault that does not happen is reported with its own reason.
    if !spec.is_written {
        expected = expected.union(planned.intersection(spec.requested));
    }
    // Only a loaded image shows whether its nodes have a disk.
    for kind in expected.iter() {
        if !roles.is_empty() && !roles.iter().any(|role| role.kinds().can_inject(kind)) {
            expected.remove(kind);
        }
    }
    expected
}

/// Returns the kinds that a system file allows, and that only this machine has kept from a drawn plan.
fn unavailable_kinds(spec: &TestSpec) -> KindSet {
    if spec.is_written || spec.options.system.is_none() {
        return KindSet::default();
    }
    let machine = crate::capabilities(spec.settings.nodes, spec.settings.groups, spec.environment.net);
    let by_machine = spec.left_out.iter().filter(|(kind, reason)| machine.refused.get(kind) == Some(reason));
    by_machine.map(|(kind, _)| *kind).collect()
}

/// Episodes keep the cluster serving most of the time, so under 2% of completions means that it never worked.
/// A timed schedule may keep it down on purpose.
fn is_starved(completed: u64, sent: u64, is_aimed: bool) -> bool {
    completed == 0 || (is_aimed && completed * 50 < sent)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_needs_some_completions() {
        assert!(is_starved(0, 1_284, false) && is_starved(18, 1_940, true));
        assert!(!is_starved(18, 1_940, false) && !is_starved(200, 1_940, true));
    }
}
