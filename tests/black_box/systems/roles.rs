//! Systems with several roles, nodes as machines, and rolling upgrades of system files.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::support::example::{Example, timed_episodes};

/// The example's primary as one role, and its proxies as another, each with a second process. A proxy finds the primary
/// by its name. The job runs between them.
const ROLES: &str = r#"
name = "roles"
workloads = ["register"]
fails_over = false
data_dir = "/no/such/data"
ready = { log = "^listening" }
defaults = { clients = 4, rate = 200 }
parameters = { version = 2 }
files = { version = "{{ version }}" }
client = { command = ["python3", "{{ here }}/client.py", "{{ hostname }}", "4000", "{{ timeout_ms }}"] }

[[role]]
name = "store"
hostname = "the-store"
ports = { peer = 4000 }
faults = ["partition", "kill"]
ready = { port = "peer" }
process = [{ command = ["python3", "{{ here }}/server.py", "--ip={{ ip }}", "--port=4000", "--primary={{ ip }}"] }]

[[role]]
name = "migrate"
once = true
after = { store = "ready" }
ready = {}
process = [{ command = ["python3", "-c", "import socket; socket.create_connection(('the-store', 4000))"] }]

[[role]]
name = "proxy"
count = 2
after = { migrate = "finished" }
ports = { client = 4000 }

[[role.process]]
command = ["python3", "{{ here }}/server.py", "--ip={{ ip }}", "--port=4000", "--primary={{ roles.store.0.hostname }}"]

[[role.process]]
command = ["sh", "-c", "echo $(uname -n) is {{ index }} of {{ node_count }} in $PWD on $(cat version).{{ version }}; exec sleep 600"]
"#;

fn example() -> Option<Example> {
    let example = Example::needing("system.toml")?;
    example.write("system.toml", ROLES);
    Some(example)
}

fn reached(summary: &Value) -> BTreeSet<&str> {
    let episodes = summary["coverage"]["episodes"].as_array().expect("episodes").iter();
    episodes.filter(|it| it["reached"] == true).filter_map(|it| it["name"].as_str()).collect()
}

#[test]
#[ignore = "long"]
fn faults_hit_a_role_a_process_and_the_clients() {
    let Some(example) = example() else { return };
    let names = ["cut-clients", "cut-roles", "kill-process", "pause-clients", "pause-process"];
    let walk = "walk steps cut the-store then pause proxy1 then return the-store then return proxy1";
    example
        .write("faults", &timed_episodes("", &[&names[..], &["crash-node with role=store", walk]].concat()));
    let summary = example.json("run --system system.toml --schedule faults --failover 300ms --time 5s", 0);
    let expected = BTreeSet::from_iter(names.into_iter().chain(["crash-node", "walk"]));
    assert_eq!(reached(&summary), expected, "{summary}");
    let evidence = summary["coverage"]["episodes"][6]["evidence"].to_string();
    assert!(evidence.contains("cut ") && evidence.contains("pause n1"), "a walk spans the roles: {evidence}");
    let roles = &summary["coverage"]["roles"];
    assert_eq!((&roles[0]["name"], &roles[1]["name"]), (&"proxy".into(), &"store".into()), "{roles}");

    let logs = example.run("logs latest").exits(0).stdout;
    for line in ["proxy1 is 1 of 2 in /no/such/data", "proxy2 is 2 of 2 in /no/such/data", "kill the-store"] {
        assert!(logs.contains(line), "no `{line}` in:\n{logs}");
    }
    let history = example.read("ordeal-runs/latest/history.jsonl");
    let served = ["n1", "n2", "n3"].map(|node| history.contains(&format!("\"node\":\"{node}\"")));
    assert_eq!(served, [true, true, false], "only the proxies serve clients");
    assert!(example.read("ordeal-runs/latest/report.html").contains("store: n3 (the-store)"));
}

#[test]
#[ignore = "long"]
fn added_fault_kinds_run_from_a_schedule_and_keep_their_names() {
    let Some(example) = example() else { return };
    let schedule = "set time 3s\n0.2 kill-process n1 number 2 for 0.2\n0.8 pause-process n2 number 1 for 0.2\n\
                    1.4 cut-clients n1 replies for 0.2\n2 pause-clients even for 0.2\n2.6 pause n2 for 0.1\n";
    example.write("faults", schedule);
    for path in ["faults", "ordeal-runs/latest/schedule"] {
        let summary = example.json(&format!("run --system system.toml --schedule {path}"), 0);
        let by_name =
            json!({"kill-process": 1, "pause-process": 1, "cut-clients": 1, "pause-clients": 1, "pause": 1});
        assert_eq!(summary["coverage"]["faults"], by_name, "{summary}");
        let counts =
            summary["faults"].as_array().unwrap().iter().map(|count| json!([count["kind"], count["undone"]]));
        assert_eq!(Value::from_iter(counts), json!([["kill", 1], ["pause", 3], ["partition", 1]]));
    }
    let events = example.read("ordeal-runs/latest/events.jsonl");
    let first = events.lines().map(crate::json).find(|event| event["event"] == "fault_began").unwrap();
    assert_eq!([&first["kind"], &first["true_kind"]], ["kill", "kill-process"]);
    assert!(
        example
            .run("show")
            .exits(0)
            .stdout
            .contains("1 pause and 1 process pause and 1 client pause verified")
    );
}

#[test]
#[ignore = "long"]
fn a_bug_between_two_roles_is_found() {
    let Some(example) = example() else { return };
    example.edit("server.py", "CACHE_FALLBACK = False", "CACHE_FALLBACK = True");
    example.write("faults", &timed_episodes("set faults partition", &["cut-roles"; 8]));
    let line = "run --system system.toml --schedule faults --failover 300ms --time 4s --seed 1";
    let output = example.run(line).exits(10).stdout;
    assert!(output.contains("proxy: n1 n2; store: n3"), "{output}");
    // On a busy machine the proxies also fall back in the final reads, and the headline is then a loss.
    assert!(example.json("show", 0)["diagnosis"]["counts"]["stale read"].as_u64() > Some(0), "{output}");
}

#[test]
#[ignore = "long"]
fn an_upgrade_replaces_each_node_under_faults() {
    let Some(example) = example() else { return };
    example
        .run(
            "run --system system.toml --upgrade-from version=1 --faults partition --failover 200ms --time 4s",
        )
        .exits(0);
    let logs = example.run("logs latest").exits(0).stdout;
    let starts =
        Vec::from_iter(logs.lines().filter_map(|line| Some(line.split_once(" in /no/such/data on ")?.1)));
    assert_eq!(starts, ["1.1", "1.1", "2.2", "2.2"], "{logs}");
    assert!(example.read("ordeal-runs/latest/upgrade-from.toml").contains("version = \"1\""));
}

/// The log shows that the worker is ready, so only the check of its port can notice the mistake.
#[test]
fn a_role_that_inherits_the_client_port_and_does_not_listen_is_named() {
    let Some(example) = example() else { return };
    let (top, _) = ROLES.split_once("[[role]]").unwrap();
    let roles = r#"
ports = { client = 4000 }
[[role]]
name = "db"
process = [{ command = ["python3", "{{ here }}/server.py", "--ip={{ ip }}", "--port=4000", "--primary={{ ip }}"] }]
[[role]]
name = "worker"
process = [{ command = ["sh", "-c", "echo listening; exec sleep 600"] }]
"#;
    example.write("system.toml", &format!("{top}{roles}"));
    let output = example.run("run --system system.toml --faults none --time 1s --json").exits(0);
    let summary = crate::json(&output.stderr_has("role worker inherits the client port 4000").stdout);
    assert_eq!(summary["coverage"]["roles_without_client_port"], json!(["worker"]));
    assert!(
        summary["weak"].as_array().unwrap().iter().any(|it| it["kind"] == "closed-client-port"),
        "{summary}"
    );
}

#[test]
fn mistakes_in_roles_are_named() {
    let example = Example::new();
    for (from, to, message) in [
        ("{ store = \"ready\" }", "{ stor = \"ready\" }", "`after` names \"stor\""),
        ("{ store = \"ready\" }", "{ roles = \"ready\" }", "the top level is no node"),
        ("{ store = \"ready\" }", "{ proxy = \"ready\" }", "wait for each other"),
        ("{ store = \"ready\" }", "{ store = \"finished\" }", "needs `once = true`"),
        ("count = 2", "count = 99", "0 to 15"),
        ("ports = { client = 4000 }", "ports = { web = 4000 }", "a port named `client`"),
        ("\"the-store\"", "\"the store\"", "not a host name"),
        ("roles.store.0", "roles.stor.0", "role proxy"),
    ] {
        example.write("system.toml", &ROLES.replacen(from, to, 1));
        example.run("run --system system.toml --dry-run").exits(3).reports_error(message);
    }
    example.write("system.toml", ROLES);
    example.run("run --system system.toml --nodes 5 --dry-run").exits(2).reports_error("--nodes");
}

#[test]
fn the_examples_with_roles_and_machines_are_valid() {
    let (example, examples) = (Example::new(), concat!(env!("CARGO_MANIFEST_DIR"), "/examples"));
    for (name, line) in [("patroni", "etcd: n4"), ("minio", "listing"), ("compose/postgres", "db: n1")] {
        let output =
            crate::execute(example.command("system list").arg(format!("{examples}/{name}"))).exits(0);
        assert!(output.stdout.contains(line), "{}", output.stdout);
    }
}
