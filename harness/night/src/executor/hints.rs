//! Spells the settings that a run's hints suggest in terms of the night's own flags and configuration.

use ordeal_results::artifacts::{Hint, Suggestion};

use crate::config::{Profile, Time};

/// `profile` is the run's, if the configuration has it, and `run_ms` the night's length of a run.
pub(super) fn spell(suggestion: &Suggestion, profile: Option<&Profile>, run_ms: u64) -> String {
    let own_time = profile.and_then(|profile| profile.time);
    let time = match suggestion {
        Suggestion::AutoTime => Some(Time(Hint::AUTO_FACTOR * own_time.map_or(run_ms, |time| time.0))),
        Suggestion::Time(seconds) => seconds.map(|seconds| Time(1_000 * seconds)),
        Suggestion::Faults => return argument("faults", None),
        Suggestion::Flag { name, value } => return argument(name, value.as_deref()),
    };
    let has_schedule =
        profile.and_then(Profile::run_request).is_some_and(|request| request.schedule.is_some());
    match (time, own_time.is_some() || has_schedule) {
        (Some(time), true) => format!("the profile's `time = \"{time}\"`"),
        (None, true) => "`time` in the profile".to_owned(),
        (Some(time), false) => format!("--run-time {time}"),
        (None, false) => "--run-time".to_owned(),
    }
}

/// Shows a flag of `ordeal run` as a line of the configuration file.
fn argument(flag: &str, value: Option<&str>) -> String {
    format!("the profile's `args = [\"--{flag}={}\"]`", value.unwrap_or("..."))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::profiles::required;

    #[test]
    fn hints_name_what_a_night_accepts() {
        for (time, suggestion, expected) in [
            (None, Suggestion::AutoTime, "--run-time 120s"),
            (Some(Time(5_000)), Suggestion::AutoTime, "the profile's `time = \"20s\"`"),
            (None, Suggestion::Time(None), "--run-time"),
            (None, Suggestion::Time(Some(60)), "--run-time 60s"),
            (None, Suggestion::value("first", "kill,disk"), "the profile's `args = [\"--first=kill,disk\"]`"),
            (None, Suggestion::Faults, "the profile's `args = [\"--faults=...\"]`"),
        ] {
            let profile = Profile { time, ..required("a", 1.0, Vec::new()) };
            assert_eq!(spell(&suggestion, Some(&profile), 30_000), expected);
        }
    }
}
