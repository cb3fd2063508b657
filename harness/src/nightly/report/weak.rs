//! The profiles that make a night weak, with hints in terms of the night's own flags and configuration.

use std::collections::BTreeMap;

use ordeal_history::display::counted;
use serde::Serialize;

use crate::nightly::config::{Profile, Time};
use crate::nightly::record::{ProfileStats, Record, State};
use crate::run::hint;

const NOT_RUN_HINT: &str = "try a longer --budget, more --jobs, or fewer names in --profile";

/// A profile that never ran, or of which at least half of the passed runs were weak.
#[derive(Debug, Serialize)]
pub(super) struct WeakProfile {
    profile: String,
    weak_runs: u64,
    passed: u64,
    reasons: Vec<String>,
    /// Whether it fails a night with `--require-coverage`.
    #[serde(skip)]
    pub(super) is_required: bool,
}

/// Sums the results of each profile over the shards of a night.
pub(super) fn profiles(night: &[Record]) -> BTreeMap<String, ProfileStats> {
    let mut profiles: BTreeMap<String, ProfileStats> = BTreeMap::new();
    for Record { profiles: own, settings, .. } in night {
        for (name, mut stats) in own.clone() {
            let profile = settings.config.profiles.iter().find(|profile| profile.name == name);
            stats.weaknesses.values_mut().for_each(|it| *it = profile_hint(it, profile, settings.run_ms));
            profiles.entry(name).or_default().add(&stats);
        }
    }
    profiles
}

/// Returns the weak profiles, with those that never ran last.
pub(super) fn of_night(night: &[Record]) -> Vec<WeakProfile> {
    let has_used_budget =
        |it: &Record| it.state == State::Finished && !(it.settings.fail_fast && it.has_failures());
    let (is_over, configured) = (night.iter().all(has_used_budget), &night[0].settings.config.profiles);
    let mut weak = Vec::from_iter(profiles(night).into_iter().filter_map(|(profile, stats)| {
        let (reasons, is_required) = if stats.is_weak() {
            (stats.weaknesses.into_values().collect(), true)
        } else if is_over && stats.counts.runs == 0 && stats.skipped.is_none() {
            let is_required = configured.iter().any(|it| it.name == profile && !it.optional);
            (vec![format!("it never ran; {NOT_RUN_HINT}")], is_required)
        } else {
            return None;
        };
        Some(WeakProfile {
            profile,
            weak_runs: stats.weak_runs,
            passed: stats.counts.passed,
            reasons,
            is_required,
        })
    }));
    weak.sort_by_key(|profile| profile.passed == 0);
    weak
}

/// Returns one line for each profile with weak runs, and one for all that never ran.
pub(super) fn notices(weak: &[WeakProfile]) -> Vec<String> {
    let (idle, run): (Vec<_>, Vec<_>) = weak.iter().partition(|profile| profile.passed == 0);
    let lines = run.iter().map(|WeakProfile { profile, weak_runs, passed, reasons, .. }| {
        format!("{profile} was weak in {weak_runs} of {passed} passed runs: {}", reasons.join("; "))
    });
    let subject = match idle[..] {
        [] => None,
        [one] => Some(one.profile.clone()),
        _ => Some(counted(idle.len(), "profile")),
    };
    lines.chain(subject.map(|subject| format!("{subject} never ran: {NOT_RUN_HINT}"))).collect()
}

/// Rewrites any hint in the error of a canary's run.
pub(super) fn canary_hint(error: &str) -> String {
    hint::rewrite(error, |flag, value| match flag {
        "time" => "--run-time".to_owned(),
        _ => argument("canary", flag, value),
    })
}

fn profile_hint(text: &str, profile: Option<&Profile>, run_ms: u64) -> String {
    let has_own_time = profile.is_some_and(|it| it.time.is_some() || it.has_flag("--schedule"));
    let longer =
        Time(hint::AUTO_FACTOR * profile.and_then(|it| it.time).map_or(run_ms, |time| time.0)).to_string();
    hint::rewrite(text, |flag, value| match (flag, value.map(|it| if it == "auto" { &longer } else { it })) {
        ("time", Some(time)) if has_own_time => format!("the profile's `time = \"{time}\"`"),
        ("time", None) if has_own_time => "`time` in the profile".to_owned(),
        ("time", Some(time)) => format!("--run-time {time}"),
        ("time", None) => "--run-time".to_owned(),
        _ => format!("the profile's {}", argument("args", flag, value)),
    })
}

/// Shows a flag of `ordeal run` as a line of the configuration file.
fn argument(key: &str, flag: &str, value: Option<&str>) -> String {
    format!("`{key} = [\"--{flag}={}\"]`", value.unwrap_or("..."))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nightly::profiles::required;

    #[test]
    fn hints_name_what_a_night_accepts() {
        for (time, hint, expected) in [
            (None, "--time auto, which gives every episode a turn", "--run-time 120s"),
            (Some(Time(5_000)), "--time auto", "the profile's `time = \"20s\"`"),
            (
                None,
                "`ordeal show --failing`, or a longer --time",
                "`ordeal show --failing`, or a longer --run-time",
            ),
            (
                None,
                "--failover 1.5s --time 60s.",
                "the profile's `args = [\"--failover=1.5s\"]` and --run-time 60s.",
            ),
            (None, "--first kill,disk, or", "the profile's `args = [\"--first=kill,disk\"]`, or"),
            (None, "--faults or", "the profile's `args = [\"--faults=...\"]` or"),
        ] {
            let profile = Profile { time, ..required("a", 1.0, Vec::new()) };
            let found = profile_hint(&format!("weak; try {hint}"), Some(&profile), 30_000);
            assert_eq!(found, format!("weak; try {expected}"));
        }
    }
}
