//! Explains why a key is not linearizable: finds the operation to blame, and classifies its result.

pub(crate) mod append;
pub(crate) mod frontier;
pub(crate) mod proof;
pub(crate) mod register;
pub(crate) mod txn;

use std::sync::atomic::Ordering;
use std::time::Instant;

use crate::check::decide::{CallKinds, Decision, Evidence, decide};
use crate::check::problem::prefix_views;
use crate::check::report::{Anomaly, AnomalyKind, lateness};
use crate::display::{Excerpts, Notation, counted, observed, value_after};
use crate::history::Instants;
use crate::linear::Limits;
use crate::operation::{Call, Operation};

/// On a longer key, the operations that the checker names as evidence are blamed without a further search.
const SEARCHED_MAX: usize = 10_000;

/// Explains a key that is not linearizable.
pub(crate) fn explain(
    operations: &[&Operation],
    instants: Instants,
    evidence: &Evidence,
    limits: &Limits<'_>,
    notation: &Notation,
) -> Anomaly {
    if operations.len() > SEARCHED_MAX && !evidence.operations.is_empty() {
        let blamed = || evidence.operations.iter().map(|&at| operations[at]);
        let named = blamed().find_map(|operation| classify(operations, operation, notation));
        return named.unwrap_or_else(|| unclassified(operations, blamed().next(), notation));
    }
    let stuck = evidence.stuck_at.map(|at| operations[at]).filter(|stuck| stuck.answer().is_some());
    let first = || first_unexplained(operations, instants, evidence.stuck_at, limits);
    let named = evidence.operations.iter().map(|&at| operations[at]).find(|named| named.answer().is_some());
    let culprit = stuck.filter(|_| operations.len() > SEARCHED_MAX).or_else(first).or(stuck).or(named);
    culprit
        .and_then(|culprit| classify(operations, culprit, notation))
        .or_else(|| {
            results_until_deadline(operations, limits).find_map(|other| classify(operations, other, notation))
        })
        .unwrap_or_else(|| unclassified(operations, culprit, notation))
}

/// Returns the earliest of the first `results` that shows a violation without a search. This takes quadratic
/// time, so it stops at the deadline.
pub(crate) fn scan(
    operations: &[&Operation],
    results: usize,
    limits: &Limits<'_>,
    notation: &Notation,
) -> Option<Anomaly> {
    let has_appends = operations.iter().any(|operation| matches!(operation.call, Call::Append(_)));
    results_until_deadline(operations, limits).take(results).find_map(|culprit| {
        classify(operations, culprit, notation).or_else(|| {
            if !has_appends {
                return None;
            }
            let (kind, sentence, others) = append::uncomposable(operations, culprit, notation)?;
            Some(anomaly(kind, sentence, culprit, &others))
        })
    })
}

/// Adds the write of the outdated value to an anomaly that is about one.
pub(crate) fn cite_source(operations: &[&Operation], anomaly: &mut Anomaly) {
    if !matches!(anomaly.kind, AnomalyKind::StaleRead | AnomalyKind::NonMonotonicRead) {
        return;
    }
    let id = anomaly.operations[0];
    // A history that was constructed directly may be unsorted.
    let at = operations.binary_search_by_key(&id, |op| op.id).ok();
    let Some(at) = at.or_else(|| operations.iter().position(|op| op.id == id)) else { return };
    let culprit = operations[at];
    let seen = culprit.claim().and_then(|claim| claim.seen);
    let by_version =
        |seen| operations.iter().copied().find(|op| op.claim().is_some_and(|c| c.created == Some(seen)));
    let source = seen
        .and_then(by_version)
        .or_else(|| register::possible_sources(operations, culprit, &[]).first().copied())
        .or_else(|| append::source(operations, culprit));
    anomaly.operations.extend(source.map(|source| source.id).filter(|id| !anomaly.operations.contains(id)));
}

/// Returns the completed operations in order, until the deadline.
fn results_until_deadline<'a>(
    operations: &[&'a Operation],
    limits: &Limits<'_>,
) -> impl Iterator<Item = &'a Operation> {
    let in_time = || Instant::now() < limits.deadline && !limits.stop.load(Ordering::Relaxed);
    in_order_of_return(operations).into_iter().take_while(move |_| in_time())
}

fn in_order_of_return<'a>(operations: &[&'a Operation]) -> Vec<&'a Operation> {
    let mut answered: Vec<&Operation> =
        operations.iter().copied().filter(|operation| operation.answer().is_some()).collect();
    answered.sort_by_key(|operation| (operation.answered_ns(), operation.id));
    answered
}

/// Returns the first operation whose completion makes the history non-linearizable, or `None` if the search
/// gives up.
pub(crate) fn first_unexplained<'a>(
    operations: &[&'a Operation],
    instants: Instants,
    stuck_at: Option<usize>,
    limits: &Limits<'_>,
) -> Option<&'a Operation> {
    let answered = in_order_of_return(operations);
    // Linearizability is prefix-closed, so bisect: the first `good` completions are linearizable, the first
    // `bad` are not.
    let (mut good, mut bad) = (0, answered.len());
    // It is usually the operation at which the search got stuck.
    let guess = stuck_at.and_then(|at| answered.iter().position(|other| other.id == operations[at].id));
    let mut guesses = guess.into_iter().flat_map(|at| [at + 1, at]);
    while bad > good + 1 {
        let guess = guesses.find(|&guess| good < guess && guess < bad);
        let middle = guess.unwrap_or(usize::midpoint(good, bad));
        // A fast path ignores the deadline, and is quick enough on a short key.
        if answered.len() > SEARCHED_MAX && Instant::now() >= limits.deadline {
            return None;
        }
        let last = answered[middle - 1];
        let views = prefix_views(operations, last.answered_ns()?, last.id);
        match decide(&views, instants, limits).0 {
            Decision::Order(_) => good = middle,
            Decision::NoOrder(_) => bad = middle,
            Decision::GaveUp(..) => return None,
        }
    }
    answered.get(bad.checked_sub(1)?).copied()
}

fn classify(operations: &[&Operation], culprit: &Operation, notation: &Notation) -> Option<Anomaly> {
    let kinds = CallKinds::of(operations);
    if kinds.has_txns {
        let (kind, sentence, others) = txn::classify(operations, culprit, notation)?;
        return Some(anomaly(kind, sentence, culprit, &others));
    }
    let (kind, sentence, others) = if kinds.has_appends {
        append::classify(operations, culprit, notation)?
    } else {
        register::classify(operations, culprit, notation)?
    };
    Some(anomaly(kind, sentence, culprit, &others))
}

/// The number of anomalies reported per key. One lost write often causes many.
const BROKEN_MAX: usize = 5;

/// Returns the transactions that match a known anomaly. Versions can be contradictory even if the values are
/// linearizable.
pub(crate) fn broken_txns(operations: &[&Operation], notation: &Notation) -> Vec<Anomaly> {
    let broken = txn::broken(operations, notation).into_iter().take(BROKEN_MAX);
    broken.map(|(culprit, (kind, sentence, others))| anomaly(kind, sentence, culprit, &others)).collect()
}

fn anomaly(kind: AnomalyKind, sentence: String, culprit: &Operation, others: &[&Operation]) -> Anomaly {
    Anomaly {
        key: culprit.key.clone(),
        kind,
        sentence,
        operations: std::iter::once(culprit.id).chain(others.iter().map(|other| other.id)).collect(),
        at_ns: culprit.answered_ns().unwrap_or(culprit.invoked_ns),
        late_ns: lateness(kind, culprit, others.first().copied()),
    }
}

/// The number of operations cited as context for an unclassified anomaly.
const CONTEXT_MAX: usize = 5;

/// Reports an unclassified anomaly: the culprit, the writers of the value it saw, and the last write before
/// it.
fn unclassified(operations: &[&Operation], culprit: Option<&Operation>, notation: &Notation) -> Anomaly {
    let last = in_order_of_return(operations)
        .pop()
        .expect("a key without answers is explained by no effects at all");
    let count = counted(operations.len(), "operation");
    let Some(culprit) = culprit else {
        let sentence = format!("no order of the {count} on {} explains all their results", last.key);
        return anomaly(AnomalyKind::NotLinearizable, sentence, last, &[]);
    };
    let seen = observed(culprit);
    let mut others: Vec<&Operation> = operations
        .iter()
        .copied()
        .filter(|operation| operation.id != culprit.id && seen.is_some() && value_after(operation) == seen)
        .take(CONTEXT_MAX - 1)
        .collect();
    let is_write = |operation: &Operation| !matches!(operation.call, Call::Read) && !operation.is_failed();
    let acknowledged = operations
        .iter()
        .copied()
        .filter(|operation| is_write(operation) && operation.id != culprit.id)
        .filter(|operation| operation.answered_ns().is_some_and(|ns| ns < culprit.invoked_ns))
        .max_by_key(|operation| operation.answered_ns());
    let is_new = |operation: &&Operation| others.iter().all(|other| other.id != operation.id);
    others.extend(acknowledged.filter(is_new));
    let observation =
        Excerpts::of(&[others.as_slice(), &[culprit]].concat()).describe_observation(culprit, notation);
    let sentence = format!("no order of the {count} on {} explains that {observation}", culprit.key);
    anomaly(AnomalyKind::NotLinearizable, sentence, culprit, &others)
}
