//! Interns model states, and caches their transitions.

use rustc_hash::FxHashMap;

use super::classes::Class;
use super::{Model, ObservedStates, Trace};

/// The largest number of classes for which transitions are cached, at up to 1 KiB per state. With more
/// classes, states seldom repeat.
const ROW_CLASSES_MAX: usize = 256;

const UNTRIED: u32 = u32::MAX;
const IMPOSSIBLE: u32 = u32::MAX - 1;

/// The memory overhead of a state, which is stored in a vector and in a half-empty map.
const TABLE_BYTES: usize = 32;

#[derive(Clone)]
pub(super) struct States<M> {
    states: Vec<M>,
    numbers: FxHashMap<M, u32>,
    /// The cached successor of each state for each class.
    rows: Vec<Box<[u32]>>,
    observed: Option<ObservedStates<M>>,
    /// For each state, whether it leads to one that some result rules out.
    is_denied: Vec<bool>,
    /// The representative of all unobservable states, which have the same continuations.
    unobservable: Option<u32>,
    pub(super) bytes: usize,
}

impl<M: Model> States<M> {
    /// Returns a table in which the initial state has number 0.
    pub(super) fn new(initial: &M, trace: &Trace<M>) -> Self {
        let (states, numbers, rows) = (Vec::new(), FxHashMap::default(), Vec::new());
        let mut states = States {
            states,
            numbers,
            rows,
            observed: M::sights(trace),
            is_denied: Vec::new(),
            unobservable: None,
            bytes: 0,
        };
        states.intern(initial.clone());
        states
    }

    /// Returns the next state, or `None` if the result is invalid in this state.
    pub(super) fn step(&mut self, state: u32, class: usize, classes: &[Class<M>]) -> Option<u32> {
        let has_rows = classes.len() <= ROW_CLASSES_MAX;
        if has_rows {
            while self.rows.len() < self.states.len() {
                self.rows.push(vec![UNTRIED; classes.len()].into_boxed_slice());
                self.bytes += 4 * classes.len();
            }
            match self.rows[state as usize][class] {
                UNTRIED => {}
                IMPOSSIBLE => return None,
                next => return Some(next),
            }
        }
        let Class { op, ret, .. } = &classes[class];
        let next = self.states[state as usize].step(op, ret.as_ref()).map(|next| self.intern(next));
        if has_rows {
            self.rows[state as usize][class] = next.unwrap_or(IMPOSSIBLE);
        }
        next
    }

    /// Whether a transition from `before` to `state` is irrelevant until the next blind operation: `state`
    /// leads to no state that a result distinguishes, and `before` to none that a result rules out.
    pub(super) fn is_irrelevant(&self, before: u32, state: u32) -> bool {
        self.unobservable == Some(state) && !self.is_denied[before as usize]
    }

    fn intern(&mut self, state: M) -> u32 {
        if let Some(&number) = self.numbers.get(&state) {
            return number;
        }
        let leads = |to: &dyn Fn(&ObservedStates<M>) -> &Vec<M>| {
            self.observed.as_ref().is_none_or(|observed| state.leads_to_any(to(observed)))
        };
        let (is_observable, is_denied) =
            (leads(&|observed| &observed.observed), leads(&|observed| &observed.denied));
        if !is_observable && let Some(unobservable) = self.unobservable {
            return unobservable;
        }
        let number = u32::try_from(self.states.len()).expect("the memory limit keeps states below 2^32");
        assert!(number < IMPOSSIBLE, "the memory limit keeps states below 2^32");
        self.bytes += TABLE_BYTES + 2 * size_of::<M>() + state.heap_bytes();
        self.unobservable = self.unobservable.or((!is_observable).then_some(number));
        self.is_denied.push(is_denied);
        self.states.push(state.clone());
        self.numbers.insert(state, number);
        number
    }
}
