//! The rules of the check, on hand-written runs.

use ordeal_plan::FaultKind;
use ordeal_system::file::jobs::Promise;
use ordeal_system::file::jobs::Promise::{AtLeastOnce, AtMostOnce, ExactlyOnce};
use ordeal_system::op::{Op, Value};

use super::*;
use crate::artifacts::jobs::{JOBS_VERSION, JobWait};
use crate::diagnosis::fault_context::tests::span;

const SECOND_NS: u64 = 1_000_000_000;

/// Each word is a job: the outcome of its submission (`o`k, `f`ailed or `u`nknown), and how often it ran. Job N is
/// submitted at N s, and runs half a second later on n1, and then every two seconds on n2.
fn judged(promise: Promise, end: Option<WaitEnd>, jobs: &str, spans: &[FaultSpan]) -> JobsCheck {
    let mut operations = Vec::new();
    let mut effects = Vec::new();
    for (job, word) in (1..).zip(jobs.split(' ')) {
        let (outcome, runs) = word.split_at(1);
        let completion = match outcome {
            "o" => Completion::Ok(Value::Null),
            "f" => Completion::Failed(String::new()),
            _ => Completion::Unknown(String::new()),
        };
        operations.push(Operation {
            id: job - 1,
            process: 0,
            op: Op::write("submit", job),
            completion,
            invoked_ns: job * SECOND_NS,
            returned_ns: Some(job * SECOND_NS + 1),
            node: Some("n3".to_owned()),
            is_final: false,
            is_error_expected: false,
        });
        for run in 0..runs.parse().unwrap() {
            let node = if run == 0 { "n1" } else { "n2" }.to_owned();
            effects.push(JobEffect { job, node, at_ns: (job + 2 * run) * SECOND_NS + SECOND_NS / 2 });
        }
    }
    judge(&record(promise, end), &operations, &effects, spans)
}

fn record(promise: Promise, end: Option<WaitEnd>) -> JobsRecord {
    let wait = end.map(|end| JobWait {
        end,
        from_ns: 60 * SECOND_NS,
        until_ns: 90 * SECOND_NS,
        idle_timeout_ms: 30_000,
    });
    let hostnames = [("n1".to_owned(), "worker1".to_owned())].into();
    JobsRecord { version: JOBS_VERSION, promise, hostnames, wait, flaw: None }
}

#[test]
fn each_promise_has_its_anomalies() {
    use Verdict::{Invalid, Unknown, Valid};
    let [idle, limit] = [WaitEnd::Idle, WaitEnd::Limit].map(Some);
    for (promise, end, jobs, verdict, kinds) in [
        (ExactlyOnce, idle, "o1 u0 u1 f0", Valid, &[][..]),
        (AtLeastOnce, idle, "o2 u2", Valid, &[]),
        (AtMostOnce, idle, "o1 o0", Valid, &[]),
        (AtLeastOnce, idle, "o1 o0 o2", Invalid, &[LOST]),
        (AtMostOnce, idle, "o1 o0 u2", Invalid, &[REPEATED]),
        (ExactlyOnce, idle, "o1 o0 o2", Invalid, &[LOST, REPEATED]),
        (AtLeastOnce, idle, "o1 f1", Invalid, &[REFUSED]),
        (AtLeastOnce, idle, "o1 o0 o0 o0 o0", Invalid, &[LOST]),
        (AtLeastOnce, idle, "o1 o0 o0 u0 o0 o0 o0", Invalid, &[STUCK]),
        (AtLeastOnce, idle, "o0 o1 o0 o0 o0 o0 o0", Invalid, &[STUCK, LOST]),
        (AtLeastOnce, limit, "o1 o0 o1", Unknown, &[]),
        (AtLeastOnce, None, "o1 o0 o1", Unknown, &[]),
        (ExactlyOnce, limit, "o2 o0", Invalid, &[REPEATED]),
        (AtMostOnce, idle, "o0 o0", Unknown, &[]),
    ] {
        let analysis = judged(promise, end, jobs, &[]).analysis;
        let found = Vec::from_iter(analysis.violations.iter().map(|violation| violation.kind));
        assert_eq!((analysis.verdict, &found[..]), (verdict, kinds), "{promise} {end:?} {jobs}");
    }
}

#[test]
fn a_pass_names_what_it_permitted_and_a_wait_that_was_too_short() {
    assert_eq!(
        judged(AtLeastOnce, Some(WaitEnd::Decided), "o2 o3", &[]).analysis.permitted,
        [(REPEATED, 2)].into()
    );
    assert_eq!(judged(AtMostOnce, Some(WaitEnd::Idle), "o1 o0", &[]).analysis.permitted, [(LOST, 1)].into());
    let analysis = judged(AtMostOnce, Some(WaitEnd::Limit), "o1 o0", &[]).analysis;
    assert_eq!((analysis.verdict, analysis.warnings.len(), analysis.permitted.len()), (Verdict::Valid, 1, 0));
}

#[test]
fn jobs_that_the_last_fault_destroyed_are_lost_and_not_stuck() {
    let spans = [span(FaultKind::Power, "power n3", 6_500, 8_000)];
    let analysis = judged(AtLeastOnce, Some(WaitEnd::Idle), "o1 o0 o0 o0 o0 o0", &spans).analysis;
    assert_eq!((analysis.violations[0].kind, analysis.violations[0].count), (LOST, 5));
}

#[test]
fn a_violation_names_the_nodes_and_only_the_faults_of_its_window() {
    let kill = |name, ms| span(FaultKind::Kill, name, ms, ms + 100);
    let spans = [kill("kill n4", 500), kill("kill n5", 2_200), kill("kill n6", 6_000)];
    for (jobs, nodes, until_ms) in
        [("o1 o0 o1 o1 o1 o1 o1", ["n3", "worker1"], 5_500), ("o1 o2 o1", ["worker1", "n2"], 4_500)]
    {
        let check = judged(ExactlyOnce, Some(WaitEnd::Idle), jobs, &spans);
        let window = Window {
            from_ns: 2 * SECOND_NS,
            until_ns: until_ms * 1_000_000,
            fault_starts_ns: vec![2_200_000_000],
            job: 2,
        };
        assert_eq!((check.window, check.analysis.counterexample[0]), (Some(window), 1));
        let sentence = check.analysis.sentence;
        assert!(nodes.iter().all(|node| sentence.contains(node)), "{sentence}");
        assert_eq!(
            ["n4", "n5", "n6"].map(|node| sentence.contains(node)),
            [false, true, false],
            "{sentence}"
        );
    }
}

#[test]
fn a_window_without_faults_names_the_nearest_ones() {
    let spans = [(4, 100), (5, 500), (6, 9_000), (7, 9_500)]
        .map(|(node, ms)| span(FaultKind::Kill, &format!("kill n{node}"), ms, ms + 100));
    let sentence = judged(AtLeastOnce, Some(WaitEnd::Idle), "o1 o0 o1", &spans).analysis.sentence;
    assert_eq!(
        ["n4", "n5", "n6", "n7"].map(|node| sentence.contains(node)),
        [false, true, true, false],
        "{sentence}"
    );
}

#[test]
fn an_id_that_was_never_submitted_accuses_nobody() {
    let effects = [JobEffect { job: 7, node: "n1".to_owned(), at_ns: 0 }];
    let analysis = judge(&record(AtLeastOnce, Some(WaitEnd::Idle)), &[], &effects, &[]).analysis;
    assert_eq!(analysis.verdict, Verdict::Unknown);
    assert!(analysis.sentence.contains("n1 wrote 7"), "{}", analysis.sentence);
}
