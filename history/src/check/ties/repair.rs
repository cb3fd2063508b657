//! Turns a linearization that was found from the times alone into one that keeps each client's order.
//!
//! It is often enough to move the offending operations. Otherwise a depth-first search (Wing and Gong, 1993) follows the
//! given order as closely as it can, so that it backtracks only near the places where that order is wrong.
//!
//! The search also works without a hint. A coarse clock makes many more operations overlap than there are clients, so it
//! can succeed where a search by times alone cannot.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::Instant;

use rustc_hash::FxHashSet;

use super::Edge;
use super::blocks::{self, Successors};
use crate::check::fast::zones::Zone;
use crate::linear::{Limits, Model, Trace, replay};

/// The most steps that the search takes without getting further. It has none of the general search's reductions, so a
/// harder trace is better left to that.
const STALLED_STEPS_MAX: u64 = 1 << 19;

/// The most operations that the search can take back, which bounds the states that it holds.
const DEPTH_MAX: usize = 1 << 10;

/// The result of [`repair`]. Operations are positions in the trace.
pub(in crate::check) enum Repair {
    Order(Vec<usize>),
    /// No linearization keeps the order of the clients. The longest attempt could not place this operation.
    Impossible {
        stuck_at: usize,
    },
    GaveUp,
}

/// Looks for a linearization that respects `edges`, close to `hint`. Adds its steps to `steps`.
pub(in crate::check) fn repair<M: Model>(
    initial: &M,
    trace: &Trace<M>,
    edges: &[Edge],
    hint: &[usize],
    limits: &Limits<'_>,
    steps: &mut u64,
) -> Repair {
    let zones = Vec::from_iter(trace.iter().map(|entry| Zone {
        first_return: entry.returned.as_ref().map_or(u64::MAX, |(time, _)| entry.called.max(*time)),
        last_call: entry.called,
    }));
    if !hint.is_empty()
        && let Ok(order) = blocks::sort(hint, &zones, edges, |_| true)
        && replay(initial, trace, &order).is_ok()
    {
        return Repair::Order(order);
    }

    let mut search = Search::new(trace, zones, edges, hint);
    let limits = Limits { steps: limits.steps.saturating_sub(*steps), ..*limits };
    let repaired = search.run(initial, &limits);
    *steps += search.steps;
    repaired
}

/// The operations that have been placed, and the state that they lead to.
#[derive(PartialEq, Eq, Hash)]
struct Config<M> {
    state: M,
    /// The number of operations that real time has admitted, in the order of their calls.
    admitted: usize,
    /// Those of them that are not placed, in the order of the hint.
    pending: Vec<usize>,
}

struct Frame<M> {
    config: Config<M>,
    /// The number of pending operations that have been tried as the next one.
    tried: usize,
}

struct Search<'a, M: Model> {
    trace: &'a Trace<M>,
    zones: Vec<Zone>,
    successors: Successors,
    /// The position of each operation in the hint. The others follow, the most urgent first.
    ranks: Vec<usize>,
    by_call: Vec<usize>,
    /// For each operation, the number of its client's predecessors that are not placed.
    waits_for: Vec<usize>,
    order: Vec<usize>,
    /// The operations with a reply that are not placed.
    missing: usize,
    steps: u64,
}

impl<M: Model> Config<M> {
    fn bytes(&self) -> usize {
        2 * size_of::<Self>() + self.state.heap_bytes() + size_of_val(self.pending.as_slice())
    }
}

impl<'a, M: Model> Search<'a, M> {
    fn new(trace: &'a Trace<M>, zones: Vec<Zone>, edges: &[Edge], hint: &[usize]) -> Self {
        let mut by_return = Vec::from_iter(0..trace.len());
        by_return.sort_by_key(|&at| zones[at].first_return);
        let mut ranks = vec![usize::MAX; trace.len()];
        for (rank, &at) in hint.iter().chain(&by_return).enumerate() {
            ranks[at] = ranks[at].min(rank);
        }
        let mut by_call = Vec::from_iter(0..trace.len());
        by_call.retain(|&at| trace[at].returned.is_some() || !M::is_pure(&trace[at].op, None));
        by_call.sort_by_key(|&at| trace[at].called);
        let mut waits_for = vec![0; trace.len()];
        for edge in edges {
            waits_for[edge.after] += 1;
        }
        Search {
            trace,
            zones,
            successors: Successors::new(edges, trace.len()),
            ranks,
            by_call,
            waits_for,
            order: Vec::new(),
            missing: trace.iter().filter(|entry| entry.returned.is_some()).count(),
            steps: 0,
        }
    }

    fn run(&mut self, initial: &M, limits: &Limits<'_>) -> Repair {
        let config = self.admit(Config { state: initial.clone(), admitted: 0, pending: Vec::new() });
        let mut bytes = config.bytes();
        let mut frames = VecDeque::from([Frame { config, tried: 0 }]);
        let mut dead_ends: FxHashSet<Config<M>> = FxHashSet::default();
        let mut deepest = 0;
        let mut stuck_at = 0;
        let mut stalled_since = 0;
        while self.missing > 0 {
            if self.order.len() > deepest {
                deepest = self.order.len();
                stalled_since = self.steps;
            }
            let steps_max = limits.steps.min(stalled_since + STALLED_STEPS_MAX);
            let is_over = self.steps >= steps_max || bytes > limits.memory_bytes;
            if is_over || Instant::now() >= limits.deadline || limits.stop.load(Ordering::Relaxed) {
                return Repair::GaveUp;
            }
            let Some(frame) = frames.back_mut() else { return Repair::GaveUp };

            // Place another operation, unless that is known to lead nowhere.
            if let Some((at, state)) = self.next_step(frame) {
                let mut pending = frame.config.pending.clone();
                pending.retain(|&other| other != at);
                let config = self.admit(Config { state, admitted: frame.config.admitted, pending });
                if !dead_ends.contains(&config) {
                    self.place(at);
                    bytes += config.bytes();
                    frames.push_back(Frame { config, tried: 0 });
                }
                if frames.len() > DEPTH_MAX {
                    bytes -= frames.pop_front().map_or(0, |frame| frame.config.bytes());
                }
                continue;
            }

            // Take the last one back.
            let Frame { config, .. } = frames.pop_back().expect("the frame was just used");
            if self.order.len() == deepest {
                let most_urgent = config.pending.iter().min_by_key(|&&at| self.zones[at].first_return);
                stuck_at = *most_urgent.expect("an operation is missing");
            }
            if self.order.is_empty() {
                return Repair::Impossible { stuck_at };
            }
            self.take_back();
            dead_ends.insert(config);
        }
        Repair::Order(std::mem::take(&mut self.order))
    }

    /// Adds the operations that no unplaced one precedes in real time.
    fn admit(&self, mut config: Config<M>) -> Config<M> {
        let mut horizon =
            config.pending.iter().map(|&at| self.zones[at].first_return).min().unwrap_or(u64::MAX);
        while let Some(&at) = self.by_call.get(config.admitted)
            && self.trace[at].called <= horizon
        {
            horizon = horizon.min(self.zones[at].first_return);
            config.pending.push(at);
            config.admitted += 1;
        }
        config.pending.sort_by_key(|&at| self.ranks[at]);
        config
    }

    /// Returns the next operation to try from a frame, and the state after it.
    fn next_step(&mut self, frame: &mut Frame<M>) -> Option<(usize, M)> {
        let Config { state, pending, .. } = &frame.config;
        // A pure operation that can take effect now never has to wait, so it is the only choice.
        if frame.tried == 0 {
            for &at in pending {
                if self.is_pure(at)
                    && let Some(next) = self.step(state, at)
                {
                    frame.tried = pending.len();
                    return Some((at, next));
                }
            }
        }
        while let Some(&at) = pending.get(frame.tried) {
            frame.tried += 1;
            if !self.is_pure(at)
                && let Some(next) = self.step(state, at)
            {
                return Some((at, next));
            }
        }
        None
    }

    fn is_pure(&self, at: usize) -> bool {
        M::is_pure(&self.trace[at].op, self.result(at))
    }

    fn result(&self, at: usize) -> Option<&'a M::Ret> {
        self.trace[at].returned.as_ref().map(|(_, result)| result)
    }

    fn step(&mut self, state: &M, at: usize) -> Option<M> {
        self.steps += 1;
        if self.waits_for[at] > 0 {
            return None;
        }
        state.step(&self.trace[at].op, self.result(at))
    }

    fn place(&mut self, at: usize) {
        self.order.push(at);
        self.missing -= usize::from(self.trace[at].returned.is_some());
        for &next in self.successors.of(at) {
            self.waits_for[next] -= 1;
        }
    }

    fn take_back(&mut self) {
        let at = self.order.pop().expect("an operation is placed");
        self.missing += usize::from(self.trace[at].returned.is_some());
        for &next in self.successors.of(at) {
            self.waits_for[next] += 1;
        }
    }
}
