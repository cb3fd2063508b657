//! Runs against a cluster that is already running: on three hosts with real `sshd`, or a local one.

mod hosts;
mod local;
mod over_ssh;
mod requests;

use std::collections::BTreeSet;
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::support::example::Example;
use crate::{ChildGuard, wait_until};

const FAULTS: &str = "--faults kill,pause,partition";
/// One fault of each kind, with time for a busy machine in between.
const EACH_KIND: &str =
    "set time 1s\n0 on answer 20: partition isolate follower for 2\n3 pause n2 for 1\n5 kill n3 for 1\n";

/// Returns the kinds of the faults that a run has verified.
fn verified_kinds(summary: &Value) -> BTreeSet<&str> {
    summary["coverage"]["faults"].as_object().unwrap().keys().map(String::as_str).collect()
}

/// Starts a run, and waits until its events have this text. Its result goes to `result.json`.
fn start_until(example: &Example, command: &mut Command, text: &str) -> ChildGuard {
    // An earlier run keeps its own files.
    let file =
        |name| tempfile::NamedTempFile::new_in(example.root()).unwrap().persist(example.path(name)).unwrap();
    let store = tempfile::tempdir_in(example.root()).unwrap().keep();
    command.arg("--store").arg(&store).arg("--json").stdin(Stdio::null());
    let mut run = ChildGuard(command.stdout(file("result.json")).stderr(file("stderr")).spawn().unwrap());
    wait_until(text, || {
        assert!(run.0.try_wait().unwrap().is_none(), "{}", example.read("stderr"));
        std::fs::read_to_string(store.join("latest/events.jsonl")).is_ok_and(|events| events.contains(text))
    });
    run
}
