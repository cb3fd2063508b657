//! Decides which failures to replay and to shrink, and how much time that gets.

use std::cmp::Reverse;
use std::collections::VecDeque;

use super::config::{Profile, Settings};
use super::recipe::{Recipe, Request};
use super::record::{Group, Record, Triage, is_bug, is_inconclusive};
use super::task::{Purpose, Task};
use super::trend::{LUCK_MAX, Trends};
use ordeal_reproduce::crash_request::CrashRequest;

/// The fewest and the most replays of a stored failure per night, unless it fails sooner.
const STORED_REPLAYS: (u32, u32) = (3, 300);
/// Replays that measure a reproduction rate.
pub(super) const RATE_REPLAYS: u32 = 10;
/// A shrunk schedule that passes this often and never fails is discarded.
const SHRUNK_PASSES_MAX: u32 = 5;
/// A rate that `shrink` has measured with this many replays needs no more.
pub(super) const SHRINK_RATE_REPLAYS: u32 = 4;
/// The default shares of the jobs' time, in a night of at least an hour and in a shorter one. Only failures use them.
const LONG_NIGHT_MS: u64 = 3_600_000;
const LONG_NIGHT_PERCENT: u64 = 20;
const SHORT_NIGHT_PERCENT: u64 = 50;
/// A group gets at least the first time, if that much is left, and at most the second.
const GROUP_MS_MIN: u64 = 2 * 60_000;
const GROUP_MS_MAX: u64 = 20 * 60_000;

impl Group {
    /// Records the result of shrinking `original`.
    pub(super) fn set_shrunk(&mut self, original: Recipe, shrunk: Option<Recipe>) {
        let shrunk = shrunk.filter(|shrunk| *shrunk != original);
        let shrunk_from = if shrunk.is_some() { original.faults() } else { None };
        self.triage = Some(Triage { recipe: shrunk.unwrap_or(original), shrunk_from, ..Triage::default() });
    }

    /// Records one replay of the triaged recipe.
    pub(super) fn record_replay(&mut self, failed: bool) {
        let Some(triage) = &mut self.triage else { return };
        triage.rate.note(failed);
        if triage.shrunk_from.is_some() && triage.rate.failed == 0 && triage.rate.runs >= SHRUNK_PASSES_MAX {
            self.set_shrunk(self.examples[0].recipe.clone(), None);
        }
    }
}

/// Lists the replays of earlier failures in rounds, most recent failure first. Each gets enough that passing them
/// all would hardly be luck. Shrunk and full schedules alternate. A recipe that this version cannot read is noted
/// in `tonight`.
pub(super) fn stored(past: &[Record], tonight: &mut Record) -> VecDeque<Task> {
    let mut trends = Vec::from_iter(Trends::of(past).by_signature);
    trends.retain(|(_, trend)| {
        // The shard that found a failure has it, even if the machines do not share their history.
        let is_own = tonight.settings.shard.owns(trend.newest.settings.shard.index - 1);
        is_own && !is_inconclusive(trend.group.code) && trend.group.runs > trend.group.transient
    });
    trends.sort_by_key(|(_, trend)| Reverse(trend.newest.started_ms));
    let mut replays = Vec::new();
    for (signature, trend) in trends {
        let needed = trend.rate().passes_for(LUCK_MAX, STORED_REPLAYS.1);
        let rounds = needed.saturating_sub(trend.passes()).max(STORED_REPLAYS.0);
        let example = &trend.group.examples[0];
        let full = (trend.newest, &example.recipe);
        let shrunk = trend.triage.map_or(full, |(record, triage)| (record, &triage.recipe));
        let tasks = [shrunk, full].map(|(record, recipe)| match recipe.parse() {
            Ok(recipe) => Some(Task {
                purpose: Purpose::Stored { signature: signature.to_owned(), code: trend.group.code },
                time_ms: example.time_ms.max(recipe.time_ms()),
                recipe: retarget(recipe, &record.settings, &tonight.settings)?,
            }),
            Err(error) => {
                tonight.not_replayed.insert(signature.to_owned(), error.to_string());
                None
            }
        });
        let done = tonight.replays.get(signature).map_or(0, |done| done.runs);
        for (round, task) in (0..rounds).zip(tasks.iter().cycle()) {
            if round >= done
                && let Some(task) = task
            {
                replays.push((round, task.clone()));
            }
        }
    }
    replays.sort_by_key(|(round, _)| *round);
    replays.into_iter().map(|(_, stored)| stored).collect()
}

/// Returns tonight's groups that still lack a short, reproducible recipe, with new ones first.
pub(super) fn pending<'a>(past: &[Record], tonight: &'a Record) -> Vec<(&'a String, &'a Group)> {
    let is_done = |triage: &Triage| {
        triage.rate.failed > 0 && (triage.shrunk_from.is_some() || triage.rate.runs >= RATE_REPLAYS)
    };
    let earlier = |signature: &'a str| past.iter().filter_map(move |record| record.groups.get(signature));
    let mut groups = Vec::from_iter(tonight.groups.iter().filter(|(signature, group)| {
        // A missed limit counts once its retry has missed it too.
        (is_bug(group.code)
            || (!is_inconclusive(group.code) && group.runs > group.transient + group.accepted_runs + 1))
            && group.triage.is_none()
            && group.runs > group.accepted_runs
            && (!group.accepted_only_with.is_empty()
                || !earlier(signature).any(|group| group.triage.as_ref().is_some_and(is_done)))
    }));
    groups.sort_by_key(|(signature, group)| (earlier(signature).next().is_some(), group.code));
    groups
}

/// The time for the next group: half of what triage has left, which leaves some for groups that appear later.
pub(super) fn allowance_ms(tonight: &Record, committed_ms: u64) -> u64 {
    let settings = &tonight.settings;
    let total_ms = settings.budget_ms * settings.jobs * percent(settings) / 100;
    let left_ms = total_ms.saturating_sub(tonight.triage_ms + committed_ms);
    (left_ms / 2).clamp(GROUP_MS_MIN, GROUP_MS_MAX).min(left_ms)
}

/// Returns the largest share of the budget for triage.
fn percent(settings: &Settings) -> u64 {
    let default = if settings.budget_ms < LONG_NIGHT_MS { SHORT_NIGHT_PERCENT } else { LONG_NIGHT_PERCENT };
    settings.config.triage_percent.unwrap_or(default)
}

/// Points an upgrade at tonight's older binary. Returns `None` if it needs one and tonight has none. A crash
/// test gets tonight's request of its profile, since a fix may have changed its commands.
fn retarget(mut recipe: Recipe<Request>, original: &Settings, tonight: &Settings) -> Option<Recipe<Request>> {
    let is_upgrade = original.upgrade_from.is_some()
        && recipe.parsed_schedule().is_some_and(|schedule| schedule.options.upgrade_from.is_some());
    match &mut recipe.request {
        Request::Run(request) if is_upgrade => {
            request.options.upgrade_from = Some(tonight.upgrade_from.as_ref()?.into());
        }
        Request::Run(_) => {}
        Request::CrashTest(request) => {
            let profile =
                tonight.config.profiles.iter().find(|it| Some(&it.name) == recipe.crash_test.as_ref());
            if let Some(Ok(Request::CrashTest(current))) = profile.map(Profile::request) {
                **request = CrashRequest { seed: request.seed, time: request.time, ..*current };
            }
        }
    }
    Some(recipe)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Example;

    #[test]
    fn a_group_gets_two_minutes_even_in_a_short_night() {
        let allowance_s = |budget_s: u64| {
            let settings = Settings { budget_ms: 1_000 * budget_s, jobs: 1, ..Settings::default() };
            allowance_ms(&Record { settings, ..Record::default() }, 0) / 1_000
        };
        assert_eq!([60, 300, 600, 3_600, 36_000].map(allowance_s), [30, 120, 150, 360, 1_200]);
    }

    #[test]
    fn a_shrunk_schedule_that_never_fails_is_discarded() {
        let [full, short] = ["1 kill n1 for 1", ""]
            .map(|text| Recipe { schedule: Some(text.to_owned()), ..Recipe::default() });
        let example = Example { recipe: full.clone(), ..Example::default() };
        let mut group = Group { examples: vec![example], ..Group::default() };
        group.set_shrunk(full.clone(), Some(short));
        assert_eq!(group.triage.as_ref().unwrap().shrunk_from, Some(1));
        (0..SHRUNK_PASSES_MAX).for_each(|_| group.record_replay(false));
        assert_eq!(group.triage.unwrap().recipe, full);
    }
}
