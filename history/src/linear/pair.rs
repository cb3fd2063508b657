//! Races two independent searches on a hard history: depth-first and beam search for a linearization, and
//! breadth-first search for a refutation.
//!
//! They run in rounds of equal steps and are polled in a fixed order, so the result does not depend on
//! scheduling.

use super::search::{Search, Turn, Way};
use super::{Decision, Model};

/// Steps of a search alone, a tenth of a second.
pub(super) const ALONE_STEPS: u64 = 2_000_000;

/// Steps of each of the two in a round.
const ROUND_STEPS: u64 = 1_000_000;

/// Configurations of a turn, at first.
const TURN: u64 = 65_536;

/// Goes on with a search that has taken long, and gives it another one beside. Also gives the steps of both.
pub(super) fn decide_as_pair<M: Model>(mut one: Search<'_, M>) -> (Decision, u64) {
    let mut states = one.states.clone();
    let mut other = Search::new(one.plan, &mut states, &one.limits, Turn::of(&[Way::Wide], TURN));
    one.turn = Turn::of(&[Way::Dive, Way::Sweep], TURN);
    // What is left of the limits is for both.
    other.limits.memory_bytes = one.limits.memory_bytes.saturating_sub(one.bytes()) / 2;
    one.limits.memory_bytes -= other.limits.memory_bytes;
    other.limits.steps = one.limits.steps.saturating_sub(one.steps) / 2;
    one.limits.steps -= other.limits.steps;
    let (mut first, mut second) = (None, None);
    loop {
        let [one_until, other_until] = [one.steps, other.steps].map(|steps| steps + ROUND_STEPS);
        rayon::join(
            || first = first.take().or_else(|| one.go_on(one_until)),
            || second = second.take().or_else(|| other.go_on(other_until)),
        );
        let steps = one.steps + other.steps;
        match (first.take(), second.take()) {
            (Some(decided @ (Decision::Order(_) | Decision::NoOrder(_))), _)
            | (_, Some(decided @ (Decision::Order(_) | Decision::NoOrder(_)))) => return (decided, steps),
            // One alone may still come to an end.
            (Some(given_up), Some(_)) => return (given_up, steps),
            undecided => (first, second) = undecided,
        }
    }
}
