//! The problems that a restart or the check of a state can have.

use std::time::Duration;

use ordeal_history::display::{printable, shortened};

use crate::mask;
use crate::op::Op;
use crate::problem::{Problem, ProblemKind};
use crate::verdict::full_stop;

const SENTENCE_CHARS_MAX: usize = 600;
const OUTPUT_LINES_MAX: usize = 8;

impl Problem {
    pub(super) fn violation(name: &str, description: &str) -> Problem {
        let message = printable(&shortened(&full_stop(description), SENTENCE_CHARS_MAX));
        Problem { name: printable(name), ..Problem::new(ProblemKind::Anomaly, message) }.with_log("")
    }

    pub(super) fn not_restarted(timeout: Duration, reason: &str) -> Problem {
        let reason = crate::system::printable(reason);
        Problem::new(
            ProblemKind::NotRestarted,
            format!("The server did not serve within {timeout:.1?}: {reason}"),
        )
    }

    pub(super) fn unreadable(read: &Op, timeout: Duration, reason: &str) -> Problem {
        let object = if read.key.is_null() { "its data".to_owned() } else { read.key.to_string() };
        let message = format!("The server is up, but did not return {object} within {timeout:.1?}: {reason}");
        Problem::new(ProblemKind::NotRestarted, crate::system::printable(&message))
    }

    /// Adds the last lines of the program's log. They explain any problem but an anomaly, so the last of them is then
    /// part of the signature.
    pub(crate) fn with_log(mut self, log: &str) -> Problem {
        self.output = last_lines(log);
        let evidence = if self.kind == ProblemKind::Anomaly { &[][..] } else { &self.output };
        self.text = evidence.iter().fold(self.message.clone(), |text, line| format!("{text}\n  | {line}"));
        let last = evidence.last().map(|line| mask::template(line)).unwrap_or_default();
        let symptom = format!("{}: {last}", self.name);
        self.with_symptom(&symptom)
    }
}

/// Returns the last lines of a log, which are safe for a terminal.
pub(crate) fn last_lines(log: &str) -> Vec<String> {
    let lines = log.lines().filter(|line| !line.trim().is_empty() && !line.starts_with("--- n1 "));
    let shown = |line| printable(&shortened(line, SENTENCE_CHARS_MAX));
    let mut lines = Vec::from_iter(lines.rev().take(OUTPUT_LINES_MAX).map(shown));
    lines.reverse();
    lines
}
