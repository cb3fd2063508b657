//! A killed harness leaves no process or namespace, and the history that it recorded can still be checked.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::{ChildGuard, execute, ordeal, processes_of, wait_until};

/// Returns the network namespaces of those processes that can be inspected.
fn namespaces_of(processes: &[(i32, String)]) -> Vec<std::path::PathBuf> {
    let namespace_of = |pid: &i32| std::fs::read_link(format!("/proc/{pid}/ns/net")).ok();
    processes.iter().filter_map(|(pid, _)| namespace_of(pid)).collect()
}

fn all_namespaces() -> Vec<std::path::PathBuf> {
    let entries = std::fs::read_dir("/proc").expect("/proc").flatten();
    entries.filter_map(|entry| std::fs::read_link(entry.path().join("ns/net")).ok()).collect()
}

fn killed_in_mid_run(net: &str) {
    let dir = tempfile::tempdir().expect("a directory");
    let store = dir.path().join("runs");
    let mut command =
        ordeal(["run", "--time", "60s", "--nodes", "3", "--seed", "5", "--net", net, "--store"]);
    let child = command.arg(&store).stderr(Stdio::piped()).stdout(Stdio::null()).spawn();
    let mut child = ChildGuard(child.expect("a run"));
    let stderr = BufReader::new(child.0.stderr.take().expect("its stderr"));
    // Once operations are counted, the clients and faults have started.
    let working = stderr.lines().map_while(Result::ok).any(|line| line.contains("operations completed"));
    assert!(working, "the clients start");
    // A node may be down at this moment.
    wait_until("there are a harness and three nodes", || processes_of(&store).len() >= 4);
    let processes = processes_of(&store);
    let outside = std::fs::read_link("/proc/self/ns/net").expect("our namespace");
    let inside: Vec<_> =
        namespaces_of(&processes).into_iter().filter(|namespace| *namespace != outside).collect();

    kill(Pid::from_raw(i32::try_from(child.0.id()).expect("a pid")), Signal::SIGKILL).expect("kill -9");
    child.0.wait().expect("reap");

    wait_until("all of its processes are gone", || processes_of(&store).is_empty());
    wait_until("all of its namespaces are gone", || {
        !all_namespaces().iter().any(|namespace| inside.contains(namespace))
    });
    check_partial_run(&store);
}

fn check_partial_run(store: &Path) {
    // An exiting process loses its command line in /proc shortly before its locks are released.
    wait_until("the run counts as interrupted", || {
        execute(ordeal(["show", "latest", "--store"]).arg(store)).exits(0).stdout.contains("interrupted")
    });
    let checked = execute(ordeal(["check", "latest", "--store"]).arg(store)).exits(0).stdout;
    assert!(checked.contains("valid"), "{checked}");
}

#[test]
fn a_killed_harness_leaves_only_its_partial_run() {
    killed_in_mid_run("auto");
}

#[test]
fn a_killed_harness_with_the_proxy_leaves_only_its_partial_run() {
    killed_in_mid_run("proxy");
}
