//! Turns failing runs into recipes that work on later builds, and decides which to replay and to shrink.

use std::cmp::Reverse;
use std::collections::VecDeque;

use ordeal_base::units::millis;
use ordeal_lab::clocks::Speed;
use ordeal_output::secrets;
use ordeal_plan::Schedule;

use super::config::{PARAMETER_FLAGS, Settings, flag_name};
use super::record::{Group, Recipe, Record, Triage, is_bug, is_inconclusive};
use super::trend::{Chronicle, LUCK_MAX};

/// The fewest and the most replays of a stored failure per night, unless it fails sooner.
const STORED_REPLAYS: (u32, u32) = (3, 300);
/// Replays that measure a reproduction rate.
pub(super) const RATE_REPLAYS: u64 = 10;
/// A shrunk schedule that passes this often and never fails is discarded.
const SHRUNK_PASSES_MAX: u64 = 5;
/// A shorter night searches first, and leaves triage to its end.
const LONG_NIGHT_MS: u64 = 3_600_000;
/// The default shares of the budget. A short night can seldom finish a shrink, however much of its time that gets.
const LONG_NIGHT_PERCENT: u64 = 20;
const SHORT_NIGHT_PERCENT: u64 = 10;
const GROUP_MS_MAX: u64 = 20 * 60_000;

/// A failure of an earlier night.
pub(super) struct Stored {
    pub(super) signature: String,
    pub(super) code: u8,
    pub(super) recipe: Recipe,
    pub(super) time_ms: u64,
}

impl Recipe {
    /// Returns a recipe that runs `schedule` in place of this one's faults. The lines that came from `target`
    /// are removed, so that a later night tests its own build.
    pub(super) fn with_schedule(&self, schedule: &str, target: &[String]) -> Recipe {
        let mut lines: Vec<&str> = schedule.lines().filter(|line| !line.starts_with('#')).collect();
        for arg in target {
            let is_same = |flag: String| {
                if PARAMETER_FLAGS.contains(&flag_name(arg)) {
                    secrets::restore(&flag) == secrets::restore(arg)
                } else {
                    flag_name(&flag) == flag_name(arg)
                }
            };
            if let Some(at) = lines.iter().position(|line| as_flag(line).is_some_and(is_same)) {
                lines.remove(at);
            }
        }
        let args =
            ordeal_run::request::RunRequest::parse(&self.args).unwrap_or_default().unscheduled().flags();
        Recipe {
            args,
            schedule: Some(lines.join("\n") + "\n"),
            profile: self.profile.clone(),
            crash_test: None,
            is_speed_chosen: self.is_speed_chosen,
        }
    }

    /// The number of faults or episodes in the schedule.
    pub(super) fn faults(&self) -> Option<usize> {
        Some(ordeal_plan::fault_count(&self.schedule()?.entries))
    }

    /// The time that the schedule sets, or zero.
    pub(super) fn time_ms(&self) -> u64 {
        self.schedule().and_then(|schedule| schedule.options.time).map_or(0, millis)
    }

    /// The speed that the schedule sets, or 1.
    pub(super) fn scheduled_speed(&self) -> u32 {
        self.schedule().and_then(|schedule| schedule.options.speed).map_or(1, Speed::factor)
    }

    fn schedule(&self) -> Option<Schedule> {
        self.schedule.as_ref()?.parse().ok()
    }

    /// Points an upgrade at tonight's older binary. Returns `None` if it needs one and tonight has none. A crash
    /// test gets tonight's arguments of its profile, since a fix may have changed its commands.
    fn retarget(&self, original: &Settings, tonight: &Settings) -> Option<Recipe> {
        let mut recipe = self.clone();
        let mut profiles = tonight.config.profiles.iter().filter(|it| it.is_crash_test);
        if let Some(profile) = profiles.find(|it| Some(&it.name) == self.crash_test.as_ref()) {
            recipe.args.retain(|arg| ["--seed", "--time"].contains(&flag_name(arg)));
            recipe.args.splice(..0, profile.args.clone());
        }
        let mut flags = self.schedule.iter().flat_map(|text| text.lines()).filter_map(as_flag);
        if original.upgrade_from.is_some() && flags.any(|flag| flag_name(&flag) == "--upgrade-from") {
            recipe.args.push(format!("--upgrade-from={}", tonight.upgrade_from.as_ref()?));
        }
        Some(recipe)
    }
}

impl Group {
    /// Records the result of shrinking `original`.
    pub(super) fn set_shrunk(&mut self, original: Recipe, shrunk: Option<Recipe>) {
        let shrunk = shrunk.filter(|shrunk| *shrunk != original);
        let shrunk_from = original.faults().filter(|_| shrunk.is_some());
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
/// all would hardly be luck. Shrunk and full schedules alternate.
pub(super) fn stored(past: &[Record], tonight: &Record) -> VecDeque<Stored> {
    let mut trends = Vec::from_iter(Chronicle::of(past).trends);
    trends.retain(|(_, trend)| {
        // The shard that found a failure has it, even if the machines do not share their history.
        let is_own = tonight.settings.shard.owns(trend.newest.settings.shard.index - 1);
        is_own && !is_inconclusive(trend.group.code) && trend.group.runs > trend.group.transient
    });
    trends.sort_by_key(|(_, trend)| Reverse(trend.newest.started_ms));
    let mut replays = Vec::new();
    for (signature, trend) in trends {
        let needed = trend.rate().passes_for(LUCK_MAX, STORED_REPLAYS.1);
        let rounds = u64::from(needed.saturating_sub(trend.passes()).max(STORED_REPLAYS.0));
        let example = &trend.group.examples[0];
        for round in tonight.replays.get(signature).map_or(0, |done| done.runs)..rounds {
            let (record, recipe) = match trend.triage {
                Some((record, triage)) if round % 2 == 0 => (record, &triage.recipe),
                _ => (trend.newest, &example.recipe),
            };
            if let Some(recipe) = recipe.retarget(&record.settings, &tonight.settings) {
                let signature = signature.to_owned();
                replays.push((
                    round,
                    Stored { signature, code: trend.group.code, recipe, time_ms: example.time_ms },
                ));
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
    (total_ms.saturating_sub(tonight.triage_ms + committed_ms) / 2).min(GROUP_MS_MAX)
}

/// Returns the time from which a short night gives one job to triage. A long one need not wait.
pub(super) fn start_ms(settings: &Settings) -> Option<u64> {
    (settings.budget_ms < LONG_NIGHT_MS).then(|| settings.budget_ms * (100 - percent(settings)) / 100)
}

/// Returns the largest share of the budget for triage.
fn percent(settings: &Settings) -> u64 {
    let default = if settings.budget_ms < LONG_NIGHT_MS { SHORT_NIGHT_PERCENT } else { LONG_NIGHT_PERCENT };
    settings.config.triage_percent.unwrap_or(default)
}

/// Converts `set NAME VALUE` to `--NAME=VALUE`.
fn as_flag(line: &str) -> Option<String> {
    let (name, value) = line.strip_prefix("set ")?.split_once(' ')?;
    Some(format!("--{name}={}", serde_json::from_str(value).unwrap_or_else(|_| value.to_owned())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nightly::record::Example;

    #[test]
    fn a_recipe_forgets_the_build_and_keeps_the_requirements() {
        let args = ["--nodes=3", "--require", "recover<5s", "--net=proxy"].map(String::from).to_vec();
        let schedule =
            "# x\nset node-bin /old\nset node-arg --a=1\nset node-arg \"--b=x y\"\n1 kill n1 for 1\n";
        let target = ["--node-bin=/link", "--node-arg=--b=x y"].map(String::from);
        let recipe = Recipe::of_run(args).with_schedule(schedule, &target);
        assert_eq!(recipe.args, ["--require=recover<5s", "--net=proxy"]);
        assert_eq!(recipe.schedule.unwrap(), "set node-arg --a=1\n1 kill n1 for 1\n");
    }

    #[test]
    fn a_short_night_leaves_triage_to_its_last_tenth() {
        let start_of = |budget_ms| start_ms(&Settings { budget_ms, ..Settings::default() });
        assert_eq!([600_000, 3_600_000].map(start_of), [Some(540_000), None]);
    }

    #[test]
    fn a_shrunk_schedule_that_never_fails_is_discarded() {
        let [full, short] = ["1 kill n1 for 1", ""].map(|text| Recipe::default().with_schedule(text, &[]));
        let example = Example { recipe: full.clone(), ..Example::default() };
        let mut group = Group { examples: vec![example], ..Group::default() };
        group.set_shrunk(full.clone(), Some(short));
        assert_eq!(group.triage.as_ref().unwrap().shrunk_from, Some(1));
        (0..SHRUNK_PASSES_MAX).for_each(|_| group.record_replay(false));
        assert_eq!(group.triage.unwrap().recipe, full);
    }
}
