//! The event queue, ordered by time and then by insertion.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use crate::world::Event;

/// Bits of a place in the queue's numbers: a million events under way are far more than a world has.
const PLACE_BITS: u32 = 20;

/// Nearly all events are due within a tick of the slowest clock, and those are a few dozen at a time. The others are hundreds,
/// mostly time-outs.
const SOON_US: u64 = 12_000;

/// The queue of a world. It moves places only: events are large, and stay where they were put. Time, number and place
/// are one number there, in this order, so that a comparison is one, too.
#[derive(Debug, Default)]
pub struct Queue {
    /// In order, the first at the end.
    soon: Vec<u128>,
    later: BinaryHeap<Reverse<u128>>,
    events: Vec<Option<Event>>,
    free: Vec<usize>,
    number: u64,
    now_us: u64,
}

impl Queue {
    /// Puts an event in.
    pub fn push(&mut self, at_us: u64, event: Event) {
        self.number += 1;
        let place = self.free.pop().unwrap_or_else(|| {
            self.events.push(None);
            self.events.len() - 1
        });
        self.events[place] = Some(event);
        assert!(place < 1 << PLACE_BITS, "{place} events are under way");
        let order = u128::from(self.number) << PLACE_BITS | place as u128;
        let order = u128::from(at_us) << 64 | order;
        if at_us > self.now_us + SOON_US {
            return self.later.push(Reverse(order));
        }
        self.soon.insert(self.soon.partition_point(|&other| other > order), order);
    }

    /// Takes the next event out, with its time.
    pub fn pop(&mut self) -> Option<(u64, Event)> {
        let later = self.later.peek().map_or(u128::MAX, |first| first.0);
        let first = self.soon.pop_if(|first| *first < later).or_else(|| Some(self.later.pop()?.0))?;
        let at_us = u64::try_from(first >> 64).expect("half of it");
        let place = usize::try_from(first & ((1 << PLACE_BITS) - 1)).expect("a few bits of it");
        self.free.push(place);
        self.now_us = at_us;
        Some((at_us, self.events[place].take().expect("a place in the queue holds an event")))
    }
}
