//! Small concurrent histories, and a search through all their orders, for the oracles of watches and queues.

use std::hash::Hash;

use rand::RngExt;
use rand_pcg::Pcg64;
use rustc_hash::FxHashSet;

/// The distance between the times at which consecutive operations take effect.
const STEP: u32 = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Ok,
    Failed,
    Unknown,
}

/// A call with its reply, by a process of its own.
#[derive(Debug, Clone)]
pub struct Operation<C> {
    pub call: C,
    pub outcome: Outcome,
    pub start: u32,
    pub end: u32,
}

impl<C> Operation<C> {
    /// Returns an operation that is running while the `turn`th takes effect. Most overlap few others.
    pub fn around(turn: u32, call: C, outcome: Outcome, rng: &mut Pcg64) -> Operation<C> {
        let mut margin = || {
            let max = if rng.random_bool(0.3) { 4 * STEP } else { STEP / 2 };
            rng.random_range(1..max)
        };
        let time = (turn + 4) * STEP;
        let start = time - margin();
        // A call may take effect after it has timed out.
        let end = if outcome == Outcome::Unknown { start } else { time } + margin();
        Operation { call, outcome, start, end }
    }

    pub fn is_ok(&self) -> bool {
        self.outcome == Outcome::Ok
    }

    /// Whether it succeeded before this time.
    pub fn precedes(&self, time: u32) -> bool {
        self.is_ok() && self.end < time
    }
}

/// Returns the number of histories that an oracle tries.
pub fn history_count() -> u64 {
    std::env::var("ORDEAL_HISTORIES").map_or(3000, |count| count.parse().unwrap())
}

/// Moves an operation in time, changes its outcome, or removes it.
pub fn damage<C>(history: &mut Vec<Operation<C>>, rng: &mut Pcg64) {
    let at = rng.random_range(0..history.len());
    let count = u32::try_from(history.len()).unwrap();
    let Operation { call, outcome, start, end } = history.remove(at);
    match rng.random_range(0..6) {
        0 => {}
        1 => history.push(Operation { call, outcome: Outcome::Failed, start, end }),
        2 => history.push(Operation { call, outcome: Outcome::Unknown, start, end }),
        _ => history.push(Operation::around(rng.random_range(0..=count), call, outcome, rng)),
    }
}

/// Breaks the ties between times, because the lines of a file have an order.
pub fn separate_times<C>(history: &mut [Operation<C>]) {
    let count = u32::try_from(history.len()).unwrap();
    for (at, operation) in (0..).zip(history) {
        operation.start = operation.start * count + at;
        operation.end = operation.end * count + at;
    }
}

/// Returns the script for [`crate::rules::cases::lines`]. `describe` gives the words of a call and of its reply.
pub fn script<C>(history: &[Operation<C>], describe: impl Fn(&C) -> [String; 2]) -> String {
    let mut steps = Vec::new();
    for (process, operation) in history.iter().enumerate() {
        let [call, reply] = describe(&operation.call);
        let completion = match operation.outcome {
            Outcome::Ok => format!("-> {}", reply.replace(' ', "")),
            Outcome::Failed => "fail".to_owned(),
            Outcome::Unknown => "info".to_owned(),
        };
        steps.push((operation.start, format!("p{process} {call} ...")));
        steps.push((operation.end, format!("p{process} {completion}")));
    }
    steps.sort();
    Vec::from_iter(steps.into_iter().map(|(_, step)| step)).join("; ")
}

/// Whether some order that respects real time leads from `initial` to a state that `is_accepted`. An order has every
/// successful operation, any with an unknown outcome, and no failed one. `successors` returns the states that the
/// operation with a given index can leave.
pub fn has_order<C, S: Clone + Eq + Hash>(
    history: &[Operation<C>],
    initial: S,
    successors: impl Fn(&S, usize) -> Vec<S>,
    is_accepted: impl Fn(&S) -> bool,
) -> bool {
    let mut visited = FxHashSet::default();
    let mut stack = vec![(0_u32, initial)];
    while let Some((placed, state)) = stack.pop() {
        let rest = || history.iter().enumerate().filter(|(at, _)| placed >> at & 1 == 0);
        let first_end = rest().filter(|(_, other)| other.is_ok()).map(|(_, other)| other.end).min();
        if first_end.is_none() && is_accepted(&state) {
            return true;
        }
        for (at, operation) in rest() {
            if operation.outcome == Outcome::Failed || first_end.is_some_and(|end| end < operation.start) {
                continue;
            }
            for next in successors(&state, at) {
                let node = (placed | 1 << at, next);
                if visited.insert(node.clone()) {
                    stack.push(node);
                }
            }
        }
    }
    false
}
