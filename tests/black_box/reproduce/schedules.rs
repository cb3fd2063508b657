//! Schedule files: running, replaying and shrinking them.

use std::path::Path;

use crate::support::example::Example;
use crate::{CommandOutput, execute, ordeal, weakness};

fn json(result: &CommandOutput) -> serde_json::Value {
    serde_json::from_str(&result.stdout).expect("one line of JSON")
}

/// The simulator's tests run the same file.
#[test]
#[ignore = "long"]
fn a_schedule_is_run_and_stored_with_its_resolved_targets() {
    let dir = tempfile::tempdir().expect("a directory");
    let run_here = |args: &[&str]| execute(ordeal(args).current_dir(dir.path()));
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/schedules/both_worlds.schedule");
    let file = file.to_str().expect("a UTF-8 path");
    let summary = json(&run_here(&["run", "--schedule", file, "--json"]).exits(0));
    let verified: u64 = summary["faults"]
        .as_array()
        .expect("counts")
        .iter()
        .filter_map(|count| count["verified"].as_u64())
        .sum();
    assert_eq!((verified, &summary["settings"]["nodes"]), (6, &3.into()), "{summary}");
    let left = std::fs::read_to_string(dir.path().join("ordeal-runs/latest/schedule")).expect("it is kept");
    let lines: Vec<&str> = left.lines().filter(|line| line.contains(" on answer ")).collect();
    assert_eq!(lines.len(), 6, "{left}");
    assert!(lines[0].contains(": kill leader n"), "the leader is named: {left}");
    run_here(&["run", "--schedule", "ordeal-runs/latest/schedule", "--dry-run"]).exits(0);
    let invalid = dir.path().join("wrong");
    std::fs::write(&invalid, "set nodes 3\n1.0 kill n9x for 1\n").expect("a file");
    let refused = run_here(&["run", "--schedule", "wrong"]).exits(3);
    refused.reports_error("wrong: line 2: word 3: `n9x`, expected a node like n3");
    run_here(&["run", "--schedule", "nowhere"]).exits(3).reports_error("nowhere");
    std::fs::write(&invalid, "1.0 kill n9 for 1\n").expect("a file");
    run_here(&["run", "--schedule", "wrong"]).exits(2).reports_error("cannot target n9");
}

/// At this rate, the counts are reached after the run's one second. Both faults become due together, and the second would
/// find its victim paused if it did not wait for the first.
#[test]
fn a_replay_that_is_slower_than_its_original_injects_every_fault_in_turn() {
    let dir = tempfile::tempdir().expect("a directory");
    let schedule = "set nodes 1\nset clients 2\nset rate 20\nset time 1s\n\
                    0.2 on answer 30: pause n1 for 0.2\n0.6 on answer 30: pause n1 for 0.2\n";
    std::fs::write(dir.path().join("faults"), schedule).expect("a file");
    for file in ["faults", "ordeal-runs/latest/schedule"] {
        let args = ["run", "--net", "proxy", "--node-arg=--sync=never", "--schedule", file, "--json"];
        let summary = json(&execute(ordeal(args).current_dir(dir.path())).exits(0));
        assert_eq!(summary["faults"][0]["verified"], 2, "{file}: {summary}");
    }
}

/// A node that cannot open files waits, as on a full disk. If it exited instead, the exit code would be 12.
#[test]
#[ignore = "long"]
fn nodes_survive_running_out_of_descriptors() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/schedules/descriptors.schedule");
    let args = ["run", "--schedule", file.to_str().expect("a UTF-8 path"), "--json"];
    let summary = json(&execute(ordeal(args).current_dir(dir.path())).exits(0));
    assert_eq!(summary["faults"][0]["verified"], 3, "{summary}");
}

/// A negative control: replays find the stale reads again, and shrinking removes faults.
#[test]
#[ignore = "long"]
fn a_failing_run_is_replayed_and_shrunk() {
    let dir = tempfile::tempdir().expect("a directory");
    let run_here = |args: &[&str]| execute(ordeal(args).current_dir(dir.path()));
    let args = ["run", "--read-level", "stale", "--faults", "partition,pause", "--time", "4s", "--json"];
    let first = json(
        &run_here(&[&args[..], &["--seed", "4", "--nodes", "3", "--workload", "register"]].concat())
            .exits(10),
    );
    let run = first["run"].as_str().expect("its name");
    let replayed = json(&run_here(&["replay", run, "--times", "2", "--json"]).exits(10));
    assert_eq!((&replayed["code"], &replayed["replays"]), (&10.into(), &2.into()), "{replayed}");
    assert_eq!(replayed["runs"].as_array().map(Vec::len), Some(2), "each is a stored run: {replayed}");
    let latest = std::fs::read_link(dir.path().join("ordeal-runs/latest")).expect("a link");
    assert_eq!(latest.to_str(), Some(run), "`latest` still names the original run");
    let shrink_output = run_here(&["shrink", run, "--budget", "30s"]).exits(0);
    assert!(
        shrink_output.stdout.contains(" faults ") && shrink_output.stdout.contains(" replays"),
        "{}",
        shrink_output.stdout
    );
    let shrunk = format!("ordeal-runs/{run}/shrunk");
    let plan = json(&run_here(&["run", "--schedule", &shrunk, "--dry-run", "--json"]).exits(0));
    let before = first["coverage"]["episodes"].as_array().expect("episodes").len() as u64;
    let left = plan["faults"].as_array().expect("faults").len() as u64;
    assert!(left < before, "{left} of {before} are left: {plan}");
    assert_eq!(plan["settings"]["read_level"], "stale");
    let valid =
        json(&run_here(&["run", "--faults", "none", "--time", "1s", "--nodes", "1", "--json"]).exits(0));
    let valid = valid["run"].as_str().expect("its name");
    run_here(&["shrink", valid]).exits(3).reports_error("did not fail");
}

#[test]
fn repeat_fills_the_time_with_rounds_of_a_schedule() {
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("faults"), "set repeat true\nset time 10s\n1 kill n1 for 1\n")
        .expect("a file");
    let run_here = |args: &[&str]| execute(ordeal(args).current_dir(dir.path()));
    let plan = json(&run_here(&["run", "--schedule", "faults", "--dry-run", "--json"]).exits(0));
    let starts =
        Vec::from_iter(plan["faults"].as_array().expect("faults").iter().map(|fault| &fault["at_ms"]));
    assert_eq!(starts, [1_000, 4_000, 7_000]);
    run_here(&["run", "--repeat", "--dry-run"]).exits(2).reports_error("--repeat");
}

#[test]
fn replays_inherit_the_requirements_of_their_run() {
    let dir = tempfile::tempdir().expect("a directory");
    let run_here = |args: &[&str]| execute(ordeal(args).current_dir(dir.path()));
    let args = ["run", "--faults", "none", "--time", "1s", "--nodes", "1", "--require-ops", "1000000"];
    run_here(&args).exits(14);
    let replayed = json(&run_here(&["replay", "latest", "--times", "1", "--json"]).exits(14));
    assert_eq!((&replayed["same"], &replayed["replays"]), (&1.into(), &1.into()), "{replayed}");
    run_here(&["shrink", "latest"]).exits(3).reports_error("completed too few operations");
}

#[test]
fn a_schedule_takes_the_flags_of_a_run_and_the_faults_of_a_local_cluster() {
    let example = Example::empty();
    let settings = "set nodes 1\nset time 1s\nset net proxy\nset node-arg --sync=never\n";
    example.write("limit", &format!("{settings}set require-ops 1000000\n"));
    example.run("run --schedule limit").exits(14);
    example.write("faults", "set require kill.lost<30%\n1 packets all delay=20ms for 1\n3 kill n1\n");
    let plan = example.run("run --schedule faults --dry-run").exits(0);
    plan.stdout_has("all delay=20ms").stdout_has("kill n1").stdout_has("kill.lost<30%");
    example.write("faults", "set require kill.lots<30%\n");
    example.run("run --schedule faults --dry-run").exits(3).reports_error("kill.lots");
}

#[test]
#[ignore = "long"]
fn a_written_walk_outlasts_the_time_and_a_later_episode_is_named_as_left_out() {
    let example = Example::empty();
    let walk = "episode walk steps pause n1 wait 300% then return n1 wait 300% then kill n2 then return n2";
    let settings = "set nodes 3\nset time 1s\nset failover 300ms\nset node-arg --sync=never";
    example.write("faults", &format!("{settings}\n{walk}\nepisode partition\n"));
    let summary = example.json("run --schedule faults", 0);
    let kills = summary["faults"].as_array().unwrap().iter().find(|count| count["kind"] == "kill");
    assert_eq!(kills.map(|count| &count["verified"]), Some(&1.into()), "{summary}");
    let skipped = weakness(&summary, "skipped-faults").unwrap_or_default();
    assert!(skipped.contains("episode partition"), "{summary}");
}
