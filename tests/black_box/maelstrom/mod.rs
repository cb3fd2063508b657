//! `ordeal maelstrom test` with the nodes of `examples/maelstrom`, and with nodes that break the protocol.

mod cases;
mod commands;
mod faults;
mod protocol;
mod workloads;

use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;

use serde_json::Value;

use super::{CommandOutput, execute, json, ordeal};

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/maelstrom");

/// The real interpreter. The `python3` of a version manager is a script that starts much more slowly.
static PYTHON: LazyLock<Option<String>> = LazyLock::new(|| {
    let output = Command::new("python3").args(["-c", "import sys; print(sys.executable)"]).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
});

/// A working directory in which `examples` leads to the example nodes.
struct Fixture(tempfile::TempDir);

impl Fixture {
    /// Returns `None`, and says so, without Python.
    fn new() -> Option<Fixture> {
        let Some(python) = &*PYTHON else {
            test_support::skip("no python3 here");
            return None;
        };
        let fixture = Fixture(tempfile::tempdir().unwrap());
        std::os::unix::fs::symlink(EXAMPLES, fixture.path("examples")).unwrap();
        std::os::unix::fs::symlink(python, fixture.path("python3")).unwrap();
        Some(fixture)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn latest(&self, name: &str) -> String {
        std::fs::read_to_string(self.path("ordeal-runs/latest").join(name)).unwrap()
    }

    /// Writes the executable `node`.
    fn script(&self, text: &str) {
        std::fs::write(self.path("node"), text).unwrap();
        std::fs::set_permissions(self.path("node"), PermissionsExt::from_mode(0o755)).unwrap();
    }

    /// Writes the executable `node`, which has the handlers in `code` and uses the library of the examples.
    fn python(&self, code: &str) {
        let imports = "import asyncio, sys\nfrom maelstrom import Node, RpcError";
        self.script(&format!("#!/usr/bin/env python3\n{imports}\nnode = Node()\n{code}\nnode.run()\n"));
    }

    fn command(&self, line: &str) -> Command {
        let mut command = ordeal(line.split_whitespace());
        command.env("PATH", format!("{}:{}", self.0.path().display(), std::env::var("PATH").unwrap()));
        command.current_dir(self.0.path()).env("PYTHONPATH", EXAMPLES).env("PYTHONDONTWRITEBYTECODE", "1");
        command
    }

    fn run(&self, line: &str) -> CommandOutput {
        execute(&mut self.command(line))
    }

    /// Runs a short test of the executable `node`.
    fn test(&self, flags: &str) -> CommandOutput {
        self.run(&format!(
            "maelstrom test --bin node --node-count 1 --time-limit 1 --recovery-time 0 {flags}"
        ))
    }

    /// Runs a short test of a workload's example, and returns its result.
    #[track_caller]
    fn example(&self, workload: &str, flags: &str, code: i32) -> Value {
        let bin = workload.replace('-', "_");
        let defaults = "--node-count 3 --time-limit 2 --rate 100 --recovery-time 2 --seed 1 --json";
        let line = format!("maelstrom test -w {workload} --bin examples/{bin}.py {defaults} {flags}");
        json(&self.run(&line).exits(code).stdout)
    }
}

/// Runs cases at the same time, each in a fixture of its own, because they mostly wait.
fn concurrently<T: Send>(cases: impl IntoIterator<Item = T>, check: impl Fn(&Fixture, T) + Sync) {
    std::thread::scope(|scope| {
        for case in cases {
            let Some(fixture) = Fixture::new() else { return };
            let check = &check;
            scope.spawn(move || check(&fixture, case));
        }
    });
}
