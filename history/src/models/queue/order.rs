//! Finds the order in which distinct items passed through a queue.
//!
//! A dequeue that found the queue empty takes part as a *gap*: an item that enters and leaves at one instant, after all
//! earlier items have left. The order is built from the front. An item can come next if
//!
//! * its enqueue was called before that of any remaining item returned,
//! * the same holds for its dequeue, and
//! * the earlier items of its drain are placed.
//!
//! A gap also needs the dequeues of all placed items to be called before the enqueue of any remaining one returned.
//! That is the only condition that placing an item can break. So no choice is ever wrong if a gap goes first whenever
//! it can, and otherwise the item whose dequeue was called first.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};

/// The time of what does not happen.
pub(super) const NEVER: u64 = u64::MAX;

/// The times between which an operation takes effect, both included.
#[derive(Debug, Clone, Copy)]
pub(super) struct Span {
    pub(super) called: u64,
    pub(super) returned: u64,
}

/// An item or a gap. Its operations are positions in the trace.
#[derive(Debug, Clone, Copy)]
pub(super) struct Item {
    pub(super) enqueue: Span,
    pub(super) dequeue: Span,
    /// `None` for a gap and for an initial item.
    pub(super) enqueued_by: Option<u32>,
    pub(super) dequeued_by: Option<u32>,
    pub(super) drain: Option<u64>,
    pub(super) is_acknowledged: bool,
    pub(super) is_gap: bool,
}

impl Item {
    /// Returns an item that stays in the queue.
    pub(super) fn enqueued(enqueued_by: Option<u32>, enqueue: Span) -> Item {
        Item {
            enqueue,
            dequeue: Span { called: NEVER, returned: NEVER },
            enqueued_by,
            dequeued_by: None,
            drain: None,
            is_acknowledged: enqueue.returned < NEVER,
            is_gap: false,
        }
    }

    pub(super) fn gap(at: u32, span: Span, drain: Option<u64>) -> Item {
        Item { dequeue: span, dequeued_by: Some(at), drain, is_gap: true, ..Item::enqueued(None, span) }
    }

    /// Also narrows both spans, since the enqueue precedes the dequeue.
    pub(super) fn set_dequeue(&mut self, at: u32, span: Span) {
        self.dequeued_by = Some(at);
        self.dequeue = Span { called: span.called.max(self.enqueue.called), returned: span.returned };
        self.enqueue.returned = self.enqueue.returned.min(span.returned);
    }

    /// Whether no result shows the item.
    pub(super) fn is_leftover(&self) -> bool {
        self.dequeue.returned == NEVER
    }
}

/// The point at which no item can come next. Items are given by their indices.
pub(super) struct Stuck {
    pub(super) placed: Vec<u32>,
    /// At most four of the remaining items, which block each other after the placed ones.
    pub(super) blocked: Vec<u32>,
}

/// Returns the indices of the items, in an order in which they can have passed through the queue.
pub(super) fn sort(items: &[Item]) -> Result<Vec<u32>, Stuck> {
    let mut enqueue_calls = Events::of(items, |item| item.enqueue.called);
    let mut enqueue_returns = Events::of(items, |item| item.enqueue.returned);
    let mut dequeue_returns = Events::of(items, |item| item.dequeue.returned);
    let mut candidates = Candidates::of(items);
    let mut placed = Vec::with_capacity(items.len());
    let mut is_placed = vec![false; items.len()];
    // The earliest time by which all placed items can have left.
    let mut emptied = 0;
    while let Some(enqueued) = enqueue_returns.first_remaining(&is_placed)
        && let Some(dequeued) = dequeue_returns.first_remaining(&is_placed)
    {
        while let Some(index) = enqueue_calls.next_until(enqueued.time) {
            candidates.release(index);
        }
        let Some(index) = candidates.take(emptied <= enqueued.time, dequeued.time) else {
            let mut blocked = vec![enqueued.index, dequeued.index];
            blocked.extend(next_of_drain(items, &is_placed, enqueued.index));
            blocked.extend(next_of_drain(items, &is_placed, dequeued.index));
            blocked.sort_unstable();
            blocked.dedup();
            return Err(Stuck { placed, blocked });
        };
        emptied = emptied.max(items[index as usize].dequeue.called);
        is_placed[index as usize] = true;
        placed.push(index);
    }
    Ok(placed)
}

/// Turns the result of [`sort`] into an order of the operations. Each takes effect as early as it can.
pub(super) fn operations(items: &[Item], sorted: &[u32]) -> Vec<usize> {
    let mut order = Vec::with_capacity(2 * sorted.len());
    let mut dequeues: VecDeque<Event> = VecDeque::new();
    let mut enqueue_time = 0;
    let mut dequeue_time = 0;
    for &index in sorted {
        let item = &items[index as usize];
        dequeue_time = dequeue_time.max(item.dequeue.called);
        enqueue_time = if item.is_gap { dequeue_time } else { enqueue_time.max(item.enqueue.called) };
        while let Some(due) = dequeues.pop_front_if(|dequeue| dequeue.time <= enqueue_time) {
            order.extend(items[due.index as usize].dequeued_by);
        }
        order.extend(item.enqueued_by);
        dequeues.push_back(Event { time: dequeue_time, index });
    }
    order.extend(dequeues.iter().filter_map(|dequeue| items[dequeue.index as usize].dequeued_by));
    order.into_iter().map(|at| at as usize).collect()
}

/// Returns the first remaining item of the drain that takes the item `index`, if a drain does.
fn next_of_drain(items: &[Item], is_placed: &[bool], index: u32) -> Option<u32> {
    let drain = items[index as usize].drain?;
    let remaining =
        (0..).zip(items).filter(|&(other, item)| item.drain == Some(drain) && !is_placed[other as usize]);
    remaining.min_by_key(|(_, item)| item.dequeued_by).map(|(first, _)| first)
}

/// A time that belongs to an item.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Event {
    time: u64,
    index: u32,
}

/// One event of each item, consumed in the order of time.
struct Events(VecDeque<Event>);

impl Events {
    fn of(items: &[Item], time: fn(&Item) -> u64) -> Events {
        let mut events: Vec<Event> =
            items.iter().zip(0..).map(|(item, index)| Event { time: time(item), index }).collect();
        events.sort_unstable_by_key(|event| event.time);
        Events(events.into())
    }

    fn first_remaining(&mut self, is_placed: &[bool]) -> Option<Event> {
        while is_placed[self.0.front()?.index as usize] {
            self.0.pop_front();
        }
        self.0.front().copied()
    }

    fn next_until(&mut self, time: u64) -> Option<u32> {
        self.0.pop_front_if(|event| event.time <= time).map(|event| event.index)
    }
}

/// The remaining items whose enqueue was called in time, and whose turn it is in their drain.
struct Candidates<'a> {
    items: &'a [Item],
    /// For each item, how many of those two conditions it still waits for.
    waits: Vec<u8>,
    /// For each item, the next one of its drain.
    successors: Vec<Option<u32>>,
    gaps: Vec<u32>,
    /// The other candidates, by the calls of their dequeues.
    others: BinaryHeap<Reverse<Event>>,
}

impl<'a> Candidates<'a> {
    fn of(items: &'a [Item]) -> Self {
        let mut waits = vec![1; items.len()];
        let mut successors = vec![None; items.len()];
        let item = |index: u32| &items[index as usize];
        let mut drained: Vec<u32> =
            (0..).take(items.len()).filter(|&index| item(index).drain.is_some()).collect();
        drained.sort_unstable_by_key(|&index| (item(index).drain, item(index).dequeued_by));
        for pair in drained.windows(2) {
            if item(pair[0]).drain == item(pair[1]).drain {
                successors[pair[0] as usize] = Some(pair[1]);
                waits[pair[1] as usize] += 1;
            }
        }
        Candidates { items, waits, successors, gaps: Vec::new(), others: BinaryHeap::new() }
    }

    /// Notes that an item meets one more condition.
    fn release(&mut self, index: u32) {
        self.waits[index as usize] -= 1;
        if self.waits[index as usize] > 0 {
            return;
        }
        let item = &self.items[index as usize];
        if item.is_gap {
            self.gaps.push(index);
        } else {
            self.others.push(Reverse(Event { time: item.dequeue.called, index }));
        }
    }

    /// Removes the candidate that comes next. Its dequeue must have been called by `deadline`.
    fn take(&mut self, may_be_empty: bool, deadline: u64) -> Option<u32> {
        let index = if may_be_empty && let Some(gap) = self.gaps.pop() {
            gap
        } else if self.others.peek()?.0.time <= deadline {
            self.others.pop()?.0.index
        } else {
            return None;
        };
        if let Some(successor) = self.successors[index as usize] {
            self.release(successor);
        }
        Some(index)
    }
}
