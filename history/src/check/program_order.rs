//! Enforces each client's own order when the clock is too coarse to show it.
//!
//! Operations whose times touch are concurrent, except those of one client. If a linearization found from the
//! times alone violates a client's order, the times are narrowed so that a client's operations no longer
//! touch. If that has no linearization, the search runs on the original times with a model that tracks each
//! client's position.

use std::collections::HashMap;
use std::fmt::Debug;

use crate::check::decide::{Decision, by_time, map_positions};
use crate::check::problem::{View, entries};
use crate::linear::{self, Entry, Limits, Model};
use crate::models::key::KeyModel;
use crate::models::tagged::TxnModel;
use crate::operation::{Call, ClientId, OpId, Operation};

/// Checks that an order which respects real time also respects each client's program order.
#[derive(Default)]
pub(crate) struct ProgramOrder {
    /// The latest invocation so far. A later operation that returned at exactly this time may precede it in
    /// program order.
    latest_ns: u64,
    /// The clients that invoked an operation at that time, each with its last one.
    latest: Vec<(ClientId, OpId)>,
}

impl ProgramOrder {
    /// Processes the next operation. Returns `false` if it completed before its client invoked one that is
    /// earlier in the order.
    pub(crate) fn take(&mut self, operation: &Operation, answered_ns: Option<u64>) -> bool {
        let of_client = |(client, _): &&mut (ClientId, OpId)| *client == operation.client;
        if operation.invoked_ns > self.latest_ns {
            self.latest_ns = operation.invoked_ns;
            self.latest.clear();
        }
        let own = self.latest.iter_mut().find(of_client);
        let is_late = own.as_ref().is_some_and(|(_, last)| *last > operation.id);
        if operation.invoked_ns == self.latest_ns {
            match own {
                Some((_, last)) => *last = operation.id.max(*last),
                None => self.latest.push((operation.client, operation.id)),
            }
        }
        !(is_late && answered_ns.is_some_and(|ns| ns <= self.latest_ns))
    }
}

/// Whether an order that respects real time also respects program order. It consists of positions in the key.
pub(crate) fn is_respected(views: &[View<'_>], order: &[usize]) -> bool {
    let (mut program_order, indexes) = (ProgramOrder::default(), indexes(views));
    order.iter().all(|&at| {
        let view = &views[indexes[at]];
        program_order.take(view.operation, view.answer().map(|(ns, _)| ns))
    })
}

/// Maps each position in the key to the index of its view.
fn indexes(views: &[View<'_>]) -> Vec<usize> {
    let mut indexes = vec![usize::MAX; views.last().map_or(0, |view| view.at + 1)];
    views.iter().enumerate().for_each(|(index, view)| indexes[view.at] = index);
    indexes
}

/// Decides by timestamps and program order. Also returns the number of steps.
pub(crate) fn decide(views: &[View<'_>], limits: &Limits<'_>) -> (Decision, u64) {
    if views.len() * 2 * size_of::<Operation>() > limits.memory_bytes {
        return (Decision::GaveUp(linear::Limit::Memory, 0, views.len()), 0);
    }
    let predecessors = predecessors(views);
    let separated = separated(views, &predecessors);
    let others: Vec<View<'_>> =
        views.iter().zip(&separated).map(|(view, operation)| view.with(operation)).collect();
    let (decision, steps) = by_time(&others, limits);
    if matches!(decision, Decision::Order(_)) {
        return (decision, steps);
    }
    let has_txns = views.iter().any(|view| matches!(view.operation.call, Call::Txn(_)));
    let (decision, extra_steps) = match has_txns {
        true => search::<TxnModel>(views, &predecessors, limits),
        false => search::<KeyModel>(views, &predecessors, limits),
    };
    (decision, steps + extra_steps)
}

/// Returns for each operation the one of the same client that completed exactly at its invocation, if any.
fn predecessors(views: &[View<'_>]) -> Vec<Option<usize>> {
    let mut by_id: Vec<usize> = (0..views.len()).collect();
    by_id.sort_by_key(|&index| views[index].operation.id);
    let mut predecessors = vec![None; views.len()];
    let mut answered: HashMap<ClientId, (u64, usize)> = HashMap::new();
    for index in by_id {
        let Operation { client, invoked_ns, .. } = *views[index].operation;
        let last = answered.get(&client).filter(|(ns, _)| *ns == invoked_ns);
        predecessors[index] = last.map(|(_, last)| *last);
        if let Some((ns, _)) = views[index].answer() {
            answered.insert(client, (ns, index));
        }
    }
    predecessors
}

/// Replaces the timestamps by distinct ranks that preserve as much overlap as possible. Among equal times,
/// the calls that follow no return come first, then each return together with the call that follows it, then
/// the other returns.
fn separated(views: &[View<'_>], predecessors: &[Option<usize>]) -> Vec<Operation> {
    let id = |index: usize| views[index].operation.id;
    // The first call that follows each return.
    let mut next: HashMap<usize, OpId> = HashMap::new();
    for (index, last) in predecessors.iter().enumerate() {
        if let Some(last) = last {
            let next = next.entry(*last).or_insert(id(index));
            *next = id(index).min(*next);
        }
    }
    let mut ends = Vec::with_capacity(2 * views.len());
    for (index, view) in views.iter().enumerate() {
        let called_ns = view.operation.invoked_ns;
        ends.push((called_ns, u8::from(predecessors[index].is_some()), id(index), true, index));
        if let Some((ns, _)) = view.answer() {
            let (part, by) = next.get(&index).map_or((2, id(index)), |next| (1, *next));
            ends.push((ns.max(called_ns), part, by, false, index));
        }
    }
    ends.sort_unstable();
    let bare = |view: &View<'_>| Operation { returned: None, ..view.operation.clone() };
    let mut operations: Vec<Operation> = views.iter().map(bare).collect();
    for (rank, (.., is_call, index)) in (0..).zip(ends) {
        if is_call {
            operations[index].invoked_ns = rank;
        } else {
            let returned = views[index].operation.returned.clone();
            operations[index].returned = returned.map(|(_, outcome)| (rank, outcome));
        }
    }
    operations
}

/// A model in which an operation can take effect only after its predecessor in program order.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
struct Sequenced<M> {
    store: M,
    /// For each client whose operations touch, the number of its linearized predecessors.
    answered: Vec<u32>,
}

/// An operation with its program order constraints.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct SequencedOp<Op> {
    op: Op,
    /// The client, and the count that it must have reached before this operation.
    requires: Option<(usize, u32)>,
    /// The client, and its count after this operation.
    provides: Option<(usize, u32)>,
}

impl<M: Model + Debug + Default> Model for Sequenced<M> {
    type Op = SequencedOp<M::Op>;
    type Ret = M::Ret;

    fn step(&self, sequenced: &Self::Op, ret: Option<&M::Ret>) -> Option<Self> {
        if sequenced.requires.is_some_and(|(client, count)| self.answered[client] < count) {
            return None;
        }
        let mut answered = self.answered.clone();
        if let Some((client, count)) = sequenced.provides {
            answered[client] = count;
        }
        Some(Sequenced { store: self.store.step(&sequenced.op, ret)?, answered })
    }

    fn is_pure(sequenced: &Self::Op, ret: Option<&M::Ret>) -> bool {
        sequenced.provides.is_none() && M::is_pure(&sequenced.op, ret)
    }

    fn heap_bytes(&self) -> usize {
        self.store.heap_bytes() + size_of_val(self.answered.as_slice())
    }
}

fn search<M>(views: &[View<'_>], predecessors: &[Option<usize>], limits: &Limits<'_>) -> (Decision, u64)
where
    M: Model<Op = Call, Ret = crate::operation::Answer> + Debug + Default,
{
    let mut followed: Vec<usize> = predecessors.iter().flatten().copied().collect();
    followed.sort_unstable_by_key(|&index| views[index].operation.id);
    followed.dedup();
    let mut clients: HashMap<ClientId, (usize, u32)> = HashMap::new();
    let mut provides: HashMap<usize, (usize, u32)> = HashMap::new();
    for index in followed {
        let number = clients.len();
        let (client, count) = clients.entry(views[index].operation.client).or_insert((number, 0));
        *count += 1;
        provides.insert(index, (*client, *count));
    }
    let ((trace, positions), indexes) = (entries(views), indexes(views));
    let sequenced = |(entry, &at): (Entry<Call, _>, &usize)| {
        let index = indexes[at];
        let requires = predecessors[index].and_then(|last| provides.get(&last).copied());
        let op = SequencedOp { op: entry.op, requires, provides: provides.get(&index).copied() };
        Entry { op, called: entry.called, returned: entry.returned }
    };
    let trace: Vec<_> = trace.into_iter().zip(&positions).map(sequenced).collect();
    let initial = Sequenced { store: M::default(), answered: vec![0; clients.len()] };
    let (decision, steps) = linear::decide(&initial, &trace, limits);
    let required = trace.iter().filter(|entry| entry.returned.is_some()).count();
    (map_positions(decision, &positions, required), steps)
}
