//! Child `ordeal` processes. The kernel kills them when nightly dies, and their nodes die with them.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use anyhow::{Context, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::outcome::error_line;
use super::store::at;
use crate::lab::sandbox::exec::{SELF, this_program};

pub(super) const STDOUT: &str = "stdout.txt";
pub(super) const STDERR: &str = "stderr.txt";

/// A child and its scratch directory. Dropping it removes both.
pub(super) struct Process {
    child: Child,
    pub(super) dir: PathBuf,
}

impl Process {
    /// Starts a [`command`] with `dir` as its store.
    pub(super) fn spawn(mut command: Command, dir: &Path) -> anyhow::Result<Process> {
        let file = |name| File::create(dir.join(name)).map_err(at(dir));
        command.arg("--store").arg(dir).stdout(file(STDOUT)?).stderr(file(STDERR)?);
        // In its own process group the child does not see Ctrl-C. A second signal would end it without a
        // verdict.
        let child = command.process_group(0).spawn().context("start a run")?;
        Ok(Process { child, dir: dir.to_owned() })
    }

    pub(super) fn status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    pub(super) fn signal(&mut self, signal: Signal) {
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
        // Dying nodes may still create files. `Store::clear_work` removes what is left.
        let _ = fs::remove_dir_all(&self.dir);
    }
}

pub(super) fn command(subcommand: &str) -> Command {
    let mut command = this_program();
    command.args(["lab-exec", "--die-with-parent", &std::process::id().to_string(), "--", SELF, subcommand]);
    command.stdin(Stdio::null());
    command
}

/// Checks that `ordeal run` accepts these arguments on this machine.
pub(crate) fn dry_run(args: &[String]) -> anyhow::Result<()> {
    let output = command("run").arg("--dry-run").args(args).output().context("start a dry run")?;
    ensure!(output.status.success(), error_line(&String::from_utf8_lossy(&output.stderr)));
    Ok(())
}
