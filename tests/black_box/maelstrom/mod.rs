//! `ordeal maelstrom test` with the nodes of `examples/maelstrom`, and with nodes that break the protocol.

mod cases;
mod commands;
mod faults;
mod protocol;
mod workloads;

use std::fmt::Write;
use std::process::Command;
use std::sync::LazyLock;

use serde_json::Value;

use crate::support::example::Example;
use crate::{CommandOutput, execute, json, ordeal};

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/examples/maelstrom");

/// The real interpreter. The `python3` of a version manager is a script that starts much more slowly.
static PYTHON: LazyLock<Option<String>> = LazyLock::new(|| {
    let output = Command::new("python3").args(["-c", "import sys; print(sys.executable)"]).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
});

/// The operations that complete before a fault of [`Fixture::run_until`] begins.
const OPERATIONS_BEFORE_FAULTS: u32 = 20;
/// The flags of a short test of the executable `node`.
const SHORT_TEST: &str = "maelstrom test --bin node --node-count 1 --time-limit 1 --recovery-time 0";

/// A working directory in which `examples` leads to the example nodes.
struct Fixture {
    dir: Example,
}

impl Fixture {
    /// Returns `None`, and says so, without Python.
    fn new() -> Option<Fixture> {
        let Some(python) = &*PYTHON else {
            test_support::skip("no python3 here");
            return None;
        };
        let fixture = Fixture { dir: Example::empty() };
        std::os::unix::fs::symlink(EXAMPLES, fixture.dir.path("examples")).unwrap();
        std::os::unix::fs::symlink(python, fixture.dir.path("python3")).unwrap();
        Some(fixture)
    }

    fn latest(&self, name: &str) -> String {
        self.dir.read(&format!("ordeal-runs/latest/{name}"))
    }

    /// Writes the executable `node`.
    fn script(&self, text: &str) {
        self.dir.write_program("node", text);
    }

    /// Writes the executable `node`, which has the handlers in `code` and uses the library of the examples.
    fn python(&self, code: &str) {
        let imports = "import asyncio, sys\nfrom maelstrom import Node, RpcError";
        self.script(&format!("#!/usr/bin/env python3\n{imports}\nnode = Node()\n{code}\nnode.run()\n"));
    }

    fn command(&self, line: &str) -> Command {
        let mut command = ordeal(line.split_whitespace());
        command.env("PATH", format!("{}:{}", self.dir.root().display(), std::env::var("PATH").unwrap()));
        command.current_dir(self.dir.root()).env("PYTHONPATH", EXAMPLES).env("PYTHONDONTWRITEBYTECODE", "1");
        command
    }

    fn run(&self, line: &str) -> CommandOutput {
        execute(&mut self.command(line))
    }

    /// Runs a test until its faults have ended and `count` operations have completed.
    ///
    /// `maelstrom test` has no flag for that, so this runs its schedule with a goal in place of its time.
    fn run_until(&self, line: &str, count: u32) -> CommandOutput {
        let mut schedule = format!("set until ops={count}\n");
        for entry in self.run(&format!("{line} --dry-run")).exits(0).stdout.lines() {
            if let Some((start, fault)) = entry.split_once(' ')
                && start.parse::<f64>().is_ok()
            {
                writeln!(schedule, "{start} on answer {OPERATIONS_BEFORE_FAULTS}: {fault}").unwrap();
            } else if !entry.starts_with("set time ") {
                writeln!(schedule, "{entry}").unwrap();
            }
        }
        self.dir.write("schedule", &schedule);
        self.run("run --schedule schedule")
    }

    /// Runs a short test of the executable `node`.
    fn test(&self, flags: &str) -> CommandOutput {
        self.run(&format!("{SHORT_TEST} {flags}"))
    }

    /// Like [`Fixture::test`], until `count` operations have completed.
    fn test_until(&self, flags: &str, count: u32) -> CommandOutput {
        self.run_until(&format!("{SHORT_TEST} {flags}"), count)
    }

    /// Runs a short test of a workload's example, and returns its result.
    #[track_caller]
    fn example(&self, workload: &str, flags: &str, code: i32) -> Value {
        json(&self.run(&format!("{} --json", example_line(workload, flags))).exits(code).stdout)
    }

    /// Runs a short test of a workload's example, until `count` operations have completed.
    fn example_until(&self, workload: &str, flags: &str, count: u32) -> CommandOutput {
        self.run_until(&example_line(workload, flags), count)
    }
}

fn example_line(workload: &str, flags: &str) -> String {
    let bin = workload.replace('-', "_");
    let defaults = "--node-count 3 --time-limit 2 --rate 100 --recovery-time 2 --seed 1";
    format!("maelstrom test -w {workload} --bin examples/{bin}.py {defaults} {flags}")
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
