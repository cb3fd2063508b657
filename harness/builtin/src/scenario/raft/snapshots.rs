//! Compaction and snapshot transfer: TestSnapshotBasic to TestSnapshotInit.
//!
//! suite: the 2000-byte limit applies after each round. Here it applies to the log's commands at all times.

use std::time::Duration;

use ordeal_client::wire::Kind;
use ordeal_output::exit::Cause;
use rand::RngExt;

use crate::scenario::context::Testbed;
use crate::scenario::{Halt, Step};

scenarios! {
    defaults { node_args: SHORT_LOGS }

    /// With a snapshot every ten entries the log stays short, and no snapshot needs to be sent.
    "snapshot-basic" { source: "TestSnapshotBasic 2D/3D", seconds: 6, script: basic }
    /// In each of thirty rounds a node, every third time the leader, is isolated until it needs a snapshot.
    "snapshot-install" {
        source: "TestSnapshotInstall 2D/3D",
        seconds: 25,
        script: |testbed| install(testbed, Outage::CutOff, false),
    }
    /// Like snapshot-install, with messages between nodes dropped and delayed.
    "snapshot-install-unreliable" {
        source: "TestSnapshotInstallUnreliable 2D/3D",
        seconds: 65,
        script: |testbed| install(testbed, Outage::CutOff, true),
    }
    /// In each of thirty rounds a node, every third time the leader, is down until it needs a snapshot.
    "snapshot-install-crash" {
        source: "TestSnapshotInstallCrash 2D/3D",
        seconds: 25,
        script: |testbed| install(testbed, Outage::Killed, false),
    }
    /// Like snapshot-install-crash, with messages between nodes dropped and delayed.
    "snapshot-install-crash-unreliable" {
        source: "TestSnapshotInstallUnCrash 2D/3D",
        seconds: 65,
        script: |testbed| install(testbed, Outage::Killed, true),
    }
    /// Five rounds in which all nodes are killed after a snapshot; no index is ever reused.
    "snapshot-all-crash" { source: "TestSnapshotAllCrash 2D/3D", seconds: 6, script: all_crash }
    /// All nodes are killed twice after one snapshot, with a single operation in between.
    "snapshot-init" { source: "TestSnapshotInit 2D/3D", seconds: 4, script: init }
}

/// A snapshot every ten entries or 250 bytes. About five entries are kept after it.
const SHORT_LOGS: &[&str] = &["--snapshot-entries", "10", "--snapshot-bytes", "250", "--kept-changes", "1"];
/// As in the suite.
const LOG_BYTES_MAX: f64 = 2_000.0;
const ROUNDS: u32 = 30;

/// How a node is taken out of the cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outage {
    CutOff,
    Killed,
}

/// Commits 5 to 14 operations, as the suite does.
fn commit_some(testbed: &mut Testbed<'_>) -> Step {
    for _ in 0..testbed.rng.random_range(5..15) {
        let (key, word) = testbed.next_word(0);
        if !testbed.client.append(&key, &word)? {
            return Halt::limit_missed(format!("`{word}` was not acknowledged within 10 s"));
        }
    }
    Ok(())
}

fn short_logs(testbed: &mut Testbed<'_>) {
    let longest = testbed.monitor.invariants().log_bytes_max;
    testbed.at_most("longest log", longest as f64, LOG_BYTES_MAX, "bytes");
}

fn basic(testbed: &mut Testbed<'_>) -> Step {
    testbed.agree(3)?;
    for _ in 0..ROUNDS {
        commit_some(testbed)?;
        testbed.agree(3)?;
        short_logs(testbed);
    }
    let sent = testbed.lab.traffic()?.between_nodes(|kind| kind == Kind::InstallSnapshot).messages;
    testbed.at_most("snapshots sent", sent as f64, 0.0, "messages");
    Ok(())
}

fn install(testbed: &mut Testbed<'_>, outage: Outage, unreliable: bool) -> Step {
    testbed.unreliable(unreliable)?;
    testbed.agree(3)?;
    for round in 0..ROUNDS {
        let leader = testbed.one_leader()?;
        let victim = if round % 3 == 1 { leader } else { testbed.others(&[leader])[0] };
        match outage {
            Outage::CutOff => testbed.disconnect(&[victim])?,
            Outage::Killed => testbed.crash(victim)?,
        }
        testbed.agree(2)?;
        commit_some(testbed)?;
        testbed.agree(2)?;
        match outage {
            Outage::CutOff => testbed.connect(&[victim])?,
            Outage::Killed => testbed.restart(victim)?,
        }
        testbed.agree(3)?;
        short_logs(testbed);
        testbed.progress(|| format!("round {round} of {ROUNDS}"));
    }
    // Compaction does not wait for absent nodes, so they can only catch up from a snapshot.
    let sent = testbed.lab.traffic()?.between_nodes(|kind| kind == Kind::InstallSnapshot).messages;
    testbed.at_least("snapshots sent", sent as f64, 1.0, "messages");
    Ok(())
}

fn crash_and_restart_all(testbed: &mut Testbed<'_>) -> Step {
    let all = testbed.nodes();
    testbed.crash_all(&all)?;
    testbed.restart_all(&all)
}

fn all_crash(testbed: &mut Testbed<'_>) -> Step {
    testbed.agree(3)?;
    for _ in 0..5 {
        commit_some(testbed)?;
        let before = testbed.agree(3)?;
        crash_and_restart_all(testbed)?;
        let after = testbed.agree(3)?;
        if after <= before {
            testbed
                .report(Cause::NotLinearizable, format!("index {after} was assigned after index {before}"));
        }
    }
    has_snapshot(testbed)
}

fn init(testbed: &mut Testbed<'_>) -> Step {
    for _ in 0..11 {
        testbed.agree(3)?;
    }
    has_snapshot(testbed)?;
    // State that is lost in the first restart only shows after the second.
    for _ in 0..2 {
        crash_and_restart_all(testbed)?;
        testbed.agree(3)?;
        testbed.pause(Duration::from_millis(100))?;
    }
    Ok(())
}

/// Checks that a snapshot was taken, without which the scenario is vacuous.
fn has_snapshot(testbed: &mut Testbed<'_>) -> Step {
    testbed.monitor.poll();
    let newest = testbed.monitor.invariants().snapshot_max;
    testbed.at_least("newest snapshot", newest as f64, 1.0, "");
    Ok(())
}
