//! A queue with Jepsen's `:drain`, which is not atomic: it dequeues one element after another until it finds
//! the queue empty, and other operations may come in between.

use std::collections::BTreeMap;

use super::queue::distinct::{self, Step};
use super::queue::violation::Violation;
use super::{Queue, QueueOp, QueueRet};
use crate::linear::{Model, Trace};
use crate::operation::Value;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Draining {
    queue: Queue<Value>,
    /// The next step of each drain that has begun.
    next_steps: BTreeMap<u64, usize>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum DrainingOp {
    Single(QueueOp<Value>),
    /// One dequeue of a drain. All steps of a drain share its interval, and the state keeps them in order.
    Drain {
        drain: u64,
        step: usize,
    },
}

impl Draining {
    pub(crate) fn new(elements: Vec<Value>) -> Self {
        Draining { queue: Queue(elements.into()), next_steps: BTreeMap::new() }
    }

    /// Decides a trace from the initial state without a search. Returns `None` if an item repeats.
    pub(crate) fn decide_distinct<'a>(
        &'a self,
        trace: &'a Trace<Self>,
    ) -> Option<Result<Vec<usize>, Violation<&'a Value>>> {
        distinct::decide(&self.queue.0, trace)
    }
}

impl Step<Value> for DrainingOp {
    fn enqueued(&self) -> Option<&Value> {
        match self {
            DrainingOp::Single(op) => op.enqueued(),
            DrainingOp::Drain { .. } => None,
        }
    }

    fn drain(&self) -> Option<u64> {
        match self {
            DrainingOp::Single(_) => None,
            DrainingOp::Drain { drain, .. } => Some(*drain),
        }
    }
}

impl Model for Draining {
    type Op = DrainingOp;
    type Ret = QueueRet<Value>;

    fn step(&self, op: &DrainingOp, ret: Option<&Self::Ret>) -> Option<Self> {
        self.clone().into_next(op, ret)
    }

    fn into_next(mut self, op: &DrainingOp, ret: Option<&Self::Ret>) -> Option<Self> {
        let (op, progress) = match op {
            DrainingOp::Single(op) => (op, None),
            DrainingOp::Drain { drain, step } if self.next_steps.get(drain).unwrap_or(&0) == step => {
                (&QueueOp::Dequeue, Some((*drain, step + 1)))
            }
            DrainingOp::Drain { .. } => return None,
        };
        self.queue = self.queue.into_next(op, ret)?;
        self.next_steps.extend(progress);
        Some(self)
    }

    fn is_pure(op: &DrainingOp, ret: Option<&Self::Ret>) -> bool {
        matches!(op, DrainingOp::Single(op) if Queue::is_pure(op, ret))
    }

    fn heap_bytes(&self) -> usize {
        self.queue.heap_bytes() + self.next_steps.len().div_ceil(8) * 200
    }
}
