//! The canary: a weakened system that must show a violation, or else the night could not have seen one.
//!
//! It proves only that, so it gets little time, and ends at its first violation. The weakened system still has the bugs
//! of the real one, though. If the canary fails in any other way, its faults are tried on the real configuration.

use std::time::Duration;

use ordeal_plan::{Options, Schedule, TIME_MS_MIN};
use ordeal_run::request::RunRequest;

use super::journal::Journal;
use crate::outcome::Outcome;
use crate::recipe::Recipe;
use crate::record::Record;
use crate::task::{Purpose, Task};

/// The profile under which the trials on the real configuration are counted.
pub(super) const CANARY_FAULTS: &str = "the canary's faults";
const ATTEMPTS_MAX: u32 = 3;
/// The attempts get one part in this many of the budget.
const BUDGET_DIVISOR: u64 = 20;
/// An attempt may last this long, however short the night.
const SHORT_RUN_MS: u64 = 30_000;

/// Returns the next attempt of a canary that has not been caught, if there may be one. Flags that cannot be parsed are
/// the canary's error.
pub(super) fn next_attempt(tonight: &mut Record, left_ms: u64) -> Option<Task> {
    let time_ms = attempt_ms(tonight, left_ms)?;
    let config = &tonight.settings.config;
    let mut request = match RunRequest::parse(config.canary()) {
        Ok(request) => request,
        Err(error) => {
            tonight.canary.error = Some(error.to_string());
            return None;
        }
    };
    if !request.options.auto_time {
        request.options.time.get_or_insert(Duration::from_millis(time_ms));
    }
    config.add_speed(&mut request);
    Some(Task { purpose: Purpose::Canary, recipe: Recipe::of(request.into()), time_ms })
}

/// Returns the task that injects the faults of an attempt into the real system, if that must survive them.
pub(super) fn on_real_configuration(journal: &Journal, attempt: &Task, outcome: &Outcome) -> Option<Task> {
    let run = outcome.run.as_ref()?;
    let opt_in_faults = &journal.settings().opt_in_faults;
    if run.verified_kinds.iter().any(|kind| opt_in_faults.iter().any(|name| name == kind.name())) {
        return None;
    }
    let Schedule { options, entries } = run.schedule.clone()?;
    let request = attempt.recipe.request.run()?;
    let has_own_workload = request.options.workload.is_some() || request.schedule.is_some();
    // These settings shape the faults and the load. Any other may be what weakens the system.
    let mut harmless = Options {
        nodes: options.nodes,
        groups: options.groups,
        replicas: options.replicas,
        shards: options.shards,
        seed: options.seed,
        strategy: options.strategy,
        episode_faults: options.episode_faults,
        failover: options.failover,
        vary: options.vary,
        time: options.time,
        auto_time: options.auto_time,
        speed: options.speed,
        clients: options.clients,
        keys: options.keys,
        rate: options.rate,
        op_timeout: options.op_timeout,
        ..Options::default()
    };
    if !has_own_workload {
        harmless.workload = options.workload;
    }
    let recipe = attempt.recipe.with_schedule(Schedule { options: harmless, entries }, &journal.target);
    Some(Task { purpose: Purpose::explore(CANARY_FAULTS), time_ms: recipe.time_ms(), recipe })
}

/// Returns the length of the next attempt, if there may be one. Each is twice as long as the last.
fn attempt_ms(tonight: &Record, left_ms: u64) -> Option<u64> {
    let Record { settings, canary, usage, .. } = tonight;
    let short_ms = settings.run_ms.min(SHORT_RUN_MS);
    let share_ms = (settings.budget_ms / BUDGET_DIVISOR).saturating_sub(usage.canary_ms);
    // An attempt also needs the time to start and to recover.
    let overhead_ms = canary.runs.last().map_or(0, |run| run.time_ms.saturating_sub(run.recipe.time_ms()));
    let available_ms = share_ms.saturating_sub(overhead_ms);
    // A slow system gets through few episodes in an attempt, so one that has passed says little, and would fail
    // the night. Only an attempt that has failed in another way is likely to do that again.
    if canary.attempts >= ATTEMPTS_MAX
        || (available_ms < short_ms && canary.error.is_some() && canary.attempts > 0)
    {
        return None;
    }
    let time_ms = (settings.run_ms << canary.attempts).min(available_ms.max(short_ms));
    Some(time_ms.min(left_ms / 3).max(TIME_MS_MIN))
}
