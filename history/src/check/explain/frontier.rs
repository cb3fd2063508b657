//! Finds the longest legal order of a counterexample, and the reason why each remaining operation cannot
//! follow it.

use std::collections::HashSet;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use serde::Serialize;
use stateright::semantics::SequentialSpec;

use crate::check::explain::first_unexplained;
use crate::check::witness::{Certificate, KeyEntry};
use crate::display;
use crate::display::{moment, quoted, shown};
use crate::history::History;
use crate::linear::{Entry, Limits, Model};
use crate::models::key::KeyModel;
use crate::models::tagged::{Seen, TxnModel, before};
use crate::operation::{Answer, Call, OpId, Operation, Value};

// Names of earlier releases.
#[doc(hidden)]
pub use self::{Frontier as Impasse, frontier as impasse};

/// The largest counterexample whose orders are enumerated.
pub(super) const CORE_MAX: usize = 10;

/// The time spent on improving one explanation.
const TIME_MAX: Duration = Duration::from_millis(500);

/// The steps of each search within that time.
const STEPS_MAX: u64 = 500_000;

/// The longest legal order of a counterexample, and the operations that cannot follow it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Frontier {
    /// The operations that can be linearized, in order.
    pub order: Vec<OpId>,
    /// The state after `order`: a quoted value, or `nothing`.
    pub value: String,
    /// The remaining operations.
    pub blocked: Vec<Blocked>,
    /// If not empty, only these appended elements are considered: see [`Certificate::CoreOfWords`].
    pub words: Vec<Value>,
    /// The operation whose resulting state the proof starts from: see [`Certificate::CoreBehind`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base: Option<OpId>,
    /// The first operation of the key that cannot be linearized, with the number of completions before it.
    /// `None` if that is not known, or belongs to a different anomaly.
    pub prefix: Option<(usize, OpId)>,
}

/// An operation that cannot come next.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Blocked {
    /// The operation.
    pub operation: OpId,
    /// The reason, as a predicate: `read "a", but the key holds "b"`.
    pub why: String,
}

/// Explains a certificate. Returns `None` if it has no core, or too large a one.
#[must_use]
pub fn frontier(history: &History, certificate: &Certificate) -> Option<Frontier> {
    let core = certificate.core(history).filter(|core| core.len() <= CORE_MAX)?;
    let key = &history.operation(core.first()?.0)?.key;
    let operations: Vec<&Operation> = history.operations.iter().filter(|op| op.key == *key).collect();
    let (words, base) = (certificate.words().to_vec(), certificate.base());
    Some(Frontier { words, base, prefix: prefix(&operations, None), ..of_core(core, None)? })
}

/// Returns an order of `core` after which `culprit` is blocked, or `None` if there is none or `core` is
/// linearizable.
pub(super) fn blocking(core: Vec<(OpId, KeyEntry)>, culprit: OpId) -> Option<Frontier> {
    let at = core.iter().position(|(id, _)| *id == culprit)?;
    of_core(core, Some(at))
}

/// The limits of a search that only improves an explanation.
pub(super) fn limits(stop: &AtomicBool) -> Limits<'_> {
    Limits { steps: STEPS_MAX, deadline: Instant::now() + TIME_MAX, memory_bytes: 256 << 20, stop }
}

fn of_core(core: Vec<(OpId, KeyEntry)>, culprit: Option<usize>) -> Option<Frontier> {
    let (ids, trace): (Vec<OpId>, Vec<KeyEntry>) = core.into_iter().unzip();
    match trace.iter().any(|entry| matches!(entry.op, Call::Txn(_))) {
        true => longest::<TxnModel>(&ids, &trace, culprit),
        false => longest::<KeyModel>(&ids, &trace, culprit),
    }
}

fn longest<M: Explain>(ids: &[OpId], trace: &[KeyEntry], culprit: Option<usize>) -> Option<Frontier> {
    let mut search = Search { trace, culprit, order: Vec::new(), visited: HashSet::new(), best: None };
    if search.extend(&M::default()) {
        return None;
    }
    let Best { order, state, .. } = search.best?;
    let mut remaining: Vec<usize> = (0..trace.len()).filter(|at| !order.contains(at)).collect();
    remaining.sort_by_key(|&at| Some(at) != culprit);
    let blocked = |&at: &usize| Blocked { operation: ids[at], why: why(trace, ids, &remaining, at, &state) };
    Some(Frontier {
        order: order.iter().map(|&at| ids[at]).collect(),
        value: state.describe(),
        blocked: remaining.iter().map(blocked).collect(),
        words: Vec::new(),
        base: None,
        prefix: None,
    })
}

/// A model whose state can be put into words.
trait Explain: Model<Op = Call, Ret = Answer> + Default {
    fn describe(&self) -> String;

    /// Says why this state cannot produce `answer`.
    fn contradiction(&self, call: &Call, answer: &Answer) -> String;
}

impl Explain for KeyModel {
    fn describe(&self) -> String {
        shown(self.value.as_ref())
    }

    fn contradiction(&self, call: &Call, answer: &Answer) -> String {
        let current = self.describe();
        match answer {
            Answer::Value(value) => format!("read {}, but the key holds {current}", shown(value.as_ref())),
            Answer::CasDone => format!("succeeded, but the key holds {current}"),
            Answer::CasFailed(Some(found)) => format!("found {}, but the key holds {current}", quoted(found)),
            Answer::CasFailedAbsent => format!("found nothing, but the key holds {current}"),
            Answer::CasFailed(None) => format!("failed, although the key holds {current}, as expected"),
            Answer::Done => {
                let actual = self.clone().invoke(call);
                format!("returned {answer:?}, not {actual:?}")
            }
            Answer::Txn(_) => "returned the result of a transaction".to_owned(),
        }
    }
}

impl Explain for TxnModel {
    fn describe(&self) -> String {
        let all: Vec<String> =
            self.entries().map(|(key, value)| format!("{key} = {}", quoted(value))).collect();
        if all.is_empty() { "nothing".to_owned() } else { all.join(", ") }
    }

    fn contradiction(&self, call: &Call, answer: &Answer) -> String {
        let (Call::Txn(txn), Answer::Txn(ret)) = (call, answer) else {
            return "is not a transaction".to_owned();
        };
        let current = self.entries().collect();
        if let Some(wrong) = display::txn::unmet(txn, ret, &current) {
            return wrong;
        }
        let seen = before(txn, ret);
        let is_other = |(key, seen): &(&Value, &Seen)| {
            seen.as_ref().map(|(value, _)| value) != current.get(key).copied()
        };
        match seen.iter().find(is_other) {
            Some((key, seen)) => format!(
                "read {key} = {}, but that key holds {}",
                shown(seen.as_ref().map(|(value, _)| value)),
                shown(current.get(key).copied())
            ),
            None => "returned a result that this state cannot produce".to_owned(),
        }
    }
}

/// Returns the number of completions before the first that cannot be linearized, and that operation.
pub(super) fn prefix(operations: &[&Operation], guess: Option<usize>) -> Option<(usize, OpId)> {
    let culprit = first_unexplained(operations, guess, &limits(&AtomicBool::new(false)))?;
    let reached = (culprit.answered_ns()?, culprit.id);
    let before =
        operations.iter().filter(|other| other.answered_ns().is_some_and(|ns| (ns, other.id) < reached));
    Some((before.count(), culprit.id))
}

struct Best<M> {
    /// The number of completed operations in `order`.
    completed: usize,
    order: Vec<usize>,
    state: M,
}

struct Search<'a, M> {
    trace: &'a [KeyEntry],
    /// The entry that the best order must leave blocked.
    culprit: Option<usize>,
    order: Vec<usize>,
    visited: HashSet<(Vec<usize>, M)>,
    best: Option<Best<M>>,
}

impl<M: Explain> Search<'_, M> {
    /// Tries every continuation and keeps the first longest dead end. Returns whether one is a linearization.
    fn extend(&mut self, state: &M) -> bool {
        let trace = self.trace;
        let remaining: Vec<usize> = (0..trace.len()).filter(|at| !self.order.contains(at)).collect();
        if remaining.iter().all(|&at| trace[at].returned.is_none()) {
            return true;
        }
        if !self.visited.insert((remaining.clone(), state.clone())) {
            return false;
        }
        let step = |&at: &usize| {
            let Entry { op, returned, .. } = &trace[at];
            Some((at, state.step(op, returned.as_ref().map(|(_, answer)| answer))?))
        };
        let steps: Vec<(usize, M)> = remaining
            .iter()
            .filter(|&&at| earliest_predecessor(trace, &remaining, at).is_none())
            .filter_map(step)
            .collect();
        let is_dead_end = steps.iter().all(|&(at, _)| trace[at].returned.is_none());
        let blocks_culprit = self.culprit.is_none_or(|at| {
            remaining.contains(&at) && earliest_predecessor(trace, &remaining, at).is_none()
        });
        let completed = self.order.iter().filter(|&&at| trace[at].returned.is_some()).count();
        if is_dead_end && blocks_culprit && self.best.as_ref().is_none_or(|best| completed > best.completed) {
            self.best = Some(Best { completed, order: self.order.clone(), state: state.clone() });
        }
        steps.iter().any(|(at, next)| {
            self.order.push(*at);
            let is_complete = self.extend(next);
            self.order.pop();
            is_complete
        })
    }
}

/// Returns the completion time and position of the earliest remaining entry that precedes `at` in real time.
fn earliest_predecessor(trace: &[KeyEntry], remaining: &[usize], at: usize) -> Option<(u64, usize)> {
    let completions = remaining.iter().filter_map(|&other| Some((trace[other].returned.as_ref()?.0, other)));
    completions.filter(|&(ns, _)| ns < trace[at].called).min()
}

fn why<M: Explain>(trace: &[KeyEntry], ids: &[OpId], remaining: &[usize], at: usize, state: &M) -> String {
    match (earliest_predecessor(trace, remaining, at), &trace[at].returned) {
        (Some((ns, earlier)), _) => format!("began after {} completed at {}", ids[earlier], moment(ns)),
        (None, Some((_, answer))) => state.contradiction(&trace[at].op, answer),
        (None, None) => "may take effect here, but that does not complete the order".to_owned(),
    }
}
