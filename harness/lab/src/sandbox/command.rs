//! Commands that run this program again, as `lab-exec` or inside the sandbox, and what they pass to it.

use std::ffi::OsString;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use anyhow::{Context, ensure};
use serde::{Deserialize, Serialize};

use crate::LabKind;
use crate::clocks::Installation;
use crate::disk::Reported;
use crate::machine::Machine;

/// The network namespace of the outermost harness. A process in any other is inside the sandbox.
pub(super) const OUTSIDE: &str = "ORDEAL_LAB_OUTSIDE";
/// The [`Choice`], as JSON, so that the inner harness knows the reason.
pub(super) const CHOICE: &str = "ORDEAL_LAB_CHOICE";
/// Internal environment variables, which nodes must not inherit.
pub const VARIABLES: [&str; 2] = [OUTSIDE, CHOICE];

/// The chosen network backend.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Choice {
    /// The backend.
    pub kind: LabKind,
    /// The reason for the choice, without a final full stop.
    pub why: String,
    /// Whether there is a pid namespace. Without one, only the parent-death signal stops nodes when the
    /// harness dies.
    pub pids: bool,
    /// Why packet faults are unavailable, if they are.
    pub impairment_obstacle: Option<String>,
}

/// The path of this executable, even if its file has been moved or replaced.
pub const SELF: &str = "/proc/self/exe";

/// A command that runs this program again, or the helper of a test executable.
pub fn this_program() -> Command {
    if let Some(request) = super::host::hosted() {
        return Command::new(&request.helper);
    }
    let mut command = Command::new(SELF);
    // `ps` shows the name under which we were called, not /proc/self/exe.
    if let Some(name) = std::env::args_os().next() {
        command.arg0(name);
    }
    command
}

/// Runs `lab-exec` in a child process and returns its stdout.
pub(crate) fn run_lab_exec(words: impl IntoIterator<Item = OsString>) -> anyhow::Result<Vec<u8>> {
    stdout_of(this_program().arg("lab-exec").args(words))
}

/// Runs a `lab-exec` command and returns its stdout, or its error message.
pub(crate) fn stdout_of(command: &mut Command) -> anyhow::Result<Vec<u8>> {
    stdout_or_error(command.stdin(Stdio::null()).output().context("start lab-exec")?)
}

/// Returns the stdout of a finished `lab-exec` command, or its error message.
pub(crate) fn stdout_or_error(output: Output) -> anyhow::Result<Vec<u8>> {
    let stderr = String::from_utf8_lossy(&output.stderr);
    let message = stderr.trim().trim_start_matches("ordeal lab-exec: ");
    ensure!(output.status.success() || !message.is_empty(), "a child process failed with {}", output.status);
    ensure!(output.status.success(), "{message}");
    Ok(output.stdout)
}

/// Returns whether this process is inside the harness's sandbox.
#[must_use]
pub fn is_inside() -> bool {
    let current = std::fs::read_link("/proc/self/ns/net").ok();
    let outside = std::env::var_os(OUTSIDE);
    current.zip(outside).is_some_and(|(current, outside)| current.as_os_str() != outside)
}

/// Returns a command that runs this program with `arguments` inside the sandbox.
pub(crate) fn sandbox_command(choice: &Choice, arguments: &[OsString]) -> anyhow::Result<Command> {
    let outside = std::fs::read_link("/proc/self/ns/net").context("read /proc/self/ns/net")?;
    let mut command = this_program();
    command.args(["lab-exec", "enter"]);
    if !choice.pids {
        command.arg("--no-pids");
    }
    command.arg("--parent").arg(std::process::id().to_string());
    // The helper of a test executable runs `lab-exec` itself.
    if super::host::hosted().is_some() && arguments.first().is_none_or(|word| word != "lab-exec") {
        command.arg("--program").arg(std::env::current_exe()?);
        super::host::pass_stdout(&mut command)?;
    }
    command.arg("--").args(arguments);
    command.env(OUTSIDE, outside).env(CHOICE, serde_json::to_string(choice)?);
    Ok(command)
}

/// The environment that `lab-exec` prepares before it executes a program.
#[derive(Debug, Default)]
pub struct Launch<'a> {
    /// The network namespace to enter.
    pub namespace: Option<&'a Path>,
    /// Whether the program must see a user id other than 0.
    pub non_root: bool,
    /// How the program gets replacement clocks.
    pub clocks: Option<Installation>,
    /// Whether the program keeps running when the thread that spawned it exits.
    pub outlives_thread: bool,
    /// The socket of the simulated disk that receives the program's calls of `sync` and `syncfs`.
    pub disk: Option<&'a str>,
    /// The calls outside that disk that the program also reports to it.
    pub reported: Option<Reported>,
    /// The program's pid in a namespace that ends with it, if it gets one.
    pub first_pid: Option<u32>,
    /// The program's host name and files, if they are not the harness's.
    pub machine: Option<&'a Machine>,
    /// The session that the program leads, if it gets its own.
    pub session: Option<Session>,
    /// Whether the program only gets the [trial](super::offline) of its start.
    pub is_offline_trial: bool,
    /// Whether the program is the path of a Unix socket, to which standard input is connected.
    pub connects: bool,
}

/// A new session, in the sense of `setsid`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Session {
    Plain,
    /// Its standard input becomes its controlling terminal.
    Terminal,
}

impl Launch<'_> {
    /// Wraps `command` in `lab-exec`. By default, the process will die with the thread that spawns it.
    pub fn wrap(&self, command: &Command) -> Command {
        let mut outer = this_program();
        outer.arg("lab-exec");
        if !self.outlives_thread {
            outer.arg("--die-with-parent").arg(std::process::id().to_string());
        }
        outer.args(self.clocks.iter().flat_map(Installation::arguments));
        // The child changes directory itself, because the harness must never wait for its own FUSE mounts.
        let paths = [
            ("--netns", self.namespace),
            ("--dir", command.get_current_dir()),
            ("--disk", self.disk.map(Path::new)),
        ];
        for (flag, path) in paths {
            if let Some(path) = path {
                outer.arg(flag).arg(path);
            }
        }
        outer.args(self.non_root.then_some("--non-root"));
        match self.reported {
            Some(Reported::Files) => _ = outer.arg("--report-files"),
            Some(Reported::Changes) => _ = outer.arg("--report-changes"),
            None => {}
        }
        outer.args(self.is_offline_trial.then_some("--offline"));
        if self.connects {
            outer.arg("--connect");
        }
        if let Some(session) = self.session {
            outer.arg(if session == Session::Terminal { "--terminal" } else { "--session" });
        }
        if let Some(pid) = self.first_pid {
            outer.arg("--first-pid").arg(pid.to_string());
        }
        if let Some(machine) = self.machine {
            // It fails only for a path that is not UTF-8, which `lab-exec` then reports.
            outer.arg("--machine").arg(serde_json::to_string(machine).unwrap_or_default());
        }
        outer.arg("--").arg(command.get_program()).args(command.get_args());
        for (name, value) in command.get_envs() {
            match value {
                Some(value) => outer.env(name, value),
                None => outer.env_remove(name),
            };
        }
        for name in VARIABLES {
            outer.env_remove(name);
        }
        outer
    }
}
