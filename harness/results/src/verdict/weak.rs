//! Decides whether a run that passed tried so much less than it planned that its verdict must say so.
//!
//! Reasons share a kind if they have the same remedy. A run that could not have seen a failure is not weak: one of its
//! checks is not evaluated, and it does not pass.

use std::collections::BTreeSet;

use ordeal_history::display::printable;
use ordeal_plan::{Entry, Fault, FaultKind, KindSet, Options, Role, Settings, TIME_MS_MAX, Victims, seconds};
use ordeal_system::NodeRole;

use super::Concluded;
use crate::artifacts::fault_log::LoggedKinds;
use crate::artifacts::{Coverage, Event, Operations, Suggestion, Summary, Weakness};
use crate::hint;

/// The smallest share of operations that must complete, in percent. Followers may refuse most of the others.
const COMPLETED_PERCENT_MIN: usize = 15;
/// Fewer completed operations are too few, unless the rate and the time ask for no more.
const COMPLETED_MIN: usize = 100;
/// The skipped faults that a weakness names, so that it fits a few lines. The coverage has all.
const SKIPPED_NAMED_MAX: usize = 3;
/// Faults make many turns of an action fail, so only this many without a success show that it does not work.
const ACTION_FAILURES_MIN: u64 = 3;
/// A planned fault, role or episode did not get its turn.
pub(super) const MISSING_FAULTS: &str = "missing-faults";
/// A fault that the user asked for could not happen as it is written.
pub(super) const SKIPPED_FAULTS: &str = "skipped-faults";
/// The weaknesses for which more time is a remedy.
const LACKS_TIME: [&str; 5] =
    [Weakness::FEW_OPERATIONS, MISSING_FAULTS, "no-failover", "unreached-episodes", "unreached-states"];

/// The coverage that a run was meant to have.
pub struct Expected {
    /// The kinds that its plan injects, given enough time.
    pub kinds: KindSet,
    /// The kinds that the system allows and this machine cannot inject.
    pub unavailable: KindSet,
    /// Whether another node can take over from a leader.
    pub fails_over: bool,
    /// The names of the user's own episodes.
    pub own_episodes: Vec<&'static str>,
    pub states: ExpectedStates,
    /// Whether every episode was to have a turn.
    pub is_time_auto: bool,
    /// Whether goals have ended it, so that a longer time would change nothing.
    pub has_goals: bool,
    /// Whether a weak run fails.
    pub is_required: bool,
    /// Whether a flag or a file asks for speed 1, as that of a system that does not work faster must, or the nodes were
    /// already running.
    pub keeps_real_time: bool,
}

/// The states that a run is weak without.
#[derive(Default)]
pub struct ExpectedStates {
    pub names: Vec<String>,
    /// Whether a follower should have installed a snapshot.
    pub installation: bool,
}

pub fn weaknesses(coverage: &Coverage, expected: &Expected, run: &Concluded) -> Vec<Weakness> {
    let time = &match has_drawn_episodes(run) && !expected.is_time_auto {
        _ if expected.has_goals => {
            let completed = run.result.summary.operations.completed.max(COMPLETED_MIN);
            Suggestion::value("until", format!("ops={}", 3 * completed))
        }
        true => Suggestion::AutoTime,
        false => {
            Suggestion::Time(Some((3 * run.result.summary.settings.time_ms).min(TIME_MS_MAX).div_ceil(1_000)))
        }
    };
    let failover = no_failover(coverage, run, time).filter(|_| expected.fails_over);
    let operations = few_operations(
        run.result.summary.operations,
        &run.result.summary.settings,
        coverage.lowest_rate,
        time,
    );
    [
        coverage.speed.as_ref().and_then(|speed| speed.too_high.clone()),
        unavailable_faults(expected),
        failover,
        skipped_faults(coverage),
        missing_faults(coverage, expected, &run.result.summary, time),
        super::roles::spared_roles(coverage, time),
        super::roles::idle_faults(coverage, run, time),
        unreached_episodes(coverage, expected, time),
        unreached_states(coverage, &expected.states, time),
        unfired_triggers(coverage),
        super::stalls::missing_stalls(coverage),
        unconfirmed_restart(coverage),
        short_episodes(coverage, time),
        missing_episodes(coverage, run, time).filter(|_| expected.is_time_auto),
        // The speed of commands is their own.
        operations.filter(|_| coverage.commands.is_none()),
        unfinished_drivers(coverage, time),
        failed_actions(coverage),
        early_commands(coverage),
        no_victim(coverage, &run.result.summary),
        closed_client_port(coverage),
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// Returns advice for a run that passed with few episodes, unless its weaknesses give the same.
pub fn few_episodes_hint(coverage: &Coverage, expected: &Expected, run: &Concluded) -> Option<String> {
    let is_new = coverage.weak.iter().all(|it| !LACKS_TIME.contains(&it.kind.as_str()));
    let has_victim = no_victim(coverage, &run.result.summary).is_none();
    (has_tested_little(coverage, run)
        && is_new
        && has_victim
        && has_drawn_episodes(run)
        && !expected.has_goals
        && !expected.is_time_auto)
        .then(|| "try --time auto, which gives every episode a turn".to_owned())
}

/// Returns a higher speed for a run that passed with few episodes or is weak, if it waited for timers.
pub fn speed_hint(coverage: &Coverage, expected: &Expected, run: &Concluded) -> Option<u32> {
    if expected.keeps_real_time
        || !has_tested_little(coverage, run)
        || run.result.summary.run_dir().is_routed()
    {
        return None;
    }
    // A higher speed would leave even more outcomes unknown.
    let Operations { completed, unknown, .. } = run.result.summary.operations;
    if unknown > completed {
        return None;
    }
    super::speed::suggested(coverage, run.result.summary.clients_ms)
}

fn has_tested_little(coverage: &Coverage, run: &Concluded) -> bool {
    coverage.episodes.len() < Options::EPISODES_MIN.min(run.plan.entries.len()) || !coverage.weak.is_empty()
}

fn has_drawn_episodes(run: &Concluded) -> bool {
    run.plan.entries.iter().any(Entry::is_untimed_episode)
}

fn missing_episodes(coverage: &Coverage, run: &Concluded, time: &Suggestion) -> Option<Weakness> {
    let mut names =
        BTreeSet::from_iter(run.plan.entries.iter().filter_map(|entry| Some(entry.episode()?.name.clone())));
    names.retain(|name| coverage.episodes.iter().all(|episode| episode.name != *name));
    let names = Vec::from_iter(names).join(", ");
    (!names.is_empty()).then(|| Weakness::new(MISSING_FAULTS, format!("no time for {names}"), time))
}

fn no_failover(coverage: &Coverage, run: &Concluded, time: &Suggestion) -> Option<Weakness> {
    if coverage.failovers + coverage.leader_changes > 0 {
        return None;
    }
    let has_probe = run.events.iter().any(|event| matches!(event, Event::Leader { .. }));
    let timed = run.events.iter().filter_map(|event| match event {
        Event::FaultBegan {
            kind: FaultKind::Kill | FaultKind::Pause | FaultKind::Partition, done, ..
        } => done.as_ref(),
        _ => None,
    });
    let on_leader = timed.filter(|entry| entry.fault().is_some_and(hits_leader));
    let longest_ms = coverage.leaderless_ms.or(on_leader.map(|it| it.for_ms).max().filter(|_| has_probe))?;
    let victim = if has_probe { "the leader" } else { "a node" };
    let (failover_s, probe) =
        ((2 * longest_ms).div_ceil(1_000).max(1), if has_probe { "" } else { ", a [leader] probe" });
    let flags = match coverage.episodes.is_empty() {
        true => hint!["longer faults"],
        false => hint![time, ", ", Suggestion::value("failover", format!("{failover_s}s"))],
    };
    Some(Weakness::new(
        "no-failover",
        format!("no failover, although {victim} was gone for up to {}", seconds(longest_ms / 100 * 100)),
        hint![flags, probe, ", or `fails_over = false` in the system file"],
    ))
}

fn missing_faults(
    coverage: &Coverage,
    expected: &Expected,
    summary: &Summary,
    time: &Suggestion,
) -> Option<Weakness> {
    let kinds = expected.kinds.filter(|kind| !coverage.verified_kinds().can_inject(kind));
    if kinds.is_empty() {
        return None;
    }
    let names = kinds.names();
    let were_skipped = kinds.difference(LoggedKinds::read(&summary.run_dir()).all()).is_empty();
    let hint = if were_skipped || coverage.episodes.is_empty() {
        hint!["`ordeal show`, which says why they were skipped, and a longer ", Suggestion::Time(None)]
    } else {
        hint![time, ", or ", Suggestion::value("first", names.join(","))]
    };
    Some(Weakness::new(MISSING_FAULTS, format!("never injected: {kinds}"), hint))
}

fn unavailable_faults(expected: &Expected) -> Option<Weakness> {
    if expected.unavailable.is_empty() {
        return None;
    }
    let reason = format!("this machine cannot inject {}", expected.unavailable);
    let hint = "the remedy of `ordeal doctor`, or `faults` in the system file without those kinds";
    Some(Weakness::new(Weakness::UNAVAILABLE_FAULTS, reason, hint))
}

fn skipped_faults(coverage: &Coverage) -> Option<Weakness> {
    let skipped = &coverage.skipped_faults;
    if skipped.is_empty() {
        return None;
    }
    let (named, others) = skipped.split_at(skipped.len().min(SKIPPED_NAMED_MAX));
    let mut reason = format!("skipped: {}", named.join("; "));
    if !others.is_empty() {
        reason += &format!("; and {} more", others.len());
    }
    Some(Weakness::new(SKIPPED_FAULTS, reason, "other times or nodes for those lines of the schedule"))
}

/// A built-in episode tries a goal that a correct system may refuse, but the user's own is the point of the test.
fn unreached_episodes(coverage: &Coverage, expected: &Expected, time: &Suggestion) -> Option<Weakness> {
    let describe = |name: &&str| {
        let turns = Vec::from_iter(coverage.episodes.iter().filter(|episode| episode.name == *name));
        let first = turns.first().filter(|_| turns.iter().all(|turn| !turn.reached))?;
        Some(format!("{name} ({})", first.missing.as_deref().unwrap_or("it injected no fault")))
    };
    let unreached = Vec::from_iter(expected.own_episodes.iter().filter_map(describe)).join(", ");
    let hint = hint![time, " or shorter waits if it ran out of time; coverage.json has its steps"];
    (!unreached.is_empty())
        .then(|| Weakness::new("unreached-episodes", format!("never reached: {unreached}"), hint))
}

fn unreached_states(coverage: &Coverage, expected: &ExpectedStates, time: &Suggestion) -> Option<Weakness> {
    let is_unreached = |name: &&str| coverage.states.get(*name).is_none_or(|count| count.under_faults == 0);
    let mut names = Vec::from_iter(expected.names.iter().map(String::as_str).filter(is_unreached));
    if expected.installation && coverage.snapshots_installed == Some(0) {
        names.push("snapshot installation");
    }
    let hint =
        hint![time, ", or settings that make it more frequent; docs/faults.md#rare-states explains them"];
    (!names.is_empty()).then(|| {
        Weakness::new("unreached-states", format!("never seen under a fault: {}", names.join(", ")), hint)
    })
}

fn unfired_triggers(coverage: &Coverage) -> Option<Weakness> {
    (!coverage.unfired_triggers.is_empty()).then(|| {
        let reason = format!("never fired: {}", coverage.unfired_triggers.join("; "));
        Weakness::new(
            SKIPPED_FAULTS,
            reason,
            hint!["an event from the run's observations.jsonl, or a longer ", Suggestion::Time(None)],
        )
    })
}

fn unfinished_drivers(coverage: &Coverage, time: &Suggestion) -> Option<Weakness> {
    let commands = coverage.commands.as_ref()?;
    let names = commands.unfinished(|kind| !kind.is_check()).join(", ");
    if names.is_empty() {
        return None;
    }
    let hint = hint![time, ", or a longer `timeout` in [commands]"];
    Some(Weakness::new(Weakness::FEW_OPERATIONS, format!("{}: {names}", commands.lack()), hint))
}

fn failed_actions(coverage: &Coverage) -> Option<Weakness> {
    let mut reasons = Vec::new();
    for (name, count) in &coverage.actions {
        if count.succeeded == 0 && count.failed >= ACTION_FAILURES_MIN {
            let error = count.last_error.as_deref().unwrap_or_default();
            reasons.push(format!("the action {name} failed in all {} tries: {error}", count.failed));
        }
    }
    if reasons.is_empty() {
        return None;
    }
    let hint = "to correct it in [actions]; `ordeal logs` has each try";
    Some(Weakness::new("failed-actions", printable(&reasons.join("; ")), hint))
}

fn early_commands(coverage: &Coverage) -> Option<Weakness> {
    let hint = "a health check that passes after the set-up, or a longer `start_timeout`";
    let reason = "the commands began before set-up was complete";
    coverage.commands.as_ref()?.began_early.then(|| Weakness::new("early-commands", reason, hint))
}

fn closed_client_port(coverage: &Coverage) -> Option<Weakness> {
    let roles = coverage.roles_without_client_port.join(", ");
    (!roles.is_empty()).then(|| {
        let reason =
            format!("clients were sent to {roles}, where nothing listens on the inherited client port");
        Weakness::new("closed-client-port", reason, "`ports = {}` for a role that serves no clients")
    })
}

fn no_victim(coverage: &Coverage, summary: &Summary) -> Option<Weakness> {
    let kinds = &summary.settings.faults;
    let is_spared = |role: &NodeRole| role.kinds().within(kinds).is_empty();
    // A system without named roles has none that could be spared.
    let are_all_spared = !coverage.roles.is_empty() && coverage.roles.iter().all(is_spared);
    let has_no_victim = are_all_spared && summary.faults.iter().all(|count| count.verified == 0);
    (coverage.commands.is_some() && !kinds.is_empty() && has_no_victim).then(|| {
        let hint = "`faults = [\"kill\"]` for a service that has commands, which is otherwise spared";
        Weakness::new(SKIPPED_FAULTS, "no fault was injected", hint)
    })
}

fn unconfirmed_restart(coverage: &Coverage) -> Option<Weakness> {
    let hint = hint![
        Suggestion::value("faults", "power"),
        ", and check that a node keeps all its files in its data directory"
    ];
    Some(Weakness::new("unconfirmed-restart", coverage.audit.as_ref()?.unconfirmed.clone()?, hint))
}

fn short_episodes(coverage: &Coverage, time: &Suggestion) -> Option<Weakness> {
    let (short, all) = (coverage.episodes_cut_short, coverage.episodes.len() as u64);
    // The end of the run cuts one short.
    (short > 1 && 2 * short >= all)
        .then(|| Weakness::new(MISSING_FAULTS, format!("{short} of {all} episodes ran out of time"), time))
}

fn few_operations(
    operations: Operations,
    settings: &Settings,
    lowest_rate: Option<u64>,
    time: &Suggestion,
) -> Option<Weakness> {
    let Operations { completed, failed, unknown } = operations;
    let (sent, requested) =
        (completed + failed + unknown, u64::from(settings.rate) * settings.time_ms / 1_000);
    let is_few = 100 * completed < COMPLETED_PERCENT_MIN * sent
        || unknown > completed
        || (completed < COMPLETED_MIN && 2 * (completed as u64) < requested);
    let timeout = Suggestion::value("op-timeout", format!("{}ms", 3 * settings.op_timeout_ms));
    let hint = match (unknown > failed, lowest_rate) {
        (true, Some(rate)) => hint![timeout, " and ", Suggestion::value("rate", rate)],
        (true, None) => hint![timeout],
        (false, _) => {
            hint![time, ", or fewer kinds in ", Suggestion::Faults]
        }
    };
    is_few.then(|| {
        Weakness::new(
            Weakness::FEW_OPERATIONS,
            format!("only {completed} of {sent} operations completed"),
            hint,
        )
    })
}

fn hits_leader(fault: &Fault) -> bool {
    matches!(fault.victims, Some(Victims::Role { role: Role::Leader, .. }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_are_few_relative_to_those_sent_and_requested() {
        for (rate, completed, failed, unknown, is_weak) in [
            (500, 313, 1_000, 2_321, true),
            (500, 900, 0, 1_000, true),
            (500, 60, 0, 0, true),
            (500, 4_000, 9_000, 300, false),
            (2, 55, 0, 3, false),
        ] {
            let settings =
                Settings { rate, time_ms: 30_000, ..Options::default().settings_for(1, Vec::new()) };
            let found = few_operations(
                Operations { completed, failed, unknown },
                &settings,
                None,
                &Suggestion::AutoTime,
            );
            assert_eq!(found.is_some(), is_weak, "{completed} completed at rate {rate}");
        }
    }
}
