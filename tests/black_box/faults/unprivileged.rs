//! The main job and each kind of fault, without root. Root skips the user namespace, in which the kernel allows less.

use ordeal_harness::FaultKind;
use serde_json::Value;
use test_support::Need;

use crate::json;
use crate::support::example::patient_episodes;
use crate::systems::containers::{Project, User, assert_verified};

/// The settings of a run with one fault. It goes on after its time until that has begun, and been undone.
const SMALL: &str = "set nodes 3\nset clients 2\nset rate 200\nset time 1s\nset audit-time 0s\n";
/// Two processes, which the store does not have.
const PROCESSES: &str = r#"
name = "processes"
commands = { dir = "commands" }
ready = { log = "^up" }
process = [{ command = ["sh", "-c", "echo up; exec sleep 600"] }, { command = ["sleep", "600"] }]
"#;

fn project() -> Option<Project> {
    Project::without_images(&[Need::PacketFaults, Need::SimulatedDisks, Need::Speed, Need::Program("ss")])
}

/// Returns the settings and the faults that show a kind in each of its forms that has a mechanism of its own. A new kind
/// does not compile until it is here.
fn trial(kind: FaultKind) -> (&'static str, &'static [&'static str]) {
    const GROUPS: &str = "set groups 2";
    const SYSTEM: &str = "set system system.toml";
    match kind {
        FaultKind::Kill => ("", &["kill n1"]),
        FaultKind::Stop => ("", &["stop n1"]),
        FaultKind::Pause => ("", &["pause n1"]),
        FaultKind::KillProcess => (SYSTEM, &["kill-process n1 number 2"]),
        FaultKind::PauseProcess => (SYSTEM, &["pause-process n1 number 2"]),
        FaultKind::PauseClients => ("", &["pause-clients odd"]),
        FaultKind::Partition => ("", &["partition isolate n1"]),
        FaultKind::CutClients => ("", &["cut-clients n1"]),
        FaultKind::Members => ("", &["add n4"]),
        FaultKind::Transfer => ("", &["transfer n1 n2"]),
        FaultKind::MoveShards => (GROUPS, &["move s3 +1"]),
        FaultKind::JoinLeave => (GROUPS, &["leave g1"]),
        FaultKind::KillMover => (GROUPS, &["kill-mover source s3 +1 frozen"]),
        FaultKind::Packets => (
            "",
            &[
                "packets around n1 reset",
                "packets along n1 n2 corrupt=10%",
                "packets along n1 n2 delay=5ms,jitter=5ms,loss=10%,duplicate=10%,reorder=10%",
                "packets along n1 n2 rate=2mbit",
                "packets along n1 n2 hold",
            ],
        ),
        FaultKind::Power => ("", &["power n1"]),
        FaultKind::Disk => ("", &["disk n1 full"]),
        FaultKind::SyncStall => ("", &["sync-stall n1"]),
        FaultKind::SlowDisks => ("", &["slow-disks all 20ms"]),
        FaultKind::Clocks => ("", &["clocks n1 jump=-1h"]),
        FaultKind::Resources => ("", &["limit n1 cpu=20%", "limit n2 files=6", "limit n3 memory=64mb"]),
        FaultKind::Damage => ("", &["damage n1 rot"]),
        // These two are no timed faults.
        FaultKind::Rollback => ("set faults kill,partition,rollback", &[]),
        FaultKind::Stalls => ("set faults none\nset stall-at *", &[]),
    }
}

fn run_trial(project: &Project, kind: FaultKind) -> Value {
    let (settings, faults) = trial(kind);
    let mut schedule = format!("{SMALL}{settings}\n");
    for (second, fault) in faults.iter().enumerate() {
        schedule += &format!("{second} on answer 20: {fault} for 0.3\n");
    }
    if kind == FaultKind::Rollback {
        schedule = patient_episodes(&schedule, &["rollback"]);
    }
    project.write("schedule", &schedule);
    let user = if kind.is_of_disks() { User::OneId } else { User::Ordinary };
    json(&project.run(user, "run --schedule schedule --net kernel --json").exits(0).stdout)
}

#[test]
#[ignore = "long"]
fn an_ordinary_user_can_inject_every_kind() {
    let Some(project) = project() else { return };
    project.write("system.toml", PROCESSES);
    project
        .shell(r"mkdir commands; printf '#!/bin/sh\n' >commands/parallel_driver_idle; chmod -R 755 commands");
    for &kind in FaultKind::ALL {
        let summary = run_trial(&project, kind);
        let coverage = &summary["coverage"];
        let verified = if kind.is_background() {
            &coverage["stalls"]["count"]
        } else {
            &coverage["faults"][kind.name()]
        };
        let expected = trial(kind).1.len().max(1);
        assert!(verified.as_u64() >= Some(expected as u64), "{kind}: {summary}");
    }
}

#[test]
#[ignore = "long"]
fn an_ordinary_user_gets_a_verdict_from_a_default_run() {
    let Some(project) = project() else { return };
    let summary = json(&project.run(User::Ordinary, "run --seed 1 --json").exits(0).stdout);
    assert_eq!(summary["lab"], "kernel", "{summary}");
    let faults = summary["faults"].as_array().unwrap();
    assert!(faults.iter().any(|count| count["verified"] != 0), "{summary}");
    assert!(faults.iter().all(|count| count["undone"] == count["verified"]), "{summary}");
    assert_verified(&summary, &[]);
}

#[test]
fn doctor_and_a_run_agree_that_an_ordinary_user_can_corrupt_packets() {
    let Some(project) = Project::without_images(&[Need::PacketFaults]) else { return };
    let report = json(&project.run(User::Ordinary, "doctor --json").exits(0).stdout);
    let packets = report["checks"].as_array().unwrap().iter().find(|check| check["what"] == "treat packets");
    assert_eq!(packets.unwrap()["state"], "ok", "{report}");
    project.write("schedule", &format!("{SMALL}0 on answer 20: packets around n1 corrupt=10% for 0.3\n"));
    let summary = json(&project.run(User::Ordinary, "run --schedule schedule --json").exits(0).stdout);
    assert_eq!(summary["coverage"]["faults"]["packets"], 1, "{summary}");
}
