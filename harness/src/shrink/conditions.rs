//! Reduces the conditions that a run has drawn, so that those which remain point at the cause.

use std::time::Duration;

use super::Rate;
use crate::plan::Options;

/// The replays of each candidate.
const REPLAYS: u32 = 4;

/// Returns options that each have one unusual condition less.
pub(crate) fn simpler(options: &Options) -> Vec<Options> {
    let mut candidates = Vec::new();
    for mix in options.mix.unwrap_or_default().simpler() {
        let mut candidate = options.clone();
        candidate.mix = Some(mix);
        candidates.push(candidate);
    }
    for (position, action) in options.action.iter().enumerate() {
        if !action.interval.is_zero() {
            let mut candidate = options.clone();
            candidate.action[position].interval = Duration::ZERO;
            candidates.push(candidate);
        }
    }
    candidates
}

/// Returns the simplest options that fail at least half as often as `before`, with their rate, unless there are none.
/// `fails` runs one replay, and returns `None` once the budget is used up.
pub(crate) fn reduce(
    options: &Options,
    before: Rate,
    mut fails: impl FnMut(&Options) -> Option<bool>,
) -> Option<(Options, Rate)> {
    let mut best = None;
    let mut candidates = simpler(options);
    // A condition that was needed once is not tried again. The candidates keep their order, so those come first.
    let mut needed = 0;
    while let Some(candidate) = candidates.get(needed).cloned() {
        let mut rate = Rate::default();
        for _ in 0..REPLAYS {
            let Some(failed) = fails(&candidate) else { return best };
            rate.note(failed);
        }
        if rate.failed > 0 && 2 * rate.failed * before.plays >= before.failed * rate.plays {
            candidates = simpler(&candidate);
            best = Some((candidate, rate));
        } else {
            needed += 1;
        }
    }
    best
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Script;

    #[test]
    fn only_the_conditions_that_the_failure_needs_remain() {
        let text = "set action a=1s\nset action b=1s\nset mix keys=cas,large=50%,size=8kb,bursts=1s\n";
        let (_, options) = Script::with_options(text).unwrap();
        let fails = |options: &Options| {
            Some(["size=8kb", "b=1000ms"].iter().all(|part| options.to_string().contains(part)))
        };
        let (reduced, _) = reduce(&options, Rate { failed: 8, plays: 8 }, fails).unwrap();
        assert_eq!(
            reduced.to_string(),
            "set action a=0ms\nset action b=1000ms\nset mix large=50%,size=8kb\n"
        );
        assert_eq!(reduce(&options, Rate { failed: 8, plays: 8 }, |_| None), None);
    }
}
