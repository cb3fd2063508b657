//! The `[diagnostics]` of a system file are stored with a failing run, and decide nothing.

use std::process::Command;

use serde_json::Value;
use test_support::{Need, require};

use crate::support::example::Example;
use crate::{execute, json};

/// Each node writes its pid and its password to its disk and its log. The only command exits with `code`.
const SYSTEM: &str = r#"
name = "idle"
parameters = { code = 1, password = "Dg1-planted-password" }
defaults = { nodes = 2 }
ready = { log = "^ready" }
commands = { dir = "commands", env = { CODE = "{{ code }}" } }

[[process]]
command = ["sh", "-c", "echo $$ >pid; echo $PASSWORD >copy; echo ready with $PASSWORD; exec sleep 600"]
env = { PASSWORD = "{{ password }}" }

[diagnostics]
inside.command = ["sh", "-c", "kill -0 $(cat pid) && ip address | grep -q '{{ ip }}/' && echo \"<up> $PASSWORD\""]
"#;

const BROKEN_DIAGNOSTICS: &str = r#"
fails.command = ["sh", "-c", "echo no quorum; exit 3"]
floods.command = ["sh", "-c", "yes $PASSWORD | head -100000; echo the end"]
hangs = { command = ["sleep", "600"], timeout = "100ms" }
missing.command = ["no-such-program"]
"#;

pub(crate) fn idle_system() -> Option<Example> {
    if !require(&[Need::KernelNetwork, Need::Program("ip")]) {
        return None;
    }
    let example = Example::empty();
    example.write("system.toml", SYSTEM);
    let script = "mkdir -p commands/main; cd commands/main; printf '#!/bin/sh\\nexit $CODE\\n' >singleton_driver_a; chmod +x *";
    shell(&example, script);
    Some(example)
}

/// Runs a script that must succeed.
#[track_caller]
pub(crate) fn shell(example: &Example, script: &str) {
    execute(Command::new("sh").args(["-ec", script]).current_dir(example.root())).exits(0);
}

#[test]
fn a_failing_run_keeps_each_answer_and_a_passing_run_none() {
    let Some(example) = idle_system() else { return };
    example.run("system check . --set code=0").exits(0).stdout_has("inside on 2 of 2 nodes");
    example.write("system.toml", &format!("{SYSTEM}{BROKEN_DIAGNOSTICS}"));
    example.run("system check .").exits(13).reports_error("[diagnostics.fails]").stderr_has("no quorum");
    example.run("run --system . --faults none --set code=0").exits(0);
    assert!(!example.path("ordeal-runs/latest/diagnostics.json").exists());

    example.run("run --system . --faults none").exits(10);
    let stored = json(&example.read("ordeal-runs/latest/diagnostics.json"));
    let all = stored["diagnostics"].as_array().unwrap();
    assert_eq!(all.len(), 10);
    let [fails, floods, hangs, inside, missing] = &all[5..] else { panic!("five for each node") };
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    assert!(
        text(&inside["output"]).starts_with("<up> ORDEAL_SECRET_") && inside["error"].is_null(),
        "{inside}"
    );
    assert_eq!([text(&fails["output"]), text(&fails["error"])], ["no quorum\n", "exit status: 3"]);
    assert_eq!(floods["is_cut"], true);
    assert!(text(&floods["output"]).ends_with("the end\n") && text(&floods["output"]).len() <= 32 << 10);
    assert!(text(&hangs["error"]).starts_with("still running"), "{hangs}");
    assert!(text(&missing["error"]).contains("no-such-program"), "{missing}");

    let shown = "fails on n2 failed: exit status: 3\n  | no quorum\n";
    example.run("show -v").exits(0).stdout_has(shown);
    assert!(example.read("ordeal-runs/latest/report.html").contains("&lt;up&gt;"));
    example.run("export -o bug").exits(0);
    assert!(example.read("bug/diagnostics.txt").contains(shown));
    shell(&example, "! grep -r planted ordeal-runs bug");
}

#[test]
fn the_built_in_store_has_a_status() {
    let example = Example::empty();
    example.run("run --net proxy --nodes 1 --faults none --time 1s --require-ops 1000000000").exits(14);
    let stored = json(&example.read("ordeal-runs/latest/diagnostics.json"));
    let status = json(stored["diagnostics"][0]["output"].as_str().unwrap());
    assert!(status["groups"][0]["applied"].is_u64(), "{status}");
}

#[test]
fn a_run_with_version_1_of_the_file_shows_it() {
    Example::unpacked("tests/releases/diagnostics-1/run.tar.xz")
        .run("show -v run")
        .exits(0)
        .stdout_has("fails on n1 failed: exit status: 3\n  | no quorum\n");
}
