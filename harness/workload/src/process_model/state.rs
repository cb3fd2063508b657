//! The program of a model as a [`Model`] of the search.
//!
//! A step of the program may have several next states, so a state of the search is the set of those that are possible.

use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ordeal_history::formats::JsonValue;
use ordeal_history::linear::Model;

use super::program::Program;
use super::reply::{self, Text, Transition};

/// The states that the model may be in.
#[derive(Clone)]
pub(super) struct State<'a> {
    /// Sorted, and never empty.
    pub(super) texts: Arc<[Text]>,
    pub(super) program: &'a Program,
}

/// An operation without its result.
#[derive(Debug, Clone)]
pub(super) struct Call<'a> {
    /// The fields of its request, if its outcome is unknown.
    pub(super) fields: Text,
    pub(super) function: &'a Function,
}

/// What the search has learned about a function.
#[derive(Debug, Default)]
pub(super) struct Function {
    pub(super) has_changed_state: AtomicBool,
    /// Whether the model has judged a client's result, rather than accepting any.
    pub(super) has_checked_result: AtomicBool,
    /// Whether a completed operation was impossible in some state.
    pub(super) has_been_rejected: AtomicBool,
}

/// What a client got.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Returned {
    pub(super) value: JsonValue,
    pub(super) meaning: Meaning,
    /// The fields of the request with this result, if the program sees results.
    pub(super) fields: Option<Text>,
}

/// A model need not know how a file spells success and failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Meaning {
    Result,
    /// It only says that the operation took effect.
    Acknowledgement,
    /// A `cas` found another value, and changed nothing.
    Mismatch,
}

impl State<'_> {
    /// Returns the program's answer for an operation in one of the states.
    pub(super) fn answer(
        &self,
        text: &Text,
        call: &Call<'_>,
        returned: Option<&Returned>,
    ) -> Arc<Transition> {
        let fields = returned.and_then(|returned| returned.fields.as_ref());
        self.program.step(text, fields.unwrap_or(&call.fields))
    }

    /// Returns the states that can follow one of the states.
    fn successors(&self, text: &Text, call: &Call<'_>, returned: Option<&Returned>) -> Option<Arc<[Text]>> {
        let answer = self.answer(text, call, returned);
        let is_mismatch = returned.is_some_and(|returned| returned.meaning == Meaning::Mismatch);
        let unchanged = || Some(Arc::from([text.clone()]));
        match &*answer {
            Transition::Next { states, result } => {
                if **states != *std::slice::from_ref(text) {
                    call.function.has_changed_state.store(true, Ordering::Relaxed);
                }
                let Some(returned) = returned else { return Some(Arc::clone(states)) };
                if result.is_some() || returned.fields.is_some() {
                    call.function.has_checked_result.store(true, Ordering::Relaxed);
                }
                match result {
                    Some(expected) if !returned.matches(expected) => None,
                    None if is_mismatch && states.contains(text) => unchanged(),
                    None if is_mismatch => None,
                    _ => Some(Arc::clone(states)),
                }
            }
            // A model may describe only the `cas` that succeeds. One fails where that is impossible.
            Transition::Refused(_) if is_mismatch => match *self.answer(text, call, None) {
                Transition::Refused(_) => unchanged(),
                _ => None,
            },
            Transition::Refused(_) | Transition::Error(_) => None,
        }
    }
}

impl<'a> Model for State<'a> {
    type Op = Call<'a>;
    type Ret = Returned;

    fn step(&self, call: &Call<'a>, returned: Option<&Returned>) -> Option<Self> {
        let texts = if let [only] = &*self.texts {
            self.successors(only, call, returned)
        } else {
            let mut all = Vec::new();
            for text in self.texts.iter() {
                all.extend_from_slice(&self.successors(text, call, returned).unwrap_or_default());
            }
            (!all.is_empty()).then(|| reply::sorted(all))
        };
        if texts.is_none() && returned.is_some() {
            call.function.has_been_rejected.store(true, Ordering::Relaxed);
        }
        Some(State { texts: texts?, program: self.program })
    }

    fn seems_pure(call: &Call<'a>) -> bool {
        !call.function.has_changed_state.load(Ordering::Relaxed)
    }

    fn has_slow_steps() -> bool {
        true
    }

    fn heap_bytes(&self) -> usize {
        self.texts.iter().map(|text| size_of::<Text>() + text.json.len()).sum()
    }
}

impl Returned {
    fn matches(&self, expected: &JsonValue) -> bool {
        let is_success = matches!(expected, JsonValue::Null | JsonValue::Bool(true));
        self.value.matches(expected) || (self.meaning == Meaning::Acknowledgement && is_success)
    }
}

impl PartialEq for State<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.texts == other.texts
    }
}

impl Eq for State<'_> {}

impl Hash for State<'_> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.texts.hash(hasher);
    }
}

impl PartialEq for Call<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.fields == other.fields
    }
}

impl Eq for Call<'_> {}

impl Hash for Call<'_> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.fields.hash(hasher);
    }
}
