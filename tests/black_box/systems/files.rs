//! Other systems: the presets, process trees, external clients and mistakes in a system file.

use std::collections::BTreeSet;
use std::fs;
use std::process::Stdio;

use test_support::{Need, require};

use crate::support::example::Example;
use crate::{ChildGuard, execute, json, processes_of, wait_until};

#[test]
#[ignore = "long"]
fn every_preset_starts_and_answers_its_workloads() {
    for preset in ["etcd", "redis", "zookeeper", "postgres", "nats"] {
        if let Some(example) = Example::needing(preset) {
            example.run(&format!("system check {preset}")).exits(0);
        }
    }
}

#[test]
#[ignore = "long"]
fn etcd_survives_a_power_loss_only_with_fsync() {
    let Some(example) = Example::needing("etcd") else { return };
    fs::write(example.path("faults"), "0.5 on answer 20: power n1 for 0\n").expect("a schedule");
    let run = "run --system etcd --nodes 1 --workload append --rate 100 --time 3s --schedule faults";
    if !require(&[Need::SimulatedDisks]) {
        return;
    }
    example.run(run).exits(0);
    example.run(&format!("{run} --set fsync=off")).exits(10);
    assert!(example.read("ordeal-runs/latest/system.toml").contains("etcd Version: "));
    let stored = json(&example.run("system list ordeal-runs/latest --json").exits(0).stdout);
    assert_eq!(stored["systems"][0]["parameters"]["fsync"][0], "off");
}

/// etcd sends a notice only to a watcher that has had no event since the last one, so the rate is low.
#[test]
fn etcd_sends_its_periodic_progress_notices_within_a_run() {
    let Some(example) = Example::needing("etcd") else { return };
    example
        .run("run --system etcd --nodes 1 --workload watch --rate 20 --faults none --until ops=60")
        .exits(0);
    assert!(example.read("ordeal-runs/latest/history.jsonl").contains("\"progress\""));
}

#[test]
fn nats_keeps_its_log_through_a_kill_but_not_through_a_power_loss() {
    let Some(example) = Example::needing("nats") else { return };
    if !require(&[Need::SimulatedDisks]) {
        return;
    }
    for (fault, code) in [("kill", 0), ("power", 10)] {
        fs::write(example.path("faults"), format!("1 on answer 20: {fault} n1 for 0\n")).expect("a schedule");
        example.run("run --system nats --nodes 1 --time 2s --schedule faults").exits(code);
    }
}

#[test]
fn a_preset_is_held_only_to_what_its_server_promises() {
    let Some(example) = Example::needing("system.toml") else { return };
    if !require(&[Need::SimulatedDisks]) {
        return;
    }
    let setting = |flags: &str, name: &str| {
        let plan = example.run(&format!("run --dry-run --seed 1 --system {flags}")).exits(0).stdout;
        plan.lines().find_map(|line| line.strip_prefix(&format!("set {name} "))).expect(name).to_owned()
    };
    for (flags, promise) in [
        ("redis", "convergent"),
        ("redis --nodes 1", "linearizable"),
        ("redis --consistency-models durable", "durable"),
        ("zookeeper", "sequential"),
    ] {
        assert_eq!(setting(flags, "consistency-models"), promise, "{flags}");
    }
    for (flags, has_power) in
        [("nats", false), ("nats --faults all,power", true), ("nats --set sync=always", true)]
    {
        assert_eq!(setting(flags, "faults").contains("power"), has_power, "{flags}");
    }
}

/// Sentinel takes up to 18 s to demote the old master, which acknowledges writes while it is cut off.
#[test]
#[ignore = "long"]
fn a_failover_of_redis_loses_writes_and_ends_with_one_leader() {
    let Some(example) = Example::needing("redis") else { return };
    example.write("faults", "set strategy aimed\n0.5 on answer 20: partition isolate n1 for 5\n");
    let summary = example.json("run --system redis --schedule faults --time 6s --clients 9 --rate 100", 0);
    assert_eq!(summary["warnings"], serde_json::json!([]));
    example.run("check latest --consistency-models acknowledged").exits(10);
}

#[test]
fn the_example_answers_its_workloads() {
    let Some(example) = Example::needing("system.toml") else { return };
    example.run("system check system.toml").exits(0);
}

#[test]
fn a_refusal_that_the_client_calls_unknown_is_quoted_with_its_remedy() {
    let Some(example) = Example::needing("system.toml") else { return };
    let refusal = r#"    if not ADDRESS[0].endswith(".1") or (op["key"].startswith("k") and op["id"] % 4):
        return {"type": "unknown", "error": "not primary"}
    try:
        connection ="#;
    example.edit("client.py", "    try:\n        connection =", refusal);
    let check = example.run("system check system.toml").exits(0).stdout;
    assert!(check.contains("unknown at n2, n3") && check.contains("not primary"), "{check}");

    let run = "run --system system.toml --workload register --faults none --op-timeout 5s --time 2s --json";
    let result = json(&example.run(run).exits(0).stdout);
    let weak = result["weak"].as_array().expect("a list");
    let few = weak.iter().find(|weakness| weakness["kind"] == "few-operations").expect("a weakness");
    assert!(few["reason"].as_str().expect("a reason").contains("not primary"), "{few}");
    assert!(few["hint"].as_str().expect("a hint").contains("`fail`"), "{few}");
}

#[test]
fn the_schedules_of_known_bugs_are_accepted() {
    let Some(example) = Example::needing("etcd") else { return };
    for (bug, need) in [
        ("etcd-20418", Need::PacketFaults),
        ("etcd-14370", Need::SimulatedDisks),
        ("zookeeper-4643", Need::KernelNetwork),
    ] {
        if require(&[need]) {
            let path = format!("{}/examples/{bug}.schedule", env!("CARGO_MANIFEST_DIR"));
            execute(example.command("run --dry-run --schedule").arg(path)).exits(0);
        }
    }
}

#[test]
fn mistakes_in_the_file_and_the_flags_are_named() {
    for (from, to, named) in [
        ("workloads", "worklaods", "line 5: unknown field `worklaods`"),
        ("{{ ip }}", "{{ adress }}", "adress"),
        (
            "{{ fsync }}",
            "{{ fsync | upper }}",
            "line 29: render error: unknown formatter or function: `upper`",
        ),
        ("{{ fsync }}", "{{ fsync | div: 2 }}", "\"on\" is not an integer"),
        ("\"--ip={{ ip }}\"", "{ each = \"x\" }", "each_node"),
        ("\"primary\"", "\"({{ name }}\"", "regular expression"),
        ("[ready]", "[vary]\nfsync = [\"of\"]\n[ready]", "\"of\""),
        ("[ready]", "[vary]\nsize = []\n[ready]", "no values"),
        ("[ready]", "[admin]\nadd.command = [\"true\"]\n[ready]", "`remove`"),
        ("[ready]", "[actions]\nflush.comand = [\"true\"]\n[ready]", "comand"),
        ("[ready]", "[actions]\nflush.http = \"/{{ revision }}\"\n[ready]", "revision"),
        ("[ready]", "[actions]\nflush = { http = '/', method = 'P T' }\n[ready]", "HTTP method"),
        ("[ready]", "[actions]\nflush = { http = '/', headers.A = '{{ lost }}' }\n[ready]", "lost"),
        ("[ready]", "[ready]\nmethod = 'PUT'", "need `http`"),
        ("\"mixed\"", "\"mixt\"", "mixt"),
        ("rate =", "rat =", "rat"),
        ("workloads", "opt_in_faults = [\"powr\"]\nworkloads", "powr"),
        ("workloads", "min_version = \"new\"\nworkloads", "min_version"),
        ("^listening", "(", "regular expression"),
        ("client = 4000", "http = 4000", "`client`"),
        ("[\"python3\", \"--version\"]", "\"python3 --version\"", "list"),
        ("[ready]", "[files]\n\"../x\" = \"\"\n[ready]", "../x"),
    ] {
        let example = Example::new();
        example.edit("system.toml", from, to);
        example.run("run --system system.toml").exits(3).reports_error(named);
    }
    let example = Example::new();
    example.edit("system.toml", "{{ ip }}", "{{ ip }}}");
    example.run("run --system system.toml").exits(3).stderr_has("put a space between");
    let example = Example::new();
    for (line, code, named) in [
        ("run --system ectd", 3, "ectd"),
        ("run --system etcd --set raeds=serializable", 2, "raeds"),
        ("run --system etcd --set reads=fast", 2, "fast"),
        ("run --set reads=serializable", 2, "--system"),
        ("run --system etcd --read-level stale", 2, "--read-level"),
        ("run --system redis --workload bank", 2, "bank"),
        ("run --system postgres --nodes 3", 2, "--nodes"),
        ("run --system etcd --set bin=./absent", 13, "./absent"),
        ("system init .", 13, "exists"),
    ] {
        example.run(line).exits(code).reports_error(named);
    }
}

#[test]
#[ignore = "long"]
fn a_failed_start_shows_its_cause_and_log_and_leaves_no_process() {
    if Example::needing("system.toml").is_none() {
        return;
    }
    let garbage = "print('oops', file=sys.stderr); print('hello', flush=True)\nfor line";
    for (file, from, to, cause, log) in [
        ("system.toml", "^listening", "^never", "was not ready", "| listening as primary"),
        ("system.toml", "--fsync=", "--sync=", "exit code 2", "unrecognized arguments"),
        ("client.py", "for line", garbage, "`hello`: it is not JSON", "| oops"),
    ] {
        let example = Example::new();
        example.edit(file, from, to);
        if to == "^never" {
            example.edit("system.toml", "workloads", "start_timeout = \"5s\"\nworkloads");
        }
        example
            .run("run --system . --nodes 1 --faults none")
            .exits(13)
            .stderr_has(cause)
            .stderr_has(log)
            .stderr_has("hint: ");
        assert_eq!(processes_of(example.root()), []);
    }
}

#[test]
fn a_crash_pattern_fails_the_run() {
    let Some(example) = Example::needing("system.toml") else { return };
    example.edit("system.toml", "workloads", "crash_patterns = [\"as prim\"]\nworkloads");
    example
        .run("run --system . --nodes 1 --clients 1 --faults none --time 1s")
        .exits(12)
        .stderr_has("as primary");
}

#[test]
fn packets_are_corrupted_only_if_the_file_allows_it() {
    let Some(example) = Example::needing("system.toml") else { return };
    fs::write(example.path("faults"), "0.1 packets along n1 n2 corrupt=50% for 0.8\n").expect("a schedule");
    let run = "run --system . --nodes 2 --clients 2 --time 1s --schedule faults";
    if !require(&[Need::PacketFaults]) {
        return;
    }
    example.run(run);
    let events = example.read("ordeal-runs/latest/events.jsonl");
    assert!(events.contains("tolerates_corrupt_packets") && !events.contains("fault_began"), "{events}");
}

#[test]
fn one_operation_goes_through_the_client_process() {
    let Some(example) = Example::needing("system.toml") else { return };
    let mut up = example.command("cluster up --system . --nodes 1");
    let _up = ChildGuard(up.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("the cluster starts"));
    wait_until("the cluster is up", || example.run("cluster status").code == Some(0));
    let send = |line: &str| example.run(&format!("cluster send n1 {line} --timeout 60s"));
    example.run("cluster send").exits(0).stdout_has("-w set add s0 7");
    send("cas k null a").exits(0).stdout_has(r#"{"expected":null,"f":"cas","key":"k","value":"a"}"#);
    send("add s 7").exits(0);
    let exchange = crate::json(&send("-w set read s --json").exits(0).stdout);
    assert_eq!(exchange["reply"], serde_json::json!({"type": "ok", "value": [7]}));
    send("get k").exits(2).stderr_has("read k0");

    example.run("cluster kill n1").exits(0);
    assert_eq!(crate::json(&send("read k --json").exits(1).stdout)["outcome"], "fail");
    fs::write(example.path("client.py"), "input(); import absent_module").unwrap();
    send("read k").exits(11).stderr_has("absent_module");
    example.run("cluster down").exits(0);
}

#[test]
fn a_preset_runs_an_old_release_or_names_the_one_that_it_needs() {
    let Some(example) = Example::needing("redis") else { return };
    // Redis 6 exits over a directive that it does not know.
    let old = r#"#!/bin/sh
        [ "$1" != --version ] || exec echo "Redis server v=${0##*-} sha=00000000:0"
        ! grep shutdown-timeout "$1" && PATH=$PATH:/usr/sbin exec redis-server "$@""#;
    for name in ["redis-5.0.7", "redis-6.0.16"] {
        example.write_program(name, old);
    }
    let check = |bin: &str| example.run(&format!("system check redis --workload register --set bin=./{bin}"));
    check("redis-5.0.7").exits(13).reports_error("needs release 6.0 or later");
    check("redis-6.0.16").exits(0);
}

#[test]
fn faults_reach_a_daemonized_child() {
    let Some(example) = Example::needing("system.toml") else { return };
    let daemonize = "if os.fork() == 0:\n    os.setsid()\n    if os.fork() == 0:\n        \
                     threading.Event().wait()\n    os._exit(0)\nos.wait()\nparser =";
    example.edit("server.py", "parser =", daemonize);
    let up = example
        .command("cluster up --system . --nodes 1")
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn();
    let _up = ChildGuard(up.expect("the cluster starts"));
    wait_until("the cluster is up", || example.run("cluster status").code == Some(0));
    let stopped = || -> Vec<bool> {
        let status = |(pid, _)| fs::read_to_string(format!("/proc/{pid}/status")).ok();
        let servers = processes_of(&example.path("server.py")).into_iter();
        servers.filter_map(status).map(|status| status.contains("State:\tT")).collect()
    };
    for (action, expected) in [("pause", &[true; 2][..]), ("resume", &[false; 2]), ("kill", &[])] {
        example.run(&format!("cluster {action} n1")).exits(0);
        assert_eq!(stopped(), expected, "{action}");
    }
    example.run("cluster down").exits(0);
}

#[test]
#[ignore = "long"]
fn settings_are_drawn_by_the_seed_unless_they_are_pinned() {
    let Some(example) = Example::needing("system.toml") else { return };
    example.edit("system.toml", "[defaults]", "[vary]\nsize = [1, 2, 3]\nlimit = [10, 20]\n[defaults]");
    example.edit("system.toml", "rate = 200", "rate = \"{{ size | mul: 100 }}\"");
    let plan =
        |flags: &str| example.run(&format!("run --system . --faults kill --dry-run {flags}")).exits(0).stdout;
    let size =
        |plan: &str| plan.lines().find_map(|line| line.strip_prefix("set set size=")).unwrap().to_owned();
    let plans = Vec::from_iter((1..=12).map(|seed| plan(&format!("--seed {seed}"))));
    assert_eq!(BTreeSet::from_iter(plans.iter().map(|plan| size(plan))).len(), 3);
    assert!(plans.iter().all(|plan| plan.contains(&format!("set rate {}00\n", size(plan)))), "{plans:?}");
    assert_eq!(plan("--seed 1"), plans[0]);
    let pinned = plan("--seed 1 --set size=7");
    assert_eq!((size(&pinned).as_str(), pinned.matches("size=").count()), ("7", 1));
    example.write("stored", &plans[0]);
    assert_eq!(
        size(&example.run("run --schedule stored --seed 99 --dry-run").exits(0).stdout),
        size(&plans[0])
    );
}

#[test]
fn a_file_needs_no_shell_for_lists_probes_or_paths() {
    let Some(example) = Example::needing("system.toml") else { return };
    fs::create_dir(example.path("bin")).unwrap();
    std::os::unix::fs::symlink("/bin/true", example.path("bin/only-here")).unwrap();
    example.write(
        "setup.py",
        "import subprocess, sys\nsubprocess.run(['only-here'], check=True)\nopen('args', 'w').write(repr(sys.argv[1:]))\n",
    );
    example.edit(
        "system.toml",
        "workloads = [\"mixed\", \"register\", \"cas\", \"append\", \"set\", \"log\", \"queue\"]",
        "workloads = [\"register\"]\npath = [\"bin\"]\nmin_nodes = 2",
    );
    // Many clients need more than the default number of keys.
    example.edit("system.toml", "clients = 6", "clients = 30");
    example.edit(
        "system.toml",
        "\"^listening\"",
        "'^listening as {% if first %}primary{% else %}proxy{% endif %}'",
    );
    example.edit(
        "system.toml",
        "send = \"{\\\"f\\\": \\\"role\\\"}\\n\"",
        "client = \"role\"\ntimeout = \"3s\"",
    );
    example.edit(
        "system.toml",
        "[ready]",
        r#"[[setup]]
command = ["python3", "setup.py", "{{ node_count }}", { each_node = ["-n", "{% if not node.self %}{{ node.name }}{% endif %}"] }]
[ready]"#,
    );
    let checked = example.run("system check .").exits(0).stdout;
    assert!(checked.lines().any(|line| line.split_whitespace().eq(["ok", "leader", "n1"])), "{checked}");
    assert_eq!(example.read("args"), "['3', '-n', '-n', 'n2', '-n', 'n3']");
    example.run("run --system . --nodes 1").exits(2).reports_error("at least 2");
}

#[test]
fn standbys_start_after_their_primary() {
    let Some(example) = Example::needing("postgres") else { return };
    example.write("standby.toml", include_str!("../../../examples/postgres-standby.toml"));
    example.run("system check standby.toml").exits(0);

    // A standby's refusal of a write is certain.
    example.run("run --system standby.toml --faults none --until ops=50").exits(0);
    let refusals = |outcome: &str| {
        let shown = example.run(&format!("show latest --json --where outcome:{outcome}")).exits(0).stdout;
        shown.matches("read-only transaction").count()
    };
    assert!(refusals("fail") > 0 && refusals("unknown") == 0);
}
