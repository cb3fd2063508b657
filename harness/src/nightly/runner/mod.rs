//! The event loop of a night. One thread starts child processes, enforces their limits and records their
//! results.
//!
//! The record is saved whenever a child starts or ends.

mod canary;
mod confirmation;
mod failures;
mod job;
mod launch;
mod overlap;
mod results;
mod stopping;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::ensure;
use nix::sys::resource::UsageWho;
use ordeal_base::text::one_line;
use ordeal_base::units::millis;
use ordeal_output::progress::{Screen, explain};
use signal_hook::consts::{SIGINT, SIGTERM};

use self::job::{Job, Task};
use super::config::Settings;
use super::known::Known;
use super::load::Load;
use super::record::{Record, State};
use super::repeats::Repeats;
use super::report::{Report, duration};
use super::retention;
use super::scheduler::Scheduler;
use super::speed::SpeedChoice;
use super::store::Store;
use super::triage::{self, Stored};
use super::usage::FaultTimes;
use crate::run::child::cpu_time;

/// The disk space that is set aside for each job until a run has needed more.
pub(crate) const JOB_BYTES: u64 = 64 << 20;
const TICK: Duration = Duration::from_millis(25);
const DISK_EVERY_MS: u64 = 500;
const REPORT_EVERY_MS: u64 = 60_000;
/// The time by which a run is expected to exceed its `--time`, until one has passed.
const OVERHEAD_MS: u64 = 1_000;

struct Runner<'a> {
    store: &'a Store,
    /// Earlier nights, then tonight.
    records: &'a mut [Record],
    settings: Settings,
    scheduler: Scheduler,
    known: Known,
    repeats: Repeats,
    load: Load,
    speed: SpeedChoice,
    fault_times: FaultTimes,
    /// The processor time of this process and of its children, as far as it has been counted.
    own_cpu_time: Duration,
    children_cpu_time: Duration,
    screen: Screen,
    jobs: Vec<Job>,
    follow_ups: VecDeque<Task>,
    stored: VecDeque<Stored>,
    /// Consecutive set-up errors by profile.
    errors: BTreeMap<String, u32>,
    /// A moving average of the time by which runs exceed their `--time`.
    overhead_ms: Option<u64>,
    kept_bytes: u64,
    job_bytes_max: u64,
    /// Set once no more children may start.
    final_state: Option<State>,
    is_interrupted: bool,
}

/// Runs the night of the last record, whose clock has been running since `start`. An error ends the night and
/// becomes the record's state.
pub(crate) fn run(store: &Store, records: &mut [Record], start: Instant) {
    store.clear_work(records);
    let (tonight, past) = records.split_last_mut().expect("tonight has a record");
    tonight.state = State::Running;
    // A shard may resume a night that it was given by a merge.
    tonight.merged_ms = None;
    store.clear_failed_start();
    // A resumed night retries a canary that could not run, but not one that passed.
    if tonight.canary.error.is_some() {
        tonight.canary.attempts = 0;
    }
    let known = Known::new(&tonight.settings.config.known, past);
    tonight.ambiguous_known.extend(known.split());
    let mut runner = Runner {
        known,
        settings: tonight.settings.clone(),
        scheduler: Scheduler::new(past, tonight),
        stored: triage::stored(past, tonight),
        repeats: Repeats::default(),
        load: Load::new(tonight.elapsed_ms),
        speed: SpeedChoice::new(tonight.settings.chooses_speed, tonight.settings.parameters_vary),
        fault_times: FaultTimes::default(),
        own_cpu_time: Duration::ZERO,
        children_cpu_time: cpu_time(UsageWho::RUSAGE_CHILDREN),
        store,
        records,
        screen: Screen::new(),
        jobs: Vec::new(),
        follow_ups: VecDeque::new(),
        errors: BTreeMap::new(),
        overhead_ms: None,
        kept_bytes: 0,
        job_bytes_max: JOB_BYTES,
        final_state: None,
        is_interrupted: false,
    };
    let aborted = |error: anyhow::Error| State::Aborted(explain(&error));
    runner.tonight_mut().state = runner.drive(start).unwrap_or_else(aborted);
    // Frees space for the record if the disk is full.
    runner.jobs.clear();
    store.clear_work(runner.records);
    runner.screen.clear();
    if runner.tonight().state == State::Finished {
        super::contrast::revise_kept_runs(store, runner.records);
    }
    // A merge keeps the copy of a record with the most elapsed time.
    runner.tonight_mut().elapsed_ms += 1;
    if let Err(error) = store.save(runner.tonight()) {
        runner.tonight_mut().state = aborted(error);
    }
}

impl Runner<'_> {
    fn drive(&mut self, start: Instant) -> anyhow::Result<State> {
        let interrupted = Arc::new(AtomicBool::new(false));
        for signal in [SIGINT, SIGTERM] {
            signal_hook::flag::register(signal, Arc::clone(&interrupted))?;
        }
        self.queue_canary();
        self.prune(0);
        Report::write_earlier_pages(self.store, self.records, None)?;
        let resumed_ms = self.now_ms();
        let (mut disk_due_ms, mut report_due_ms) = (0, 0);
        loop {
            let now_ms = resumed_ms + millis(start.elapsed());
            self.advance_clock(now_ms);
            self.is_interrupted = interrupted.load(Ordering::Relaxed);
            if self.is_interrupted && self.final_state.is_none() {
                self.screen.say("interrupted: stopping the runs and writing the report");
                self.final_state = Some(State::Interrupted);
            } else if now_ms >= self.settings.budget_ms {
                self.final_state.get_or_insert(State::Finished);
            }
            let groups = self.tonight().groups.len();
            self.supervise()?;
            // The command of a new finding names a schedule that is written with the report.
            if self.tonight().groups.len() > groups {
                report_due_ms = now_ms;
            }
            while self.final_state.is_none() && self.has_free_job() {
                let Some(task) = self.next_task() else { break };
                self.launch(task)?;
            }
            // Runs that only wait fill the jobs, but do not exceed them.
            let running = self.working_jobs().max(self.settings.jobs.min(self.jobs.len() as u64));
            let jobs = self.load.adapt(now_ms, self.settings.jobs, running);
            self.set_jobs(jobs);
            if self.jobs.is_empty() {
                return Ok(self.final_state.take().unwrap_or(State::Finished));
            }
            if now_ms >= disk_due_ms {
                disk_due_ms = now_ms + DISK_EVERY_MS;
                self.limit_disk()?;
                self.note_waiting_jobs();
                self.show_progress();
            }
            if now_ms >= report_due_ms {
                report_due_ms = now_ms + REPORT_EVERY_MS;
                self.store.save(self.tonight())?;
                Report::new(&self.store.dir, self.records, false).write(self.store)?;
            }
            std::thread::sleep(TICK);
        }
    }

    fn advance_clock(&mut self, now_ms: u64) {
        let is_triage = !self.jobs.is_empty() && self.jobs.iter().all(|job| job.task.is_triage());
        // There may be more runs than jobs. Once the night is ending, a job without a run is not idle but gone.
        let running = self.jobs.len() as u64;
        let jobs = if self.final_state.is_some() { running } else { self.settings.jobs.max(running) };
        let tonight = self.tonight_mut();
        let step_ms = now_ms - tonight.elapsed_ms;
        tonight.job_ms += step_ms * jobs;
        tonight.usage.testing_ms += if is_triage { 0 } else { step_ms };
        tonight.elapsed_ms = now_ms;
    }

    /// Changes the number of jobs, unless the user chose it or the results directory has no space for another.
    fn set_jobs(&mut self, wanted: u64) {
        let Settings { jobs, jobs_range: Some((fewest, _)), .. } = self.settings else { return };
        let next = wanted.min(self.jobs_max()).max(fewest);
        if next != jobs && self.final_state.is_none() {
            let reason = if next > jobs { "the machine has room" } else { "the machine is busy" };
            self.say(&format!("jobs {next}, because {reason}"));
            self.settings.jobs = next;
            self.tonight_mut().settings.jobs = next;
        }
    }

    /// Returns the most runs that the night may have at a time.
    fn jobs_max(&self) -> u64 {
        let Settings { jobs, jobs_range, max_disk_bytes, .. } = self.settings;
        let fitting = (max_disk_bytes / 2 / self.job_bytes_max).max(jobs);
        jobs_range.map_or(jobs, |(_, most)| most.min(fitting))
    }

    /// Stops the children that are out of time, and records those that have ended.
    fn supervise(&mut self) -> anyhow::Result<()> {
        for index in (0..self.jobs.len()).rev() {
            self.enforce_limits(index);
            if let Some(status) = self.jobs[index].process.status() {
                let job = self.jobs.remove(index);
                self.count_cpu_time(&job);
                self.finish(&job, status)?;
                drop(job);
                self.store.save(self.tonight())?;
                self.prune(0);
            }
        }
        Ok(())
    }

    fn limit_disk(&mut self) -> anyhow::Result<()> {
        let sizes = Vec::from_iter(self.jobs.iter().map(|job| retention::size(&job.process.dir)));
        self.job_bytes_max = sizes.iter().copied().fold(self.job_bytes_max, u64::max);
        // The margin is for growth until the next measurement.
        let (work_bytes, max_bytes) = (sizes.iter().sum::<u64>() / 4 * 5, self.settings.max_disk_bytes);
        if self.kept_bytes + work_bytes > max_bytes {
            self.prune(work_bytes);
        }
        ensure!(
            self.kept_bytes < max_bytes,
            "the reports in {} alone exceed --max-disk\nhint: raise it, or delete directories under failures/",
            self.store.dir.display()
        );
        if self.kept_bytes + work_bytes > max_bytes
            && let Some((job, _)) = self.jobs.iter_mut().zip(sizes).max_by_key(|(_, size)| *size)
        {
            job.kill("the run was killed because it did not fit in --max-disk".to_owned());
        }
        Ok(())
    }

    /// Makes space for the runs in progress, and at least `work_bytes`.
    fn prune(&mut self, work_bytes: u64) {
        let max_bytes = self.settings.max_disk_bytes;
        let reserved = (self.job_bytes_max * self.settings.jobs).min(max_bytes / 2).max(work_bytes);
        self.kept_bytes = self.store.prune(self.records, max_bytes.saturating_sub(reserved));
    }

    /// Updates the spinner. A log gets one line per run instead.
    fn show_progress(&self) {
        if std::io::IsTerminal::is_terminal(&std::io::stderr()) {
            let (counts, left) = (self.tonight().counts(), duration(self.left_ms()));
            let running = Vec::from_iter(self.jobs.iter().map(|job| job.task.label())).join(", ");
            self.screen.progress(|| format!("{left} left; {counts}; running {running}"));
        }
    }

    fn log(&self, task: &Task, text: &str) {
        self.say(&format!("{}: {text}", task.label()));
    }

    fn say(&self, text: &str) {
        let (now, budget) = (duration(self.now_ms()), duration(self.settings.budget_ms));
        self.screen.say(&one_line(&format!("[{now} of {budget}] {text}")));
    }

    fn tonight(&self) -> &Record {
        self.records.last().expect("tonight has a record")
    }

    fn tonight_mut(&mut self) -> &mut Record {
        self.records.last_mut().expect("tonight has a record")
    }

    fn now_ms(&self) -> u64 {
        self.tonight().elapsed_ms
    }

    /// The longest `--time` with which a run still ends within the budget.
    fn left_ms(&self) -> u64 {
        self.settings.budget_ms.saturating_sub(self.now_ms() + self.overhead_ms.unwrap_or(OVERHEAD_MS))
    }
}
