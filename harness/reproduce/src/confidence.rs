//! Decides from replays whether a failure is gone, and how sure that is.

use serde::Serialize;

use crate::shrink::{Rate, percent};

/// After this many replays that say nothing, they must not be the majority.
const USELESS_MAX: u32 = 3;
const REPLAYS_MAX: u32 = 1_000;

/// The replays of a failure on a build that may have fixed it.
#[derive(Debug, Clone)]
pub struct FixTest {
    /// The failure rate before.
    earlier: Rate,
    luck_max: f64,
    passed: u32,
    useless: u32,
    has_failed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Presence {
    Present,
    Gone,
    Unknown,
}

#[derive(Debug, Clone, Serialize)]
pub struct Conclusion {
    pub verdict: Presence,
    pub chance_of_luck: Option<f64>,
    #[serde(skip)]
    pub reason: String,
}

impl FixTest {
    pub fn new(earlier: Rate, confidence_percent: f64) -> FixTest {
        FixTest {
            earlier,
            luck_max: 1.0 - confidence_percent / 100.0,
            passed: 0,
            useless: 0,
            has_failed: false,
        }
    }

    /// The number of replays that must pass.
    pub fn needed(&self) -> u32 {
        self.earlier.passes_for(self.luck_max, REPLAYS_MAX)
    }

    /// The number of those that are still missing.
    pub fn missing(&self) -> u32 {
        self.needed().saturating_sub(self.passed)
    }

    /// Counts a replay. One that could have missed the failure says nothing.
    pub fn note(&mut self, has_recurred: Option<bool>) {
        match has_recurred {
            Some(true) => self.has_failed = true,
            Some(false) => self.passed += 1,
            None => self.useless += 1,
        }
    }

    pub fn is_over(&self) -> bool {
        self.has_failed || self.missing() == 0 || (self.useless >= USELESS_MAX && self.useless > self.passed)
    }

    pub fn conclude(&self) -> Conclusion {
        if self.has_failed {
            let reason = "a replay has reproduced it".to_owned();
            return Conclusion { verdict: Presence::Present, chance_of_luck: None, reason };
        }
        let luck = self.earlier.chance_of_passes(self.passed);
        let mut reason =
            format!("{} replays passed, and the chance of luck is {}", self.passed, percent(luck));
        let mut verdict = Presence::Gone;
        if luck > self.luck_max {
            verdict = Presence::Unknown;
            reason += &format!("; {} others tested nothing", self.useless);
        }
        Conclusion { verdict, chance_of_luck: Some(luck), reason }
    }
}

impl std::fmt::Display for Presence {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(match self {
            Presence::Present => "present",
            Presence::Gone => "gone",
            Presence::Unknown => "unknown",
        })
    }
}

pub fn parse_percent(text: &str) -> Result<f64, &'static str> {
    let percent = text.trim_end_matches('%').parse().ok();
    percent.filter(|percent| (50.0..=99.99).contains(percent)).ok_or("expected a percentage from 50 to 99.99")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_gone_only_after_enough_replays_that_could_have_shown_it() {
        let verdict = |replays: &[Option<bool>]| {
            let mut test = FixTest::new(Rate { failed: 4, runs: 4 }, 95.0);
            for &has_recurred in replays {
                assert!(!test.is_over());
                test.note(has_recurred);
            }
            assert!(test.is_over());
            test.conclude().verdict
        };
        assert_eq!(verdict(&[Some(false), None, Some(false)]), Presence::Gone);
        assert_eq!(verdict(&[Some(false), Some(true)]), Presence::Present);
        assert_eq!(verdict(&[None, Some(false), None, None]), Presence::Unknown);
    }
}
