//! Lets a test executable act as `ordeal`, with the workloads that its test has registered.
//!
//! Such an executable has no `lab-exec`, and its `main` belongs to libtest. It is started with the name of one
//! test and a [`Request`] in its environment, and uses an `ordeal` executable as its helper. libtest prints to
//! stdout before the test begins, so the real stdout is passed as stdin.

use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use anyhow::Context;
use serde::{Deserialize, Serialize};

use super::signals::{Reap, SignalForwarder};

const VARIABLE: &str = "ORDEAL_TEST_REQUEST";

static HOSTED: OnceLock<Request> = OnceLock::new();

/// A command for a test executable.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Request {
    /// The `ordeal` executable.
    pub helper: PathBuf,
    /// The full name of the test, and which of its runs executes the command, from 1.
    pub test: String,
    pub call: usize,
    /// The arguments of `ordeal`.
    pub arguments: Vec<String>,
    /// Whether they already include the test's own settings.
    pub is_complete: bool,
    /// A directory for the results of the earlier calls, and for the mark that the call was reached.
    pub dir: PathBuf,
}

impl Request {
    /// Returns the request with which this process was started.
    pub fn received() -> Option<Request> {
        serde_json::from_str(&std::env::var(VARIABLE).ok()?).ok()
    }

    /// Returns a command that sends the request to a test executable. Its stdin must be set to the real stdout.
    pub fn command(&self, executable: &Path) -> anyhow::Result<Command> {
        let mut command = Command::new(&self.helper);
        command
            .args(["lab-exec", "--die-with-parent", &std::process::id().to_string(), "--"])
            .arg(executable);
        command.args([&self.test, "--exact", "--nocapture", "--include-ignored"]);
        command.env(VARIABLE, serde_json::to_string(self)?).stdout(Stdio::null());
        Ok(command)
    }

    /// Makes this process the one that executes the request.
    pub fn accept(self) -> anyhow::Result<()> {
        std::fs::write(self.mark(), "").with_context(|| format!("write in {}", self.dir.display()))?;
        nix::unistd::dup2_stdout(io::stdin()).context("take over stdout")?;
        HOSTED.get_or_init(|| self);
        Ok(())
    }

    /// Fails if the test has ended without executing the request.
    pub fn check_accepted(&self, executable: &Path) -> anyhow::Result<()> {
        anyhow::ensure!(
            self.mark().exists(),
            "the test `{}` of {} did not reach call {} of `Test::execute` or `Test::run`\n\
             hint: `cargo test -- --list` shows the names; make the calls on the test's own thread, in a fixed order",
            self.test.escape_debug(),
            executable.display(),
            self.call
        );
        Ok(())
    }

    fn mark(&self) -> PathBuf {
        self.dir.join(format!("accepted-{}", self.call))
    }
}

/// Returns the request that this process executes, if it is a test executable.
pub fn hosted() -> Option<&'static Request> {
    HOSTED.get()
}

/// Returns the path of `ordeal`, which is this program unless that is a test executable.
pub fn ordeal_executable() -> io::Result<PathBuf> {
    hosted().map_or_else(std::env::current_exe, |request| Ok(request.helper.clone()))
}

/// Has a test execute this process's command line, and returns the exit code. `test` is `NAME` or `NAME#CALL`.
pub fn delegate(executable: &Path, test: &str) -> anyhow::Result<u8> {
    anyhow::ensure!(
        executable.is_file(),
        "the test executable {} is missing\nhint: `cargo test --no-run` builds it and prints its path",
        executable.display()
    );
    let numbered = test.rsplit_once('#').and_then(|(name, call)| Some((name, call.parse().ok()?)));
    let ((test, call), dir) = (numbered.unwrap_or((test, 1)), tempfile::tempdir()?);
    let request = Request {
        helper: std::env::current_exe()?,
        test: test.to_owned(),
        call,
        arguments: std::env::args_os().skip(1).map(|it| it.to_string_lossy().into_owned()).collect(),
        is_complete: false,
        dir: dir.path().to_owned(),
    };
    let mut command = request.command(&std::path::absolute(executable)?)?;
    pass_stdout(&mut command)?;
    let mut forwarder = SignalForwarder::new()?;
    let code = forwarder.wait(&command.spawn().context("start the test executable")?, Reap::Child)?;
    request.check_accepted(executable).map(|()| code)
}

/// Passes our stdout to a test executable.
pub(super) fn pass_stdout(command: &mut Command) -> io::Result<()> {
    command.stdin(io::stdout().as_fd().try_clone_to_owned()?).stdout(Stdio::null());
    Ok(())
}
