//! The running program of a model, with a cache of its answers.
//!
//! The search cannot handle an error in a step, so there are two ways around it:
//!
//! * A step on which the model fails counts as impossible, since it may be in a state that no real order reaches. An
//!   order without such steps is still a proof. The lack of one is not, so the failure is kept for the caller.
//! * Once the program breaks the protocol or the time is up, every step is refused, and a flag tells the search to
//!   disregard what it finds.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use ordeal_base::threads::Lock;
use ordeal_history::formats::JsonValue;
use rustc_hash::FxHashMap;

use super::connection::{Connection, OutOfTime};
use super::reply::{Text, Transition};

/// The size of a cached answer without its texts, in tables that are half empty.
const ANSWER_BYTES: usize = 320;

/// A long search uses it from two threads.
pub(super) struct Program {
    connection: Mutex<Connection>,
    cache: Mutex<Cache>,
    /// Set when a step was refused because the program is broken or the time is up.
    pub(super) stop: AtomicBool,
    /// Why it is broken.
    breakage: Mutex<Option<anyhow::Error>>,
    /// The first step that failed since this was last taken.
    pub(super) step_error: Mutex<Option<String>>,
}

/// A step: the state, and the other fields of its request.
#[derive(PartialEq, Eq, Hash)]
struct Question {
    state: Text,
    fields: Text,
}

/// The answers so far. It is emptied when it is full.
#[derive(Default)]
struct Cache {
    answers: FxHashMap<Question, Arc<Transition>>,
    bytes: usize,
    bytes_max: usize,
}

impl Program {
    pub(super) fn new(connection: Connection, cache_bytes: usize) -> Program {
        Program {
            connection: connection.into(),
            cache: Cache { bytes_max: cache_bytes, ..Cache::default() }.into(),
            stop: AtomicBool::new(false),
            breakage: Mutex::default(),
            step_error: Mutex::default(),
        }
    }

    /// Returns the answer to the request with this state and these other fields.
    pub(super) fn step(&self, state: &Text, fields: &Text) -> Arc<Transition> {
        let question = Question { state: state.clone(), fields: fields.clone() };
        let cached = self.cache.locked().answers.get(&question).cloned();
        let answer = cached.unwrap_or_else(|| self.ask(question));
        if let Transition::Error(error) = &*answer {
            self.step_error.locked().get_or_insert_with(|| error.clone());
        }
        answer
    }

    /// Ends the program. Returns an error if its answers cannot be trusted.
    pub(super) fn finish(&self) -> anyhow::Result<()> {
        match self.breakage.locked().take() {
            Some(error) => Err(error),
            // The last request may still be open.
            None if self.stop.load(Ordering::Relaxed) => Ok(()),
            None => self.connection.locked().close(),
        }
    }

    fn ask(&self, question: Question) -> Arc<Transition> {
        let mut connection = self.connection.locked();
        if !self.stop.load(Ordering::Relaxed) {
            let request =
                format!(r#"{{"type":"step","state":{},{}}}"#, question.state.json, question.fields.json);
            match connection.step(&request) {
                Ok(answer) => return self.cache.locked().insert(question, answer),
                Err(error) if error.is::<OutOfTime>() => {}
                Err(error) => *self.breakage.locked() = Some(error),
            }
            self.stop.store(true, Ordering::Relaxed);
        }
        Arc::new(Transition::Refused(None))
    }
}

impl Cache {
    fn insert(&mut self, question: Question, mut answer: Transition) -> Arc<Transition> {
        if self.bytes >= self.bytes_max {
            *self = Cache { bytes_max: self.bytes_max, ..Cache::default() };
        }
        self.bytes += ANSWER_BYTES
            + match &mut answer {
                Transition::Next { states, result } => {
                    // A read shares the text of its state.
                    let is_unchanged = **states == *std::slice::from_ref(&question.state);
                    if is_unchanged {
                        *states = Arc::new([question.state.clone()]);
                    }
                    let state_bytes = states.iter().map(|state| size_of::<Text>() + state.json.len());
                    let result_bytes = result.as_ref().map_or(0, JsonValue::heap_bytes);
                    result_bytes + if is_unchanged { 0 } else { state_bytes.sum() }
                }
                Transition::Refused(reason) => reason.as_ref().map_or(0, String::len),
                Transition::Error(error) => error.len(),
            };
        let answer = Arc::new(answer);
        self.answers.insert(question, Arc::clone(&answer));
        answer
    }
}
