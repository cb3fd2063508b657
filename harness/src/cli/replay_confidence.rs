//! `ordeal replay --confidence`: decides whether a failure is gone, with the exit codes of `git bisect run`.

use ordeal_output::progress::say;
use serde::Serialize;

use ordeal_reproduce::shrink::{Rate, percent};

/// Git skips such a commit.
pub(super) const UNTESTABLE: u8 = 125;
/// Git gives up, since no other commit would fare better.
pub(super) const ABORT: u8 = 128;
/// After this many replays that say nothing, they must not be the majority.
const USELESS_MAX: u32 = 3;
const REPLAYS_MAX: u32 = 1_000;

pub(super) struct Trial {
    /// The failure rate before.
    earlier: Rate,
    luck_max: f64,
    passed: u32,
    useless: u32,
    has_failed: bool,
}

/// The result, as JSON.
#[derive(Debug, Serialize)]
pub(super) struct Conclusion {
    /// `present`, `gone` or `unknown`.
    verdict: &'static str,
    chance_of_luck: Option<f64>,
}

impl Trial {
    pub(super) fn new(earlier: Rate, confidence_percent: f64) -> Trial {
        if earlier.runs == 0 {
            say(
                "hint: the run's failure rate is unknown, so this takes many replays; to measure it, leave out --confidence on a build that fails",
            );
        }
        Trial {
            earlier,
            luck_max: 1.0 - confidence_percent / 100.0,
            passed: 0,
            useless: 0,
            has_failed: false,
        }
    }

    /// The number of replays that must pass.
    pub(super) fn needed(&self) -> u32 {
        self.earlier.passes_for(self.luck_max, REPLAYS_MAX)
    }

    /// Counts a replay. One that could have missed the failure says nothing.
    pub(super) fn note(&mut self, has_recurred: Option<bool>) {
        match has_recurred {
            Some(true) => self.has_failed = true,
            Some(false) => self.passed += 1,
            None => self.useless += 1,
        }
    }

    pub(super) fn is_over(&self) -> bool {
        self.has_failed
            || self.passed >= self.needed()
            || (self.useless >= USELESS_MAX && self.useless > self.passed)
    }

    fn luck(&self) -> f64 {
        self.earlier.chance_of_passes(self.passed)
    }

    /// Returns the exit code, the JSON and a sentence.
    pub(super) fn conclude(&self) -> (u8, Conclusion, String) {
        let chance_of_luck = (!self.has_failed).then(|| self.luck());
        let evidence =
            format!("{} replays passed, and the chance of luck is {}", self.passed, percent(self.luck()));
        let (exit, verdict, reason) = match chance_of_luck {
            None => (1, "present", "a replay has reproduced it".to_owned()),
            Some(luck) if luck <= self.luck_max => (0, "gone", evidence),
            Some(_) => (UNTESTABLE, "unknown", format!("{evidence}; {} others tested nothing", self.useless)),
        };
        (exit, Conclusion { verdict, chance_of_luck }, format!("{verdict}: {reason}"))
    }
}

pub(super) fn parse_percent(text: &str) -> Result<f64, &'static str> {
    let percent = text.trim_end_matches('%').parse().ok();
    percent.filter(|percent| (50.0..=99.99).contains(percent)).ok_or("expected a percentage from 50 to 99.99")
}
