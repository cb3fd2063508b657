//! The event queue, ordered by time and then by insertion.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use crate::world::Event;

/// The bits of a sort key that hold the slot index. A simulation has far fewer than a million pending events.
const SLOT_BITS: u32 = 20;

/// Nearly all events are due within one tick of the slowest clock, and a few dozen of those are pending at a
/// time. The others, mostly timeouts, number in the hundreds.
const NEAR_US: u64 = 12_000;

/// Events are large, so they stay in their slots and only sort keys move. A key packs time, sequence number
/// and slot index into one integer, which takes a single comparison.
#[derive(Debug, Default)]
pub struct Queue {
    /// Sorted in descending order.
    near: Vec<u128>,
    later: BinaryHeap<Reverse<u128>>,
    events: Vec<Option<Event>>,
    free: Vec<usize>,
    number: u64,
    now_us: u64,
}

impl Queue {
    pub fn push(&mut self, at_us: u64, event: Event) {
        self.number += 1;
        let slot = self.free.pop().unwrap_or_else(|| {
            self.events.push(None);
            self.events.len() - 1
        });
        self.events[slot] = Some(event);
        assert!(slot < 1 << SLOT_BITS, "{slot} events are pending");
        let sort_key = u128::from(self.number) << SLOT_BITS | slot as u128;
        let sort_key = u128::from(at_us) << 64 | sort_key;
        if at_us > self.now_us + NEAR_US {
            return self.later.push(Reverse(sort_key));
        }
        self.near.insert(self.near.partition_point(|&other| other > sort_key), sort_key);
    }

    /// Removes the next event and returns it with its time.
    pub fn pop(&mut self) -> Option<(u64, Event)> {
        let later = self.later.peek().map_or(u128::MAX, |first| first.0);
        let first = self.near.pop_if(|first| *first < later).or_else(|| Some(self.later.pop()?.0))?;
        let at_us = u64::try_from(first >> 64).expect("the upper 64 bits");
        let slot = usize::try_from(first & ((1 << SLOT_BITS) - 1)).expect("a slot index is small");
        self.free.push(slot);
        self.now_us = at_us;
        Some((at_us, self.events[slot].take().expect("a queued slot holds an event")))
    }
}
