//! Keeps a speed that the night chose from producing a finding against a correct system.
//!
//! Some clocks stay real at a higher speed, such as the times of files, and a correct program that compares them with its
//! own can fail in any way. A failure at such a speed therefore counts only once the system has shown it in real time:
//!
//! 1. The run itself replays its last faults at speed 1. If that fails, or the night has the group already, it counts.
//! 2. Otherwise the run is recorded as inconclusive, and the night returns to speed 1.
//! 3. A retry runs the whole schedule at speed 1. What it finds counts, and if it passes, so does the night.

use ordeal_output::exit::Cause;
use ordeal_output::problem::Problem;
use ordeal_results::artifacts::Recurrence;

use super::Runner;
use super::job::{Job, Purpose, Task};
use crate::nightly::child_run::ChildRun;
use crate::nightly::profiles::FAST_OUTAGES;
use crate::nightly::record::Recipe;

const REASON: &str = "a failure at a higher speed has not shown in real time";

impl Runner<'_> {
    /// Makes each failure of a run inconclusive that a speed of the night's choice may have caused. If there is one, it
    /// returns to speed 1, and gives the recipe that must confirm the failure.
    pub(super) fn doubt_failures(&mut self, job: &Job, outcome: &mut ChildRun) -> Option<Recipe> {
        let speed = outcome.speed_factor();
        let replay = outcome.at_speed_1();
        let has_failed_in_real_time = replay.is_some_and(|replay| replay.result >= Recurrence::OtherFailure);
        if speed == 1 || !job.task.recipe_as_run().is_speed_chosen || has_failed_in_real_time {
            return None;
        }
        // A run that only missed deadlines has made itself inconclusive after its replays.
        let mut has_doubt = replay.is_some() && outcome.code == Cause::Undecided.code();
        for at in 0..outcome.problems.len() {
            if outcome.problems[at].is_bug() && !self.is_established(job, outcome, &outcome.problems[at]) {
                let problem = &mut outcome.problems[at];
                let text = format!("unconfirmed failure at speed {speed}: {}", problem.headline());
                *problem = Problem { log: problem.log.take(), ..Problem::of(Cause::Undecided, text) };
                has_doubt = true;
            }
        }
        if !has_doubt {
            return None;
        }
        outcome.named_problems.clear();
        let bug = outcome.problems.iter().find(|problem| problem.is_bug());
        outcome.code = bug.map_or(Cause::Undecided, |problem| problem.cause).code();
        self.return_to_real_time();
        Some(self.recipe_of_failure(job, outcome))
    }

    /// Queues a second attempt, which settles the groups with these signatures. It decides whether the night fails, so it
    /// gets no speed that a night chose.
    pub(super) fn queue_retry(&mut self, job: &Job, profile: &str, recipe: Recipe, signatures: Vec<String>) {
        let purpose =
            Purpose::Explore { profile: profile.to_owned(), speed: None, retry_of: Some(signatures) };
        let time_ms = job.task.time_ms.max(recipe.time_ms());
        self.follow_ups.push_back(Task { purpose, recipe, time_ms }.without_chosen_speed());
    }

    /// Returns whether a failure needs no confirmation, because tonight has had one or the user accepts it.
    fn is_established(&self, job: &Job, outcome: &ChildRun, problem: &Problem) -> bool {
        self.tonight().is_failed_by(&problem.signature) || self.accepting(job, outcome, problem).is_some()
    }

    fn return_to_real_time(&mut self) {
        if !self.speed.has_given_up() {
            self.speed.give_up();
            self.say(&format!("speed 1, because {REASON}"));
        }
        if let Some(stats) = self.tonight_mut().profiles.get_mut(FAST_OUTAGES) {
            stats.skipped.get_or_insert_with(|| REASON.to_owned());
        }
    }
}
