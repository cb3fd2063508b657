//! JUnit XML: one test case per failure group, per profile, and for the night itself.
//!
//! The file has a `failure` or an `error` exactly if the exit code is not 0.

use ordeal_output::escape::Escaped;

use super::{Report, Status};

struct Case<'a> {
    class: &'a str,
    name: &'a str,
    time_ms: u64,
    /// The element (`failure`, `error` or `skipped`) and its message.
    result: Option<(&'a str, String)>,
    body: String,
}

impl Report {
    pub fn junit(&self) -> String {
        let cases = self.cases();
        let count = |tag| {
            cases.iter().filter(|case| case.result.as_ref().is_some_and(|result| result.0 == tag)).count()
        };
        let seconds = |ms: u64| ms as f64 / 1e3;
        let totals = format!(
            r#"name="ordeal nightly {}" tests="{}" failures="{}" errors="{}" time="{}""#,
            Escaped(&self.system),
            cases.len(),
            count("failure"),
            count("error"),
            seconds(self.night.elapsed_ms)
        );
        let mut xml = format!("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites {totals}>\n");
        let (skipped, started) = (count("skipped"), self.night.started.trim_end_matches('Z'));
        xml += &format!("<testsuite {totals} skipped=\"{skipped}\" timestamp=\"{started}\">\n");
        for Case { class, name, time_ms, result, body } in &cases {
            let (name, time, body) = (Escaped(name), seconds(*time_ms), Escaped(body));
            let content = match result {
                Some((tag, message)) => format!("<{tag} message=\"{}\">{body}</{tag}>", Escaped(message)),
                None => format!("<system-out>{body}</system-out>"),
            };
            xml += &format!(
                "<testcase classname=\"nightly.{class}\" name=\"{name}\" time=\"{time}\">{content}</testcase>\n"
            );
        }
        xml + "</testsuite>\n</testsuites>\n"
    }

    fn cases(&self) -> Vec<Case<'_>> {
        let problems = Vec::from_iter(self.night.problems.iter().map(|problem| problem.what.as_str()));
        let result = (!problems.is_empty()).then(|| ("error", problems.join("; ")));
        let mut notes = self.notices();
        notes.extend(self.warnings.iter().map(|warning| format!("warning: {}", warning.line())));
        let mut cases = vec![Case {
            class: "night",
            name: "canary and completeness",
            result,
            body: notes.join("\n"),
            time_ms: 0,
        }];
        for group in self.sections().into_iter().flat_map(|(_, groups)| groups) {
            let result = match (group.fails_night, group.inconclusive) {
                (true, false) => Some(("failure", group.printed_message().to_owned())),
                (true, true) => Some(("error", group.printed_message().to_owned())),
                _ if group.status == Status::NoLongerSeen && group.replays.runs > 0 => None,
                _ => Some(("skipped", group.details())),
            };
            let body = format!("{}: {}\n{}\n{}", group.status, group.details(), group.command, group.output);
            cases.push(Case { class: "groups", name: &group.signature, time_ms: 0, result, body });
        }
        for (name, stats) in &self.profiles {
            // Failing runs are reported once, under their group.
            let reason =
                stats.skipped.clone().or((stats.counts.passed == 0).then(|| "no run passed".to_owned()));
            let (time_ms, body) = (stats.counts.time_ms, stats.counts.to_string());
            cases.push(Case {
                class: "profiles",
                name,
                time_ms,
                result: reason.map(|reason| ("skipped", reason)),
                body,
            });
        }
        cases
    }
}
