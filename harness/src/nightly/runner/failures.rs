//! Adds the problems of a run to their groups, and keeps its files.

use std::collections::BTreeMap;
use std::fs;

use ordeal_output::checks::{Check, CheckResult};
use ordeal_output::exit::Cause;
use ordeal_output::problem::Problem;
use ordeal_results::artifacts::RunDir;
use ordeal_results::verdict::occurrences;

use super::Runner;
use super::job::{Job, Purpose};
use crate::nightly::child_run::ChildRun;
use crate::nightly::circumstances::Circumstances;
use crate::nightly::known::{Failure, KnownFailure};
use crate::nightly::record::{self, Example, Recipe, TRIAGE, group_id, is_bug, is_inconclusive};
use crate::nightly::retention;
use crate::nightly::store::at;
use crate::run::child::STDERR;

impl Runner<'_> {
    /// Returns the entry of `[[known]]` that accepts a problem of a run.
    pub(super) fn accepting(
        &self,
        job: &Job,
        outcome: &ChildRun,
        problem: &Problem,
    ) -> Option<&KnownFailure> {
        let profile = job.task.recipe.profile.as_deref();
        self.known.accepting(&Failure { problem, profile, run: outcome.result.as_ref() })
    }

    /// Only the gravest anomaly of a history is a problem, and it stands for any check that was not evaluated. If it is
    /// accepted, neither the other anomalies nor assertions that could not be read must go with it.
    pub(super) fn add_hidden_problems(&self, job: &Job, outcome: &mut ChildRun) {
        let (Some(result), Some(first)) = (&outcome.result, outcome.problems.first()) else { return };
        if self.accepting(job, outcome, first).is_none() {
            return;
        }
        for problem in occurrences::lesser_anomalies(result) {
            if outcome.problems.iter().all(|other| other.signature != problem.signature) {
                outcome.problems.push(problem);
            }
        }
        // A crash may explain those, but a wrong answer cannot.
        if outcome.problems.iter().all(|problem| problem.cause == Cause::NotLinearizable) {
            let assertions = result.summary.checks.iter().find(|it| it.check == Check::Assertions);
            let reason = assertions.and_then(CheckResult::own_reason);
            outcome.problems.extend(reason.map(|reason| Problem::of(Cause::Undecided, reason)));
        }
    }

    /// Records what a replay has shown that the night has not. Replays must not raise the count of a group.
    /// `confirmation` is the recipe that must confirm its failures in real time, if they need that.
    pub(super) fn record_new_failures(
        &mut self,
        job: &Job,
        outcome: &ChildRun,
        confirmation: Option<Recipe>,
    ) -> anyhow::Result<()> {
        let mut new = Vec::new();
        for problem in &outcome.problems {
            let is_seen = match self.accepting(job, outcome, problem) {
                Some(_) => self.tonight().groups.contains_key(&problem.signature),
                None => self.tonight().is_failed_by(&problem.signature),
            };
            let is_doubted = confirmation.is_some() && problem.cause == Cause::Undecided;
            if is_doubted || (problem.is_bug() && !is_seen) {
                new.push(problem);
            }
        }
        let unaccepted = self.record_problems(job, TRIAGE, outcome, &new)?;
        if let Some(recipe) = confirmation {
            self.queue_retry(job, TRIAGE, recipe, retriable(&unaccepted));
        }
        Ok(())
    }

    /// Records the failures of replays that a job has made itself, while it shrank a failure or tried it at speed 1.
    pub(super) fn record_inner_replays(&mut self, job: &Job, replays: Vec<ChildRun>) -> anyhow::Result<()> {
        for mut replay in replays {
            self.add_hidden_problems(job, &mut replay);
            let confirmation = self.doubt_failures(job, &mut replay);
            replay.id = Some(self.next_id());
            self.record_new_failures(job, &replay, confirmation)?;
        }
        Ok(())
    }

    /// Adds some problems of a run to their groups. Returns the signatures and exit codes of those that are not accepted.
    pub(super) fn record_problems(
        &mut self,
        job: &Job,
        profile: &str,
        outcome: &ChildRun,
        chosen: &[&Problem],
    ) -> anyhow::Result<BTreeMap<String, u8>> {
        let mut unaccepted = BTreeMap::new();
        if chosen.is_empty() {
            return Ok(unaccepted);
        }
        // An entry may need the run's files, which are about to move.
        let reason_for = |problem| self.accepting(job, outcome, problem).map(|entry| entry.reason.clone());
        let reasons = Vec::from_iter(outcome.problems.iter().map(reason_for));
        let run = self.keep_run(job, profile, outcome)?;
        for (at, (problem, reason)) in outcome.problems.iter().zip(reasons).enumerate() {
            if chosen.iter().all(|other| other.signature != problem.signature) {
                continue;
            }
            let named = outcome.named_problems.get(at).filter(|named| named.message != problem.message);
            let example = Example {
                is_secondary: at > 0,
                is_accepted: reason.is_some(),
                named_message: named.map(record::message),
                image: outcome.image(at),
                ..run.clone()
            };
            let signature = self.tonight_mut().add_problem(problem, example);
            self.log(&job.task, &format!("{signature} (group {})", group_id(&signature)));
            if reason.is_none() {
                self.note_near_entries(problem, &signature);
                unaccepted.insert(signature.clone(), problem.cause.code());
            }
            let group = self.tonight_mut().groups.get_mut(&signature).expect("the problem has joined it");
            group.accepted = reason.or(group.accepted.take());
            // The replays looked for the most serious problem.
            if at == 0
                && let Some(replay) = outcome.at_speed_1()
            {
                group.note_speed_1(replay);
            }
        }
        Ok(unaccepted)
    }

    /// Returns the recipe that repeats a run, with the faults that it executed.
    pub(super) fn recipe_of_failure(&self, job: &Job, outcome: &ChildRun) -> Recipe {
        let mut recipe = job.task.recipe_as_run();
        let Some(result) = &outcome.result else { return recipe };
        // The executed schedule of a set-up error may lack the fault that failed.
        if result.summary.scenario.is_some() || is_inconclusive(result.summary.exit) {
            return recipe;
        }
        recipe.is_speed_chosen &= outcome.speed_factor() > 1;
        match fs::read_to_string(result.dir.schedule()) {
            Ok(schedule) => recipe.with_schedule(&schedule, &self.settings.target),
            Err(_) => recipe,
        }
    }

    /// Moves the files of a run into the store.
    pub(super) fn keep_run(&self, job: &Job, profile: &str, outcome: &ChildRun) -> anyhow::Result<Example> {
        let replay_ms = outcome.at_speed_1().map_or(0, |replay| replay.time_ms);
        let job_ms = (self.now_ms() - job.started_ms).saturating_sub(replay_ms);
        let example = Example {
            id: outcome.id.clone().unwrap_or_else(|| job.id.clone()),
            profile: profile.to_owned(),
            time_ms: if outcome.id.is_some() { outcome.length_ms() } else { job_ms },
            message: outcome.message(),
            recipe: self.recipe_of_failure(job, outcome),
            ..Example::default()
        };
        let run = outcome.dir.as_ref().unwrap_or(&job.process.dir);
        let kept = self.store.failure(&example.id);
        if outcome.id.is_none() {
            fs::rename(job.process.dir.join(STDERR), run.join(STDERR)).map_err(at(&kept))?;
        }
        retention::adopt(run, &kept, matches!(job.task.purpose, Purpose::Canary)).map_err(at(&kept))?;
        Ok(example)
    }

    /// Moves the result of a shrink from its copy of an example to the example itself, which it then describes.
    pub(super) fn keep_shrunk_run(&mut self, job: &Job, signature: &str, id: &str) -> anyhow::Result<()> {
        let Some(shrunk) = RunDir::new(job.process.dir.clone()).shrunk_run() else { return Ok(()) };
        if let Some(problem) = shrunk.problems.iter().find(|problem| problem.signature == signature) {
            self.repeats.note_shrunk(signature, &Circumstances::of(&shrunk, Some(problem)));
        }
        let kept = self.store.failure(id);
        retention::adopt_shrunk_run(&job.process.dir, &kept).map_err(at(&kept))?;
        let Some(at) = shrunk.problems.iter().position(|problem| problem.signature == signature) else {
            return Ok(());
        };
        let named = record::message(&shrunk.clone().named().problems[at]);
        let mut examples =
            self.tonight_mut().groups.get_mut(signature).into_iter().flat_map(|it| &mut it.examples);
        if let Some(example) = examples.find(|example| example.id == id) {
            example.message = record::message(&shrunk.problems[at]);
            example.named_message = (named != example.message).then_some(named);
            example.output = record::output(&shrunk.problems[at]);
        }
        Ok(())
    }

    /// Notes the entries that a user may have expected to accept a problem, so that the report can say why they do not.
    fn note_near_entries(&mut self, problem: &Problem, signature: &str) {
        let tonight = self.records.last_mut().expect("tonight has a record");
        for text in self.known.ambiguous_for(problem) {
            tonight.ambiguous_known.entry(text.to_owned()).or_default().insert(signature.to_owned());
        }
        if let Some(group) = tonight.groups.get_mut(signature) {
            group.accepted_only_with = self.known.conditions_for(problem);
        }
    }
}

/// Returns the signatures that a retry can clear. A busy machine can cause a set-up error, an unknown verdict or a missed
/// limit, but no bug.
pub(super) fn retriable(codes: &BTreeMap<String, u8>) -> Vec<String> {
    let passing = codes.iter().filter(|&(_, &code)| !is_bug(code) && code != Cause::OwnBug.code());
    passing.map(|(signature, _)| signature.clone()).collect()
}
