//! Black-box tests of the binary: real runs, bad input, local clusters and cleanup.
//!
//! A test that needs namespaces, root or a server asks `test_support` for it, and never Ordeal itself.

mod access;
mod check;
mod cli;
mod cluster;
mod crash_test;
mod docs;
mod faults;
mod maelstrom;
mod mapreduce;
mod nightly;
mod pages;
mod reference;
mod reproduce;
mod run;
mod running;
mod store;
mod support;
mod systems;
#[path = "../../examples/tickets/tests/tickets.rs"]
mod tickets;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::Path;
use std::process::{Child, Command, Output};
use std::time::{Duration, Instant};

/// The program under test.
const ORDEAL: &str = env!("CARGO_BIN_EXE_ordeal");

/// Returns an `ordeal` command that ignores the caller's `ORDEAL_*` settings. The test first waits for a slot.
fn ordeal<S: AsRef<OsStr>>(args: impl IntoIterator<Item = S>) -> Command {
    build_of_ordeal(ORDEAL.as_ref(), args)
}

/// Like [`ordeal`], for any build.
fn build_of_ordeal<S: AsRef<OsStr>>(binary: &OsStr, args: impl IntoIterator<Item = S>) -> Command {
    test_support::cluster_slots(1);
    let mut command = Command::new(binary);
    command.args(args).env("PATH", test_support::path_without_python_shim());
    for name in ["ENDPOINTS", "STORE", "CLUSTER", "LOG", "CACERT", "CERT", "KEY"] {
        command.env_remove(format!("ORDEAL_{name}"));
    }
    command
}

fn json(text: &str) -> serde_json::Value {
    serde_json::from_str(text.trim()).expect("one line of JSON")
}

/// Returns the reason for a run's weakness of this kind. A busy machine may add others, such as `few-operations`.
fn weakness<'a>(summary: &'a serde_json::Value, kind: &str) -> Option<&'a str> {
    summary["weak"].as_array()?.iter().find(|weakness| weakness["kind"] == kind)?["reason"].as_str()
}

/// The result of a command. Its assertions print the output when they fail.
struct CommandOutput {
    code: Option<i32>,
    stdout: String,
    stderr: String,
}

fn execute(command: &mut Command) -> CommandOutput {
    let Output { status, stdout, stderr } = command.output().expect("the binary starts");
    let text = |bytes: Vec<u8>| String::from_utf8_lossy_owned(bytes);
    CommandOutput { code: status.code(), stdout: text(stdout), stderr: text(stderr) }
}

impl CommandOutput {
    #[track_caller]
    fn exits(self, code: i32) -> CommandOutput {
        // A summary in JSON is long, and a log that is cut short should still have the reason.
        let findings =
            serde_json::from_str::<serde_json::Value>(&self.stdout).unwrap_or_default()["findings"]
                .to_string();
        let (stdout, stderr) = (&self.stdout, &self.stderr);
        assert_eq!(self.code, Some(code), "findings: {findings}\nstderr:\n{stderr}\nstdout:\n{stdout}");
        self
    }

    /// Asserts that stderr contains `text`.
    #[track_caller]
    fn stdout_has(self, text: &str) -> CommandOutput {
        assert!(self.stdout.contains(text), "`{}` does not contain `{text}`", self.stdout);
        self
    }

    #[track_caller]
    fn stderr_has(self, text: &str) -> CommandOutput {
        assert!(self.stderr.contains(text), "`{}` does not contain `{text}`", self.stderr);
        self
    }

    /// Asserts that stderr has a hint and exactly one error line, which contains `names`.
    #[track_caller]
    fn reports_error(self, names: &str) -> CommandOutput {
        let errors: Vec<&str> = self.stderr.lines().filter(|line| line.starts_with("error: ")).collect();
        assert_eq!(errors.len(), 1, "one clear line:\n{}", self.stderr);
        assert!(errors[0].contains(names), "`{}` does not name `{names}`", errors[0]);
        assert!(self.stderr.contains("hint: "), "no hint:\n{}", self.stderr);
        assert!(!self.stderr.contains("panicked"), "{}", self.stderr);
        self
    }
}

/// A child process that is killed on drop.
struct ChildGuard(Child);

impl Drop for ChildGuard {
    fn drop(&mut self) {
        // It may already have exited and been reaped.
        let _killed = self.0.kill();
        let _reaped = self.0.wait();
    }
}

/// Polls until a condition holds, for at most 30 s.
fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(30);
    while !condition() {
        assert!(Instant::now() < deadline, "not within 30 s: {what}");
        std::thread::park_timeout(Duration::from_millis(5));
    }
}

/// Whether the output of `kv status --json` shows that, in each of `groups` groups, `nodes` nodes have no
/// lost entries and have the same applied index and digest.
fn have_converged(status: &str, nodes: usize, groups: usize) -> bool {
    let mut states: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for line in status.lines().map(json) {
        for group in line["groups"].as_array().into_iter().flatten() {
            let is_complete = group["lost"] == 0 && group["applied"] == group["last"];
            let state = format!("{is_complete} {} {}", group["applied"], group["digest"]);
            states.entry(group["group"].to_string()).or_default().push(state);
        }
    }
    let is_converged = |all: &Vec<String>| {
        all.len() == nodes && all[0].starts_with("true") && all.iter().all(|state| *state == all[0])
    };
    states.len() == groups && states.values().all(is_converged)
}

/// Returns the processes whose command line contains `marker`, a path unique to the test.
fn processes_of(marker: &Path) -> Vec<(i32, String)> {
    let marker = marker.display().to_string();
    let entries = std::fs::read_dir("/proc").expect("/proc").flatten();
    let line = |entry: std::fs::DirEntry| {
        let pid = entry.file_name().to_str()?.parse().ok()?;
        let line =
            String::from_utf8_lossy(&std::fs::read(entry.path().join("cmdline")).ok()?).replace('\0', " ");
        line.contains(&marker).then_some((pid, line))
    };
    entries.filter_map(line).collect()
}
