//! Faults through the user's commands, and what they leave of a cluster that matters.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::json;

use super::hosts::Hosts;
use super::{EACH_KIND, FAULTS, start_until, verified_kinds};
use crate::support::example::patient_episodes;
use crate::wait_until;

const RUN: &str = "run --system system.toml";

/// Runs each kind of fault and two episodes, which pass, and then a partition with `stale_reads`, which fails.
fn passes_and_finds_stale_reads(hosts: &Hosts, stale_reads: &str) {
    let example = &hosts.example;
    example.write("each", EACH_KIND);
    let summary = hosts.json(&format!("{RUN} --schedule each {FAULTS} --workload register"), 0);
    assert_eq!(verified_kinds(&summary), ["kill", "partition", "pause"].into());
    assert_eq!(summary["coverage"]["running"]["not_due"], json!(["crashes", "durability"]));
    assert!(!example.read("ordeal-runs/latest/nodes/n3/log").is_empty());

    example.write(
        "episodes",
        &patient_episodes("set time 1s\nset workload cas", &["depose-leader", "crash-leader"]),
    );
    let summary = hosts.json(&format!("{RUN} --schedule episodes {FAULTS}"), 0);
    assert!(summary["coverage"]["leader_changes"].as_u64() > Some(0), "{summary}");

    example.write("stale", "set time 1s\n0 on answer 20: partition isolate follower for 3\n");
    let summary = hosts
        .json(&format!("{RUN} --schedule stale --faults partition --workload register {stale_reads}"), 10);
    assert!(summary["diagnosis"]["counts"]["stale read"].as_u64() > Some(0), "{summary}");
    wait_until("the hosts are as they were", || hosts.leftovers().is_empty());
}

#[test]
#[ignore = "long"]
fn etcd_passes_under_faults_and_its_serializable_reads_are_stale() {
    let Some(hosts) = Hosts::with_etcd() else { return };
    let all_keys =
        || crate::json(&hosts.etcd("range", r#"{"key":"AA==","range_end":"AA=="}"#))["kvs"].clone();
    let before = all_keys();
    assert_eq!(before.as_array().unwrap().len(), 1);
    passes_and_finds_stale_reads(&hosts, "--set reads=serializable");
    assert_eq!(all_keys(), before);

    hosts.run("replay latest").exits(2).reports_error("running cluster").stderr_has("add --faults partition");
    hosts.run("replay latest --faults partition --jobs 2").exits(13).reports_error("one run at a time");
    hosts.run("replay latest --faults partition --times 1").exits(10).stderr_has("10.88.0.3:2379");
}

#[test]
#[ignore = "long"]
fn the_store_passes_under_faults_and_its_stale_reads_are_found() {
    let Some(hosts) = Hosts::with_store() else { return };
    let before = hosts.kv("list --json").exits(0).stdout;
    passes_and_finds_stale_reads(&hosts, "--read-level stale");
    assert_eq!(hosts.kv("list --json").exits(0).stdout, before);
}

#[test]
#[ignore = "long"]
fn each_fault_ends_by_itself_after_kill_9_of_ordeal() {
    let Some(hosts) = Hosts::with_store() else { return };
    hosts.example.edit("system.toml", "[hosts]", "[hosts]\ntime_limit = '8s'");
    let before = hosts.kv("get k0 --json").exits(0).stdout;
    let stored = |text: &str| [&crate::json(text)["value"], &crate::json(text)["version"]].map(Clone::clone);
    for fault in ["kill n1 n2", "pause n1 n2", "partition isolate leader"] {
        hosts.example.write("schedule", &format!("set time 10m\n0 {fault} for 9m\n"));
        let mut command = hosts.command(&format!("{RUN} --schedule schedule {FAULTS}"));
        drop(start_until(&hosts.example, &mut command, "fault_began"));
        wait_until("the hosts have ended the fault", || hosts.leftovers().is_empty());
        wait_until("the cluster works again", || hosts.kv("put other new").code == Some(0));
        assert_eq!(stored(&hosts.kv("get k0 --json").exits(0).stdout), stored(&before), "after {fault}");
    }
}

#[test]
#[ignore = "long"]
fn a_night_and_a_shrink_get_only_the_faults_that_are_named() {
    let Some(hosts) = Hosts::with_etcd() else { return };
    let example = &hosts.example;
    // Each pause leaves a crash in the log, so no failure depends on timing.
    let pause = r#"["sh", "-c", "echo 'panic: paused' >>$HOME/log; pkill -STOP -x etcd"]"#;
    example.edit("system.toml", r#"["pkill", "-STOP", "-x", "etcd"]"#, pause);
    example.write("two", "set time 1s\n0 partition isolate n1 for 0.5\n1 pause n2 for 0.5\n");
    let summary = hosts.json(&format!("{RUN} --schedule two {FAULTS} --workload register"), 12);
    let run = summary["dir"].as_str().unwrap();
    hosts.run(&format!("shrink {run} --faults pause")).exits(2).stderr_has("add --faults pause,partition");
    hosts.run(&format!("shrink {run} {FAULTS}")).exits(0);
    let shrunk = std::fs::read_to_string(format!("{run}/shrunk")).unwrap();
    assert!(shrunk.contains(" pause n2") && !shrunk.contains(" isolate "), "{shrunk}");
    let export = hosts.run(&format!("export {run} -o bug")).exits(0);
    assert!(!export.stderr.contains("starting the system"), "an export must not reach the cluster");

    let night = hosts.json("nightly --system system.toml --faults pause --run-time 3s --fail-fast", 12);
    let kinds = night["by_role"]["nodes"].as_object().unwrap();
    assert!(kinds.keys().all(|kind| kind.starts_with("pause")), "{night}");
    wait_until("the hosts are as they were", || hosts.leftovers().is_empty());
}

#[test]
#[ignore = "long"]
fn two_runs_that_only_watch_share_a_cluster() {
    let Some(hosts) = Hosts::with_etcd() else { return };
    // The same seed gives both the same keys and values.
    let line = format!("{RUN} --seed 1 --until ops=2000");
    let mut first = start_until(&hosts.example, &mut hosts.command(&line), "clients");
    // The first goes on only once the second has begun.
    let pid = Pid::from_raw(first.0.id().cast_signed());
    kill(pid, Signal::SIGSTOP).unwrap();
    let mut second = start_until(&hosts.example, &mut hosts.command(&line), "clients");
    kill(pid, Signal::SIGCONT).unwrap();
    assert!(first.0.wait().unwrap().success() && second.0.wait().unwrap().success());
    let summary = crate::json(&hosts.example.read("result.json"));
    assert!(summary["outcome"]["headline"].as_str().unwrap().contains("only watched"), "{summary}");
    assert_eq!(summary["coverage"]["running"]["not_due"], json!(["crashes", "recovery", "durability"]));
}

#[test]
#[ignore = "long"]
fn a_command_or_a_port_that_is_wrong_gives_no_pass() {
    let Some(hosts) = Hosts::with_etcd() else { return };
    let example = &hosts.example;
    example.edit("system.toml", "-STOP", "-CONT");
    example.write("pause", "set time 1s\n0 pause n2 for 1\n");
    hosts.run(&format!("{RUN} --schedule pause {FAULTS}")).exits(13).stderr_has("the node is still there");
    example.edit("system.toml", "[hosts]", "ports.peer = 2390\n[hosts]");
    example.write("cut", "set time 1s\n0 partition isolate n1 for 1\n");
    let summary = hosts.json(&format!("{RUN} --schedule cut {FAULTS}"), 11);
    assert!(summary["checks"].to_string().contains("no packet on the ports 2379, 2390"), "{summary}");
    wait_until("the hosts are as they were", || hosts.leftovers().is_empty());
}
