//! Records the result of a job that has ended, and queues what follows from it.

use std::collections::BTreeMap;
use std::time::Duration;

use ordeal_output::exit::Cause;
use ordeal_plan::Schedule;

use super::agenda::Agenda;
use super::canary::{self, CANARY_FAULTS};
use super::findings::Finished;
use super::jobs::{Job, Jobs};
use super::journal::Journal;
use super::messages::{Command, CpuTime, JobResult};
use crate::known::Known;
use crate::outcome::{Failure, Outcome};
use crate::profiles::{FAST_OUTAGES, has_only_added_stalls};
use crate::record::{self, STORED, TRIAGE, is_inconclusive};
use crate::task::{Purpose, Task};
use crate::triage::SHRINK_RATE_REPLAYS;
use crate::usage::FaultTimes;
use ordeal_reproduce::names::group_id;
use ordeal_reproduce::shrink::Rate;

/// A profile is given up after this many set-up errors in a row.
const ERRORS_MAX: u32 = 6;
const UNCONFIRMED: &str = "a failure at a higher speed has not shown in real time";

/// What the night remembers of its results, besides the record.
#[derive(Default)]
pub(super) struct Tally {
    /// Consecutive set-up errors by profile.
    errors: BTreeMap<String, u32>,
    fault_times: FaultTimes,
}

/// The end of one job, with the parts of the night that it changes.
pub(super) struct JobEnd<'a> {
    pub(super) job: &'a Job,
    pub(super) known: &'a Known,
    pub(super) journal: &'a mut Journal,
    pub(super) jobs: &'a mut Jobs,
    pub(super) agenda: &'a mut Agenda,
    pub(super) tally: &'a mut Tally,
}

/// Why a run of a profile gets no verdict of its own.
enum SetAside {
    /// It did not start at the speed that the night chose.
    TooFastToStart(u32),
    /// The night's own choice of this speed must not make the profile weak.
    WeakAtSpeed(u32),
    /// That may be the machine's fault, so the profile keeps its turns.
    OutOfTime,
    /// The machine or the system does not support an optional profile.
    Unsupported,
    /// No program can be stalled, for this reason.
    NoStalls(String),
    /// The canary's faults may need a setting that only the canary has.
    NotApplicable,
}

impl<'a> JobEnd<'a> {
    pub(super) fn record(&mut self, result: JobResult, cpu_time: CpuTime) {
        self.jobs.load.note_job(cpu_time.job, Duration::from_millis(self.time_ms()));
        if !self.job.task.purpose.is_triage()
            && let Some(own) = cpu_time.own
        {
            self.journal
                .tonight_mut()
                .usage
                .add_cpu_time(cpu_time.job + cpu_time.night, own + cpu_time.night);
        }
        match result {
            JobResult::Test { outcome, replays } => self.finish_test(outcome, replays),
            JobResult::Shrink { schedule, rate, failures, replays } => {
                self.finish_shrink(schedule, rate, failures.as_deref());
                self.record_inner_replays(replays);
            }
        }
    }

    fn finish_test(&mut self, outcome: Outcome, mut replays: Vec<Outcome>) {
        self.count_time(&outcome);
        if outcome.is(Cause::Interrupted) {
            return self.finish_interrupted(&outcome);
        }
        let run = self.assess(outcome, None);
        let purpose = &self.job.task.purpose;
        if !matches!(purpose, Purpose::Canary) {
            self.note_warnings_and_checks(&run);
            // A replay at speed 1 may fail in another way than the run itself.
            for replay in &mut replays {
                let is_own = |failure: &Failure| {
                    run.outcome.problems().any(|own| own.signature == failure.problem.signature)
                };
                replay.failures.retain(|failure| !is_own(failure));
            }
            self.record_inner_replays(replays);
        }
        match purpose {
            Purpose::Canary => self.finish_canary(&run),
            Purpose::Explore { profile, retry_of, .. } => {
                match self.reason_to_set_aside(profile, &run.outcome) {
                    Some(reason) => self.set_aside(profile, &run.outcome, reason),
                    None => {
                        let tonight = self.journal.tonight_mut();
                        tonight.chosen_speed = tonight.chosen_speed.max(self.job.task.chosen_speed());
                        self.adapt_to(&run.outcome);
                        self.finish_run(profile, retry_of.as_deref(), &run);
                    }
                }
            }
            Purpose::Stored { signature, .. } => self.finish_stored(signature, &run),
            Purpose::Replay { signature, until_ms } => self.finish_replay(signature, *until_ms, &run),
            Purpose::Shrink { .. } => unreachable!("a shrink has a result of its own"),
        }
    }

    /// Counts the work of a run that was cut short. A resumed night repeats it if an earlier result has asked for it.
    fn finish_interrupted(&mut self, outcome: &Outcome) {
        let task = &self.job.task;
        match &task.purpose {
            Purpose::Explore { profile, .. } => self.count_partial(profile, outcome),
            Purpose::Stored { .. } => self.count_partial(STORED, outcome),
            _ => {}
        }
        match &task.purpose {
            Purpose::Explore { profile, retry_of: None, .. } if profile != CANARY_FAULTS => {}
            Purpose::Explore { .. } | Purpose::Replay { .. } => {
                self.agenda.follow_ups.push_front(task.clone());
            }
            // The record has what these need.
            Purpose::Canary | Purpose::Stored { .. } | Purpose::Shrink { .. } => {}
        }
    }

    fn finish_canary(&mut self, run: &Finished<'_>) {
        let outcome = &run.outcome;
        self.adapt_to(outcome);
        let caught = outcome.is(Cause::NotLinearizable);
        let error = (!caught && outcome.code != 0).then(|| outcome.message());
        self.log(error.as_deref().unwrap_or(if caught {
            "caught, as expected"
        } else {
            "passed, but must fail"
        }));
        let crash = outcome.problems().find(|problem| problem.cause == Cause::Cluster);
        let hang = outcome.run.as_ref().and_then(|run| run.unproven_hang.clone());
        if let Some(failure) = crash.map(|problem| problem.headline()).or(hang) {
            self.journal
                .tonight_mut()
                .add_warning(&format!("the canary's weakened system also failed: {failure}"), None);
            if let Some(task) = canary::on_real_configuration(self.journal, &self.job.task, outcome) {
                self.log("trying its faults on the real configuration");
                self.agenda.follow_ups.push_front(task);
            }
        }
        let example = run.keep(self.journal, &self.job.task.purpose.label());
        let canary = &mut self.journal.tonight_mut().canary;
        canary.runs.push(example);
        canary.attempts += 1;
        canary.caught = caught;
        canary.error = error;
        super::queue_canary(self.journal, self.jobs, self.agenda);
    }

    fn finish_stored(&mut self, signature: &str, run: &Finished<'_>) {
        let outcome = &run.outcome;
        let tonight = self.journal.tonight_mut();
        match outcome.has_recurred {
            Some(failed) => tonight.replays.entry(signature.to_owned()).or_default().note(failed),
            None => drop(tonight.not_replayed.insert(signature.to_owned(), outcome.message())),
        }
        if outcome.is_refused {
            // A schedule that this machine or version cannot run would otherwise fail every later night.
            self.log(&format!("not replayed: {}", outcome.message()));
            self.agenda.stored.retain(|task| task.recipe != self.job.task.recipe);
            self.count_partial(STORED, outcome);
        } else if outcome.has_had_no_fault() {
            // A fix may have removed the event for which the schedule waits.
            self.log(&format!("not replayed: {}", outcome.message()));
            self.count_partial(STORED, outcome);
        } else {
            self.finish_run(STORED, None, run);
        }
    }

    fn finish_shrink(&mut self, schedule: Option<Schedule>, rate: Rate, failures: Option<&[Failure]>) {
        let task = &self.job.task;
        let Purpose::Shrink { signature, example, until_ms } = &task.purpose else {
            unreachable!("only a shrink has this result")
        };
        self.journal.tonight_mut().triage_ms += self.time_ms();
        let shrunk =
            schedule.map(|schedule| task.recipe.with_schedule(schedule, &self.journal.target).stored());
        match shrunk.as_ref().and_then(|recipe| recipe.faults()).zip(task.recipe.faults()) {
            Some((after, before)) => self.log(&format!("{after} of {before} faults left")),
            // A resumed night starts again.
            None if self.job.was_stopped() => return,
            None => self.log("found no shorter schedule"),
        }
        let Some(group) = self.journal.tonight_mut().groups.get_mut(signature) else { return };
        group.set_shrunk(task.recipe.stored(), shrunk);
        if let Some(triage) = &mut group.triage {
            triage.rate = rate;
        }
        // The example now describes its shrunk run.
        if let Some(failure) = failures.into_iter().flatten().find(|it| it.problem.signature == *signature) {
            self.agenda.repeats.note_shrunk(signature, &failure.preconditions);
            if let Some(example) = group.examples.iter_mut().find(|other| other.id == *example) {
                example.message = record::message(&failure.problem);
                example.named_message.clone_from(&failure.named_message);
                example.output = record::output(&failure.problem);
            }
        }
        if failures.is_some() {
            self.journal
                .commands
                .push(Command::KeepShrunk { job: self.job.id.clone(), example: example.clone() });
        }
        if rate.runs < SHRINK_RATE_REPLAYS {
            self.agenda.queue_replay(self.journal.tonight(), signature, *until_ms);
        }
    }

    fn finish_replay(&mut self, signature: &str, until_ms: u64, run: &Finished<'_>) {
        self.log(run.outcome.problems().next().map_or("passed", |problem| &problem.signature));
        if let Some(group) = self.journal.tonight_mut().groups.get_mut(signature)
            && let Some(failed) = run.outcome.has_recurred
        {
            group.record_replay(failed);
        }
        self.record_news(run);
        if run.outcome.load_ms > 0 {
            self.agenda.queue_replay(self.journal.tonight(), signature, until_ms);
        }
    }

    /// Counts a whole run, and decides on a retry.
    fn finish_run(&mut self, profile: &str, retry_of: Option<&[String]>, run: &Finished<'_>) {
        let outcome = &run.outcome;
        self.count_run(profile, outcome);
        let mut failures = Vec::from_iter(&outcome.failures);
        if run.confirmation.is_none()
            && let Some((signature, _)) = outcome.known_failure()
        {
            self.log(&format!("ended early, probably by group {}", group_id(signature)));
            // The night has asked for that, so it needs neither a group nor a retry.
            failures.retain(|failure| failure.problem.cause != Cause::Undecided);
        }
        // A replay or a retry says nothing about how often the search meets a failure.
        self.note_repeats(run, self.job.task.recipe.schedule.is_none() && retry_of.is_none());
        let unaccepted = run.record(self.journal, profile, &failures);
        if unaccepted.count() == 0 {
            if !is_inconclusive(outcome.code) {
                for signature in retry_of.unwrap_or_default() {
                    self.journal
                        .tonight_mut()
                        .groups
                        .entry(signature.clone())
                        .and_modify(|group| group.transient += 1);
                }
            }
            return;
        }
        let is_final = self.job.is_over_limit()
            || retry_of.is_some()
            || unaccepted.retriable().len() < unaccepted.count();
        if !is_final || run.confirmation.is_some() {
            let recipe = run.confirmation.as_ref().unwrap_or(&self.job.task.recipe);
            self.agenda.queue_retry(&self.job.task, profile, recipe.clone(), run.clearable(&unaccepted));
        }
        if is_final && self.journal.settings().fail_fast {
            self.jobs.finish();
        }
    }

    fn reason_to_set_aside(&self, profile: &str, outcome: &Outcome) -> Option<SetAside> {
        let speed = self.job.task.chosen_speed();
        if outcome.is_refused && profile == CANARY_FAULTS {
            return Some(SetAside::NotApplicable);
        }
        // Only a start shows whether the programs can run at another speed.
        if outcome.has_not_started()
            && !self.job.is_over_limit()
            && let Some(speed) = speed
        {
            return Some(SetAside::TooFastToStart(speed));
        }
        if let Some(request) = self.agenda.scheduler.optional_request(profile) {
            // And only a recording whether the program has calls that a crash test can hit.
            let is_untestable = self.job.task.is_crash_test()
                && !self.job.was_stopped()
                && (outcome.is(Cause::SetUp) || outcome.is(Cause::Undecided))
                && !self
                    .journal
                    .tonight()
                    .profiles
                    .get(profile)
                    .is_some_and(|stats| stats.counts.has_tested());
            let has_own_speed = request.run().is_some_and(|request| request.options.speed.is_some());
            if is_untestable && outcome.has_run_out_of_time {
                return Some(SetAside::OutOfTime);
            }
            if outcome.is_refused || is_untestable || (outcome.has_not_started() && has_own_speed) {
                return Some(SetAside::Unsupported);
            }
            if let Some(reason) = outcome.run.as_ref().and_then(|run| run.stall_obstacle.clone()) {
                return Some(SetAside::NoStalls(reason));
            }
        }
        if outcome.code == 0 && outcome.looks_starved() { speed.map(SetAside::WeakAtSpeed) } else { None }
    }

    fn set_aside(&mut self, profile: &str, outcome: &Outcome, reason: SetAside) {
        self.count_partial(profile, outcome);
        match reason {
            SetAside::NotApplicable => self.log(&format!("not tried: {}", outcome.message())),
            SetAside::TooFastToStart(speed) => {
                self.log(&format!("did not start at speed {speed}: {}", outcome.message()));
                // An optional profile may be refused at any speed.
                if !outcome.is_refused || self.agenda.scheduler.optional_request(profile).is_none() {
                    self.adapt_to(outcome);
                }
                self.agenda
                    .follow_ups
                    .push_back(Task { purpose: Purpose::explore(profile), ..self.job.task.clone() });
            }
            SetAside::WeakAtSpeed(speed) => {
                self.log(&format!("set aside, because it was weak at speed {speed}"));
                self.adapt_to(outcome);
            }
            SetAside::OutOfTime => self.log(&format!("set aside: {}", outcome.message())),
            SetAside::Unsupported => self.skip(profile, outcome.message()),
            SetAside::NoStalls(reason) => {
                // Each further run with stalls would be weak too.
                let pointless = self.agenda.scheduler.give_up_stalls();
                for name in &pointless {
                    self.journal.profile(name).skipped = Some(reason.clone());
                }
                // The scheduler cannot remove stalls that a configuration asks for in another way.
                let is_removed = self.job.task.recipe.request.run().is_some_and(has_only_added_stalls);
                if is_removed && pointless.iter().all(|name| name != profile) {
                    self.log(&format!("set aside: {reason}"));
                } else {
                    self.skip(profile, reason);
                }
            }
        }
    }

    /// Completes the problems of a run. If they need a confirmation, the night returns to speed 1.
    fn assess(&mut self, outcome: Outcome, replay_id: Option<String>) -> Finished<'a> {
        let run = Finished::new(self.journal, self.known, self.job, outcome, replay_id);
        if run.confirmation.is_some() {
            return_to_real_time(self.journal, self.agenda);
        }
        run
    }

    /// Records the failures of replays that a job has made itself, while it shrank a failure or tried it at speed 1.
    fn record_inner_replays(&mut self, replays: Vec<Outcome>) {
        for replay in replays {
            let id = self.journal.next_id();
            let run = self.assess(replay, Some(id));
            self.record_news(&run);
        }
    }

    /// Records what a replay has shown that the night has not.
    fn record_news(&mut self, run: &Finished<'_>) {
        let tonight = self.journal.tonight();
        let news =
            Vec::from_iter(run.outcome.failures.iter().filter(|failure| run.is_news(failure, tonight)));
        let unaccepted = run.record(self.journal, TRIAGE, &news);
        if let Some(recipe) = &run.confirmation {
            self.agenda.queue_retry(&self.job.task, TRIAGE, recipe.clone(), run.clearable(&unaccepted));
        }
    }

    /// Notes the log lines, the warnings and the checks of a run. One that fails the night has a report of its own.
    fn note_warnings_and_checks(&mut self, run: &Finished<'_>) {
        let Some(details) = &run.outcome.run else { return };
        let tonight = self.journal.tonight_mut();
        tonight.log_kinds.note(run.outcome.code, run.outcome.problems().next(), &details.log_kinds);
        tonight.completed_checks.extend(&details.completed_checks);
        if run.outcome.failures.iter().any(|failure| run.acceptance(failure).is_none()) {
            return;
        }
        if !self.job.was_stopped() && run.outcome.problems().all(|problem| problem.is_bug()) {
            tonight.prevented_checks.extend(&details.unevaluated_checks);
        }
        for text in &details.warnings {
            let recipe = self.job.task.recipe_as_run().stored();
            let command = recipe
                .schedule
                .is_none()
                .then(|| recipe.command_line(&tonight.settings, None, tonight.directory.as_deref()));
            tonight.add_warning(text, command);
        }
    }

    /// Notes the failures that later runs need not wait for, and if the run has `searched`, those that they may avoid.
    fn note_repeats(&mut self, run: &Finished<'_>, searched: bool) {
        let repeats = &mut self.agenda.repeats;
        let is_sighting = searched && run.outcome.run.is_some();
        if is_sighting && let Some((signature, preconditions)) = run.outcome.known_failure() {
            repeats.note_sighting(signature, preconditions.clone());
        }
        for failure in run.outcome.failures.iter().filter(|failure| run.is_settled(failure)) {
            let problem = &failure.problem;
            if problem.cause == Cause::Cluster && !self.job.task.is_crash_test() {
                repeats.note_known(&problem.signature);
            }
            if is_sighting && problem.is_bug() {
                repeats.note_sighting(&problem.signature, failure.preconditions.clone());
            }
        }
    }

    /// Adapts the speed and the number of jobs to a run of a profile or of the canary.
    fn adapt_to(&mut self, outcome: &Outcome) {
        if self.job.task.is_crash_test() {
            return;
        }
        if outcome.looks_starved() {
            self.jobs.back_off(self.journal);
        }
        let choice = &mut self.agenda.speed;
        let before = choice.factor();
        let reason = match self.job.task.chosen_speed() {
            Some(_) if outcome.has_not_started() => {
                choice.give_up();
                "a faster run did not start"
            }
            Some(speed) if outcome.looks_starved() => {
                choice.back_off(speed);
                "the machine did not keep up"
            }
            None if outcome.looks_starved() => return,
            _ => {
                choice.note_run(outcome.speed(), outcome.run.as_ref().and_then(|run| run.failover_ms));
                if choice.factor() < before { "failovers got no shorter" } else { "failovers are slow" }
            }
        };
        if choice.factor() != before {
            self.journal.say(&format!("speed {}, because {reason}", choice.factor()));
        }
    }

    /// Adds the time of a run or a crash test to its uses, however it has ended.
    fn count_time(&mut self, outcome: &Outcome) {
        let time_ms = self.time_ms();
        let job = self.job;
        let settled_ms =
            self.jobs.running.iter().map(|job| job.started_ms).min().unwrap_or(self.journal.now_ms());
        let tonight = self.journal.tonight_mut();
        if job.task.purpose.is_triage() {
            tonight.triage_ms += time_ms;
            return;
        }
        tonight.load_ms += outcome.load_ms;
        tonight.triage_ms += outcome.replay_ms();
        let usage = &mut tonight.usage;
        if !job.task.purpose.is_search() {
            usage.canary_ms += time_ms;
            return;
        }
        if job.task.is_crash_test() {
            usage.crash_test_ms += time_ms;
        } else {
            usage.clients_ms += outcome.load_ms;
            usage.run_ms += time_ms.saturating_sub(outcome.replay_ms());
        }
        if let Some(run) = &outcome.run {
            let faults_ms =
                run.faults_ms.iter().map(|fault| job.started_ms + fault.start..job.started_ms + fault.end);
            self.tally.fault_times.add(faults_ms.collect(), settled_ms, usage);
            usage.recovery_ms += run.recovery_ms;
            usage.audit_ms += run.audit_ms;
            if job.task.recipe.schedule.is_none() {
                usage.walk_ms += run.walk_ms;
            }
        }
    }

    /// Adds a whole run to its profile, and lets the scheduler learn from it.
    fn count_run(&mut self, profile: &str, outcome: &Outcome) {
        let time_ms = self.time_ms();
        let stats = outcome.stats(time_ms);
        self.journal.profile(profile).add(&stats);
        let errors = self.tally.errors.entry(profile.to_owned()).or_default();
        *errors = if outcome.is(Cause::SetUp) { *errors + 1 } else { 0 };
        if *errors == ERRORS_MAX && profile != STORED {
            self.skip(profile, format!("{ERRORS_MAX} set-up errors in a row"));
        }
        let weak = if stats.weak_runs > 0 { " but weak" } else { "" };
        let Some(run) = &outcome.run else {
            if outcome.code == 0 {
                self.log(&format!("passed{weak}, {} crash states", stats.counts.crash_states));
            }
            return;
        };
        if run.was_too_fast {
            self.agenda.scheduler.slow_down(profile);
        }
        if outcome.load_ms > 0 {
            self.agenda.scheduler.note_setup(time_ms.saturating_sub(outcome.load_ms + run.audit_ms));
        }
        if outcome.code == 0 {
            self.agenda.note_overhead(time_ms.saturating_sub(self.job.task.time_ms));
            self.agenda.scheduler.note_episodes(profile, &run.episodes_ms);
            let counts = stats.counts;
            let conditions = run.conditions.as_ref().map(|line| format!(" ({line})")).unwrap_or_default();
            self.log(&format!(
                "passed{weak}, {} operations, {} faults{conditions}",
                counts.operations, counts.faults
            ));
        }
    }

    fn count_partial(&mut self, profile: &str, outcome: &Outcome) {
        let stats = outcome.partial_stats(self.time_ms());
        self.journal.profile(profile).add(&stats);
    }

    fn skip(&mut self, profile: &str, reason: String) {
        self.log(&format!("skipped for the rest of the night: {reason}"));
        self.journal.profile(profile).skipped = Some(reason);
    }

    fn time_ms(&self) -> u64 {
        self.journal.now_ms() - self.job.started_ms
    }

    fn log(&mut self, text: &str) {
        self.journal.log(&self.job.task.purpose, text);
    }
}

/// Gives up all speeds of the night's own choice.
pub(super) fn return_to_real_time(journal: &mut Journal, agenda: &mut Agenda) {
    if !agenda.speed.has_given_up() {
        agenda.speed.give_up();
        journal.say(&format!("speed 1, because {UNCONFIRMED}"));
    }
    if let Some(stats) = journal.tonight_mut().profiles.get_mut(FAST_OUTAGES) {
        stats.skipped.get_or_insert_with(|| UNCONFIRMED.to_owned());
    }
}
