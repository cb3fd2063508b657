//! The linearizability search, generic over the model.
//!
//! * [`Model`] is a sequential specification. [`Spec`] adapts one from stateright, [`Possible`] a
//!   nondeterministic one.
//! * [`Entry`] is an operation with its times.
//! * [`decide`] searches by just-in-time linearization (Lowe, "Testing for linearizability", 2017).
//! * `register` is a second search, for registers with many clients and timeouts.
//! * [`replay`] verifies an order, [`all_orders`] is brute force, and [`minimize()`] minimizes a
//!   counterexample.

mod brute;
mod classes;
mod configs;
mod expand;
pub(crate) mod groups;
mod lazy;
mod minimize;
mod needed;
mod pair;
mod parts;
mod plan;
pub(crate) mod register;
mod search;
mod states;
mod tester;

use std::fmt::Debug;
use std::hash::Hash;
use std::sync::atomic::AtomicBool;
use std::time::Instant;

use stateright::semantics::SequentialSpec;

pub use self::brute::{all_orders, replay};
pub use self::minimize::{Counterexample, minimize};
pub use self::parts::{Keyed, decide_in_parts};
pub use self::search::decide;
pub use self::tester::Tester;

/// A sequential specification. A value of the type is one state.
pub trait Model: Clone + Eq + Hash + Send + Sync {
    /// An operation.
    type Op: Clone + Eq + Hash + Debug + Send + Sync;
    /// The result of an operation.
    type Ret: Clone + Eq + Hash + Debug + Send + Sync;

    /// Returns the state after an operation, or `None` if it cannot return `ret` in this state. Without
    /// `ret`, any result is accepted, and `None` means that the operation cannot take effect.
    fn step(&self, op: &Self::Op, ret: Option<&Self::Ret>) -> Option<Self>;

    /// Like [`Model::step`], for a state that is no longer needed. A large state saves its copy by overriding this.
    fn into_next(self, op: &Self::Op, ret: Option<&Self::Ret>) -> Option<Self> {
        self.step(op, ret)
    }

    /// Whether an operation with this result leaves the state unchanged wherever the result is valid. A pure
    /// operation that never returned is ignored.
    #[must_use]
    fn is_pure(_op: &Self::Op, _ret: Option<&Self::Ret>) -> bool {
        false
    }

    /// Whether an operation is probably pure. The search of a model with slow steps tries it first. A wrong guess
    /// costs only time, and the answer may change during a search.
    #[must_use]
    fn seems_pure(_op: &Self::Op) -> bool {
        false
    }

    /// Whether both the next state and the result of an operation are independent of the current state.
    #[must_use]
    fn is_blind(_op: &Self::Op) -> bool {
        false
    }

    /// Whether the result of an operation is independent of the current state.
    #[must_use]
    fn is_quiet(op: &Self::Op) -> bool {
        Self::is_blind(op)
    }

    /// Whether an unfinished operation can be dropped because no other one can have observed it: if the
    /// others are linearizable with it, they are without it.
    #[must_use]
    fn is_out_of_sight(_op: &Self::Op, _others: &Trace<Self>) -> bool {
        false
    }

    /// Returns the states that the results in a trace distinguish, if the model can determine them.
    #[must_use]
    fn sights(_trace: &Trace<Self>) -> Option<ObservedStates<Self>> {
        None
    }

    /// Whether one of `states`, which are sorted, equals this state or is reachable from it without a blind
    /// operation.
    #[must_use]
    fn leads_to_any(&self, _states: &[Self]) -> bool {
        true
    }

    /// A fast path that decides a trace from this state without a search. Returns a linearization as
    /// positions in the trace, or the operation to blame if there is none. Returns `None` if the fast path
    /// does not apply.
    #[must_use]
    fn at_once(&self, _trace: &Trace<Self>) -> Option<Result<Vec<usize>, usize>> {
        None
    }

    /// Partitions the trace into independent groups of ascending positions, which are checked separately.
    /// `None` means a single group.
    #[must_use]
    fn groups(_trace: &Trace<Self>) -> Option<Vec<Vec<usize>>> {
        None
    }

    /// Whether a new step costs far more than the search around it, as a request to another process does.
    #[must_use]
    fn has_slow_steps() -> bool {
        false
    }

    /// Returns the heap size of a state, for the memory budget.
    #[must_use]
    fn heap_bytes(&self) -> usize {
        0
    }
}

/// The states that the results in a trace distinguish.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedStates<M> {
    /// The states that some operation observes, in ascending order. All states that lead to none of them are
    /// equivalent, and admit only quiet operations and those that rule out other states.
    pub observed: Vec<M>,
    /// The subset that some result only rules out, in ascending order. Such a result is valid in every other
    /// state.
    pub denied: Vec<M>,
}

/// Adapts a stateright specification to [`Model`], without any of the trait's optional optimizations.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Spec<S>(pub S);

impl<S> Model for Spec<S>
where
    S: SequentialSpec + Clone + Eq + Hash + Send + Sync,
    S::Op: Clone + Eq + Hash + Debug + Send + Sync,
    S::Ret: Clone + Eq + Hash + Debug + Send + Sync,
{
    type Op = S::Op;
    type Ret = S::Ret;

    fn step(&self, op: &S::Op, ret: Option<&S::Ret>) -> Option<Self> {
        step_of_spec(&self.0, op, ret).map(Spec)
    }
}

/// Implements [`Model::step`] with a stateright specification.
pub fn step_of_spec<S: SequentialSpec + Clone>(state: &S, op: &S::Op, ret: Option<&S::Ret>) -> Option<S> {
    let mut next = state.clone();
    match ret {
        Some(ret) if !next.is_valid_step(op, ret) => None,
        Some(_) => Some(next),
        None => {
            next.invoke(op);
            Some(next)
        }
    }
}

/// A specification in which an operation may lead to several states.
pub trait Nondeterministic: Clone + Ord + Hash + Send + Sync {
    /// An operation.
    type Op: Clone + Eq + Hash + Debug + Send + Sync;
    /// The result of an operation.
    type Ret: Clone + Eq + Hash + Debug + Send + Sync;

    /// Returns every possible state after an operation with this result, or with any result if `ret` is
    /// `None`.
    fn steps(&self, op: &Self::Op, ret: Option<&Self::Ret>) -> Vec<Self>;
}

/// A nondeterministic specification as a model: the sorted, non-empty set of its possible states.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Possible<N>(Vec<N>);

impl<N: Nondeterministic> Possible<N> {
    /// Returns the set of just this state.
    pub fn surely(state: N) -> Self {
        Possible(vec![state])
    }
}

impl<N: Nondeterministic> Model for Possible<N> {
    type Op = N::Op;
    type Ret = N::Ret;

    fn step(&self, op: &N::Op, ret: Option<&N::Ret>) -> Option<Self> {
        let mut next: Vec<N> = self.0.iter().flat_map(|state| state.steps(op, ret)).collect();
        next.sort_unstable();
        next.dedup();
        (!next.is_empty()).then_some(Possible(next))
    }

    fn heap_bytes(&self) -> usize {
        self.0.len() * size_of::<N>()
    }
}

/// An operation with its times, in any unit. One that returns when another is called overlaps it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Entry<Op, Ret> {
    /// The operation.
    pub op: Op,
    /// The time of the call.
    pub called: u64,
    /// The time and result of its return. `None` means that it may take effect at any time after its call, or
    /// never.
    pub returned: Option<(u64, Ret)>,
}

/// The operations of a history, in any order.
pub type Trace<M> = [Entry<<M as Model>::Op, <M as Model>::Ret>];

/// Bounds of one search.
#[derive(Debug, Clone, Copy)]
pub struct Limits<'a> {
    /// The maximum number of model steps.
    pub steps: u64,
    /// The wall-clock deadline.
    pub deadline: Instant,
    /// The maximum memory for stored configurations, states and orders.
    pub memory_bytes: usize,
    /// A cancellation flag. The search stops as soon as it is set.
    pub stop: &'a AtomicBool,
}

/// The result of a search.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// A linearization, as positions in the trace.
    Order(Vec<usize>),
    /// The trace is not linearizable.
    NoOrder(Stuck),
    /// A limit was reached.
    GaveUp(Limit, Stuck),
}

/// The progress of a failed search. If a fast path decided, only the culprit is known.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Stuck {
    /// The number of returns in the longest linearizable prefix.
    pub returns: usize,
    /// A linearization of that prefix, as positions in the trace.
    pub order: Vec<usize>,
    /// The operation whose return ends the linearizable prefix.
    pub culprit: Option<usize>,
}

/// Which limit was reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    /// The step limit.
    Steps,
    /// The deadline.
    Time,
    /// The memory limit.
    Memory,
    /// The caller cancelled the search.
    Stopped,
}
