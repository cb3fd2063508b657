//! Runs of the reference server, each in a directory of its own, and many at once.

use std::fs::{self, File};
use std::ops::Range;
use std::path::PathBuf;
use std::process::Child;
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use reference::Truth;
use tempfile::TempDir;
use test_support::{Need, require};

use crate::ordeal;

/// A run mostly waits, above all for a node that will not recover.
const RUNS_PER_CORE: usize = 7;
/// On a busy machine, Ordeal may wait for a recovery for minutes. Only a run that hangs gets this far.
const TIME_LIMIT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// An `ordeal run`, which is interrupted when this is dropped.
pub(super) struct Run {
    process: Child,
    dir: TempDir,
}

impl Run {
    pub(super) fn start(flags: &[String], schedule: Option<&str>) -> Run {
        let dir = TempDir::with_prefix("reference-").expect("a directory");
        reference::install(dir.path());
        let mut command = ordeal(["run", "--system=system.toml"]);
        command.args(flags).current_dir(&dir).env("TMPDIR", dir.path());
        if let Some(schedule) = schedule {
            fs::write(dir.path().join("schedule"), schedule).expect("the schedule");
            command.arg("--schedule=schedule");
        }
        let output = File::create(dir.path().join("output")).expect("a file for the output");
        command.stdout(output.try_clone().expect("a second descriptor")).stderr(output);
        Run { process: command.spawn().expect("the binary starts"), dir }
    }

    /// Returns the exit code, or `None` if the run hangs or dies of a signal.
    pub(super) fn wait(&mut self) -> Option<i32> {
        self.wait_for(|_| false);
        self.process.try_wait().expect("the status").and_then(|status| status.code())
    }

    /// Waits until the condition holds, the run ends or the time limit is reached.
    pub(super) fn wait_for(&mut self, condition: impl Fn(&Run) -> bool) {
        let start = Instant::now();
        while self.is_running() && !condition(self) && start.elapsed() < TIME_LIMIT {
            thread::park_timeout(POLL_INTERVAL);
        }
    }

    /// Interrupts the run, which then stops its nodes and unmounts their disks.
    pub(super) fn stop(&mut self) {
        if self.is_running() {
            let pid = Pid::from_raw(self.process.id().cast_signed());
            kill(pid, Signal::SIGTERM).expect("a signal to a child");
            self.wait_for(|_| false);
        }
        // It has normally exited by now.
        let _killed = self.process.kill();
        let _reaped = self.process.wait();
    }

    pub(super) fn truth(&self) -> Truth {
        Truth::of_run(&self.results())
    }

    pub(super) fn results(&self) -> PathBuf {
        let runs = fs::read_dir(self.dir.path().join("ordeal-runs")).into_iter().flatten().flatten();
        let mut dirs = runs.map(|entry| entry.path()).filter(|path| path.join("nodes").is_dir());
        dirs.next().unwrap_or_else(|| self.dir.path().join("ordeal-runs/latest"))
    }

    /// Keeps the directory, with Ordeal's output in the file `output`, and returns its path.
    pub(super) fn keep(&mut self) -> PathBuf {
        self.dir.disable_cleanup(true);
        self.dir.path().to_owned()
    }

    fn is_running(&mut self) -> bool {
        self.process.try_wait().expect("the status").is_none()
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Skips the test unless the machine has all faults that the server's runs use.
pub(super) fn is_supported() -> bool {
    require(&[Need::PacketFaults, Need::SimulatedDisks])
}

/// Returns the seeds that `ORDEAL_REFERENCE_SEEDS` names, or else `default`.
pub(super) fn seeds(default: Range<u64>) -> std::vec::IntoIter<u64> {
    let seeds = std::env::var("ORDEAL_REFERENCE_SEEDS").map_or(default, |text| {
        let (first, end) = text.split_once("..").expect("a range like 0..300");
        first.parse().unwrap()..end.parse().unwrap()
    });
    assert!(!seeds.is_empty());
    Vec::from_iter(seeds).into_iter()
}

/// Calls `job` with each input, several at once, and returns the results in any order.
pub(super) fn concurrently<T, R: Send>(
    inputs: impl ExactSizeIterator<Item = T> + Send,
    job: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    let jobs = match std::env::var("ORDEAL_REFERENCE_JOBS") {
        Ok(text) => text.parse().expect("a number of runs"),
        Err(_) => RUNS_PER_CORE * thread::available_parallelism().map_or(1, usize::from),
    };
    let jobs = inputs.len().min(jobs);
    // Two of these runs need no more processor time than one of another test.
    test_support::cluster_slots(jobs.div_ceil(2));
    let inputs = Mutex::new(inputs);
    let results = Mutex::new(Vec::new());
    let next_input = || inputs.lock().unwrap().next();
    thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                while let Some(input) = next_input() {
                    let result = job(input);
                    results.lock().unwrap().push(result);
                }
            });
        }
    });
    results.into_inner().unwrap()
}
