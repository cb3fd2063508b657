//! JUnit XML, which most CI services display.

use crate::escape::Escaped;

/// The tests of one command.
pub struct Suite<'a> {
    pub name: String,
    pub time_ms: u64,
    /// In UTC.
    pub started: &'a str,
    pub cases: Vec<Case>,
}

pub struct Case {
    pub class: &'static str,
    pub name: String,
    pub time_ms: u64,
    pub outcome: Outcome,
    pub body: String,
}

/// The end of a test, with its message.
pub enum Outcome {
    Passed,
    Failure(String),
    Error(String),
    Skipped(String),
}

impl Suite<'_> {
    pub fn xml(&self) -> String {
        let count = |wanted: &str| {
            self.cases
                .iter()
                .filter_map(|case| case.outcome.element())
                .filter(|(tag, _)| *tag == wanted)
                .count()
        };
        let seconds = |ms: u64| ms as f64 / 1e3;
        let totals = format!(
            r#"name="{}" tests="{}" failures="{}" errors="{}" time="{}""#,
            Escaped(&self.name),
            self.cases.len(),
            count("failure"),
            count("error"),
            seconds(self.time_ms)
        );
        let mut xml = format!("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites {totals}>\n");
        let started = self.started.trim_end_matches('Z');
        xml += &format!("<testsuite {totals} skipped=\"{}\" timestamp=\"{started}\">\n", count("skipped"));
        for Case { class, name, time_ms, outcome, body } in &self.cases {
            let body = Escaped(body);
            let content = match outcome.element() {
                Some((tag, message)) => format!("<{tag} message=\"{}\">{body}</{tag}>", Escaped(message)),
                None => format!("<system-out>{body}</system-out>"),
            };
            xml += &format!(
                "<testcase classname=\"{class}\" name=\"{}\" time=\"{}\">{content}</testcase>\n",
                Escaped(name),
                seconds(*time_ms)
            );
        }
        xml + "</testsuite>\n</testsuites>\n"
    }
}

impl Outcome {
    fn element(&self) -> Option<(&'static str, &str)> {
        match self {
            Outcome::Passed => None,
            Outcome::Failure(message) => Some(("failure", message)),
            Outcome::Error(message) => Some(("error", message)),
            Outcome::Skipped(message) => Some(("skipped", message)),
        }
    }
}
