//! Runs one command, logs its output, and records it as an operation.

use std::collections::VecDeque;
use std::fs::File;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use nix::sys::wait::WaitStatus;
use ordeal_base::mask::without_colours;
use ordeal_base::text::{head, printable, quote_tail};
use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_output::secrets::{self, SECRET_BYTES_MAX};
use ordeal_output::waits::Waits;
use ordeal_system::file::child::Group;
use ordeal_system::file::commands::{Kind, TestCommand};
use ordeal_system::op::{Completion, Op, Value};
use ordeal_system::sdk::Collector;
use ordeal_system::sdk::tail::Tail;
use ordeal_system::{ExternalSystem, stack_trace};

use super::DETAIL;
use crate::journal::Sender;
use crate::progress::Attempt;
use crate::{Observers, Part};

/// The bounds of the interval at which a command is polled, which grows with its age.
const POLL_BOUNDS: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(20));
const LINE_BYTES_MAX: usize = 16 << 10;
/// The lines of each stream that the history keeps of a failed command.
const LAST_LINES: usize = 10;
/// The characters that it keeps of the last line after a harmless failure, of which an outage has thousands.
const HARMLESS_CHARS_MAX: usize = 200;
/// The lines that are searched for a stack trace.
const TRACE_LINES_MAX: usize = 2_000;
/// A command may end this long before the harness learns of the fault or the signal that ended it.
const NOTICE_DELAY: Duration = Duration::from_secs(1);
/// The Python SDK prints this in every process.
const SDK_GREETING: &str = "Assertion output will be sent to: ";

/// The commands' access to their cluster.
pub struct Surroundings {
    pub system: Arc<ExternalSystem>,
    pub collector: Arc<Collector>,
    /// Returns the pid of a node that is running, and whether it is paused.
    pub process_of: Box<dyn Fn(NodeId) -> Option<(i32, bool)> + Send + Sync>,
    pub is_interrupted: Box<dyn Fn() -> bool + Send + Sync>,
    pub log: Box<dyn Fn(&str) + Send + Sync>,
    /// The working directory of the commands that run on the host.
    pub dir: PathBuf,
    pub can_stop_faults: bool,
    pub waits: Waits,
}

pub(super) struct Runner {
    pub(super) part: Part,
    pub(super) observers: Observers,
    /// Whether a command did not run to its end, because of a fault or because the time was up.
    pub(super) was_killed: AtomicBool,
    surroundings: Surroundings,
    /// Whether the template has a driver. If not, its `anytime_` commands show that the system works.
    has_driver: bool,
    /// The id of the next operation.
    next_id: Mutex<u64>,
    /// The process group of the `first_` command, which may have background processes.
    background: Mutex<Option<Group>>,
}

/// One line of the timeline, which has one command at a time.
pub(super) struct Lane {
    number: usize,
    /// Its name in the history, which changes after an unknown outcome.
    process: u64,
}

/// How a command that was started has ended.
enum Ending {
    /// It exited with the code that stands for a failed request. The text is its error.
    Harmless(String),
    Other(Completion),
}

/// Returns why a command must be killed, if it must.
pub(super) type Deadline<'a> = &'a dyn Fn() -> Option<String>;

impl Lane {
    pub(super) fn new(number: usize) -> Lane {
        Lane { number, process: number as u64 }
    }
}

impl Runner {
    pub(super) fn new(
        part: Part,
        observers: Observers,
        surroundings: Surroundings,
        has_driver: bool,
    ) -> Runner {
        let (was_killed, next_id, background) = Default::default();
        Runner { part, observers, was_killed, surroundings, has_driver, next_id, background }
    }

    /// Adds a line to the log of the commands.
    pub(super) fn log(&self, line: &str) {
        (self.surroundings.log)(line);
    }

    pub(super) fn system(&self) -> &ExternalSystem {
        &self.surroundings.system
    }

    pub(super) fn waits(&self) -> &Waits {
        &self.surroundings.waits
    }

    /// Returns whether a command can start now.
    pub(super) fn can_run(&self, command: &TestCommand) -> bool {
        command.node.is_none_or(|node| {
            matches!((self.surroundings.process_of)(node), Some((_, false)))
                && self.system().commands().can_enter(node)
        })
    }

    /// Runs a command to its end. An error means that it could not be started, which says nothing about the system.
    pub(super) fn run(
        &self,
        lane: &mut Lane,
        command: &TestCommand,
        deadline: Deadline<'_>,
    ) -> anyhow::Result<Completion> {
        let (op, node) = (Op::new(&command.name, ()), command.node.map(|node| node.to_string()));
        let is_final = matches!(command.kind, Kind::Finally | Kind::Eventually);
        let sender =
            Sender { process: lane.process, node: node.as_deref(), is_final, is_error_expected: false };
        let id = {
            let mut next_id = self.next_id.locked();
            self.part.journal.invoke(sender, &op)?;
            *next_id += 1;
            *next_id - 1
        };
        let label = format!("#{id} {}", command.name);
        let sent = Instant::now();
        let ending = self.execute(command, &label, deadline);
        let is_harmless = matches!(ending, Ok(Ending::Harmless(_)));
        let sender = Sender { is_error_expected: is_harmless, ..sender };
        let result = ending.map(|ending| match ending {
            Ending::Harmless(error) => Completion::Failed(error),
            Ending::Other(completion) => completion,
        });
        let completion = match &result {
            Ok(completion) => completion.clone(),
            Err(_) => Completion::Unknown("could not be started".to_owned()),
        };
        self.part.journal.complete(None, sender, &op, &completion, None)?;
        self.observers.tally.note(&completion);
        self.was_killed.fetch_or(matches!(result, Ok(Completion::Unknown(_))), Ordering::Relaxed);
        // Any other failure is a violation, and a command that was killed says nothing.
        if command.kind.runs_under_faults() && (is_harmless || completion.is_ok()) {
            let attempt =
                Attempt { node: None, op: &op, completion: &completion, sent, ended: Instant::now() };
            self.observers.progress.locked().note(attempt, false);
        }
        if command.kind.is_driver() || (command.kind == Kind::Anytime && !self.has_driver) {
            self.observers.note_completed(lane.number, &op, &completion, None);
        }
        match &completion {
            Completion::Failed(error) => {
                self.log(&format!("{label} failed with {}", error.lines().next().unwrap_or_default()));
            }
            Completion::Unknown(reason) => {
                self.log(&format!("{label} {reason}"));
                lane.process += u64::from(self.part.setup.settings.clients);
            }
            _ => {}
        }
        result.with_context(|| {
            format!("the command {}\nhint: its first line must name an installed interpreter, and its programs must be installed too", command.name)
        })
    }

    fn execute(&self, command: &TestCommand, label: &str, deadline: Deadline<'_>) -> anyhow::Result<Ending> {
        let Surroundings { collector, process_of, is_interrupted, log, dir, can_stop_faults, .. } =
            &self.surroundings;
        let group = command.node.map_or("host".to_owned(), |node| node.to_string());
        let outlet = collector.open(&group, label.to_owned(), false)?.context("the run has ended")?;
        let paths = ["stdout", "stderr"].map(|name| outlet.dir().join(name));
        let [stdout, stderr] =
            paths.each_ref().map(|path| File::options().create_new(true).append(true).open(path));
        let pid = || command.node.map(|node| process_of(node).map(|(pid, _)| pid));
        let (since, container) = (Instant::now(), pid());
        let mut process =
            self.system().commands().command_process(command, dir, (&outlet, *can_stop_faults))?;
        let streams = [Stdio::null(), stdout?.into(), stderr?.into()];
        let process = Group::spawn_at(self.system().speed(), &mut process, streams)?;

        let mut streams =
            paths.map(|path| (Tail::new(path, LINE_BYTES_MAX + SECRET_BYTES_MAX), VecDeque::new()));
        let mut read = |is_last| {
            for (tail, last) in &mut streams {
                tail.read(is_last, &mut |line| {
                    let line = without_colours(String::from_utf8_lossy(line).trim_end());
                    let line = secrets::mask(&line);
                    let line = &line[..line.floor_char_boundary(LINE_BYTES_MAX)];
                    if !line.is_empty() && !line.starts_with(SDK_GREETING) {
                        log(&format!("{label}: {line}"));
                        last.push_back(printable(line));
                        last.drain(..last.len().saturating_sub(TRACE_LINES_MAX));
                    }
                });
            }
        };

        let ending = loop {
            match (process.ending(), deadline()) {
                (Some(status), _) => break Ok(status),
                (None, Some(reason)) => break Err(reason),
                (None, None) => {
                    std::thread::sleep((since.elapsed() / 10).clamp(POLL_BOUNDS.0, POLL_BOUNDS.1));
                }
            }
            read(false);
        };
        let has_succeeded = matches!(ending, Ok(WaitStatus::Exited(_, 0)));
        if command.kind == Kind::First && has_succeeded {
            read(true);
            *self.background.locked() = Some(process);
        } else {
            drop(process);
            read(true);
            collector.release(&outlet);
        }
        let unknown = |reason: String| Ok(Ending::Other(Completion::Unknown(reason)));
        let harmless =
            self.system().commands().harmless_exit_code().filter(|_| command.kind.runs_under_faults());
        let status = match ending {
            Ok(_) if has_succeeded => return Ok(Ending::Other(Completion::Ok(Value::Null))),
            Ok(WaitStatus::Exited(_, code)) if Some(code) == harmless => {
                let last = streams.iter().rev().find_map(|(_, lines)| lines.back());
                let last = last.map(|line| format!("{DETAIL}{}", head(line, HARMLESS_CHARS_MAX)));
                return Ok(Ending::Harmless(format!(
                    "the harmless exit code {code}{}",
                    last.unwrap_or_default()
                )));
            }
            Ok(status) => status,
            Err(reason) => return unknown(reason),
        };

        let was_signalled = !matches!(status, WaitStatus::Exited(_, ..128));
        let is_exposed =
            command.node.is_some_and(|node| !self.can_run(command) || self.system().takes_faults(node));
        let until = Instant::now() + NOTICE_DELAY * u32::from(was_signalled || is_exposed);
        loop {
            if is_interrupted() {
                return unknown("ended while the run was interrupted".to_owned());
            } else if let Some(node) = command.node.filter(|_| pid() != container || container == Some(None))
            {
                return unknown(format!("ended with its node, {node}"));
            } else if Instant::now() >= until {
                break;
            }
            std::thread::sleep(POLL_BOUNDS.1);
        }
        // An error comes last, although a buffered stdout is written later.
        let last_lines = |count: usize| {
            let lines = streams.iter().flat_map(|(_, last)| last.range(last.len().saturating_sub(count)..));
            String::from_iter(lines.flat_map(|line| ["\n", line]))
        };
        let output = last_lines(LAST_LINES);
        let trace = stack_trace::summary(&last_lines(TRACE_LINES_MAX));
        let trace = trace.map(|trace| format!("{DETAIL}{trace}")).unwrap_or_default();
        let is_ours = output.lines().last().is_some_and(|line| line.starts_with("ordeal lab-exec: "));
        Ok(Ending::Other(Completion::Failed(match status {
            WaitStatus::Exited(_, code) if is_ours || [126, 127].contains(&code) => {
                bail!("it exited with {code}, so a program could not be started{}", quote_tail(&output))
            }
            WaitStatus::Exited(_, code) => format!("exit code {code}{trace}{output}"),
            WaitStatus::Signaled(_, signal, _) => format!("{signal}{trace}{output}"),
            status => bail!("unexpected status {status:?}"),
        })))
    }
}
