//! Finds, in one pass, a result that no write can explain.
//!
//! An operation that requires a state needs a *source*: an operation that sets the state, and was invoked
//! before the observer returned. A source is ruled out if some operation saw or left another state after the
//! source had returned and before the observer was invoked.

use super::timeline::{ABSENT, NEVER, State, Timeline};

/// Returns the first level whose target has no source.
pub(super) fn first_unexplained(timeline: &Timeline) -> Option<u32> {
    // For each state, the lowest level whose calls follow all its sources so far.
    let mut sources_end: Vec<Option<u32>> = vec![None; timeline.states as usize];
    sources_end[ABSENT as usize] = Some(0);
    let mut latest = Latest::default();
    // For each observer, the latest call among the earlier operations that show another state.
    let mut contradicted: Vec<Option<u32>> = vec![None; timeline.operations.len()];
    for level in 0..timeline.levels() {
        for &at in timeline.calls(level) {
            let operation = timeline.operation(at);
            if let Some(state) = operation.effect.result() {
                let end = &mut sources_end[state as usize];
                *end = (*end).max(Some(operation.deadline.saturating_add(1)));
            }
            if operation.deadline != NEVER {
                contradicted[at as usize] =
                    operation.effect.required().and_then(|state| latest.other_than(state));
            }
        }
        let target = timeline.target(level);
        let operation = timeline.operation(target);
        let required = operation.effect.required();
        if required.is_some_and(|state| sources_end[state as usize] <= contradicted[target as usize]) {
            return Some(level);
        }
        for state in required.into_iter().chain(operation.effect.result()) {
            latest.add(operation.called, state);
        }
    }
    None
}

/// The latest call among the operations that have returned, with the state that it shows, and the latest that
/// shows a different state.
#[derive(Default)]
struct Latest {
    first: Option<(u32, State)>,
    second: Option<u32>,
}

impl Latest {
    fn other_than(&self, state: State) -> Option<u32> {
        self.first.filter(|first| first.1 != state).map(|first| first.0).or(self.second)
    }

    fn add(&mut self, called: u32, state: State) {
        match self.first {
            Some((latest, shown)) if called <= latest => {
                self.second = self.second.max((shown != state).then_some(called));
            }
            _ => (self.first, self.second) = (Some((called, state)), self.other_than(state)),
        }
    }
}
