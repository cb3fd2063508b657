//! The event loop of a night. One thread starts child processes, enforces their limits and records their
//! results.
//!
//! A free job takes the first of: a follow-up (the canary, a retry, a replay), a stored failure, a group to
//! shrink, a new run. The record is saved whenever a child starts or ends.

use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::process::ExitStatus;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::ensure;
use nix::sys::resource::UsageWho;
use nix::sys::signal::Signal;
use ordeal_harness_core::internal::millis;
use signal_hook::consts::{SIGINT, SIGTERM};

use super::child_run::ChildRun;
use super::config::{Settings, Time, flag_name, has_own_speed};
use super::load::Load;
use super::record::{Example, Recipe, Record, State, group_id, is_bug, is_inconclusive};
use super::report::{Report, duration};
use super::retention;
use super::scheduler::{Draw, Scheduler};
use super::speed::SpeedChoice;
use super::store::{MEMORY, Store, WORK, at};
use super::triage::{self, RATE_REPLAYS, Stored};
use super::usage::FaultTimes;
use crate::exit::Cause;
use crate::plan::TIME_MS_MIN;
use crate::run::child::{self, Process, SKIP_REPLAY_VARIABLE, STDERR, cpu_time};
use crate::run::progress::{Screen, explain};
use ordeal_harness_core::internal::one_line;

/// The disk space that is set aside for each job until a run has needed more.
pub(crate) const JOB_BYTES: u64 = 64 << 20;
/// The profile under which replays of earlier failures are counted.
const STORED: &str = "stored failures";
const TICK: Duration = Duration::from_millis(25);
const DISK_EVERY_MS: u64 = 500;
const REPORT_EVERY_MS: u64 = 60_000;
/// From SIGTERM to SIGKILL. A terminated run still checks its history.
const GRACE_MS: u64 = 8_000;
/// Covers the limits that a run has for starting, recovering, final reads and checking.
const HANG_MARGIN_MS: u64 = 300_000;
/// A run may wait for a slow system's start, and for its recovery after the last episode and at the end.
const HANG_START_TIMEOUTS: u64 = 10;
/// The time by which a run is expected to exceed its `--time`, until one has passed.
const OVERHEAD_MS: u64 = 1_000;
/// A run with one of these flags decides itself how long it restarts crash states.
const OWN_AUDIT: [&str; 3] = ["--audit-time", "--schedule", "--scenario"];
const CANARY_ATTEMPTS: u32 = 3;
/// A profile is given up after this many set-up errors in a row.
const ERRORS_MAX: u32 = 6;

#[derive(Clone)]
struct Task {
    purpose: Purpose,
    recipe: Recipe,
    /// The expected duration.
    time_ms: u64,
}

#[derive(Clone)]
enum Purpose {
    Canary,
    /// A run of a profile. A retry has the signatures of the first attempt.
    Explore {
        profile: String,
        /// The speed above 1 that the night chose for it. The recipe does not have it.
        speed: Option<u32>,
        retry_of: Option<Vec<String>>,
    },
    Stored {
        signature: String,
        code: u8,
    },
    /// The two steps of triage, which ends at `until_ms`.
    Shrink {
        signature: String,
        example: String,
        until_ms: u64,
    },
    Replay {
        signature: String,
        until_ms: u64,
    },
}

struct Job {
    id: String,
    task: Task,
    process: Process,
    started_ms: u64,
    /// When it was asked to stop.
    terminated_ms: Option<u64>,
    /// The limit for which it was killed.
    killed: Option<String>,
}

struct Runner<'a> {
    store: &'a Store,
    /// Earlier nights, then tonight.
    records: &'a mut [Record],
    settings: Settings,
    scheduler: Scheduler,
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
    let mut runner = Runner {
        settings: tonight.settings.clone(),
        scheduler: Scheduler::new(past, tonight),
        stored: triage::stored(past, tonight),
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
    };
    let aborted = |error: anyhow::Error| State::Aborted(explain(&error));
    runner.tonight_mut().state = runner.drive(start).unwrap_or_else(aborted);
    // Frees space for the record if the disk is full.
    runner.jobs.clear();
    store.clear_work(runner.records);
    runner.screen.clear();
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
        let resumed_ms = self.now_ms();
        let (mut disk_due_ms, mut report_due_ms) = (0, 0);
        loop {
            let now_ms = resumed_ms + millis(start.elapsed());
            self.advance_clock(now_ms);
            if interrupted.load(Ordering::Relaxed) && self.final_state.is_none() {
                self.screen.say("interrupted: stopping the runs and writing the report");
                self.final_state = Some(State::Interrupted);
            } else if now_ms >= self.settings.budget_ms {
                self.final_state.get_or_insert(State::Finished);
            }
            self.supervise()?;
            while self.final_state.is_none() && (self.jobs.len() as u64) < self.settings.jobs {
                let Some(task) = self.next_task() else { break };
                self.launch(task)?;
            }
            let jobs = self.load.adapt(now_ms, self.settings.jobs, self.jobs.len() as u64);
            self.set_jobs(jobs);
            if self.jobs.is_empty() {
                return Ok(self.final_state.take().unwrap_or(State::Finished));
            }
            if now_ms >= disk_due_ms {
                disk_due_ms = now_ms + DISK_EVERY_MS;
                self.limit_disk()?;
                self.show_progress();
            }
            if now_ms >= report_due_ms {
                report_due_ms = now_ms + REPORT_EVERY_MS;
                self.store.save(self.tonight())?;
                Report::new(self.store, self.records, false).write(self.store)?;
            }
            std::thread::sleep(TICK);
        }
    }

    fn advance_clock(&mut self, now_ms: u64) {
        let is_triage = !self.jobs.is_empty() && self.jobs.iter().all(|job| job.task.is_triage());
        // After a reduction, the runs in progress still end in their own time.
        let jobs = self.settings.jobs.max(self.jobs.len() as u64);
        let tonight = self.tonight_mut();
        let step_ms = now_ms - tonight.elapsed_ms;
        tonight.job_ms += step_ms * jobs;
        tonight.usage.testing_ms += if is_triage { 0 } else { step_ms };
        tonight.elapsed_ms = now_ms;
    }

    /// Changes the number of jobs, unless the user chose it or the results directory has no space for another.
    fn set_jobs(&mut self, wanted: u64) {
        let Settings { jobs, jobs_range: Some((fewest, most)), max_disk_bytes, .. } = self.settings else {
            return;
        };
        let fitting = (max_disk_bytes / 2 / self.job_bytes_max).max(jobs);
        let next = wanted.min(fitting).min(most).max(fewest);
        if next != jobs && self.final_state.is_none() {
            let reason = if next > jobs { "the machine has room" } else { "the machine is busy" };
            self.say(&format!("jobs {next}, because {reason}"));
            self.settings.jobs = next;
            self.tonight_mut().settings.jobs = next;
        }
    }

    /// Stops the children that are out of time, and records those that have ended.
    fn supervise(&mut self) -> anyhow::Result<()> {
        let now_ms = self.now_ms();
        for index in (0..self.jobs.len()).rev() {
            let job = &mut self.jobs[index];
            let age_ms = now_ms - job.started_ms;
            let is_shrink = matches!(job.task.purpose, Purpose::Shrink { .. });
            let margin_ms = HANG_MARGIN_MS + HANG_START_TIMEOUTS * self.settings.start_timeout_ms;
            let timeout = self.settings.config.timeout.unwrap_or(Time(2 * job.task.time_ms + margin_ms));
            if self.final_state.is_some() && job.terminated_ms.is_none() {
                job.terminated_ms = Some(now_ms);
                job.process.signal(Signal::SIGTERM);
            }
            if let Some(status) = job.process.status() {
                let job = self.jobs.remove(index);
                self.count_cpu_time(&job);
                self.finish(&job, status)?;
                drop(job);
                self.store.save(self.tonight())?;
                self.prune(0);
            } else if job.terminated_ms.is_some_and(|since_ms| now_ms >= since_ms + GRACE_MS)
                || (is_shrink && age_ms >= job.task.time_ms)
            {
                // `shrink` always has its best schedule on disk.
                job.process.signal(Signal::SIGKILL);
            } else if !is_shrink && age_ms >= timeout.0 {
                job.kill(format!("the run hung and was killed after {timeout}"));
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

/// Choosing and starting work.
impl Runner<'_> {
    fn next_task(&mut self) -> Option<Task> {
        let urgent =
            self.follow_ups.pop_front().or_else(|| self.next_stored()).or_else(|| self.next_triage());
        urgent.or_else(|| {
            let running_ms = |profile: &str| {
                self.jobs.iter().filter(|job| job.task.label() == profile).map(|job| job.task.time_ms).sum()
            };
            let left_ms = self.left_ms();
            let Draw { profile, mut recipe, time_ms } =
                self.scheduler.draw(self.records.last()?, left_ms, running_ms)?;
            let Record { usage, job_ms, triage_ms, .. } = self.tonight();
            let has_own_audit = recipe.args.iter().any(|arg| OWN_AUDIT.contains(&flag_name(arg)));
            if usage.has_overspent_on_audits(job_ms.saturating_sub(*triage_ms)) && !has_own_audit {
                recipe.args.push("--audit-time=0s".to_owned());
            }
            let speed =
                Some(self.speed.factor()).filter(|speed| *speed > 1 && gains_from_speed(&recipe.args));
            Some(Task { purpose: Purpose::Explore { profile, speed, retry_of: None }, recipe, time_ms })
        })
    }

    fn queue_canary(&mut self) {
        let (mut args, canary) = (self.settings.config.canary().to_vec(), &self.tonight().canary);
        if args.is_empty() || canary.caught {
            return;
        }
        if canary.attempts < CANARY_ATTEMPTS {
            let time_ms = (self.settings.run_ms << canary.attempts).min(self.left_ms() / 3).max(TIME_MS_MIN);
            if args.iter().all(|arg| flag_name(arg) != "--time") {
                args.push(format!("--time={}", Time(time_ms)));
            }
            let recipe = Recipe { args: self.settings.config.with_speed(args), schedule: None };
            self.follow_ups.push_front(Task { purpose: Purpose::Canary, recipe, time_ms });
        } else if self.settings.fail_fast {
            self.final_state.get_or_insert(State::Finished);
        }
    }

    /// Stored failures get up to a quarter of the budget.
    fn next_stored(&mut self) -> Option<Task> {
        let spent_ms = self.tonight().profiles.get(STORED).map_or(0, |stats| stats.counts.time_ms);
        while spent_ms < self.settings.budget_ms * self.settings.jobs / 4 {
            let Stored { signature, code, recipe, time_ms } = self.stored.pop_front()?;
            if self.tonight().replays.get(&signature).is_none_or(|rate| rate.failed == 0) {
                let time_ms = time_ms.max(recipe.time_ms());
                return Some(Task { purpose: Purpose::Stored { signature, code }, recipe, time_ms });
            }
        }
        None
    }

    fn next_triage(&mut self) -> Option<Task> {
        let (tonight, past) = self.records.split_last()?;
        let active = BTreeMap::from_iter(self.jobs.iter().filter_map(|job| match &job.task.purpose {
            Purpose::Shrink { signature, until_ms, .. } | Purpose::Replay { signature, until_ms } => {
                Some((signature, until_ms.saturating_sub(job.started_ms)))
            }
            _ => None,
        }));
        let allowed_ms = triage::allowance_ms(tonight, active.values().sum()).min(self.left_ms());
        let (signature, group) = triage::pending(past, tonight).into_iter().find(|(signature, group)| {
            !active.contains_key(signature) && group.examples[0].time_ms < allowed_ms
        })?;
        let (signature, until_ms) = (signature.clone(), self.now_ms() + allowed_ms);
        let Example { id, recipe, time_ms, .. } = group.examples[0].clone();
        // `shrink` needs several replays before it finds anything.
        if recipe.schedule.is_some() && allowed_ms >= 8 * time_ms {
            let time_ms = allowed_ms - (allowed_ms / 5).min(RATE_REPLAYS * time_ms);
            return Some(Task {
                purpose: Purpose::Shrink { signature, example: id, until_ms },
                recipe,
                time_ms,
            });
        }
        self.tonight_mut().groups.get_mut(&signature)?.set_shrunk(recipe, None);
        self.next_replay(&signature, until_ms)
    }

    fn next_replay(&self, signature: &str, until_ms: u64) -> Option<Task> {
        let group = self.tonight().groups.get(signature)?;
        let triage = group.triage.as_ref()?;
        (triage.rate.runs < RATE_REPLAYS && self.now_ms() < until_ms).then(|| Task {
            purpose: Purpose::Replay { signature: signature.to_owned(), until_ms },
            recipe: triage.recipe.clone(),
            time_ms: group.examples[0].time_ms.max(triage.recipe.time_ms()),
        })
    }

    fn launch(&mut self, task: Task) -> anyhow::Result<()> {
        self.store.check_space()?;
        self.tonight_mut().launched += 1;
        self.store.save(self.tonight())?;
        let id = format!("{}-{}", self.tonight().id, self.tonight().launched);
        let dir = std::path::absolute(self.store.dir.join(WORK).join(&id))?;
        fs::create_dir(&dir).map_err(at(&dir))?;
        let mut command;
        if let Purpose::Shrink { signature, example, .. } = &task.purpose {
            self.log(&task, &format!("for up to {}", duration(task.time_ms)));
            // A quicker failure may replace the example meanwhile, so `shrink` works on a copy.
            retention::copy(&self.store.failure(example), &dir, |path| !retention::is_bulky(path))
                .map_err(at(&dir))?;
            command = child::command("shrink");
            command.arg(&dir).arg("--jobs=1").arg(format!("--budget={}", Time(task.time_ms)));
            command.args(task.recipe.args.iter().filter(|arg| arg.starts_with("--net=")));
            // By itself, `shrink` looks for the run's most serious problem, and takes any crash for the same one.
            let group = &self.tonight().groups[signature];
            if group.code == Cause::Cluster.code() || group.examples[0].is_secondary {
                command.arg(format!("--signature={signature}"));
            }
        } else {
            command = child::command("run");
            command.arg("--json").args(&self.settings.target).args(&task.recipe_as_run().args);
            if matches!(task.purpose, Purpose::Explore { .. } | Purpose::Stored { .. }) {
                command.env(SKIP_REPLAY_VARIABLE, self.tonight().replayed_at_speed_1().join("\n"));
            }
            if let Some(schedule) = &task.recipe.schedule {
                let path = dir.join("schedule");
                fs::write(&path, schedule).map_err(at(&path))?;
                command.arg("--schedule").arg(path);
            } else if matches!(task.purpose, Purpose::Explore { .. })
                && !task
                    .recipe
                    .args
                    .iter()
                    .any(|arg| arg.starts_with("--scenario") || arg.starts_with("--memory"))
            {
                command.arg("--memory").arg(std::path::absolute(self.store.dir.join(MEMORY))?);
            }
        }
        let process = Process::spawn(command, &dir, &dir)?;
        self.jobs.push(Job {
            id,
            task,
            process,
            started_ms: self.now_ms(),
            terminated_ms: None,
            killed: None,
        });
        Ok(())
    }
}

/// Recording results.
impl Runner<'_> {
    /// Counts the processor time of the job that has just been reaped.
    fn count_cpu_time(&mut self, job: &Job) {
        let before = std::mem::replace(&mut self.children_cpu_time, cpu_time(UsageWho::RUSAGE_CHILDREN));
        let used = self.children_cpu_time.saturating_sub(before);
        self.load.note_job(used, Duration::from_millis(self.now_ms() - job.started_ms));
        if let Some(own) = child::read_own_cpu_time(&job.process.dir).filter(|_| !job.task.is_triage()) {
            let before = std::mem::replace(&mut self.own_cpu_time, cpu_time(UsageWho::RUSAGE_SELF));
            let night = self.own_cpu_time.saturating_sub(before);
            self.tonight_mut().usage.add_cpu_time(used + night, own + night);
        }
    }

    fn count_real_time(&mut self, job: &Job, outcome: &ChildRun) {
        let settled_ms = self.jobs.iter().map(|job| job.started_ms).min().unwrap_or(self.now_ms());
        let usage = &mut self.records.last_mut().expect("tonight has a record").usage;
        self.fault_times.add(outcome.faults_ms(job.started_ms), settled_ms, usage);
        usage.audit_ms += outcome.audit_ms();
    }

    /// Adapts the speed and the jobs to a run of a profile or of the canary.
    fn adapt_to(&mut self, job: &Job, outcome: &ChildRun) {
        if outcome.looks_starved() {
            let jobs = self.load.back_off(self.now_ms(), self.settings.jobs);
            self.set_jobs(jobs);
        }
        let before = self.speed.factor();
        let reason = match job.task.chosen_speed() {
            // At speed 1, a missed deadline is a finding. A faster night could hide the next one too.
            Some(_) if outcome.has_unconfirmed_deadline() => {
                self.speed.give_up();
                "a missed deadline is certain only in real time"
            }
            Some(_) if outcome.has_not_started() => {
                self.speed.give_up();
                "a faster run did not start"
            }
            Some(speed) if outcome.looks_starved() => {
                self.speed.back_off(speed);
                "the machine did not keep up"
            }
            None if outcome.looks_starved() => return,
            _ => {
                self.speed.note_run(outcome.speed_factor(), outcome.failover_ms());
                "failovers are slow"
            }
        };
        if self.speed.factor() != before {
            self.say(&format!("speed {}, because {reason}", self.speed.factor()));
        }
    }

    fn finish(&mut self, job: &Job, status: ExitStatus) -> anyhow::Result<()> {
        if let Purpose::Shrink { signature, until_ms, .. } = &job.task.purpose {
            self.finish_shrink(job, signature, *until_ms);
            return Ok(());
        }
        let (dir, time_ms) = (&job.process.dir, self.now_ms() - job.started_ms);
        let mut outcome = ChildRun::read(dir, status);
        if let Some(reason) = job.killed.as_ref().filter(|_| outcome.result.is_none()) {
            outcome = ChildRun::error(dir, Cause::SetUp, reason);
        }
        match job.task.purpose {
            Purpose::Replay { .. } => self.tonight_mut().triage_ms += time_ms,
            _ => self.tonight_mut().load_ms += outcome.load_ms(),
        }
        if matches!(job.task.purpose, Purpose::Explore { .. } | Purpose::Stored { .. }) {
            self.count_real_time(job, &outcome);
        }
        let is_cut_off = job.terminated_ms.is_some() && job.killed.is_none() && outcome.result.is_none();
        if is_cut_off || outcome.code == Cause::Interrupted.code() {
            return Ok(());
        }
        if ![0, Cause::NotLinearizable.code()].contains(&outcome.code) {
            // Nodes that crash because our disk is full are not a finding.
            self.store.check_space()?;
        }
        let is_refused =
            [Cause::Usage, Cause::BadInput].iter().any(|cause| status.code() == Some(cause.code().into()));
        match &job.task.purpose {
            Purpose::Canary => {
                self.adapt_to(job, &outcome);
                self.finish_canary(job, &outcome)?;
            }
            Purpose::Explore { profile, speed, retry_of } => {
                let profiles = &self.settings.config.profiles;
                let optional = profiles.iter().find(|other| other.name == *profile && other.optional);
                // Only a start shows whether the programs can run at another speed.
                let has_not_started = outcome.has_not_started();
                if let Some(speed) = speed.filter(|_| has_not_started && job.killed.is_none()) {
                    self.log(&job.task, &format!("did not start at speed {speed}: {}", outcome.message()));
                    // An optional profile may be refused at any speed.
                    if !is_refused || optional.is_none() {
                        self.adapt_to(job, &outcome);
                    }
                    let purpose = Purpose::Explore { profile: profile.clone(), speed: None, retry_of: None };
                    self.follow_ups.push_back(Task { purpose, ..job.task.clone() });
                } else if optional.is_some_and(|it| is_refused || (has_not_started && it.has_flag("--speed")))
                {
                    self.skip(job, profile, outcome.message());
                } else if let Some(reason) = outcome.stall_obstacle().filter(|_| optional.is_some()) {
                    // Each further run with stalls would be weak too.
                    match self.scheduler.give_up_stalls(profile) {
                        true => self.log(&job.task, &format!("not counted: {reason}")),
                        false => self.skip(job, profile, reason),
                    }
                } else if let Some(speed) = speed.filter(|_| outcome.code == 0 && outcome.looks_starved()) {
                    // The night's own choice must not make the profile weak, which gets another run instead.
                    self.log(&job.task, &format!("not counted, because it was weak at speed {speed}"));
                    self.adapt_to(job, &outcome);
                } else {
                    self.tonight_mut().chosen_speed = self.tonight().chosen_speed.max(*speed);
                    self.adapt_to(job, &outcome);
                    self.finish_run(job, profile, retry_of.as_deref(), &outcome)?;
                }
            }
            // A schedule that this machine or version cannot run would otherwise fail every later night.
            Purpose::Stored { .. } if is_refused => {
                self.log(&job.task, &format!("not replayed: {}", outcome.message()));
            }
            Purpose::Stored { signature, code } => {
                if !is_inconclusive(outcome.code) {
                    let replays = self.tonight_mut().replays.entry(signature.clone()).or_default();
                    replays.note(outcome.reproduces(signature, *code));
                }
                self.finish_run(job, STORED, None, &outcome)?;
            }
            Purpose::Replay { signature, until_ms } => {
                self.finish_replay(job, signature, *until_ms, &outcome);
            }
            Purpose::Shrink { .. } => unreachable!("handled above"),
        }
        Ok(())
    }

    fn finish_canary(&mut self, job: &Job, outcome: &ChildRun) -> anyhow::Result<()> {
        let caught = outcome.code == Cause::NotLinearizable.code();
        let error = (!caught && outcome.code != 0).then(|| outcome.message());
        let text = if caught { "caught, as expected" } else { "passed, but must fail" };
        self.log(&job.task, error.as_deref().unwrap_or(text));
        let run = self.keep_run(job, &job.task.label(), outcome)?;
        let canary = &mut self.tonight_mut().canary;
        canary.runs.push(run);
        (canary.attempts, canary.caught, canary.error) = (canary.attempts + 1, caught, error);
        self.queue_canary();
        Ok(())
    }

    fn finish_shrink(&mut self, job: &Job, signature: &str, until_ms: u64) {
        self.tonight_mut().triage_ms += self.now_ms() - job.started_ms;
        let text = fs::read_to_string(job.process.dir.join("shrunk")).ok();
        let shrunk = text.map(|text| job.task.recipe.with_schedule(&text, &self.settings.target));
        match shrunk.as_ref().and_then(Recipe::faults).zip(job.task.recipe.faults()) {
            Some((after, before)) => self.log(&job.task, &format!("{after} of {before} faults left")),
            // A resumed night starts again.
            None if job.terminated_ms.is_some() => return,
            None => self.log(&job.task, "found no shorter schedule"),
        }
        if let Some(group) = self.tonight_mut().groups.get_mut(signature) {
            group.set_shrunk(job.task.recipe.clone(), shrunk);
        }
        self.follow_ups.extend(self.next_replay(signature, until_ms));
    }

    fn finish_replay(&mut self, job: &Job, signature: &str, until_ms: u64, outcome: &ChildRun) {
        self.log(&job.task, outcome.problems.first().map_or("passed", |problem| &problem.signature));
        if let Some(group) = self.tonight_mut().groups.get_mut(signature)
            && !is_inconclusive(outcome.code)
        {
            group.record_replay(outcome.reproduces(signature, group.code));
        }
        if outcome.load_ms() > 0 {
            self.follow_ups.extend(self.next_replay(signature, until_ms));
        }
    }

    fn finish_run(
        &mut self,
        job: &Job,
        profile: &str,
        retry_of: Option<&[String]>,
        outcome: &ChildRun,
    ) -> anyhow::Result<()> {
        let time_ms = self.now_ms() - job.started_ms;
        let stats = outcome.stats(time_ms);
        self.tonight_mut().profiles.entry(profile.to_owned()).or_default().add(&stats);
        let errors = self.errors.entry(profile.to_owned()).or_default();
        *errors = if outcome.code == Cause::SetUp.code() { *errors + 1 } else { 0 };
        if *errors == ERRORS_MAX && profile != STORED {
            self.skip(job, profile, format!("{ERRORS_MAX} set-up errors in a row"));
        }
        if outcome.was_too_fast() {
            self.scheduler.slow_down(profile);
        }
        if outcome.code == 0 {
            let overhead_ms = time_ms.saturating_sub(job.task.time_ms);
            self.overhead_ms = Some(self.overhead_ms.map_or(overhead_ms, |ms| ms.midpoint(overhead_ms)));
            if let Some(fixed_ms) = outcome.fixed_ms() {
                let space_bytes = self.settings.max_disk_bytes / 2 / self.settings.jobs;
                let fitting_ms = self.settings.run_ms.saturating_mul(space_bytes / self.job_bytes_max);
                self.scheduler.note_costs(fixed_ms, fitting_ms);
            }
            self.scheduler.note_episodes(profile, &outcome.episodes_ms());
            let (operations, faults) = (stats.counts.operations, stats.counts.faults);
            let weak = if stats.weak_runs > 0 { " but weak" } else { "" };
            self.log(&job.task, &format!("passed{weak}, {operations} operations, {faults} faults"));
        }
        let unaccepted = self.record_problems(job, profile, outcome)?;
        // A busy machine can cause a set-up error, an unknown verdict or a missed limit, but none of these.
        let has_bug = unaccepted.values().any(|&code| is_bug(code) || code == Cause::OwnBug.code());
        let is_doubtful = job.task.chosen_speed().is_some() && outcome.has_unconfirmed_deadline();
        let is_final = job.killed.is_some() || (has_bug && !is_doubtful);
        if unaccepted.is_empty() {
            for signature in retry_of.filter(|_| !is_inconclusive(outcome.code)).unwrap_or_default() {
                self.tonight_mut().groups.entry(signature.clone()).and_modify(|group| group.transient += 1);
            }
        } else if !is_final && retry_of.is_none() {
            let retry_of = Some(unaccepted.into_keys().collect());
            // A retry decides whether the night fails, so it does not get a speed that the night chose.
            let purpose = Purpose::Explore { profile: profile.to_owned(), speed: None, retry_of };
            self.follow_ups.push_back(Task { purpose, ..job.task.clone() });
        } else if self.settings.fail_fast {
            self.final_state.get_or_insert(State::Finished);
        }
        Ok(())
    }

    /// Adds each problem of a run to its group. Returns the signatures and exit codes of those that are not accepted.
    fn record_problems(
        &mut self,
        job: &Job,
        profile: &str,
        outcome: &ChildRun,
    ) -> anyhow::Result<BTreeMap<String, u8>> {
        let mut unaccepted = BTreeMap::new();
        if outcome.problems.is_empty() {
            return Ok(unaccepted);
        }
        let run = self.keep_run(job, profile, outcome)?;
        for (at, problem) in outcome.problems.iter().enumerate() {
            let named = outcome.named_problems.get(at).filter(|named| named.message != problem.message);
            let named_message = named.map(super::record::message);
            let example = Example { is_secondary: at > 0, named_message, ..run.clone() };
            let signature = self.tonight_mut().add_problem(problem, example);
            // The replays looked for the most serious problem.
            if let Some(replay) = outcome.at_speed_1().filter(|_| at == 0) {
                self.tonight_mut().groups.entry(signature.clone()).and_modify(|it| it.note_speed_1(replay));
            }
            self.log(&job.task, &format!("{signature} (group {})", group_id(&signature)));
            if self.tonight().accepts(&signature).is_none() {
                unaccepted.insert(signature, problem.cause.code());
            }
        }
        Ok(unaccepted)
    }

    /// Moves the files of a run into the store.
    fn keep_run(&self, job: &Job, profile: &str, outcome: &ChildRun) -> anyhow::Result<Example> {
        // The executed schedule of a set-up error may lack the fault that failed.
        let summary = outcome.result.as_ref().map(|result| &result.summary);
        let summary = summary.filter(|summary| summary.scenario.is_none() && !is_inconclusive(summary.exit));
        let recipe = match summary.and_then(|summary| fs::read_to_string(summary.run_dir().schedule()).ok()) {
            Some(schedule) => job.task.recipe.with_schedule(&schedule, &self.settings.target),
            None => job.task.recipe_as_run(),
        };
        let example = Example {
            id: job.id.clone(),
            profile: profile.to_owned(),
            time_ms: (self.now_ms() - job.started_ms)
                .saturating_sub(outcome.at_speed_1().map_or(0, |replay| replay.time_ms)),
            message: outcome.message(),
            recipe,
            ..Example::default()
        };
        let (run, kept) = (outcome.dir.as_ref().unwrap_or(&job.process.dir), self.store.failure(&job.id));
        fs::rename(job.process.dir.join(STDERR), run.join(STDERR))
            .and_then(|()| retention::adopt(run, &kept))
            .map_err(at(&kept))?;
        Ok(example)
    }

    fn skip(&mut self, job: &Job, profile: &str, reason: String) {
        self.log(&job.task, &format!("skipped for the rest of the night: {reason}"));
        self.tonight_mut().profiles.entry(profile.to_owned()).or_default().skipped = Some(reason);
    }
}

impl Task {
    fn is_triage(&self) -> bool {
        matches!(self.purpose, Purpose::Shrink { .. } | Purpose::Replay { .. })
    }

    fn chosen_speed(&self) -> Option<u32> {
        match self.purpose {
            Purpose::Explore { speed, .. } => speed,
            _ => None,
        }
    }

    /// Returns the recipe with the speed that the night chose.
    fn recipe_as_run(&self) -> Recipe {
        let mut recipe = self.recipe.clone();
        recipe.args.extend(self.chosen_speed().map(|speed| format!("--speed={speed}")));
        recipe
    }

    fn label(&self) -> String {
        match &self.purpose {
            Purpose::Canary => "canary".to_owned(),
            Purpose::Explore { profile, retry_of: None, .. } => profile.clone(),
            Purpose::Explore { profile, .. } => format!("{profile} (retry)"),
            Purpose::Stored { signature, .. } => format!("stored failure {}", group_id(signature)),
            Purpose::Shrink { signature, .. } => format!("shrink {}", group_id(signature)),
            Purpose::Replay { signature, .. } => format!("replay {}", group_id(signature)),
        }
    }
}

impl Job {
    fn kill(&mut self, reason: String) {
        self.killed.get_or_insert(reason);
        self.process.signal(Signal::SIGKILL);
    }
}

/// Whether a run may get a speed that the night chose. One without faults waits for no timeouts.
fn gains_from_speed(args: &[String]) -> bool {
    let is_calm = args.iter().any(|arg| arg == "--faults=none")
        || args.windows(2).any(|pair| pair == ["--faults", "none"]);
    !has_own_speed(args) && !is_calm && args.iter().all(|arg| flag_name(arg) != "--require-ops")
}
