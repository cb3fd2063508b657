//! Finds a short counterexample for a model of which nothing is known but its steps.
//!
//! [`minimize`] forgets the completions of operations, and each one that it forgets multiplies the orders of the next
//! search. A built-in model prunes those, and the user's cannot. So only the end of the history is minimized, starting
//! from a state of the longest legal order that the failed search found. That end begins with the *suspects*: the
//! operations that made the culprit's result impossible.

use std::cmp::Reverse;
use std::sync::atomic::Ordering;

use ordeal_history::linear::{Entry, Limits, Model, Stuck, Trace, minimize};

/// A longer counterexample means that minimizing gave up, and the suspects say more.
const MINIMAL_OPERATIONS_MAX: usize = 6;
/// The number of recent operations among which a lost one is looked for. The cost is its square.
const LOST_CANDIDATES_MAX: usize = 64;

pub(super) struct Counterexample<M> {
    /// Positions in the trace, the culprit first.
    pub(super) positions: Vec<usize>,
    /// The state at the end of the longest legal order, which refuses the culprit of the search.
    pub(super) last_state: Option<M>,
}

/// The longest legal order. A *step* is an index into it.
struct Order<'a, M: Model> {
    trace: &'a Trace<M>,
    positions: &'a [usize],
    /// The state before each step, and then the last state.
    states: Vec<M>,
    culprit: &'a Entry<M::Op, M::Ret>,
}

/// The steps that explain the culprit, the latest first, and the step from which to minimize.
struct Suspects {
    steps: Vec<usize>,
    start: usize,
}

impl<M: Model> Counterexample<M> {
    pub(super) fn of(initial: &M, trace: &Trace<M>, stuck: &Stuck, limits: &Limits<'_>) -> Self {
        let Some(culprit) = stuck.culprit else {
            return Counterexample { positions: Vec::new(), last_state: None };
        };
        // A fast path of the model gives no order, and may blame an operation for later ones.
        let order = if stuck.order.is_empty() {
            None
        } else {
            Order::replay(initial, trace, &stuck.order, &trace[culprit])
        };
        let Some(mut order) = order else {
            let positions = minimal(initial, trace, &Vec::from_iter(0..trace.len()), limits);
            let positions = positions.unwrap_or_else(|| vec![culprit]);
            let is_first = stuck.order.is_empty() && positions[0] == culprit;
            return Counterexample { positions, last_state: is_first.then(|| initial.clone()) };
        };

        let suspects = order.stale().or_else(|| order.lost()).unwrap_or_else(|| order.last_change());
        let mut positions = vec![culprit];
        positions.extend(suspects.steps.iter().map(|&step| order.positions[step]));
        if let Some(minimal) =
            minimal(&order.states[suspects.start], trace, &order.rest(suspects.start), limits)
            && (minimal.len() <= MINIMAL_OPERATIONS_MAX || suspects.steps.is_empty())
        {
            positions = minimal;
        }
        Counterexample { positions, last_state: order.states.pop() }
    }
}

impl<'a, M: Model> Order<'a, M> {
    fn replay(
        initial: &M,
        trace: &'a Trace<M>,
        positions: &'a [usize],
        culprit: &'a Entry<M::Op, M::Ret>,
    ) -> Option<Self> {
        let mut states = vec![initial.clone()];
        for (step, &position) in positions.iter().enumerate() {
            states.push(apply(&states[step], &trace[position])?);
        }
        Some(Order { trace, positions, states, culprit })
    }

    /// If an earlier state allows the culprit, suspects the operation that made that state, and one that ended it.
    fn stale(&self) -> Option<Suspects> {
        let end = self.positions.len();
        let allowing = (0..end).rev().find(|&step| apply(&self.states[step], self.culprit).is_some())?;
        let maker = (0..allowing).rev().find(|&step| self.is_change(step));
        // If all later changes overlap the culprit, a read that saw one of them is the evidence.
        let mut earlier = (allowing..end).filter(|&step| self.precedes_culprit(step));
        let ender = earlier.clone().find(|&step| self.is_change(step)).or_else(|| earlier.next());
        let steps = [ender.unwrap_or(allowing)].into_iter().chain(maker).collect();
        Some(Suspects { steps, start: maker.unwrap_or(0) })
    }

    /// Suspects an operation without which the order would allow the culprit.
    fn lost(&self) -> Option<Suspects> {
        let end = self.positions.len();
        for lost in (end.saturating_sub(LOST_CANDIDATES_MAX)..end).rev().filter(|&step| self.is_change(step))
        {
            let mut state = self.states[lost].clone();
            for step in (lost + 1..end).filter(|&step| self.is_change(step)) {
                state = state.step(&self.trace[self.positions[step]].op, None).unwrap_or(state);
            }
            if apply(&state, self.culprit).is_some() {
                return Some(Suspects { steps: vec![lost], start: lost });
            }
        }
        None
    }

    /// Suspects nothing, and starts with the last change before the culprit.
    fn last_change(&self) -> Suspects {
        let mut steps = (0..self.positions.len()).rev();
        let start = steps.find(|&step| self.is_change(step) && self.precedes_culprit(step));
        Suspects { steps: Vec::new(), start: start.unwrap_or(0) }
    }

    /// Returns the positions of the operations that are not before a step, and began before the culprit ended.
    fn rest(&self, start: usize) -> Vec<usize> {
        let end_ns = self.culprit.returned.as_ref().map_or(u64::MAX, |(time_ns, _)| *time_ns);
        let mut is_kept = Vec::from_iter(self.trace.iter().map(|entry| entry.called <= end_ns));
        for &position in &self.positions[..start] {
            is_kept[position] = false;
        }
        (0..self.trace.len()).filter(|&position| is_kept[position]).collect()
    }

    fn is_change(&self, step: usize) -> bool {
        self.states[step] != self.states[step + 1]
    }

    fn precedes_culprit(&self, step: usize) -> bool {
        let returned = self.trace[self.positions[step]].returned.as_ref();
        returned.is_some_and(|(time_ns, _)| *time_ns < self.culprit.called)
    }
}

pub(super) fn apply<M: Model>(state: &M, entry: &Entry<M::Op, M::Ret>) -> Option<M> {
    state.step(&entry.op, entry.returned.as_ref().map(|(_, result)| result))
}

/// Minimizes a part of a trace from a state. Returns the operations whose results contradict each other, the last first.
fn minimal<M: Model>(state: &M, trace: &Trace<M>, part: &[usize], limits: &Limits<'_>) -> Option<Vec<usize>> {
    let entries = Vec::from_iter(part.iter().map(|&position| trace[position].clone()));
    let answered = minimize(state, &entries, limits)?.answered;
    // A model that has stopped refuses every step.
    if answered.is_empty() || limits.stop.load(Ordering::Relaxed) {
        return None;
    }
    let mut positions = Vec::from_iter(answered.into_iter().map(|at| part[at]));
    positions
        .sort_by_key(|&position| Reverse(trace[position].returned.as_ref().map(|(time_ns, _)| *time_ns)));
    Some(positions)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;
    use std::time::{Duration, Instant};

    use ordeal_history::linear::{Decision, decide};

    use super::*;

    /// A list that only grows. `None` reads it.
    #[derive(Clone, PartialEq, Eq, Hash)]
    struct List(Vec<u8>);

    impl Model for List {
        type Op = Option<u8>;
        type Ret = Vec<u8>;

        fn step(&self, op: &Option<u8>, result: Option<&Vec<u8>>) -> Option<List> {
            match op {
                Some(element) => Some(List([&self.0[..], &[*element]].concat())),
                None => result.is_none_or(|read| *read == self.0).then(|| self.clone()),
            }
        }
    }

    /// Returns the counterexample of 40 appends in a row, followed by a read.
    fn counterexample(read: Vec<u8>) -> Vec<usize> {
        let entry =
            |time: u64, op, result| Entry { op, called: 2 * time, returned: Some((2 * time + 1, result)) };
        let mut trace =
            Vec::from_iter((0..40).map(|element| entry(element.into(), Some(element), Vec::new())));
        trace.push(entry(40, None, read));
        let stop = AtomicBool::new(false);
        let deadline = Instant::now() + Duration::from_secs(600);
        let limits = Limits { steps: 20_000, deadline, memory_bytes: usize::MAX, stop: &stop };
        let initial = List(Vec::new());
        let Decision::NoOrder(stuck) = decide(&initial, &trace, &limits).0 else { panic!("it has no order") };
        Counterexample::of(&initial, &trace, &stuck, &limits).positions
    }

    #[test]
    fn a_counterexample_is_short_although_appends_have_too_many_orders() {
        assert_eq!(counterexample((0..39).collect()), [40, 39], "a read that is a little stale");
        assert_eq!(counterexample((0..10).collect()), [40, 10, 9], "a read that is very stale");
        assert_eq!(counterexample((0..40).filter(|it| *it != 7).collect()), [40, 7], "a lost append");
        assert_eq!(counterexample(vec![99]), [40], "an element that nobody appended");
    }
}
