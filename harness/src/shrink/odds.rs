//! Failure rates: confidence intervals and a sequential test.

use std::fmt;

/// Plays of one schedule.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Rate {
    /// Those that failed in the way that is meant.
    pub failed: u32,
    /// All of them.
    pub plays: u32,
}

impl Rate {
    /// One more.
    pub fn note(&mut self, failed: bool) {
        self.failed += u32::from(failed);
        self.plays += 1;
    }

    /// Between which shares the true one lies with a confidence of 95 % (Wilson, 1927): also of few plays, and of none or all
    /// that failed, it is of use.
    #[must_use]
    pub fn interval(self) -> (f64, f64) {
        if self.plays == 0 {
            return (0.0, 1.0);
        }
        // The quantile of the normal distribution that leaves 2.5 % on either side.
        let (z, plays) = (1.959_964_f64, f64::from(self.plays));
        let share = f64::from(self.failed) / plays;
        let middle = share + z * z / (2.0 * plays);
        let half = z * (share * (1.0 - share) / plays + z * z / (4.0 * plays * plays)).sqrt();
        let whole = 1.0 + z * z / plays;
        (((middle - half) / whole).max(0.0), ((middle + half) / whole).min(1.0))
    }
}

/// `9 of 10 (90 %, by 95 % confidence 60 % to 98 %)`.
impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (low, high) = self.interval();
        let percent = |share: f64| format!("{:.0} %", share * 100.0);
        let share = f64::from(self.failed) / f64::from(self.plays.max(1));
        let Rate { failed, plays } = self;
        let (low, high) = (percent(low), percent(high));
        write!(f, "{failed} of {plays} ({}, by 95 % confidence {low} to {high})", percent(share))
    }
}

/// Tells by as few plays as it can whether a schedule fails often or hardly ever (Wald's sequential test, 1945).
#[derive(Debug, Clone, Copy)]
pub struct Odds {
    /// So often it fails if the failure is still in it.
    often: f64,
    /// So often it fails if it is not.
    rarely: f64,
}

/// Once in so many times a schedule counts as failing that does hardly ever: that would mislead all that follows.
const ONE_IN_WRONGLY_KEPT: f64 = 100.0;
/// Once in so many times one counts as not failing that does: then it only stays longer than it had to.
const ONE_IN_WRONGLY_DROPPED: f64 = 20.0;
/// Then what is more likely counts.
const PLAYS_MAX: u32 = 40;

impl Odds {
    /// For schedules made of one that failed so often.
    #[must_use]
    pub fn of(rate: Rate) -> Odds {
        let share = f64::from(rate.failed + 1) / f64::from(rate.plays + 2);
        // A shorter schedule may fail less often, which is no reason to keep the longer one.
        let often = (share * 0.7).clamp(0.1, 0.7);
        Odds { often, rarely: often / 5.0 }
    }

    /// Whether it fails often; `None`: that is not clear yet.
    #[must_use]
    pub fn decide(self, rate: Rate) -> Option<bool> {
        let (failed, passed) = (f64::from(rate.failed), f64::from(rate.plays - rate.failed));
        let by_failures = failed * (self.often / self.rarely).ln();
        let likelihood = by_failures + passed * ((1.0 - self.often) / (1.0 - self.rarely)).ln();
        if likelihood >= ONE_IN_WRONGLY_KEPT.ln() {
            Some(true)
        } else if likelihood <= -ONE_IN_WRONGLY_DROPPED.ln() {
            Some(false)
        } else {
            (rate.plays >= PLAYS_MAX).then_some(likelihood > 0.0)
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt;

    use super::*;
    use crate::rng::{Stream, generator};

    #[test]
    fn intervals_are_those_of_the_books() {
        let check = |failed, plays, low: f64, high: f64| {
            let (found_low, found_high) = Rate { failed, plays }.interval();
            assert!((found_low - low).abs() < 5e-4, "{failed} of {plays}: {found_low}");
            assert!((found_high - high).abs() < 5e-4, "{failed} of {plays}: {found_high}");
        };
        check(0, 0, 0.0, 1.0);
        check(0, 10, 0.0, 0.2775);
        check(10, 10, 0.7225, 1.0);
        check(9, 10, 0.5958, 0.9821);
        check(5, 20, 0.1119, 0.4687);
        let told = Rate { failed: 9, plays: 10 }.to_string();
        assert_eq!(told, "9 of 10 (90 %, by 95 % confidence 60 % to 98 %)");
    }

    /// Of a thousand schedules that hardly ever fail, and of a thousand that do, how many are taken for the other.
    #[test]
    fn the_test_errs_as_rarely_as_it_says_and_is_short() {
        let odds = Odds::of(Rate { failed: 10, plays: 10 });
        let mut rng = generator(1, Stream::Script);
        let mut tell = |share: f64| {
            let mut rate = Rate::default();
            loop {
                rate.note(rng.random_bool(share));
                if let Some(often) = odds.decide(rate) {
                    return (often, rate.plays);
                }
            }
        };
        let rare: Vec<(bool, u32)> = (0..1_000).map(|_| tell(0.02)).collect();
        assert!(rare.iter().filter(|(often, _)| *often).count() <= 10);
        let often: Vec<(bool, u32)> = (0..1_000).map(|_| tell(0.9)).collect();
        assert!(often.iter().filter(|(often, _)| !often).count() <= 50);
        let mean = rare.iter().chain(&often).map(|(_, plays)| plays).sum::<u32>() / 2_000;
        assert!(mean <= 4, "{mean} plays on average");
    }
}
