//! A drop-in replacement for stateright's `LinearizabilityTester`.

use std::fmt::Debug;
use std::hash::Hash;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use stateright::semantics::{ConsistencyTester, SequentialSpec};

use super::{Decision, Entry, Limits, Spec, decide};

/// The operations and their results, in linearization order.
pub type Serialized<S> = Vec<(<S as SequentialSpec>::Op, Option<<S as SequentialSpec>::Ret>)>;

/// Records the invocations and returns of threads, and checks them for linearizability.
///
/// As in stateright's tester, a thread has at most one pending operation, and one that never returns may or
/// may not take effect. A second invocation while one is pending, or a return without an invocation, is an
/// error and makes the history permanently inconsistent.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Tester<T, S: SequentialSpec>
where
    S::Op: Hash + Eq,
    S::Ret: Hash + Eq,
{
    initial: S,
    entries: Vec<Entry<S::Op, S::Ret>>,
    /// Each thread with a pending operation, and the position of that operation.
    open: Vec<(T, usize)>,
    clock: u64,
    is_well_formed: bool,
}

impl<T, S: SequentialSpec> Tester<T, S>
where
    S: Clone + Eq + Hash + Send + Sync,
    S::Op: Clone + Eq + Hash + Debug + Send + Sync,
    S::Ret: Clone + Eq + Hash + Debug + Send + Sync,
{
    /// Returns a tester for an object with this initial state.
    pub fn new(initial: S) -> Self {
        Tester { initial, entries: Vec::new(), open: Vec::new(), clock: 0, is_well_formed: true }
    }

    /// Returns the number of invoked operations.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether no operation has been invoked.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns a linearization, if there is one.
    #[must_use]
    pub fn serialized_history(&self) -> Option<Serialized<S>> {
        let stop = AtomicBool::new(false);
        let deadline = Instant::now() + Duration::from_secs(365 * 24 * 3600);
        let limits = Limits { steps: u64::MAX, deadline, memory_bytes: usize::MAX, stop: &stop };
        let decision =
            self.is_well_formed.then(|| decide(&Spec(self.initial.clone()), &self.entries, &limits).0);
        let Some(Decision::Order(order)) = decision else { return None };
        let entries = order.into_iter().map(|at| &self.entries[at]);
        Some(entries.map(|entry| (entry.op.clone(), entry.returned.clone().map(|(_, ret)| ret))).collect())
    }
}

impl<T, S> ConsistencyTester<T, S> for Tester<T, S>
where
    T: Copy + PartialEq + Debug,
    S: SequentialSpec + Clone + Eq + Hash + Send + Sync,
    S::Op: Clone + Eq + Hash + Debug + Send + Sync,
    S::Ret: Clone + Eq + Hash + Debug + Send + Sync,
{
    fn on_invoke(&mut self, thread: T, op: S::Op) -> Result<&mut Self, String> {
        if let Some((_, at)) = self.open.iter().find(|(other, _)| *other == thread) {
            self.is_well_formed = false;
            return Err(format!("{thread:?} invoked {op:?} while {:?} is pending", self.entries[*at].op));
        }
        self.open.push((thread, self.entries.len()));
        self.clock += 1;
        self.entries.push(Entry { op, called: self.clock, returned: None });
        Ok(self)
    }

    fn on_return(&mut self, thread: T, ret: S::Ret) -> Result<&mut Self, String> {
        let Some(index) = self.open.iter().position(|(other, _)| *other == thread) else {
            self.is_well_formed = false;
            return Err(format!("{thread:?} returned {ret:?} without a pending operation"));
        };
        let (_, at) = self.open.remove(index);
        self.clock += 1;
        self.entries[at].returned = Some((self.clock, ret));
        Ok(self)
    }

    fn is_consistent(&self) -> bool {
        self.serialized_history().is_some()
    }
}
