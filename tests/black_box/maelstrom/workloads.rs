//! Each workload passes its example and fails the example's bug, and the Gossip Glomers command lines run.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{Fixture, concurrently};
use crate::json;

/// For each workload: flags with which its example's bug shows, and words of the counterexample.
const WORKLOADS: [(&str, &str, &str); 10] = [
    ("echo", "--node-count 1", "Wrong echo"),
    ("unique-ids", "--time-limit 3", "Duplicate id"),
    ("broadcast", "--nemesis partition", "Lost element"),
    ("g-set", "", "Lost element"),
    ("g-counter", "", "Wrong final value"),
    ("pn-counter", "", "Wrong final value"),
    ("lin-kv", "--node-count 2 --concurrency 2 --time-limit 4", "not linearizable"),
    ("kafka", "--concurrency 4n --latency 10 --key-count 2", "Inconsistent offset"),
    ("txn-list-append", "--key-count 3 --concurrency 3n --time-limit 4", "violates strict-serializable"),
    ("txn-rw-register", "--key-count 3 --consistency-models read-committed", "G1b"),
];

/// Runs a challenge with its own flags, but for a shorter time unless `ORDEAL_LONG` is set. Returns its metrics.
fn challenge(fixture: &Fixture, workload: &str, flags: &str) -> Value {
    let is_long = std::env::var_os("ORDEAL_LONG").is_some();
    let time = if is_long { "--recovery-time 10" } else { "--time-limit 2 --recovery-time 3" };
    fixture.example(workload, &format!("--rate 5 --time-limit 20 {flags} {time}"), 0)["maelstrom"].take()
}

/// Returns the events of the latest history that have a type, without the final reads.
fn events(fixture: &Fixture, kind: &str) -> Vec<Value> {
    let history = fixture.latest("history.jsonl");
    history.lines().map(json).filter(|event| event["type"] == kind && event["final?"] != true).collect()
}

#[test]
fn every_node_gets_every_kind_of_operation() {
    let cases = [
        ("lin-kv", "--node-count 6 --concurrency 2n", 6 * 3),
        ("lin-kv", "--node-count 6", 6 * 3),
        ("lin-kv", "--concurrency 4", 3 * 3),
        ("lin-kv", "--concurrency 1", 3 * 3),
        ("kafka", "--concurrency 1 --key-count 1 --max-writes-per-key 1000", 3 * 4),
    ];
    concurrently(cases, |fixture, (workload, flags, count)| {
        fixture.example_until(workload, &format!("{flags} --rate 500 --recovery-time 0"), 300).exits(0);
        let pairs = BTreeSet::from_iter(
            events(fixture, "invoke").iter().map(|it| format!("{} {}", it["node"], it["f"])),
        );
        assert_eq!(pairs.len(), count, "{workload} {flags}: {pairs:?}");
    });
}

#[test]
fn a_counter_that_only_grows_gets_two_reads_for_each_add() {
    let Some(fixture) = Fixture::new() else { return };
    fixture.example_until("g-counter", "--node-count 1 --rate 1000 --recovery-time 0", 500).exits(0);
    let events = events(&fixture, "invoke");
    let percent = 100 * events.iter().filter(|event| event["f"] == "read").count() / events.len();
    assert!((58..76).contains(&percent), "{percent}% of {}", events.len());
}

#[test]
fn a_rate_of_zero_sends_only_the_final_reads() {
    let Some(fixture) = Fixture::new() else { return };
    fixture.run("maelstrom test -w g-set --bin examples/g_set.py --rate 0 --node-count 2 --time-limit 1 --recovery-time 0");
    assert_eq!((events(&fixture, "invoke").len(), fixture.latest("history.jsonl").lines().count()), (0, 4));
}

#[test]
#[ignore = "long"]
fn every_example_passes_even_the_strict_checks() {
    concurrently(WORKLOADS, |fixture, (workload, flags, _)| {
        fixture.example(workload, &format!("{flags} --strict"), 0);
    });
}

#[test]
#[ignore = "long"]
fn every_bug_has_a_counterexample() {
    concurrently(WORKLOADS, |fixture, (workload, flags, counterexample)| {
        fixture.example_until(workload, &format!("{flags} broken"), 200).exits(10);
        let shown = fixture.run("show latest -v").stdout;
        assert!(shown.contains(counterexample), "{shown}");
    });
}

#[test]
#[ignore = "long"]
fn challenges_1_to_4_run() {
    let challenges = [
        ("echo", "--node-count 1 --time-limit 10"),
        ("unique-ids", "--node-count 3 --time-limit 30 --rate 1000 --availability total --nemesis partition"),
        ("broadcast", "--node-count 1 --rate 10"),
        ("broadcast", "--node-count 5 --rate 10"),
        ("broadcast", "--node-count 5 --rate 10 --nemesis partition"),
        ("g-counter", "--node-count 3 --rate 100 --nemesis partition"),
    ];
    concurrently(challenges, |fixture, (workload, flags)| _ = challenge(fixture, workload, flags));
}

#[test]
#[ignore = "long"]
fn challenges_3d_and_3e_report_their_metrics() {
    let Some(fixture) = Fixture::new() else { return };
    let metrics = challenge(&fixture, "broadcast", "--node-count 25 --rate 100 --latency 100");
    assert!(metrics["net"]["servers"]["msgs_per_op"].as_f64() > Some(1.0), "{metrics}");
    assert!(metrics["workload"]["stable_latencies"]["1"].as_u64() > Some(0), "{metrics}");
    assert!(metrics["availability"]["ok_fraction"].as_f64() > Some(0.0), "{metrics}");
}

#[test]
#[ignore = "long"]
fn challenges_5_and_6_run() {
    let total = "--availability total --consistency-models";
    let challenges = [
        ("kafka", "--node-count 1".to_owned()),
        ("kafka", "--node-count 2".to_owned()),
        ("txn-rw-register", format!("--node-count 1 {total} read-uncommitted")),
        ("txn-rw-register", format!("--node-count 2 {total} read-uncommitted --nemesis partition")),
        ("txn-rw-register", format!("--node-count 2 {total} read-committed --nemesis partition")),
    ];
    concurrently(challenges, |fixture, (workload, flags)| {
        challenge(fixture, workload, &format!("{flags} --concurrency 2n --rate 1000"));
    });
}
