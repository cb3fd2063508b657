//! Child `ordeal` processes. The kernel kills them when their parent dies, and their nodes die with them.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, ensure};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::signal::{Signal, kill};
use nix::sys::time::TimeValLike;
use nix::unistd::Pid;
use ordeal_base::text::one_line;
use ordeal_lab::sandbox::command::this_program;
use ordeal_lab::sandbox::exec::SELF;
use ordeal_output::exit::Cause;
use ordeal_output::problem::LOG_BYTES_MAX;
use ordeal_results::artifacts::{RunResult, tail, withheld};
use ordeal_run::request::Guidance;

const STDOUT: &str = "stdout.txt";
pub const STDERR: &str = "stderr.txt";
pub const CPU_FILE: &str = "cpu.txt";

/// A child and its scratch directory. Dropping it removes both.
pub struct Process {
    child: Child,
    pub dir: PathBuf,
}

impl Process {
    /// Starts a [`command`] whose output goes to `dir`.
    pub fn spawn(mut command: Command, dir: &Path, store: &Path) -> anyhow::Result<Process> {
        let file = |name| File::create(dir.join(name)).with_context(|| format!("write in {}", dir.display()));
        command.arg("--store").arg(store).stdout(file(STDOUT)?).stderr(file(STDERR)?);
        // In its own process group the child does not see Ctrl-C. A second signal would end it without a
        // verdict.
        let child = command.process_group(0).spawn().context("start a run")?;
        Ok(Process { child, dir: dir.to_owned() })
    }

    pub fn status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().ok().flatten()
    }

    pub fn signal(&mut self, signal: Signal) {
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
        withheld::forget(&self.dir);
    }
}

pub fn command(subcommand: &str) -> Command {
    let mut command = this_program();
    command.args(["lab-exec", "--die-with-parent", &std::process::id().to_string(), "--", SELF, subcommand]);
    // All runs of one command test the same images.
    command.stdin(Stdio::null()).env(ordeal_lab::image::PULL_VARIABLE, "missing");
    command
}

/// Checks that `ordeal run` accepts these arguments on this machine.
pub fn dry_run(args: &[String]) -> anyhow::Result<()> {
    let output = command("run").arg("--dry-run").args(args).output().context("start a dry run")?;
    ensure!(output.status.success(), error_line(&String::from_utf8_lossy(&output.stderr)));
    Ok(())
}

/// Returns the most severe of these exit codes, or 0.
pub fn most_severe(codes: &[u8]) -> u8 {
    Cause::BY_RANK.into_iter().map(Cause::code).find(|code| codes.contains(code)).unwrap_or(0)
}

/// Reads the verdict of an `ordeal run --json` whose output went to `dir`.
pub fn read_result(dir: &Path) -> Option<RunResult> {
    RunResult::parse(&fs::read(dir.join(STDOUT)).ok()?).ok()
}

/// Returns the processor time of this process, or of the children that it has reaped.
pub fn cpu_time(who: UsageWho) -> Duration {
    let micros = getrusage(who).map(|usage| (usage.user_time() + usage.system_time()).num_microseconds());
    Duration::from_micros(micros.unwrap_or(0).unsigned_abs())
}

/// Reports the processor time of this process, if the command that started the run has asked for it.
pub fn write_own_cpu_time(guidance: &Guidance) {
    if let Some(path) = &guidance.cpu_time_file {
        // Without the file, the run is left out of a statistic.
        let _ = fs::write(path, cpu_time(UsageWho::RUSAGE_SELF).as_micros().to_string());
    }
}

/// Reads what [`write_own_cpu_time`] wrote in a child whose output went to `dir`.
pub fn read_own_cpu_time(dir: &Path) -> Option<Duration> {
    fs::read_to_string(dir.join(CPU_FILE)).ok()?.parse().ok().map(Duration::from_micros)
}

/// Reads the end of the stderr of a child whose output went to `dir`.
pub fn read_stderr(dir: &Path) -> String {
    String::from_utf8_lossy_owned(tail(&dir.join(STDERR), LOG_BYTES_MAX as u64).unwrap_or_default())
}

/// Extracts the error message from the stderr of an `ordeal` command.
pub fn error_line(stderr: &str) -> String {
    let line = stderr.lines().find_map(|line| line.strip_prefix("error: ")).or(stderr.lines().last());
    one_line(line.unwrap_or("no error message"))
}
