//! A sequential model that is the user's program.

use test_support::{Need, require};

use crate::support::example::Example;

/// The injected mistakes show only after several tickets from one desk.
const RUN: &str = "run --system system.toml --faults none --until ops=40 --nodes 1 --clients 3";

/// Returns a model of a ticket desk, which runs `fault` before each step. Its state has a number that no float can hold.
fn model(fault: &str) -> String {
    format!(
        r#"import json, sys, time
BASE = 10**30
for n, request in enumerate(map(json.loads, sys.stdin)):
    if request["type"] == "init":
        print(json.dumps({{"state": {{"last": [BASE]}}}}), flush=True)
        continue
    assert request["key"] in ("a", "b") and request["value"] is None
    last = request["state"]["last"][0] + (request["f"] == "take")
    reply = {{"state": {{"last": [last]}}, "result": float(last - BASE)}}
    {fault}
    print(json.dumps(reply), flush=True)
"#
    )
}

/// Returns the ticket service with a model in place of its checker.
fn tickets() -> Option<Example> {
    require(&[Need::KernelNetwork, Need::Program("python3")]).then(|| {
        let example = Example::copy_of("examples/tickets");
        let checker = r#"checker = ["python3", "{{ here }}/checker.py"]"#;
        example.edit("system.toml", checker, &checker.replace("checker", "model"));
        example.write("model.py", &model("pass"));
        example
    })
}

fn repeat_a_ticket(example: &Example) {
    example.edit(
        "ticket_server.py",
        r#"(function == b"take")"#,
        r#"(function == b"take" and last.get(desk) != 3)"#,
    );
}

#[test]
fn a_model_decides_whether_a_history_is_linearizable() {
    let Some(example) = tickets() else { return };
    assert_eq!(example.json(RUN, 0)["verdict"], "valid");
    for (fault, code) in [
        ("reply['result'] += 1", 10),
        ("reply['result'] = None", 10),
        ("reply = reply if last < BASE + 3 else None", 10),
        ("if request['f'] == 'take': del reply['result']", 0),
        ("del reply['result']", 11),
    ] {
        example.write("model.py", &model(fault));
        example.run("check latest").exits(code);
    }
}

#[test]
fn a_violation_of_a_model_is_shown_without_running_it() {
    let Some(example) = tickets() else { return };
    repeat_a_ticket(&example);
    let summary = example.json(RUN, 10);
    assert!(summary["anomalies"][0]["operations"][0].is_u64(), "{summary}");
    example.write("model.py", "raise SystemExit('boom')");
    assert!(example.run("show latest --failing").exits(0).stdout.contains("take"));
    example.run("report latest").exits(0);
    assert!(example.read("ordeal-runs/latest/report.html").contains("no order of the operations explains"));
}

#[test]
#[ignore = "long"]
fn an_export_has_the_model() {
    let Some(example) = tickets() else { return };
    repeat_a_ticket(&example);
    example.json(RUN, 10);
    example.run("export latest --output bug").exits(0);
    assert!(example.read("bug/system/model.py").contains("BASE"));
}

#[test]
fn a_broken_model_is_an_error_and_the_history_is_kept() {
    let Some(example) = tickets() else { return };
    example.write("model.py", &model("if n > 5: sys.exit('boom')"));
    let summary = example.json(RUN, 13);
    let findings = summary["findings"].to_string();
    assert!(findings.contains("the model exited") && findings.contains("boom"), "{findings}");
    assert_eq!(summary["verdict"], "not_judged");
    for (fault, expected) in [
        ("if n > 5: print('garbage')", "the model printed `garbage`"),
        ("reply['reslt'] = reply.pop('result')", "unknown field `reslt`"),
        ("del reply['state']", "missing field `state`"),
        ("if n == 5: print('null')", "more than one line"),
    ] {
        example.write("model.py", &model(fault));
        example.run("check latest").exits(13).reports_error(expected);
    }
    example.write("model.py", &model("pass"));
    example.run("check latest").exits(0);
}

#[test]
#[ignore = "long"]
fn a_model_that_hangs_is_an_error_and_a_slow_one_is_undecided() {
    let Some(example) = tickets() else { return };
    example.run("system check system.toml").exits(0);
    example.json(RUN, 0);
    example.write("model.py", &model("time.sleep(600)"));
    example.run("check latest --timeout 4s").exits(13).reports_error("the model did not reply");
    example.write("model.py", &model("time.sleep(0.2)"));
    example.run("check latest --timeout 4s").exits(11);
}

#[test]
fn a_model_is_a_name_or_a_command_that_exists() {
    let example = Example::copy_of("examples/tickets");
    let file = example.read("system.toml");
    let write = |model: &str| {
        let checker = r#"checker = ["python3", "{{ here }}/checker.py"]"#;
        example.write("system.toml", &file.replace(checker, &format!("model = {model}")));
    };
    for (model, expected) in [("1", "a model is"), ("[]", "a command is"), (r#"["{{ typo }}"]"#, "typo")] {
        write(model);
        example.run("system list system.toml").exits(3).stderr_has(expected);
    }
    write(r#"["no-such-model"]"#);
    assert!(example.run("system list system.toml").exits(0).stdout.contains("no-such-model"));
}
