//! The durability audit: it fails a system that acknowledges too early, although no fault is injected.

use std::path::Path;

use serde_json::Value;
use test_support::{Need, require};

use crate::support::example::Example;

/// A run without faults that has enough values to audit.
const QUIET: &str = "run --faults none --until ops=300 --seed 1";

fn store() -> Option<Example> {
    require(&[Need::SimulatedDisks, Need::Program("python3")]).then(Example::new)
}

#[track_caller]
fn assert_audited(summary: &Value) {
    let audit = &summary["coverage"]["audit"];
    assert!(audit["values"].as_u64() > Some(20) && audit["unconfirmed"].is_null(), "{audit}");
}

/// The history itself is valid, so only the audit can have found the loss.
#[track_caller]
fn assert_confirmed(example: &Example, summary: &Value) {
    let finding = summary["findings"][0]["what"].as_str().unwrap();
    assert!(finding.contains("promised nodes"), "{finding}");
    assert_eq!(summary["coverage"]["audit"]["confirmed"], true);
    let problem = &summary["problems"][0];
    let signature = "violation: a value is lost if the power fails just after a client has seen a write (see crash-state/)";
    assert_eq!([&problem["kind"], &problem["signature"]], ["not-durable", signature]);
    assert_eq!(summary["anomalies"], Value::Array(Vec::new()));
    let kept = example.path(Path::new(summary["dir"].as_str().unwrap())).join("crash-state");
    assert!(kept.join("n1/data").is_dir() && kept.join("n1/log").is_file(), "{}", kept.display());
    example.run(&format!("check {}", kept.join("history.jsonl").display())).exits(10);
}

#[test]
#[ignore = "long"]
fn the_store_passes_only_if_it_syncs() {
    let Some(example) = store() else { return };
    assert_audited(&example.json(QUIET, 0));
    let never = format!("{QUIET} --node-arg=--sync=never");
    assert_confirmed(&example, &example.json(&never, 10));
    assert!(example.json(&format!("{never} --audit=false"), 0)["coverage"]["audit"].is_null());
}

#[test]
#[ignore = "long"]
fn a_loss_that_the_history_shows_is_reported_once() {
    let Some(example) = store() else { return };
    example.edit("system.toml", "fails_over = false\n", "fails_over = false\ndurable_copies = 1\n");
    example.write(
        "plan",
        "set nodes 1\nset time 2s\nset strategy aimed\nset audit true\n1 on answer 50: power n1 for 0.1\n",
    );
    let summary = example.json("run --system system.toml --schedule plan --set fsync=off", 10);
    assert!(summary["coverage"]["audit"]["suspected"].as_u64() > Some(0), "{}", summary["coverage"]);
    assert_eq!(summary["findings"].as_array().unwrap().len(), 1, "{}", summary["findings"]);
}

/// A restart is awaited for 5 s, so the node must also be started again after that.
#[test]
#[ignore = "long"]
fn a_node_that_keeps_exiting_on_a_crash_state_is_quoted() {
    let Some(example) = store() else { return };
    let script = "if test -e pid && ! test -s pid; then echo the pid file is empty; exit 1; fi
                  rm -f pid; echo $$ >pid; sync pid; exec \"$@\"";
    example.write("start.sh", script);
    example.edit("system.toml", "  \"python3\", ", "  \"sh\", \"{{ here }}/start.sh\", \"python3\", ");
    example.edit("system.toml", "fails_over = false\n", "retries_start = true\nstart_timeout = \"7s\"\n");
    example.write("plan", "set nodes 1\nset time 1s\nset faults kill,power\nset audit true\nset audit-time 30s\n0 episode crash-leader seed 1 for 1\n");
    let summary = example.json("run --system system.toml --schedule plan", 12);
    let signature = summary["problems"][0]["signature"].as_str().unwrap();
    assert_eq!(signature, "cluster failure: a node exited: the pid file is empty");
    let findings = summary["findings"].to_string();
    assert!(
        findings.contains("cannot restart after") && findings.contains("pid file is empty"),
        "{findings}"
    );
}

#[test]
#[ignore = "long"]
fn etcd_passes_only_if_it_syncs() {
    let Some(example) = Example::needing("etcd").filter(|_| require(&[Need::SimulatedDisks])) else { return };
    let run = format!("{QUIET} --system etcd");
    assert_audited(&example.json(&run, 0));
    assert_confirmed(&example, &example.json(&format!("{run} --set fsync=off"), 10));
}

#[test]
#[ignore = "long"]
fn a_cluster_restarts_on_the_crash_states_of_its_run() {
    let Some(example) = store() else { return };
    example.write(
        "plan",
        "set nodes 3\nset time 1s\nset audit true\nset audit-time 2s\n0 episode restart-all for 1\n",
    );
    let audit = &example.json("run --schedule plan --seed 1", 0)["coverage"]["audit"];
    assert!(audit["crash_states_restarted"].as_u64() > Some(0), "{audit}");
    assert!(audit["crash_states_screened"].as_u64() > Some(0), "{audit}");

    let dry = example.run("run --nodes 3 --faults kill,power --audit-time 2s --dry-run").exits(0).stdout;
    assert!(dry.contains("set audit-time"), "{dry}");
    example.run("crash-test --nodes 3 --states 5").exits(2);
    example.edit("system.toml", "[defaults]", "[defaults]\ntime = \"3s\"");
    let summary = example.json("crash-test --system . --nodes 3 --time 2s --seed 1", 0);
    assert!(summary["coverage"]["audit"]["crash_states_restarted"].as_u64() > Some(0), "{summary}");
}

#[test]
fn a_workload_without_unique_strings_is_not_audited_and_the_run_says_so() {
    let Some(example) = store() else { return };
    let text = example.run("run --faults none --time 1s --workload counter").exits(0).stdout;
    assert!(text.contains("no values audited: counter"), "{text}");
}

#[test]
fn a_wrong_number_of_copies_is_refused() {
    let example = Example::new();
    let original = example.read("system.toml");
    for value in ["\"most\"", "-1", "1.5", "true"] {
        example.write("system.toml", &format!("durable_copies = {value}\n{original}"));
        example.run("run --system . --dry-run").exits(3).stderr_has("durable_copies");
    }
}
