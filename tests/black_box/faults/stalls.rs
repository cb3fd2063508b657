//! Function stalls in unmodified programs, as an ordinary user. The programs are in tests/stalls.

use serde_json::Value;
use test_support::Need;

use crate::support::example::{TIME_LIMIT, script_until};
use crate::systems::containers::{Project, User};
use crate::{execute, json, ordeal};

const PROGRAMS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stalls");
/// The goal of most runs.
const HAS_STALLED: &str = "test -s stalls.jsonl";
const SYSTEM: &str = r#"
name = "program"
max_nodes = 1
[commands]
dir = "{{ here }}/test"
[[process]]
command = ["{{ here }}/program"]
[ready]
log = "^ready"
"#;

/// Returns a project whose node is the `program` that `build` creates.
fn project(need: Need<'_>, build: &str) -> Option<Project> {
    let project = Project::without_images(&[Need::KernelNetwork, Need::Speed, need])?;
    project.write("system.toml", SYSTEM);
    project
        .shell(&format!("mkdir test; touch test/singleton_driver_a; {build}; chmod 755 program test test/*"));
    Some(project)
}

fn compiled(name: &str) -> Option<Project> {
    project(
        Need::Program("gcc"),
        &format!("gcc -O1 -Wall -Wextra -Werror -pthread '{PROGRAMS}/{name}.c' -o program"),
    )
}

/// Runs for at least `seconds`, and until the shell command `goal` succeeds in the run's directory.
fn run(project: &Project, flags: &str, seconds: u32, goal: &str, code: i32) -> Value {
    project.write("test/singleton_driver_a", &script_until(seconds, goal));
    let line = format!("run --system system.toml --clients 1 --time {TIME_LIMIT} --json {flags}");
    json(&project.run(User::Ordinary, &line).exits(code).stdout)
}

#[test]
fn an_aimed_stall_shows_a_race_and_a_replay_aims_at_its_function() {
    let Some(project) = compiled("racy") else { return };
    let summary =
        run(&project, "--faults none --stall-at dep*t", 0, "grep -q 'exit code 42' nodes/n1/log", 12);
    assert!(summary["findings"].to_string().contains("exit code 42"), "{summary}");
    assert_eq!(summary["diagnosis"]["stalls"][0]["function"], "deposit", "{summary}");

    // As if the run had found it without a pattern.
    let dir = summary["dir"].as_str().unwrap();
    project.shell(&format!("sed -i 's/^set stall-at .*/set stalls true/' '{dir}/schedule'"));
    let replays = json(&project.run(User::Ordinary, "replay --times 1 --json").exits(12).stdout);
    let schedule = project.read(&format!("{dir}/../{}/schedule", replays["runs"][0].as_str().unwrap()));
    assert!(schedule.contains("^deposit$"), "{schedule}");
}

/// The program checks its own signals, threads and children. Fast clocks need the tracer too.
#[test]
fn stalls_disturb_neither_a_correct_program_nor_other_faults() {
    let Some(project) = compiled("busy") else { return };
    project.write(
        "faults",
        "1 pause n1 for 0.2\n1.6 kill n1 for 0.1\n2.8 pause n1 for 0.1\n3.3 stop n1 for 0.1\n",
    );
    let goal = format!("{HAS_STALLED} && test $(grep -c fault_undone events.jsonl) = 4");
    let summary = run(&project, "--schedule faults --stall-at * --speed 2", 0, &goal, 0);
    assert_eq!(summary["coverage"]["faults"], serde_json::json!({"kill": 1, "pause": 2, "stop": 1}));
    let count = summary["coverage"]["stalls"]["count"].as_u64().unwrap();
    let log = project.read(&format!("{}/stalls.jsonl", summary["dir"].as_str().unwrap()));
    assert!(count > 0 && log.lines().count() as u64 == count, "{summary}");

    let summary = run(&project, "--faults stalls", 1, "true", 0);
    assert!(summary["coverage"]["stalls"]["refused"].to_string().contains("SIGTRAP"), "{summary}");
}

#[test]
fn python_gets_a_shorter_switch_interval_and_a_pattern_without_a_match_is_weak() {
    let script = "import sys, time\\nprint(\"ready\", flush=True)\\n\
                  while True: time.sleep(0.05); print(sys.getswitchinterval(), flush=True)";
    let build = format!("printf '#!/usr/bin/python3\\n{script}\\n' >program");
    let Some(project) = project(Need::Program("/usr/bin/python3"), &build) else { return };
    let has_short_interval = "grep -qE '^0[.]000|e-0' nodes/n1/log";
    let summary = run(&project, "--faults stalls --stall-at no_such_function", 0, has_short_interval, 0);
    assert_eq!(summary["coverage"]["stalls"]["python_processes"], 1, "{summary}");
    assert_eq!(summary["coverage"]["stalls"]["unmatched"][0], "no_such_function");
    assert!(summary["coverage"]["weak"].to_string().contains("no function matches"), "{summary}");
    let log = project.read(&format!("{}/nodes/n1/log", summary["dir"].as_str().unwrap()));
    assert!(log.lines().any(|line| line.parse().is_ok_and(|seconds: f64| seconds < 0.001)), "{log}");
}

#[test]
fn stalls_must_be_named_and_exclude_limits_on_availability() {
    if !test_support::require(&[Need::ClockFaults]) {
        return;
    }
    let dry_run = |flags: &str| execute(ordeal(["run", "--dry-run"]).args(flags.split(' ')));
    for (faults, has_stalls) in
        [("all", false), ("all,stalls", true), ("stalls", true), ("stalls,kill", true)]
    {
        let schedule = dry_run(&format!("--faults {faults}")).exits(0).stdout;
        assert_eq!(schedule.contains("set stalls true"), has_stalls, "{faults}");
    }
    dry_run("--faults kill,stalls --require recover<5s").exits(2);
    dry_run("--stall-at=").exits(2);
}

fn stall_count(summary: &Value) -> u64 {
    summary["coverage"]["stalls"]["count"].as_u64().unwrap()
}

/// It is static, so that a child of `posix_spawn` runs code with breakpoints.
fn undisturbed(forks: bool) -> Option<Project> {
    let flags = format!("-O1 -Wall -Wextra -Werror -pthread -static -DFORKS={}", u8::from(forks));
    let build = format!("gcc {flags} '{PROGRAMS}/undisturbed.c' -o program");
    project(Need::Program("gcc"), &build)
}

#[test]
fn ignored_signals_and_children_that_share_memory_do_not_show_the_tracer() {
    let Some(project) = undisturbed(false) else { return };
    let summary = run(&project, "--faults none --stall-at *", 4, HAS_STALLED, 0);
    assert!(stall_count(&summary) > 0, "{summary}");
    // The program sends 33 signals in a second at most, however busy the machine is, and ends its waits twice.
    let log = project.read(&format!("{}/nodes/n1/log", summary["dir"].as_str().unwrap()));
    let signals_max = log.split("waited").map(|part| part.matches("signalled").count()).max().unwrap();
    assert!(signals_max < 80, "a wait has outlasted {signals_max} signals");
}

#[test]
fn ignored_signals_cut_no_transfer_short() {
    let Some(project) = compiled("transfers") else { return };
    // Each thread reports a round of its calls. Two rounds follow the first stall, unless the program has failed.
    let goal = format!(
        "grep -q failed nodes/n1/log || {{ {HAS_STALLED} && {{ test -e seen || wc -l <nodes/n1/log >seen; }} && \
         test $(tail -n +$(cat seen) nodes/n1/log | grep -Ex 'pipe|terminal|random|message' | sort | uniq -d | wc -l) = 4; }}"
    );
    let summary = run(&project, "--faults none --stall-at *", 0, &goal, 0);
    assert!(stall_count(&summary) > 0, "{summary}");
}

/// The program is also static and stripped, which leaves only `.eh_frame` to list its functions.
#[test]
fn a_process_whose_first_thread_has_left_is_stalled() {
    for delay_ms in [0, 1_500] {
        let flags = format!("-O1 -Wall -Wextra -Werror -pthread -static -s -DLEAVE_AFTER_MS={delay_ms}");
        let build = format!("gcc {flags} '{PROGRAMS}/first_thread_leaves.c' -o program");
        let Some(project) = project(Need::Program("gcc"), &build) else { return };
        let summary = run(&project, "--faults none --stall-at program+", 2, HAS_STALLED, 0);
        assert!(stall_count(&summary) > 0, "{summary}");
    }
}

#[test]
#[ignore = "long"]
fn a_stripped_go_program_with_cgo_is_stalled() {
    let cache = concat!(env!("CARGO_TARGET_TMPDIR"), "/go-cache");
    let build = format!(
        "GOCACHE='{cache}' CGO_ENABLED=1 CC=gcc go build -ldflags='-s -w' -o program '{PROGRAMS}/with_cgo.go'"
    );
    let Some(project) = project(Need::Command("go version && gcc --version"), &build) else { return };
    let summary = run(&project, "--faults none --stall-at main.deposit", 2, HAS_STALLED, 0);
    assert!(stall_count(&summary) > 0, "{summary}");
}

#[test]
#[ignore = "long"]
fn free_threaded_python_is_stalled_like_any_program() {
    let script =
        "import time\\nprint(\"ready\", flush=True)\\nwhile True: time.sleep(0.002); sum(range(100))";
    let build = format!("printf \"#!$(command -v python3.14t)\\n\" >program; printf '{script}\\n' >>program");
    let Some(project) = project(Need::Program("python3.14t"), &build) else { return };
    let summary = run(&project, "--faults stalls", 5, HAS_STALLED, 0);
    assert!(stall_count(&summary) > 0, "{summary}");
    assert_eq!(summary["coverage"]["stalls"]["python_processes"], 0, "{summary}");
}

mod slow {
    use super::*;

    /// Each child that exits signals the whole process, and any of its threads may take that.
    #[test]
    #[ignore = "long"]
    fn twenty_runs_with_stalls_give_no_false_alarm() {
        let Some(project) = undisturbed(true) else { return };
        for seed in 1..=20 {
            let summary = run(&project, &format!("--faults stalls --seed {seed}"), 5, HAS_STALLED, 0);
            assert!(stall_count(&summary) > 0, "{summary}");
            assert_eq!(summary["weak"], serde_json::json!([]));
        }
    }
}
