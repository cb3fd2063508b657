//! Runs the linearizability search on the operations of any model, and puts its result into words.

use std::collections::HashSet;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use super::report::Verdict;
use super::{Analysis, Budget};
use crate::cold_sort::ColdSort;
use crate::display::{Excerpts, Row, Status, counted};
use crate::formats::jepsen::line::Function;
use crate::formats::jepsen::operations::Op;
use crate::formats::{Caveats, Form};
use crate::linear::{Decision, Limit, Limits, Model, Stuck, Trace, decide, minimize, replay};
use crate::operation::ClientId;

/// The steps of all searches that minimize one counterexample.
const MINIMIZE_STEPS_MAX: u64 = 5_000_000;

/// The time for those searches, which matters if the states are large.
const MINIMIZE_TIME_MAX: Duration = Duration::from_secs(1);

/// The most operations of a counterexample that are described.
const DESCRIBED_MAX: usize = 20;

/// The length from which an argument or a result is shortened.
pub(super) const VALUE_CHARS: usize = 120;

/// The result for one object. Operations are positions in its trace.
pub(super) enum Found {
    /// With a linearization.
    Valid(Vec<usize>),
    /// The first culprit is the one to blame. The `open` operations may or may not have taken effect.
    Invalid {
        reason: Option<String>,
        culprits: Vec<usize>,
        open: Vec<usize>,
    },
    Unknown(String),
}

impl Budget {
    /// Returns the limits of searches that start now.
    pub(super) fn limits(&self) -> Limits<'static> {
        static NEVER: AtomicBool = AtomicBool::new(false);
        // The cap keeps the addition from overflowing.
        let deadline = Instant::now() + self.time.min(Duration::from_secs(365 * 24 * 3600));
        Limits { steps: u64::MAX, deadline, memory_bytes: self.memory_bytes, stop: &NEVER }
    }
}

/// Searches for a linearization. Without one, minimizes the counterexample if `may_minimize`.
pub(super) fn search<M: Model>(
    initial: &M,
    trace: &Trace<M>,
    limits: &Limits<'_>,
    may_minimize: bool,
) -> Found {
    confirmed(initial, trace, decide(initial, trace, limits).0, |stuck| {
        let deadline = limits.deadline.min(Instant::now() + MINIMIZE_TIME_MAX);
        let limits = Limits { steps: MINIMIZE_STEPS_MAX, deadline, ..*limits };
        let mut core = may_minimize.then(|| minimize(initial, trace, &limits)).flatten().unwrap_or_default();
        // The completion that makes the minimized history fail is its last one.
        core.answered
            .cold_sort_by_key(|&at| std::cmp::Reverse(trace[at].returned.as_ref().map(|(time, _)| *time)));
        core.answered.extend(stuck.culprit.filter(|_| core.answered.is_empty()));
        Found::Invalid { reason: None, culprits: core.answered, open: core.open }
    })
}

/// Accepts a linearization only if an independent replay confirms it.
pub(super) fn replayed<M: Model>(initial: &M, trace: &Trace<M>, order: &[usize]) -> Found {
    match replay(initial, trace, order) {
        Ok(()) => Found::Valid(order.to_vec()),
        Err(detail) => Found::Unknown(format!("the order that was found cannot be replayed: {detail}")),
    }
}

/// Turns the decision of a search into a result.
pub(super) fn confirmed<M: Model>(
    initial: &M,
    trace: &Trace<M>,
    decision: Decision,
    explain: impl FnOnce(Stuck) -> Found,
) -> Found {
    match decision {
        Decision::Order(order) => replayed(initial, trace, &order),
        Decision::NoOrder(stuck) => explain(stuck),
        Decision::GaveUp(limit, stuck) => {
            let resource = if limit == Limit::Memory { "memory" } else { "time" };
            let completed = trace.iter().filter(|entry| entry.returned.is_some()).count();
            Found::Unknown(format!(
                "the search ran out of {resource} with {} of {} in order",
                stuck.returns,
                counted(completed, "operation")
            ))
        }
    }
}

impl Found {
    /// Describes a result other than `Valid`. `ops` has the operation at each position of the trace.
    pub(super) fn problem(self, ops: &[&Op], caveats: &Caveats) -> Option<Analysis> {
        let (reason, culprits, open) = match self {
            Found::Valid(_) => return None,
            Found::Unknown(reason) => return Some(Analysis::new(Verdict::Unknown, &reason)),
            Found::Invalid { reason, culprits, open } => (reason, culprits, open),
        };
        // A drain has several positions.
        let mut ids = HashSet::new();
        let mut distinct = |all: Vec<usize>| {
            Vec::from_iter(all.into_iter().map(|at| ops[at]).filter(|op| ids.insert(op.id)))
        };
        let (culprits, open) = (distinct(culprits), distinct(open));
        let all = culprits
            .iter()
            .map(|op| (op, ""))
            .chain(open.iter().rev().map(|op| (op, " (whether or not it took effect)")));
        let described = all.clone().take(DESCRIBED_MAX).map(|(op, note)| (op, Row::of(op), note));
        let described = Vec::from_iter(described);
        let suspects = culprits.first().map(|culprit| suspects(culprit, ops)).unwrap_or_default();
        let values = described.iter().flat_map(|(_, row, _)| [row.argument.as_str(), row.result.as_str()]);
        let values = suspects.iter().map(String::as_str).chain(values);
        let excerpts = Excerpts::new(values, reason.as_deref().unwrap_or_default(), VALUE_CHARS);
        let lines =
            described.iter().map(|(op, row, note)| (op.id, describe(op, row, caveats, &excerpts), *note));
        let mut lines = Vec::from_iter(lines);
        let blamed = culprits.first().map_or("", |_| lines[0].1.as_str());
        let reason = reason
            .map_or_else(|| "no order of the operations explains".to_owned(), |reason| reason + ". See");
        let mut analysis = Analysis::new(Verdict::Invalid, &format!("{reason} {blamed}"));
        analysis.counterexample = all.map(|(op, _)| op.id).collect();
        analysis.open = open.iter().map(|op| op.id).collect();
        lines.cold_sort_by_key(|(id, ..)| *id);
        let hidden = analysis.counterexample.len() - lines.len();
        analysis
            .explanation
            .extend((hidden > 0).then(|| format!("… {}", counted(hidden, "earlier operation"))));
        analysis.explanation.extend(lines.into_iter().map(|(_, line, note)| line + note));
        Some(analysis)
    }
}

/// Returns the first element of a result that no operation supplied, and the first that was added earlier and is
/// not in it. They only guide the shortening of the result, and need not be what is wrong with it.
fn suspects(culprit: &Op, ops: &[&Op]) -> Vec<String> {
    let Some(Form::Vector(elements) | Form::Set(elements)) = culprit.ok() else { return Vec::new() };
    let supplied: HashSet<&Form> = ops.iter().map(|op| &op.argument).collect();
    let returned: HashSet<&Form> = elements.iter().collect();
    let is_earlier = |op: &Op| op.ok().is_some() && op.returned_ns < culprit.invoked_ns;
    let mut added =
        ops.iter().filter(|op| op.function == Function::Add && is_earlier(op)).map(|op| &op.argument);
    let unexpected = elements.iter().find(|element| !supplied.contains(element));
    unexpected
        .into_iter()
        .chain(added.find(|element| !returned.contains(element)))
        .map(Form::to_string)
        .collect()
}

/// `#7: process 3 called :dequeue at 1.200 s and got 5 at 1.210 s`.
fn describe(op: &Op, row: &Row, caveats: &Caveats, excerpts: &Excerpts<'_>) -> String {
    let time = |time_ns| op.notation.moment(caveats.written_ns(time_ns));
    let outcome = match (row.status, row.returned_ns) {
        (Status::Ok, Some(time_ns)) if row.result.is_empty() => format!("succeeded at {}", time(time_ns)),
        (Status::Ok, Some(time_ns)) => format!("got {} at {}", excerpts.cut(&row.result), time(time_ns)),
        _ => "never learned the outcome".to_owned(),
    };
    let call = format!("{} {}", row.function, excerpts.cut(&row.argument));
    let call = call.trim_end();
    let key = op.key.as_ref().map_or_else(String::new, |key| format!(" on key {key}"));
    let client = if op.notation.follows_file() {
        op.notation.client(ClientId(op.client))
    } else if op.process.integer().is_some() {
        format!("process {}", op.client)
    } else {
        format!("process {}", op.process)
    };
    format!("#{}: {client} called :{call}{key} at {} and {outcome}", op.id, time(row.invoked_ns))
}
