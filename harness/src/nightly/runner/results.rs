//! Records the result of a job that has ended, and queues what follows from it.

use std::fs;
use std::process::ExitStatus;
use std::time::Duration;

use nix::sys::resource::UsageWho;
use ordeal_output::exit::Cause;

use super::Runner;
use super::canary::CANARY_FAULTS;
use super::failures::retriable;
use super::job::{Job, Purpose, Task};
use crate::nightly::child_run::ChildRun;
use crate::nightly::circumstances::Circumstances;
use crate::nightly::profiles::STALLS;
use crate::nightly::record::{Recipe, STORED, State, group_id, is_inconclusive};
use crate::nightly::unfinished;
use crate::run::child::{self, cpu_time};
use crate::run::replay::{OTHER_FAILURES_DIR, REAL_TIME_DIR};

/// A profile is given up after this many set-up errors in a row.
const ERRORS_MAX: u32 = 6;

impl Runner<'_> {
    /// Counts the processor time of the job that has just been reaped.
    pub(super) fn count_cpu_time(&mut self, job: &Job) {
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
        let time_ms = self.now_ms() - job.started_ms;
        let settled_ms = self.jobs.iter().map(|job| job.started_ms).min().unwrap_or(self.now_ms());
        let usage = &mut self.records.last_mut().expect("tonight has a record").usage;
        self.fault_times.add(outcome.faults_ms(job.started_ms), settled_ms, usage);
        usage.recovery_ms += outcome.recovery_ms();
        usage.audit_ms += outcome.audit_ms();
        if job.task.is_crash_test() {
            usage.crash_test_ms += time_ms;
        } else {
            usage.clients_ms += outcome.load_ms();
            usage.run_ms += time_ms.saturating_sub(outcome.at_speed_1().map_or(0, |replay| replay.time_ms));
        }
    }

    /// Adapts the speed and the jobs to a run of a profile or of the canary.
    fn adapt_to(&mut self, job: &Job, outcome: &ChildRun) {
        if job.task.is_crash_test() {
            return;
        }
        if outcome.looks_starved() {
            let jobs = self.load.back_off(self.now_ms(), self.settings.jobs);
            self.set_jobs(jobs);
        }
        let before = self.speed.factor();
        let reason = match job.task.chosen_speed() {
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
                if self.speed.factor() < before { "failovers got no shorter" } else { "failovers are slow" }
            }
        };
        if self.speed.factor() != before {
            self.say(&format!("speed {}, because {reason}", self.speed.factor()));
        }
    }

    pub(super) fn finish(&mut self, job: &Job, status: ExitStatus) -> anyhow::Result<()> {
        if let Purpose::Shrink { signature, example, until_ms } = &job.task.purpose {
            self.finish_shrink(job, signature, *until_ms);
            self.keep_shrunk_run(job, signature, example)?;
            return self
                .record_inner_replays(job, ChildRun::failures_in(&job.process.dir.join(OTHER_FAILURES_DIR)));
        }
        let time_ms = self.now_ms() - job.started_ms;
        unfinished::share_all(&job.process.dir)?;
        let mut outcome = self.read_outcome(job, status);
        match job.task.purpose {
            Purpose::Replay { .. } => self.tonight_mut().triage_ms += time_ms,
            _ => {
                self.tonight_mut().load_ms += outcome.load_ms();
                self.tonight_mut().triage_ms += outcome.at_speed_1().map_or(0, |replay| replay.time_ms);
            }
        }
        if matches!(job.task.purpose, Purpose::Explore { .. } | Purpose::Stored { .. }) {
            self.count_real_time(job, &outcome);
        }
        if outcome.code == Cause::Interrupted.code() {
            // The end of the budget has cut it short. Its faults add to those of whole runs, but cannot replace them.
            if let Purpose::Explore { profile, .. } = &job.task.purpose
                && !self.is_interrupted
                && self.tonight().counts().has_tested()
                && let Some(stats) = outcome.stats_so_far()
            {
                self.tonight_mut().profiles.entry(profile.clone()).or_default().add(&stats);
            }
            return Ok(());
        }
        if ![0, Cause::NotLinearizable.code()].contains(&outcome.code) {
            // Nodes that crash because our disk is full are not a finding.
            self.store.check_space()?;
        }
        let is_refused =
            [Cause::Usage, Cause::BadInput].iter().any(|cause| status.code() == Some(cause.code().into()));
        self.add_hidden_problems(job, &mut outcome);
        let confirmation = self.doubt_failures(job, &mut outcome);
        if !matches!(job.task.purpose, Purpose::Canary) {
            self.tonight_mut().log_kinds.note(outcome.result.as_ref());
            self.note_warnings_and_checks(job, &outcome);
            self.record_replays_at_speed_1(job, &outcome)?;
        }
        match &job.task.purpose {
            Purpose::Canary => {
                self.tonight_mut().usage.canary_ms += time_ms;
                self.adapt_to(job, &outcome);
                self.finish_canary(job, &outcome)?;
            }
            // Its faults may need a setting that only the canary has.
            Purpose::Explore { profile, .. } if is_refused && profile == CANARY_FAULTS => {
                self.log(&job.task, &format!("not tried: {}", outcome.message()));
            }
            Purpose::Explore { profile, speed, retry_of } => {
                let profiles = &self.settings.config.profiles;
                let optional = profiles.iter().find(|other| other.name == *profile && other.optional);
                // Only a start shows whether the programs can run at another speed.
                let has_not_started = outcome.has_not_started();
                // And only a recording whether the program has calls that a crash test can hit.
                let is_untestable = job.task.is_crash_test()
                    && job.terminated_ms.is_none()
                    && [Cause::SetUp, Cause::Undecided].map(Cause::code).contains(&outcome.code)
                    && !self.tonight().profiles.get(profile).is_some_and(|stats| stats.counts.has_tested());
                if let Some(speed) = speed.filter(|_| has_not_started && job.killed.is_none()) {
                    self.log(&job.task, &format!("did not start at speed {speed}: {}", outcome.message()));
                    // An optional profile may be refused at any speed.
                    if !is_refused || optional.is_none() {
                        self.adapt_to(job, &outcome);
                    }
                    let purpose = Purpose::Explore { profile: profile.clone(), speed: None, retry_of: None };
                    self.follow_ups.push_back(Task { purpose, ..job.task.clone() });
                } else if optional.is_some() && is_untestable && outcome.has_run_out_of_time() {
                    // That may be the machine's fault, so the profile keeps its turns.
                    self.log(&job.task, &format!("not counted: {}", outcome.message()));
                    self.scheduler.charge(profile, self.now_ms() - job.started_ms);
                } else if optional.is_some_and(|it| {
                    is_refused || is_untestable || (has_not_started && it.has_flag("--speed"))
                }) {
                    self.skip(job, profile, outcome.message());
                } else if let Some(reason) = outcome.stall_obstacle().filter(|_| optional.is_some()) {
                    self.give_up_stalls(job, profile, reason);
                } else if let Some(speed) = speed.filter(|_| outcome.code == 0 && outcome.looks_starved()) {
                    // The night's own choice must not make the profile weak, which gets another run instead.
                    self.log(&job.task, &format!("not counted, because it was weak at speed {speed}"));
                    self.adapt_to(job, &outcome);
                } else {
                    self.tonight_mut().chosen_speed = self.tonight().chosen_speed.max(*speed);
                    self.adapt_to(job, &outcome);
                    self.finish_run(job, profile, retry_of.as_deref(), &outcome, confirmation)?;
                }
            }
            // A schedule that this machine or version cannot run would otherwise fail every later night.
            Purpose::Stored { signature, .. } if is_refused => {
                self.log(&job.task, &format!("not replayed: {}", outcome.message()));
                self.stored.retain(|stored| stored.recipe != job.task.recipe);
                self.tonight_mut().not_replayed.insert(signature.clone(), outcome.message());
            }
            Purpose::Stored { signature, code } => {
                match has_reproduced(job, &outcome, signature, *code) {
                    Some(failed) => {
                        self.tonight_mut().replays.entry(signature.clone()).or_default().note(failed);
                    }
                    None => {
                        self.tonight_mut().not_replayed.insert(signature.clone(), outcome.message());
                    }
                }
                self.finish_run(job, STORED, None, &outcome, confirmation)?;
            }
            Purpose::Replay { signature, until_ms } => {
                self.finish_replay(job, signature, *until_ms, &outcome, confirmation)?;
            }
            Purpose::Shrink { .. } => unreachable!("handled above"),
        }
        Ok(())
    }

    /// Notes the warnings and the checks of a run. One that fails the night has a report of its own.
    fn note_warnings_and_checks(&mut self, job: &Job, outcome: &ChildRun) {
        let Some(result) = &outcome.result else { return };
        let unevaluated = outcome.unevaluated_checks();
        let due = result.summary.checks.iter().map(|result| result.check);
        self.tonight_mut().completed_checks.extend(due.filter(|check| !unevaluated.contains(check)));
        if outcome.problems.iter().any(|problem| self.accepting(job, outcome, problem).is_none()) {
            return;
        }
        if job.terminated_ms.is_none() && outcome.problems.iter().all(|problem| problem.is_bug()) {
            self.tonight_mut().prevented_checks.extend(unevaluated);
        }
        let recipe = job.task.recipe_as_run();
        let command = recipe.schedule.is_none().then(|| recipe.command_line(&self.settings, None));
        for text in &result.summary.warnings {
            self.tonight_mut().add_warning(text, command.clone());
        }
    }

    /// A replay at speed 1 may fail in another way than the run itself.
    fn record_replays_at_speed_1(&mut self, job: &Job, outcome: &ChildRun) -> anyhow::Result<()> {
        let Some(dir) = &outcome.dir else { return Ok(()) };
        let mut replays = ChildRun::failures_in(&dir.join(REAL_TIME_DIR));
        for replay in &mut replays {
            replay
                .problems
                .retain(|other| outcome.problems.iter().all(|own| own.signature != other.signature));
            replay.named_problems.clear();
        }
        self.record_inner_replays(job, replays)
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

    fn finish_replay(
        &mut self,
        job: &Job,
        signature: &str,
        until_ms: u64,
        outcome: &ChildRun,
        confirmation: Option<Recipe>,
    ) -> anyhow::Result<()> {
        self.log(&job.task, outcome.problems.first().map_or("passed", |problem| &problem.signature));
        if let Some(group) = self.tonight_mut().groups.get_mut(signature)
            && let Some(failed) = has_reproduced(job, outcome, signature, group.code)
        {
            group.record_replay(failed);
        }
        self.record_new_failures(job, outcome, confirmation)?;
        if outcome.load_ms() > 0 {
            self.follow_ups.extend(self.next_replay(signature, until_ms));
        }
        Ok(())
    }

    /// `confirmation` is the recipe that must confirm the run's failures in real time, if they need that.
    fn finish_run(
        &mut self,
        job: &Job,
        profile: &str,
        retry_of: Option<&[String]>,
        outcome: &ChildRun,
        confirmation: Option<Recipe>,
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
        if outcome.result.is_some() && outcome.load_ms() > 0 {
            self.scheduler.note_setup(time_ms.saturating_sub(outcome.load_ms() + outcome.audit_ms()));
        }
        let weak = if stats.weak_runs > 0 { " but weak" } else { "" };
        if outcome.code == 0 && outcome.result.is_none() {
            self.log(&job.task, &format!("passed{weak}, {} crash states", stats.counts.crash_states));
        } else if outcome.code == 0 {
            let overhead_ms = time_ms.saturating_sub(job.task.time_ms);
            self.overhead_ms = Some(self.overhead_ms.map_or(overhead_ms, |ms| ms.midpoint(overhead_ms)));
            self.scheduler.note_episodes(profile, &outcome.episodes_ms());
            let (operations, faults) = (stats.counts.operations, stats.counts.faults);
            let conditions = outcome.conditions().map(|line| format!(" ({line})")).unwrap_or_default();
            self.log(
                &job.task,
                &format!("passed{weak}, {operations} operations, {faults} faults{conditions}"),
            );
        }
        let mut problems = Vec::from_iter(&outcome.problems);
        if let Some(signature) = outcome.known_failure().filter(|_| confirmation.is_none()) {
            self.log(&job.task, &format!("ended early, probably by group {}", group_id(signature)));
            // The night has asked for that, so it needs neither a group nor a retry.
            problems.retain(|problem| problem.cause != Cause::Undecided);
        }
        // A replay or a retry says nothing about how often the search meets a failure.
        let is_search = job.task.recipe.schedule.is_none() && retry_of.is_none();
        let searched = if is_search { outcome.result.as_ref() } else { None };
        if let Some((run, signature)) = searched.zip(outcome.known_failure()) {
            self.repeats.note_sighting(signature, Circumstances::of(run, None));
        }
        for problem in &problems {
            // Under an entry with conditions, the same symptom may be another bug next time.
            let is_settled =
                self.known.always_accepts(problem) || self.accepting(job, outcome, problem).is_none();
            if problem.cause == Cause::Cluster && is_settled && !job.task.is_crash_test() {
                self.repeats.note_known(&problem.signature);
            }
            if let Some(run) = searched
                && problem.is_bug()
                && is_settled
            {
                self.repeats.note_sighting(&problem.signature, Circumstances::of(run, Some(problem)));
            }
        }
        let unaccepted = self.record_problems(job, profile, outcome, &problems)?;
        if unaccepted.is_empty() {
            for signature in retry_of.filter(|_| !is_inconclusive(outcome.code)).unwrap_or_default() {
                self.tonight_mut().groups.entry(signature.clone()).and_modify(|group| group.transient += 1);
            }
            return Ok(());
        }
        let signatures = retriable(&unaccepted);
        let is_final = job.killed.is_some() || retry_of.is_some() || signatures.len() < unaccepted.len();
        if !is_final || confirmation.is_some() {
            self.queue_retry(
                job,
                profile,
                confirmation.unwrap_or_else(|| job.task.recipe.clone()),
                signatures,
            );
        }
        if is_final && self.settings.fail_fast {
            self.final_state.get_or_insert(State::Finished);
        }
        Ok(())
    }

    /// Ends the stalls of all optional profiles, because each further run with them would be weak too.
    fn give_up_stalls(&mut self, job: &Job, profile: &str, reason: String) {
        let pointless = self.scheduler.give_up_stalls();
        for name in &pointless {
            self.tonight_mut().profiles.entry(name.clone()).or_default().skipped = Some(reason.clone());
        }
        // The scheduler cannot remove stalls that a configuration asks for in other words.
        let is_removed = job.task.recipe.args.iter().any(|arg| arg == STALLS);
        if is_removed && pointless.iter().all(|name| name != profile) {
            self.log(&job.task, &format!("not counted: {reason}"));
            self.scheduler.charge(profile, self.now_ms() - job.started_ms);
        } else {
            self.skip(job, profile, reason);
        }
    }

    fn skip(&mut self, job: &Job, profile: &str, reason: String) {
        self.log(&job.task, &format!("skipped for the rest of the night: {reason}"));
        self.tonight_mut().profiles.entry(profile.to_owned()).or_default().skipped = Some(reason);
    }
}

/// Returns whether a replay has shown the failure of a group, or `None` if it has not got far enough to tell.
fn has_reproduced(job: &Job, outcome: &ChildRun, signature: &str, code: u8) -> Option<bool> {
    if outcome.reproduces(signature, code) {
        return Some(true);
    }
    let is_whole =
        job.terminated_ms.is_none() && outcome.has_verdict() && outcome.unevaluated_checks().is_empty();
    (is_whole && !is_inconclusive(outcome.code)).then_some(false)
}
