//! How much a run tests, and whether it says so: episodes and their evidence, failovers, admin actions and weak
//! verdicts.

use std::collections::BTreeSet;

use serde_json::Value;
use test_support::{Need, require};

use crate::support::example::{Example, patient_episodes, timed_episodes};

/// Every episode of a default plan, with a text that its evidence must contain.
const EPISODES: [(&str, &str); 35] = [
    ("depose-leader", "leads in term"),
    ("crash-leader", "leads in term"),
    ("restart-voter", "leads in term"),
    ("late-votes", "is in a term after"),
    ("competing-candidates", "leads in term"),
    ("stale-candidate", "clocks n"),
    ("figure-8", "committed"),
    ("swap-quorum", "all links"),
    ("late-acks", "waited for a sync"),
    ("late-appends", "leads in term"),
    ("lagging-follower", "installed a snapshot"),
    ("interrupt-catch-up", "took a snapshot"),
    ("paused-leader", "after it was replaced"),
    ("restart-followers", "leads in term"),
    ("slow-clock", "clocks n"),
    ("late-confirmation", "pause n"),
    ("power-after-ack", "power failure"),
    ("restart-all", "kill n"),
    ("disk-error", "disk fault"),
    ("corrupt-replica", "damage to files"),
    ("grow", "has left"),
    ("reconfigure", "committed the change"),
    ("transfer", "transfer g"),
    ("interrupt-migration", "is owned by"),
    ("kill-mover", "is gone"),
    ("join-leave", "owns no shard"),
    ("partition", "n"),
    ("flaky-links", "packets"),
    ("starve", "limit n"),
    ("long-outage", "was away for"),
    ("stop", "stop n"),
    ("rolling-restart", "stop n"),
    ("crash-point", " on n"),
    ("walk", " n"),
    ("interrupt", " n"),
];

#[track_caller]
fn assert_reached(summary: &Value, name: &str, evidence: &str) {
    let episodes = summary["coverage"]["episodes"].as_array().unwrap();
    let named = Vec::from_iter(episodes.iter().filter(|episode| episode["name"] == name));
    let is_shown =
        |episode: &&Value| episode["reached"] == true && episode["evidence"].to_string().contains(evidence);
    assert!(named.iter().any(is_shown), "{name} lacks `{evidence}`: {named:#?}");
    let reached = named.iter().filter(|episode| episode["reached"] == true).count();
    assert_eq!(summary["coverage"]["reached"][name], reached, "{name}");
    assert!(named.iter().all(|episode| episode["reached"] == episode["missing"].is_null()), "{named:#?}");
}

fn weak_kinds(summary: &Value) -> Vec<&str> {
    summary["weak"].as_array().unwrap().iter().map(|weakness| weakness["kind"].as_str().unwrap()).collect()
}

#[test]
#[ignore = "long"]
fn the_stored_schedule_keeps_the_conditions_that_a_run_drew() {
    let example = Example::new();
    if !require(&[Need::PacketFaults, Need::SimulatedDisks]) {
        return;
    }
    let turns = |summary: &Value| {
        let episodes = summary["coverage"]["episodes"].as_array().unwrap();
        Vec::from_iter(episodes.iter().map(|it| ["name", "conditions", "seed"].map(|key| it[key].clone())))
    };
    let run =
        "run --seed 1 --nodes 3 --time auto --failover 100ms --nemesis partition,interrupt --audit=false";
    let drawn = turns(&example.json(run, 0));
    let is_varied = |text: &str| ["load=", "waits=", "syncs=", "heal="].iter().any(|it| text.contains(it));
    assert!(drawn.iter().any(|[_, conditions, _]| conditions.as_str().is_some_and(is_varied)), "{drawn:?}");
    assert_eq!(turns(&example.json("run --schedule ordeal-runs/latest/schedule", 0)), drawn);

    example.write("plain", &timed_episodes("set nodes 3\nset time 1s", &["partition"; 6]));
    let plain = turns(&example.json("run --schedule plain --seed 1", 0));
    assert!(plain.len() == 6 && plain.iter().all(|[_, conditions, _]| conditions.is_null()), "{plain:?}");
}

#[test]
fn a_reset_aborts_the_connections_of_a_node_on_the_kernel_network() {
    let example = Example::new();
    if !require(&[
        Need::PacketFaults,
        Need::Command("! zgrep -q 'INET_DIAG_DESTROY is not set' /proc/config.gz"),
    ]) {
        return;
    }
    example.write("reset", "set nodes 3\nset time 1s\n0.2 packets around n1 reset for 0.1\n");
    example.run("run --schedule reset").exits(0);
    assert!(example.read("ordeal-runs/latest/events.jsonl").contains("sockets aborted"));
}

#[test]
#[ignore = "long"]
fn a_fixed_primary_is_no_failover_and_the_verdict_says_so() {
    let Some(example) = Example::needing("system.toml") else { return };
    let run = "run --system . --faults partition --nemesis depose-leader --time 3s";
    assert!(
        !weak_kinds(&example.json(run, 0)).contains(&"no-failover"),
        "the file declares that it has none"
    );
    example.edit("system.toml", "fails_over = false", "");
    let text = example.run(run).exits(0).stdout;
    assert!(
        text.contains("valid, but weak: ") && text.contains("no failover") && text.contains("--failover"),
        "{text}"
    );

    // The other nodes forward, so without the probe they answer until the fault and again after it.
    example.edit(
        "system.toml",
        "[leader]\nsend = \"{\\\"f\\\": \\\"role\\\"}\\n\"\nexpect = \"primary\"",
        "",
    );
    let summary = example.json(&format!("{run} --require-coverage"), 14);
    let coverage = &summary["coverage"];
    assert!(summary["verdict"] == "valid" && weak_kinds(&summary).contains(&"no-failover"), "{summary}");
    assert!(
        coverage["failover_ms"].is_null() && coverage["reached"]["depose-leader"].is_null(),
        "{coverage}"
    );
    assert_eq!((&coverage["failovers"], &coverage["deposed_leader_reads"]), (&0.into(), &0.into()));
}

#[test]
fn a_short_run_names_the_kinds_that_it_never_injected_and_keeps_the_given_failover_time() {
    let example = Example::new();
    let flags = "run --nodes 3 --faults kill,pause,partition --time 1s --failover 20s --first partition";
    // The plan of a seed depends on whether the machine can watch files.
    let opens_with_a_long_wait = |run: &String| {
        example.json(&format!("{run} --dry-run"), 0)["faults"][0]["fault"]["name"] == "depose-leader"
    };
    let run =
        (1..=30).map(|seed| format!("{flags} --seed {seed}")).find(opens_with_a_long_wait).expect("a seed");
    let summary = example.json(&run, 0);
    assert!(weak_kinds(&summary).contains(&"missing-faults"), "{summary}");
    assert!(summary["clients_ms"].as_u64() < Some(10_000), "the deadline ends a wait of 20 s: {summary}");
    assert!(example.read("ordeal-runs/latest/schedule").contains("set failover 20000ms"));
    let sentence = format!("valid: {} completed operations", summary["operations"]["completed"]);
    assert!(summary["sentence"].as_str().unwrap().to_lowercase().starts_with(&sentence), "{summary}");
    assert!(example.read("ordeal-runs/latest/report.html").contains("never injected"));
    example.run("run --first figure-9 --dry-run").exits(2).reports_error("figure-9");
}

#[test]
#[ignore = "long"]
fn redis_cluster_loses_writes_when_one_of_its_leaders_is_replaced() {
    let Some(example) = Example::needing("redis") else { return };
    example.copy_example("redis-cluster", "system.toml");
    example.copy_example("redis-cluster", "cluster_client.py");
    example.write("episodes", &timed_episodes("set faults partition\nset time 12s", &["depose-leader"; 3]));
    let summary = example.json("run --system . --schedule episodes --set node_timeout_ms=500", 10);
    assert_reached(&summary, "depose-leader", "cut n");
    assert!(summary["coverage"]["failover_ms"].as_u64() >= Some(400), "{}", summary["coverage"]);
}

/// Like etcd, this server exits at once when it is started as a member that has been removed.
#[test]
#[ignore = "long"]
fn a_removed_member_that_crashes_is_not_restarted_on_its_old_files() {
    let Some(example) = Example::needing("system.toml") else { return };
    let script = "removed=$1; shift; test ! -e $removed || exit 0
                  (until test -e $removed; do sleep 0.05; done; kill -SEGV $$) & exec \"$@\"";
    example.write("start.sh", script);
    let start = r#"  "sh", "{{ here }}/start.sh", "{{ here }}/{{ name }}", "python3", "#;
    example.edit("system.toml", "  \"python3\", ", start);
    let admin = r#"[admin]
        remove = { command = ["sh", "-c", "touch {{ here }}/{{ target.name }}; sleep 2"] }
        add = { command = ["rm", "-f", "{{ here }}/{{ target.name }}"] }
        [ready]"#;
    example.edit("system.toml", "[ready]", admin);
    example.write(
        "episodes",
        "set nodes 3\nset faults members\nset time 1s\n0 episode reconfigure seed 2 for 1\n",
    );
    let summary = example.json("run --system . --schedule episodes", 12);
    assert_reached(&summary, "reconfigure", "started empty");
    assert_eq!(summary["problems"].as_array().unwrap().len(), 1, "{}", summary["problems"]);
    assert!(summary["findings"].to_string().contains("SIGSEGV"), "{}", summary["findings"]);
}

#[test]
#[ignore = "long"]
fn every_damage_episode_corrupts_a_file() {
    let Some(example) = Example::needing("system.toml") else { return };
    example.edit("system.toml", "workloads", "data_files = [\".pad\"]\nworkloads");
    example.edit(
        "system.toml",
        "[[process]]",
        &format!("[files]\n\"a.pad\" = \"{}\"\n[[process]]", "x".repeat(40_000)),
    );
    example.write("episodes", &timed_episodes("set faults damage\nset time 1s", &["corrupt-replica"; 4]));
    let faults = &example.json("run --system . --schedule episodes", 0)["faults"][0];
    assert_eq!((&faults["verified"], &faults["missed"]), (&4.into(), &0.into()), "{faults}");
}

/// `.ci/slow runs` shows that etcd loses writes in the same episode.
#[test]
#[ignore = "long"]
fn older_files_keep_a_node_of_the_store_out() {
    let example = Example::new();
    let settings = "set nodes 3\nset faults kill,partition\nset failover 300ms\nset time 1s";
    example.write("episodes", &patient_episodes(settings, &["rollback"; 2]));
    assert_reached(&example.json("run --schedule episodes", 0), "rollback", "stayed out");
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "long"]
    fn every_episode_reaches_its_situation_and_shows_the_evidence() {
        let example = Example::new();
        if !require(&[Need::PacketFaults, Need::SimulatedDisks, Need::ClockFaults]) {
            return;
        }
        let plan = example.json("run --groups 2 --dry-run", 0);
        let drawn =
            plan["faults"].as_array().unwrap().iter().map(|fault| fault["fault"]["name"].as_str().unwrap());
        let names = EPISODES.map(|(name, _)| name);
        assert_eq!(BTreeSet::from_iter(drawn), BTreeSet::from(names));
        // A correct cluster may refuse to be steered, so each episode gets three turns.
        example
            .write("episodes", &timed_episodes("set nodes 3\nset groups 2\nset time 10s", &names.repeat(3)));
        let summary = example.json("run --schedule episodes --seed 1", 0);
        EPISODES.iter().for_each(|(name, evidence)| assert_reached(&summary, name, evidence));
        assert_eq!(weak_kinds(&summary), [""; 0]);
    }

    #[test]
    #[ignore = "long"]
    fn clients_alone_show_a_failover_of_etcd() {
        let Some(example) = Example::needing("etcd") else { return };
        example.run("system init etcd --from etcd").exits(0);
        let file = example.read("etcd/system.toml");
        let (from, to) = (file.find("[leader]").unwrap(), file.find("[client]").unwrap());
        example.write("etcd/system.toml", &[&file[..from], &file[to..]].concat());
        // A node whose loss changes nothing is not tried again, so the search finds a leader that stays in place. Without
        // pre-vote, every follower that rejoins would force an election.
        example.edit("etcd/system.toml", "enable-grpc-gateway", "pre-vote: true\nenable-grpc-gateway");
        // An outage shows once three writes have failed at one node. Here, each node has eight clients that write, and each
        // of them times out at least twice before the election.
        let settings = "set system etcd/system.toml\nset set election_ms=2000\nset op-timeout 800ms\n\
                        set faults partition\nset time 36s";
        example.write(
            "episodes",
            &timed_episodes(settings, &["depose-leader"; 5]).replace("for 1\n", "for 15\n"),
        );
        let summary = example.json("run --schedule episodes --workload register --clients 72 --rate 150", 0);
        assert_reached(&summary, "depose-leader", "acknowledges writes after");
        assert!(summary["coverage"]["failover_ms"].as_u64() >= Some(400), "{}", summary["coverage"]);
    }

    #[test]
    #[ignore = "long"]
    fn etcd_takes_every_admin_action() {
        let Some(example) = Example::needing("etcd") else { return };
        let settings = "set system etcd\nset set election_ms=300\nset set snapshot_count=20\n\
                        set faults kill,partition,members,transfer\nset time 1s";
        let names = ["depose-leader", "transfer", "action-compact", "action-defragment", "lagging-follower"];
        example.write(
            "episodes",
            &timed_episodes(settings, &[&names.repeat(2)[..], &["reconfigure"; 2]].concat()),
        );
        let summary = example.json("run --schedule episodes --workload register --rate 100", 0);
        for (name, evidence) in [
            ("transfer", "transfer g1"),
            ("action-compact", "revision"),
            ("action-defragment", "defragment on n"),
            ("reconfigure", "started empty"),
        ] {
            assert_reached(&summary, name, evidence);
        }
        let episodes = summary["coverage"]["episodes"].to_string();
        assert!(episodes.contains("installed a snapshot"), "{episodes}");
        assert!(episodes.contains("caught up to index"), "the probe of the applied index works: {episodes}");
    }
}
