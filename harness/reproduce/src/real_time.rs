//! Replays a failure at speed 1 after a faster run has found it, and records whether it recurred.
//!
//! The whole schedule would take K times as long as the run, so only the faults around the failure are replayed.
//! The record says how many those were, because a replay that passes proves nothing about the others.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ordeal_base::latch::Latch;
use ordeal_base::units::millis;
use ordeal_lab as lab;
use ordeal_lab::clocks::Speed;
use ordeal_lab::{LabKind, NetChoice};
use ordeal_output::interrupt::Interrupt;
use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_output::progress::{explain, say};
use ordeal_plan::timing::rescale;
use ordeal_plan::{Entry, Schedule, has_episodes, timed_families};
use ordeal_results::artifacts::result::RunResult;
use ordeal_results::artifacts::{RealTimeReplay, Recurrence, Summary};
use ordeal_run::amend::add_real_time_replay;
use ordeal_run::request::SkippedReplays;
use ordeal_run::spec::TestSpec;

use super::names::is_name_of;
use super::replay::{REAL_TIME_DIR, Replay};
use super::reproducer::Reproducer;
use super::sought::ReplayOutcome;

/// The user is waiting for the verdict, so no replay starts that would probably end after this time.
const BUDGET: Duration = Duration::from_secs(60);
/// A replay that is still running after this time is abandoned. It needs more than the budget to show a stuck
/// cluster, which takes at least 30 s without progress after the faults.
const TIME_MAX: Duration = Duration::from_secs(180);
/// The time for which one replay repeats its faults. With start-up and checking, three fit into the budget.
const REPLAY_TIME: Duration = Duration::from_secs(15);
const REPLAYS_MAX: usize = 3;

/// Replays the failure of a run at this speed, if it needs that, and revises its summary. An error or an interrupt
/// leaves the verdict as it is.
pub fn replay_failure(result: &mut RunResult, spec: &TestSpec) {
    let (speed, net) = (spec.options.speed(), spec.environment.net);
    let is_skipped = is_skipped(&spec.guidance.skipped_replays, &result.problems);
    let is_interrupted = || Interrupt::watch(Arc::new(Latch::new())).is_ok_and(|it| it.is_requested());
    if !speed.is_fast() || !result.is_bug() || is_skipped || is_interrupted() {
        return;
    }
    let seconds = BUDGET.as_secs();
    say(&format!("failed at speed {speed}; replaying at speed 1 for about {seconds} s, which Ctrl-C skips"));
    let (since, mut record) = (Instant::now(), RealTimeReplay::default());
    if let Err(error) = replay(&result.summary, speed, net, &mut record) {
        say(&format!("warning: {}", explain(&error.context("the replay at speed 1 ended early"))));
        record.result =
            if record.result == Recurrence::NotRecurred { Recurrence::Unknown } else { record.result };
    }
    record.time_ms = millis(since.elapsed());
    if let Err(error) = add_real_time_replay(result, record) {
        say(&format!("warning: {}", explain(&error.context("store the replay at speed 1"))));
    }
}

/// Returns whether a list has the failure of a run with these problems, the most serious first.
pub fn is_skipped(skipped: &SkippedReplays, problems: &[Problem]) -> bool {
    match (skipped, problems.first()) {
        (SkippedReplays::All, _) => true,
        (SkippedReplays::None, _) | (_, None) => false,
        (SkippedReplays::Listed { names, all_but_deadlines }, Some(first)) => {
            names.iter().any(|name| is_name_of(name, &first.signature))
                || (*all_but_deadlines && problems.iter().all(|it| it.kind != ProblemKind::NotRecovered))
        }
    }
}

fn replay(
    summary: &Summary,
    speed: Speed,
    net: NetChoice,
    record: &mut RealTimeReplay,
) -> anyhow::Result<()> {
    let since = Instant::now();
    let store = summary.run_dir().path().join(REAL_TIME_DIR);
    let mut original = Replay::of(&summary.run_dir())?;
    original.use_stored_system();
    record.candidate_faults = Some(candidate_faults(&original.schedule, original.window_ms));
    // A change of members or shards cannot simply be made again.
    let faults = &original.schedule.entries;
    let is_once =
        !has_episodes(faults) && timed_families(faults).iter().any(|it| it.is_change() || it.is_of_groups());
    original.schedule.options.speed = Some(Speed::REAL);
    original.schedule.options.repeat = Some(!is_once);
    let scripts = scripts(&original.schedule, original.window_ms, speed);
    let mut reproducer = Reproducer::new(&original, net, store.clone(), Some(1))?;
    reproducer.abandon_at = Some(since + TIME_MAX);
    let mut replay_all = || {
        for schedule in scripts.iter().cycle().take(REPLAYS_MAX) {
            // This process may be in the sandbox, whose network the original run has used.
            let attempt =
                lab::apart(summary.lab.unwrap_or(LabKind::Proxy), || reproducer.run_replay(schedule, &[]))?;
            say(&format!("replay at speed 1: {}", attempt.describe()));
            let result = match attempt.outcome {
                ReplayOutcome::Recurred => Recurrence::Recurred,
                ReplayOutcome::OtherFailure { .. } => Recurrence::OtherFailure,
                ReplayOutcome::Passed => Recurrence::NotRecurred,
                ReplayOutcome::Inconclusive(_) => Recurrence::Unknown,
            };
            note_replay(record, schedule, result);
            if result == Recurrence::Recurred || since.elapsed() + attempt.took > BUDGET {
                break;
            }
        }
        Ok(())
    };
    let result = replay_all();
    drop(reproducer);
    if record.result < Recurrence::OtherFailure {
        // A failure to remove them only wastes space.
        let _ = std::fs::remove_dir_all(store);
    }
    result
}

fn note_replay(record: &mut RealTimeReplay, schedule: &Schedule, result: Recurrence) {
    if result != Recurrence::Unknown {
        record.replays += 1;
        record.replayed_faults = record.replayed_faults.max(Some(schedule.entries.len()));
    }
    record.result = record.result.max(result);
}

/// Returns schedules for speed 1 with the faults around the failure, the longest first.
fn scripts(original: &Schedule, window_ms: Option<(u64, u64)>, speed: Speed) -> Vec<Schedule> {
    let span_ms = millis(speed.to_real(REPLAY_TIME));
    let mut scripts = suspected_schedules(original, window_ms.unwrap_or((u64::MAX, u64::MAX)), span_ms);
    for schedule in &mut scripts {
        rescale(&mut schedule.entries, schedule.options.time.as_mut(), speed, Speed::REAL);
        schedule.options.time = Some(schedule.options.time.map_or(REPLAY_TIME, |time| time.min(REPLAY_TIME)));
    }
    scripts
}

/// Returns schedules with only the faults around a window, the longest first. The faults of each are moved to the start
/// of the run, and all begin within `span_ms`.
fn suspected_schedules(original: &Schedule, (from_ms, until_ms): (u64, u64), span_ms: u64) -> Vec<Schedule> {
    let entries = &original.entries;
    if entries.is_empty() {
        return vec![original.clone()];
    }
    let running_at = |at_ms| entries.iter().rposition(|entry| entry.at_ms <= at_ms).unwrap_or(0);
    let last = running_at(until_ms);
    let first = running_at(from_ms).min(last);
    let mut ranges = vec![first..=first, last..=last, first..=last.min(first + 2)];
    ranges.extend([1, 3, 9, first].map(|before| first.saturating_sub(before)..=last));
    let mut schedules = Vec::new();
    for range in ranges {
        let faults = &entries[range];
        let moved: Vec<Entry> =
            faults.iter().map(|entry| entry.moved_to(entry.at_ms - faults[0].at_ms)).collect();
        let schedule = Schedule { options: original.options.clone(), entries: moved };
        if schedule.entries.iter().all(|entry| entry.at_ms <= span_ms) && !schedules.contains(&schedule) {
            schedules.push(schedule);
        }
    }
    schedules.sort_by_key(|schedule| std::cmp::Reverse(schedule.entries.len()));
    schedules
}

/// Counts the faults that began before the end of the failure's window. Without a window, any fault may be the cause.
fn candidate_faults(original: &Schedule, window_ms: Option<(u64, u64)>) -> usize {
    let until_ms = window_ms.map_or(u64::MAX, |(_, until_ms)| until_ms);
    original.entries.iter().filter(|planned| planned.at_ms <= until_ms).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_faults_before_the_failure_are_replayed_within_the_limit() {
        let lines = (0..30).map(|at| format!("{at} episode partition seed {at} for 1\n"));
        let original: Schedule = format!("set time 30s\n{}", String::from_iter(lines)).parse().unwrap();
        let speed = Speed::new(10).unwrap();
        let expected =
            "set time 15s\n0 episode partition seed 19 for 10\n10 episode partition seed 20 for 10";
        assert_eq!(scripts(&original, Some((20_100, 20_900)), speed)[0], expected.parse().unwrap());
        assert_eq!(scripts(&Schedule::default(), None, speed), ["set time 15s".parse().unwrap()]);
    }

    #[test]
    fn a_failure_is_said_not_to_recur_only_if_every_candidate_was_replayed() {
        let original: Schedule =
            "set time 30s\n1 kill n1 for 9\n20 pause n1 for 0.1\n21 kill n2 for 0.1".parse().unwrap();
        for (window_ms, expected) in [
            (None, "1 replay passed, but with only 2 of the 3 faults before the failure"),
            (Some((20_000, 20_500)), "1 replay passed, but with only 1 of the 2 faults before the failure"),
            (Some((2_000, 3_000)), "the failure did not recur in 1 replay"),
        ] {
            let longest = &scripts(&original, window_ms, Speed::new(10).unwrap())[0];
            let candidates = Some(candidate_faults(&original, window_ms));
            let mut record = RealTimeReplay { candidate_faults: candidates, ..RealTimeReplay::default() };
            note_replay(&mut record, longest, Recurrence::NotRecurred);
            assert_eq!((record.result, record.to_string().as_str()), (Recurrence::NotRecurred, expected));
        }
    }
}
