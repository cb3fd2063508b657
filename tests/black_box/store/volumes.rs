//! Data on several volumes, moved to another one, or on a file system without stable inode numbers.

use std::process::Command;

use test_support::{Need, require};

use super::damage::ProcessGuard;
use super::mistakes::shell;
use super::{client, contents, kv, serve, single};
use crate::{ORDEAL, execute, json, ordeal};

const CLUSTER: &str = "00c0ffee00c0ffee";

#[test]
fn a_first_start_and_a_restore_accept_empty_volumes_but_not_used_ones() {
    let dir = tempfile::tempdir().unwrap();
    let node = |name: &str| single(&dir.path().join(name), CLUSTER);
    shell(
        dir.path(),
        "mkdir -p new/wal/lost+found new/snapshots/lost+found restored/snapshots/lost+found volume",
    );
    client(&serve(&mut node("new")).1).put(b"k", b"v").unwrap();
    let (_node, endpoint) = serve(&mut node("new"));
    kv(&endpoint, &["backup", dir.path().join("backup").to_str().unwrap()]).exits(0);

    let flags = "--id n1 --cluster 00c0ffee00c0ff01 --member n1=127.0.0.1:0";
    shell(
        dir.path(),
        &format!("ln -s ../volume restored/wal; $0 node restore backup --dir restored {flags}"),
    );
    shell(dir.path(), "ls volume/*.wal; mkdir used; cp -a volume used/wal");
    let (_restored, endpoint) = serve(&mut single(&dir.path().join("restored"), "00c0ffee00c0ff01"));
    assert_eq!(contents(&endpoint), [(b"k".to_vec(), b"v".to_vec())].into());
    execute(&mut node("used")).exits(13).reports_error("wal");
}

#[test]
fn the_first_start_warns_of_a_file_system_that_renumbers_inodes() {
    if !require(&[Need::SimulatedDisks, Need::PidNamespace, Need::Program("unionfs")]) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    // The node and the file system end with the pid namespace.
    let script = format!(
        "mkdir disk mounted; mkfifo out; unionfs \"$PWD/disk=RW\" mounted
         $0 node start --id n1 --cluster {CLUSTER} --listen 127.0.0.1:0 --member n1=127.0.0.1:0 --dir mounted/n1 >out &
         grep -q ^ready out; kill $!; wait"
    );
    let mut command = Command::new("unshare");
    command.args(["-rmpf", "sh", "-ec", &script, ORDEAL]).current_dir(&dir).env_remove("ORDEAL_LOG");
    execute(&mut command).exits(0).stderr_has("inode numbers");
}

#[test]
fn a_local_cluster_and_its_health_name_a_quarantined_node() {
    let dir = tempfile::tempdir().unwrap();
    let (_guard, cluster) = (ProcessGuard(dir.path()), dir.path().join("c"));
    let run = |args: &[&str]| execute(ordeal(args).env("ORDEAL_CLUSTER", &cluster)).exits(0);
    let up = || run(&["cluster", "up", "--detach", "--dir", cluster.to_str().unwrap()]);
    assert!(!up().stderr.contains("quarantined"));
    run(&["cluster", "down"]);
    shell(dir.path(), "cp -a c/n2/data volume; rm -r c/n2/data; ln -s \"$PWD/volume\" c/n2/data");
    up().stderr_has("n2 is quarantined");
    let status = run(&["cluster", "status", "--json"]).stdout;
    assert_eq!(
        Vec::from_iter(status.lines().map(|line| json(line)["state"].clone())),
        ["up", "quarantined", "up"]
    );
    assert_eq!(json(&run(&["kv", "health", "--json"]).stdout)["quarantined"], serde_json::json!(["n2"]));
    run(&["cluster", "down"]);
}
