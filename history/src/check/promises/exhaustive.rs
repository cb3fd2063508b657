//! Searches all interleavings of the clients for a sequential order. This decides small histories whatever
//! their values and transactions, and gives up on large ones.

use std::rc::Rc;
use std::time::Instant;

use rustc_hash::{FxHashMap, FxHashSet};

use crate::linear::Model;
use crate::models::key::KeyModel;
use crate::models::tagged::TxnModel;
use crate::operation::{Call, ClientId, Operation};

/// The most memory for visited states. It also bounds the time, to a few seconds.
const MEMORY_BYTES_MAX: usize = 256 << 20;
/// The memory of a visited state besides its queues and objects.
const STATE_BYTES: usize = 128;

pub(super) enum Outcome {
    Order,
    /// There is no order. Holds the indexes of the operations that cannot follow the longest one.
    Stuck(Vec<usize>),
    GaveUp,
}

pub(super) fn search(operations: &[Operation], memory_bytes: usize, deadline: Instant) -> Outcome {
    let (search, initial) = Search::new(operations);
    let mut memory_bytes = memory_bytes.min(MEMORY_BYTES_MAX);
    let (mut visited, mut pending) = (FxHashSet::default(), vec![Rc::new(search.settle(initial))]);
    let mut longest = (0, Vec::new());
    while let Some(state) = pending.pop() {
        let mut next: Vec<(usize, usize)> =
            (0..search.queues.len()).filter_map(|queue| Some((search.next(&state, queue)?, queue))).collect();
        let is_completed = |index: &usize| operations[*index].answer().is_some();
        let required: Vec<usize> = next.iter().map(|(index, _)| *index).filter(is_completed).collect();
        if required.is_empty() {
            return Outcome::Order;
        }
        let length = 1 + state.taken.iter().sum::<usize>();
        if length > longest.0 {
            longest = (length, required);
        }
        // The operation that completed first is tried first.
        next.sort_by_key(|(index, _)| {
            std::cmp::Reverse(operations[*index].answered_ns().unwrap_or(u64::MAX))
        });
        for (index, queue) in next {
            let Some(object) = search.step(&state, index) else { continue };
            let bytes = STATE_BYTES + object.0.heap_bytes() + object.1.heap_bytes();
            let bytes = bytes + size_of_val(&state.taken[..]) + size_of_val(&state.objects[..]);
            match memory_bytes.checked_sub(bytes) {
                Some(rest) if Instant::now() < deadline => memory_bytes = rest,
                _ => return Outcome::GaveUp,
            }
            let mut state = State::clone(&state);
            state.taken[queue] += 1;
            state.objects[search.objects[index]] = Rc::new(object);
            let state = Rc::new(search.settle(state));
            if visited.insert(Rc::clone(&state)) {
                pending.push(state);
            }
        }
    }
    Outcome::Stuck(longest.1)
}

/// A key, or the keys of a tag.
type Object = (KeyModel, TxnModel);

#[derive(Clone, PartialEq, Eq, Hash)]
struct State {
    /// The number of operations that each queue has taken.
    taken: Vec<usize>,
    objects: Vec<Rc<Object>>,
}

/// The completed operations of a client, or one operation with an unknown outcome.
struct ClientQueue {
    operations: Vec<usize>,
    /// Another queue, and the number of operations that it must have taken first.
    after: Option<(usize, usize)>,
}

struct Search<'a> {
    operations: &'a [Operation],
    /// The object of each operation.
    objects: Vec<usize>,
    queues: Vec<ClientQueue>,
}

impl<'a> Search<'a> {
    fn new(operations: &'a [Operation]) -> (Self, State) {
        let mut search = Search { operations, objects: Vec::new(), queues: Vec::new() };
        let mut state = State { taken: Vec::new(), objects: Vec::new() };
        let mut objects: FxHashMap<&str, usize> = FxHashMap::default();
        let mut queues: FxHashMap<ClientId, usize> = FxHashMap::default();
        for (index, operation) in operations.iter().enumerate() {
            let object = *objects.entry(&operation.key).or_insert_with(|| {
                state.objects.push(Rc::default());
                state.objects.len() - 1
            });
            search.objects.push(object);
            let own = queues.get(&operation.client).copied();
            match (operation.answer(), own) {
                _ if operation.client == ClientId::INITIAL => {
                    state.objects[object] = Rc::new(search.step(&state, index).unwrap_or_default());
                }
                (Some(_), Some(queue)) => search.queues[queue].operations.push(index),
                (Some(_), None) => {
                    queues.insert(operation.client, search.queues.len());
                    search.queues.push(ClientQueue { operations: vec![index], after: None });
                }
                (None, _) if operation.is_failed() || search.is_pure(index) => {}
                (None, _) => {
                    let after = own.map(|queue| (queue, search.queues[queue].operations.len()));
                    search.queues.push(ClientQueue { operations: vec![index], after });
                }
            }
        }
        state.taken = vec![0; search.queues.len()];
        (search, state)
    }

    fn next(&self, state: &State, queue: usize) -> Option<usize> {
        let ClientQueue { operations, after } = &self.queues[queue];
        let is_ready = after.is_none_or(|(other, count)| state.taken[other] >= count);
        operations.get(state.taken[queue]).copied().filter(|_| is_ready)
    }

    fn step(&self, state: &State, index: usize) -> Option<Object> {
        let (operation, (key, tag)) = (&self.operations[index], &*state.objects[self.objects[index]]);
        Some(match &operation.call {
            call @ Call::Txn(_) => (key.clone(), tag.step(call, operation.answer())?),
            call => (key.step(call, operation.answer())?, tag.clone()),
        })
    }

    fn is_pure(&self, index: usize) -> bool {
        let operation = &self.operations[index];
        match &operation.call {
            call @ Call::Txn(_) => TxnModel::is_pure(call, operation.answer()),
            call => KeyModel::is_pure(call, operation.answer()),
        }
    }

    /// Takes every next operation that fits and changes nothing, since taking it later gains nothing.
    fn settle(&self, mut state: State) -> State {
        for queue in 0..self.queues.len() {
            while let Some(index) = self.next(&state, queue).filter(|&index| self.is_pure(index))
                && self.step(&state, index).as_ref() == Some(&*state.objects[self.objects[index]])
            {
                state.taken[queue] += 1;
            }
        }
        state
    }
}
