//! A night as a state machine: events and the time go in, and commands come out. It has no clock, processes or files.
//!
//! The `agenda` chooses the next task, `jobs` limits how many run and for how long, and `results` records each one's end.
//! These invariants hold whatever the runs return:
//!
//! - **No failure is dropped.** Each violation or crash of the real system is in a group, even if only a replay had it.
//! - **All work is counted once**, also that of a run which was cut short or set aside.
//! - **Each profile gets about its share** of the time. The `scheduler` has the bound.
//! - **The record is all that a night needs in order to go on.** It has the tasks that are running or due. The executor saves
//!   it before it acts on the commands of a step, so a night that is killed and resumed reaches the same verdict.

mod agenda;
mod canary;
mod findings;
mod jobs;
mod journal;
mod load;
mod messages;
mod repeats;
mod results;
mod scheduler;
mod skipped_replays;
mod speed;

use ordeal_plan::Options;

use self::agenda::Agenda;
pub use self::jobs::JOB_BYTES;
use self::jobs::{Job, JobState, Jobs};
use self::journal::Journal;
use self::load::Load;
pub(super) use self::load::{Machine, SAMPLE_MS};
pub(super) use self::messages::{Command, CpuTime, Event, JobResult, Reading, Stop, Work};
use self::results::{JobEnd, Tally};
pub(super) use self::scheduler::scenario_situation;
use super::known::Known;
use super::record::{Record, State};
use super::report::duration;
use super::task::{Purpose, StartedTask, Task, Unfinished};
use ordeal_reproduce::sought::Sought;

const REPORT_EVERY_MS: u64 = 60_000;

pub(super) struct Night {
    journal: Journal,
    jobs: Jobs,
    agenda: Agenda,
    known: Known,
    tally: Tally,
    report_due_ms: u64,
}

impl Night {
    /// Starts or resumes the night of the last record. The jobs that it had been running are still [`running`](Self::running),
    /// and the executor must report their ends. `target` has the settings that select the build under test.
    pub(super) fn new(mut records: Vec<Record>, target: Options, machine: Machine) -> Night {
        let (tonight, past) = records.split_last_mut().expect("tonight has a record");
        tonight.state = State::Running;
        // A shard may resume a night that it was given by a merge.
        tonight.merged_ms = None;
        // A resumed night retries a canary that could not run, but not one that passed.
        if tonight.canary.error.is_some() {
            tonight.canary.attempts = 0;
        }
        let known = Known::new(&tonight.settings.config.known, past);
        tonight.ambiguous_known.extend(known.split());
        let mut agenda = Agenda::new(past, tonight);
        let mut jobs = Jobs::new(Load::new(machine));
        let unfinished = tonight.unfinished.take().unwrap_or_default();
        // Only another version can have stored a task that does not parse.
        agenda.follow_ups.extend(unfinished.follow_ups.iter().filter_map(|task| task.parse().ok()));
        for StartedTask { id, task, started_ms } in unfinished.running {
            if let Ok(task) = task.parse() {
                let started_ms = started_ms.min(tonight.elapsed_ms);
                jobs.running.push(Job { id, task, started_ms, is_waiting: false, state: JobState::Orphaned });
            }
        }
        let mut journal = Journal { records, target, commands: Vec::new() };
        if unfinished.has_given_up_speed {
            results::return_to_real_time(&mut journal, &mut agenda);
        }
        queue_canary(&mut journal, &mut jobs, &mut agenda);
        Night { journal, jobs, agenda, known, tally: Tally::default(), report_due_ms: 0 }
    }

    /// Takes in an event that has happened at `now_ms` since the night began, and returns what to do.
    pub(super) fn step(&mut self, event: Event, now_ms: u64) -> Vec<Command> {
        self.advance_clock(now_ms);
        match event {
            Event::Tick => self.tick(),
            Event::Interrupted => {
                self.jobs.is_interrupted = true;
                if self.jobs.final_state.is_none() {
                    let text = "interrupted: stopping the runs and writing the report";
                    self.journal.commands.push(Command::Say(text.to_owned()));
                    self.jobs.final_state = Some(State::Interrupted);
                }
            }
            Event::Ended { job, result, cpu_time } => self.end_job(&job, *result, cpu_time),
            Event::Waiting { job, is_waiting } => {
                if let Some(job) = self.jobs.find_mut(&job).filter(|job| job.task.purpose.is_search()) {
                    job.is_waiting = is_waiting;
                }
            }
            Event::IdleCores(cores) => self.jobs.adapt(&mut self.journal, cores),
            Event::FreeBytes(bytes) => self.jobs.load.note_free_bytes(bytes),
            Event::Covered(progress) => self.journal.tonight_mut().search = Some(progress),
            Event::JobBytes(bytes) => self.jobs.bytes_max = self.jobs.bytes_max.max(bytes),
            Event::Oversized { job } => {
                if let Some(job) = self.jobs.find_mut(&job) {
                    let reason = "the run was killed because it did not fit in --max-disk";
                    job.kill(&mut self.journal, JobState::OverLimit(reason.to_owned()));
                }
            }
        }
        std::mem::take(&mut self.journal.commands)
    }

    /// Returns how the night has ended, once it has no more jobs.
    pub(super) fn final_state(&self) -> Option<&State> {
        if self.jobs.running.is_empty() { self.jobs.final_state.as_ref() } else { None }
    }

    /// Returns the ids of the jobs that have not ended.
    pub(super) fn running(&self) -> Vec<String> {
        self.jobs.running.iter().map(|job| job.id.clone()).collect()
    }

    /// Says how to read the result of one of those.
    pub(super) fn reading(&self, id: &str) -> Reading {
        let job = self.jobs.running.iter().find(|job| job.id == id).expect("the job is running");
        let sought = match &job.task.purpose {
            Purpose::Stored { signature, code } => Some(Sought::of_group(*code, signature)),
            Purpose::Replay { signature, .. } => {
                self.tonight().groups.get(signature).map(|group| Sought::of_group(group.code, signature))
            }
            _ => None,
        };
        Reading {
            is_shrink: matches!(job.task.purpose, Purpose::Shrink { .. }),
            profile: job.task.recipe.profile.clone(),
            crash_test: job.task.recipe.crash_test.clone(),
            sought,
            stop: self.jobs.stop_of(job, &self.journal),
        }
    }

    pub(super) fn tonight(&self) -> &Record {
        self.journal.tonight()
    }

    /// Returns the records as they must be saved, with tonight's unfinished work.
    pub(super) fn records(&mut self) -> &[Record] {
        let started = |job: &Job| StartedTask {
            id: job.id.clone(),
            task: job.task.stored(),
            started_ms: job.started_ms,
        };
        let follow_ups =
            self.agenda.follow_ups.iter().filter(|task| !matches!(task.purpose, Purpose::Canary));
        self.journal.tonight_mut().unfinished = Some(Unfinished {
            running: self.jobs.running.iter().map(started).collect(),
            follow_ups: follow_ups.map(Task::stored).collect(),
            has_given_up_speed: self.agenda.speed.has_given_up(),
        });
        &self.journal.records
    }

    /// Ends the night in this state, and returns the records.
    pub(super) fn close(mut self, state: State) -> Vec<Record> {
        self.records();
        let tonight = self.journal.tonight_mut();
        if state == State::Finished {
            tonight.unfinished = None;
        }
        tonight.state = state;
        // A merge keeps the copy of a record with the most elapsed time.
        tonight.elapsed_ms += 1;
        self.journal.records
    }

    /// Returns the disk space to set aside for the jobs.
    pub(super) fn reserved_bytes(&self) -> u64 {
        let settings = self.journal.settings();
        (self.jobs.bytes_max * settings.jobs).min(settings.max_disk_bytes / 2)
    }

    /// Describes the night's progress in a line.
    pub(super) fn progress(&self) -> String {
        let left = duration(self.agenda.left_ms(&self.journal));
        let running = Vec::from_iter(self.jobs.running.iter().map(|job| job.task.purpose.label())).join(", ");
        format!("{left} left; {}; running {running}", self.tonight().counts())
    }

    fn advance_clock(&mut self, now_ms: u64) {
        let running = &self.jobs.running;
        let is_triage = !running.is_empty() && running.iter().all(|job| job.task.purpose.is_triage());
        let tonight = self.journal.tonight_mut();
        // There may be more runs than jobs. Once the night is ending, a job without a run is not idle but gone.
        let idle_jobs = if self.jobs.final_state.is_some() { 0 } else { tonight.settings.jobs };
        let step_ms = now_ms.checked_sub(tonight.elapsed_ms).expect("time does not go back");
        tonight.job_ms += step_ms * idle_jobs.max(running.len() as u64);
        if !is_triage {
            tonight.usage.testing_ms += step_ms;
        }
        tonight.elapsed_ms = now_ms;
    }

    fn tick(&mut self) {
        let now_ms = self.journal.now_ms();
        if now_ms >= self.journal.settings().budget_ms {
            self.jobs.finish();
        }
        self.jobs.enforce_limits(&mut self.journal);
        while self.jobs.can_start(self.journal.settings())
            && let Some(task) = self.agenda.next(&mut self.journal, &self.jobs)
        {
            self.start(task);
        }
        while self.jobs.can_start_late(&self.journal)
            && let Some(task) = self.agenda.next_triage(&mut self.journal, &self.jobs)
        {
            self.start(task);
        }
        if self.jobs.running.is_empty() {
            self.jobs.finish();
        } else if now_ms >= self.report_due_ms {
            self.report_due_ms = now_ms + REPORT_EVERY_MS;
            self.journal.commands.push(Command::Report);
        }
    }

    fn start(&mut self, task: Task) {
        let id = self.journal.next_id();
        let is_canary = matches!(task.purpose, Purpose::Canary);
        if is_canary {
            self.journal.tonight_mut().canary.last_started = Some(id.clone());
        } else if matches!(task.purpose, Purpose::Shrink { .. }) {
            self.journal.log(&task.purpose, &format!("for up to {}", duration(task.time_ms)));
        }
        let work = self.agenda.work_of(&task, self.journal.tonight()).into();
        self.journal.commands.push(Command::Start { job: id.clone(), work });
        let started_ms = self.journal.now_ms();
        self.jobs.running.push(Job { id, task, started_ms, is_waiting: is_canary, state: JobState::Running });
    }

    fn end_job(&mut self, id: &str, result: JobResult, cpu_time: CpuTime) {
        let at = self.jobs.running.iter().position(|job| job.id == id).expect("the job is running");
        let job = self.jobs.running.remove(at);
        let groups = self.tonight().groups.len();
        let Night { journal, jobs, agenda, known, tally, .. } = self;
        JobEnd { job: &job, known, journal, jobs, agenda, tally }.record(result, cpu_time);
        // The command of a new finding names a schedule that is written with the report.
        if self.tonight().groups.len() > groups {
            self.report_due_ms = 0;
        }
    }
}

/// Queues the canary's next attempt in place of any other, unless it has been caught. With `--fail-fast`, a canary that has
/// had all of them ends the night.
fn queue_canary(journal: &mut Journal, jobs: &mut Jobs, agenda: &mut Agenda) {
    agenda.follow_ups.retain(|task| !matches!(task.purpose, Purpose::Canary));
    if journal.settings().config.canary().is_empty() || journal.tonight().canary.caught {
        return;
    }
    let left_ms = agenda.left_ms(journal);
    match canary::next_attempt(journal.tonight_mut(), left_ms) {
        Some(task) => agenda.follow_ups.push_back(task),
        None if journal.settings().fail_fast && agenda.follow_ups.is_empty() => jobs.finish(),
        None => {}
    }
}

#[cfg(test)]
mod tests;
