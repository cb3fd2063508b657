//! Delta debugging (Zeller and Hildebrandt, 2002) for failures that do not always reproduce.
//!
//! For timed faults, `steps` removes time, faults, clients and keys while the schedule still fails. An [`Oracle`] runs
//! each candidate until [`Odds`] can decide whether it fails often or rarely. Episodes take too long for that, so
//! `episodes` starts from those around the failure. Both treat each step of a walk as one of the `faults`.

pub mod conditions;
mod episodes;
mod failing_runs;
mod faults;
mod odds;
mod other_failures;
mod request;
mod steps;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use ordeal_plan::{Options, Schedule, fault_count, has_episodes, timed_families};

pub use self::episodes::suspected_schedules;
pub use self::failing_runs::FailingRuns;
pub use self::odds::percent;
pub use self::odds::{Odds, Rate};
pub use self::other_failures::OtherFailures;
pub use self::request::ShrinkRequest;

/// The replays that estimate the failure rate of the original schedule.
const FIRST_REPLAYS: u32 = 5;
/// The replays after which a failure counts as not reproducible.
const FIRST_REPLAYS_MAX: u32 = 20;
/// The most replays without each remaining fault.
const REPLAYS_WITHOUT: u32 = 20;

/// The result of one replay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Trial {
    /// Whether the replay reproduced the failure.
    pub failed: bool,
    /// When the failure appeared, in milliseconds since the clients started, if known.
    pub at_ms: Option<u64>,
}

/// Runs candidate schedules.
pub trait Oracle {
    /// Runs a schedule once. Returns `None` if the budget is used up.
    fn play(&mut self, schedule: &Schedule) -> Option<Trial>;

    /// Saves the best schedule so far, because the search may end at any time.
    fn keep(&mut self, best: &Schedule);

    /// Names the schedules that will probably be run next, so that they can start early.
    fn expect(&mut self, _upcoming: Vec<Schedule>) {}

    /// Returns when the original run went wrong, in milliseconds since its clients started. An oracle that knows
    /// this also repeats the faults of each schedule for as long as its time allows.
    fn window_ms(&self) -> Option<(u64, u64)> {
        None
    }
}

/// The result of shrinking.
#[derive(Debug, Clone, PartialEq)]
pub struct Shrunk {
    /// The reduced schedule.
    pub schedule: Schedule,
    /// Its failure rate.
    pub rate: Rate,
    /// The number of faults in the original schedule.
    pub faults_before: usize,
    /// The text of each remaining fault, and the failure rate without it.
    pub without: Vec<(String, Rate)>,
    /// The total number of replays.
    pub runs: u32,
    /// Whether the budget ran out before the search finished.
    pub cut_short: bool,
}

/// A search in progress.
struct Search<'a> {
    oracle: &'a mut dyn Oracle,
    odds: Odds,
    best: Schedule,
    /// The previous best schedules, newest last, for backtracking.
    previous_best: Vec<Schedule>,
    /// The failure rate of each schedule that was run, by its text.
    rates_by_script: BTreeMap<String, Rate>,
    /// The times at which each schedule failed, by its text.
    failures_ms: BTreeMap<String, Vec<u64>>,
    /// The latest time at which the best schedule was seen to fail.
    failed_ms: Option<u64>,
    replays: u32,
    is_exhausted: bool,
}

/// Shrinks a schedule. Returns `None` if the failure did not reproduce.
pub fn shrink(schedule: &Schedule, oracle: &mut dyn Oracle) -> Option<Shrunk> {
    let settings = schedule.options.settings_for(0, timed_families(&schedule.entries));
    let options = schedule.options.clone().over(Options::of(&settings));
    let mut search = Search {
        oracle,
        odds: Odds::of(Rate::default()),
        best: Schedule { options, entries: schedule.entries.clone() },
        previous_best: Vec::new(),
        rates_by_script: BTreeMap::new(),
        failures_ms: BTreeMap::new(),
        failed_ms: None,
        replays: 0,
        is_exhausted: false,
    };
    let without = match search.oracle.window_ms() {
        Some(window_ms) if has_episodes(&schedule.entries) => search.reduce_episodes(window_ms)?,
        window_ms => search.reduce_timed(window_ms)?,
    };
    let rate = search.rate(&search.best);
    Some(Shrunk {
        rate,
        faults_before: fault_count(&schedule.entries),
        without: faults::names(&search.best.entries).into_iter().zip(without).collect(),
        runs: search.replays,
        cut_short: search.is_exhausted,
        schedule: search.best,
    })
}

impl Search<'_> {
    /// Reduces a schedule step by step, and returns the failure rate without each remaining fault.
    fn reduce_timed(&mut self, window_ms: Option<(u64, u64)>) -> Option<Vec<Rate>> {
        window_ms.into_iter().for_each(|window_ms| self.try_suspects(window_ms));
        self.measure_original()?;
        self.reduce();
        loop {
            let without = self.rates_without_each();
            // A fault may have become unnecessary since others were removed.
            let redundant = without.iter().position(|rate| self.odds.decide(*rate) == Some(true));
            let Some(position) = redundant else { return Some(without) };
            let shorter = self.without(&(position..position + 1));
            self.accept(shorter);
        }
    }

    /// Estimates the failure rate of the original schedule.
    fn measure_original(&mut self) -> Option<()> {
        let original = self.best.clone();
        let mut rate = self.rate(&original);
        while rate.runs < FIRST_REPLAYS || (rate.failed == 0 && rate.runs < FIRST_REPLAYS_MAX) {
            if self.replay(&original).is_none() {
                break;
            }
            rate = self.rate(&original);
        }
        self.odds = Odds::of(rate);
        (rate.failed > 0).then_some(())
    }

    /// Applies the reduction steps. Faults go before clients and keys, because they cost the most time.
    fn reduce(&mut self) {
        for step in [Search::truncate, Search::remove_faults, Search::reduce_load, Search::shorten] {
            let known_good = self.previous_best.len();
            step(self);
            self.confirm(known_good);
        }
    }

    /// Retests the best schedule. If it was accepted by luck, backtracks to an earlier one.
    fn confirm(&mut self, known_good: usize) {
        while self.previous_best.len() > known_good {
            let (mut rate, best) = (Rate::default(), self.best.clone());
            let holds = loop {
                let Some(trial) = self.replay(&best) else { return };
                rate.note(trial.failed);
                if let Some(fails_often) = self.odds.decide(rate) {
                    break fails_often;
                }
            };
            if holds {
                return;
            }
            self.best = self.previous_best.pop().expect("checked by the loop condition");
            self.oracle.keep(&self.best);
        }
    }

    /// Measures the failure rate without each remaining fault, spreading the replays evenly.
    fn rates_without_each(&mut self) -> Vec<Rate> {
        let positions = 0..fault_count(&self.best.entries);
        let candidates = Vec::from_iter(positions.map(|position| self.without(&(position..position + 1))));
        for round in 1..=REPLAYS_WITHOUT {
            for candidate in &candidates {
                let rate = self.rate(candidate);
                let is_redundant = self.odds.decide(rate) == Some(true);
                if is_redundant || (rate.runs < round && self.replay(candidate).is_none()) {
                    break;
                }
            }
        }
        candidates.iter().map(|candidate| self.rate(candidate)).collect()
    }

    /// Returns the best schedule without the faults at some positions.
    fn without(&self, removed: &Range<usize>) -> Schedule {
        let mut schedule = self.best.clone();
        schedule.entries = faults::without(&schedule.entries, removed);
        steps::close_gaps(&mut schedule);
        schedule
    }

    /// Accepts `candidate` as the best schedule if it also fails.
    fn try_candidate(&mut self, candidate: Schedule) -> bool {
        if candidate == self.best {
            return false;
        }
        loop {
            match self.odds.decide(self.rate(&candidate)) {
                Some(true) => {
                    self.accept(candidate);
                    return true;
                }
                Some(false) => return false,
                None => {}
            }
            if self.replay(&candidate).is_none() {
                return false;
            }
        }
    }

    fn accept(&mut self, better: Schedule) {
        self.previous_best.push(std::mem::replace(&mut self.best, better));
        self.oracle.keep(&self.best);
    }

    fn replay(&mut self, schedule: &Schedule) -> Option<Trial> {
        if self.is_exhausted {
            return None;
        }
        let Some(trial) = self.oracle.play(schedule) else {
            self.is_exhausted = true;
            return None;
        };
        self.replays += 1;
        self.rates_by_script.entry(schedule.to_string()).or_default().note(trial.failed);
        if trial.failed {
            self.failed_ms = self.failed_ms.max(trial.at_ms);
            self.failures_ms.entry(schedule.to_string()).or_default().extend(trial.at_ms);
        }
        Some(trial)
    }

    fn rate(&self, schedule: &Schedule) -> Rate {
        self.rates_by_script.get(&schedule.to_string()).copied().unwrap_or_default()
    }
}

impl fmt::Display for Shrunk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let remaining = fault_count(&self.schedule.entries);
        let all = self.faults_before;
        match remaining {
            0 => write!(f, "no fault is needed")?,
            1 => write!(f, "1 of {all} faults is needed")?,
            _ => write!(f, "{remaining} of {all} faults are needed")?,
        }
        if self.cut_short && remaining > 0 {
            write!(f, " at most: the budget ran out before all were tested")?;
        } else if self.cut_short {
            write!(f, "; the budget ran out before the run was fully reduced")?;
        }
        for (fault, rate) in self.without.iter().filter(|(_, rate)| rate.runs > 0) {
            write!(f, "\n  without `{fault}`, {} of {} replays fail", rate.failed, rate.runs)?;
        }
        let Rate { failed, runs } = self.rate;
        write!(
            f,
            "\nthe reduced schedule fails in {failed} of {runs} replays; {} replays in total",
            self.runs
        )
    }
}

#[cfg(test)]
mod tests;
