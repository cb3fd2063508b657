//! Judges the speed of a run: whether a higher one would help, and whether the machine kept up with its own.
//!
//! At speed K, disks and processors look K times slower to the nodes. A safe system must survive that, so a violation
//! or a crash stands at any speed. A missed deadline may be the machine's fault, so it must recur at speed 1.

use std::collections::BTreeMap;

use ordeal_history::{History, Outcome};
use ordeal_output::problem::{Problem, ProblemKind};

use super::full_stop;
use crate::artifacts::{
    Coverage, Event, FaultSpan, RunResult, RunVerdict, SpeedRecord, StoreError, Suggestion, Weakness, spans,
};

/// The shortest real failover that a suggestion leads to. Below it, scheduling delays begin to cause elections.
const FAILOVER_MS_MIN: u64 = 200;
/// Above this speed, starts and syncs take most of an episode, so there is little to gain.
const SUGGESTED_MAX: u64 = 10;
/// An episode takes about five failovers, so a run that is shorter than this many has fewer than ten episodes.
const FAILOVERS_PER_RUN_MIN: u64 = 50;
/// A start is not calm if this share of its operations timed out. A few do while the clients connect.
const UNKNOWN_PERCENT_MAX: usize = 20;
const UNKNOWN_MIN: usize = 10;

/// Returns a speed for a run of `time_ms` that tested little, if it spent that time waiting for timers.
pub(crate) fn suggested(coverage: &Coverage, time_ms: u64) -> Option<u32> {
    // A wait that saw no failover is a lower bound of the failover time.
    let wait_ms = coverage.failover_ms.or(coverage.leaderless_ms)?;
    let current = coverage.speed.as_ref().map_or(1, |speed| u64::from(speed.factor));
    let speed = (wait_ms * current / FAILOVER_MS_MIN).min(SUGGESTED_MAX);
    let keeps_up = coverage.speed.as_ref().is_none_or(|speed| speed.too_high.is_none());
    let helps = keeps_up && wait_ms * FAILOVERS_PER_RUN_MIN >= time_ms && speed >= 2 * current;
    speed.try_into().ok().filter(|_| helps)
}

/// Returns the evidence that a speed is too high, if the cluster was not calm under load before the first fault.
pub fn too_high(factor: u32, events: &[Event], history: &History) -> Option<Weakness> {
    let from_ns = history.operations.iter().map(|operation| operation.invoked_ns).min()?;
    let calm = from_ns..first_disturbance_ns(events);
    let mut leaders = BTreeMap::new();
    let is_change = |event: &&Event| {
        let Event::Leader { at_ns, group, term, node } = event else { return false };
        leaders.insert(*group, (*node, *term)).is_some_and(|last| last != (*node, *term))
            && calm.contains(at_ns)
    };
    let changes = events.iter().filter(is_change).count();
    let returns = history.operations.iter().filter_map(|operation| operation.returned.as_ref());
    let returns = returns.filter(|(at_ns, _)| calm.contains(at_ns));
    let unknown = returns.clone().filter(|(_, outcome)| matches!(outcome, Outcome::Unknown(_))).count();
    unrest(factor, changes, (unknown, returns.count()))
}

/// Returns whether all bugs that a run has found are missed deadlines.
pub fn is_liveness_only(problems: &[Problem]) -> bool {
    let mut bugs = problems.iter().filter(|problem| problem.is_bug());
    problems.first().is_some_and(Problem::is_bug) && bugs.all(|bug| bug.kind == ProblemKind::NotRecovered)
}

/// Makes the verdict unknown if the run only missed deadlines, and did not at speed 1.
pub fn reconsider(result: &mut RunResult, speed: &SpeedRecord) -> Result<(), StoreError> {
    if !speed.is_unconfirmed() {
        return Ok(());
    }
    let mut problems = result.problems.clone();
    let is_partial = speed.replay.is_some_and(|replay| replay.is_partial());
    let doubt = if is_partial { "and not confirmed" } else { "but not" };
    for problem in problems.iter_mut().filter(|problem| problem.is_bug()) {
        let text = format!("at speed {}, {doubt} at speed 1: {}", speed.factor, problem.text);
        *problem = Problem::new(ProblemKind::Undecided, text);
    }
    result.summary.verdict = RunVerdict::NotJudged;
    result.summary.sentence = problems.first().map(|first| full_stop(&first.text)).unwrap_or_default();
    result.set_problems(problems)
}

/// Returns the time of the first fault or crash, or else the end of the load.
fn first_disturbance_ns(events: &[Event]) -> u64 {
    let others = events.iter().filter_map(|event| match event {
        Event::Crashed { at_ns, .. } | Event::FaultMissed { at_ns, .. } => Some(*at_ns),
        Event::Phase { at_ns, phase } if phase == "heal" => Some(*at_ns),
        Event::Stopped { stop } => Some(stop.found_ns),
        _ => None,
    });
    spans(events).iter().map(FaultSpan::asked_ns).chain(others).min().unwrap_or(u64::MAX)
}

fn unrest(factor: u32, leader_changes: usize, (unknown, ended): (usize, usize)) -> Option<Weakness> {
    let evidence = if leader_changes > 0 {
        ordeal_history::display::counted(leader_changes, "leader change")
    } else if unknown >= UNKNOWN_MIN && 100 * unknown >= UNKNOWN_PERCENT_MAX * ended {
        format!("{}% timeouts", 100 * unknown / ended)
    } else {
        return None;
    };
    let reason = format!("speed {factor} is too high for this machine: {evidence} before any fault");
    Some(Weakness::new("speed-too-high", reason, Suggestion::value("speed", (factor / 2).max(1))))
}

#[cfg(test)]
mod tests {
    use ordeal_client::wire::NodeId;
    use ordeal_plan::Options;

    use super::*;
    use crate::artifacts::{RealTimeReplay, Recurrence};

    #[test]
    fn a_suggestion_keeps_the_real_failover_long_enough() {
        for (factor, failover_ms, leaderless_ms, time_ms, expected) in [
            (1, Some(3_300), None, 30_000, Some(10)),
            (1, Some(1_200), None, 30_000, Some(6)),
            (1, None, Some(10_000), 30_000, Some(10)),
            (1, Some(300), None, 5_000, None),
            (1, Some(1_200), None, 600_000, None),
            (1, None, None, 30_000, None),
            (2, Some(1_500), None, 30_000, Some(10)),
            (10, Some(3_000), None, 30_000, None),
        ] {
            let speed = (factor > 1).then(|| SpeedRecord { factor, ..SpeedRecord::default() });
            let coverage = Coverage { speed, failover_ms, leaderless_ms, ..Coverage::default() };
            assert_eq!(suggested(&coverage, time_ms), expected, "{failover_ms:?} at speed {factor}");
        }
    }

    #[test]
    fn a_start_is_calm_without_elections_and_with_few_timeouts() {
        assert_eq!(unrest(10, 1, (0, 900)).unwrap().hint, "--speed 5");
        assert_eq!(unrest(3, 0, (300, 900)).unwrap().hint, "--speed 1");
        assert!([(0, 0), (3, 4), (50, 900)].into_iter().all(|counts| unrest(10, 0, counts).is_none()));
    }

    #[test]
    fn only_elections_between_the_first_operation_and_the_first_fault_count() {
        let text = "{\"ordeal-history\":2,\"model\":\"key-value\"}\n\
                    {\"invoke\":{\"op\":0,\"client\":1,\"key\":\"x\",\"time_ns\":10,\"call\":\"read\"}}\n";
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, text).unwrap();
        let history = ordeal_history::read_file(file.path()).unwrap().history;
        let leader = |at_ns, term| Event::Leader { at_ns, group: 1, term, node: NodeId(1) };
        let crash =
            Event::Crashed { at_ns: 20, node: NodeId(1), how: String::new(), stderr_tail: Vec::new() };
        for (at_ns, term, is_high) in [(5, 2, false), (15, 1, false), (15, 2, true), (25, 2, false)] {
            let events = [leader(1, 1), leader(at_ns, term), crash.clone()];
            assert_eq!(too_high(10, &events, &history).is_some(), is_high, "term {term} at {at_ns}");
        }
    }

    #[test]
    fn only_a_missed_deadline_that_does_not_recur_becomes_undecided() {
        use ProblemKind::{Crash, Invariant, NotRecovered, NotRestarted};
        use Recurrence::{NotRecurred, OtherFailure, Recurred, Unknown};
        for (kinds, result, expected) in [
            (&[NotRecovered][..], NotRecurred, 11),
            (&[NotRecovered], Recurred, 12),
            (&[NotRecovered], OtherFailure, 12),
            (&[NotRecovered], Unknown, 12),
            (&[NotRecovered, Crash], NotRecurred, 12),
            (&[NotRestarted], NotRecurred, 12),
            (&[Invariant], NotRecurred, 10),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let problems = Vec::from_iter(kinds.iter().map(|kind| Problem::new(*kind, "n1 is stuck")));
            let liveness_only = is_liveness_only(&problems);
            let replay = Some(RealTimeReplay { result, ..RealTimeReplay::default() });
            let mut run = RunResult::load(summary(dir.path()));
            run.set_problems(problems).unwrap();
            reconsider(&mut run, &SpeedRecord { factor: 10, too_high: None, liveness_only, replay }).unwrap();
            assert_eq!((run.summary.exit, run.outcome().exit), (expected, expected), "{kinds:?}, {result:?}");
            assert_eq!(run.outcome().title == "unknown", expected == 11);
        }
    }

    fn summary(dir: &std::path::Path) -> crate::artifacts::Summary {
        let summary = serde_json::json!({
            "version": 1, "run": "", "dir": dir, "verdict": "valid", "sentence": "", "exit": 0,
            "findings": [], "system": "", "lab_reason": "",
            "settings": Options::default().settings_for(1, Vec::new()), "clients_ms": 0,
            "operations": {"completed": 0, "failed": 0, "unknown": 0}, "ok_per_s": 0,
            "latency_ms": {"p50": 0, "p99": 0, "max": 0}, "gap_longest_ms": 0, "keys": 0, "keys_unread": 0,
            "faults": [], "check_ms": 0, "anomalies": [], "anomalies_count": 0, "warnings": [],
        });
        serde_json::from_value(summary).unwrap()
    }
}
