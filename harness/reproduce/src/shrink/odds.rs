//! Failure rates: confidence intervals and a sequential test.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The failure rate of one schedule.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rate {
    /// The number of replays that reproduced the failure.
    pub failed: u32,
    /// The total number of replays.
    pub runs: u32,
}

impl Rate {
    /// Counts a replay.
    pub fn note(&mut self, failed: bool) {
        self.failed += u32::from(failed);
        self.runs += 1;
    }

    pub fn add(&mut self, other: Rate) {
        self.failed = self.failed.saturating_add(other.failed);
        self.runs = self.runs.saturating_add(other.runs);
    }

    /// Returns the 95 % confidence interval of the rate (Wilson, 1927). It remains useful for few replays,
    /// and if none or all of them failed.
    #[must_use]
    pub fn interval(self) -> (f64, f64) {
        if self.runs == 0 {
            return (0.0, 1.0);
        }
        // The quantile of the normal distribution that leaves 2.5 % on either side.
        let (z, runs) = (1.959_964_f64, f64::from(self.runs));
        let probability = f64::from(self.failed) / runs;
        let middle = probability + z * z / (2.0 * runs);
        let half = z * (probability * (1.0 - probability) / runs + z * z / (4.0 * runs * runs)).sqrt();
        let denominator = 1.0 + z * z / runs;
        (((middle - half) / denominator).max(0.0), ((middle + half) / denominator).min(1.0))
    }

    /// Returns the chance that so many further replays all pass. Before those that were counted, every rate is taken to be
    /// equally likely (Laplace's rule of succession), so few of them promise little.
    pub fn chance_of_passes(self, passes: u32) -> f64 {
        let (passed, runs) = (f64::from(self.runs.saturating_sub(self.failed)), f64::from(self.runs));
        (0..passes).map(f64::from).map(|more| (passed + more + 1.0) / (runs + more + 2.0)).product()
    }

    /// Returns the fewest passes whose chance is at most `chance`, but no more than `most`.
    pub fn passes_for(self, chance: f64, most: u32) -> u32 {
        (1..most).find(|&passes| self.chance_of_passes(passes) <= chance).unwrap_or(most)
    }
}

/// Formats a chance, rounded up.
pub fn percent(chance: f64) -> String {
    let scale = if chance < 0.1 { 10.0 } else { 1.0 };
    format!("{}%", (chance * 100.0 * scale - 1e-9).ceil().max(1.0) / scale)
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (low, high) = self.interval();
        let percent = |probability: f64| format!("{:.0} %", probability * 100.0);
        let probability = f64::from(self.failed) / f64::from(self.runs.max(1));
        let Rate { failed, runs } = self;
        let (low, high) = (percent(low), percent(high));
        write!(f, "{failed} of {runs} ({}, 95 % confidence interval {low} to {high})", percent(probability))
    }
}

/// Decides in as few replays as possible whether a schedule fails often or rarely (Wald's sequential
/// probability ratio test, 1945).
#[derive(Debug, Clone, Copy)]
pub struct Odds {
    /// The assumed failure rate if the schedule still triggers the bug.
    high_rate: f64,
    /// The assumed failure rate if it does not.
    low_rate: f64,
}

/// The inverse of the false positive rate. Accepting a schedule wrongly misleads the rest of the search.
const ONE_IN_WRONGLY_KEPT: f64 = 100.0;
/// The inverse of the false negative rate. Rejecting a schedule wrongly only leaves the result longer.
const ONE_IN_WRONGLY_DROPPED: f64 = 20.0;
/// After this many replays, the more likely hypothesis wins.
const REPLAYS_MAX: u32 = 40;

impl Odds {
    /// Creates the test for candidates derived from a schedule with this failure rate.
    #[must_use]
    pub fn of(rate: Rate) -> Odds {
        let probability = f64::from(rate.failed + 1) / f64::from(rate.runs + 2);
        // A shorter schedule may fail less often, which is no reason to keep the longer one.
        let high_rate = (probability * 0.7).clamp(0.1, 0.7);
        Odds { high_rate, low_rate: high_rate / 5.0 }
    }

    /// Returns whether the schedule fails often, or `None` if more replays are needed.
    #[must_use]
    pub fn decide(self, rate: Rate) -> Option<bool> {
        let (failed, passed) = (f64::from(rate.failed), f64::from(rate.runs - rate.failed));
        let by_failures = failed * (self.high_rate / self.low_rate).ln();
        let likelihood = by_failures + passed * ((1.0 - self.high_rate) / (1.0 - self.low_rate)).ln();
        if likelihood >= ONE_IN_WRONGLY_KEPT.ln() {
            Some(true)
        } else if likelihood <= -ONE_IN_WRONGLY_DROPPED.ln() {
            Some(false)
        } else {
            (rate.runs >= REPLAYS_MAX).then_some(likelihood > 0.0)
        }
    }
}

#[cfg(test)]
mod tests {
    use ordeal_base::rng::{Stream, generator};
    use rand::RngExt;

    use super::*;

    #[test]
    fn intervals_match_reference_values() {
        let check = |failed, runs, low: f64, high: f64| {
            let (found_low, found_high) = Rate { failed, runs }.interval();
            assert!((found_low - low).abs() < 5e-4, "{failed} of {runs}: {found_low}");
            assert!((found_high - high).abs() < 5e-4, "{failed} of {runs}: {found_high}");
        };
        check(0, 0, 0.0, 1.0);
        check(0, 10, 0.0, 0.2775);
        check(10, 10, 0.7225, 1.0);
        check(9, 10, 0.5958, 0.9821);
        check(5, 20, 0.1119, 0.4687);
        let text = Rate { failed: 9, runs: 10 }.to_string();
        assert_eq!(text, "9 of 10 (90 %, 95 % confidence interval 60 % to 98 %)");
    }

    #[test]
    fn a_rare_or_unmeasured_failure_needs_more_passes() {
        let needed = |failed, runs| Rate { failed, runs }.passes_for(0.051, 100);
        assert_eq!([needed(10, 10), needed(5, 10), needed(0, 0), needed(0, 10)], [2, 6, 19, 100]);
        assert_eq!([0.5, 0.0501, 0.05, 1e-9].map(percent), ["50%", "5.1%", "5%", "0.1%"]);
    }

    /// Counts the misclassifications of 1,000 schedules that rarely fail and 1,000 that often do.
    #[test]
    fn the_sequential_test_meets_its_error_rates_in_few_replays() {
        let odds = Odds::of(Rate { failed: 10, runs: 10 });
        let mut rng = generator(1, Stream::Script);
        let mut classify = |probability: f64| {
            let mut rate = Rate::default();
            loop {
                rate.note(rng.random_bool(probability));
                if let Some(is_high) = odds.decide(rate) {
                    return (is_high, rate.runs);
                }
            }
        };
        let rare: Vec<(bool, u32)> = (0..1_000).map(|_| classify(0.02)).collect();
        assert!(rare.iter().filter(|(is_high, _)| *is_high).count() <= 10);
        let frequent: Vec<(bool, u32)> = (0..1_000).map(|_| classify(0.9)).collect();
        assert!(frequent.iter().filter(|(is_high, _)| !is_high).count() <= 50);
        let mean = rare.iter().chain(&frequent).map(|(_, runs)| runs).sum::<u32>() / 2_000;
        assert!(mean <= 4, "{mean} replays on average");
    }
}
