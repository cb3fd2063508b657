//! Decides which problems of a run count, and adds them to their groups.
//!
//! Some clocks stay real at a higher speed, such as the times of files, and a correct program that compares them with its
//! own can fail in any way. A failure at a speed that the night chose therefore counts only once the system has shown it in
//! real time:
//!
//! 1. The run itself replays its last faults at speed 1. If that fails, or the night has the group already, it counts.
//! 2. Otherwise the run is recorded as inconclusive, and the night returns to speed 1.
//! 3. A retry runs the whole schedule at speed 1. What it finds counts. If it passes, that clears a failure of the cluster.
//!    A wrong answer stays inconclusive, because a rare race need not recur.

use std::collections::BTreeMap;

use ordeal_output::exit::Cause;
use ordeal_output::problem::Problem;
use ordeal_results::artifacts::Recurrence;

use super::jobs::Job;
use super::journal::Journal;
use super::messages::Command;
use crate::known::Known;
use crate::outcome::{Failure, Outcome};
use crate::recipe::{Recipe, Request};
use crate::record::{Example, Record, is_bug};
use crate::task::Purpose;
use ordeal_reproduce::names::group_id;

/// A run whose result is being recorded: a job's own, or a replay that the job has made.
pub(super) struct Finished<'a> {
    pub(super) job: &'a Job,
    pub(super) outcome: Outcome,
    /// The name under which to keep a replay.
    replay_id: Option<String>,
    /// The recipe that must confirm its failures in real time, if they need that.
    pub(super) confirmation: Option<Recipe<Request>>,
    /// The signatures of its violations that have become inconclusive.
    doubted_violations: Vec<String>,
    known: &'a Known,
}

/// The signatures and the exit codes of the problems that no entry accepts.
#[derive(Default)]
pub(super) struct Unaccepted(BTreeMap<String, u8>);

impl<'a> Finished<'a> {
    /// Completes the problems of a run, and makes those inconclusive that need a confirmation.
    pub(super) fn new(
        journal: &Journal,
        known: &'a Known,
        job: &'a Job,
        outcome: Outcome,
        replay_id: Option<String>,
    ) -> Finished<'a> {
        let mut finished =
            Finished { job, outcome, replay_id, confirmation: None, doubted_violations: Vec::new(), known };
        finished.add_hidden_problems();
        if finished.doubt_failures(journal.tonight()) {
            finished.confirmation = Some(finished.recipe(journal));
        }
        finished
    }

    /// Returns the reason of the entry of `[[known]]` that accepts one of its failures.
    pub(super) fn acceptance(&self, failure: &Failure) -> Option<&str> {
        let entry = self.known.accepting(failure, self.job.task.recipe.profile.as_deref())?;
        Some(&entry.reason)
    }

    /// Returns whether a failure will be treated in the same way whenever it comes again. Under an entry with conditions,
    /// the same symptom may be another bug next time.
    pub(super) fn is_settled(&self, failure: &Failure) -> bool {
        self.known.always_accepts(&failure.problem) || self.acceptance(failure).is_none()
    }

    /// Returns whether a replay's failure tells the night something. Replays must not raise the count of a group.
    pub(super) fn is_news(&self, failure: &Failure, tonight: &Record) -> bool {
        let problem = &failure.problem;
        let is_seen = match self.acceptance(failure) {
            Some(_) => tonight.groups.contains_key(&problem.signature),
            None => tonight.is_failed_by(&problem.signature),
        };
        let is_doubted = self.confirmation.is_some() && problem.cause == Cause::Undecided;
        is_doubted || (problem.is_bug() && !is_seen)
    }

    /// Adds the chosen failures to their groups, and keeps the run if there are any.
    pub(super) fn record(&self, journal: &mut Journal, profile: &str, chosen: &[&Failure]) -> Unaccepted {
        let mut unaccepted = Unaccepted::default();
        if chosen.is_empty() {
            return unaccepted;
        }
        let run = self.keep(journal, profile);
        for failure in chosen {
            let problem = &failure.problem;
            let reason = self.acceptance(failure);
            let is_secondary = problem.signature != self.outcome.failures[0].problem.signature;
            let example = Example {
                is_secondary,
                is_accepted: reason.is_some(),
                named_message: failure.named_message.clone(),
                image: failure.image.clone(),
                ..run.clone()
            };
            let signature = journal.tonight_mut().add_problem(problem, example);
            journal.log(&self.job.task.purpose, &format!("{signature} (group {})", group_id(&signature)));
            let tonight = journal.tonight_mut();
            let group = tonight.groups.get_mut(&signature).expect("the problem has joined it");
            // The replays looked for the most serious problem.
            if !is_secondary && let Some(replay) = self.outcome.at_speed_1() {
                group.note_speed_1(replay);
            }
            if let Some(reason) = reason {
                group.accepted = Some(reason.to_owned());
                continue;
            }
            // The report says why the entries that a user may have expected to accept it do not.
            group.accepted_only_with = self.known.conditions_for(problem);
            for text in self.known.ambiguous_for(problem) {
                tonight.ambiguous_known.entry(text.to_owned()).or_default().insert(signature.clone());
            }
            unaccepted.0.insert(signature, problem.cause.code());
        }
        unaccepted
    }

    /// Returns those of its failures that a retry which passes clears.
    pub(super) fn clearable(&self, unaccepted: &Unaccepted) -> Vec<String> {
        let mut signatures = unaccepted.retriable();
        signatures.retain(|signature| !self.doubted_violations.contains(signature));
        signatures
    }

    /// Has the files of the run moved into the store, and returns its entry for the record.
    pub(super) fn keep(&self, journal: &mut Journal, profile: &str) -> Example {
        let Finished { job, outcome, .. } = self;
        let time_ms = match (&self.replay_id, &outcome.run) {
            (Some(_), Some(run)) => run.length_ms,
            _ => (journal.now_ms() - job.started_ms).saturating_sub(outcome.replay_ms()),
        };
        let id = self.replay_id.as_ref().unwrap_or(&job.id);
        journal.commands.push(Command::Keep {
            job: job.id.clone(),
            dir: outcome.dir.clone(),
            id: id.clone(),
            is_canary: matches!(job.task.purpose, Purpose::Canary),
        });
        Example {
            id: id.clone(),
            profile: profile.to_owned(),
            time_ms,
            message: outcome.message(),
            recipe: self.recipe(journal).stored(),
            ..Example::default()
        }
    }

    /// Returns the recipe that repeats the run, with the faults that it executed.
    fn recipe(&self, journal: &Journal) -> Recipe<Request> {
        let mut recipe = self.job.task.recipe_as_run();
        let Some(run) = &self.outcome.run else { return recipe };
        // The executed schedule of a run that was inconclusive by itself may lack the fault that failed.
        let (Some(schedule), true) = (&run.schedule, run.is_conclusive) else { return recipe };
        recipe.is_speed_chosen &= run.speed.is_some();
        recipe.with_schedule(schedule.clone(), &journal.target)
    }

    /// Only the gravest anomaly of a history is a problem, and it stands for any check that was not evaluated. If it is
    /// accepted, neither the other anomalies nor assertions that could not be read must go with it.
    fn add_hidden_problems(&mut self) {
        if self.outcome.failures.first().is_none_or(|first| self.acceptance(first).is_none()) {
            return;
        }
        let Outcome { failures, lesser_anomalies, unread_assertions, .. } = &mut self.outcome;
        for anomaly in lesser_anomalies.drain(..) {
            if failures.iter().all(|other| other.problem.signature != anomaly.problem.signature) {
                failures.push(anomaly);
            }
        }
        // A crash may explain those, but a wrong answer cannot.
        if failures.iter().all(|failure| failure.problem.cause == Cause::NotLinearizable) {
            failures.extend(unread_assertions.take());
        }
    }

    /// Makes each failure inconclusive that a speed of the night's choice may have caused. Returns whether there is one.
    fn doubt_failures(&mut self, tonight: &Record) -> bool {
        let speed = self.outcome.speed();
        let replay = self.outcome.at_speed_1();
        let task = &self.job.task;
        let is_chosen = task.chosen_speed().is_some() || task.recipe.is_speed_chosen;
        if speed == 1 || !is_chosen || replay.is_some_and(|replay| replay.result >= Recurrence::OtherFailure)
        {
            return false;
        }
        // A run that only missed deadlines has made itself inconclusive after its replays.
        let mut has_doubt = replay.is_some() && self.outcome.is(Cause::Undecided);
        for at in 0..self.outcome.failures.len() {
            let failure = &self.outcome.failures[at];
            let is_established =
                tonight.is_failed_by(&failure.problem.signature) || self.acceptance(failure).is_some();
            if failure.problem.is_bug() && !is_established {
                let text = format!("unconfirmed failure at speed {speed}: {}", failure.problem.headline());
                let problem =
                    Problem { log: failure.problem.log.clone(), ..Problem::of(Cause::Undecided, text) };
                if failure.problem.cause == Cause::NotLinearizable {
                    self.doubted_violations.push(problem.signature.clone());
                }
                self.outcome.failures[at] = Failure { problem, named_message: None, ..failure.clone() };
                has_doubt = true;
            }
        }
        if has_doubt {
            let bug = self.outcome.problems().find(|problem| problem.is_bug());
            self.outcome.code = bug.map_or(Cause::Undecided, |problem| problem.cause).code();
        }
        has_doubt
    }
}

impl Unaccepted {
    pub(super) fn count(&self) -> usize {
        self.0.len()
    }

    /// Returns the signatures that a retry can clear. A busy machine can cause a set-up error, an unknown verdict or a
    /// missed limit, but no bug.
    pub(super) fn retriable(&self) -> Vec<String> {
        let passing = self.0.iter().filter(|&(_, &code)| !is_bug(code) && code != Cause::OwnBug.code());
        passing.map(|(signature, _)| signature.clone()).collect()
    }
}
