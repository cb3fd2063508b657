//! Decides whether a night is weak.
//!
//! Each run tests only a part, so the night is judged by what they cover together. A single profile matters only if it
//! never ran, or if all of its runs had a flaw that more runs would not cure.

use std::collections::BTreeMap;

use ordeal_history::display::counted;
use ordeal_results::artifacts::Weakness;
use serde::Serialize;

use super::coverage::NightCoverage;
use crate::record::{ProfileStats, Record, State};

const NOT_RUN_HINT: &str = "try a longer --budget, more --jobs, or fewer names in --profile";
/// Stands for all profiles together.
const WHOLE_NIGHT: &str = "*";
/// The weaknesses of a run that other runs make up for. Stored nights have three kinds that are now `missing-faults`.
const MADE_UP_FOR: [&str; 7] = [
    Weakness::UNAVAILABLE_FAULTS,
    "missing-faults",
    "missing-episodes",
    "short-episodes",
    "spared-roles",
    "unreached-states",
    "no-failover",
];

/// A profile that makes the night weak.
#[derive(Debug, Serialize)]
pub(super) struct WeakProfile {
    profile: String,
    weak_runs: u64,
    passed: u64,
    reasons: Vec<String>,
}

impl WeakProfile {
    fn new(profile: &str, stats: &ProfileStats, reasons: Vec<String>) -> WeakProfile {
        WeakProfile {
            profile: profile.to_owned(),
            weak_runs: stats.weak_runs,
            passed: stats.counts.passed,
            reasons,
        }
    }
}

/// Sums the results of each profile over the shards of a night.
pub(super) fn profiles(night: &[Record]) -> BTreeMap<String, ProfileStats> {
    let mut profiles: BTreeMap<String, ProfileStats> = BTreeMap::new();
    for (name, stats) in night.iter().flat_map(|record| &record.profiles) {
        profiles.entry(name.clone()).or_default().add(stats);
    }
    profiles
}

/// Returns the reasons why a night is weak, the most specific first.
pub(super) fn of_night(night: &[Record]) -> Vec<WeakProfile> {
    let has_used_budget = |record: &Record| {
        record.state == State::Finished && !(record.settings.fail_fast && record.has_failures())
    };
    let is_over = night.iter().all(has_used_budget);
    let profiles = profiles(night);
    let total = ProfileStats::sum(profiles.values());
    let configured = &night[0].settings.config.profiles;
    let mut weak = Vec::new();
    for profile in configured {
        let Some(stats) = profiles.get(&profile.name) else { continue };
        // An optional profile only adds to the others, if there are any.
        if profile.optional && configured.iter().any(|other| !other.optional) {
            continue;
        }
        let is_always_weak = stats.weak_runs > 0 && stats.weak_runs >= stats.counts.passed;
        if is_always_weak && stats.weaknesses.keys().any(|kind| !MADE_UP_FOR.contains(&kind.as_str())) {
            weak.push(WeakProfile::new(&profile.name, stats, stats.weaknesses.values().cloned().collect()));
        } else if is_over && stats.counts.runs == 0 && stats.skipped.is_none() && !profile.optional {
            weak.push(WeakProfile::new(&profile.name, stats, vec![format!("it never ran; {NOT_RUN_HINT}")]));
        }
    }
    weak.sort_by_key(|profile| profile.passed == 0);
    if is_over && let Some(gap) = NightCoverage::of(&total).gap() {
        weak.push(WeakProfile::new(WHOLE_NIGHT, &total, vec![gap]));
    }
    weak
}

/// Returns a line on the first weak profile, and one on the night's coverage. The JSON has the others.
pub(super) fn notices(weak: &[WeakProfile]) -> Vec<String> {
    let (night, profiles): (Vec<_>, Vec<_>) = weak.iter().partition(|weak| weak.profile == WHOLE_NIGHT);
    let mut lines = Vec::new();
    if let Some((first, others)) = profiles.split_first() {
        let subject = match others.len() {
            0 => format!("{} is weak", first.profile),
            count => format!("{} is weak, like {}", first.profile, counted(count, "other profile")),
        };
        lines.push(format!("{subject}: {}", first.reasons.join("; ")));
    }
    lines.extend(night.iter().flat_map(|weak| weak.reasons.clone()));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Profile;
    use crate::profiles::required;

    /// Returns the notices of a night of two shards, each of whose only run lacked some of these.
    fn notices_of(counts: [[u64; 3]; 2]) -> Vec<String> {
        let shards = counts.map(|[kills, pauses, snapshots]| {
            let mut record = Record { state: State::Finished, ..Record::default() };
            let idle = Profile { optional: true, ..required("idle", 1.0, Vec::new()) };
            record.settings.config.profiles = vec![required("a", 1.0, Vec::new()), idle];
            record.profiles.entry("idle".to_owned()).or_default();
            let stats = record.profiles.entry("a".to_owned()).or_default();
            stats.counts.runs = 1;
            stats.counts.passed = 1;
            stats.weak_runs = 1;
            stats.weaknesses.insert("missing-faults".to_owned(), String::new());
            stats.states.insert("snapshot".to_owned(), snapshots);
            let table =
                serde_json::json!({"api": {"kill": {"faults": kills}}, "db": {"pause": {"faults": pauses}}});
            stats.by_role.roles = serde_json::from_value(table).unwrap();
            record
        });
        notices(&of_night(&shards))
    }

    #[test]
    fn a_night_is_weak_only_for_what_all_of_its_runs_have_missed() {
        assert_eq!(notices_of([[1, 0, 0], [0, 1, 1]]), [""; 0]);
        assert_eq!(
            notices_of([[1, 0, 0], [1, 0, 1]]),
            ["no run reached these: faults (pause), roles (db); try a longer --budget"]
        );
        assert!(notices_of([[1, 0, 0], [0, 1, 0]])[0].contains("states (snapshot); try settings"));
    }
}
