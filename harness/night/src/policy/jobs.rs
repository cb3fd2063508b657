//! The jobs in progress: how many there may be, and when they are stopped.
//!
//! A canary, a run in its final checks and one that proves a hang mostly wait. If the night chooses the number of jobs,
//! those do not count towards it, as long as the machine has room.
//!
//! A job that is terminated heals its cluster and checks its history. One that has to be killed has no verdict, so the
//! executor checks what it had recorded.

use super::journal::Journal;
use super::load::Load;
use super::messages::{Command, Stop};
use crate::config::{Settings, Time};
use crate::record::State;
use crate::task::{Purpose, Task};

/// The disk space that is set aside for each job until a run has needed more.
pub const JOB_BYTES: u64 = 64 << 20;
/// From SIGTERM to SIGKILL.
const GRACE_MS: u64 = 8_000;
/// At the end of the budget, a run may be waiting for a node that is stuck, or a failure may not have been shrunk. They
/// get this part of the budget more, within these bounds.
const OVERTIME_DIVISOR: u64 = 10;
const OVERTIME_MS_MIN: u64 = 45_000;
const OVERTIME_MS_MAX: u64 = 300_000;
/// Covers the limits that a run has for starting, recovering, final reads and checking.
const HANG_MARGIN_MS: u64 = 300_000;
/// A run may wait for a slow system's start, and for its recovery after the last episode and at the end.
const HANG_START_TIMEOUTS: u64 = 10;

pub(super) struct Jobs {
    pub(super) running: Vec<Job>,
    pub(super) load: Load,
    /// The most disk space that one has needed.
    pub(super) bytes_max: u64,
    /// Set once no more may start.
    pub(super) final_state: Option<State>,
    pub(super) is_interrupted: bool,
}

pub(super) struct Job {
    pub(super) id: String,
    pub(super) task: Task,
    pub(super) started_ms: u64,
    /// Whether it injects no faults into the real system, and mostly waits.
    pub(super) is_waiting: bool,
    pub(super) state: JobState,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum JobState {
    Running,
    /// It was asked to stop at this time.
    Terminated {
        at_ms: u64,
    },
    /// It did not stop when it was asked to.
    Abandoned,
    /// It was killed for a limit, which this describes.
    OverLimit(String),
    /// It is a shrink that was killed when its time was up. That always has its best schedule on disk.
    OutOfTime,
    /// It died with the night's previous process.
    Orphaned,
}

impl Jobs {
    pub(super) fn new(load: Load) -> Jobs {
        Jobs { running: Vec::new(), load, bytes_max: JOB_BYTES, final_state: None, is_interrupted: false }
    }

    pub(super) fn find_mut(&mut self, id: &str) -> Option<&mut Job> {
        self.running.iter_mut().find(|job| job.id == id)
    }

    /// Lets no more jobs start, and stops the others at the next tick.
    pub(super) fn finish(&mut self) {
        self.final_state.get_or_insert(State::Finished);
    }

    pub(super) fn can_start(&self, settings: &Settings) -> bool {
        let running = self.running.len() as u64;
        let can_overlap = || {
            self.working() < settings.jobs
                && running < self.count_max(settings).min(2 * settings.jobs)
                && self.load.can_overlap(running)
        };
        self.final_state.is_none() && (running < settings.jobs || can_overlap())
    }

    /// Returns whether the budget is used up, but a failure that has just been found may still be shrunk.
    pub(super) fn can_start_late(&self, journal: &Journal) -> bool {
        self.has_overtime(journal) && (self.running.len() as u64) < journal.settings().jobs
    }

    /// Adapts their number to a sample of the idle cores.
    pub(super) fn adapt(&mut self, journal: &mut Journal, idle_cores: f64) {
        let wanted = journal.settings().jobs;
        // Runs that only wait fill the jobs, but do not exceed them.
        let running = self.working().max(wanted.min(self.running.len() as u64));
        let count = self.load.adapt(journal.now_ms(), idle_cores, wanted, running);
        self.set_count(journal, count);
    }

    /// Adapts their number to a run with signs of starvation.
    pub(super) fn back_off(&mut self, journal: &mut Journal) {
        let count = self.load.back_off(journal.now_ms(), journal.settings().jobs);
        self.set_count(journal, count);
    }

    /// Signals the jobs whose time has come.
    pub(super) fn enforce_limits(&mut self, journal: &mut Journal) {
        let now_ms = journal.now_ms();
        let has_overtime = self.has_overtime(journal);
        let settings = journal.settings();
        let overtime_ms = overtime_ms(settings);
        let margin_ms = HANG_MARGIN_MS + HANG_START_TIMEOUTS * settings.start_timeout_ms;
        let given_timeout = settings.config.timeout;
        for job in &mut self.running {
            let is_shrink = matches!(job.task.purpose, Purpose::Shrink { .. });
            // A shrink has its own end, which is within the overtime.
            if self.final_state.is_some() && job.state == JobState::Running && !(is_shrink && has_overtime) {
                job.state = JobState::Terminated { at_ms: now_ms };
                journal.commands.push(Command::Terminate { job: job.id.clone() });
            }
            let age_ms = now_ms - job.started_ms;
            let grace_ms = if has_overtime && job.task.purpose.is_search() { overtime_ms } else { GRACE_MS };
            let timeout = given_timeout.unwrap_or(Time(2 * job.task.time_ms + margin_ms));
            if matches!(job.state, JobState::Terminated { at_ms } if now_ms >= at_ms + grace_ms) {
                job.kill(journal, JobState::Abandoned);
            } else if is_shrink && age_ms >= job.task.time_ms {
                let state = if job.was_stopped() { JobState::Abandoned } else { JobState::OutOfTime };
                job.kill(journal, state);
            } else if !is_shrink && age_ms >= timeout.0 {
                job.kill(
                    journal,
                    JobState::OverLimit(format!("the run hung and was killed after {timeout}")),
                );
            }
        }
    }

    /// Returns why the night has stopped a job, if it has.
    pub(super) fn stop_of(&self, job: &Job, journal: &Journal) -> Option<Stop> {
        match &job.state {
            JobState::Running | JobState::OutOfTime => None,
            JobState::OverLimit(reason) => Some(Stop::Limit(reason.clone())),
            JobState::Terminated { .. } | JobState::Abandoned
                if self.has_overtime(journal) && job.task.purpose.is_search() =>
            {
                Some(Stop::Overtime)
            }
            JobState::Terminated { .. } | JobState::Abandoned | JobState::Orphaned => Some(Stop::Interrupted),
        }
    }

    /// Changes their number, unless the user chose it or the results directory has no space for another.
    fn set_count(&self, journal: &mut Journal, wanted: u64) {
        let Settings { jobs, jobs_range: Some((fewest, _)), .. } = *journal.settings() else { return };
        let next = wanted.min(self.count_max(journal.settings())).max(fewest);
        if next != jobs && self.final_state.is_none() {
            let reason = if next > jobs { "the machine has room" } else { "the machine is busy" };
            journal.say(&format!("jobs {next}, because {reason}"));
            journal.tonight_mut().settings.jobs = next;
        }
    }

    /// Returns the most that the night may have at a time.
    fn count_max(&self, settings: &Settings) -> u64 {
        let fitting = (settings.max_disk_bytes / 2 / self.bytes_max).max(settings.jobs);
        settings.jobs_range.map_or(settings.jobs, |(_, most)| most.min(fitting))
    }

    /// Returns the number of those that do more than wait.
    fn working(&self) -> u64 {
        self.running.iter().filter(|job| !job.is_waiting).count() as u64
    }

    fn has_overtime(&self, journal: &Journal) -> bool {
        let settings = journal.settings();
        let is_decided = || settings.fail_fast && journal.tonight().has_failures();
        journal.now_ms() >= settings.budget_ms && !self.is_interrupted && !is_decided()
    }
}

impl Job {
    /// Whether the end of the night has cut it short.
    pub(super) fn was_stopped(&self) -> bool {
        matches!(self.state, JobState::Terminated { .. } | JobState::Abandoned | JobState::Orphaned)
    }

    pub(super) fn is_over_limit(&self) -> bool {
        matches!(self.state, JobState::OverLimit(_))
    }

    /// Kills it, unless it is dead already.
    pub(super) fn kill(&mut self, journal: &mut Journal, state: JobState) {
        if matches!(self.state, JobState::Running | JobState::Terminated { .. }) {
            self.state = state;
            journal.commands.push(Command::Kill { job: self.id.clone() });
        }
    }
}

/// Returns the longest time by which a night may exceed its budget.
pub(super) fn overtime_ms(settings: &Settings) -> u64 {
    (settings.budget_ms / OVERTIME_DIVISOR).clamp(OVERTIME_MS_MIN, OVERTIME_MS_MAX)
}
