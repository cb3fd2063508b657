//! The user's names for nodes, in schedules and in what a run prints.

use serde_json::{Value, json};

use crate::support::example::Example;

/// The broker stays up only once, so killing it makes the run fail. Its last words have the number of another node.
const SYSTEM: &str = r#"
name = "shop"
commands = { dir = "commands" }

[[role]]
name = "worker"
count = 2
process = [{ command = ["sh", "-c", "echo I am not n3; exec sleep 600"] }]

[[role]]
name = "broker"
process = [{ command = ["sh", "-c", "mkdir started && exec sleep 600; sleep 0.2; echo n1 did this; exit 7"] }]
"#;

fn shop(example: Example) -> Example {
    example.write("system.toml", SYSTEM);
    example.write_program("commands/parallel_driver_idle.sh", "#!/bin/sh\nsleep 0.05\n");
    example
}

/// Returns the name and the links of each fault of the latest run.
fn faults(example: &Example) -> Value {
    let events = example.read("ordeal-runs/latest/events.jsonl");
    let began = events.lines().map(crate::json).filter(|event| event["event"] == "fault_began");
    began.map(|event| json!([event["name"], event["links"].as_array().map_or(0, Vec::len)])).collect()
}

#[test]
fn a_schedule_takes_names_and_an_unknown_one_lists_them() {
    let example = shop(Example::new());
    let line = "run --schedule faults --dry-run";
    example.write("faults", "1 kill broker1 for 1\n3 pause worker for 1\nset system system.toml\n");
    let plan = example.json(line, 0);
    let victims = [0, 1].map(|at| plan["faults"][at]["fault"]["victims"]["nodes"].clone());
    assert_eq!(victims, [json!([3]), json!([1, 2])]);
    let printed = example.run(line).exits(0).stdout;
    assert!(printed.contains("1.000 kill n3 for 1.000  # n3=broker1\n"), "{printed}");

    example.edit("faults", "broker1", "redis");
    example.run(line).exits(3).stderr_has("broker (broker1), worker (worker1 worker2)");
    example.edit("faults", "kill redis", "cut worker <> n4");
    example.run(line).exits(2).stderr_has("cannot target n4");
}

#[test]
fn chosen_sets_are_cut_and_the_stored_schedule_cuts_them_again() {
    let Some(example) = Example::needing("system.toml").map(shop) else { return };
    example
        .write("faults", "set time 1s\n0 cut worker1 <> broker for 0.2\n0.4 cut broker > worker for 0.2\n");
    let line = "run --system system.toml --schedule faults";
    let expected = json!([["cut n1 <> n3", 2], ["cut n3 > n1 n2", 2]]);
    assert_eq!(example.json(line, 0)["coverage"]["faults"], json!({"partition": 2}));
    assert_eq!(faults(&example), expected);

    example.write("faults", &example.read("ordeal-runs/latest/schedule"));
    example.run(line).exits(0);
    assert_eq!(faults(&example), expected);
}

#[test]
fn output_has_names_while_json_and_the_nodes_words_keep_their_numbers() {
    let Some(example) = Example::needing("system.toml").map(shop) else { return };
    example.write("faults", "set time 2s\n0.2 kill broker for 0.1\n");
    let output = example.run("run --system system.toml --schedule faults").exits(12);
    let crash = "broker1 exited unexpectedly";
    assert!(output.stderr.contains(crash), "{}", output.stderr);
    assert!(output.stdout.contains(crash) && output.stdout.contains("n1 did this"), "{}", output.stdout);
    let shown = example.run("show -v").exits(0).stdout;
    assert!(shown.contains("kill broker1 (verified") && shown.contains("crash of broker1"), "{shown}");

    let logs = example.run("logs --node worker").exits(0).stdout;
    for line in [
        "  worker1  I am not n3",
        "  worker2  I am not n3",
        "  --  fault: kill broker1",
        "--- worker1 starts",
    ] {
        assert!(logs.contains(line), "no `{line}` in:\n{logs}");
    }
    assert!(!logs.contains("  broker1  "), "{logs}");
    example.run("logs --node redis").exits(2).stderr_has("worker1, worker2, broker1");
    let report = example.read("ordeal-runs/latest/report.html");
    for part in [r#"{"name":"worker2","spans""#, r#""name":"kill broker1""#, r#""sources":["--","worker1""#] {
        assert!(report.contains(part), "no `{part}` in the report");
    }

    let summary = example.json("show", 0);
    let starts = |text: &Value, start: &str| text.as_str().unwrap().starts_with(start);
    assert!(starts(&summary["findings"][0]["what"], "n3 exited"), "{summary}");
    assert!(starts(&summary["named_outcome"]["headline"], crash), "{summary}");
    assert!(!summary["problems"][0]["signature"].to_string().contains("broker"), "{summary}");
    let lines = example.run("logs --node broker1 --grep did --json").exits(0).stdout;
    let line = crate::json(lines.lines().next().unwrap());
    assert_eq!([&line["node"], &line["name"], &line["text"]], ["n3", "broker1", "n1 did this"]);
}
