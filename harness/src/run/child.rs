//! Child `ordeal` processes. The kernel kills them when their parent dies, and their nodes die with them.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use anyhow::{Context, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use ordeal_harness_core::internal::{LOG_BYTES_MAX, one_line, this_program};

use crate::artifacts::{Summary, tail};
use crate::exit::Cause;
use crate::lab::sandbox::exec::SELF;

const STDOUT: &str = "stdout.txt";
pub(crate) const STDERR: &str = "stderr.txt";
/// Names the failures that a run does not replay at speed 1: [`ALL_FAILURES`], or one nightly signature per line.
/// Unlike a flag, it is harmless to a test executable of an earlier release.
pub(crate) const SKIP_REPLAY_VARIABLE: &str = "ORDEAL_SKIP_REPLAY";
pub(crate) const ALL_FAILURES: &str = "all";

/// A child and its scratch directory. Dropping it removes both.
pub(crate) struct Process {
    child: Child,
    pub(crate) dir: PathBuf,
}

impl Process {
    /// Starts a [`command`] whose output goes to `dir`.
    pub(crate) fn spawn(mut command: Command, dir: &Path, store: &Path) -> anyhow::Result<Process> {
        let file = |name| File::create(dir.join(name)).with_context(|| format!("write in {}", dir.display()));
        command.arg("--store").arg(store).stdout(file(STDOUT)?).stderr(file(STDERR)?);
        // In its own process group the child does not see Ctrl-C. A second signal would end it without a
        // verdict.
        let child = command.process_group(0).spawn().context("start a run")?;
        Ok(Process { child, dir: dir.to_owned() })
    }

    pub(crate) fn status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    pub(crate) fn signal(&mut self, signal: Signal) {
        if self.status().is_none() {
            // Until the child is reaped, its pid cannot be reused.
            let _ = kill(Pid::from_raw(self.child.id().cast_signed()), signal);
        }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.signal(Signal::SIGKILL);
        let _ = self.child.wait();
        // Dying nodes may still create files, which only waste space.
        let _ = fs::remove_dir_all(&self.dir);
    }
}

pub(crate) fn command(subcommand: &str) -> Command {
    let mut command = this_program();
    command.args(["lab-exec", "--die-with-parent", &std::process::id().to_string(), "--", SELF, subcommand]);
    // All runs of one command test the same images.
    command.stdin(Stdio::null()).env(ordeal_harness_core::internal::PULL_VARIABLE, "missing");
    command.env(SKIP_REPLAY_VARIABLE, ALL_FAILURES);
    command
}

/// Checks that `ordeal run` accepts these arguments on this machine.
pub(crate) fn dry_run(args: &[String]) -> anyhow::Result<()> {
    let output = command("run").arg("--dry-run").args(args).output().context("start a dry run")?;
    ensure!(output.status.success(), error_line(&String::from_utf8_lossy(&output.stderr)));
    Ok(())
}

/// Returns the most severe of these exit codes, or 0.
pub(crate) fn most_severe(codes: &[u8]) -> u8 {
    Cause::BY_RANK.into_iter().map(Cause::code).find(|code| codes.contains(code)).unwrap_or(0)
}

/// Reads the verdict of an `ordeal run --json` whose output went to `dir`.
pub(crate) fn read_summary(dir: &Path) -> Option<Summary> {
    serde_json::from_slice(&fs::read(dir.join(STDOUT)).ok()?).ok()
}

/// Reads the end of the stderr of a child whose output went to `dir`.
pub(crate) fn read_stderr(dir: &Path) -> String {
    String::from_utf8_lossy(&tail(&dir.join(STDERR), LOG_BYTES_MAX as u64).unwrap_or_default()).into_owned()
}

/// Extracts the error message from the stderr of an `ordeal` command.
pub(crate) fn error_line(stderr: &str) -> String {
    let line = stderr.lines().find_map(|line| line.strip_prefix("error: ")).or(stderr.lines().last());
    one_line(line.unwrap_or("no error message"))
}
