//! Chooses the next task.
//!
//! A free job takes the first of: a follow-up (the canary, a retry, a replay), a stored failure, a group to
//! shrink, a new run. After the budget, only a shrink may still start.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use ordeal_plan::Start;
use ordeal_run::request::{AfterFailure, Guidance, RunRequest, SkippedReplays};

use super::jobs::{Jobs, overtime_ms};
use super::journal::Journal;
use super::messages::Work;
use super::repeats::Repeats;
use super::scheduler::{Draw, Scheduler};
use super::skipped_replays;
use super::speed::SpeedChoice;
use crate::config::has_own_speed;
use crate::recipe::{Recipe, Request};
use crate::record::{Example, ProfileStats, Record, STORED};
use crate::task::{Purpose, Task};
use crate::triage::{self, RATE_REPLAYS};

/// The time by which a run is expected to exceed its `--time`, until one has passed.
const OVERHEAD_MS: u64 = 1_000;
/// Stored failures get up to one part in this many of the jobs' time.
const STORED_DIVISOR: u64 = 4;
/// `shrink` needs this time before it finds anything.
const SHRINK_MS_MIN: u64 = 20_000;
/// The margin between the budget of a shrink and the time at which it is killed.
const SHRINK_MARGIN_MS: u64 = 2_000;

pub(super) struct Agenda {
    pub(super) follow_ups: VecDeque<Task>,
    /// The replays of earlier nights' failures.
    pub(super) stored: VecDeque<Task>,
    pub(super) scheduler: Scheduler,
    pub(super) repeats: Repeats,
    pub(super) speed: SpeedChoice,
    /// A moving average of the time by which runs exceed their `--time`.
    overhead_ms: Option<u64>,
}

impl Agenda {
    pub(super) fn new(past: &[Record], tonight: &mut Record) -> Agenda {
        Agenda {
            follow_ups: VecDeque::new(),
            stored: triage::stored(past, tonight),
            scheduler: Scheduler::new(past, tonight),
            repeats: Repeats::default(),
            speed: SpeedChoice::new(tonight.settings.chooses_speed, tonight.settings.parameters_vary),
            overhead_ms: None,
        }
    }

    pub(super) fn next(&mut self, journal: &mut Journal, jobs: &Jobs) -> Option<Task> {
        match self.follow_ups.pop_front().or_else(|| self.next_stored(journal)) {
            Some(task) => Some(self.at_trusted_speed(task)),
            None => match self.next_triage(journal, jobs) {
                Some(task) => Some(task),
                None => self.next_run(journal, jobs, self.left_ms(journal)),
            },
        }
    }

    /// Returns the first step in the triage of the next group that has the time.
    pub(super) fn next_triage(&self, journal: &mut Journal, jobs: &Jobs) -> Option<Task> {
        let (signature, allowed_ms) = self.group_to_triage(journal, jobs)?;
        let until_ms = journal.now_ms() + allowed_ms;
        let group = journal.tonight_mut().groups.get_mut(&signature)?;
        let Example { id, recipe, .. } = group.examples[0].clone();
        if recipe.schedule.is_some()
            && let Ok(recipe) = recipe.parse()
        {
            group.examples[0].is_triaged = true;
            let purpose = Purpose::Shrink { signature, example: id, until_ms };
            return Some(Task { purpose, recipe, time_ms: allowed_ms });
        }
        group.set_shrunk(recipe, None);
        next_replay(journal.tonight(), &signature, until_ms).map(|task| self.at_trusted_speed(task))
    }

    /// Returns what the executor must start for the task that has just got its id.
    pub(super) fn work_of(&self, task: &Task, tonight: &Record) -> Work {
        if let Purpose::Shrink { signature, example, .. } = &task.purpose {
            let is_secondary =
                tonight.groups.get(signature).is_some_and(|group| group.examples[0].is_secondary);
            return Work::Shrink {
                example: example.clone(),
                budget: Duration::from_millis(task.time_ms.saturating_sub(SHRINK_MARGIN_MS)),
                // Whoever has chosen the number of jobs wants no more clusters at a time.
                jobs: tonight.settings.jobs_range.is_none().then_some(1),
                net: task.recipe.request.run().and_then(|request| request.net),
                signature: is_secondary.then(|| signature.clone()),
            };
        }
        let mut guidance = Guidance {
            after_failure: AfterFailure::Finish,
            skipped_replays: SkippedReplays::All,
            portion: tonight.settings.shard.portion(),
            jobs: usize::try_from(tonight.settings.jobs).ok(),
            ..Guidance::default()
        };
        if matches!(task.purpose, Purpose::Canary) {
            guidance.after_failure = AfterFailure::Stop;
        } else if task.purpose.is_search() {
            guidance.skipped_replays = skipped_replays::list(tonight);
        }
        // Replays and retries must be able to show the failure.
        if matches!(task.purpose, Purpose::Explore { retry_of: None, .. }) {
            guidance.known_failures = self.repeats.known(tonight.launched);
            guidance.avoided_events = self.repeats.avoided_events(tonight.launched);
        }
        let can_use_memory =
            |request: &RunRequest| request.scenario.is_empty() && request.options.memory.is_none();
        let uses_memory = matches!(task.purpose, Purpose::Explore { .. })
            && task.recipe.schedule.is_none()
            && task.recipe.request.run().is_some_and(can_use_memory);
        Work::Test { recipe: task.recipe_as_run(), guidance: Box::new(guidance), uses_memory }
    }

    /// The longest `--time` with which a run still ends within the budget.
    pub(super) fn left_ms(&self, journal: &Journal) -> u64 {
        journal
            .settings()
            .budget_ms
            .saturating_sub(journal.now_ms() + self.overhead_ms.unwrap_or(OVERHEAD_MS))
    }

    /// Notes by how much a run that passed has exceeded its time.
    pub(super) fn note_overhead(&mut self, overhead_ms: u64) {
        self.overhead_ms = Some(self.overhead_ms.map_or(overhead_ms, |ms| ms.midpoint(overhead_ms)));
    }

    /// Queues a second attempt, which settles the groups with these signatures. It decides whether the night fails, so it
    /// gets no speed that a night chose.
    pub(super) fn queue_retry(
        &mut self,
        first: &Task,
        profile: &str,
        recipe: Recipe<Request>,
        signatures: Vec<String>,
    ) {
        let purpose =
            Purpose::Explore { profile: profile.to_owned(), speed: None, retry_of: Some(signatures) };
        let time_ms = first.time_ms.max(recipe.time_ms());
        self.follow_ups.push_back(Task { purpose, recipe, time_ms }.without_chosen_speed());
    }

    /// Queues the next replay that measures a group's rate, if it needs one and has the time.
    pub(super) fn queue_replay(&mut self, tonight: &Record, signature: &str, until_ms: u64) {
        self.follow_ups.extend(next_replay(tonight, signature, until_ms));
    }

    /// The recipe of a failure keeps the speed at which it was found. `shrink` takes that from the run itself.
    fn at_trusted_speed(&self, task: Task) -> Task {
        match task.purpose {
            Purpose::Stored { .. } | Purpose::Replay { .. } if self.speed.has_given_up() => {
                task.without_chosen_speed()
            }
            _ => task,
        }
    }

    fn next_stored(&mut self, journal: &Journal) -> Option<Task> {
        let Record { settings, profiles, replays, .. } = journal.tonight();
        let spent_ms = profiles.get(STORED).map_or(0, |stats| stats.counts.time_ms);
        if spent_ms >= settings.budget_ms * settings.jobs / STORED_DIVISOR {
            return None;
        }
        while let Some(task) = self.stored.pop_front() {
            if let Purpose::Stored { signature, .. } = &task.purpose
                && replays.get(signature).is_none_or(|rate| rate.failed == 0)
            {
                return Some(task);
            }
        }
        None
    }

    /// Draws a run of a profile that takes at most `left_ms`.
    fn next_run(&mut self, journal: &Journal, jobs: &Jobs, left_ms: u64) -> Option<Task> {
        let tonight = journal.tonight();
        let running_ms = |name: &str| {
            let tasks = jobs.running.iter().map(|job| &job.task);
            let own = tasks
                .filter(|task| matches!(&task.purpose, Purpose::Explore { profile, .. } if profile == name));
            own.map(|task| task.time_ms).sum()
        };
        let Draw { profile, mut recipe, time_ms } = self.scheduler.draw(tonight, left_ms, running_ms)?;
        let mut speed = None;
        if let Some(request) = recipe.request.run_mut() {
            let has_own_audit = request.options.audit_time.is_some()
                || request.schedule.is_some()
                || !request.scenario.is_empty();
            let search_ms = tonight.job_ms.saturating_sub(tonight.triage_ms);
            if !has_own_audit && tonight.usage.has_overspent_on_audits(search_ms, pending_audits_ms(jobs)) {
                request.options.audit_time = Some(Duration::ZERO);
            }
            self.repeats.avoid_kinds(request, || ProfileStats::sum(tonight.profiles.values()).by_role);
            if self.speed.factor() > 1 && gains_from_speed(request) {
                speed = Some(self.speed.factor());
            }
        }
        Some(Task { purpose: Purpose::Explore { profile, speed, retry_of: None }, recipe, time_ms })
    }

    /// Returns the signature of the next group that fits into the time for triage, and that time.
    fn group_to_triage(&self, journal: &Journal, jobs: &Jobs) -> Option<(String, u64)> {
        let mut active = BTreeMap::new();
        for job in &jobs.running {
            if let Purpose::Shrink { signature, until_ms, .. } | Purpose::Replay { signature, until_ms } =
                &job.task.purpose
            {
                active.insert(signature, until_ms.saturating_sub(job.started_ms));
            }
        }
        let allowance_ms = triage::allowance_ms(journal.tonight(), active.values().sum());
        let settings = journal.settings();
        let until_end_ms = (settings.budget_ms + overtime_ms(settings)).saturating_sub(journal.now_ms());
        for (signature, group) in triage::pending(journal.past(), journal.tonight()) {
            let example = &group.examples[0];
            let (needed_ms, left_ms) = match example.recipe.schedule {
                Some(_) => (SHRINK_MS_MIN, until_end_ms),
                None => (example.time_ms + 1, self.left_ms(journal)),
            };
            let allowed_ms = allowance_ms.min(left_ms);
            if !active.contains_key(signature) && needed_ms <= allowed_ms {
                return Some((signature.clone(), allowed_ms));
            }
        }
        None
    }
}

fn next_replay(tonight: &Record, signature: &str, until_ms: u64) -> Option<Task> {
    let group = tonight.groups.get(signature)?;
    let triage = group.triage.as_ref()?;
    if triage.rate.runs >= RATE_REPLAYS || tonight.elapsed_ms >= until_ms {
        return None;
    }
    Some(Task {
        purpose: Purpose::Replay { signature: signature.to_owned(), until_ms },
        recipe: triage.recipe.parse().ok()?,
        time_ms: group.examples[0].time_ms.max(triage.recipe.time_ms()),
    })
}

/// Returns the length of the profiles' runs in progress that may restart crash states.
fn pending_audits_ms(jobs: &Jobs) -> u64 {
    let has_crash_states = |task: &&Task| {
        matches!(task.purpose, Purpose::Explore { .. })
            && task
                .recipe
                .request
                .run()
                .is_some_and(|request| request.options.audit_time != Some(Duration::ZERO))
    };
    jobs.running.iter().map(|job| &job.task).filter(has_crash_states).map(|task| task.time_ms).sum()
}

/// Whether a run may get a speed that the night chose. One without faults waits for no timeouts.
fn gains_from_speed(request: &RunRequest) -> bool {
    let is_calm =
        request.faults.is_some_and(|faults| faults.start == Start::Nothing && faults.named.is_empty());
    !has_own_speed(request) && !is_calm && request.require_ops.is_none()
}
