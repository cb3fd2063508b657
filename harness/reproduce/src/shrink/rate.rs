//! Failure rates: confidence intervals, and the chance that replays pass by luck.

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

#[cfg(test)]
mod tests {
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
}
