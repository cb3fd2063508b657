//! Faster clocks and timers in unmodified programs, as an ordinary user. The programs are in tests/waits.

use std::fs;

use test_support::Need;

use crate::json;
use crate::support::example::{TIME_LIMIT, script_until};
use crate::systems::containers::{Project, User};

const WAITS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/waits");
/// The length of every wait in those programs.
const WAIT_SECONDS: f64 = 2.0;
/// The step of /proc/uptime, from which they take real time.
const UPTIME_STEP: f64 = 0.01;
const SYSTEM: &str = r#"
name = "waits"
max_nodes = 1
[commands]
dir = "{{ here }}/test"
[[process]]
command = ["{{ here }}/node.sh", "{{ here }}"]
[ready]
log = "^finished"
"#;

/// Returns a project whose node is a script that runs `script` and then idles. Its one command runs `command`.
fn project(needs: &[Need<'_>], script: &str, command: &str) -> Option<Project> {
    let project = Project::without_images(&[&[Need::KernelNetwork, Need::Speed], needs].concat())?;
    project.write("system.toml", SYSTEM);
    project.write(
        "node.sh",
        &format!("#!/bin/sh -e\ncd \"$1\"\n{script}\necho finished\nwhile sleep 0.1; do :; done\n"),
    );
    project.write("command", &format!("#!/bin/sh -e\ncd {}\n{command}\n", project.root().display()));
    project.shell(&format!(
        "mkdir test; mv command test/parallel_driver_a; chmod 755 node.sh test test/*; cp '{WAITS}'/* ."
    ));
    Some(project)
}

/// Replaces the commands of a project by these names and scripts.
fn set_commands(project: &Project, commands: &[(&str, String)]) {
    project.shell("rm test/*");
    for (name, script) in commands {
        project.write(&format!("test/{name}"), script);
    }
    project.shell("chmod 755 test/*");
}

/// Runs a valid test, and returns its summary and the node's log.
fn run(project: &Project, flags: &str) -> (serde_json::Value, String) {
    let line = format!("run --system system.toml --clients 1 --json {flags}");
    let summary = json(&project.run(User::Ordinary, &line).exits(0).stdout);
    let store = ["ordinary", "own"].map(|home| project.path(home).join("runs/latest/nodes/n1/log"));
    (summary, store.iter().find_map(|path| fs::read_to_string(path).ok()).expect("a log"))
}

/// Builds programs that wait in `count` ways, and runs them at speeds 1 and 10.
fn check_waits(needs: &[Need<'_>], build: &str, programs: &[&str], count: usize) {
    let script = format!("{} & wait", programs.join(" & "));
    let Some(project) = project(needs, &script, "true") else { return };
    project.shell(build);
    for speed in [1.0, 10.0] {
        let (_, log) = run(&project, &format!("--faults none --time 1s --speed {speed}"));
        assert!(!log.contains("failed"), "{log}");
        let mut real_times = Vec::new();
        for line in log.lines().filter(|line| line.starts_with("wait ")) {
            let [own, real] = [2, 3].map(|at| line.split(' ').nth(at).unwrap().parse::<f64>().unwrap());
            // A socket counts its timeout in ticks of the kernel, and Java a deadline in whole milliseconds.
            assert!(own >= WAIT_SECONDS - UPTIME_STEP * speed, "too short at speed {speed}: {line}");
            assert!(
                own / speed <= real + 2.0 * UPTIME_STEP,
                "the clock is too fast at speed {speed}: {line}"
            );
            assert!(speed == 1.0 || real < WAIT_SECONDS, "no faster at speed {speed}: {line}");
            real_times.push(real);
        }
        assert_eq!(real_times.len(), count, "at speed {speed}: {log}");
        // A busy machine delays some of them.
        let shortest = real_times.into_iter().fold(f64::MAX, f64::min);
        assert!(shortest < 2.0 * WAIT_SECONDS / speed, "too long at speed {speed}: {log}");
    }
}

#[test]
#[ignore = "long"]
fn waits_in_static_and_dynamic_c_with_glibc_and_musl() {
    let build = "flags='-O2 -Wall -Wextra -Werror -pthread waits.c -o'; gcc $flags dynamic; gcc -static $flags static; \
                 musl-gcc $flags musl; musl-gcc -static $flags static-musl";
    let programs = ["./dynamic dynamic", "./static static", "./musl musl", "./static-musl static-musl"];
    check_waits(&[Need::Program("gcc"), Need::Program("musl-gcc")], build, &programs, 4 * 26);
}

#[test]
fn waits_in_python() {
    check_waits(&[Need::Program("/usr/bin/python3")], "true", &["/usr/bin/python3 waits.py"], 7);
}

#[test]
#[ignore = "long"]
fn waits_in_java() {
    let build = "javac -Xlint:all -Werror Waits.java";
    check_waits(&[Need::Program("javac")], build, &["java -XX:-UsePerfData Waits"], 8);
}

#[test]
#[ignore = "long"]
fn waits_in_a_go_server() {
    let build = "CGO_ENABLED=0 GOTOOLCHAIN=local go build -o server server.go";
    check_waits(&[Need::Program("go")], build, &["./server"], 6);
}

/// The node and the command append the time to one file, across the node's restarts.
#[test]
fn nodes_and_commands_share_one_clock_across_restarts() {
    let note = |name: &str| format!("flock times sh -c 'echo {name} $(date +%s.%N) >>times'");
    let Some(project) = project(&[Need::Program("flock")], &note("node"), "true") else { return };
    let dir = project.root().display();
    let has_enough = "test $(grep -c node times) -ge 3 -a $(grep -c command times) -gt 41";
    let driver =
        format!("#!/bin/sh -e\ncd {dir}\nuntil {has_enough}; do {}; sleep 1; done\n", note("command"));
    set_commands(&project, &[("singleton_driver_a", driver)]);
    // The second kill waits until the restarted node has noted its time.
    project.write("kills", "0.5 kill n1 for 0.2\n0.5 on log \"finished\": kill n1 for 0.2\n");
    run(&project, &format!("--schedule kills --time {TIME_LIMIT} --speed 20"));
    let text = project.read("times");
    let times = Vec::from_iter(text.lines().filter_map(|line| line.split_once(' ')?.1.parse::<f64>().ok()));
    assert_eq!(text.matches("node").count(), 3, "{text}");
    assert!(times.is_sorted() && times[times.len() - 1] - times[0] > 40.0, "{text}");
}

/// Only the children of the node's script read the clock.
#[test]
fn a_clock_fault_reaches_the_programs_that_a_script_starts() {
    let Some(project) = project(&[], "while sleep 0.02; do date +year=%Y; done &", "true") else { return };
    // The fault begins once a year is logged, and ends with the run once another is. The last command awaits the third.
    let until_years =
        |count: u32| script_until(0, &format!("test $(grep ^year= nodes/n1/log | uniq | wc -l) -ge {count}"));
    set_commands(
        &project,
        &[
            ("first_a", until_years(1)),
            ("singleton_driver_a", until_years(2)),
            ("eventually_a", until_years(3)),
        ],
    );
    project.write("jump", "0 clocks n1 jump=-300000000000ms for 2m\n");
    for speed in [1, 10] {
        let (summary, log) = run(&project, &format!("--schedule jump --time {TIME_LIMIT} --speed {speed}"));
        assert_eq!(summary["faults"][0]["verified"], 1, "{summary}");
        let mut years = Vec::from_iter(log.lines().filter_map(|line| line.strip_prefix("year=")));
        years.dedup();
        assert!(years.len() == 3 && years[1] < years[0] && years[1] < years[2], "{years:?}");
    }
}

/// `env` tries each directory in turn, so calls of `execve` fail in quick succession while other processes start.
#[test]
fn a_search_for_a_program_ends_with_fast_clocks() {
    let search =
        "PATH=/a:/b:/c:/d:/e:/f:$PATH; for i in $(seq 25); do env true & env true; done; wait; env sleep 100";
    let Some(project) = project(&[], search, "true") else { return };
    run(&project, "--faults none --time 1s --speed 100");
}

#[test]
fn a_program_in_an_image_runs_faster() {
    let Some(project) = Project::needing(&[Need::Speed]) else { return };
    project.shell("$EXAMPLES/make_image.py app.tar --entrypoint sh --entrypoint=-ec");
    project.write(
        "compose.yaml",
        r#"
services:
  idle: {image: "docker-archive:app.tar", command: [sleep 100000]}
  job: {image: "docker-archive:app.tar", command: [sleep 100], x-ordeal: {once: true}}
  node: {image: "docker-archive:app.tar", command: ["sleep 100; echo slept; sleep 100000"], x-ordeal: {ready: {log: slept}}}
x-ordeal: {start_timeout: 30s, commands: {dir: test}}
"#,
    );
    project.shell("mkdir test; printf '#!/bin/sh\\n' >test/parallel_driver_a; chmod 755 test test/*");
    project.run(User::Ordinary, "run --compose compose.yaml --faults none --time 1s --speed 100").exits(0);
}

#[test]
fn a_speed_that_cannot_work_is_refused() {
    let Some(project) = project(&[], "true", "true") else { return };
    for speed in ["0", "101", "1.5", "fast"] {
        let output = project.run(User::Ordinary, &format!("run --speed {speed}")).exits(2);
        assert!(output.stderr.contains("from 1 to 100"), "{}", output.stderr);
    }
    // A process can have only one seccomp listener, so Ordeal cannot speed up nodes inside a node that gets clock faults.
    let inner =
        "./ordeal doctor >doctor || true; ./ordeal run --speed 10 --dry-run 2>refusal || echo $? >>refusal";
    project.write("node.sh", &project.read("node.sh").replace("\ntrue\n", &format!("\n{inner}\n")));
    // This node never reads its clock, so the run needs another fault to pass.
    project.write("jump", "0 pause n1 for 0.1\n0.2 clocks n1 jump=5ms for 0.2\n");
    run(&project, "--schedule jump --time 1s");
    let (doctor, refusal) = (project.read("doctor"), project.read("refusal"));
    assert!(refusal.contains("--speed 10 is unavailable") && refusal.ends_with("\n2\n"), "{refusal}");
    assert!(doctor.contains("--speed is refused") && doctor.contains("saw its clock jump"), "{doctor}");
}
