//! The general workloads, the consistency models that they are checked against, and the user's own workloads.

use crate::support::example::{Example, timed_episodes};
use crate::{execute, json, ordeal};

/// Returns a directory with a copy of the ticket service, which also holds the runs.
fn tickets() -> Example {
    Example::copy_of("examples/tickets")
}

#[test]
#[ignore = "long"]
fn every_workload_is_valid_on_the_store_and_keeps_its_name() {
    let example = tickets();
    for name in ["set", "log", "queue", "counter", "ids", "lock", "watch", "listing", "rw-register"] {
        let summary = example.json(&format!("run --workload {name} --faults kill --time 1s --seed 1"), 0);
        assert_eq!(summary["settings"]["workload"], name);
        assert_eq!(example.json("check latest", 0)["verdict"], "valid");
        assert_eq!(
            example.json("run --schedule ordeal-runs/latest/schedule --dry-run", 0)["settings"]["workload"],
            name
        );
    }
}

#[test]
fn the_default_mix_uses_the_whole_api_and_reads_every_node() {
    let example = tickets();
    // The count is that of `mixed`. Each of the other parts gets about a tenth as many.
    let summary = example.json("run --faults none --audit --nodes 3 --until ops=1000 --seed 1", 0);
    for part in ["mixed", "listing", "watch"] {
        assert!(summary["workload"]["result"]["completed"][part].as_u64() > Some(10), "{summary}");
    }
    assert_eq!(summary["warnings"], serde_json::json!([]));
    let history = example.read("ordeal-runs/latest/history.jsonl");
    assert!(["delete", "once0", "large0"].iter().all(|word| history.contains(word)));
    assert!(history.lines().all(|line| line.len() < 5_000), "large values are recorded as tokens");
}

#[test]
#[ignore = "long"]
fn durable_permits_stale_reads_but_no_loss() {
    let example = tickets();
    example.write("cuts", &timed_episodes("set faults partition\nset time 1s", &["depose-leader"; 2]));
    let stale =
        example.json("run --read-level stale --schedule cuts --seed 4 --consistency-models durable", 0);
    assert!(stale["workload"]["result"]["permitted"]["stale read"].as_u64() > Some(0), "{stale}");
    example.run("check latest").exits(0);
    example.run("check latest -c linearizable").exits(10);
    example.write("power", &timed_episodes("set faults power\nset time 1s", &["restart-all"; 3]));
    for workload in ["mixed", "set"] {
        let line = format!(
            "run --schedule power --node-arg=--sync=never --workload {workload} --consistency-models durable"
        );
        let lost = example.json(&format!("{line} --seed 1 --node-arg=--snapshot-entries=100000"), 10);
        assert!(lost["anomalies"][0]["operations"][0].is_u64(), "{lost}");
        assert!(example.run("show latest --failing").exits(0).stdout.contains('▶'));
    }
}

#[test]
fn a_consistency_model_that_does_not_fit_the_workload_is_refused() {
    let example = tickets();
    for flags in [
        "lock --consistency-models durable",
        "set --consistency-models serializable",
        "queue --consistency-models regular",
        "list-append --consistency-models regular",
        "register --consistency-models regular,sequential",
    ] {
        example
            .run(&format!("run --dry-run --workload {flags}"))
            .exits(2)
            .reports_error("--consistency-models");
    }
    example.run("run --dry-run --workload sets").exits(2).reports_error("sets");
}

#[test]
#[ignore = "long"]
fn a_broken_generator_or_checker_gives_an_error_and_keeps_the_history() {
    let generator = |then: &str| {
        format!(
            "import sys, time\nfor n, line in enumerate(sys.stdin):\n  if n > 20: {then}\n  if 'next' in line: print('{{\"f\": \"take\", \"key\": \"a\"}}', flush=True)\n"
        )
    };
    for (file, script, expected) in [
        ("generator.py", generator("sys.exit('boom')"), "the generator exited"),
        ("generator.py", generator("print('garbage', flush=True); continue"), "the generator printed"),
        ("generator.py", generator("time.sleep(600)"), "the generator did not reply"),
        ("checker.py", "raise SystemExit('boom')".to_owned(), "the checker failed"),
        ("checker.py", "print('garbage')".to_owned(), "the checker printed"),
        ("checker.py", "import time; time.sleep(600)".to_owned(), "the checker was stopped"),
        (
            "checker.py",
            r#"print('{"valid": false, "operations": [999999]}')"#.to_owned(),
            "the checker names",
        ),
    ] {
        let example = tickets();
        example.write(file, &script);
        let summary = example
            .json("run --system system.toml --faults none --nodes 1 --until ops=30 --check-time 3s", 13);
        assert!(summary["findings"].to_string().contains(expected), "{summary}");
        assert_eq!(summary["verdict"], "not_judged", "{summary}");
        assert!(example.read("ordeal-runs/latest/history.jsonl").lines().count() > 5);
    }
}

#[test]
#[ignore = "long"]
fn an_integer_beyond_64_bits_ends_a_run_and_is_never_rounded() {
    let client = "import json, sys\nfor line in sys.stdin:\n  \
        print(json.dumps({'id': json.loads(line)['id'], 'type': 'ok', 'value': 2**65 + 1}), flush=True)\n";
    let generator = "import json, sys\nfor line in sys.stdin:\n  \
        if 'next' in line: print(json.dumps({'f': 'take', 'key': 2**65 + 1}), flush=True)\n";
    for (file, script) in [("ticket_client.py", client), ("generator.py", generator)] {
        let example = tickets();
        example.write(file, script);
        let output = example.run("run --system system.toml --faults none --nodes 1 --time 1s").exits(13);
        let printed = output.stdout + &output.stderr;
        assert!(printed.contains("cannot record 36893488147419103233"), "{file}: {printed}");
    }
}

#[test]
#[ignore = "long"]
fn the_commands_reach_the_workload_of_a_rust_test() {
    let (store, executable) = (tempfile::tempdir().unwrap(), std::env::current_exe().unwrap());
    let in_store = |line: &str| {
        let mut command = ordeal(line.split(' '));
        command.arg("--store").arg(store.path());
        command
    };
    let run_with_test = |line: &str, name: &str| {
        execute(in_store(line).arg("--test-bin").arg(&executable).args(["--test", name]))
    };
    let summary = json(&run_with_test("run --json", "tickets::the_fallback_is_not").exits(10).stdout);
    assert_eq!(summary["settings"]["workload"], "linearizable-tickets");
    assert_eq!(
        json(&execute(&mut in_store("check latest --json")).exits(10).stdout)["warnings"],
        serde_json::json!([])
    );
    assert_eq!(json(&execute(&mut in_store("replay latest --times 1 --json")).exits(10).stdout)["same"], 1);
    run_with_test("run", "tickets::missing").exits(13).reports_error("tickets::missing");
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn a_python_generator_and_checker_find_an_injected_bug() {
        let example = tickets();
        example.run("system check system.toml").exits(0);
        let run = "run --system system.toml --faults partition --time 5s --seed 1";
        example.json(run, 0);
        let summary = example.json(&format!("{run} --set fallback=on"), 10);
        assert_eq!(summary["anomalies"][0]["operations"].as_array().map(Vec::len), Some(2), "{summary}");
        assert!(example.read("ordeal-runs/latest/report.html").contains("handed out twice"));
        example.run("check latest").exits(10);
        example.run("replay latest --times 1").exits(10);
        example.run("shrink latest --budget 12s").exits(0);
        assert!(example.read("ordeal-runs/latest/shrunk").contains("set workload tickets"));
        let night = "nightly --system system.toml --set fallback=on --profile network --budget 2m --run-time 5s --fail-fast";
        assert_eq!(example.json(night, 10)["groups"][0]["code"], 10);
    }
}
