//! A worker without ports that exits until its database is up, and relies on being started again.

use test_support::{Need, require};

use crate::support::example::Example;

/// The database is up once the worker has tried three times, and forgets that when it restarts.
const SYSTEM: &str = r#"
name = "queue"
commands = { dir = "test" }

[[role]]
name = "db"
process = [{ command = ["sh", "-c", "cd {{ here }}; : >tries; exec sleep 1000"] }]

[[role]]
name = "worker"
retries_start = true
after = { db = "started" }
process = [{ command = ["sh", "-e", "{{ here }}/worker.sh", "{{ here }}"] }]
"#;
const WORKER: &str = "cd $1; rm -f working; echo >>tries; test $(wc -l <tries) -ge 3; touch working
    until test -e poison; do sleep 0.05; done; exit 1";
const RUN: &str = "run --system system.toml --faults none --time 60s";

/// Returns a directory with the system, and with one command that runs there.
fn queue(name: &str, script: &str) -> Option<Example> {
    require(&[Need::KernelNetwork]).then(|| {
        let example = Example::empty();
        example.write("system.toml", SYSTEM);
        example.write("worker.sh", WORKER);
        example.write_program(
            &format!("test/{name}"),
            &format!("#!/bin/sh -e\ncd \"${{0%/*}}/..\"\n{script}\n"),
        );
        example
    })
}

#[test]
fn the_clients_wait_until_the_worker_stays_up() {
    let Some(example) = queue("singleton_driver_a", "test -e working") else { return };
    example.json(RUN, 0);
}

#[test]
fn a_worker_that_never_stays_up_fails_the_start() {
    let Some(example) = queue("singleton_driver_a", "true") else { return };
    example.write("worker.sh", "exit 1");
    example.edit("system.toml", "commands =", "start_timeout = \"1s\"\ncommands =");
    let summary = example.json(RUN, 12);
    assert_eq!(summary["operations"]["completed"], 0, "{summary}");
}

#[test]
#[ignore = "long"]
fn an_exit_after_the_clients_have_started_is_a_crash() {
    let script =
        "before=$(wc -l <tries); touch poison; while test $(wc -l <tries) = $before; do sleep 0.05; done";
    let Some(example) = queue("singleton_driver_a", script) else { return };
    let summary = example.json(RUN, 12);
    assert!(summary["findings"].to_string().contains("n2 exited unexpectedly"), "{summary}");
}

#[test]
#[ignore = "long"]
fn the_worker_may_also_exit_after_a_fault_has_restarted_it() {
    let Some(example) = queue("parallel_driver_a", "sleep 0.1") else { return };
    example.write("plan", "0.5 kill n1 for 0.1\n2 kill n2 for 0.1\n");
    example.json("run --system system.toml --schedule plan --time 3s", 0);
    assert_eq!(example.read("tries").lines().count(), 3);
}
