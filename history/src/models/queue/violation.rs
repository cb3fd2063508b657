//! Reduces a violation in a queue of distinct items to a few operations.
//!
//! Removing an item with both of its operations, or removing a gap, keeps a linearizable history linearizable. So a few
//! items that have no order prove that the whole history has none.

use super::distinct::Leftovers;
use super::order::{self, Item, Stuck};

/// The most items from which single ones are removed. Each attempt sorts the others.
const MINIMIZED_MAX: usize = 256;

/// A counterexample. Its operations are positions in the trace.
#[derive(Debug)]
pub(crate) struct Violation<V> {
    pub(crate) anomaly: Anomaly<V>,
    /// The operations that completed, with the culprit first.
    pub(crate) answered: Vec<usize>,
    /// The operations whose outcome is unknown.
    pub(crate) open: Vec<usize>,
}

/// What went wrong, and with which items.
#[derive(Debug)]
pub(crate) enum Anomaly<V> {
    /// The item was dequeued, but never enqueued.
    Phantom(V),
    /// The item was dequeued twice.
    Duplicate(V),
    /// The item was dequeued before it was enqueued.
    Future(V),
    /// The later item was dequeued first.
    Reordered { earlier: V, later: V },
    /// The later item was dequeued, and no result shows the earlier one.
    Skipped { earlier: V, later: V },
    /// The queue was found empty, but held one of these items all the while.
    NotEmpty(Vec<V>),
    /// These items have no order for another reason, which involves drains.
    Unordered(Vec<V>),
}

impl<V: Copy> Violation<V> {
    /// Blames the dequeue at `at` for returning `item`.
    pub(super) fn of_dequeue(anomaly: Anomaly<V>, at: u32, item: Option<&Item>) -> Self {
        let mut violation = Violation { anomaly, answered: vec![at as usize], open: Vec::new() };
        if let Some(item) = item {
            violation.cite(item);
        }
        violation
    }

    /// Explains why the items have no order. `value_of` returns `None` for a gap.
    pub(super) fn of_order(
        items: &[Item],
        leftovers: &Leftovers,
        stuck: &Stuck,
        value_of: impl Fn(&Item) -> Option<V>,
    ) -> Self {
        let mut indices = core(items, stuck);
        indices.sort_by_key(|&index| items[index as usize].enqueue.returned);
        let mut core: Vec<&Item> = indices.iter().map(|&index| &items[index as usize]).collect();
        let values: Vec<V> = core.iter().filter_map(|item| value_of(item)).collect();
        let gaps = core.len() - values.len();
        let anomaly = match (gaps, values.as_slice()) {
            (0, &[earlier, later]) if core[0].is_leftover() => Anomaly::Skipped { earlier, later },
            (0, &[earlier, later]) => Anomaly::Reordered { earlier, later },
            (1, _) => Anomaly::NotEmpty(values),
            _ => Anomaly::Unordered(values),
        };
        let mut violation = Violation { anomaly, answered: Vec::new(), open: Vec::new() };
        core.sort_by_key(|item| (!item.is_gap, item.dequeue.returned));
        for item in &core {
            violation.cite(item);
        }

        // The dequeues with an unknown outcome might have removed a leftover of the core. To show that they did not
        // suffice, cite those that began in time, and the earlier leftovers that needed them.
        indices.sort_unstable();
        let Some(last) = leftovers.items.iter().rposition(|index| indices.binary_search(index).is_ok())
        else {
            return violation;
        };
        let end = core.iter().filter(|item| !item.is_leftover()).map(|item| item.dequeue.returned).max();
        let in_time = leftovers.dequeues.partition_point(|dequeue| Some(dequeue.called) <= end);
        violation.open.extend(leftovers.dequeues[..in_time].iter().map(|dequeue| dequeue.at as usize));
        for index in &leftovers.items[..last.min(in_time)] {
            if indices.binary_search(index).is_err() {
                violation.cite(&items[*index as usize]);
            }
        }
        violation
    }

    fn cite(&mut self, item: &Item) {
        if let Some(at) = item.dequeued_by
            && !item.is_leftover()
        {
            self.answered.push(at as usize);
        }
        match item.enqueued_by {
            Some(at) if item.is_acknowledged => self.answered.push(at as usize),
            Some(at) => self.open.push(at as usize),
            None => {}
        }
    }
}

/// Returns the indices of a few items that have no order.
fn core(items: &[Item], stuck: &Stuck) -> Vec<u32> {
    let has_no_order = |indices: &[u32]| {
        let subset: Vec<Item> = indices.iter().map(|&index| items[index as usize]).collect();
        order::sort(&subset).is_err()
    };
    // The blocked items suffice, unless one is a gap that the last placed items have kept from its turn.
    let mut core = stuck.blocked.clone();
    let mut earlier = stuck.placed.iter().rev();
    while earlier.len() > 0 && !has_no_order(&core) {
        let count = core.len();
        core.extend(earlier.by_ref().take(count));
    }
    if core.len() <= MINIMIZED_MAX {
        for at in (0..core.len()).rev() {
            let removed = core.remove(at);
            if !has_no_order(&core) {
                core.insert(at, removed);
            }
        }
    }
    core
}
