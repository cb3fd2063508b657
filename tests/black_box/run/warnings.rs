//! What a run tells besides its verdict: warnings with their evidence, and the next step.

use serde_json::{Value, json};
use test_support::{Need, require};

use crate::support::example::Example;

/// The nodes only listen. When n2 starts again, it loses a thread and creates the file `broken`.
const SERVER: &str = r#"
import os, socket, sys, threading
here, name, ip = sys.argv[1:]
if os.path.exists("started"):
    def compact():
        {}["term"]
    thread = threading.Thread(target=compact, name="compaction")
    thread.start()
    thread.join()
    open(f"{here}/broken", "w").close()
open("started", "w").close()
server = socket.create_server((ip, 4000))
while True:
    server.accept()[0].close()
"#;

/// The clients share one file for each key. `refuses` and `lags` are defined before this.
const CLIENT: &str = r#"
for line in sys.stdin:
    op = json.loads(line)
    reply, path = {"id": op["id"], "type": "ok"}, f"{here}/key-{op['key']}"
    if op["f"] == "read":
        reply["value"] = json.load(open(path)) if os.path.exists(path) and not lags(op["key"]) else None
    elif os.path.exists(f"{here}/broken") and refuses:
        reply.update(type="fail", error="not the active node")
    else:
        with open(f"{here}/{os.getpid()}", "w") as file:
            json.dump(op["value"], file)
        os.replace(file.name, path)
    print(json.dumps(reply), flush=True)
"#;

const SYSTEM: &str = r#"
name = "files"
workloads = ["register"]
ports = { client = 4000 }
accepted_crashes = ["KeyError"]
defaults = { nodes = 2, clients = 3, rate = 90, op-timeout = "10s" }
client.command = ["python3", "{{ here }}/client.py", "{{ here }}", "{{ name }}"]
process = [{ command = ["python3", "{{ here }}/server.py", "{{ here }}", "{{ name }}", "{{ ip }}"] }]
"#;

/// Returns a system whose client has these Python definitions, and a schedule that restarts n2 once it has taken writes.
pub(crate) fn system(keys: &str, definitions: &str) -> Option<Example> {
    if !require(&[Need::KernelNetwork, Need::Program("python3")]) {
        return None;
    }
    let example = Example::empty();
    example.write("system.toml", &format!("{SYSTEM}{keys}"));
    example.write("server.py", SERVER);
    example.write(
        "client.py",
        &format!("import json, os, sys\nhere, name = sys.argv[1:]\n{definitions}{CLIENT}"),
    );
    let fault = "on 10 ack on n2: kill n2 for 0.1";
    example.write("schedule", &format!("set system system.toml\nset strategy aimed\nset time 6s\n{fault}\n"));
    Some(example)
}

fn kinds(summary: &Value) -> Vec<&str> {
    summary["warning_details"].as_array().unwrap().iter().map(|it| it["kind"].as_str().unwrap()).collect()
}

#[test]
#[ignore = "long"]
fn two_leaders_and_a_node_without_writes_fail_a_run_which_also_warns_of_a_dead_thread() {
    let leader =
        "leader = { command = ['sh', '-c', '[ {{ name }} = n1 -o -e {{ here }}/broken ]'], timeout = '10s' }";
    let Some(example) = system(leader, "refuses = name == 'n2'\nlags = lambda key: False") else { return };
    let brief = example.run("run --schedule schedule").exits(12).stdout;
    assert!(brief.lines().count() <= 12, "{brief}");

    let summary = example.json("show", 0);
    assert_eq!(kinds(&summary), ["dead-thread"], "{summary:#}");
    assert_eq!(summary["problems"][0]["signature"], "cluster failure: more leaders than before the faults");
    assert_eq!(summary["problems"][1]["signature"], "cluster failure: a node no longer takes writes");
    assert_eq!(summary["warning_details"][0]["nodes"], json!([2]));
    assert!(summary["write_availability"]["faults"][0]["gap"].is_object(), "{summary:#}");

    let report = example.read("ordeal-runs/latest/report.html");
    assert!(report.contains("write gap"));
    for text in [brief, example.run("show -v").stdout, summary.to_string(), report] {
        for evidence in ["KeyError", "2 leaders", "n2 did not recover"] {
            assert!(text.contains(evidence), "`{evidence}` is not in {text}");
        }
    }
}

#[test]
#[ignore = "long"]
fn a_node_that_never_takes_writes_again_fails_a_run() {
    let Some(example) = system("", "refuses = name == 'n2'\nlags = lambda key: False") else { return };
    let summary = example.json("run --schedule schedule", 12);
    let problem = &summary["problems"][0];
    assert_eq!(problem["signature"], "cluster failure: a node no longer takes writes", "{summary:#}");
    assert_eq!(problem["node"], 2);
}

#[test]
#[ignore = "long"]
fn a_violation_without_faults_names_a_promise_and_shortens_the_wait_for_recovery() {
    // Reads of the workload miss every write until the restart. After it, no node takes writes.
    let definitions = "refuses = True\nlags = lambda key: not key.startswith('probe') and not os.path.exists(f'{here}/broken')";
    let Some(example) = system("recovery_timeout = '10m'", definitions) else { return };
    let output = example.run("run --schedule schedule").exits(10);
    assert!(output.stderr.contains("violation seen"), "{}", output.stderr);
    for advice in ["the earliest anomaly needed no fault", "--consistency-models durable"] {
        assert!(output.stdout.contains(advice), "{}", output.stdout);
    }

    let summary = example.json("show", 0);
    assert!(kinds(&summary).contains(&"recovery-cut-short"), "{summary:#}");
    assert_eq!(summary["problems"].as_array().unwrap().len(), 1, "{summary:#}");
    assert_eq!(summary["workload"]["result"]["strongest_kept"]["promise"], "durable");
    // That verdict needs the final reads.
    example.run("check latest --consistency-models durable").exits(0);
}

#[test]
fn a_setup_step_that_fails_quotes_the_logs_of_the_nodes() {
    let Some(example) = system("", "") else { return };
    let file = r#"
        name = "silent"
        workloads = ["register"]
        ports = { client = 4000 }
        client.builtin = "json"
        ready.log = "^up"
        defaults.nodes = 2
        process = [{ command = ["sh", "-c", "echo {{ name }} has the wrong key; echo up; exec sleep 1000"] }]
        setup = [{ command = ["false"] }]
    "#;
    example.write("system.toml", file);
    for command in
        ["system check system.toml", "run --system system.toml", "cluster up --system system.toml --dir c"]
    {
        let output = example.run(command).exits(13);
        let text = output.stdout + &output.stderr;
        assert!(
            text.contains("| n1 has the wrong key") && text.contains("| n2 has the wrong key"),
            "{command}: {text}"
        );
    }
}
