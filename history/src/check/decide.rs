//! Decides one key: by a fast path if its operations allow one, and by the search otherwise.

use std::sync::atomic::Ordering;

use crate::check::fast::zones::Zone;
use crate::check::fast::{self, Fast};
use crate::check::problem::{View, entries};
use crate::check::report::Verdict;
use crate::check::ties::{self, Needs, Repair, Settled, Span, Ties, Timing, Trial, blocks};
use crate::history::Instants;
use crate::linear::register::{self, Attempt};
use crate::linear::{self, Limit, Limits};
use crate::models::key::KeyModel;
use crate::models::tagged::TxnModel;
use crate::operation::{Answer, Call, Operation};

/// On a register, the general search gets this many times fewer steps than the one for registers.
const GENERAL_SHARE: u64 = 8;

/// The memory that settling equal times needs, most of it for a copy of the operation.
const TIES_BYTES_PER_OPERATION: usize = 2 * size_of::<Operation>();

/// The result for one key. Operations are positions among those of the key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Decision {
    /// A linearization.
    Order(Vec<usize>),
    /// The key is not linearizable.
    NoOrder(Evidence),
    /// A limit was reached. The numbers are the most operations linearized, and the number required.
    GaveUp(Limit, usize, usize),
}

/// Hints about why a key is not linearizable.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Evidence {
    /// The operations that show the violation, if known, with the culprit first.
    pub(crate) operations: Vec<usize>,
    /// The operation at whose return the search got stuck.
    pub(crate) stuck_at: Option<usize>,
}

/// The kinds of call on a key that choose its explanation. One pass finds all, which matters on a long key.
#[derive(Default)]
pub(crate) struct CallKinds {
    pub(crate) has_txns: bool,
    pub(crate) has_appends: bool,
    pub(crate) has_cas: bool,
}

impl CallKinds {
    pub(crate) fn of(operations: &[&Operation]) -> CallKinds {
        let mut kinds = CallKinds::default();
        for operation in operations {
            kinds.has_txns |= matches!(operation.call, Call::Txn(_));
            kinds.has_appends |= matches!(operation.call, Call::Append(_));
            kinds.has_cas |= matches!(operation.call, Call::Cas { .. });
        }
        kinds
    }
}

/// Decides a key. Also returns the number of steps.
pub(crate) fn decide(views: &[View<'_>], instants: Instants, limits: &Limits<'_>) -> (Decision, u64) {
    let (decision, mut steps) = by_time(views, limits);
    (in_program_order(views, instants, decision, limits, &mut steps), steps)
}

/// Revises the decision of [`by_time`] where the times do not show each client's order. Adds its steps to `steps`.
pub(crate) fn in_program_order(
    views: &[View<'_>],
    instants: Instants,
    decision: Decision,
    limits: &Limits<'_>,
    steps: &mut u64,
) -> Decision {
    if matches!(decision, Decision::NoOrder(_) | Decision::GaveUp(Limit::Time | Limit::Stopped, ..)) {
        return decision;
    }
    let ties = ties_of(views.iter(), instants);
    if ties.is_empty() {
        return decision;
    }
    if views.len() * TIES_BYTES_PER_OPERATION > limits.memory_bytes {
        return Decision::GaveUp(Limit::Memory, 0, views.len());
    }
    let Decision::Order(order) = &decision else {
        // The order of the clients leaves fewer choices, so the search may succeed with it.
        return repaired(views, instants, &[], limits, &mut 0).unwrap_or(decision);
    };
    if let Some(decision) = by_blocks(views, &ties, order) {
        return decision;
    }
    // Where few operations touch, a guess is usually right, and the search by times has more reductions.
    let (guessed, extra_steps) = by_timings(views, &ties.guess(), &ties::brief_limits(limits, views.len()));
    *steps += extra_steps;
    if matches!(guessed, Decision::Order(_)) {
        return guessed;
    }
    repaired(views, instants, order, limits, steps).unwrap_or_else(|| settled(views, &ties, limits, steps))
}

/// Decides by timestamps alone, so that a client's operations are concurrent if their intervals touch.
pub(crate) fn by_time(views: &[View<'_>], limits: &Limits<'_>) -> (Decision, u64) {
    if limits.stop.load(Ordering::Relaxed) {
        return (Decision::GaveUp(Limit::Stopped, 0, views.len()), 0);
    }
    let positions = |positions: Vec<u32>| positions.into_iter().map(|view| views[view as usize].at).collect();
    match fast::decide(views, limits.memory_bytes) {
        Some(Fast::Order(order)) => (Decision::Order(positions(order)), views.len() as u64),
        Some(Fast::NoOrder(evidence)) => (
            Decision::NoOrder(Evidence { operations: positions(evidence), stuck_at: None }),
            views.len() as u64,
        ),
        None => search(views, limits),
    }
}

/// Whether the operations are transactions on a tag.
pub(crate) fn has_txns(operations: &[&Operation]) -> bool {
    operations.iter().any(|operation| matches!(operation.call, Call::Txn(_)))
}

fn ties_of<'a>(views: impl Iterator<Item = &'a View<'a>>, instants: Instants) -> Ties {
    let span = |view: &View<'_>| Span {
        is_acknowledged: view.answer().is_some(),
        ..Span::of_operation(view.operation, 0)
    };
    Ties::new(views.map(span).collect(), instants)
}

/// Maps each position in the key to the index of its view.
fn indexes(views: &[View<'_>]) -> Vec<usize> {
    let mut indexes = vec![usize::MAX; views.last().map_or(0, |view| view.at + 1)];
    for (index, view) in views.iter().enumerate() {
        indexes[view.at] = index;
    }
    indexes
}

/// Cuts a linearization before each write, and moves the blocks, whose results do not depend on their place. If each value
/// is written once, every linearization consists of the same blocks, so this decides the key.
fn by_blocks(views: &[View<'_>], ties: &Ties, order: &[usize]) -> Option<Decision> {
    let indexes = indexes(views);
    let order = Vec::from_iter(order.iter().map(|&at| indexes[at]));
    let zones = Vec::from_iter(views.iter().map(|view| {
        let last_call = view.operation.invoked_ns;
        Zone { first_return: view.answer().map_or(u64::MAX, |(ns, _)| ns.max(last_call)), last_call }
    }));
    let is_write = |index: usize| matches!(views[index].operation.call, Call::Write(_) | Call::Delete);
    match blocks::sort(&order, &zones, &ties.edges(), is_write) {
        Ok(order) => Some(Decision::Order(order.into_iter().map(|index| views[index].at).collect())),
        Err(cycle) if fast::has_forced_blocks(views) => Some(Decision::NoOrder(Evidence {
            operations: Vec::new(),
            stuck_at: Some(views[cycle.stuck_at].at),
        })),
        Err(_) => None,
    }
}

/// Searches near an order that may violate those of the clients. Returns `None` if it gives up.
fn repaired(
    views: &[View<'_>],
    instants: Instants,
    order: &[usize],
    limits: &Limits<'_>,
    steps: &mut u64,
) -> Option<Decision> {
    let (trace, positions) = entries(views);
    let indexes = indexes(views);
    let edges = ties_of(positions.iter().map(|&at| &views[indexes[at]]), instants).edges();
    let hint = Vec::from_iter(order.iter().filter_map(|at| positions.binary_search(at).ok()));
    let repair = if views.iter().any(|view| matches!(view.operation.call, Call::Txn(_))) {
        ties::repair(&TxnModel::default(), &trace, &edges, &hint, limits, steps)
    } else {
        ties::repair(&KeyModel::default(), &trace, &edges, &hint, limits, steps)
    };
    match repair {
        Repair::Order(order) => {
            Some(Decision::Order(order.into_iter().map(|entry| positions[entry]).collect()))
        }
        Repair::Impossible { stuck_at } => {
            Some(Decision::NoOrder(Evidence { operations: Vec::new(), stuck_at: Some(positions[stuck_at]) }))
        }
        Repair::GaveUp => None,
    }
}

/// Like [`by_time`], with other times.
fn by_timings(views: &[View<'_>], timings: &[Timing], limits: &Limits<'_>) -> (Decision, u64) {
    let mut operations = Vec::from_iter(views.iter().map(|view| view.operation.clone()));
    for (operation, timing) in operations.iter_mut().zip(timings) {
        timing.apply(operation);
    }
    let retimed = Vec::from_iter(views.iter().zip(&operations).map(|(view, operation)| view.with(operation)));
    by_time(&retimed, limits)
}

/// Decides by trials on finer times.
fn settled(views: &[View<'_>], ties: &Ties, limits: &Limits<'_>, steps: &mut u64) -> Decision {
    let indexes = indexes(views);
    let mut taken = 0;
    let settled = ties.settle(Needs::default(), limits, |timings| {
        if taken >= limits.steps {
            return Err(Decision::GaveUp(Limit::Steps, 0, views.len()));
        }
        let (decision, extra_steps) = by_timings(views, timings, limits);
        taken += extra_steps.max(views.len() as u64);
        let (verdict, cited) = match &decision {
            Decision::Order(_) => (Verdict::Valid, Vec::new()),
            Decision::NoOrder(Evidence { operations, stuck_at }) => {
                (Verdict::Invalid, operations.iter().chain(stuck_at).map(|&at| indexes[at]).collect())
            }
            Decision::GaveUp(..) => return Err(decision),
        };
        Ok(Trial { verdict, cited, outcome: decision })
    });
    *steps += taken;
    match settled {
        Ok(Settled::Valid(decision) | Settled::Invalid { outcome: decision, .. }) | Err(decision) => decision,
        Ok(Settled::Unknown) => Decision::GaveUp(Limit::Time, 0, views.len()),
    }
}

fn search(views: &[View<'_>], limits: &Limits<'_>) -> (Decision, u64) {
    let (entries, positions) = entries(views);
    let has_txns = views.iter().any(|view| matches!(view.operation.call, Call::Txn(_)));
    let (decision, steps) = match has_txns {
        true => linear::decide(&TxnModel::default(), &entries, limits),
        false => search_key(&entries, limits),
    };
    let required = entries.iter().filter(|entry| entry.returned.is_some()).count();
    (map_positions(decision, &positions, required), steps)
}

/// Runs the search for registers, and the general one where that does not apply or is stuck.
fn search_key(trace: &linear::Trace<KeyModel>, limits: &Limits<'_>) -> (linear::Decision, u64) {
    let general = |limits| linear::decide(&KeyModel::default(), trace, limits);
    let Some(Attempt { decision, steps, is_stalled }) = register::decide(trace, limits) else {
        return general(limits);
    };
    let share = Limits { steps: limits.steps / GENERAL_SHARE, ..*limits };
    match decision {
        linear::Decision::GaveUp(Limit::Steps | Limit::Memory, _) if is_stalled => match general(&share) {
            (linear::Decision::GaveUp(..), extra_steps) => (decision, steps + extra_steps),
            (decided, extra_steps) => (decided, steps + extra_steps),
        },
        _ => (decision, steps),
    }
}

/// Maps a search result to positions in the key. `required` is the number of operations that must take
/// effect.
pub(crate) fn map_positions(decision: linear::Decision, positions: &[usize], required: usize) -> Decision {
    match decision {
        linear::Decision::Order(order) => {
            Decision::Order(order.into_iter().map(|entry| positions[entry]).collect())
        }
        linear::Decision::NoOrder(stuck) => {
            let stuck_at = stuck.culprit.map(|entry| positions[entry]);
            Decision::NoOrder(Evidence { operations: Vec::new(), stuck_at })
        }
        linear::Decision::GaveUp(limit, stuck) => Decision::GaveUp(limit, stuck.returns, required),
    }
}

/// Returns the trace of the operations that did not fail, and the position of each.
pub(crate) fn trace_of(operations: &[&Operation]) -> (Vec<linear::Entry<Call, Answer>>, Vec<usize>) {
    let counted = operations.iter().enumerate().filter(|(_, operation)| !operation.is_failed());
    counted.map(|(at, operation)| (recorded(operation), at)).unzip()
}

/// Converts an operation to a trace entry.
pub(crate) fn recorded(operation: &Operation) -> linear::Entry<Call, Answer> {
    let returned = operation.answered_ns().zip(operation.answer().cloned());
    linear::Entry { op: operation.call.clone(), called: operation.invoked_ns, returned }
}
