//! JUnit XML: one test case per failure group, per profile, and for the night itself.
//!
//! The file has a `failure` or an `error` exactly if the exit code is not 0.

use ordeal_output::junit::{Case, Outcome, Suite};

use super::{Report, Status};

impl Report {
    pub fn junit(&self) -> String {
        let name = format!("ordeal nightly {}", self.system);
        Suite { name, time_ms: self.night.elapsed_ms, started: &self.night.started, cases: self.cases() }
            .xml()
    }

    fn cases(&self) -> Vec<Case> {
        let problems = Vec::from_iter(self.night.problems.iter().map(|problem| problem.what.as_str()));
        let mut notes = self.notices();
        notes.extend(self.warnings.iter().map(|warning| format!("warning: {}", warning.line())));
        let mut cases = vec![Case {
            class: "nightly.night",
            name: "canary and completeness".to_owned(),
            outcome: if problems.is_empty() { Outcome::Passed } else { Outcome::Error(problems.join("; ")) },
            body: notes.join("\n"),
            time_ms: 0,
        }];
        for group in self.sections().into_iter().flat_map(|(_, groups)| groups) {
            let outcome = match (group.fails_night, group.inconclusive) {
                (true, false) => Outcome::Failure(group.printed_message().to_owned()),
                (true, true) => Outcome::Error(group.printed_message().to_owned()),
                _ if group.status == Status::NoLongerSeen && group.replays.runs > 0 => Outcome::Passed,
                _ => Outcome::Skipped(group.details()),
            };
            let body = format!("{}: {}\n{}\n{}", group.status, group.details(), group.command, group.output);
            cases.push(Case {
                class: "nightly.groups",
                name: group.signature.clone(),
                time_ms: 0,
                outcome,
                body,
            });
        }
        for (name, stats) in &self.profiles {
            // Failing runs are reported once, under their group.
            let outcome = match &stats.skipped {
                Some(reason) => Outcome::Skipped(reason.clone()),
                None if stats.counts.passed == 0 => Outcome::Skipped("no run passed".to_owned()),
                None => Outcome::Passed,
            };
            cases.push(Case {
                class: "nightly.profiles",
                name: name.clone(),
                time_ms: stats.counts.time_ms,
                outcome,
                body: stats.counts.to_string(),
            });
        }
        cases
    }
}
