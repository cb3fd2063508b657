//! Decides whether the lines or the times give the order of a file in which the two disagree.
//!
//! In a log that all clients share, a line can be late, because a client reads the clock before it writes. But it reads
//! the clock for its next line only after that. So a line is never older than anything that was written before the
//! *previous* line of its process. Jepsen's files obey this rule however much their threads are delayed, and concatenated
//! logs break it at once.
//!
//! A file that breaks it is cut into *logs*, wherever no process has lines on both sides. If each of them obeys the rule,
//! they were concatenated. Otherwise either the lines were buffered or the clocks differ, and only the user knows which.
//!
//! Few files need this, so a reader that can start again just follows the lines, and is [`Watched`].

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use rustc_hash::FxHashMap;

use super::Order;
use crate::formats::error::{ParseError, Place};
use crate::formats::jepsen::Lines;
use crate::formats::jepsen::line::{Kind, Line, is_nemesis};
use crate::formats::{Form, Format};

/// What the readers of one file have found out about its order.
#[derive(Debug, Default)]
pub(crate) struct Findings {
    is_suspect: AtomicBool,
    pub(crate) order: OnceLock<Order>,
}

/// Lines in the order of their file, which end with an error if the file needs a [`survey`].
pub(crate) struct Watched {
    lines: Box<dyn Lines>,
    suspicion: Suspicion,
    findings: Arc<Findings>,
}

/// Notices the first sign that the lines may not be in real-time order.
#[derive(Default)]
struct Suspicion {
    latest_invocation_ns: u64,
    latest_completion_ns: u64,
    is_contradicted: bool,
    last_index: Option<u64>,
    /// Whether `:index` is missing or does not ascend. Jepsen numbers the lines of a whole history.
    is_unnumbered: bool,
}

/// Numbers the processes of a file from 0.
#[derive(Default)]
pub(super) struct Processes(FxHashMap<Form, u32>);

/// A client's line with a time.
struct Entry {
    place: Place,
    time_ns: u64,
    process: usize,
    is_invocation: bool,
}

impl Findings {
    /// Whether a [`Watched`] reader has given up.
    pub(crate) fn is_suspect(&self) -> bool {
        self.is_suspect.load(Ordering::Relaxed)
    }
}

impl Watched {
    pub(crate) fn new(lines: Box<dyn Lines>, findings: Arc<Findings>) -> Watched {
        Watched { lines, suspicion: Suspicion::default(), findings }
    }
}

impl Lines for Watched {
    fn read(&mut self, line: &mut Line) -> Result<bool, ParseError> {
        let has_line = self.lines.read(line)?;
        if has_line && !is_nemesis(&line.process) && self.suspicion.observe(line) {
            self.findings.is_suspect.store(true, Ordering::Relaxed);
            return Err(ParseError::invalid(line.place, "the times contradict the order of the lines"));
        }
        Ok(has_line)
    }

    fn omitted(&self) -> Option<String> {
        self.lines.omitted()
    }
}

impl Suspicion {
    /// Takes the next line of a client, and returns whether the file needs a [`survey`].
    #[inline]
    fn observe(&mut self, line: &Line) -> bool {
        self.is_unnumbered |= line.index <= self.last_index;
        self.last_index = line.index;
        // Only the order of an invocation and a completion can change a verdict.
        match line.time_ns {
            None => {}
            Some(time_ns) if line.kind == Kind::Invoke => {
                self.is_contradicted |= time_ns < self.latest_completion_ns;
                self.latest_invocation_ns = self.latest_invocation_ns.max(time_ns);
            }
            Some(time_ns) => {
                self.is_contradicted |= time_ns < self.latest_invocation_ns;
                self.latest_completion_ns = self.latest_completion_ns.max(time_ns);
            }
        }
        self.is_contradicted && self.is_unnumbered
    }
}

impl Processes {
    pub(super) fn number(&mut self, line: &Line) -> u32 {
        // Without processes, the operations of one function follow each other.
        let name = if line.process.is_nil() { &line.f } else { &line.process };
        if let Some(number) = self.0.get(name) {
            return *number;
        }
        let number = self.count();
        self.0.insert(name.clone(), number);
        number
    }

    pub(super) fn count(&self) -> u32 {
        u32::try_from(self.0.len()).unwrap_or(u32::MAX)
    }
}

/// Reads a whole file and decides its order. Damage ends the reading, and is left to the next reader.
pub(crate) fn survey(lines: &mut dyn Lines, format: Format) -> Result<Order, ParseError> {
    let mut suspicion = Suspicion::default();
    let mut is_suspect = false;
    let mut processes = Processes::default();
    let mut entries = Vec::new();
    let mut line = Line::default();
    while lines.read(&mut line).unwrap_or(false) {
        if is_nemesis(&line.process) {
            continue;
        }
        is_suspect = suspicion.observe(&line);
        if let Some(time_ns) = line.time_ns {
            let process = processes.number(&line) as usize;
            entries.push(Entry {
                place: line.place,
                time_ns,
                process,
                is_invocation: line.kind == Kind::Invoke,
            });
        }
    }
    if !is_suspect {
        return Ok(Order::Lines);
    }
    if first_overtaken(&entries).is_none() {
        // Some recorders write both lines of an operation when it has ended, so that only the times show concurrency.
        // A short and sequential file in Jepsen's own syntax gets the benefit of the doubt.
        let is_jepsens = format != Format::Elle && invocations_ascend(&entries);
        return Ok(if are_paired(&entries) && !is_jepsens { Order::Times } else { Order::Lines });
    }
    for log in logs(&entries, processes.count() as usize) {
        if let Some(entry) = first_overtaken(log)
            && !(are_paired(log) && invocations_ascend(log))
        {
            return Err(ParseError::at(
                entry.place,
                "neither the lines nor the times can be trusted: this line is older than one that was written before \
                 its process's previous line, so either lines were buffered or clocks disagree",
                "pass `--order times` if all clients had one clock, or `--order lines` if each line was written at once",
            ));
        }
    }
    Ok(Order::Times)
}

/// Returns the first line that breaks the rule of a shared log.
fn first_overtaken(entries: &[Entry]) -> Option<&Entry> {
    // For each process, the latest time in the log when it wrote its last line.
    let mut floors_ns: FxHashMap<usize, u64> = FxHashMap::default();
    let mut latest_ns = 0;
    for entry in entries {
        latest_ns = latest_ns.max(entry.time_ns);
        if floors_ns.insert(entry.process, latest_ns).is_some_and(|floor_ns| entry.time_ns < floor_ns) {
            return Some(entry);
        }
    }
    None
}

/// Whether each completion directly follows its invocation.
fn are_paired(entries: &[Entry]) -> bool {
    let is_pair = |pair: &[Entry]| pair[0].is_invocation && pair[0].process == pair[1].process;
    entries.windows(2).all(|pair| pair[1].is_invocation || is_pair(pair))
}

fn invocations_ascend(entries: &[Entry]) -> bool {
    entries.iter().filter(|entry| entry.is_invocation).is_sorted_by_key(|entry| entry.time_ns)
}

/// Cuts a file wherever no process has lines on both sides.
fn logs(entries: &[Entry], processes: usize) -> Vec<&[Entry]> {
    let mut last_positions = vec![0; processes];
    for (position, entry) in entries.iter().enumerate() {
        last_positions[entry.process] = position;
    }
    let mut logs = Vec::new();
    let mut start = 0;
    let mut end = 0;
    for (position, entry) in entries.iter().enumerate() {
        end = end.max(last_positions[entry.process]);
        if position == end {
            logs.push(&entries[start..=end]);
            start = end + 1;
        }
    }
    logs
}
