//! The power fails under real nodes: what they synced is there afterwards, and what they did not is found to be missing.

use super::{Done, done, ordeal};

fn run(faults: &str, seed: &str, more: &[&str]) -> Done {
    let dir = tempfile::tempdir().expect("a directory");
    let words = ["run", "--nodes", "3", "--time", "10s", "--faults", faults, "--seed", seed];
    done(ordeal(words.into_iter().chain(more.iter().copied())).current_dir(dir.path()))
}

/// Whether this machine allows such disks; else it says why not.
fn is_allowed() -> bool {
    let planned = run("power,disk", "1", &["--dry-run"]);
    if planned.code != Some(0) {
        println!("skipped: {}", planned.stderr);
    }
    planned.code == Some(0)
}

#[test]
fn what_nobody_synced_is_lost_with_the_power_and_not_by_a_kill() {
    if !is_allowed() {
        return;
    }
    let never = ["--node-arg", "--sync=never"];
    let found = run("power", "1", &never).exits(10);
    assert!(found.stdout.contains("verified: power"), "{}", found.stdout);
    run("kill", "1", &never).exits(0);
}

#[test]
fn nodes_that_sync_survive_losses_of_power_and_troubles_of_disks() {
    if is_allowed() {
        let valid = run("power,disk", "2", &[]).exits(0);
        assert!(valid.stdout.contains("valid: "), "{}", valid.stdout);
    }
}
