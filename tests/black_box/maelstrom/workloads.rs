//! Each workload passes its example and fails the example's bug, and the Gossip Glomers command lines run.

use serde_json::Value;

use super::Fixture;

/// Checks both verdicts. The correct node must also pass the checks that Maelstrom does not have.
#[track_caller]
fn tells_apart(workload: &str, flags: &str, counterexample: &str) {
    let Some(fixture) = Fixture::new() else { return };
    fixture.example(workload, &format!("{flags} --strict"), 0);
    fixture.example(workload, &format!("{flags} broken"), 10);
    let shown = fixture.run("show latest").stdout;
    assert!(shown.contains(counterexample), "{shown}");
}

/// Runs a challenge with its own flags, but for a shorter time unless `ORDEAL_LONG` is set.
#[track_caller]
fn challenge(workload: &str, flags: &str) -> Option<Value> {
    let is_long = std::env::var_os("ORDEAL_LONG").is_some();
    let time = if is_long { "--recovery-time 10" } else { "--time-limit 2 --recovery-time 2" };
    Some(Fixture::new()?.example(workload, &format!("--rate 5 {flags} {time}"), 0)["maelstrom"].take())
}

#[test]
fn echo() {
    tells_apart("echo", "--node-count 1", "Wrong echo");
}

#[test]
fn unique_ids() {
    tells_apart("unique-ids", "", "Duplicate id");
}

#[test]
fn broadcast() {
    tells_apart("broadcast", "--nemesis partition", "Lost element");
}

#[test]
fn g_set() {
    tells_apart("g-set", "", "Lost element");
}

#[test]
fn g_counter() {
    tells_apart("g-counter", "", "final read");
}

#[test]
fn pn_counter() {
    tells_apart("pn-counter", "", "final read");
}

#[test]
fn lin_kv() {
    tells_apart("lin-kv", "--node-count 2 --concurrency 2 --time-limit 3", "not linearizable");
}

#[test]
fn kafka() {
    tells_apart("kafka", "--concurrency 4n --latency 10 --key-count 2", "Inconsistent offset");
}

#[test]
fn txn_list_append() {
    tells_apart("txn-list-append", "--key-count 3", "strict-serializable");
}

#[test]
fn txn_rw_register() {
    tells_apart("txn-rw-register", "--key-count 3 --consistency-models read-committed", "G1b");
}

#[test]
fn challenges_1_2_and_4() {
    challenge("echo", "--node-count 1 --time-limit 10");
    let flags = "--time-limit 30 --rate 1000 --node-count 3 --availability total --nemesis partition";
    let Some(ids) = challenge("unique-ids", flags) else { return };
    assert_eq!(ids["availability"]["ok_fraction"], 1.0);
    assert_eq!([&ids["net"]["servers"]["msg_count"], &ids["net"]["servers"]["recv_count"]], [0, 0]);
    challenge("g-counter", "--node-count 3 --rate 100 --time-limit 20 --nemesis partition");
}

#[test]
fn challenges_3a_to_3c() {
    for flags in ["--node-count 1", "--node-count 5", "--node-count 5 --nemesis partition"] {
        challenge("broadcast", &format!("{flags} --time-limit 20 --rate 10"));
    }
}

#[test]
fn challenges_3d_and_3e() {
    let flags = "--node-count 25 --time-limit 20 --rate 100 --latency 100";
    let Some(figures) = challenge("broadcast", flags) else { return };
    assert!(figures["net"]["servers"]["msgs_per_op"].as_f64() > Some(1.0), "{figures}");
    assert!(figures["workload"]["stable_latencies"]["1"].as_u64() >= Some(100), "{figures}");
}

#[test]
fn challenges_5a_to_5c() {
    for nodes in [1, 2] {
        challenge("kafka", &format!("--node-count {nodes} --concurrency 2n --time-limit 20 --rate 1000"));
    }
}

#[test]
fn challenges_6a_to_6c() {
    for flags in [
        "--node-count 1 --consistency-models read-uncommitted",
        "--node-count 2 --consistency-models read-uncommitted --nemesis partition",
        "--node-count 2 --consistency-models read-committed --nemesis partition",
    ] {
        let common = "--concurrency 2n --time-limit 20 --rate 1000 --availability total";
        challenge("txn-rw-register", &format!("{flags} {common}"));
    }
}
