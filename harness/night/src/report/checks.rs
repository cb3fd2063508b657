//! Finds what no run of a night could check. Such a night is unknown, as a run would be.

use std::collections::BTreeSet;

use ordeal_output::exit::Cause;
use ordeal_results::artifacts::Weakness;

use super::NightProblem;
use crate::record::{Record, State};

/// Returns the reasons why a night that has ended is unknown.
pub(super) fn unevaluated(night: &[Record]) -> Vec<NightProblem> {
    if night.iter().any(|record| record.state != State::Finished) {
        return Vec::new();
    }
    let reasons = [prevented_checks(night), unavailable_faults(night)];
    reasons.into_iter().flatten().map(|what| NightProblem { code: Cause::Undecided.code(), what }).collect()
}

fn prevented_checks(night: &[Record]) -> Option<String> {
    let mut prevented = BTreeSet::from_iter(night.iter().flat_map(|record| &record.prevented_checks));
    prevented.retain(|check| night.iter().all(|record| !record.completed_checks.contains(check)));
    if prevented.is_empty() {
        return None;
    }
    let checks = Vec::from_iter(prevented.iter().map(ToString::to_string)).join(", ");
    Some(format!(
        "accepted failures kept every run from these checks: {checks}; add a profile that avoids them"
    ))
}

/// The machine of any shard will do.
fn unavailable_faults(night: &[Record]) -> Option<String> {
    let of_shard = |record: &Record| {
        record.profiles.values().find_map(|stats| stats.weaknesses.get(Weakness::UNAVAILABLE_FAULTS).cloned())
    };
    night.iter().map(of_shard).collect::<Option<Vec<String>>>()?.pop()
}

#[cfg(test)]
mod tests {
    use ordeal_output::checks::Check;

    use super::*;

    fn shard() -> Record {
        Record { state: State::Finished, ..Record::default() }
    }

    #[test]
    fn one_run_of_any_shard_must_complete_each_check() {
        let blind = Record { prevented_checks: [Check::FinalReads].into(), ..shard() };
        let complete = Record { completed_checks: [Check::FinalReads].into(), ..shard() };
        assert_eq!(unevaluated(&[blind.clone(), shard()])[0].code, 11);
        assert!(unevaluated(&[blind, complete]).is_empty());
    }

    #[test]
    fn one_machine_must_have_the_faults_of_the_system() {
        let mut without_fuse = shard();
        let weaknesses = &mut without_fuse.profiles.entry("default".to_owned()).or_default().weaknesses;
        weaknesses.insert(Weakness::UNAVAILABLE_FAULTS.to_owned(), "no FUSE".to_owned());
        assert_eq!(unevaluated(&[without_fuse.clone()])[0].what, "no FUSE");
        assert!(unevaluated(&[without_fuse, shard()]).is_empty());
    }
}
