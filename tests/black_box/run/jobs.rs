//! The workload `jobs`: on the small queue in `tests/job_queue`, in an image, and on the example.

use serde_json::Value;
use test_support::{Need, require};

use crate::support::example::{Example, timed_episodes};
use crate::systems::containers::{Project, User};
use crate::{execute, json};

/// Ends soon after the last job that runs.
const IMPATIENT: &str = "--set idle_timeout=4s";
const CALM: &str = "run --system . --faults none";

fn queue(needs: &[Need<'_>]) -> Option<Example> {
    require(&[&[Need::KernelNetwork, Need::Program("python3")], needs].concat())
        .then(|| Example::copy_of("tests/job_queue"))
}

fn latest(example: &Example, file: &str) -> Value {
    json(&example.read(&format!("ordeal-runs/latest/{file}")))
}

fn signature(example: &Example) -> Value {
    latest(example, "problems.json")["problems"][0]["signature"].clone()
}

#[test]
fn a_job_that_is_acknowledged_early_is_lost_with_its_worker() {
    let Some(example) = queue(&[]) else { return };
    example.write("kill", "set time 3s\n1 on answer 5: kill n2 for 0.2\n");
    let summary =
        example.json(&format!("run --system . --schedule kill --set bug=early-ack {IMPATIENT}"), 10);
    assert_eq!(signature(&example), "violation: lost job");
    let sentence = summary["sentence"].as_str().unwrap();
    assert!(["never ran", "worker1", "kill"].iter().all(|word| sentence.contains(word)), "{sentence}");

    // The verdict needs neither the system nor the files of its nodes.
    std::fs::remove_dir_all(example.path("ordeal-runs/latest/nodes")).unwrap();
    std::fs::remove_file(example.path("node.py")).unwrap();
    assert_eq!(example.json("check latest", 10)["counterexample"], summary["anomalies"][0]["operations"]);
    example.run("report latest").exits(0);
}

#[test]
fn a_correct_queue_passes_and_its_effects_survive_a_power_loss() {
    let Some(example) = queue(&[Need::SimulatedDisks]) else { return };
    example.write("power", "set time 2s\n1 on answer 5: power n2 for 0.2\n");
    let summary = example.json("run --system . --schedule power", 0);
    assert_eq!(summary["faults"][0]["verified"], 1, "{summary}");
    assert_eq!(latest(&example, "jobs.json")["wait"]["end"], "decided");
}

#[test]
fn a_repeat_breaks_only_the_promises_that_forbid_it() {
    let Some(example) = queue(&[]) else { return };
    // The worker repeats job 3.
    let summary = example.json(&format!("{CALM} --until ops=10 --set bug=repeat"), 0);
    assert_eq!(summary["workload"]["result"]["permitted"]["repeated job"], 1);
    example.json(&format!("{CALM} --until ops=10 --set bug=repeat --set promise=exactly-once"), 10);
    assert_eq!(signature(&example), "violation: repeated job");
}

#[test]
fn a_wait_that_reaches_its_limit_is_no_violation() {
    let Some(example) = queue(&[]) else { return };
    // The worker needs a minute for these jobs, which is longer than the run and its wait can be.
    example.json(
        &format!("{CALM} --until ops=120 --rate 200 --set bug=slow {IMPATIENT} --set wait_limit=5s"),
        11,
    );
    assert_eq!(latest(&example, "jobs.json")["wait"]["end"], "limit");
}

#[test]
#[ignore = "long"]
fn the_wait_for_a_stuck_queue_is_on_the_clocks_of_the_nodes() {
    let Some(example) = queue(&[Need::Speed]) else { return };
    example.write("none", "set time 2s\nset speed 20\n");
    let mut command = example.command("run --system . --schedule none --set bug=stall --set idle_timeout=5m");
    // A replay at speed 1 would wait for the whole five minutes.
    execute(command.arg(r#"--guidance={"skipped_replays": "all"}"#)).exits(10);
    assert!(latest(&example, "jobs.json")["wait"]["idle_timeout_ms"].as_u64().unwrap() < 300_000);
    assert_eq!(signature(&example), "violation: stuck queue");
}

#[test]
#[ignore = "long"]
fn a_stuck_queue_gets_no_further_fault_that_could_cure_it() {
    let Some(example) = queue(&[]) else { return };
    example.write("faults", &timed_episodes("set time 2s", &["pause-node", "crash-node"]));
    let summary = example.json(&format!("run --system . --schedule faults --set bug=stall {IMPATIENT}"), 10);
    assert_eq!(summary["coverage"]["faults"], serde_json::json!({"pause": 1}), "{summary}");
    assert_eq!(signature(&example), "violation: stuck queue");
}

#[test]
fn system_check_tries_jobs_and_finds_a_worker_that_does_not_append() {
    let Some(example) = queue(&[]) else { return };
    example.run("system check .").exits(0);
    example.run("system check . --set bug=overwrite").exits(13).reports_error("overwrote");
}

#[test]
fn mistakes_in_the_settings_are_refused() {
    let example = Example::copy_of("tests/job_queue");
    for (flags, code, word) in [
        ("--system . --set promise=twice", 3, "promise"),
        ("--system . --set idle_timeout=0s", 3, "idle_timeout"),
        ("--system . --set wait_limit=1s", 3, "wait_limit"),
        ("--system . --consistency-models durable", 2, "jobs"),
        ("--workload jobs", 2, "jobs"),
    ] {
        example.run(&format!("run --dry-run {flags}")).exits(code).reports_error(word);
    }
    example.edit("system.toml", r#"["jobs"]"#, r#"["set"]"#);
    example.run("run --dry-run --system .").exits(3).reports_error("[jobs]");
}

/// The client leaves each job in a directory, which the worker has mounted.
#[test]
fn a_worker_in_an_image_records_its_jobs() {
    let Some(project) = Project::needing(&[Need::Program("python3")]) else { return };
    project.shell("$EXAMPLES/make_image.py app.tar --user 1234; mkdir -m 777 spool");
    project.write(
        "client.py",
        "import json, sys\nfor request in map(json.loads, sys.stdin):\n  open(f\"spool/{request['value']}\", 'w').close()\n  \
         print(json.dumps({'id': request['id'], 'type': 'ok'}), flush=True)\n",
    );
    project.write(
        "compose.yaml",
        r#"
services:
  worker:
    image: docker-archive:app.tar
    volumes: ["./spool:/spool:ro"]
    command: [sh, -c, 'echo started; while sleep 0.1; do for job in $$(ls /spool); do
      test -e /dev/shm/$$job || { echo $$job >>$$ORDEAL_EFFECTS; : >/dev/shm/$$job; }; done; done']
    x-ordeal: {ports: {client: 1}, ready: {log: started}}
x-ordeal:
  workloads: [jobs]
  jobs: {idle_timeout: 60s}
  client: {command: [python3, client.py]}
"#,
    );
    let summary =
        json(&project.run(User::Ordinary, "run --compose . --faults none --time 1s --json").exits(0).stdout);
    let effects =
        std::fs::read_to_string(format!("{}/effects.jsonl", summary["dir"].as_str().unwrap())).unwrap();
    assert!(effects.lines().count() as u64 >= summary["operations"]["completed"].as_u64().unwrap().max(1));
}

#[test]
#[ignore = "long"]
fn the_example_gets_the_jobs_of_a_dead_worker_back() {
    let postgres = Need::Command("ls /usr/lib/postgresql/*/bin/initdb || command -v initdb");
    if !require(&[Need::KernelNetwork, postgres, Need::Command("python3 -c 'import procrastinate'")]) {
        return;
    }
    let example = Example::copy_of("examples/job-queue");
    example.write("kill", "set time 4s\n2 on answer 5: kill n2 n3 for 0.5\n");
    let summary = example.json("run --system . --schedule kill", 0);
    assert_eq!(summary["faults"][0]["verified"], 1, "{summary}");
}
