//! The failures of a faster run that are not replayed at speed 1. A replay takes minutes, which a night can spend better.

use std::collections::BTreeSet;

use ordeal_run::request::SkippedReplays;

use crate::record::Record;
use crate::triage::allowance_ms;

/// Lists the groups that have had their replay tonight and the accepted ones, and all others once triage has no time left.
pub(super) fn list(tonight: &Record) -> SkippedReplays {
    let replayed = tonight.groups.iter().filter(|(_, group)| group.at_speed_1.is_some());
    let mut names = BTreeSet::from_iter(replayed.map(|(signature, _)| signature.clone()));
    names.extend(tonight.settings.config.known.iter().map(|entry| entry.signature.clone()));
    SkippedReplays::Listed { names, all_but_deadlines: allowance_ms(tonight, 0) == 0 }
}

#[cfg(test)]
mod tests {
    use ordeal_output::problem::{Problem, ProblemKind};
    use ordeal_results::artifacts::RealTimeReplay;

    use super::*;
    use crate::record::Group;
    use ordeal_reproduce::names::group_id;
    use ordeal_reproduce::real_time::is_skipped;

    #[test]
    fn a_failure_is_replayed_once_unless_it_is_accepted_or_triage_has_no_time() {
        let problems = [ProblemKind::Crash, ProblemKind::NotRecovered]
            .map(|kind| Problem::new(kind, format!("{kind:?}")));
        let skipped = |change: &dyn Fn(&mut Record)| {
            let mut tonight = Record::default();
            (tonight.settings.budget_ms, tonight.settings.jobs) = (60_000, 1);
            change(&mut tonight);
            problems.each_ref().map(|problem| is_skipped(&list(&tonight), std::slice::from_ref(problem)))
        };
        let stuck = &problems[1].signature;
        assert_eq!(skipped(&|_| {}), [false, false]);
        assert_eq!(skipped(&|it| it.triage_ms = 60_000), [true, false]);
        assert_eq!(skipped(&|it| it.settings.config.triage_percent = Some(0)), [true, false]);
        for (at_speed_1, expected) in [(None, false), (Some(RealTimeReplay::default()), true)] {
            let add = |it: &mut Record| {
                it.groups.insert(stuck.clone(), Group { at_speed_1, ..Group::default() });
            };
            assert_eq!(skipped(&add), [false, expected]);
        }
        for (text, expected) in [(&*group_id(stuck), true), ("Recovered", false), ("Recovered\nall", false)] {
            let known =
                || serde_json::from_value(serde_json::json!({"signature": text, "reason": ""})).unwrap();
            assert_eq!(skipped(&|it| it.settings.config.known.push(known())), [false, expected], "{text}");
        }
    }
}
