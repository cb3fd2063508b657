//! Finds the longest legal order of a counterexample, and the reason why each remaining operation cannot
//! follow it.

use std::collections::HashSet;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use rustc_hash::FxHashSet;
use serde::Serialize;

use crate::check::explain::first_unexplained;
use crate::check::witness::{Certificate, KeyEntry};
use crate::cold_sort::ColdSort;
use crate::display::{self, Excerpts, Notation, SHOWN_CHARS_MAX};
use crate::history::History;
use crate::history::Instants;
use crate::linear::{Entry, Limits, Model, ObservedStates};
use crate::models::key::KeyModel;
use crate::models::tagged::{Seen, TxnModel, before};
use crate::operation::{Answer, Call, OpId, Operation, Value};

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
    /// The state after `order`: a quoted value, or `nothing`. With `words`, those of them that the key contains.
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
    let frontier = of_core(history, core, certificate.words(), None)?;
    Some(Frontier { base: certificate.base(), prefix: prefix(&operations, None), ..frontier })
}

/// Returns an order of `core` after which `culprit` is blocked, or `None` if there is none or `core` is
/// linearizable. If there are `words`, all other appended elements have been erased from `core`.
pub(super) fn blocking(
    history: &History,
    core: Vec<(OpId, KeyEntry)>,
    words: &[Value],
    culprit: OpId,
) -> Option<Frontier> {
    let at = core.iter().position(|(id, _)| *id == culprit)?;
    of_core(history, core, words, Some(at))
}

/// The limits of a search that only improves an explanation.
pub(super) fn limits(stop: &AtomicBool) -> Limits<'_> {
    Limits { steps: STEPS_MAX, deadline: Instant::now() + TIME_MAX, memory_bytes: 256 << 20, stop }
}

fn of_core(
    history: &History,
    core: Vec<(OpId, KeyEntry)>,
    words: &[Value],
    culprit: Option<usize>,
) -> Option<Frontier> {
    let (ids, trace): (Vec<OpId>, Vec<KeyEntry>) = core.into_iter().unzip();
    let operations: Vec<&Operation> = ids.iter().map(|&id| history.operation(id)).collect::<Option<_>>()?;
    match trace.iter().any(|entry| matches!(entry.op, Call::Txn(_))) {
        true => longest::<TxnModel>(&operations, &trace, words, culprit, &history.notation),
        false => longest::<KeyModel>(&operations, &trace, words, culprit, &history.notation),
    }
}

/// `operations` has the recorded operation behind each entry of `trace`.
fn longest<M: Explain>(
    operations: &[&Operation],
    trace: &[KeyEntry],
    words: &[Value],
    culprit: Option<usize>,
    notation: &Notation,
) -> Option<Frontier> {
    let sights = M::sights(trace);
    let mut search =
        Search { trace, culprit, sights, order: Vec::new(), visited: FxHashSet::default(), best: None };
    if search.extend(&M::default()) {
        return None;
    }
    let Best { order, state, .. } = search.best?;
    let mut remaining: Vec<usize> = (0..trace.len()).filter(|at| !order.contains(at)).collect();
    remaining.cold_sort_by_key(|&at| Some(at) != culprit);
    let values = match words {
        [] => operations.iter().flat_map(|op| display::values(op)).chain(state.values()).collect(),
        _ => Vec::from_iter(words.iter().map(Value::as_str)),
    };
    let mut results = trace.iter().filter_map(|entry| match &entry.returned {
        Some((_, Answer::Value(value))) => value.as_deref(),
        _ => None,
    });
    let has_duplicates = results
        .any(|value| split(value, words).len() > HashSet::<&Value>::from_iter(split(value, words)).len());
    let terms = Terms { words, has_duplicates, excerpts: Excerpts::new(values, "", SHOWN_CHARS_MAX) };
    let why = |at: usize| match (earliest_predecessor(trace, &remaining, at), &trace[at].returned) {
        (Some((ns, earlier)), _) => {
            format!("began after {} completed at {}", operations[earlier].id, notation.moment(ns))
        }
        (None, Some((_, answer))) => state.contradiction(operations[at], &trace[at].op, answer, &terms),
        (None, None) => "may or may not take effect here; neither leads to a valid order".to_owned(),
    };
    Some(Frontier {
        order: order.iter().map(|&at| operations[at].id).collect(),
        value: state.describe(&terms),
        blocked: remaining.iter().map(|&at| Blocked { operation: operations[at].id, why: why(at) }).collect(),
        words: words.to_vec(),
        base: None,
        prefix: None,
    })
}

/// Splits a value that consists of `words`.
fn split<'a>(mut value: &str, words: &'a [Value]) -> Vec<&'a Value> {
    let mut parts = Vec::new();
    while let Some(word) =
        words.iter().filter(|it| !it.is_empty() && value.starts_with(it.as_str())).max_by_key(|it| it.len())
    {
        parts.push(word);
        value = &value[word.len()..];
    }
    parts
}

/// How one proof describes values.
struct Terms<'a> {
    /// If not empty, a value of the proof is only the part of a real value that consists of these elements.
    words: &'a [Value],
    /// Whether some read has a word twice, so that the number of copies matters.
    has_duplicates: bool,
    excerpts: Excerpts<'a>,
}

impl Terms<'_> {
    /// Lists the words in a value of the proof, and those that it lacks: `"x," and then "y," but not "z,"`.
    fn contents(&self, value: &str) -> String {
        let present = split(value, self.words);
        let run = |same: &[&Value]| match self.has_duplicates {
            true => format!("{} {}", self.excerpts.quoted(same[0]), display::times(same.len())),
            false => self.excerpts.quoted(same[0]),
        };
        let runs = Vec::from_iter(present.chunk_by(|one, other| one == other).map(run)).join(" and then ");
        match self.any_of(self.words.iter().filter(|word| !present.contains(word))) {
            absent if absent.is_empty() => runs,
            absent => format!("{runs} but not {absent}"),
        }
    }

    fn any_of<'a>(&self, words: impl Iterator<Item = &'a Value>) -> String {
        Vec::from_iter(words.map(|word| self.excerpts.quoted(word))).join(" or ")
    }

    /// Describes the result of a read so that it is also true of the value that `recorded` returned.
    fn result(&self, recorded: &Operation, value: Option<&Value>) -> String {
        match value {
            _ if self.words.is_empty() || recorded.answer() == Some(&Answer::Value(None)) => {
                self.excerpts.shown(value.map(Value::as_str))
            }
            Some(value) => format!("a value with {}", self.contents(value)),
            None => format!("a value without {}", self.any_of(self.words.iter())),
        }
    }

    /// Describes the state of the key as a clause.
    fn state(&self, value: Option<&Value>) -> String {
        match (value, self.words) {
            (Some(value), []) => format!("the key holds {}", self.excerpts.quoted(value)),
            (None, []) => "the key is absent".to_owned(),
            (Some(value), _) => format!("the key contains {}", self.contents(value)),
            (None, words) => format!("the key does not contain {}", self.any_of(words.iter())),
        }
    }
}

/// A model whose state can be put into words.
trait Explain: Model<Op = Call, Ret = Answer> + Default {
    fn values(&self) -> Vec<&str>;

    fn describe(&self, terms: &Terms<'_>) -> String;

    /// Says why this state cannot produce `answer`. `call` and `answer` are what the proof keeps of `recorded`.
    fn contradiction(&self, recorded: &Operation, call: &Call, answer: &Answer, terms: &Terms<'_>) -> String;
}

impl Explain for KeyModel {
    fn values(&self) -> Vec<&str> {
        Vec::from_iter(self.value.as_deref())
    }

    fn describe(&self, terms: &Terms<'_>) -> String {
        match &self.value {
            Some(value) if !terms.words.is_empty() => terms.contents(value),
            value => terms.excerpts.shown(value.as_deref()),
        }
    }

    fn contradiction(&self, recorded: &Operation, call: &Call, answer: &Answer, terms: &Terms<'_>) -> String {
        let (state, excerpts) = (terms.state(self.value.as_ref()), &terms.excerpts);
        match (call, answer) {
            (_, Answer::Value(value)) => {
                format!("read {}, but {state}", terms.result(recorded, value.as_ref()))
            }
            (Call::Cas { expected, .. }, Answer::CasDone) => {
                let needed = expected.as_ref().map_or("an absent key".to_owned(), |it| excerpts.quoted(it));
                format!("succeeded, which requires {needed}, but {state}")
            }
            (Call::Cas { expected, .. }, _) if *expected == self.value => {
                format!("failed, although {state}, as it expected")
            }
            (_, Answer::CasFailed(Some(found))) => format!("found {}, but {state}", excerpts.quoted(found)),
            (_, Answer::CasFailedAbsent) => format!("found the key absent, but {state}"),
            _ => format!("returned a result that is impossible while {state}"),
        }
    }
}

impl Explain for TxnModel {
    fn values(&self) -> Vec<&str> {
        self.entries().map(|(_, value)| value.as_str()).collect()
    }

    fn describe(&self, terms: &Terms<'_>) -> String {
        let state = |(key, value)| display::txn::state(key, Some(value), &terms.excerpts);
        let all: Vec<String> = self.entries().map(state).collect();
        if all.is_empty() { "nothing".to_owned() } else { all.join(", ") }
    }

    fn contradiction(&self, _: &Operation, call: &Call, answer: &Answer, terms: &Terms<'_>) -> String {
        let (Call::Txn(txn), Answer::Txn(ret)) = (call, answer) else {
            return "is not a transaction".to_owned();
        };
        let (current, excerpts) = (self.entries().collect(), &terms.excerpts);
        if let Some(mismatch) = display::txn::unmet(txn, ret, &current, excerpts) {
            return mismatch;
        }
        let seen = before(txn, ret);
        let is_other = |(key, seen): &(&Value, &Seen)| {
            seen.as_ref().map(|(value, _)| value) != current.get(key).copied()
        };
        let Some((key, seen)) = seen.iter().find(is_other) else {
            return "returned a result that this state cannot produce".to_owned();
        };
        let actual = display::txn::state(key, current.get(key).copied(), excerpts);
        match seen {
            Some((value, _)) => format!("read {key} = {}, but {actual}", excerpts.quoted(value)),
            None => format!("found {key} absent, but {actual}"),
        }
    }
}

/// Returns the number of completions before the first that cannot be linearized, and that operation.
pub(super) fn prefix(operations: &[&Operation], guess: Option<usize>) -> Option<(usize, OpId)> {
    // A history does not say whether its instants are ordered. The lenient reading cannot blame too early.
    let culprit =
        first_unexplained(operations, Instants::Unordered, guess, &limits(&AtomicBool::new(false)))?;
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
    sights: Option<ObservedStates<M>>,
    order: Vec<usize>,
    /// The remaining entries and the state of each order so far. The states that no result can show have the same
    /// continuations, and all count as `None`. Otherwise ten appends would be tried in millions of orders.
    visited: FxHashSet<(Vec<usize>, Option<M>)>,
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
        let is_observable = self.sights.as_ref().is_none_or(|sights| state.leads_to_any(&sights.observed));
        if !self.visited.insert((remaining.clone(), is_observable.then(|| state.clone()))) {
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
