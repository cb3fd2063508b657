//! The ways in which a recovery can fail.

use std::time::Duration;

use ordeal_history::display::{printable, shortened};
use serde::Serialize;

use crate::exit::Cause;
use crate::mask;
use crate::verdict::full_stop;

const SENTENCE_CHARS_MAX: usize = 600;
const OUTPUT_LINES_MAX: usize = 8;
const FAILED_CHECK: &str = "failed check";
const NO_RECOVERY: &str = "no recovery";
const SLOW_CHECK: &str = "check timed out";

/// The failure of one recovery.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Problem {
    #[serde(skip)]
    pub(crate) cause: Cause,
    pub(crate) kind: String,
    #[serde(rename = "what")]
    pub(crate) description: String,
    /// The program's last lines.
    pub(crate) output: Vec<String>,
}

impl Problem {
    pub(crate) fn violation(kind: &str, description: &str) -> Problem {
        let description = printable(&shortened(&full_stop(description), SENTENCE_CHARS_MAX));
        Problem { cause: Cause::NotLinearizable, kind: printable(kind), description, output: Vec::new() }
    }

    pub(crate) fn crash(cause: &str, output: Vec<String>) -> Problem {
        let description = format!("The server stopped: {cause}.");
        Problem { cause: Cause::Cluster, kind: "server exit".to_owned(), description, output }
    }

    pub(crate) fn unavailable(timeout: Duration, reason: &str) -> Problem {
        let description = format!("The server did not serve within {timeout:.1?}: {reason}");
        Problem { cause: Cause::Cluster, kind: NO_RECOVERY.to_owned(), description, output: Vec::new() }
    }

    pub(crate) fn failed_check(ending: &str, log: &str) -> Problem {
        Problem {
            output: last_lines(log),
            ..Problem::violation(FAILED_CHECK, &format!("The check {ending}"))
        }
    }

    pub(crate) fn slow_check(timeout: Duration, log: &str) -> Problem {
        let description = format!("The check did not end within {timeout:.1?}.");
        Problem { cause: Cause::Cluster, kind: SLOW_CHECK.to_owned(), description, output: last_lines(log) }
    }

    pub(crate) fn is_timeout(&self) -> bool {
        [NO_RECOVERY, SLOW_CHECK].contains(&&*self.kind)
    }

    pub(crate) fn is_of_check(&self) -> bool {
        [FAILED_CHECK, SLOW_CHECK].contains(&&*self.kind)
    }

    /// Returns the output, if that is what explains the problem.
    pub(crate) fn evidence(&self) -> &[String] {
        if self.cause == Cause::Cluster || self.is_of_check() { &self.output } else { &[] }
    }

    /// Returns whether both are of one kind, and end with the same message apart from its numbers.
    pub(crate) fn is_like(&self, other: &Problem) -> bool {
        let message = |it: &Problem| it.evidence().last().map(|line| mask::template(line));
        self.kind == other.kind && message(self) == message(other)
    }

    pub(crate) fn with_output(&self) -> String {
        self.evidence().iter().fold(self.description.clone(), |text, line| format!("{text}\n  | {line}"))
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
