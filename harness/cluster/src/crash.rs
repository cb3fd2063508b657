//! The record of a node's crash, and the problem that it is.

use std::time::Instant;

use ordeal_base::mask::without_colours;
use ordeal_base::text::end;
use ordeal_client::wire::NodeId;
use ordeal_output::problem::fatal_line::{self, Ending};
use ordeal_output::problem::signature::{exit_symptom, former_exit_reason, normalize, panic_site};
use ordeal_output::problem::{LOG_BYTES_MAX, Problem, ProblemKind};
use ordeal_system::{FatalSignal, stack_trace};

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
        // The end of a long stack trace says little, so its summary follows it.
        let log = self.log.as_deref().unwrap_or_default();
        let separator = if log.ends_with('\n') || self.trace.is_none() { "" } else { "\n" };
        let output = format!("{log}{separator}{}", self.trace.as_deref().unwrap_or_default());
        let mut problem = Problem::new(ProblemKind::Crash, message).quoting(self.explanation(&output));
        problem.log = Some(end(&output, LOG_BYTES_MAX).to_owned());
        problem.node = Some(*node);
        if let Some(site) = panic_site(log) {
            return problem.with_symptom(&site).distinguished_by(&first_panic(log).unwrap_or_default());
        }
        let plain = format!("a node exited, {cause}");
        let former = problem.with_symptom(&format!("{plain}{}", former_exit_reason(&self.last_lines)));
        if self.source == Source::Exit {
            let line = fatal_line::find(&Vec::from_iter(output.lines()), Ending::of(cause));
            return former
                .with_new_symptom(&exit_symptom(cause, &output))
                .distinguished_by(line.unwrap_or_default());
        }
        // The cause is a log line that matched a pattern, which has times and ids.
        former.with_new_symptom(&plain).with_new_symptom(&normalize(&plain))
    }

    /// Returns whether it adds nothing to an earlier crash: it has the same signature and signal.
    pub fn repeats(&self, earlier: &Crash) -> bool {
        self.problem().signature == earlier.problem().signature && self.signal == earlier.signal
    }

    /// Returns the fatal line of `output`, or else the summary of its stack trace or its last line.
    fn explanation<'a>(&'a self, output: &'a str) -> &'a str {
        let fatal = fatal_line::find(&Vec::from_iter(output.lines()), Ending::of(&self.cause));
        let last = self.last_lines.iter().rfind(|line| !line.trim().is_empty());
        fatal.or(self.trace.as_deref()).or(last.map(String::as_str)).unwrap_or_default()
    }
}

/// Returns the summary of the first panic in a log, however much follows it.
fn first_panic(log: &str) -> Option<String> {
    match log.find("panicked at ") {
        Some(start) => stack_trace::summary(&String::from_iter(log[start..].split_inclusive('\n').take(2))),
        None => stack_trace::summary(log),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn crash(source: Source, cause: &str, log: &str) -> Problem {
        let mut crash = Crash { source, ..Crash::new(NodeId(2), cause.to_owned()) };
        crash.last_lines = log.lines().map(str::to_owned).collect();
        crash.set_output(log);
        crash.problem()
    }

    #[test]
    fn two_unwraps_in_one_file_are_two_crashes() {
        let [metrics, apply] = ["40:9", "877:31"].map(|place| {
            let panic = format!(
                "thread 'a' panicked at src/raft.rs:{place}:\ncalled `Option::unwrap()` on a `None` value"
            );
            crash(Source::Exit, "exit code 101", &format!("{panic}\n{}", "INFO stopping\n".repeat(50)))
        });
        assert_ne!(metrics.signature, apply.signature);
        assert_eq!(
            metrics.aliases,
            ["cluster failure: panic in raft.rs: called `Option::unwrap()` on a `None` value"]
        );
    }

    /// `[[known]]` entries name these signatures.
    #[test]
    fn a_crash_has_the_signature_of_its_cause_and_those_of_earlier_releases() {
        let panic = "thread 'main' panicked at node/src/raft/log.rs:81:9:\nentry 17 is committed\n";
        let java = "java.io.EOFException\n\tat a.Log.read(Log.java:1)\nERROR Exiting JVM with code 1\n";
        for (source, cause, log, expected) in [
            (Source::Exit, "exit code 1", "bye\n", &["a node exited, exit code 1"][..]),
            (
                Source::Exit,
                "exit code 3",
                "FATAL: no log 7\n",
                &["a node exited: FATAL: no log #", "a node exited, exit code 3: FATAL: no log #"],
            ),
            (
                Source::Exit,
                "exit code 1",
                java,
                &[
                    "a node exited: EOFException, at Log.read",
                    "a node exited, exit code 1: ERROR Exiting JVM with code # (EOFException)",
                ],
            ),
            (Source::Exit, "exit code 101", panic, &["panic in raft/log.rs: entry # is committed"]),
            (
                Source::CrashLine,
                "logged: bad 7",
                "",
                &["a node exited, logged: bad #", "a node exited, logged: bad 7"],
            ),
        ] {
            let problem = crash(source, cause, log);
            let names = [vec![problem.signature], problem.aliases].concat();
            assert_eq!(names.join("\n").replace("cluster failure: ", ""), expected.join("\n"));
        }
    }

    #[test]
    fn the_explanation_is_the_fatal_line_or_else_the_last_line() {
        for (log, expected) in [
            ("INFO starting|giving up|", "giving up"),
            (
                "[ERROR] no peer|ready|[ERROR] corrupt record|[ERROR] Aborting|Shutdown complete",
                "corrupt record",
            ),
            ("ERROR: no peer|a|b|c|out of memory", "out of memory"),
        ] {
            let description = crash(Source::Exit, "exit code 1", &log.replace('|', "\n")).text;
            assert!(description.ends_with(expected), "{description}");
        }
    }
}
