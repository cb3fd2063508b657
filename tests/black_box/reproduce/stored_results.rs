//! The description of a failure, and the results of a run that has been moved or exported.

use std::fs;
use std::process::Command;

use test_support::{Need, require};

use crate::support::example::Example;
use crate::{ORDEAL, execute, json};

/// Returns the command with which a report offers to repeat its run.
pub(crate) fn repeat_command(page: &str) -> &str {
    page.split_once("To repeat it: <code>").unwrap().1.split_once("</code>").unwrap().0
}

#[test]
fn a_moved_run_stays_weak_and_its_report_follows_it() {
    let example = Example::empty();
    // The trigger of the second fault never fires, so the run is weak.
    let schedule = "set nodes 1\nset clients 2\nset time 1s\n0 pause n1 for 0.1\n0.1 on answer 1000000: pause n1 for 0.1\n";
    example.write("schedule", schedule);
    let summary =
        example.json("run --schedule schedule --net proxy --node-arg=--sync=never --store before", 0);
    let dir = summary["dir"].as_str().unwrap();
    assert_eq!(repeat_command(&example.read("before/latest/report.html")), format!("ordeal replay {dir}"));

    fs::rename(example.path("before"), example.path("after")).unwrap();
    let moved = dir.replace("/before/", "/after/");
    assert_eq!(example.json("list --store after", 0)["verdict"], "valid, but weak");
    let shown = example.json("show --store after", 0);
    assert_eq!(shown["outcome"], summary["outcome"]);
    assert_eq!(shown["dir"], moved);
    example.run("report --store after").exits(0);
    assert_eq!(repeat_command(&example.read("after/latest/report.html")), format!("ordeal replay {moved}"));
}

#[test]
fn a_scenario_refuses_the_settings_that_it_would_ignore() {
    let example = Example::empty();
    for flag in ["--replicas=3", "--consistency-models=serializable", "--nodes=3", "--speed=2", "--pcap"] {
        let name = flag.split('=').next().unwrap();
        example.run(&format!("run --dry-run --scenario backup {flag}")).exits(2).stderr_has(name);
    }
    let taken = format!("--seed=1 --node-bin={ORDEAL} --node-arg=--sync=never --check-time=1s");
    example.run(&format!("run --dry-run --scenario backup {taken}")).exits(0);
}

/// The node exits once, when the first command has run, which then waits until the process is gone.
#[test]
fn a_crash_is_named_by_its_trace_and_leaves_the_verdict_of_the_commands() {
    if !require(&[Need::KernelNetwork, Need::Program("python3")]) {
        return;
    }
    let example = Example::empty();
    let here = example.root().display();
    let server = format!(
        "#!/usr/bin/env python3\nimport os, time\ndef descend(depth):\n    return step(depth - 1)\n\
         def step(depth):\n    return descend(depth) if depth else {{}}['order']\n\
         while not os.path.exists('{here}/go') or os.path.islink('{here}/crashed'):\n    time.sleep(0.02)\n\
         os.symlink(str(os.getpid()), '{here}/crashed')\ndescend(30)\n"
    );
    example.write_program("server", &server);
    let driver = format!(
        "#!/bin/sh\ntouch {here}/go\n\
         until [ -L {here}/crashed ] && [ ! -e /proc/$(readlink {here}/crashed) ]; do sleep 0.1; done\n"
    );
    example.write_program("commands/parallel_driver_wait", &driver);
    example.write_program("commands/finally_pass", "#!/bin/sh\n");
    let system =
        "name = 'shop'\ncommands = { dir = 'commands' }\nprocess = [{ command = ['{{ here }}/server'] }]";
    example.write("system.toml", system);
    let summary = example.json("run --system system.toml --nodes 1 --faults none --time 1s", 12);
    let headline = summary["outcome"]["headline"].as_str().unwrap();
    assert!(headline.ends_with("KeyError: 'order', at step (server:6)"), "{headline}");
    assert_eq!(summary["verdict"], "valid", "{summary}");
    let problem = &summary["problems"][0];
    assert_eq!([&problem["kind"], &problem["node"]], [&serde_json::json!("crash"), &1.into()], "{problem}");
    assert_eq!(problem["signature"], "cluster failure: a node exited: KeyError: 'order', at step");
}

#[test]
#[ignore = "long"]
fn a_failed_command_is_named_by_its_trace_and_keeps_its_signature() {
    if !require(&[Need::KernelNetwork]) {
        return;
    }
    let example = Example::empty();
    let trace = "Error: no order\n    at load (/app/a.js:2:9)\n\nNode.js v20.1.0";
    example
        .write_program("commands/parallel_driver_load", &format!("#!/bin/sh\necho '{trace}' >&2\nexit 1\n"));
    let system =
        "name = 'shop'\ncommands = { dir = 'commands' }\nprocess = [{ command = ['sleep', '1000'] }]";
    example.write("system.toml", system);
    example.write("night.toml", "profile = [{ name = 'calm', args = ['--nodes=1', '--faults=none'] }]");
    let night =
        "nightly --system system.toml --config night.toml --budget 1h --run-time 1s --jobs 1 --fail-fast";
    let group = &example.json(night, 10)["groups"][0];
    assert!(
        group["message"].as_str().unwrap().contains("Error: no order, at load (/app/a.js:2:9)"),
        "{group}"
    );
    assert_eq!(
        group["signature"],
        "violation: command parallel_driver_load failed with exit code # Node.js #"
    );
}

#[test]
#[ignore = "long"]
fn an_export_keeps_its_own_paths_although_a_variable_holds_them() {
    if !require(&[Need::KernelNetwork, Need::Program("python3")]) {
        return;
    }
    let example = Example::empty();
    // Files that share no directory with the system go under `external`, with their whole path.
    let far = tempfile::Builder::new().prefix("ordeal-test").tempdir_in("/var/tmp").unwrap();
    let library = far.path().join("library");
    fs::create_dir(&library).unwrap();
    fs::write(library.join("settings.py"), "import time; time.sleep(1000)").unwrap();
    example.write_program("system/commands/parallel_driver_idle", "#!/bin/sh\nsleep 0.1\n");
    example.write_program("system/commands/finally_fail", "#!/bin/sh\n[ -z \"$BROKEN\" ]\n");
    let system = format!(
        "name = 'shop'\ncommands = {{ dir = 'commands', env = {{ BROKEN = 'yes' }} }}\n\
         process = [{{ command = ['python3', '-c', 'import settings'], env = {{ PYTHONPATH = {library:?} }} }}]"
    );
    example.write("system/system.toml", &system);
    example.run("run --system system --nodes 1 --faults none --time 1s").exits(10);
    execute(example.command("export latest -o bug").env("PYTHONPATH", &library)).exits(0);
    assert!(!example.read("bug/system/system.toml").contains("REMOVED"));
    assert_eq!(repeat_command(&example.read("bug/report.html")), "./reproduce");

    drop(far);
    let mut reproduce = Command::new(ORDEAL);
    reproduce.args(["run", "--json", "--schedule", "schedule"]).current_dir(example.path("bug"));
    assert_eq!(json(&execute(&mut reproduce).exits(10).stdout)["findings"].as_array().unwrap().len(), 1);
}
