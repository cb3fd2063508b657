//! Decides a queue whose items are distinct, in O(n log n) time.
//!
//! Each dequeue then names its enqueue, so a linearization is no more than an order of the items, which [`order`]
//! finds. This module pairs the operations into items, and settles those whose outcome is unknown:
//!
//! * An enqueue took effect if its item was dequeued. Otherwise it is left out, which harms no other operation.
//! * A dequeue can only have removed a *leftover*: an item that was acknowledged and that no result shows. The earlier
//!   a leftover was acknowledged, the earlier it is in the way of others. So the first such dequeue goes to the first
//!   leftover, the second to the second, and so on. A dequeue that is not needed can take effect after all else.

use std::collections::VecDeque;
use std::hash::Hash;

use rustc_hash::{FxBuildHasher, FxHashMap};

use super::order::{self, Item, NEVER, Span};
use super::violation::{Anomaly, Violation};
use super::{QueueOp, QueueRet};
use crate::linear::Entry;

/// An operation of a queue, which may be one step of a drain.
pub(crate) trait Step<V> {
    /// Returns the item, or `None` for a dequeue.
    fn enqueued(&self) -> Option<&V>;

    /// Returns the drain that this dequeue belongs to. The steps of a drain happen in the order of the trace.
    fn drain(&self) -> Option<u64>;
}

impl<V> Step<V> for QueueOp<V> {
    fn enqueued(&self) -> Option<&V> {
        match self {
            QueueOp::Enqueue(item) => Some(item),
            QueueOp::Dequeue => None,
        }
    }

    fn drain(&self) -> Option<u64> {
        None
    }
}

/// Returns a linearization as positions in the trace, or a violation. Returns `None` if an item is enqueued twice.
pub(crate) fn decide<'a, V: Eq + Hash, O: Step<V>>(
    initial: &'a VecDeque<V>,
    trace: &'a [Entry<O, QueueRet<V>>],
) -> Option<Result<Vec<usize>, Violation<&'a V>>> {
    let mut pairing = Pairing::of_enqueues(initial, trace)?;
    if let Err(violation) = pairing.add_dequeues() {
        return Some(Err(violation));
    }
    let (items, leftovers) = pairing.settle();
    Some(match order::sort(&items) {
        Ok(sorted) => Ok(order::operations(&items, &sorted)),
        Err(stuck) => Err(Violation::of_order(&items, &leftovers, &stuck, |item| pairing.value_of(item))),
    })
}

/// The leftovers and the dequeues that may have removed them.
pub(super) struct Leftovers {
    /// Indices of items, in the order of their acknowledgement.
    pub(super) items: Vec<u32>,
    /// The dequeues with an unknown outcome, in the order of their calls.
    pub(super) dequeues: Vec<OpenDequeue>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct OpenDequeue {
    pub(super) called: u64,
    pub(super) at: u32,
}

/// The items of a trace while their dequeues are being found.
struct Pairing<'a, V, O> {
    initial: &'a VecDeque<V>,
    trace: &'a [Entry<O, QueueRet<V>>],
    items: Vec<Item>,
    indices: FxHashMap<&'a V, u32>,
    open_dequeues: Vec<OpenDequeue>,
}

impl<'a, V: Eq + Hash, O: Step<V>> Pairing<'a, V, O> {
    /// Returns `None` if an item repeats, or if the trace is one that no file yields.
    fn of_enqueues(initial: &'a VecDeque<V>, trace: &'a [Entry<O, QueueRet<V>>]) -> Option<Self> {
        u32::try_from(initial.len() + trace.len()).ok()?;
        let count = initial.len() + trace.iter().filter(|entry| entry.op.enqueued().is_some()).count();
        let mut pairing = Pairing {
            initial,
            trace,
            items: Vec::with_capacity(count),
            indices: FxHashMap::with_capacity_and_hasher(count, FxBuildHasher),
            open_dequeues: Vec::new(),
        };
        for (time, value) in (0..).zip(initial) {
            pairing.add(value, Item::enqueued(None, Span { called: time, returned: time }))?;
        }
        for (at, entry) in (0..).zip(trace) {
            let span = pairing.span(entry);
            let is_well_formed = match &entry.returned {
                Some((_, ret)) => {
                    span.returned < NEVER && entry.op.enqueued().is_some() == (*ret == QueueRet::Done)
                }
                None => span.called < NEVER && entry.op.drain().is_none(),
            };
            if !is_well_formed {
                return None;
            }
            if let Some(value) = entry.op.enqueued() {
                pairing.add(value, Item::enqueued(Some(at), span))?;
            }
        }
        Some(pairing)
    }

    fn add(&mut self, value: &'a V, item: Item) -> Option<()> {
        let index = u32::try_from(self.items.len()).ok()?;
        self.items.push(item);
        self.indices.insert(value, index).is_none().then_some(())
    }

    /// The times are shifted, so that the initial items can be enqueued one by one before all else.
    fn span(&self, entry: &Entry<O, QueueRet<V>>) -> Span {
        let shifted = |time: u64| time.saturating_add(self.initial.len() as u64);
        let returned = entry.returned.as_ref().map_or(NEVER, |(time, _)| entry.called.max(*time));
        Span { called: shifted(entry.called), returned: shifted(returned) }
    }

    /// Fails at the first dequeue that no order of the items could explain.
    fn add_dequeues(&mut self) -> Result<(), Violation<&'a V>> {
        for (at, entry) in (0..).zip(self.trace) {
            let span = self.span(entry);
            match &entry.returned {
                Some((_, QueueRet::Taken(Some(value)))) => self.take(value, at, span)?,
                Some((_, QueueRet::Taken(None))) => self.items.push(Item::gap(at, span, entry.op.drain())),
                None if entry.op.enqueued().is_none() => {
                    self.open_dequeues.push(OpenDequeue { called: span.called, at });
                }
                Some((_, QueueRet::Done)) | None => {}
            }
        }
        Ok(())
    }

    fn take(&mut self, value: &'a V, at: u32, span: Span) -> Result<(), Violation<&'a V>> {
        let Some(&index) = self.indices.get(value) else {
            return Err(Violation::of_dequeue(Anomaly::Phantom(value), at, None));
        };
        let item = &mut self.items[index as usize];
        if item.dequeued_by.is_some() {
            return Err(Violation::of_dequeue(Anomaly::Duplicate(value), at, Some(item)));
        }
        if span.returned < item.enqueue.called {
            return Err(Violation::of_dequeue(Anomaly::Future(value), at, Some(item)));
        }
        item.set_dequeue(at, span);
        item.drain = self.trace[at as usize].op.drain();
        Ok(())
    }

    /// Settles the operations whose outcome is unknown, and returns the items that remain.
    fn settle(&mut self) -> (Vec<Item>, Leftovers) {
        let mut items = std::mem::take(&mut self.items);
        items.retain(|item| item.is_acknowledged || item.dequeued_by.is_some());
        let mut leftovers =
            Leftovers { items: Vec::new(), dequeues: std::mem::take(&mut self.open_dequeues) };
        for (index, item) in (0..).zip(&items) {
            if item.is_leftover() {
                leftovers.items.push(index);
            }
        }
        leftovers.items.sort_by_key(|&index| items[index as usize].enqueue.returned);
        leftovers.dequeues.sort_unstable();
        for (&index, dequeue) in leftovers.items.iter().zip(&leftovers.dequeues) {
            items[index as usize].set_dequeue(dequeue.at, Span { called: dequeue.called, returned: NEVER });
        }
        (items, leftovers)
    }

    /// Returns `None` for a gap.
    fn value_of(&self, item: &Item) -> Option<&'a V> {
        match item.enqueued_by {
            Some(at) => self.trace[at as usize].op.enqueued(),
            None if item.is_gap => None,
            None => self.initial.get(usize::try_from(item.enqueue.called).ok()?),
        }
    }
}
