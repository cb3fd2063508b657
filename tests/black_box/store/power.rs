//! Power loss on real nodes: synced data survives, and the loss of unsynced data is detected.

use std::process::Command;

use test_support::{Need, require};

use crate::{CommandOutput, ORDEAL, execute, json, ordeal};

fn run(faults: &str, seed: &str, more: &[&str]) -> CommandOutput {
    let dir = tempfile::tempdir().expect("a directory");
    let args = ["run", "--nodes", "3", "--time", "10s", "--faults", faults, "--seed", seed];
    execute(ordeal(args.into_iter().chain(more.iter().copied())).current_dir(dir.path()))
}

#[test]
#[ignore = "long"]
fn unsynced_writes_are_lost_by_a_power_loss_but_not_by_a_kill() {
    if !require(&[Need::SimulatedDisks]) {
        return;
    }
    let never = ["--node-arg", "--sync=never"];
    // An aimed outage may tear an unsynced segment header, and the node then refuses to start.
    let found = run("power", "1", &[&never[..], &["--strategy", "uniform"]].concat()).exits(10);
    assert!(found.stdout.contains("verified: power"), "{}", found.stdout);
    run("kill", "1", &never).exits(0);
}

/// With /dev/null in its place, the FUSE device can be opened but not mounted.
#[test]
fn disk_faults_are_left_out_if_fuse_cannot_be_mounted() {
    let dir = tempfile::tempdir().expect("a directory");
    let without_fuse = |args: &[&str]| {
        let mut command = Command::new("unshare");
        command.args(["-r", "-m", "sh", "-c", "mount --bind /dev/null /dev/fuse && exec \"$@\"", "sh"]);
        command.args(args).current_dir(dir.path());
        command
    };
    if !without_fuse(&["true"]).status().is_ok_and(|status| status.success()) {
        return test_support::skip("hiding /dev/fuse needs that device and user namespaces");
    }
    let report = json(&execute(&mut without_fuse(&[ORDEAL, "doctor", "--json"])).exits(0).stdout);
    let fuse = report["checks"].as_array().expect("checks").iter().find(|check| check["what"] == "fuse");
    assert_eq!(fuse.expect("a FUSE check")["state"], "missing", "{report}");
    let plan = json(&execute(&mut without_fuse(&[ORDEAL, "run", "--dry-run", "--json"])).exits(0).stdout);
    let kinds = plan["settings"]["faults"].as_array().expect("fault kinds");
    assert!(kinds.contains(&"kill".into()) && !kinds.contains(&"power".into()), "{kinds:?}");
    execute(&mut without_fuse(&[ORDEAL, "run", "--dry-run", "--faults", "power"]))
        .exits(2)
        .reports_error("power");
}

#[test]
#[ignore = "long"]
fn nodes_that_sync_survive_power_loss_and_disk_faults() {
    if require(&[Need::SimulatedDisks]) {
        let valid = run("power,disk", "2", &[]).exits(0);
        assert!(valid.stdout.lines().any(|line| line.starts_with("valid")), "{}", valid.stdout);
    }
}
