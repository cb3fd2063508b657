//! Enforces each client's own order when the clock is too coarse to show it.
//!
//! Operations whose times touch are concurrent, except those of one client. If a linearization found from the
//! times alone violates a client's order, the times are narrowed so that a client's operations no longer
//! touch. If that has no linearization, the search runs on the original times with a model that tracks each
//! client's position.

use std::collections::HashMap;
use std::fmt::Debug;

use crate::check::decide::{Decision, by_time, placed};
use crate::check::problem::{View, entries};
use crate::linear::{self, Entry, Limits, Model};
use crate::models::key::KeyModel;
use crate::models::tagged::TxnModel;
use crate::operation::{Call, ClientId, OpId, Operation};

/// Goes through an order that contradicts no time, and sees whether it contradicts a client.
#[derive(Default)]
pub(crate) struct Turns {
    /// The latest call so far. What comes behind it and was answered at this very time may have been answered before it.
    latest_ns: u64,
    /// Who called then, each with its last call.
    latest: Vec<(ClientId, OpId)>,
}

impl Turns {
    /// Takes the next operation; false: its client called one that stands before it only after this one had been answered.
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

/// Whether an order, in places of the operations of the key, that contradicts no time contradicts no client either.
pub(crate) fn is_kept(views: &[View<'_>], order: &[usize]) -> bool {
    let (mut turns, indexes) = (Turns::default(), indexes(views));
    order.iter().all(|&at| {
        let view = &views[indexes[at]];
        turns.take(view.operation, view.answer().map(|(ns, _)| ns))
    })
}

/// For each place of the key which view is that of it.
fn indexes(views: &[View<'_>]) -> Vec<usize> {
    let mut indexes = vec![usize::MAX; views.last().map_or(0, |view| view.at + 1)];
    views.iter().enumerate().for_each(|(index, view)| indexes[view.at] = index);
    indexes
}

/// Decides by times and by what clients know; also gives the number of steps.
pub(crate) fn decide(views: &[View<'_>], limits: &Limits<'_>) -> (Decision, u64) {
    if views.len() * 2 * size_of::<Operation>() > limits.memory_bytes {
        return (Decision::GaveUp(linear::Limit::Memory, 0, views.len()), 0);
    }
    let before = before(views);
    let apart = apart(views, &before);
    let others: Vec<View<'_>> =
        views.iter().zip(&apart).map(|(view, operation)| view.with(operation)).collect();
    let (decision, steps) = by_time(&others, limits);
    if matches!(decision, Decision::Order(_)) {
        return (decision, steps);
    }
    let is_tied = views.iter().any(|view| matches!(view.operation.call, Call::Txn(_)));
    let (decision, more) = match is_tied {
        true => search::<TxnModel>(views, &before, limits),
        false => search::<KeyModel>(views, &before, limits),
    };
    (decision, steps + more)
}

/// For each operation the one whose answer its client got at the very time of the call, if there is one.
fn before(views: &[View<'_>]) -> Vec<Option<usize>> {
    let mut by_id: Vec<usize> = (0..views.len()).collect();
    by_id.sort_by_key(|&index| views[index].operation.id);
    let mut before = vec![None; views.len()];
    let mut answered: HashMap<ClientId, (u64, usize)> = HashMap::new();
    for index in by_id {
        let Operation { client, invoked_ns, .. } = *views[index].operation;
        let last = answered.get(&client).filter(|(ns, _)| *ns == invoked_ns);
        before[index] = last.map(|(_, last)| *last);
        if let Some((ns, _)) = views[index].answer() {
            answered.insert(client, (ns, index));
        }
    }
    before
}

/// The operations with places in a line as their times. Of one old time first come the calls that follow no answer, then each
/// answer that a call follows with that call, then the other answers: as much overlaps as can.
fn apart(views: &[View<'_>], before: &[Option<usize>]) -> Vec<Operation> {
    let id = |index: usize| views[index].operation.id;
    // The first call that follows an answer.
    let mut next: HashMap<usize, OpId> = HashMap::new();
    for (index, last) in before.iter().enumerate() {
        if let Some(last) = last {
            let next = next.entry(*last).or_insert(id(index));
            *next = id(index).min(*next);
        }
    }
    let mut ends = Vec::with_capacity(2 * views.len());
    for (index, view) in views.iter().enumerate() {
        let called_ns = view.operation.invoked_ns;
        ends.push((called_ns, u8::from(before[index].is_some()), id(index), true, index));
        if let Some((ns, _)) = view.answer() {
            let (part, by) = next.get(&index).map_or((2, id(index)), |next| (1, *next));
            ends.push((ns.max(called_ns), part, by, false, index));
        }
    }
    ends.sort_unstable();
    let bare = |view: &View<'_>| Operation { returned: None, ..view.operation.clone() };
    let mut operations: Vec<Operation> = views.iter().map(bare).collect();
    for (place, (.., is_call, index)) in (0..).zip(ends) {
        if is_call {
            operations[index].invoked_ns = place;
        } else {
            let returned = views[index].operation.returned.clone();
            operations[index].returned = returned.map(|(_, outcome)| (place, outcome));
        }
    }
    operations
}

/// A store that lets an operation take effect only behind the one whose answer its client had.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
struct InTurn<M> {
    store: M,
    /// Of each client that calls at the time of an answer: how many such answers were given.
    answered: Vec<u32>,
}

/// What is asked of it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Asked<Op> {
    op: Op,
    /// The client, and how many of its answers must have been given.
    behind: Option<(usize, u32)>,
    /// The client, and how many of its answers have been given with this one.
    gives: Option<(usize, u32)>,
}

impl<M: Model + Debug + Default> Model for InTurn<M> {
    type Op = Asked<M::Op>;
    type Ret = M::Ret;

    fn step(&self, asked: &Self::Op, ret: Option<&M::Ret>) -> Option<Self> {
        if asked.behind.is_some_and(|(client, count)| self.answered[client] < count) {
            return None;
        }
        let mut answered = self.answered.clone();
        if let Some((client, count)) = asked.gives {
            answered[client] = count;
        }
        Some(InTurn { store: self.store.step(&asked.op, ret)?, answered })
    }

    fn is_pure(asked: &Self::Op, ret: Option<&M::Ret>) -> bool {
        asked.gives.is_none() && M::is_pure(&asked.op, ret)
    }

    fn heap_bytes(&self) -> usize {
        self.store.heap_bytes() + size_of_val(self.answered.as_slice())
    }
}

fn search<M>(views: &[View<'_>], before: &[Option<usize>], limits: &Limits<'_>) -> (Decision, u64)
where
    M: Model<Op = Call, Ret = crate::operation::Answer> + Debug + Default,
{
    let mut followed: Vec<usize> = before.iter().flatten().copied().collect();
    followed.sort_unstable_by_key(|&index| views[index].operation.id);
    followed.dedup();
    let mut clients: HashMap<ClientId, (usize, u32)> = HashMap::new();
    let mut gives: HashMap<usize, (usize, u32)> = HashMap::new();
    for index in followed {
        let number = clients.len();
        let (client, count) = clients.entry(views[index].operation.client).or_insert((number, 0));
        *count += 1;
        gives.insert(index, (*client, *count));
    }
    let ((trace, places), indexes) = (entries(views), indexes(views));
    let asked = |(entry, &at): (Entry<Call, _>, &usize)| {
        let index = indexes[at];
        let behind = before[index].and_then(|last| gives.get(&last).copied());
        let op = Asked { op: entry.op, behind, gives: gives.get(&index).copied() };
        Entry { op, called: entry.called, returned: entry.returned }
    };
    let trace: Vec<_> = trace.into_iter().zip(&places).map(asked).collect();
    let initial = InTurn { store: M::default(), answered: vec![0; clients.len()] };
    let (decision, steps) = linear::decide(&initial, &trace, limits);
    let due = trace.iter().filter(|entry| entry.returned.is_some()).count();
    (placed(decision, &places, due), steps)
}
