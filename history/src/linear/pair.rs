//! Races two independent searches on a hard history: depth-first and beam search for a linearization, and
//! breadth-first search for a refutation.
//!
//! They run in rounds of equal steps and are polled in a fixed order, so the result does not depend on
//! scheduling.

use super::search::{Search, Strategy, Turn};
use super::{Decision, Model};

/// The steps of a single search before a second one starts: about 0.1 s.
pub(super) const SOLO_STEPS: u64 = 2_000_000;

/// The steps of each search per round.
const ROUND_STEPS: u64 = 1_000_000;

/// The number of configurations in the first turn of a strategy.
const TURN: u64 = 65_536;

/// Continues a long search in parallel with a second one. Returns the decision and the total steps.
pub(super) fn decide_as_pair<M: Model>(mut one: Search<'_, M>) -> (Decision, u64) {
    let mut states = one.states.clone();
    let mut other = Search::new(one.plan, &mut states, &one.limits, Turn::of(&[Strategy::Wide], TURN));
    one.turn = Turn::of(&[Strategy::Dive, Strategy::Sweep], TURN);
    // The two searches share the remaining budget.
    other.limits.memory_bytes = one.limits.memory_bytes.saturating_sub(one.bytes()) / 2;
    one.limits.memory_bytes -= other.limits.memory_bytes;
    other.limits.steps = one.limits.steps.saturating_sub(one.steps) / 2;
    one.limits.steps -= other.limits.steps;
    let (mut first, mut second) = (None, None);
    loop {
        let [one_until, other_until] = [one.steps, other.steps].map(|steps| steps + ROUND_STEPS);
        rayon::join(
            || first = first.take().or_else(|| one.resume(one_until)),
            || second = second.take().or_else(|| other.resume(other_until)),
        );
        let steps = one.steps + other.steps;
        match (first.take(), second.take()) {
            (Some(decided @ (Decision::Order(_) | Decision::NoOrder(_))), _)
            | (_, Some(decided @ (Decision::Order(_) | Decision::NoOrder(_)))) => return (decided, steps),
            // Give up only when both have: until then, the other one may still decide.
            (Some(gave_up), Some(_)) => return (gave_up, steps),
            undecided => (first, second) = undecided,
        }
    }
}
