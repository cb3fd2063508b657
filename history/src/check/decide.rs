//! Decides one key: by a fast path if its operations allow one, and by the search otherwise.

use std::sync::atomic::Ordering;

use crate::check::fast::{self, Fast};
use crate::check::problem::{View, entries};
use crate::check::program_order;
use crate::linear::register::{self, Attempt};
use crate::linear::{self, Limit, Limits};
use crate::models::key::KeyModel;
use crate::models::tagged::TxnModel;
use crate::operation::{Answer, Call, Operation};

/// On a register, the general search gets this many times fewer steps than the one for registers.
const GENERAL_SHARE: u64 = 8;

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
pub(crate) fn decide(views: &[View<'_>], limits: &Limits<'_>) -> (Decision, u64) {
    let (decision, steps) = by_time(views, limits);
    in_program_order(views, decision, steps, limits)
}

/// Decides again if the order that [`by_time`] found in so many steps violates that of a client.
pub(crate) fn in_program_order(
    views: &[View<'_>],
    decision: Decision,
    steps: u64,
    limits: &Limits<'_>,
) -> (Decision, u64) {
    match &decision {
        Decision::Order(order) if !program_order::is_respected(views, order) => {
            let (decision, extra_steps) = program_order::decide(views, limits);
            (decision, steps + extra_steps)
        }
        Decision::Order(_) | Decision::NoOrder(_) | Decision::GaveUp(..) => (decision, steps),
    }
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
