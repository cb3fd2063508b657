//! The problems that a restart or the check of a state can have.

use std::time::Duration;

use ordeal_history::display::{printable, shortened};
use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_results::verdict::full_stop;
use ordeal_system::op::Op;
use ordeal_system::stack_trace;

const SENTENCE_CHARS_MAX: usize = 600;
const OUTPUT_LINES_MAX: usize = 8;
const ERROR_LEVELS: [&str; 3] = ["ERROR", "FATAL", "PANIC"];
const ERROR_WORDS: [&str; 6] = ["error", "exception", "fatal", "panic", "assert", "failed"];

pub(super) fn violation(name: &str, description: &str) -> Problem {
    let message = printable(&shortened(&full_stop(description), SENTENCE_CHARS_MAX));
    Problem { name: printable(name), ..Problem::new(ProblemKind::Anomaly, message) }.with_output(Vec::new())
}

pub(super) fn not_restarted(timeout: Duration, reason: &str) -> Problem {
    let reason = ordeal_base::text::printable(reason);
    Problem::new(
        ProblemKind::NotRestarted,
        format!("The server did not serve within {timeout:.1?}: {reason}"),
    )
}

pub(super) fn unreadable(read: &Op, timeout: Duration, reason: &str) -> Problem {
    let object = if read.key.is_null() { "its data".to_owned() } else { read.key.to_string() };
    let message = format!("The server is up, but did not return {object} within {timeout:.1?}: {reason}");
    Problem::new(ProblemKind::NotRestarted, ordeal_base::text::printable(&message))
}

/// Returns the lines of a log that explain a failure, safe for a terminal. They are its last ones, with an error
/// message from further up. The summary of a stack trace replaces its frames, and comes last.
pub fn last_lines(log: &str) -> Vec<String> {
    let trace = stack_trace::summary(log);
    let is_shown = |line: &&str| {
        let is_summarized =
            |trace: &String| line.starts_with([' ', '\t']) || trace.starts_with(&format!("{line}, at "));
        !line.trim().is_empty() && !line.starts_with("--- n1 ") && !trace.as_ref().is_some_and(is_summarized)
    };
    let all = Vec::from_iter(log.lines().filter(is_shown));
    let (earlier, last) = all.split_at(all.len().saturating_sub(OUTPUT_LINES_MAX));
    let is_error = |line: &&&str| ERROR_WORDS.iter().any(|word| line.to_ascii_lowercase().contains(word));
    let mut lines = Vec::new();
    if trace.is_none() && !earlier.is_empty() && !last.iter().any(|line| is_error(&line)) {
        // Of the errors that a server logs as it gives up, the first has the reason.
        let logged = earlier.iter().find(|line| ERROR_LEVELS.iter().any(|level| line.contains(level)));
        lines.push(*logged.or_else(|| earlier.iter().rfind(is_error)).unwrap_or(&earlier[0]));
        lines.extend((earlier.len() > 1).then_some("…"));
    }
    lines.extend(last);
    lines.into_iter().map(|line| printable(&shortened(line, SENTENCE_CHARS_MAX))).chain(trace).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_message_is_not_cut_off() {
        let frames = "    at load (/app/check.js:1:2)\n".repeat(10);
        assert_eq!(
            last_lines(&format!("Error: empty\n{frames}\nNode.js v18.1.0\n")),
            ["Node.js v18.1.0", "Error: empty, at load (/app/check.js:1:2)"]
        );
        let usage = "a line of advice\n".repeat(20);
        assert_eq!(last_lines(&format!("starting\nFatal: no index\n{usage}"))[..2], ["Fatal: no index", "…"]);
        assert_eq!(last_lines(&format!("the index is empty\n{usage}"))[0], "the index is empty");
        assert_eq!(
            last_lines(&format!("[ERROR] no pages\nassertion_failed()\n{usage}"))[0],
            "[ERROR] no pages"
        );
        assert_eq!(last_lines("one\n\n  two\n"), ["one", "  two"]);
    }
}
