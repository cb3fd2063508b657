//! A queue: first in, first out.

pub(super) mod distinct;
mod order;
pub(crate) mod violation;

use std::collections::VecDeque;
use std::fmt::Debug;
use std::hash::Hash;

use stateright::semantics::SequentialSpec;

use crate::linear::{Model, Trace};

/// The elements, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Queue<V>(pub VecDeque<V>);

/// An operation.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum QueueOp<V> {
    /// Adds an element. Returns [`QueueRet::Done`].
    Enqueue(V),
    /// Removes the oldest element. Returns [`QueueRet::Taken`].
    Dequeue,
}

/// The result of an operation.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum QueueRet<V> {
    /// The operation succeeded.
    Done,
    /// The oldest element, or `None` if the queue was empty.
    Taken(Option<V>),
}

impl<V: Clone + PartialEq + Debug> SequentialSpec for Queue<V> {
    type Op = QueueOp<V>;
    type Ret = QueueRet<V>;

    fn invoke(&mut self, op: &QueueOp<V>) -> QueueRet<V> {
        match op {
            QueueOp::Enqueue(element) => {
                self.0.push_back(element.clone());
                QueueRet::Done
            }
            QueueOp::Dequeue => QueueRet::Taken(self.0.pop_front()),
        }
    }
}

impl<V: Clone + Eq + Hash + Debug + Send + Sync> Model for Queue<V> {
    type Op = QueueOp<V>;
    type Ret = QueueRet<V>;

    fn step(&self, op: &QueueOp<V>, ret: Option<&QueueRet<V>>) -> Option<Self> {
        self.clone().into_next(op, ret)
    }

    fn into_next(mut self, op: &QueueOp<V>, ret: Option<&QueueRet<V>>) -> Option<Self> {
        let actual = self.invoke(op);
        ret.is_none_or(|ret| *ret == actual).then_some(self)
    }

    fn is_pure(op: &QueueOp<V>, ret: Option<&QueueRet<V>>) -> bool {
        *op == QueueOp::Dequeue && ret == Some(&QueueRet::Taken(None))
    }

    /// Decides a queue whose items are distinct, without a search.
    fn at_once(&self, trace: &Trace<Self>) -> Option<Result<Vec<usize>, usize>> {
        Some(distinct::decide(&self.0, trace)?.map_err(|violation| violation.answered[0]))
    }

    fn heap_bytes(&self) -> usize {
        self.0.len() * size_of::<V>()
    }
}
