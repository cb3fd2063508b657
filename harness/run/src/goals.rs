//! Follows a run towards the goals of `--until`. [`ordeal_plan::goal`] has the rules for counting.
//!
//! Such a run is planned up to its time limit, and the plan is cut off once the goals are met. A fault or an episode that
//! is active then runs to its end, and so do all entries of a schedule.

use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use ordeal_base::latch::Latch;
use ordeal_base::threads::Lock;
use ordeal_base::units::millis;
use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_plan::goal::{Counts, Outlook};
use ordeal_plan::{Goal, TIME_MS_MIN, seconds};
use ordeal_results::artifacts::EventLog;
use ordeal_workload::Tally;

use crate::spec::TestSpec;

/// The goals of a run, and its counts.
pub(crate) struct GoalWatch<'a> {
    goals: &'a [Goal],
    /// The number of entries that have their turn even if the goals are met.
    required_entries: usize,
    counts: Mutex<Counts>,
    /// Set once the goals are met, or the workload has ended without them.
    is_closed: Latch,
    /// How long the workload ran.
    length: OnceLock<Duration>,
}

/// The point at which a plan ends early.
#[derive(Clone, Copy)]
pub(crate) struct Cutoff<'a> {
    /// The first entry to which it applies.
    pub from: usize,
    /// Set once no such entry may begin.
    pub latch: &'a Latch,
}

impl<'a> GoalWatch<'a> {
    /// Returns `None` for a run without goals.
    pub fn of(spec: &'a TestSpec) -> Option<GoalWatch<'a>> {
        if spec.options.until.is_empty() {
            return None;
        }
        Some(GoalWatch {
            goals: &spec.options.until,
            // A run that plans faults would test nothing without the first.
            required_entries: spec.written_entries.max(1),
            counts: Mutex::default(),
            is_closed: Latch::new(),
            length: OnceLock::new(),
        })
    }

    pub fn cutoff(&self) -> Cutoff<'_> {
        Cutoff { from: self.required_entries, latch: &self.is_closed }
    }

    /// Counts anew, and cuts the plan off if the goals are met.
    pub fn update(&self, tally: &Tally, events: &EventLog) {
        let mut counts = self.counts.locked();
        counts.operations = tally.counts().0;
        counts.faults = events.verified.locked().iter().map(|fault| fault.kind).collect();
        if Outlook::of(self.goals, &counts, false) == Outlook::Met {
            self.is_closed.set();
        }
    }

    /// Returns whether a workload whose faults are over may end. It lasts as long as the shortest run that a schedule can have.
    pub fn is_settled(&self, elapsed: Duration) -> bool {
        millis(elapsed) >= TIME_MS_MIN
            && Outlook::of(self.goals, &self.counts.locked(), true) != Outlook::Open
    }

    /// Notes that the workload has ended after this time.
    pub fn end(&self, length: Duration) {
        self.length.get_or_init(|| length);
        self.is_closed.set();
    }

    /// Returns how long the workload ran, if it did.
    pub fn length(&self) -> Option<Duration> {
        self.length.get().copied()
    }

    /// Formats the progress: `312 of 500 operations, 0 of 1 kill`.
    pub fn describe(&self) -> String {
        let counts = self.counts.locked();
        Vec::from_iter(self.goals.iter().map(|goal| goal.describe(&counts))).join(", ")
    }

    /// Returns the problem of a workload that has ended without its goals.
    pub fn shortfall(&self, limit: Duration) -> Option<Problem> {
        let length = self.length()?;
        if Outlook::of(self.goals, &self.counts.locked(), true) == Outlook::Met {
            return None;
        }
        let counts = self.describe();
        let text = if length >= limit {
            format!("--until was not met within {}: {counts}; try a longer --time", seconds(millis(limit)))
        } else {
            format!("--until was not met when the faults ended: {counts}")
        };
        Some(Problem::new(ProblemKind::Requirement, text).with_symptom("--until was not met"))
    }
}

impl<'a> Cutoff<'a> {
    /// Returns the latch that keeps the entry with this number from beginning, if a plan has a cutoff that applies to it.
    pub fn latch_of(cutoff: Option<Cutoff<'a>>, number: usize) -> Option<&'a Latch> {
        cutoff.filter(|cutoff| number >= cutoff.from).map(|cutoff| cutoff.latch)
    }
}
