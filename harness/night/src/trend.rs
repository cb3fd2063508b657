//! The course of each failure group over the nights: when it came and went, and whether its absence may be luck.
//!
//! A [`Trends`] takes in the nights one by one, and touches only the groups that a night has seen or replayed. After
//! each it holds what that night's report needs, so the reports of all nights together cost no more than reading them.

use std::collections::{BTreeMap, BTreeSet};

use ordeal_results::artifacts::RealTimeReplay;

use super::record::{EXAMPLES_MAX, Example, Group, Record, Triage};
use ordeal_reproduce::shrink::Rate;

/// Replays go on until the chance that they all passed by luck is at most this.
pub(super) const LUCK_MAX: f64 = 0.05;
/// The most runs that a group keeps, if they have different parameters.
const KEPT_MAX: usize = 10;

/// The trends of all groups after some nights.
#[derive(Default)]
pub(super) struct Trends<'a> {
    /// Oldest first, each with one record for each shard.
    pub(super) nights: Vec<&'a [Record]>,
    pub(super) by_signature: BTreeMap<&'a str, Trend<'a>>,
    /// The last night on which each profile has tested anything.
    last_tested: BTreeMap<&'a str, usize>,
}

pub(super) struct Trend<'a> {
    pub(super) first: &'a Record,
    /// The newest record that has the group, and its entry there.
    pub(super) newest: &'a Record,
    pub(super) group: &'a Group,
    /// The runs that are worth keeping, the most useful first.
    pub(super) kept: Vec<Kept<'a>>,
    /// The most useful triage, and its record.
    pub(super) triage: Option<(&'a Record, &'a Triage)>,
    pub(super) at_speed_1: Option<RealTimeReplay>,
    /// Whether every run that had it passed when it was retried.
    pub(super) is_transient: bool,
    pub(super) streak: Streak<'a>,
    /// The index of the last night that had it, and of the last that had it or replayed it.
    pub(super) last_seen: usize,
    pub(super) last_tested: usize,
    /// Whether the night that was tested before that one had it.
    pub(super) was_present: bool,
    /// The replays on the nights that had it. The run that found it would bias the rate.
    replays: Rate,
    /// The replays since the last night that had it.
    passes: u32,
}

/// The newest sequence of nights that had a failure, and the nights around it.
pub(super) struct Streak<'a> {
    pub(super) last_without: Option<&'a [Record]>,
    pub(super) first_with: &'a [Record],
    pub(super) last_with: &'a [Record],
    pub(super) first_without: Option<&'a [Record]>,
    /// Whether a night before the sequence had it too.
    pub(super) is_return: bool,
}

#[derive(Clone)]
pub(super) struct Kept<'a> {
    pub(super) example: &'a Example,
    parameters: Vec<&'a str>,
}

impl<'a> Trends<'a> {
    pub(super) fn of(records: &'a [Record]) -> Trends<'a> {
        let mut trends = Trends::default();
        for night in super::nights::split(records) {
            trends.add(night);
        }
        trends
    }

    /// Once a failure has been seen, only its own replays are evidence that it has gone. Other runs may simply miss it.
    pub(super) fn add(&mut self, night: &'a [Record]) {
        let index = self.nights.len();
        self.nights.push(night);
        let mut tested = BTreeSet::new();
        for record in night {
            for (signature, group) in &record.groups {
                let last_without = self.last_night_with_its_profiles(group);
                let new = || Trend::new(record, group, night, last_without);
                self.by_signature.entry(signature).or_insert_with(new).add_sighting(record, group);
                tested.insert(signature.as_str());
            }
            let replayed = record.replays.iter().filter(|(_, rate)| rate.runs > 0);
            tested.extend(replayed.map(|(signature, _)| signature.as_str()));
        }
        for signature in tested {
            if let Some(trend) = self.by_signature.get_mut(signature) {
                trend.add_night(signature, &self.nights);
            }
        }
        for (name, stats) in night.iter().flat_map(|record| &record.profiles) {
            if stats.counts.has_tested() {
                self.last_tested.insert(name, index);
            }
        }
    }

    /// Returns the last earlier night that ran a profile which has now found a group.
    fn last_night_with_its_profiles(&self, group: &Group) -> Option<&'a [Record]> {
        let profiles = group.examples.iter().filter_map(|example| example.recipe.profile.as_deref());
        profiles.filter_map(|name| self.last_tested.get(name)).max().map(|&index| self.nights[index])
    }
}

impl<'a> Trend<'a> {
    /// Whether the last night that could show the failure had it.
    pub(super) fn is_present(&self) -> bool {
        self.streak.first_without.is_none()
    }

    /// How often its replays failed on the nights that had it.
    pub(super) fn rate(&self) -> Rate {
        Rate { failed: self.replays.failed.min(self.replays.runs), ..self.replays }
    }

    pub(super) fn passes(&self) -> u32 {
        self.passes
    }

    /// The chance that those would all pass although nothing has changed.
    pub(super) fn luck(&self) -> f64 {
        self.rate().chance_of_passes(self.passes())
    }

    fn new(
        record: &'a Record,
        group: &'a Group,
        night: &'a [Record],
        last_without: Option<&'a [Record]>,
    ) -> Trend<'a> {
        Trend {
            first: record,
            newest: record,
            group,
            kept: Vec::new(),
            triage: None,
            at_speed_1: None,
            is_transient: true,
            streak: Streak {
                last_without,
                first_with: night,
                last_with: night,
                first_without: None,
                is_return: false,
            },
            last_seen: 0,
            last_tested: 0,
            was_present: false,
            replays: Rate::default(),
            passes: 0,
        }
    }

    fn add_sighting(&mut self, record: &'a Record, group: &'a Group) {
        self.newest = record;
        self.group = group;
        self.is_transient &= group.runs == group.transient;
        self.at_speed_1 = self.at_speed_1.into_iter().chain(group.at_speed_1).max_by_key(|it| it.result);
        // An entry with conditions may accept the failure that was shrunk before, and this one is another.
        if !group.accepted_only_with.is_empty() {
            self.triage = None;
        }
        if let Some(triage) = &group.triage {
            self.replays.add(triage.rate);
            if self.triage.is_none_or(|(_, best)| triage.usefulness() >= best.usefulness()) {
                self.triage = Some((record, triage));
            }
        }
        let mut runs = Vec::from_iter(group.examples.iter().map(|example| Kept::new(record, example)));
        runs.append(&mut self.kept);
        // The run that was shrunk describes the group best.
        if let Some((shrunk_in, _)) = self.triage.filter(|(_, triage)| triage.shrunk_from.is_some()) {
            runs.sort_by_key(|run| !(run.example.is_triaged && run.example.id.starts_with(&shrunk_in.id)));
        }
        // A newer run replaces an older one only if it has the same parameters.
        for run in runs {
            let is_unique = self.kept.iter().all(|other| other.parameters != run.parameters);
            if self.kept.len() < if is_unique { KEPT_MAX } else { EXAMPLES_MAX } {
                self.kept.push(run);
            }
        }
    }

    /// Notes the last of `nights`, which has seen or replayed the failure.
    fn add_night(&mut self, signature: &str, nights: &[&'a [Record]]) {
        let index = nights.len() - 1;
        let night = nights[index];
        let mut replays = Rate::default();
        for rate in night.iter().filter_map(|record| record.replays.get(signature)) {
            replays.add(*rate);
        }
        let is_first = night.iter().any(|record| record.id == self.first.id);
        self.was_present = self.is_present() && !is_first;
        // A stored schedule may fail again with another symptom of the same bug.
        if replays.failed > 0 || night.iter().any(|record| record.groups.contains_key(signature)) {
            if !self.is_present() {
                self.streak.last_without = Some(nights[self.last_tested]);
                self.streak.first_with = night;
                self.streak.first_without = None;
                self.streak.is_return = true;
            }
            self.streak.last_with = night;
            self.last_seen = index;
            self.replays.add(replays);
            self.passes = 0;
        } else {
            self.streak.first_without.get_or_insert(night);
            self.passes = self.passes.saturating_add(replays.runs);
        }
        self.last_tested = index;
    }
}

impl<'a> Kept<'a> {
    fn new(record: &'a Record, example: &'a Example) -> Kept<'a> {
        let mut parameters = example.recipe.parameters();
        parameters.extend(record.settings.parameters());
        Kept { example, parameters }
    }
}

pub(super) fn has_tested(night: &[Record]) -> bool {
    night.iter().any(|record| record.counts().has_tested())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recipe::Recipe;
    use crate::record::STORED;

    /// A letter for each night: it had the failure (`F`), it passed two replays (`p`), it tested nothing (`-`), or it
    /// ran only the failure's profile (`s`) or only other things (`o`).
    fn records(nights: &str) -> Vec<Record> {
        let night = |(at, letter): (usize, char)| {
            let previous = at.checked_sub(1).map(|before| before.to_string());
            let mut record = Record { id: at.to_string(), previous, ..Record::default() };
            let tested: &[&str] = match letter {
                '-' => &[],
                'o' => &["other", STORED],
                _ => &["own"],
            };
            for &profile in tested {
                record.profiles.entry(profile.to_owned()).or_default().counts.operations = 1;
            }
            if letter == 'F' {
                let recipe = Recipe { profile: Some("own".to_owned()), ..Recipe::default() };
                record.add_failure(
                    "x".to_owned(),
                    10,
                    Example { id: at.to_string(), recipe, ..Example::default() },
                );
            }
            let replays = Rate { failed: u32::from(letter == 'F'), runs: 2 };
            if matches!(letter, 'F' | 'p') {
                record.replays.insert("x".to_owned(), replays);
            }
            record
        };
        nights.chars().enumerate().map(night).collect()
    }

    #[test]
    fn a_streak_has_the_nights_around_it_and_ends_only_with_a_replay() {
        for (nights, expected, is_return, passes) in [
            ("F", "-00-", false, 0),
            ("pFF", "012-", false, 0),
            ("pFp-p", "0112", false, 4),
            ("F-F", "-02-", false, 0),
            ("pFpF", "233-", true, 0),
            ("F-", "-00-", false, 0),
            ("oFo", "-11-", false, 0),
            ("FoF", "-02-", false, 0),
            ("sFos", "011-", false, 0),
        ] {
            let records = records(nights);
            let trend = &Trends::of(&records).by_signature["x"];
            assert_eq!(trend.last_tested + 1 == nights.len(), nights.ends_with(['F', 'p']), "{nights}");
            let it = &trend.streak;
            let around = [it.last_without, Some(it.first_with), Some(it.last_with), it.first_without];
            let ids = String::from_iter(around.map(|night| night.map_or("-", |night| &night[0].id)));
            assert_eq!((&*ids, it.is_return, trend.passes()), (expected, is_return, passes), "{nights}");
        }
    }

    #[test]
    fn only_the_nights_with_the_failure_give_its_rate() {
        let records = records("pFFp");
        let trend = &Trends::of(&records).by_signature["x"];
        assert_eq!(trend.rate(), Rate { failed: 2, runs: 4 });
        assert!((trend.luck() - 3.0 / 6.0 * 4.0 / 7.0).abs() < 1e-12);
    }

    #[test]
    fn a_run_is_replaced_only_by_runs_with_its_parameters() {
        let mut records = records("FFFFFFF");
        records[0].settings.target.push("--set=fsync=false".to_owned());
        records[1].groups.get_mut("x").unwrap().examples[0].recipe.schedule =
            Some("set set mode=a\n".to_owned());
        records[2].settings.target.push("--node-bin=/builds/2".to_owned());
        let trend = &Trends::of(&records).by_signature["x"];
        assert_eq!(String::from_iter(trend.kept.iter().map(|run| run.example.id.as_str())), "65410");
    }
}
