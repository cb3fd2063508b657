//! The canary: a weakened system that must show a violation, or else the night could not have seen one.
//!
//! It proves only that, so it gets little time, and ends at its first violation. The weakened system still has the bugs
//! of the real one, though. If the canary fails in any other way, its faults are tried on the real configuration.

use std::fs;

use ordeal_output::exit::Cause;
use ordeal_plan::TIME_MS_MIN;

use super::Runner;
use super::job::{Job, Purpose, Task};
use crate::nightly::child_run::ChildRun;
use crate::nightly::config::{Time, flag_name};
use crate::nightly::record::{Recipe, State};

/// The profile under which the trials on the real configuration are counted.
pub(super) const CANARY_FAULTS: &str = "the canary's faults";
const ATTEMPTS_MAX: u32 = 3;
/// The attempts get one part in this many of the budget.
const BUDGET_DIVISOR: u64 = 20;
/// An attempt may last this long, however short the night.
const SHORT_RUN_MS: u64 = 30_000;
/// The settings of a schedule that shape the faults and the load. Any other may be what weakens the system.
const HARMLESS_SETTINGS: &str = "nodes groups replicas shards seed strategy faults failover vary time speed clients keys rate op-timeout net";

impl Runner<'_> {
    pub(super) fn queue_canary(&mut self) {
        let mut args = self.settings.config.canary().to_vec();
        if args.is_empty() || self.tonight().canary.caught {
            return;
        }
        let Some(time_ms) = self.canary_time_ms() else {
            if self.settings.fail_fast && self.follow_ups.is_empty() {
                self.final_state.get_or_insert(State::Finished);
            }
            return;
        };
        if args.iter().all(|arg| flag_name(arg) != "--time") {
            args.push(format!("--time={}", Time(time_ms)));
        }
        let recipe = Recipe::of_run(self.settings.config.with_speed(args));
        self.follow_ups.push_back(Task { purpose: Purpose::Canary, recipe, time_ms });
    }

    pub(super) fn finish_canary(&mut self, job: &Job, outcome: &ChildRun) -> anyhow::Result<()> {
        let caught = outcome.code == Cause::NotLinearizable.code();
        let error = (!caught && outcome.code != 0).then(|| outcome.message());
        let text = if caught { "caught, as expected" } else { "passed, but must fail" };
        self.log(&job.task, error.as_deref().unwrap_or(text));
        if let Some(failure) = outcome.cluster_failure() {
            self.tonight_mut()
                .add_warning(&format!("the canary's weakened system also failed: {failure}"), None);
            if let Some(recipe) = self.on_real_configuration(job, outcome) {
                self.log(&job.task, "trying its faults on the real configuration");
                let purpose =
                    Purpose::Explore { profile: CANARY_FAULTS.to_owned(), speed: None, retry_of: None };
                self.follow_ups.push_front(Task { purpose, time_ms: recipe.time_ms(), recipe });
            }
        }
        let run = self.keep_run(job, &job.task.label(), outcome)?;
        let canary = &mut self.tonight_mut().canary;
        canary.runs.push(run);
        canary.attempts += 1;
        canary.caught = caught;
        canary.error = error;
        self.queue_canary();
        Ok(())
    }

    /// Returns the length of the next attempt, if there may be one. Each is twice as long as the last.
    fn canary_time_ms(&self) -> Option<u64> {
        let tonight = self.tonight();
        let attempts = tonight.canary.attempts;
        let short_ms = self.settings.run_ms.min(SHORT_RUN_MS);
        let share_ms = (self.settings.budget_ms / BUDGET_DIVISOR).saturating_sub(tonight.usage.canary_ms);
        // An attempt also needs the time to start and to recover.
        let overhead_ms =
            tonight.canary.runs.last().map_or(0, |run| run.time_ms.saturating_sub(run.recipe.time_ms()));
        let available_ms = share_ms.saturating_sub(overhead_ms);
        // A slow system gets through few episodes in an attempt, so one that has passed says little, and would fail
        // the night. Only an attempt that has failed in another way is likely to do that again.
        if attempts >= ATTEMPTS_MAX
            || (available_ms < short_ms && tonight.canary.error.is_some() && attempts > 0)
        {
            return None;
        }
        let time_ms = (self.settings.run_ms << attempts).min(available_ms.max(short_ms));
        Some(time_ms.min(self.left_ms() / 3).max(TIME_MS_MIN))
    }

    /// Returns the recipe that injects the faults of a canary's run into the real system, if that must survive them.
    fn on_real_configuration(&self, job: &Job, outcome: &ChildRun) -> Option<Recipe> {
        let result = outcome.result.as_ref()?;
        let is_opt_in = |name: &str| self.settings.opt_in_faults.iter().any(|kind| kind == name);
        if result.verified_faults().iter().any(|count| is_opt_in(count.kind.name())) {
            return None;
        }
        let args = &job.task.recipe.args;
        let has_own_workload = args.iter().any(|arg| ["--workload", "--schedule"].contains(&flag_name(arg)));
        let text = fs::read_to_string(result.dir.schedule()).ok()?;
        let mut lines = Vec::new();
        for line in text.lines() {
            let is_kept = match line.strip_prefix("set ").and_then(|setting| setting.split(' ').next()) {
                Some("workload") => !has_own_workload,
                Some(name) => HARMLESS_SETTINGS.split(' ').any(|harmless| harmless == name),
                None => true,
            };
            if is_kept {
                lines.push(line);
            }
        }
        Some(job.task.recipe.with_schedule(&lines.join("\n"), &self.settings.target))
    }
}
