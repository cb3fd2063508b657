//! Power loss on real nodes: synced data survives, and the loss of unsynced data is detected.

use super::{Done, done, ordeal};

fn run(faults: &str, seed: &str, more: &[&str]) -> Done {
    let dir = tempfile::tempdir().expect("a directory");
    let args = ["run", "--nodes", "3", "--time", "10s", "--faults", faults, "--seed", seed];
    done(ordeal(args.into_iter().chain(more.iter().copied())).current_dir(dir.path()))
}

/// Returns whether this machine supports simulated disks, and prints the reason if not.
fn has_simulated_disks() -> bool {
    let planned = run("power,disk", "1", &["--dry-run"]);
    if planned.code != Some(0) {
        println!("skipped: {}", planned.stderr);
    }
    planned.code == Some(0)
}

#[test]
fn unsynced_writes_are_lost_by_a_power_loss_but_not_by_a_kill() {
    if !has_simulated_disks() {
        return;
    }
    let never = ["--node-arg", "--sync=never"];
    let found = run("power", "1", &never).exits(10);
    assert!(found.stdout.contains("verified: power"), "{}", found.stdout);
    run("kill", "1", &never).exits(0);
}

#[test]
fn nodes_that_sync_survive_power_loss_and_disk_faults() {
    if has_simulated_disks() {
        let valid = run("power,disk", "2", &[]).exits(0);
        assert!(valid.stdout.contains("valid: "), "{}", valid.stdout);
    }
}
