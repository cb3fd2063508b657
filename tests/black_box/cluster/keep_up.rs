//! `--keep-up` turns the cluster of a failing run into a local cluster, and leaves nothing otherwise.

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use test_support::{Need, require};

use crate::access::kill_all;
use crate::reproduce::diagnostics::{idle_system, shell};
use crate::support::example::Example;
use crate::{json, processes_of, wait_until};

/// A directory whose detached processes are killed even if the test fails. Their command lines have the cluster's path.
struct Fixture {
    example: Example,
    cluster: PathBuf,
    /// The flags that name that path, for a run and for `ordeal cluster`.
    keep_up: String,
    dir: String,
}

impl Fixture {
    fn new(example: Example) -> Fixture {
        let cluster = example.path("kept");
        let keep_up = format!("--keep-up={}", cluster.display());
        let dir = format!("--dir={}", cluster.display());
        Fixture { example, cluster, keep_up, dir }
    }

    #[track_caller]
    fn assert_nothing_is_left(&self) {
        assert!(!self.cluster.exists());
        wait_until("the processes have exited", || processes_of(&self.cluster).is_empty());
    }
}

impl Drop for Fixture {
    fn drop(&mut self) {
        kill_all(&self.cluster);
    }
}

#[test]
fn the_processes_that_failed_stay_up_until_down() {
    let Some(example) = idle_system() else { return };
    let fixture = Fixture::new(example);
    let Fixture { example, cluster, keep_up, dir } = &fixture;
    let run = format!("run --system . --faults none {keep_up}");
    let output = example.run(&format!("{run} --json")).exits(10).stderr_has("ordeal cluster down --dir");
    assert_eq!(json(&output.stdout)["exit"], 10);
    for (name, mode) in [("", 0o700), ("control.sock", 0o600), ("exec.sock", 0o600)] {
        assert_eq!(cluster.join(name).metadata().unwrap().permissions().mode() & 0o777, mode, "{name}");
    }

    // The run is complete and masked, while the nodes keep their real files.
    let pid = example.read("ordeal-runs/latest/nodes/n2/data/pid");
    shell(example, "test -s ordeal-runs/latest/report.html; ! grep -r planted ordeal-runs");
    example
        .run(&format!("cluster exec n2 {dir} -- cat /proc/{}/comm", pid.trim()))
        .exits(0)
        .stdout_has("sleep");
    example.run(&format!("cluster exec n2 {dir} -- grep -q planted copy")).exits(0);
    example.run(&format!("cluster exec n2 {dir} -- touch later")).exits(0);
    assert!(!example.path("ordeal-runs/latest/nodes/n2/data/later").exists());
    assert_eq!(example.run(&format!("cluster logs n2 {dir}")).exits(0).stdout.matches("ready").count(), 1);
    let status = example.run(&format!("cluster status --json {dir}")).exits(0).stdout;
    assert_eq!(Vec::from_iter(status.lines().map(|line| json(line)["state"].clone())), ["up", "up"]);

    // Nothing else may take the directory.
    example.run(&run).exits(13).reports_error("needs a new directory");
    example.run(&format!("cluster up {dir}")).exits(13).reports_error("the cluster of the run");
    example.run(&format!("cluster down {dir}")).exits(0);
    fixture.assert_nothing_is_left();

    assert_eq!(example.json(&format!("replay {keep_up}"), 10)["replays"], 1);
    std::fs::remove_dir_all(example.path("ordeal-runs")).expect("any finished run can be deleted");
    example.run(&format!("cluster restart n1 {dir}")).exits(0);
    example.run(&format!("cluster exec n1 {dir} -- test -s pid")).exits(0);
    example.run(&format!("cluster down {dir}")).exits(0);
    fixture.assert_nothing_is_left();
}

#[test]
fn a_run_that_passes_or_cannot_start_leaves_nothing() {
    let Some(example) = idle_system() else { return };
    let fixture = Fixture::new(example);
    let Fixture { example, keep_up, .. } = &fixture;
    example.run(&format!("run --system . --faults none --set code=0 {keep_up}")).exits(0);
    fixture.assert_nothing_is_left();
    assert!(example.read("ordeal-runs/latest/nodes/n1/log").contains("ready"));
    example.run(&format!("run --system absent.toml {keep_up}")).exits(3).reports_error("absent.toml");
    example.run(&format!("run --net proxy {keep_up}")).exits(2).reports_error("--net proxy");
    fixture.assert_nothing_is_left();

    // A directory that exists is the user's.
    example.run("run --system . --keep-up=commands").exits(13).reports_error("commands exists");
    shell(example, "test -x commands/main/singleton_driver_a");
}

/// Only the checker sees this failure, and the nodes' files are in memory.
#[test]
fn a_lost_write_keeps_the_cluster_and_stores_its_simulated_disk() {
    if !require(&[Need::SimulatedDisks, Need::Program("python3")]) {
        return;
    }
    let fixture = Fixture::new(Example::new());
    let Fixture { example, keep_up, dir, .. } = &fixture;
    example
        .write("schedule", "set nodes 1\nset workload set\nset time 1s\n0 on answer 30: power n1 for 0.1\n");
    example.run(&format!("run --system . --set fsync=off --schedule schedule {keep_up}")).exits(10);
    let files = example.run(&format!("cluster exec n1 {dir} -- ls")).exits(0).stdout;
    let first = files.lines().next().expect("the server has a file");
    let live = example.run(&format!("cluster exec n1 {dir} -- cat {first}")).exits(0).stdout;
    assert_eq!(example.read(&format!("ordeal-runs/latest/nodes/n1/data/{first}")), live);
    example.run(&format!("cluster down {dir}")).exits(0);
    fixture.assert_nothing_is_left();
}
