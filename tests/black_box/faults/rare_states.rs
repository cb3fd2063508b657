//! Rare states: their declaration, background actions, and the episodes that arrange a snapshot's installation.

use test_support::{Need, require};

use crate::support::example::{Example, timed_episodes};
use crate::weakness;

const TABLES: &str = r#"
[actions]
ask = { send = "{\"f\": \"role\"}\n", expect = "primary" }
refused = { send = "{\"f\": \"role\"}\n", expect = "nobody" }

[states]
restart = "^listening"
marker = "starts as pid"
flush = { log = "^flushed", unless = { fsync = ["on"] } }

[ready]"#;

#[test]
fn the_set_up_check_needs_one_node_that_accepts_each_action() {
    let Some(example) = Example::needing("system.toml") else { return };
    let action = "[actions]\nresync.command = ['test', '{{ id }}', '=', '3']\n\n[ready]";
    example.edit("system.toml", "[ready]", action);
    let steps = example.run("system check system.toml --workload cas").exits(0).stdout;
    assert!(
        steps.contains("ok  cas") && steps.contains("ok  action") && !steps.contains("ok  mixed"),
        "{steps}"
    );
    example.run("system check system.toml --workload lock").exits(2).reports_error("lock");
    example.edit("system.toml", "'=', '3']", "'=', '4']\nvacuum.command = ['false']");
    let output = example.run("system check system.toml --workload cas").exits(13);
    output.stderr_has("[actions.resync]").stderr_has("[actions.vacuum]");
}

#[test]
fn a_run_counts_states_and_actions_and_is_weak_without_a_declared_state() {
    let Some(example) = Example::needing("system.toml") else { return };
    example.edit("system.toml", "[ready]", TABLES);
    let run = "run --system . --nodes 1 --faults kill --time 2s --seed 1";
    let summary = example.json(&format!("{run} --action-interval 10ms"), 0);
    let (states, actions) = (&summary["coverage"]["states"], &summary["coverage"]["actions"]);
    let restarts = states["restart"]["under_faults"].as_u64().expect("a count");
    assert!(
        restarts > 0 && states["restart"]["seen"] == restarts + 1,
        "the first start has no fault: {states}"
    );
    assert_eq!(weakness(&summary, "unreached-states"), Some("never seen under a fault: marker"));
    assert!(actions["ask"]["succeeded"].as_u64() > Some(0), "{actions}");
    assert!(
        actions["refused"]["succeeded"] == 0 && actions["refused"]["failed"].as_u64() > Some(0),
        "{actions}"
    );
    assert!(example.run("logs latest").exits(0).stdout.contains("ask on n1 is done"));
    assert!(example.read("ordeal-runs/latest/schedule").contains("set action-interval 10ms"));

    // A schedule has only the actions and the states that it asks for.
    example.write("faults", "set time 1s\n0.2 kill n1 for 0\n");
    let summary = example.json("run --system . --nodes 1 --schedule faults", 0);
    assert!(summary["coverage"]["actions"].is_null() && weakness(&summary, "unreached-states").is_none());
    assert_eq!(summary["coverage"]["states"]["restart"]["under_faults"], 1);
}

#[test]
fn actions_run_in_the_background_unless_the_run_is_calm_or_has_limits() {
    let example = Example::new();
    example.edit("system.toml", "[ready]", TABLES);
    if !require(&[Need::KernelNetwork, Need::Program("python3")]) {
        return;
    }
    for (flags, has_actions) in [
        ("", true),
        ("--faults kill", true),
        ("--strategy uniform", true),
        ("--faults none", false),
        ("--require-ops 10", false),
    ] {
        let plan = example.run(format!("run --system . --dry-run {flags}").trim_end()).exits(0).stdout;
        assert_eq!(plan.contains("set action-interval"), has_actions, "{flags}: {plan}");
    }
}

#[test]
fn mistakes_in_the_states_are_named() {
    for (entry, named) in [
        ("flush = \"(\"", "regular expression"),
        ("flush = \"x*\"", "empty line"),
        ("flush = 3", "a state is a pattern"),
        ("flush = { lag = \"x\" }", "lag"),
        ("flush = { log = \"x\", unless = { fsnyc = \"on\" } }", "fsnyc"),
        ("flush = { log = \"x\", unless = { fsync = {} } }", "`unless`"),
        ("\"a b\" = \"x\"", "\"a b\""),
    ] {
        let example = Example::new();
        example.edit("system.toml", "[ready]", &format!("[states]\n{entry}\n[ready]"));
        example.run("run --system system.toml").exits(3).reports_error(named);
    }
}

#[test]
#[ignore = "long"]
fn etcd_needs_a_snapshot_after_a_step_that_fills_the_log() {
    let Some(example) = Example::needing("etcd") else { return };
    let settings = "set system etcd\nset set election_ms=300\nset set snapshot_count=100\n\
                    set set catch_up_entries=100\nset faults kill\nset failover 2000ms\nset time 1s";
    let walk = "0 episode walk steps kill n2 writes 1 fill then watch n1 writes 1 fill then return n2 writes 1 for 30";
    example.write("walk", &format!("{settings}\n{walk}\n"));
    let coverage = &example.json("run --schedule walk --workload register --rate 20 --action-interval 0s", 0)
        ["coverage"];
    assert!(coverage["snapshots_installed"].as_u64() > Some(0), "{}", coverage["episodes"]);
}

#[test]
#[ignore = "long"]
fn searches_make_etcd_install_snapshots_and_survive_a_rotating_quorum() {
    let Some(example) = Example::needing("etcd") else { return };
    if !require(&[Need::SimulatedDisks]) {
        return;
    }
    let settings = "set system etcd\nset set election_ms=300\nset set snapshot_count=100\n\
                    set set catch_up_entries=100\nset faults kill\nset failover 600ms\nset time 1s";
    let names = ["interrupt during snapshot", "kill-point during rotating-quorum"];
    example.write("episodes", &timed_episodes(settings, &names));
    // At this rate, the clients' own writes would not be enough.
    let coverage = &example.json("run --schedule episodes --workload register --rate 40", 0)["coverage"];
    assert!(coverage["snapshots_installed"].as_u64() > Some(0), "{}", coverage["episodes"]);
    assert!(coverage["states"]["snapshot"]["under_faults"].as_u64() > Some(0), "{}", coverage["states"]);
    let steps = coverage["episodes"][1]["steps"].as_str().expect("its steps");
    assert!(steps.starts_with("during rotating-quorum"), "{steps}");
}
