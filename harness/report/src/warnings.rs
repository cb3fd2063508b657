//! The warnings of a page: a line for each of the first below the verdict, and all of them in a pane, with their evidence.

use maud::{Html, html};
use ordeal_history::display::printable;
use ordeal_results::artifacts::RunResult;

use super::markup::{self, cell, sentence};

/// The lines below the verdict. More would push the cause off the screen.
const ALERTS_MAX: usize = 3;
/// The stack traces on a page.
const TRACES_MAX: usize = 20;

/// The warnings that accompany the verdict.
#[derive(Default)]
pub(super) struct Warnings {
    /// The gravest first.
    lines: Vec<String>,
    /// Advice on the next step.
    advice: Vec<String>,
    traces: Vec<Trace>,
}

/// The log lines that show a warning.
struct Trace {
    title: String,
    lines: Vec<String>,
}

impl Warnings {
    pub fn of_file(lines: &[String]) -> Self {
        Warnings { lines: lines.to_vec(), ..Warnings::default() }
    }

    /// Includes the problems that the headline does not state. `filter` rewrites whatever may quote a log.
    pub fn of_run(run: &RunResult, filter: &dyn Fn(String) -> String) -> Self {
        let mut warnings = Warnings { advice: super::text::advice(run), ..Warnings::default() };
        // The summary's first warnings are those with evidence. They tend to name the cause, so they lead.
        let all = &run.summary.warnings;
        let (with_evidence, others) = all.split_at(run.warning_details.len().min(all.len()));
        warnings.lines.extend(with_evidence.iter().cloned().map(filter));
        for problem in run.other_problems() {
            warnings.lines.push(format!("{} (exit code {})", problem.text, problem.cause.code()));
        }
        warnings.lines.extend(others.iter().cloned().map(filter));
        for weakness in run.weaknesses() {
            warnings.lines.push(format!("weak: {}; try {}", weakness.reason, weakness.hint));
        }
        for detail in run.warning_details.iter().filter(|detail| !detail.log.is_empty()).take(TRACES_MAX) {
            let lines = detail.log.iter().cloned().map(filter).collect();
            warnings.traces.push(Trace { title: detail.message.clone(), lines });
        }
        warnings
    }

    /// Returns the lines below the verdict, which lead to the pane. Advice takes the room that the warnings leave.
    pub(crate) fn alerts(&self) -> Html {
        let count = self.lines.len();
        let mut alerts = Vec::new();
        for (number, line) in (1..).zip(&self.lines) {
            let label = if count > ALERTS_MAX {
                format!("Warning {number} of {count}")
            } else {
                "Warning".to_owned()
            };
            alerts.push((label, line));
        }
        alerts.extend(self.advice.iter().map(|line| ("Next".to_owned(), line)));
        html! {
            @if !alerts.is_empty() {
                ul #alerts {
                    @for (label, line) in alerts.iter().take(ALERTS_MAX) {
                        li { a href="#warnings" { b { (label) ":" } " " (sentence(line)) } }
                    }
                }
            }
        }
    }

    /// Returns the content of the pane, which is empty if there is nothing to say.
    pub fn section(&self) -> Html {
        html! {
            (markup::list("Warnings", &self.lines))
            @for Trace { title, lines } in &self.traces {
                p { b { (cell(title)) } }
                pre {
                    @for (at, line) in lines.iter().enumerate() {
                        @if at > 0 { "\n" }
                        (sentence(&printable(line)))
                    }
                }
            }
            (markup::list("What to try next", &self.advice))
        }
    }
}
