//! Drawn conditions, walks, and the checks between faults.

use std::collections::BTreeSet;
use std::fs::File;
use std::ops::Range;
use std::process::Stdio;
use std::time::Duration;

use serde_json::{Value, json};
use test_support::{Need, require};

use crate::nightly::terminate;
use crate::support::example::{Example, TIME_LIMIT, timed_episodes};
use crate::{ChildGuard, execute, json};

fn replicas() -> Option<Example> {
    let example = Example::needing("system.toml")?;
    example.write("system.toml", include_str!("../../replicas/system.toml"));
    example.write("server.py", include_str!("../../replicas/server.py"));
    Some(example)
}

/// Runs a walk on the built-in store, and returns the run's events.
fn walk(example: &Example, net: &str, faults: &str, steps: &str) -> Vec<Value> {
    example.write(
        "schedule",
        &format!("set faults {faults}\nset time 1s\n0 episode walk steps {steps} for 9\n"),
    );
    example.run(&format!("run --net {net} --schedule schedule")).exits(0);
    assert!(example.read("ordeal-runs/latest/schedule").contains(steps));
    example.read("ordeal-runs/latest/events.jsonl").lines().map(json).collect()
}

/// Returns the positions of the first and the last event of each fault whose name has this text.
fn spans(events: &[Value], text: &str) -> Vec<Range<usize>> {
    let mut spans = Vec::new();
    for (start, event) in events.iter().enumerate() {
        if event["name"].as_str().is_some_and(|name| name.contains(text)) {
            spans.push(start..events.iter().rposition(|other| other["fault"] == event["fault"]).unwrap());
        }
    }
    assert!(!spans.is_empty(), "no {text} in {events:?}");
    spans
}

/// Returns the different values of a setting in these schedules.
fn values<'a>(schedules: &'a [String], name: &str) -> BTreeSet<&'a str> {
    let prefix = format!("set {name} ");
    schedules.iter().flat_map(|text| text.lines()).filter_map(|line| line.strip_prefix(&prefix)).collect()
}

#[test]
fn conditions_vary_with_the_seed_unless_a_flag_fixes_them() {
    let example = Example::new();
    let draw = |flags: &str| {
        let run = |seed| {
            example
                .run(&format!("run --dry-run --net proxy --time 2s --vary all --seed {seed} {flags}"))
                .exits(0)
                .stdout
        };
        Vec::from_iter((1..=10).map(run))
    };
    let free = draw("--strategy aimed");
    let fixed = draw("--nodes 3 --rate 77 --workload bank --faults kill --mix even");
    for name in ["nodes", "rate", "workload", "faults", "mix"] {
        assert!(values(&free, name).len() > 1, "{name}: {:?}", values(&free, name));
        assert_eq!(values(&fixed, name).len(), 1, "{name}");
    }

    for schedule in draw("--first kill-mover") {
        assert!(schedule.contains("episode kill-mover"), "it needs several groups: {schedule}");
    }

    // A schedule has the results, and draws nothing again.
    example.write("stored", &free[0]);
    let again = [example.run("run --dry-run --net proxy --schedule stored --seed 2").exits(0).stdout];
    for name in ["nodes", "rate", "workload", "faults", "mix"] {
        assert_eq!(values(&again, name), values(&free[..1], name), "{name}");
    }
}

#[test]
fn a_profile_that_the_draw_replaces_runs_only_by_name() {
    let example = Example::new();
    let profiles = example.json("nightly --dry-run", 0)["profile"].clone();
    assert_eq!(profiles[0]["args"], json!(["--vary=all"]));
    assert!(profiles.as_array().unwrap().iter().all(|profile| profile["name"] != "five-nodes"), "{profiles}");
    assert_eq!(
        example.json("nightly --dry-run --profile five-nodes", 0)["profile"][0]["args"],
        json!(["--nodes=5"])
    );
}

#[test]
fn a_step_or_an_action_that_cannot_work_is_refused() {
    let example = Example::new();
    for (line, expected) in [
        ("episode walk steps kill n9", "cannot target n9"),
        ("episode walk steps action \"tidy\" n1", "no action \"tidy\""),
        ("set faults kill,resources\nepisode walk steps degrade n1 disk it full", "cannot inject `disk`"),
        ("set faults partition\nepisode walk steps disconnect n1", "no fault for the step"),
        ("set faults pause\nepisode walk steps stop n1", "no fault for the step"),
        ("set action tidy=1s", "no action \"tidy\""),
    ] {
        example.write("schedule", line);
        example.run("run --dry-run --net proxy --schedule schedule").exits(2).reports_error(expected);
    }
}

#[test]
fn a_single_node_that_never_claims_to_lead_is_still_attacked() {
    let Some(example) = Example::needing("system.toml") else { return };
    example.edit("system.toml", "expect = \"primary\"", "expect = \"clustered\"");
    example.write("schedule", &timed_episodes("set nodes 1\nset time 1s", &["crash-node"]));
    assert_eq!(
        example.json("run --system . --schedule schedule", 0)["coverage"]["episodes"][0]["reached"],
        true
    );
}

#[test]
#[ignore = "long"]
fn a_run_does_not_wait_in_full_for_a_failure_that_its_night_knows() {
    let Some(example) = replicas() else { return };
    example.write("schedule", "set time 1s\n0 episode walk steps restart n2 for 1\n");
    let signature = "cluster failure: # did not recover within # s without faults: it answers no reads";
    let mut command = example.command("run --system . --schedule schedule --set bug=stuck --json");
    let guidance = json!({"known_failures": ["another", signature]});
    let output = execute(command.arg(format!("--guidance={guidance}"))).exits(11);
    assert_eq!(json(&output.stdout)["coverage"]["known_failure"], signature);
}

#[test]
#[ignore = "long"]
fn a_node_that_a_known_failure_costs_is_replaced_and_the_run_still_fails() {
    let Some(example) = Example::needing("etcd") else { return };
    // The first n2 cannot start on its own files. One that has joined later can.
    let is_broken = "grep -qs '^name: n2' etcd.yaml && grep -qs 'state: new' etcd.yaml && test -d etcd";
    example.write(
        "etcd.sh",
        &format!("#!/bin/sh\n{is_broken} && echo 'panic: torn' && exit 2\nexec etcd \"$@\"\n"),
    );
    let bin = example.0.path().join("etcd.sh");
    std::fs::set_permissions(&bin, std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    let mut command = example.command(
        "run --system etcd --set election_ms=300 --nodes 3 --rate 50 --time 2m --vary episodes --faults kill,members \
         --nemesis restart-all",
    );
    command.arg(format!("--set=bin={}", bin.display()));
    command.arg(r#"--guidance={"known_failures": ["cluster failure: panic: torn"]}"#);
    let log = File::create(example.0.path().join("log")).unwrap();
    let mut run = ChildGuard(command.stdout(Stdio::null()).stderr(log).spawn().unwrap());
    let has_gone_on = || {
        let events = std::fs::read_to_string(example.0.path().join("ordeal-runs/latest/events.jsonl"));
        let events = events.unwrap_or_default();
        events.split_once("replace the lost n2").is_some_and(|(_, later)| later.contains("fault_began"))
    };
    while !has_gone_on() {
        assert!(run.0.try_wait().unwrap().is_none(), "{}", example.read("log"));
        std::thread::park_timeout(Duration::from_millis(50));
    }
    assert_eq!(terminate(run), Some(12));
    assert_eq!(json(&example.read("ordeal-runs/latest/coverage.json"))["lost_nodes"], json!([]));
}

#[test]
#[ignore = "long"]
fn a_degradation_lasts_until_the_end_of_the_next_step() {
    let steps = "degrade n1 limit it cpu=70% then kill n2 then pause n3";
    let events = walk(&Example::new(), "proxy", "resources,kill,pause", steps);
    let [limit, kill, pause] = ["limit n1", "kill n2", "pause n3"].map(|name| spans(&events, name).remove(0));
    assert!([limit.start, kill.start, limit.end, pause.start].is_sorted(), "{events:?}");
}

#[test]
#[ignore = "long"]
fn a_drawn_walk_slows_links_for_a_catch_up_and_its_replay_does_too() {
    if !require(&[Need::PacketFaults]) {
        return;
    }
    let example = Example::new();
    let steps = "kill n2 writes 3 then degrade n1 packets around it delay=5ms seed 0 then return n2 writes 3 then pause n3";
    let events = walk(&example, "kernel", "packets,kill,pause", steps);
    let [kill, delay, pause] =
        ["kill n2", "from n1: delay=5ms", "pause n3"].map(|name| spans(&events, name).remove(0));
    assert!([kill.start, delay.start, kill.end, delay.end, pause.start].is_sorted(), "{events:?}");

    // The goal gives the walk its whole budget, of which a busy machine needs more than 10 s to get that far.
    let run = "run --net kernel --faults packets,kill --nemesis walk --until faults=1 --seed 1";
    example.run(&format!("{run} --time {TIME_LIMIT}")).exits(0);
    let schedule = example.read("ordeal-runs/latest/schedule");
    let slowed =
        regex_lite::Regex::new(r"packets around it delay=\w+ seed 0 then (return|restart) ").unwrap();
    assert!(slowed.is_match(&schedule), "{schedule}");
}

#[test]
#[ignore = "long"]
fn a_walk_finds_the_lag_after_which_a_node_catches_up_in_another_way() {
    let Some(example) = replicas() else { return };
    let on_start = "missed = Path(shared_log).read_bytes()[os.path.getsize('position'):].count(b'\\n')\n\
                    print('installing a snapshot' if missed > 300 else 'replaying the log', flush=True)\n";
    example.edit(
        "server.py",
        "listener = ",
        &format!("open('position', 'a').close()\n{on_start}listener = "),
    );
    example.edit(
        "server.py",
        "    applied = log.tell()\n",
        "    applied = log.tell()\n    os.truncate('position', applied)\n",
    );
    example
        .write("schedule", "set time 1s\nset rate 20\nset failover 100ms\n0 episode walk seed 1 for 600\n");
    let summary = example.json("run --system . --schedule schedule", 0);
    let walk = &summary["coverage"]["episodes"][0];
    assert!(walk["evidence"].to_string().contains("a catch-up looks different after 640 writes"), "{walk}");
    assert!(example.read("ordeal-runs/latest/schedule").contains(" fill to 160 "));
    assert!(summary["coverage"]["steps"]["kill follower"].as_u64() > Some(0), "{summary}");
}

#[test]
#[ignore = "long"]
fn a_disconnected_node_loses_its_connections_while_its_links_are_blocked() {
    if !require(&[
        Need::PacketFaults,
        Need::Command("! zgrep -q 'INET_DIAG_DESTROY is not set' /proc/config.gz"),
    ]) {
        return;
    }
    let steps = "disconnect n1 writes 1 then return n1 writes 1 then stop n2";
    let events = walk(&Example::new(), "kernel", "partition,packets,kill", steps);
    let [cut, reset, stop] =
        ["n1 | n2 n3", "n1: reset", "stop n2"].map(|name| spans(&events, name).remove(0));
    assert!([cut.start, reset.start, cut.end, stop.start].is_sorted(), "{events:?}");
}

#[test]
#[ignore = "long"]
fn a_replaced_leader_returns_with_or_without_a_step_for_that() {
    // At least one of the two does not lead yet. The `return` names a node that is not away, as it may in a replay.
    for steps in [
        "lead n2 writes 1 then lead n3 writes 1 then kill n1",
        "lead n2 writes 1 then return n2 then lead n3 writes 1 then return n3 then kill n1",
    ] {
        let events = walk(&Example::new(), "proxy", "partition,kill", steps);
        let kill = spans(&events, "kill n1").remove(0);
        assert!(spans(&events, "cut ").iter().all(|cut| cut.end < kill.start), "{events:?}");
    }
}

#[test]
#[ignore = "long"]
fn a_walk_changes_the_members_and_crashes_the_other_end_of_a_turn() {
    if !require(&[Need::PacketFaults]) {
        return;
    }
    let example = Example::new();
    let steps = "remove n3 writes 1 then kill n1 then return n1 on receive \"*/1 end\": kill peer writes 1 \
                 then return n3 writes 1";
    let events = walk(&example, "kernel", "members,kill", steps);
    let removal = spans(&events, "remove n3").remove(0);
    let kills = spans(&events, "kill n");
    assert!(removal.start < kills[0].start && events[kills[1].start]["name"] != "kill n1", "{events:?}");
    assert!(example.read("ordeal-runs/latest/coverage.json").contains(r#"on receive \"7000/1 end\" on n1"#));
}

#[test]
fn a_timed_fault_can_name_the_first_leader() {
    let example = Example::new();
    let faults = "0 kill leader for 0.3\n0.4 pause first-leader for 0.1\n";
    example.write("schedule", &format!("set nodes 3\nset time 1s\n{faults}"));
    example.run("run --net proxy --schedule schedule").exits(0);
    let events = Vec::from_iter(example.read("ordeal-runs/latest/events.jsonl").lines().map(json));
    let victim = |kind| {
        let name = events[spans(&events, kind)[0].start]["name"].as_str().unwrap();
        name.rsplit(' ').next().unwrap()
    };
    assert_eq!(victim("kill "), victim("pause "));
    assert!(example.read("ordeal-runs/latest/schedule").contains("pause first-leader"));
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn shrinking_undoes_the_conditions_that_a_failure_does_not_need() {
        let Some(example) = replicas() else { return };
        // Every run fails at once, as long as each node has a log of its own.
        example.edit("system.toml", "{{ here }}/{{ bug }}.log", "{{ log }}");
        example.edit("system.toml", "parameters = { ", "parameters = { log = '../../shared', batch = 64, ");
        example.edit("system.toml", "[[process]]", "vary = { log = ['own'], batch = [1] }\n[[process]]");
        let drawn = "set vary all\nset mix even\nset nodes 5\nset rate 300\nset set log=own\nset set batch=1";
        example.write(
            "schedule",
            &format!(
                "{drawn}\nset clients 1\nset keys 1\nset time 1s\nset consistency-models linearizable\n"
            ),
        );
        example.run("run --system . --schedule schedule").exits(10);
        example.run("shrink latest --budget 1h").exits(0);
        let shrunk = [example.read("ordeal-runs/latest/shrunk")];
        assert_eq!(values(&shrunk, "nodes"), BTreeSet::from(["3"]), "{shrunk:?}");
        assert_eq!(values(&shrunk, "set"), BTreeSet::from(["batch=64", "log=own"]), "{shrunk:?}");
        assert!(values(&shrunk, "rate").is_empty(), "{shrunk:?}");
    }

    #[test]
    #[ignore = "long"]
    fn a_gap_in_a_returned_node_is_found_before_a_restart_repairs_it() {
        let Some(example) = replicas() else { return };
        let steps = "kill n2 wait 50% writes 20 then return n2 writes 1";
        example.write(
            "schedule",
            &format!(
                "set time 1s\n0 episode walk steps {steps} for 9\n0 episode walk steps restart n2 for 9\n"
            ),
        );
        let correct = example.json("run --system . --schedule schedule", 0);
        assert_eq!(correct["coverage"]["faults"]["kill"], 2);
        let broken = example.json("run --system . --schedule schedule --set bug=gap", 10);
        assert_eq!(broken["coverage"]["faults"]["kill"], 1);
    }
}
