//! The run-time environment of compose services, and the outcomes of the commands in them.

use serde_json::Value;
use test_support::Need;

use super::containers::{Project, User};
use crate::json;

/// Reports that set-up is complete, so that the commands need not wait for that.
const REPORT: &str =
    r#"echo '{"antithesis_setup": {"status": "complete"}}' >>$ANTITHESIS_OUTPUT_DIR/sdk.jsonl"#;

/// Returns a project with the image `app.tar`. Its scripts are in `app`, and its commands in `app/main`.
fn project(compose: &str, scripts: &[(&str, &str)]) -> Option<Project> {
    let project = Project::needing(&[Need::Program("getent")])?;
    project.shell(
        "mkdir -p app/main; $EXAMPLES/make_image.py app.tar --file $(command -v getent):/usr/bin/getent --cmd sh",
    );
    let anchor =
        "x-app: &app {image: 'docker-archive:app.tar', volumes: ['./app:/opt/antithesis/test/v1:ro']}";
    project.write("compose.yaml", &format!("name: shop\n{anchor}\nservices:{compose}"));
    for (name, text) in scripts {
        project.write(&format!("app/{name}"), &format!("#!/bin/sh -ex\n{text}\n"));
    }
    project.shell("chmod -R 755 app");
    Some(project)
}

fn run(project: &Project, code: i32) -> Value {
    json(&project.run(User::OneId, "run --compose . --faults none --time 60s --json").exits(code).stdout)
}

/// The image's command is a shell, which ends with its input.
#[test]
fn names_resolve_and_the_standard_input_stays_open() {
    let compose = "
  a: {<<: *app, tty: true, command: /opt/antithesis/test/v1/start, stop_signal: SIGRTMIN+3}
  n1: {image: 'docker-archive:app.tar', stdin_open: true}
  web: {image: 'docker-archive:app.tar', scale: 2, tty: '${ORDEAL_TTY:-true}'}
";
    let check = r#"
        addresses() { getent ahostsv4 $1 | cut -d' ' -f1 | sort -u; }
        test $(addresses web.shop_default | wc -l) = 2
        test "$(addresses web)" = "$(addresses shop-web-1; addresses shop-web-2)"
        test "$(addresses n1)" = "$(addresses shop-n1-1)"
        test -n "$(cat /etc/mtab)"
        sleep 0.5"#;
    let start = format!("test -t 0; {REPORT}; exec cat");
    let scripts = [("start", &*start), ("main/singleton_driver_a", check)];
    let Some(project) = project(compose, &scripts) else { return };
    assert_eq!(run(&project, 0)["operations"]["completed"], 1);
}

/// The driver makes its container end, as a fault would, and dies with it.
#[test]
fn finally_is_skipped_after_a_command_died_with_its_node() {
    let compose = "\n  a: {<<: *app, command: /opt/antithesis/test/v1/start, x-ordeal: {may_exit: true}}";
    let start = format!("{REPORT}; until test -e /stop; do sleep 0.05; done; rm /stop; exit 1");
    let scripts = [
        ("start", &*start),
        ("main/singleton_driver_a", "touch /stop; sleep 1000"),
        ("main/finally_a", "false"),
        ("main/eventually_a", "true"),
    ];
    let Some(project) = project(compose, &scripts) else { return };
    // No driver has run to its end.
    let summary = run(&project, 11);
    let succeeded = &summary["coverage"]["commands"]["succeeded"];
    assert_eq!((&succeeded["finally_a"], &succeeded["eventually_a"]), (&0.into(), &1.into()), "{summary}");
    assert!(project.run(User::OneId, "logs latest").exits(0).stdout.contains("ended with its node"));
}
