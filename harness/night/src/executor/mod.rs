//! Carries out the commands of a night's policy, and reports to it what the processes, the disk and the machine do.
//!
//! It decides nothing. One thread polls the children, and saves the record before it acts on a job's start or end.

mod hints;
mod launch;
mod preconditions;
mod reader;
mod unfinished;
mod waiting;

use std::collections::BTreeMap;
use std::fs;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::ensure;
use nix::sys::resource::UsageWho;
use nix::sys::signal::Signal;
use ordeal_base::units::millis;
use ordeal_lab::procfs::Ticks;
use ordeal_output::exit::Cause;
use ordeal_output::progress::{Screen, explain};
use ordeal_plan::Options;
use ordeal_run::memory::free_bytes;
use ordeal_search::Progress;
use signal_hook::consts::{SIGINT, SIGTERM};

use self::reader::Reader;
use super::policy::{Command, CpuTime, Event, JobResult, Machine, Night, SAMPLE_MS};
use super::record::{Record, State};
use super::report::Report;
use super::retention;
use super::store::{NightsDir, WORK, at};
use ordeal_reproduce::child::{self, Process, STDERR, cpu_time};

const TICK: Duration = Duration::from_millis(25);
const DISK_EVERY_MS: u64 = 500;

struct Executor<'a> {
    night: Night,
    store: &'a NightsDir,
    /// The settings that select the build under test.
    target: &'a Options,
    screen: Screen,
    /// The night's time when this process began, and that moment.
    resumed_ms: u64,
    start: Instant,
    children: BTreeMap<String, Child>,
    /// The processor time of this process and of its children, as far as it has been reported.
    own_cpu_time: Duration,
    children_cpu_time: Duration,
    /// The size of the store without the jobs.
    kept_bytes: u64,
}

struct Child {
    process: Process,
    since: Instant,
}

/// Runs the night of the last record, whose clock has been running since `start`. An error ends the night and
/// becomes the record's state.
pub fn run(store: &NightsDir, records: Vec<Record>, target: &Options, start: Instant) -> Vec<Record> {
    store.clear_failed_start();
    let night = Night::new(records, target.clone(), this_machine());
    let mut executor = Executor {
        resumed_ms: night.tonight().elapsed_ms,
        night,
        store,
        target,
        screen: Screen::new(),
        start,
        children: BTreeMap::new(),
        own_cpu_time: Duration::ZERO,
        children_cpu_time: cpu_time(UsageWho::RUSAGE_CHILDREN),
        kept_bytes: 0,
    };
    let aborted = |error: anyhow::Error| State::Aborted(explain(&error));
    let state = executor.drive().unwrap_or_else(aborted);
    let Executor { night, children, screen, .. } = executor;
    // Frees space for the record if the disk is full.
    drop(children);
    let mut records = night.close(state.clone());
    store.clear_work(&records);
    screen.clear();
    if state == State::Finished {
        super::contrast::revise_kept_runs(store, &records);
    }
    let tonight = records.last_mut().expect("tonight has a record");
    if let Err(error) = store.save(tonight) {
        tonight.state = aborted(error);
    }
    records
}

impl Executor<'_> {
    fn drive(&mut self) -> anyhow::Result<State> {
        let interrupted = Arc::new(AtomicBool::new(false));
        for signal in [SIGINT, SIGTERM] {
            signal_hook::flag::register(signal, Arc::clone(&interrupted))?;
        }
        // These died with the night's previous process, and may have found something before.
        for job in self.night.running() {
            self.report_end(&job, None, CpuTime::default())?;
        }
        self.store.clear_work(self.night.records());
        self.prune(0);
        Report::write_earlier_pages(self.store, self.night.records(), None)?;
        // The lag for a snapshot may differ in tonight's build.
        self.store.ledger().update(|ledger| ledger.lags.clear())?;
        self.report_memory()?;
        let mut ticks = Ticks::read();
        let mut sample_due_ms = self.now_ms() + SAMPLE_MS;
        let mut disk_due_ms = 0;
        loop {
            if interrupted.swap(false, Ordering::Relaxed) {
                self.step(Event::Interrupted)?;
            }
            self.reap()?;
            self.step(Event::Tick)?;
            if let Some(state) = self.night.final_state() {
                return Ok(state.clone());
            }
            if self.now_ms() >= sample_due_ms {
                sample_due_ms = self.now_ms() + SAMPLE_MS;
                let before = std::mem::replace(&mut ticks, Ticks::read());
                let idle = before.zip(ticks).and_then(|(before, after)| after.idle_cores_since(before));
                self.report_memory()?;
                self.step(Event::IdleCores(idle.unwrap_or(this_machine().cores)))?;
            }
            if self.now_ms() >= disk_due_ms {
                disk_due_ms = self.now_ms() + DISK_EVERY_MS;
                self.limit_disk()?;
                self.report_waiting_jobs()?;
                // A log gets one line per run instead.
                if std::io::stderr().is_terminal() {
                    self.screen.progress(|| self.night.progress());
                }
            }
            std::thread::sleep(TICK);
        }
    }

    fn step(&mut self, event: Event) -> anyhow::Result<()> {
        let has_ended = matches!(event, Event::Ended { .. });
        let commands = self.night.step(event, self.now_ms());
        if has_ended
            || commands.iter().any(|command| matches!(command, Command::Start { .. } | Command::Report))
        {
            self.store.save(self.night.records().last().expect("tonight has a record"))?;
        }
        commands.into_iter().try_for_each(|command| self.perform(command))
    }

    fn perform(&mut self, command: Command) -> anyhow::Result<()> {
        match command {
            Command::Start { job, work } => {
                self.store.check_space()?;
                let process = launch::start(*work, &self.work_dir(&job)?, self.store, self.target)?;
                self.children.insert(job, Child { process, since: Instant::now() });
            }
            Command::Terminate { job } => self.signal(&job, Signal::SIGTERM),
            Command::Kill { job } => self.signal(&job, Signal::SIGKILL),
            Command::Keep { job, dir, id, is_canary } => {
                let work_dir = self.work_dir(&job)?;
                let run = dir.as_ref().unwrap_or(&work_dir);
                let kept = self.store.failure(&id);
                if id == job {
                    fs::rename(work_dir.join(STDERR), run.join(STDERR)).map_err(at(&kept))?;
                }
                retention::adopt(run, &kept, is_canary).map_err(at(&kept))?;
            }
            Command::KeepShrunk { job, example } => {
                let kept = self.store.failure(&example);
                retention::adopt_shrunk_run(&self.work_dir(&job)?, &kept).map_err(at(&kept))?;
            }
            Command::Say(line) => self.screen.say(&line),
            Command::Report => Report::new(&self.store.dir, self.night.records(), false).write(self.store)?,
        }
        Ok(())
    }

    /// Reports the children that have ended, and removes their directories.
    fn reap(&mut self) -> anyhow::Result<()> {
        for job in self.night.running() {
            let Some(status) = self.children.get_mut(&job).and_then(|child| child.process.status()) else {
                continue;
            };
            let cpu_time = self.take_cpu_time(&self.work_dir(&job)?);
            self.report_end(&job, Some(status), cpu_time)?;
            self.children.remove(&job);
            self.prune(0);
        }
        Ok(())
    }

    /// A job has no status if it was not this process's child.
    fn report_end(&mut self, job: &str, status: Option<ExitStatus>, cpu_time: CpuTime) -> anyhow::Result<()> {
        let reader = Reader { settings: &self.night.tonight().settings, reading: self.night.reading(job) };
        let result = reader.read(&self.work_dir(job)?, status)?;
        let is_independent =
            |code| [0, Cause::NotLinearizable.code(), Cause::Interrupted.code()].contains(&code);
        if matches!(&result, JobResult::Test { outcome, .. } if !is_independent(outcome.code)) {
            // Nodes that crash because our disk is full are not a finding.
            self.store.check_space()?;
        }
        if let Some(progress) = Progress::of(&self.store.ledger().read()?) {
            self.step(Event::Covered(progress))?;
        }
        self.step(Event::Ended { job: job.to_owned(), result: result.into(), cpu_time })
    }

    fn report_memory(&mut self) -> anyhow::Result<()> {
        free_bytes().map_or(Ok(()), |bytes| self.step(Event::FreeBytes(bytes)))
    }

    /// Returns the processor time of the job that has just been reaped.
    fn take_cpu_time(&mut self, dir: &Path) -> CpuTime {
        let before = std::mem::replace(&mut self.children_cpu_time, cpu_time(UsageWho::RUSAGE_CHILDREN));
        let mut time = CpuTime { job: self.children_cpu_time.saturating_sub(before), ..CpuTime::default() };
        time.own = child::read_own_cpu_time(dir);
        if time.own.is_some() {
            let before = std::mem::replace(&mut self.own_cpu_time, cpu_time(UsageWho::RUSAGE_SELF));
            time.night = self.own_cpu_time.saturating_sub(before);
        }
        time
    }

    fn report_waiting_jobs(&mut self) -> anyhow::Result<()> {
        // A fixed number of jobs does not overlap.
        if self.night.tonight().settings.jobs_range.is_none() {
            return Ok(());
        }
        for job in self.night.running() {
            let Child { process, since } = &self.children[&job];
            let is_waiting = waiting::is_run_waiting(&process.dir, millis(since.elapsed()));
            self.step(Event::Waiting { job, is_waiting })?;
        }
        Ok(())
    }

    fn limit_disk(&mut self) -> anyhow::Result<()> {
        let sizes =
            self.children.iter().map(|(job, child)| (retention::size(&child.process.dir), job.clone()));
        let sizes = Vec::from_iter(sizes);
        // The margin is for growth until the next measurement.
        let work_bytes = sizes.iter().map(|(bytes, _)| bytes).sum::<u64>() / 4 * 5;
        let Some((bytes, job)) = sizes.into_iter().max() else { return Ok(()) };
        self.step(Event::JobBytes(bytes))?;
        let max_bytes = self.night.tonight().settings.max_disk_bytes;
        if self.kept_bytes + work_bytes > max_bytes {
            self.prune(work_bytes);
        }
        ensure!(
            self.kept_bytes < max_bytes,
            "the reports in {} alone exceed --max-disk\nhint: raise it, or delete directories under failures/",
            self.store.dir.display()
        );
        if self.kept_bytes + work_bytes > max_bytes {
            self.step(Event::Oversized { job })?;
        }
        Ok(())
    }

    /// Makes space for the runs in progress, and at least `work_bytes`.
    fn prune(&mut self, work_bytes: u64) {
        let max_bytes = self.night.tonight().settings.max_disk_bytes;
        let reserved = self.night.reserved_bytes().max(work_bytes);
        self.kept_bytes = self.store.prune(self.night.records(), max_bytes.saturating_sub(reserved));
    }

    fn signal(&mut self, job: &str, signal: Signal) {
        if let Some(child) = self.children.get_mut(job) {
            child.process.signal(signal);
        }
    }

    fn work_dir(&self, job: &str) -> std::io::Result<PathBuf> {
        std::path::absolute(self.store.dir.join(WORK).join(job))
    }

    fn now_ms(&self) -> u64 {
        self.resumed_ms + millis(self.start.elapsed())
    }
}

fn this_machine() -> Machine {
    let cores = std::thread::available_parallelism().map_or(1, usize::from) as u64;
    // Without the kernel's figures, only the night's own jobs count too.
    Machine { cores: cores as f64, has_quota: Ticks::read().is_none_or(|ticks| ticks.processors > cores) }
}
