//! The course of one failure group over the nights: when it came and went, and whether its absence may be luck.

use std::collections::BTreeSet;

use super::record::{Record, STORED};
use crate::shrink::Rate;

/// Replays go on until the chance that they all passed by luck is at most this.
pub(super) const LUCK_MAX: f64 = 0.05;

pub(super) struct Trend<'a> {
    signature: &'a str,
    /// Oldest first, each with whether it had the failure. A night that could not have shown it is left out.
    nights: Vec<(&'a [Record], bool)>,
    /// Whether the newest night is among them.
    pub(super) is_current: bool,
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

impl<'a> Trend<'a> {
    /// A night without the failure is evidence only if it ran what could show it: a replay of that failure, or a
    /// profile that has found it on any night.
    pub(super) fn of(signature: &'a str, nights: &[&'a [Record]]) -> Trend<'a> {
        let profiles = profiles_that_found(signature, nights);
        let mut trend = Trend { signature, nights: Vec::new(), is_current: false };
        for &night in nights {
            let has_it = night.iter().any(|record| has_failure(record, signature));
            trend.is_current = has_it || night.iter().any(|record| could_show(record, signature, &profiles));
            if trend.is_current {
                trend.nights.push((night, has_it));
            }
        }
        trend
    }

    /// Whether the newest night that could show the failure had it, and whether the one before it had.
    pub(super) fn last_two(&self) -> (bool, bool) {
        let has_it = |age: usize| self.nights.iter().rev().nth(age).is_some_and(|(_, has_it)| *has_it);
        (has_it(0), has_it(1))
    }

    pub(super) fn streak(&self) -> Option<Streak<'a>> {
        let last = self.nights.iter().rposition(|(_, has_it)| *has_it)?;
        let before = self.nights[..last].iter().rposition(|(_, has_it)| !has_it);
        let night = |at: usize| self.nights.get(at).map(|(night, _)| *night);
        Some(Streak {
            last_without: before.and_then(night),
            first_with: night(before.map_or(0, |at| at + 1))?,
            last_with: night(last)?,
            first_without: night(last + 1),
            is_return: before.is_some_and(|at| self.nights[..at].iter().any(|(_, has_it)| *has_it)),
        })
    }

    /// How often its replays failed on the nights that had it. The run that found it would bias the rate.
    pub(super) fn rate(&self) -> Rate {
        let records = self.nights.iter().filter(|(_, has_it)| *has_it).flat_map(|(night, _)| *night);
        let rates = records.flat_map(|record| {
            let triage = record.groups.get(self.signature).and_then(|group| group.triage.as_ref());
            triage.map(|triage| &triage.rate).into_iter().chain(record.replays.get(self.signature))
        });
        let (failed, plays) =
            rates.fold((0, 0), |(failed, runs), rate| (failed + rate.failed, runs + rate.runs));
        Rate { failed: narrow(failed.min(plays)), plays: narrow(plays) }
    }

    /// The replays since the last night that had it.
    pub(super) fn passes(&self) -> u32 {
        let since = self.nights.iter().rev().take_while(|(_, has_it)| !has_it).flat_map(|(night, _)| *night);
        narrow(since.filter_map(|record| record.replays.get(self.signature)).map(|rate| rate.runs).sum())
    }

    /// The chance that those would all pass although nothing has changed.
    pub(super) fn luck(&self) -> f64 {
        self.rate().chance_of_passes(self.passes())
    }
}

pub(super) fn has_tested(night: &[Record]) -> bool {
    night.iter().any(|record| record.counts().has_tested())
}

fn has_failure(record: &Record, signature: &str) -> bool {
    // A stored schedule may fail again with another symptom of the same bug.
    record.groups.contains_key(signature) || record.replays.get(signature).is_some_and(|rate| rate.failed > 0)
}

fn could_show(record: &Record, signature: &str, profiles: &BTreeSet<&str>) -> bool {
    if record.replays.get(signature).is_some_and(|rate| rate.runs > 0) {
        return true;
    }
    profiles.iter().any(|&name| record.profiles.get(name).is_some_and(|stats| stats.counts.has_tested()))
}

fn profiles_that_found<'a>(signature: &str, nights: &[&'a [Record]]) -> BTreeSet<&'a str> {
    let mut profiles = BTreeSet::new();
    for record in nights.iter().copied().flatten() {
        if let Some(group) = record.groups.get(signature) {
            profiles.extend(group.examples.iter().map(|example| example.profile.as_str()));
        }
    }
    // This one stands for the replays of all failures.
    profiles.remove(STORED);
    profiles
}

fn narrow(count: u64) -> u32 {
    count.try_into().unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nightly::record::{self, Example};

    /// A letter for each night: it had the failure (`F`), it passed two replays (`p`), it tested nothing (`-`), or it
    /// ran only the failure's profile (`s`) or only other things (`o`).
    fn records(nights: &str) -> Vec<Record> {
        let night = |(at, letter): (usize, char)| {
            let mut record = Record { id: at.to_string(), ..Record::default() };
            let tested: &[&str] = match letter {
                '-' => &[],
                'o' => &["other", STORED],
                _ => &[""],
            };
            for &profile in tested {
                record.profiles.entry(profile.to_owned()).or_default().counts.operations = 1;
            }
            if letter == 'F' {
                record.add_failure("x".to_owned(), 10, Example::default());
            }
            let replays = record::Rate { failed: u64::from(letter == 'F'), runs: 2 };
            if matches!(letter, 'F' | 'p') {
                record.replays.insert("x".to_owned(), replays);
            }
            record
        };
        nights.chars().enumerate().map(night).collect()
    }

    #[test]
    fn a_streak_has_the_nights_around_it_and_skips_those_that_could_not_show_it() {
        for (nights, expected, is_return, passes) in [
            ("F", "-00-", false, 0),
            ("pFF", "012-", false, 0),
            ("pFp-p", "0112", false, 4),
            ("F-F", "-02-", false, 0),
            ("pFpF", "233-", true, 0),
            ("F-", "-00-", false, 0),
            ("oFo", "-11-", false, 0),
            ("FoF", "-02-", false, 0),
            ("sFos", "0113", false, 0),
        ] {
            let records = records(nights);
            let trend = Trend::of("x", &Vec::from_iter(records.chunks(1)));
            assert_eq!(trend.is_current, !nights.ends_with(['-', 'o']), "{nights}");
            let it = trend.streak().unwrap();
            let around = [it.last_without, Some(it.first_with), Some(it.last_with), it.first_without];
            let ids = String::from_iter(around.map(|night| night.map_or("-", |night| &night[0].id)));
            assert_eq!((&*ids, it.is_return, trend.passes()), (expected, is_return, passes), "{nights}");
        }
    }

    #[test]
    fn only_the_nights_with_the_failure_give_its_rate() {
        let records = records("pFFp");
        let trend = Trend::of("x", &Vec::from_iter(records.chunks(1)));
        assert_eq!(trend.rate(), Rate { failed: 2, plays: 4 });
        assert!((trend.luck() - 3.0 / 6.0 * 4.0 / 7.0).abs() < 1e-12);
    }
}
