//! Servers that need a secret: values that `[[setup]]` captures, and `[[after_start]]` steps.

use std::os::unix::fs::PermissionsExt;

use test_support::Need;

use super::containers::{Project, User};
use crate::cluster::manual_faults::Cluster;
use crate::support::example::Example;
use crate::wait_until;

const SEALED: &str = r#"
name = "sealed"
path = ["/usr/bin"]
max_nodes = 1
ports = { client = 8000 }
process = [{ command = ["python3", "{{ here }}/server.py"] }]
after_start = [{ http = "/unseal/{{ key }}" }]

[[setup]]
command = ["curl", "-fsS", "{{ ip }}:8000/init"]
expect = 'key: (?<key>\w+)'

[[setup]]
command = ["sh", "-c", "until curl -fsS {{ ip }}:8000/use/{{ key }}; do sleep 0.1; done"]
"#;
const CAPTURE: &str = "[[setup]]\ncommand = ['echo', 'port 4000']\nexpect = 'port (?<found>\\d+)'\n";

fn with_steps(example: &Example, steps: &str) {
    example.edit("system.toml", "[leader]", &format!("{steps}\n[leader]"));
}

#[test]
fn a_local_cluster_is_unsealed_after_every_kind_of_start() {
    let needs = [Need::KernelNetwork, Need::Command("ls /usr/bin/python3 /usr/bin/curl")];
    let Some(project) = Project::without_images(&needs) else { return };
    project.write("sealed.toml", SEALED);
    project.write("server.py", include_str!("../../cases/sealed_server.py"));
    project.write("use.sh", "curl -fsS $NODE_IP:8000/use/$(cat key)");
    let cluster = Cluster::up(project, User::Ordinary, "--system sealed.toml");
    let serves = || cluster.run("exec n1 -- sh ../../../use.sh").stdout == "used";
    assert!(serves());
    let values = cluster.0.path("ordeal-cluster/captured.json");
    assert_eq!(values.metadata().unwrap().permissions().mode() & 0o777, 0o600);

    cluster.run("fault kill n1").exits(0);
    cluster.run("start n1").exits(0);
    wait_until("the node is unsealed", serves);

    cluster.run("down").exits(0);
    cluster.start("");
    assert!(serves());

    // Version 1 of the file stays readable.
    cluster.run("down").exits(0);
    cluster.0.write("ordeal-cluster/n1/data/key", "released");
    cluster.0.write("ordeal-cluster/captured.json", include_str!("../../releases/captured-1/captured.json"));
    cluster.start("");
    assert!(serves());
}

#[test]
fn a_run_passes_values_to_clients_and_repeats_only_the_step_that_fails() {
    let Some(example) = Example::needing("system.toml") else { return };
    example.edit("system.toml", r#""{{ ports.client }}", "{{ timeout"#, r#""{{ found }}", "{{ timeout"#);
    with_steps(&example, CAPTURE);
    with_steps(
        &example,
        r#"
[[after_start]]
command = ["sh", "-c", "echo {{ found }} >> {{ name }}.steps; echo second"]
expect = '(?<word>\w+)'

[[after_start]]
command = ["sh", "-c", "! mkdir {{ name }}.tried && echo {{ word }} >> {{ name }}.steps"]
"#,
    );
    let summary = example.json("run --system system.toml --faults none --time 1s", 0);
    assert!(summary["operations"]["completed"].as_u64() > Some(0), "{summary}");
    for node in ["n1", "n2", "n3"] {
        assert_eq!(example.read(&format!("{node}.steps")), "4000\nsecond\n");
    }
    example.run("crash-test --system system.toml").exits(2).reports_error("captures values");
}

#[test]
fn a_step_that_cannot_succeed_fails_the_start() {
    for (steps, error) in [
        ("[[setup]]\ncommand = ['echo', 'denied']\nexpect = 'key'", "`denied` does not match"),
        ("[[after_start]]\ncommand = ['sh', '-c', 'echo denied; false']", "step 1: exit status: 1: `denied`"),
    ] {
        let Some(example) = Example::needing("system.toml") else { return };
        example.edit("system.toml", "fails_over =", "start_timeout = '10s'\nfails_over =");
        with_steps(&example, steps);
        let output = example.run("run --system system.toml --nodes 1 --faults none --time 1s").exits(13);
        let text = output.stdout + &output.stderr;
        assert!(text.contains(error), "{text}");
    }
}

#[test]
fn a_value_is_refused_where_it_cannot_exist() {
    for (from, to, error) in [
        ("--port={{ ports.client }}", "--port={{ found }}", "[[process]]"),
        ("^listening", "{{ found }}", "[ready]"),
        ("'port 4000'", "'{{ found }}'", "[[setup]]"),
        ("<found>", "<ip>", "already a variable `ip`"),
        ("<found>", "<fsync>", "already a variable `fsync`"),
        ("[[process]]", "[[process]]\nexpect = 'a'", "takes no `expect`"),
        ("[ready]", "[[after_start]]\nhttp = '/{{ lost }}'\n[ready]", "[[after_start]]"),
        ("[ready]", "[[after_start]]\n[ready]", "use one of"),
    ] {
        let example = Example::new();
        with_steps(&example, CAPTURE);
        example.edit("system.toml", from, to);
        example.run("run --system system.toml --dry-run").exits(3).reports_error(error);
    }
}
