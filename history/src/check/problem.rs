//! Builds the search problem for one key: the operations that must or may take effect, and their deadlines.
//!
//! The reductions here depend on keys and values; the generic ones are in `linear`. Tests compare both with
//! brute force and with stateright.

use std::collections::{HashMap, HashSet};

use crate::linear::Entry;
use crate::operation::{Answer, Call, OpId, Operation, Outcome};

/// An operation as it appears in a prefix of the history, or in the whole.
#[derive(Debug, Clone, Copy)]
pub(crate) struct View<'a> {
    /// Its position among the operations of the key.
    pub(crate) at: usize,
    pub(crate) operation: &'a Operation,
    /// Whether it completed within the prefix.
    is_answered: bool,
}

impl<'a> View<'a> {
    /// Returns the completion time and result, if the operation completed within the prefix.
    pub(crate) fn answer(&self) -> Option<(u64, &'a Answer)> {
        match &self.operation.returned {
            Some((ns, Outcome::Ok(answer, _))) if self.is_answered => Some((*ns, answer)),
            Some((_, Outcome::Ok(..) | Outcome::Failed(_) | Outcome::Unknown(_))) | None => None,
        }
    }

    /// Returns the same view of a copy of the operation that has different times.
    pub(crate) fn with<'b>(&self, operation: &'b Operation) -> View<'b> {
        View { at: self.at, operation, is_answered: self.is_answered }
    }
}

/// Returns views of the whole history, without the operations that definitely failed.
pub(crate) fn at_the_end<'a>(operations: &[&'a Operation]) -> Vec<View<'a>> {
    views(operations, |_| true, |_| true)
}

/// Returns views of the prefix that ends with the return of `last` at `last_ns`. Later invocations are
/// dropped, and operations that return later are open.
pub(crate) fn prefix_views<'a>(operations: &[&'a Operation], last_ns: u64, last: OpId) -> Vec<View<'a>> {
    views(
        operations,
        |operation| operation.invoked_ns <= last_ns,
        |operation| operation.answered_ns().is_some_and(|ns| (ns, operation.id) <= (last_ns, last)),
    )
}

fn views<'a>(
    operations: &[&'a Operation],
    is_called: impl Fn(&Operation) -> bool,
    is_answered: impl Fn(&Operation) -> bool,
) -> Vec<View<'a>> {
    let counted =
        operations.iter().enumerate().filter(|(_, operation)| !operation.is_failed() && is_called(operation));
    let view = |(at, &operation): (usize, &&'a Operation)| View {
        at,
        operation,
        is_answered: is_answered(operation),
    };
    // Few operations fail, so reserve space for all.
    let mut views = Vec::with_capacity(operations.len());
    views.extend(counted.map(view));
    views
}

/// Returns the trace for the search, and each entry's position in the key. Open operations are dropped if
/// they need not take effect, and get a return if they certainly did.
pub(crate) fn entries(views: &[View<'_>]) -> (Vec<Entry<Call, Answer>>, Vec<usize>) {
    let kind = KeyKind::of(views);
    let observations = Observations::of(views);
    let entries = views.iter().filter_map(|view| Some((entry_of(view, &kind, &observations)?, view.at)));
    entries.unzip()
}

fn entry_of(view: &View<'_>, kind: &KeyKind, observations: &Observations<'_>) -> Option<Entry<Call, Answer>> {
    let operation = view.operation;
    let returned = match view.answer() {
        Some((time_ns, answer)) => Some((time_ns, answer.clone())),
        None => match observations.effect(&operation.call, kind) {
            Effect::NeedNotHappen => return None,
            Effect::MayHappen => None,
            // If the value was observed before its only write was invoked, the search detects that.
            Effect::HappenedBy(time_ns) => {
                let answer = match operation.call {
                    Call::Cas { .. } => Answer::CasDone,
                    Call::Read | Call::Write(_) | Call::Append(_) | Call::Delete | Call::Txn(_) => {
                        Answer::Done
                    }
                };
                Some((time_ns, answer))
            }
        },
    };
    let returned = returned.map(|(time_ns, answer)| (time_ns.max(operation.invoked_ns), answer));
    Some(Entry { op: operation.call.clone(), called: operation.invoked_ns, returned })
}

/// The kinds of operations on a key that limit the reductions.
struct KeyKind {
    appends: bool,
    /// Whether a compare-and-set failed without reporting the current value.
    valueless_failures: bool,
}

impl KeyKind {
    fn of(views: &[View<'_>]) -> Self {
        let calls = || views.iter().map(|view| &view.operation.call);
        let appends = calls().any(|call| matches!(call, Call::Append(_)));
        let valueless_failures =
            views.iter().any(|view| matches!(view.answer(), Some((_, Answer::CasFailed(None)))));
        KeyKind { appends, valueless_failures }
    }
}

/// The values that results show, and the number of calls that could have written each.
struct Observations<'a> {
    /// The earliest return that shows each value.
    observed_by_ns: HashMap<&'a str, u64>,
    /// The values that open compare-and-sets expect, and need in order to take effect.
    expected_by_cas: HashSet<&'a str>,
    /// The number of calls that write each value.
    writers: HashMap<&'a str, usize>,
}

enum Effect {
    NeedNotHappen,
    MayHappen,
    HappenedBy(u64),
}

impl<'a> Observations<'a> {
    fn of(views: &[View<'a>]) -> Self {
        let mut observations = Observations {
            observed_by_ns: HashMap::new(),
            expected_by_cas: HashSet::new(),
            writers: HashMap::new(),
        };
        for view in views {
            let call = &view.operation.call;
            if let Call::Write(value) | Call::Cas { new: value, .. } = call {
                *observations.writers.entry(value.as_str()).or_default() += 1;
            }
            match (view.answer(), call) {
                (Some((time_ns, Answer::Value(Some(value)) | Answer::CasFailed(Some(value)))), _)
                | (Some((time_ns, Answer::CasDone)), Call::Cas { expected: Some(value), .. }) => {
                    observations.observe(value, time_ns);
                }
                (None, Call::Cas { expected: Some(value), .. }) => {
                    observations.expected_by_cas.insert(value);
                }
                (Some(_), _)
                | (None, Call::Read | Call::Write(_) | Call::Append(_) | Call::Delete | Call::Txn(_))
                | (None, Call::Cas { expected: None, .. }) => {}
            }
        }
        observations
    }

    fn observe(&mut self, value: &'a str, time_ns: u64) {
        let earliest = self.observed_by_ns.entry(value).or_insert(time_ns);
        *earliest = time_ns.min(*earliest);
    }

    /// Infers whether a call without a result took effect.
    fn effect(&self, call: &Call, kind: &KeyKind) -> Effect {
        match call {
            // An open read has neither a result nor an effect.
            Call::Read => Effect::NeedNotHappen,
            // If a value that only this call writes was observed, the call took effect before the observer
            // returned. Appends could produce the value in other ways.
            //
            // If the value was neither observed nor expected, the call can be dropped: see
            // `KeyModel::is_out_of_sight` for the argument and its conditions.
            Call::Write(value) | Call::Cas { new: value, .. } if !kind.appends => {
                match self.observed_by_ns.get(value.as_str()) {
                    Some(&time_ns) if self.writers.get(value.as_str()) == Some(&1) => {
                        Effect::HappenedBy(time_ns)
                    }
                    None if !kind.valueless_failures && !self.expected_by_cas.contains(value.as_str()) => {
                        Effect::NeedNotHappen
                    }
                    Some(_) | None => Effect::MayHappen,
                }
            }
            Call::Write(_) | Call::Append(_) | Call::Cas { .. } | Call::Delete | Call::Txn(_) => {
                Effect::MayHappen
            }
        }
    }
}
