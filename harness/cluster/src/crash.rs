//! The record of a node's crash, and the problem that it is.

use std::time::Instant;

use ordeal_base::mask::{template_within, without_colours};
use ordeal_base::node_id::NodeId;
use ordeal_base::text::end;
use ordeal_output::problem::signature::{exit_reason, normalize, panic_site, signature};
use ordeal_output::problem::{LOG_BYTES_MAX, Problem, ProblemKind};
use ordeal_system::{FatalSignal, stack_trace};

const SEVERE_LEVELS: [&str; 4] = ["ERROR", "FATAL", "PANIC", "CRITICAL"];
/// An error that is followed by more lines than this is probably not the reason for an exit.
const SHUTDOWN_LINES_MAX: usize = 3;
/// The part of a log that is searched for a panic.
const SEARCHED_BYTES_MAX: usize = 16 << 10;

/// An unexpected exit, or a log line that reports a crash or corruption. A line and the exit after it are one crash.
#[derive(Debug, Clone)]
pub struct Crash {
    pub node: NodeId,
    pub at: Instant,
    /// The exit code, signal or log line.
    pub cause: String,
    pub(crate) source: Source,
    pub signal: Option<FatalSignal>,
    /// Whether the exit looks like a clean shutdown on SIGTERM or SIGINT.
    pub is_clean: bool,
    pub was_starting: bool,
    /// The end of its output, once it has exited.
    pub last_lines: Vec<String>,
    /// The message and the first frame of the stack trace with which it exited.
    trace: Option<String>,
    /// The end of its output since its start.
    pub log: Option<String>,
}

/// Where the cause of a [`Crash`] comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// An exit code, a signal or a timeout, whose text is constant.
    Exit,
    /// A line that matches a crash pattern.
    CrashLine,
    /// A line that reports corruption.
    CorruptionLine,
}

impl Crash {
    pub(super) fn new(node: NodeId, cause: String) -> Crash {
        Crash {
            node,
            at: Instant::now(),
            cause,
            source: Source::Exit,
            signal: None,
            is_clean: false,
            was_starting: false,
            last_lines: Vec::new(),
            trace: None,
            log: None,
        }
    }

    pub(super) fn from_line(node: NodeId, cause: String, source: Source) -> Crash {
        Crash { source, ..Crash::new(node, cause) }
    }

    pub fn is_corruption(&self) -> bool {
        self.source == Source::CorruptionLine
    }

    /// Keeps what matters of the node's output since its start.
    pub fn set_output(&mut self, output: &str) {
        self.trace = stack_trace::summary(output);
        self.log = Some(without_colours(end(output, SEARCHED_BYTES_MAX)));
    }

    pub fn problem(&self) -> Problem {
        let Crash { node, cause, .. } = self;
        if self.is_corruption() {
            return Problem {
                node: Some(*node),
                ..Problem::new(ProblemKind::Crash, format!("{node} {cause}"))
            };
        }
        let signal = self.signal.filter(|signal| !cause.contains(&signal.to_string()));
        let signal = signal.map(|signal| format!("{signal}, ")).unwrap_or_default();
        let moment = if self.was_starting { ", while starting" } else { "" };
        let message = format!("{node} exited unexpectedly: {signal}{cause}{moment}");
        let mut problem = Problem::new(ProblemKind::Crash, message).quoting(self.explanation());
        // The end of a long stack trace says little, so its summary follows it.
        let log = self.log.as_deref().unwrap_or_default();
        let with_trace = format!("{log}{}", self.trace.as_deref().unwrap_or_default());
        problem.log = Some(end(&with_trace, LOG_BYTES_MAX).to_owned());
        problem.node = Some(*node);
        if let Some(site) = panic_site(log) {
            return problem.with_symptom(&site);
        }
        let plain = format!("a node exited, {cause}");
        let full = format!("{plain}{}", exit_reason(&self.last_lines));
        // An exit code or a signal is constant, but a log line that matched a pattern has times and ids.
        if self.source == Source::Exit {
            return problem.with_symptom(&full);
        }
        problem.aliases = vec![signature(problem.cause, &plain), signature(problem.cause, &full)];
        problem.with_symptom(&normalize(&plain))
    }

    /// Returns whether it adds nothing to an earlier crash: it has the same signature, signal and explanation.
    pub fn repeats(&self, earlier: &Crash) -> bool {
        self.problem().has_signature(&earlier.problem().signature)
            && self.signal == earlier.signal
            && template_within(self.explanation(), usize::MAX)
                == template_within(earlier.explanation(), usize::MAX)
    }

    /// Returns the summary of its stack trace, or else the line of output that explains most.
    fn explanation(&self) -> &str {
        let last_lines = &self.last_lines;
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
        self.trace.as_ref().or(error).or(reason).or(last).map_or("", String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `[[known]]` entries name these signatures.
    #[test]
    fn signatures_are_those_of_earlier_releases() {
        let signature = |source, cause: &str, log: &str| {
            let mut crash = Crash { source, ..Crash::new(NodeId(2), cause.to_owned()) };
            crash.last_lines = log.lines().map(str::to_owned).collect();
            crash.set_output(log);
            let problem = crash.problem();
            [vec![problem.signature], problem.aliases].concat().join("\n").replace("cluster failure: ", "")
        };
        assert_eq!(signature(Source::Exit, "exit code 1", "bye\n"), "a node exited, exit code 1");
        assert_eq!(
            signature(Source::Exit, "exit code 3", "FATAL: no log 7\n"),
            "a node exited, exit code 3: FATAL: no log #"
        );
        let panic = "thread 'main' panicked at node/src/raft/log.rs:81:9:\nentry 17 is committed\n";
        assert_eq!(
            signature(Source::Exit, "exit code 101", panic),
            "panic in raft/log.rs: entry # is committed"
        );
        let logged = "a node exited, logged: bad 7";
        assert_eq!(
            signature(Source::CrashLine, "logged: bad 7", ""),
            format!("a node exited, logged: bad #\n{logged}\n{logged}")
        );
    }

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
                Crash { last_lines, ..Crash::new(NodeId(1), "exit code 1".to_owned()) }.problem().text;
            assert!(description.ends_with(expected), "{description}");
        }
    }
}
