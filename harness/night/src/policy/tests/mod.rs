//! Tests of the policy with invented results: `golden` scripts for single rules, and `random` nights for the invariants.

mod golden;
mod random;
mod simulator;

use std::collections::BTreeSet;

use ordeal_output::exit::Cause;
use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_plan::{Options, Schedule};
use ordeal_results::artifacts::FaultCell;

use super::{Machine, Night};
use crate::config::Settings;
use crate::outcome::{Failure, Outcome, RunDetails};
use crate::record::{Record, VERSION, is_bug, is_inconclusive};

/// The goal that every invented run reaches.
const GOAL: &str = "a goal";

fn record(id: &str, settings: Settings) -> Record {
    Record { version: VERSION, id: id.to_owned(), settings, ..Record::default() }
}

fn start(records: Vec<Record>) -> Night {
    Night::new(records, Options::default(), Machine { cores: 4.0, has_quota: false })
}

/// Returns the night that `--resume` makes of what another has saved.
fn resumed(records: &[Record]) -> Night {
    start(serde_json::from_str(&serde_json::to_string(records).unwrap()).unwrap())
}

fn violation(symptom: &str) -> Problem {
    Problem::new(ProblemKind::Anomaly, symptom)
}

fn crash(symptom: &str) -> Problem {
    Problem::new(ProblemKind::Crash, symptom)
}

/// Returns a run with these problems, whose clients have had ten operations a second and two faults.
fn run(problems: Vec<Problem>, load_ms: u64, schedule: &Schedule) -> Outcome {
    let code = problems.first().map_or(0, |problem| problem.cause.code());
    let schedule = (code != 0).then(|| schedule.clone());
    let details = RunDetails {
        schedule,
        is_conclusive: !is_inconclusive(code),
        length_ms: load_ms,
        ..RunDetails::default()
    };
    let failures = problems.into_iter().map(Failure::of).collect();
    let mut outcome = Outcome { code, failures, load_ms, run: Some(details), ..Outcome::default() };
    if load_ms > 0 {
        let checked = &mut outcome.checked;
        checked.counts.operations = load_ms.div_ceil(100);
        checked.counts.faults = 2;
        checked.situations.insert(GOAL.to_owned(), 1);
        let cell = FaultCell { faults: 2, ..FaultCell::default() };
        checked.by_role.roles.entry("nodes".to_owned()).or_default().insert("kill".to_owned(), cell);
    }
    outcome
}

/// Returns a child that has ended without a verdict.
fn broken_off(problem: Problem) -> Outcome {
    Outcome { code: problem.cause.code(), failures: vec![Failure::of(problem)], ..Outcome::default() }
}

fn interruption() -> Problem {
    Problem::of(Cause::Interrupted, "interrupted")
}

/// Returns the signatures of the bugs that fail a night, on any of its shards.
fn failing(night: &[Record]) -> BTreeSet<String> {
    let mut signatures = BTreeSet::new();
    for record in night {
        let bugs = record
            .groups
            .iter()
            .filter(|(signature, group)| is_bug(group.code) && record.is_failed_by(signature));
        signatures.extend(bugs.map(|(signature, _)| signature.clone()));
    }
    signatures
}
