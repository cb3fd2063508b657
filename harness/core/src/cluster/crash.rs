//! The record of a node's crash, and its description.

use std::time::Instant;

use crate::node_id::NodeId;
use crate::system::{FatalSignal, quote_tail};

/// The start of the cause of a [`Crash`] that reports corruption.
pub(super) const CORRUPTION_REPORT: &str = "reports corruption, although no fault damaged its files";
const SEVERE_LEVELS: [&str; 4] = ["ERROR", "FATAL", "PANIC", "CRITICAL"];
/// An error that is followed by more lines than this is probably not the reason for an exit.
const SHUTDOWN_LINES_MAX: usize = 3;

/// An unexpected exit, or a log line that reports a crash or corruption. A line and the exit after it are one crash.
#[derive(Debug, Clone)]
pub(crate) struct Crash {
    pub(crate) node: NodeId,
    pub(crate) at: Instant,
    /// The exit code, signal or log line.
    pub(crate) cause: String,
    pub(crate) signal: Option<FatalSignal>,
    /// Whether the exit looks like a clean shutdown on SIGTERM or SIGINT.
    pub(crate) is_clean: bool,
    pub(crate) was_starting: bool,
    /// The end of its output, once it has exited.
    pub(crate) last_lines: Vec<String>,
    /// The message and the first frame of the stack trace with which it exited.
    pub(crate) trace: Option<String>,
}

impl Crash {
    pub(super) fn new(node: NodeId, cause: String) -> Crash {
        Crash {
            node,
            at: Instant::now(),
            cause,
            signal: None,
            is_clean: false,
            was_starting: false,
            last_lines: Vec::new(),
            trace: None,
        }
    }

    pub(crate) fn is_corruption(&self) -> bool {
        self.cause.starts_with(CORRUPTION_REPORT)
    }

    /// Names the node and the cause, and quotes its stack trace or else the line of output that explains most.
    pub(crate) fn describe(&self) -> String {
        let Crash { node, cause, last_lines, .. } = self;
        if self.is_corruption() {
            return format!("{node} {cause}");
        }
        let starts = ["error: ", "panic: ", "fatal error: ", "Caused by: ", "java."];
        let error = last_lines.iter().rfind(|line| starts.iter().any(|start| line.starts_with(start)));
        let last = last_lines.iter().rfind(|line| !line.trim().is_empty());
        // Of the errors that a server logs as it gives up, the first has the reason.
        let is_severe = |line: &&String| {
            line.split(|it: char| !it.is_ascii_alphabetic()).any(|word| SEVERE_LEVELS.contains(&word))
        };
        let ending = last_lines.iter().rev().enumerate().skip_while(|(_, line)| !is_severe(line));
        let logged = ending.take_while(|(_, line)| is_severe(line)).collect::<Vec<_>>();
        let is_recent = logged.first().is_some_and(|(lines_after, _)| *lines_after <= SHUTDOWN_LINES_MAX);
        let reason = logged.last().filter(|_| is_recent).map(|(_, line)| *line);
        let tail = self
            .trace
            .as_ref()
            .or(error)
            .or(reason)
            .or(last)
            .map(|line| quote_tail(line))
            .unwrap_or_default();
        let moment = if self.was_starting { ", while starting" } else { "" };
        match self.signal.filter(|signal| !cause.contains(&signal.to_string())) {
            Some(signal) => format!("{node} exited unexpectedly: {signal}, {cause}{moment}{tail}"),
            None => format!("{node} exited unexpectedly: {cause}{moment}{tail}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_explanation_is_the_first_of_the_final_errors_or_else_the_last_line() {
        for (log, expected) in [
            ("starting|giving up|", "giving up"),
            (
                "[ERROR] no peer|ready|[ERROR] corrupt record|[ERROR] Aborting|Shutdown complete",
                "corrupt record",
            ),
            ("ERROR: no peer|a|b|c|out of memory", "out of memory"),
        ] {
            let last_lines = log.split('|').map(str::to_owned).collect();
            let description =
                Crash { last_lines, ..Crash::new(NodeId(1), "exit code 1".to_owned()) }.describe();
            assert!(description.ends_with(expected), "{description}");
        }
    }
}
