//! Minimizes a counterexample.
//!
//! Each step preserves linearizability, so a remainder that is not linearizable proves that the whole is not.
//! Simply deleting a write would not qualify, since its readers would become violations. The steps are:
//! * cut the history at some time, dropping later calls and forgetting later returns;
//! * drop a pure operation;
//! * forget a return, which makes the operation optional;
//! * drop an optional operation that no other can have observed ([`Model::is_out_of_sight`]).

use super::classes::{Classes, Member};
use super::search::{at_once, search};
use super::states::States;
use super::{Decision, Entry, Limits, Model, Trace};
use crate::cold_sort::ColdSort;

/// A minimized counterexample.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Counterexample {
    /// The positions of the operations whose results contradict each other, in the order of invocation.
    pub answered: Vec<usize>,
    /// The positions of operations that may take effect at any time after their invocation, or never.
    pub open: Vec<usize>,
}

impl Counterexample {
    /// Returns the counterexample as a trace, in which the open operations never return.
    pub fn trace<M: Model>(&self, trace: &Trace<M>) -> Vec<Entry<M::Op, M::Ret>> {
        let answered = self.answered.iter().map(|&at| trace[at].clone());
        answered.chain(self.open.iter().map(|&at| Entry { returned: None, ..trace[at].clone() })).collect()
    }
}

/// Runs searches on subsets of one trace, sharing its classes and interned states.
struct Trials<'a, M: Model> {
    initial: &'a M,
    trace: &'a Trace<M>,
    classes: Classes<'a, M>,
    /// The operations of the trace. `open` has the class that each would have without its result.
    members: Vec<Member>,
    open: Vec<usize>,
    states: States<M>,
    limits: Limits<'a>,
}

impl<'a, M: Model> Trials<'a, M> {
    fn new(initial: &'a M, trace: &'a Trace<M>, limits: &Limits<'a>) -> Self {
        let (mut classes, members) = Classes::of(initial, trace);
        let open = trace.iter().map(|entry| classes.number(&entry.op, None)).collect();
        let states = States::new(initial, trace);
        Trials { initial, trace, classes, members, open, states, limits: *limits }
    }

    fn decide(&mut self, members: &[Member]) -> Decision {
        let (decision, steps) = search(&self.classes.all, members, &mut self.states, &self.limits);
        self.limits.steps = self.limits.steps.saturating_sub(steps);
        decision
    }

    fn decide_all(&mut self) -> Decision {
        at_once(self.initial, self.trace).unwrap_or_else(|| self.decide(&self.members.clone()))
    }

    fn fails(&mut self, counterexample: &Counterexample) -> bool {
        let steps = (counterexample.answered.len() + counterexample.open.len()) as u64;
        if self.limits.steps > steps
            && let Some(decided) = at_once(self.initial, &counterexample.trace::<M>(self.trace))
        {
            self.limits.steps -= steps;
            return matches!(decided, Decision::NoOrder(_));
        }
        let answered = counterexample.answered.iter().map(|&at| self.members[at]);
        let is_open = |&at: &usize| Member { class: self.open[at], returned: None, ..self.members[at] };
        let members: Vec<Member> = answered.chain(counterexample.open.iter().map(is_open)).collect();
        matches!(self.decide(&members), Decision::NoOrder(_))
    }
}

/// Minimizes a non-linearizable trace until no operation can be removed.
///
/// Returns `None` if the trace is linearizable, or if a limit is reached before that is decided. If a limit
/// is reached later, the counterexample may not be minimal.
pub fn minimize<M: Model>(initial: &M, trace: &Trace<M>, limits: &Limits<'_>) -> Option<Counterexample> {
    let mut trials = Trials::new(initial, trace, limits);
    let Decision::NoOrder(stuck) = trials.decide_all() else { return None };
    let (reached, _) = trace[stuck.culprit?].returned.as_ref()?;
    let mut fails = |counterexample: &Counterexample| trials.fails(counterexample);
    // The prefix up to the culprit's return usually fails already. If a later result is needed, bisection
    // finds the first return at which the prefix is not linearizable.
    let mut ends: Vec<u64> = trace.iter().filter_map(|entry| Some(entry.returned.as_ref()?.0)).collect();
    ends.retain(|end| end >= reached);
    ends.sort_unstable();
    let (mut low, mut high) = (0, ends.len() - 1);
    let mut middle = 0;
    while low < high {
        if fails(&prefix_until::<M>(trace, ends[middle])) {
            high = middle;
        } else {
            low = middle + 1;
        }
        middle = usize::midpoint(low, high);
    }
    let mut counterexample = prefix_until::<M>(trace, ends[low]);
    if !fails(&counterexample) {
        return None;
    }
    // Remove large chunks first, so that a long history shrinks in few searches. Then remove single
    // operations until none can be removed.
    let mut size = counterexample.answered.len().div_ceil(2).max(1);
    loop {
        let mut has_shrunk = false;
        let mut begin = 0;
        while begin < counterexample.answered.len() {
            let mut smaller = counterexample.clone();
            let end = (begin + size).min(smaller.answered.len());
            let removed: Vec<usize> = smaller.answered.drain(begin..end).collect();
            smaller.open.extend(removed.into_iter().filter(|&at| {
                let ret = trace[at].returned.as_ref().map(|(_, ret)| ret);
                !M::is_pure(&trace[at].op, ret)
            }));
            drop_unobserved::<M>(&mut smaller, trace);
            if fails(&smaller) {
                counterexample = smaller;
                has_shrunk = true;
            } else {
                begin = end;
            }
        }
        match size {
            1 if !has_shrunk => break,
            1 => {}
            _ => size = size.div_ceil(2),
        }
    }
    counterexample.open.cold_sort_by_key(|&at| trace[at].called);
    Some(counterexample)
}

/// Returns the prefix of the trace up to time `end`. Operations that return later are open.
fn prefix_until<M: Model>(trace: &Trace<M>, end: u64) -> Counterexample {
    let has_returned = |at: &usize| trace[*at].returned.as_ref().is_some_and(|(time, _)| *time <= end);
    let mut called: Vec<usize> = (0..trace.len()).filter(|&at| trace[at].called <= end).collect();
    called.cold_sort_by_key(|&at| trace[at].called);
    let (answered, open) = called.into_iter().partition(has_returned);
    let mut counterexample = Counterexample { answered, open };
    drop_unobserved::<M>(&mut counterexample, trace);
    counterexample
}

fn drop_unobserved<M: Model>(counterexample: &mut Counterexample, trace: &Trace<M>) {
    let mut entries = counterexample.trace::<M>(trace);
    loop {
        let index = counterexample.open.iter().position(|&at| M::is_out_of_sight(&trace[at].op, &entries));
        let Some(index) = index else { return };
        counterexample.open.remove(index);
        entries.remove(counterexample.answered.len() + index);
    }
}
