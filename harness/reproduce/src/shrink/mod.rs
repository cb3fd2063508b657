//! Finds the few faults that a failure needs, although it may not recur every time.
//!
//! A replay that fails proves that its schedule is enough. One that passes proves little, and a long one costs much. So
//! the `search` begins at the small end, with the suspects, and takes the whole only if nothing smaller fails. `course` lists
//! the faults, `layout` and `walks` turn a selection of them into a schedule, and `simplifications` has the other changes.
//! None of these does any I/O: an [`Oracle`] runs the schedules.

mod course;
mod failing_runs;
mod layout;
mod other_failures;
mod rate;
mod request;
mod search;
mod simplifications;
mod walks;

use std::fmt;

use ordeal_plan::{Options, Schedule, fault_count, timed_families};

use self::course::Course;
pub use self::course::Timeline;
pub use self::failing_runs::FailingRuns;
pub use self::other_failures::OtherFailures;
pub use self::rate::{Rate, percent};
pub use self::request::ShrinkRequest;
use self::search::Search;
pub use self::simplifications::UsualParameters;

/// The result of one replay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trial {
    Failed,
    /// It looks like the failure, but was ended before that was proved, which takes long for a node that is stuck.
    SeemsFailed,
    Passed,
}

/// The reason for a replay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// It decides which schedule is best.
    Search,
    /// It measures the best schedule, so its result must be proved. The end of the budget is kept for these.
    Measure,
}

/// A replay that the search asks for.
pub struct Play<'a> {
    pub schedule: &'a Schedule,
    /// How it differs from the best schedule, besides its faults.
    pub changes: Vec<&'a str>,
    pub purpose: Purpose,
    /// The schedules that will probably be run next, so that they can start early.
    pub upcoming: Vec<Schedule>,
}

/// Runs candidate schedules.
pub trait Oracle {
    /// Runs a schedule once. Returns `None` if the budget has no time for it.
    fn play(&mut self, play: Play<'_>) -> Option<Trial>;

    /// Saves the best schedule so far, because the search may end at any time.
    fn keep(&mut self, best: &Schedule);
}

/// The result of shrinking.
#[derive(Debug, Clone, PartialEq)]
pub struct Shrunk {
    /// The reduced schedule.
    pub schedule: Schedule,
    /// Its failure rate, over the replays whose result was proved.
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

/// Shrinks a schedule. Returns `None` if the failure did not reproduce.
pub fn shrink(
    schedule: &Schedule,
    timeline: Timeline,
    usual: &UsualParameters,
    oracle: &mut dyn Oracle,
) -> Option<Shrunk> {
    let settings = schedule.options.settings_for(0, timed_families(&schedule.entries));
    let options = schedule.options.clone().over(Options::of(&settings)).for_their_system();
    let course = Course::new(Schedule { options, entries: schedule.entries.clone() }, timeline);
    let simplifications = simplifications::of(&course.schedule, usual);
    Search::new(&course, &simplifications, oracle).run()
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
        match self.rate {
            Rate { failed: 0, .. } => {
                write!(f, "\nthe reduced schedule seems to fail, but no replay had the time to prove that")?;
            }
            Rate { failed, runs } => write!(f, "\nthe reduced schedule fails in {failed} of {runs} replays")?,
        }
        write!(f, "; {} replays in total", self.runs)
    }
}

#[cfg(test)]
mod tests;
