//! Tests that reports are well-formed, escaped and bounded, and put the verdict first.

use std::collections::BTreeSet;

use ordeal_cluster::Evidence;
use ordeal_history::{
    Answer, Budget, Call, Claim, ClientId, History, OpId, Operation, Outcome, Value, check,
};
use ordeal_plan::{FaultKind, Plan, ReadLevel, Settings, WorkloadName, draw};
use ordeal_results::artifacts::{
    AnomalyRecord, Availability, Event, FaultCount, FaultUnavailability, Finding, RunResult, RunVerdict,
    SUMMARY_VERSION, Stop, Summary, Unavailability, Wait,
};
use ordeal_results::verdict::{Concluded, SavedFile, metrics, window};

use super::*;

const EVIL: &str = "<script>alert('\"&')</script>";

fn plan() -> Plan {
    draw(&Settings {
        seed: 42,
        nodes: 5,
        clients: 4,
        time_ms: 30_000,
        workload: WorkloadName::REGISTER,
        faults: FaultKind::families().collect::<Vec<_>>(),
        rate: 10,
        keys: 2,
        read_level: ReadLevel::Stale,
        groups: 1,
        replicas: None,
        shards: 1,
        op_timeout_ms: 100,
    })
}

fn summary(verdict: RunVerdict, sentence: &str, anomalies: Vec<AnomalyRecord>) -> Summary {
    let bad = verdict != RunVerdict::Valid;
    Summary {
        scenario: None,
        require_ops: None,
        availability: None,
        stopped: None,
        measures: vec![],
        wire: None,
        version: SUMMARY_VERSION,
        run: "2026-11-22T07-00-12-seed42".to_owned(),
        dir: "/runs/2026-11-22T07-00-12-seed42".to_owned(),
        verdict,
        sentence: sentence.to_owned(),
        exit: if bad { 10 } else { 0 },
        checks: Vec::new(),
        findings: if bad { vec![Finding { code: 10, what: EVIL.to_owned() }] } else { vec![] },
        system: EVIL.to_owned(),
        lab: None,
        lab_reason: String::new(),
        settings: plan().settings,
        clients_ms: 30_000,
        operations: ordeal_results::artifacts::Operations { completed: 10_500, failed: 3, unknown: 2 },
        ok_per_s: 350.0,
        latency_ms: ordeal_results::artifacts::Latency { p50: 1.5, p99: 20.0, max: 1_900.0 },
        gap_longest_ms: 1_234,
        keys: 7,
        keys_unread: 0,
        faults: vec![FaultCount { kind: FaultKind::Kill, planned: 6, verified: 6, undone: 6, missed: 0 }],
        recovery_ms: Some(321),
        check_ms: 45,
        anomalies_count: anomalies.len(),
        anomalies,
        warnings: vec![],
    }
}

fn began(fault: usize, kind: FaultKind, name: &str, at_ms: u64) -> [Event; 2] {
    let evidence = |ms: u64| {
        let ns = ms * 1_000_000;
        vec![Evidence {
            asked_ns: ns,
            applied_ns: ns,
            verified_ns: ns,
            proof: EVIL.to_owned(),
            unsynced: Vec::new(),
        }]
    };
    let name = name.to_owned();
    [
        Event::FaultBegan {
            fault,
            kind,
            name,
            links: BTreeSet::new(),
            evidence: evidence(at_ms),
            done: None,
        },
        Event::FaultUndone { fault, evidence: evidence(at_ms + 900) },
    ]
}

fn operation(id: u64, key: &str, call: Call, returned: Option<Outcome>) -> Operation {
    let invoked_ns = id * 1_000_000;
    Operation {
        id: OpId(id),
        client: ClientId(u32::try_from(id % 9).unwrap()),
        key: key.into(),
        call,
        invoked_ns,
        returned: returned.map(|outcome| (invoked_ns + 500_000, outcome)),
        node: Some(EVIL.into()),
    }
}

fn ok(answer: Answer) -> Option<Outcome> {
    Some(Outcome::Ok(answer, Claim::default()))
}

fn concluded(summary: Summary, operations: Vec<Operation>, events: Vec<Event>) -> Concluded {
    let history = History::new(operations);
    let run_metrics = metrics(&history, window(&events, &history));
    let report = check(&history, &Budget::default(), &|_| {});
    Concluded {
        result: RunResult::load(Summary { operations: run_metrics.operations, ..summary }),
        plan: plan(),
        history,
        events,
        metrics: run_metrics,
        report,
        culprits: Default::default(),
        saved_files: vec![],
        packets: None,
    }
}

fn stale_read() -> Concluded {
    let value = |text: &str| Value::from(text);
    let operations = vec![
        operation(1, EVIL, Call::Write(value("old")), ok(Answer::Done)),
        operation(2, EVIL, Call::Write(value(EVIL)), ok(Answer::Done)),
        operation(3, EVIL, Call::Write(value("x")), Some(Outcome::Unknown(EVIL.to_owned()))),
        operation(4, "other", Call::Write(value("elsewhere")), ok(Answer::Done)),
        operation(5, EVIL, Call::Read, ok(Answer::Value(Some(value("old"))))),
        operation(6, EVIL, Call::Cas { expected: None, new: value("y") }, None),
        operation(7, EVIL, Call::Delete, Some(Outcome::Failed(EVIL.to_owned()))),
    ];
    let sentence =
        format!("The read by c5 is stale: {EVIL}. During that read the partition isolate n2 was active.");
    let anomaly = AnomalyRecord {
        kind: "stale read".to_owned(),
        key: EVIL.to_owned(),
        sentence: sentence.clone(),
        operations: vec![5, 2],
        at_ns: 5_500_000,
    };
    let events = began(0, FaultKind::Partition, "isolate n2 (n2 | n1 n3)", 0).to_vec();
    concluded(summary(RunVerdict::NotLinearizable, &sentence, vec![anomaly]), operations, events)
}

/// Asserts that tags are balanced and that no external text became markup.
fn check_markup(html: &str) {
    assert!(!html.contains("<script>alert"), "a script came through");
    assert!(!html.contains("http"), "the file must need no network");
    let html = &unscripted(html);
    let mut open: Vec<&str> = Vec::new();
    for part in html.split('<').skip(1) {
        let tag = part.split('>').next().expect("split gives one part at least");
        let name = tag.trim_start_matches('/').split([' ', '/']).next().unwrap_or_default();
        if tag.starts_with('/') {
            assert_eq!(open.pop(), Some(name), "</{name}> closes nothing");
        } else if !tag.ends_with('/') && !["!DOCTYPE", "meta", "br", "input"].contains(&name) {
            open.push(name);
        }
    }
    assert_eq!(open, Vec::<&str>::new());
}

/// Returns the page as it appears without JavaScript.
fn unscripted(html: &str) -> String {
    let mut parts = html.split("<script");
    let mut rest = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (_, behind) = part.split_once("</script>").expect("a script ends");
        rest += behind;
    }
    rest
}

#[test]
fn a_failure_shows_the_sentence_the_counterexample_and_the_fault() {
    let html = html(&stale_read());
    check_markup(&html);
    assert_eq!(html.matches("<script").count(), 2, "the data and the script");
    let html = unscripted(&html);
    let sentence = "The read by c5 is stale: &lt;script&gt;";
    let verdict = html.find("<h1>✗ Not linearizable</h1>").expect("the verdict");
    let headline = html.find(sentence).expect("the sentence");
    let numbers = html.find("<h2>Metrics</h2>").expect("the numbers");
    assert!(verdict < headline && headline < numbers, "the verdict sentence comes first");
    assert!(html.contains("During that read the partition isolate n2 was active."));
    assert_eq!(
        html.matches("<g class=\"op ").count(),
        3,
        "the drawing includes the write of the stale value"
    );
    assert!(html.contains("<tr class=\"shows\"><td>▶ #5</td>"), "the table marks the culprit");
    assert!(html.contains("▶ #5 read = old") && html.contains("isolate n2 (n2 | n1 n3)"));
    assert!(!html.contains("elsewhere"), "operations on other keys are not drawn");
}

#[test]
fn a_valid_run_shows_the_whole_run_and_every_fault() {
    let sentence = "Valid: 10505 operations on 7 keys are linearizable.";
    let operations = (0..3_000).map(|id| operation(id, "k1", Call::Read, ok(Answer::Value(None)))).collect();
    let events =
        [began(0, FaultKind::Kill, "kill n3", 500), began(1, FaultKind::Pause, "pause n1", 900)].concat();
    let html = html(&concluded(summary(RunVerdict::Valid, sentence, vec![]), operations, events));
    check_markup(&html);
    assert!(
        html.contains("<h1>✓ Valid</h1>") && html.contains(">10505 operations on 7 keys are linearizable.<")
    );
    assert!(html.contains(
        "<td>kill n3</td><td data-label=\"id\">kill#1</td><td data-label=\"requested\">0.500 s</td>"
    ));
    assert!(html.contains("\">1.400 s</td>"));
    assert!(!html.contains("id=\"proof\""));
    assert!(html.contains("ordeal replay /runs/2026-11-22T07-00-12-seed42"));
    assert_eq!(html.matches("\"isFault\":true").count(), 2, "both faults are embedded");
}

#[test]
fn the_report_of_a_large_run_stays_small() {
    let evil = EVIL.repeat(500);
    let value = || Value::from(evil.clone());
    let operations: Vec<Operation> = (0..20_000)
        .map(|id| operation(id, "k1", Call::Write(value()), Some(Outcome::Unknown(evil.clone()))))
        .collect();
    let events: Vec<Event> =
        (0..5_000).flat_map(|fault| began(fault, FaultKind::Partition, &evil, fault as u64 * 4)).collect();
    let anomalies = (0..1_000)
        .map(|number| AnomalyRecord {
            kind: "stale read".to_owned(),
            key: "k1".to_owned(),
            sentence: evil.clone(),
            operations: vec![number, number + 1],
            at_ns: number,
        })
        .collect();
    let html = html(&concluded(summary(RunVerdict::NotLinearizable, &evil, anomalies), operations, events));
    assert!(html.len() < 2_500_000, "{} bytes", html.len());
    check_markup(&html);
}

#[test]
fn an_empty_run_has_a_report_too() {
    let html =
        html(&concluded(summary(RunVerdict::NotJudged, "Set-up failed: no lab.", vec![]), vec![], vec![]));
    check_markup(&html);
    assert!(html.contains("<h1>? Unknown</h1>") && html.contains("Set-up failed: no lab."));
}

#[test]
fn the_terminal_summary_ends_with_the_verdict() {
    let valid = text::result(&RunResult::load(summary(
        RunVerdict::Valid,
        "Valid: 12 operations on 3 keys are linearizable.",
        vec![],
    )));
    assert!(
        valid.contains("10500 completed, 3 failed, 2 unknown") && valid.contains("6 kills verified"),
        "{valid}"
    );
    assert_eq!(valid.lines().last(), Some("valid: 12 operations on 3 keys are linearizable."));
    let bad = text::result(&stale_read().result);
    assert!(bad.lines().last().unwrap().starts_with("not linearizable: The read by c5"), "{bad}");
    let mut crashed = summary(RunVerdict::Valid, "Valid: 1 operation.", vec![]);
    crashed.exit = 12;
    crashed.findings = vec![Finding { code: 12, what: "n3 exited unexpectedly".to_owned() }];
    crashed.findings.insert(0, Finding { code: 14, what: "too few".to_owned() });
    for text in
        [text::result(&RunResult::load(crashed.clone())), text::brief(&RunResult::load(crashed.clone()))]
    {
        assert!(text.ends_with("\ncluster failure: n3 exited unexpectedly\n"), "{text}");
        assert!(
            text.contains("\n  history      valid: 1 operation.\n") && text.contains("too few"),
            "{text}"
        );
    }
}

#[test]
fn a_pass_says_what_was_tested_what_was_not_and_what_to_do_next() {
    let dir = tempfile::tempdir().unwrap();
    let mut passed = summary(RunVerdict::Valid, "Valid: 12 operations on 3 keys are linearizable.", vec![]);
    passed.dir = dir.path().display().to_string();
    passed.settings.faults = vec![FaultKind::Kill, FaultKind::Transfer];
    let coverage = serde_json::json!({
        "leader_changes": 1,
        "write_outage_ms": 12_000,
        "operations_during_faults": 40,
        "snapshots_installed": 0,
        "states": {"compaction": {"seen": 9, "under_faults": 7}, "vacuum": {"seen": 2, "under_faults": 0}},
        "episodes": [{"name": "figure-8"}, {"name": "figure-8", "reached": true}, {"name": "late-votes"}],
        "crash_points": [{"event": "before sync", "seen": 3, "struck": 1}],
        "audit": {"values": 5, "crash_states": 9, "crash_states_restarted": 2, "crash_states_screened": 4},
    });
    passed.run_dir().write_coverage(&serde_json::from_value(coverage).unwrap()).unwrap();
    let text = text::brief(&RunResult::load(passed.clone()));
    let expected = [
        "  faults       6 verified: kill",
        "  outage       no write succeeded for 12.000 s",
        "  tested       1 of 2 kinds of episode, 1 leader change, 40 operations during faults",
        "               rare states: compaction 7×",
        "               durability: 5 written values, 2 restarts from a simulated crash",
        "  not tested   faults: pause, partition, transfer, packets, power, disk, clocks, resources, damage",
        "               rare states: vacuum, snapshot installation",
        "               episodes: late-votes",
        "  next         `ordeal nightly` tries other seeds, faults and settings",
    ];
    assert_eq!(Vec::from_iter(text.lines().skip(1).take(expected.len())), expected, "{text}");
    assert!(
        !text.contains("crash points")
            && text::result(&RunResult::load(passed)).contains("1 of 1 crash points"),
        "{text}"
    );
}

#[test]
fn a_failure_has_its_warnings_and_its_outage_on_one_screen() {
    let dir = tempfile::tempdir().unwrap();
    let mut failed = summary(RunVerdict::NotLinearizable, &"Stale read of a key. ".repeat(30), vec![]);
    failed.dir = dir.path().display().to_string();
    let coverage = serde_json::json!({"write_outage_ms": 6_000, "read_outage_ms": 317});
    failed.run_dir().write_coverage(&serde_json::from_value(coverage).unwrap()).unwrap();
    let message = "thread \"raft\" died at 1.000 s, and n1 kept running".to_owned();
    let warning = ordeal_results::artifacts::Warning {
        error: Some(format!("KeyError: {}, at tick (raft.py:7)", "term ".repeat(15))),
        ..ordeal_results::artifacts::Warning::new(
            ordeal_results::artifacts::WarningKind::DeadThread,
            vec![],
            0,
            message,
        )
    };
    failed.warnings.push(warning.sentence());
    failed.run_dir().add_warning(warning).unwrap();
    let text = text::brief(&RunResult::load(failed.clone()));
    assert!(text.lines().count() <= 12, "{text}");
    assert!(text.lines().all(|line| line.chars().count() <= 100 || line.contains(&failed.dir)), "{text}");
    for part in ["(raft.py:7)", "no write succeeded for 6.000 s", "without a read was 0.317 s"] {
        assert_eq!(text.matches(part).count(), 1, "{part}: {text}");
    }
    assert_eq!(text::result(&RunResult::load(failed.clone())).matches("KeyError").count(), 1);
}

#[test]
fn a_failed_set_up_prints_the_reason_and_no_metrics() {
    let mut failed = summary(RunVerdict::NotJudged, "Set-up failed: no lab.", vec![]);
    failed.exit = 13;
    failed.findings = vec![Finding { code: 13, what: "set-up failed: no lab".to_owned() }];
    failed.operations = ordeal_results::artifacts::Operations::default();
    let text = text::result(&RunResult::load(failed));
    let lines: Vec<&str> = text.lines().collect();
    assert!(lines[0].trim_start().starts_with("run "), "{text}");
    assert_eq!(lines[1..], ["harness error: set-up failed: no lab"]);
}

fn unavailability(fault: usize, kind: FaultKind, name: &str, recover_ms: u64) -> FaultUnavailability {
    let recover = Some(Wait { ns: recover_ms * 1_000_000, at_least: fault == 1, shard: Some(3) });
    FaultUnavailability {
        fault,
        kind,
        name: name.to_owned(),
        began_ns: 500_000_000,
        ended_ns: Some(1_400_000_000),
        metrics: Unavailability { recover, lost_permille: Some(213), ..Unavailability::default() },
        concurrent: vec![1 - fault],
    }
}

#[test]
fn availability_follows_the_verdict_and_links_to_the_timeline() {
    let mut late = summary(RunVerdict::Valid, "Valid: 1 operation on 1 key is linearizable.", vec![]);
    late.exit = 15;
    let description = "recover<1s is violated: it took 1.234 s from the end of kill n3".to_owned();
    late.findings = vec![Finding { code: 15, what: description }];
    let faults = vec![
        unavailability(0, FaultKind::Kill, "kill n3", 1_234),
        unavailability(1, FaultKind::Partition, EVIL, 20),
    ];
    late.availability = Some(Availability::of(faults));
    let text = text::result(&RunResult::load(late.clone()));
    let lines: Vec<&str> = text.lines().rev().take(2).collect();
    assert!(
        lines[0].starts_with("availability limit exceeded: recover<1s")
            && lines[1].starts_with("  history      valid: "),
        "{text}"
    );
    assert_eq!(text.matches("is violated").count(), 1, "it is printed once: {text}");
    assert!(
        text.contains("worst of 1 kill: first -, gap -, lost 21.3 %, recover 1.234 s (s3), normal -"),
        "{text}"
    );
    assert!(text.contains("worst of 1 partition: ") && text.contains("recover over 0.020 s (s3)"), "{text}");
    let events =
        [began(0, FaultKind::Kill, "kill n3", 500), began(1, FaultKind::Partition, EVIL, 900)].concat();
    let operations = vec![operation(1, "k1", Call::Read, ok(Answer::Value(None)))];
    let html = html(&concluded(late, operations, events));
    check_markup(&html);
    assert!(
        html.contains(
            "<td><a href=\"#picture\" data-band=\"0\">kill n3</a></td><td data-label=\"began\">0.500 s</td>"
        ),
        "a link"
    );
    assert!(html.contains("\">1.234 s (s3)</td>") && html.contains("\"index\":0"));
}

#[test]
fn a_stopped_run_shows_its_timing_and_saved_files() {
    let mut stopped = summary(RunVerdict::NotLinearizable, "Phantom: c1 read x.", vec![]);
    let stop = Stop {
        op: 17,
        other: Some(3),
        key: EVIL.to_owned(),
        what: "a value was seen that nobody wrote".to_owned(),
        returned_ns: 12_345_000_000,
        found_ns: 12_347_100_000,
        frozen_ns: 12_352_400_000,
    };
    stopped.stopped = Some(stop);
    let text = text::result(&RunResult::load(stopped.clone()));
    for part in
        ["at the first violation: #17 on ", "found 2.1 ms and all nodes stopped 7.4 ms after", "/stopped"]
    {
        assert!(text.contains(part), "`{part}` is not in:\n{text}");
    }
    let mut of = concluded(stopped, vec![operation(1, "k1", Call::Read, ok(Answer::Value(None)))], vec![]);
    let kept = |name: &str, text: &str| SavedFile { name: name.to_owned(), text: text.to_owned() };
    of.saved_files = vec![kept("status", "n1: pid 7 is stopped\n"), kept("n1.stderr", EVIL)];
    let html = html(&of);
    check_markup(&html);
    for part in ["all nodes stopped 7.4 ms after", "<details open><summary>status<", "n1: pid 7 is stopped"] {
        assert!(html.contains(part), "`{part}` is not in the page");
    }
}
