//! The goals of `--until`, at which a run ends in place of a time. This module only decides, and is handed the counts.
//!
//! 1. A goal is a number of completed operations, of verified faults, or of verified faults of one kind. As in
//!    `--faults`, a kind includes those that are part of it.
//! 2. A run needs all of its goals.
//! 3. Once its faults are over, a goal that lacks faults can no longer be met, so the run does not wait for the others.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use ordeal_history::display::counted;
use ordeal_output::failure::invalid;

use crate::{Entry, FaultKind, KindSet, SettingsError, has_episodes};

const OPERATIONS: &str = "ops";
const FAULTS: &str = "faults";

/// One goal, such as `ops=500`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Goal {
    pub counter: Counter,
    /// At least 1.
    pub count: u64,
}

/// The thing that a goal counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Counter {
    Operations,
    Faults,
    Kind(FaultKind),
}

/// The counts of a run so far.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counts {
    pub operations: u64,
    /// The kind of each verified fault.
    pub faults: Vec<FaultKind>,
}

/// How far a run is from its goals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outlook {
    Open,
    Met,
    /// Rule 3.
    OutOfReach,
}

impl Goal {
    /// The limit of a run that has goals and no `--time`.
    pub const TIME_LIMIT: Duration = Duration::from_secs(10 * 60);

    /// Returns the kind that it names, if any.
    pub fn kind(self) -> Option<FaultKind> {
        match self.counter {
            Counter::Kind(kind) => Some(kind),
            Counter::Operations | Counter::Faults => None,
        }
    }

    pub fn is_met(self, counts: &Counts) -> bool {
        self.reached(counts) >= self.count
    }

    /// Formats the progress towards it: `1 of 3 kills`.
    pub fn describe(self, counts: &Counts) -> String {
        format!("{} of {}", self.reached(counts), self.amount(self.count))
    }

    /// Refuses a goal that a plan can never meet. `kinds` are those that the run can inject.
    pub fn check(self, entries: &[Entry], kinds: KindSet) -> Result<(), SettingsError> {
        if self.counter == Counter::Operations {
            return Ok(());
        }
        let kinds = kinds.filter(|kind| !kind.is_background());
        if kinds.is_empty() || entries.is_empty() {
            let hint = "name some in --faults or in the schedule, or use --until ops=N";
            return invalid(format!("--until {self}: the run has no faults"), hint);
        }
        if kinds.intersection(self.counted_kinds()).is_empty() {
            let hint = format!("its faults are {kinds}; --faults or a line in the schedule adds others");
            return invalid(format!("--until {self}: the run has no such fault"), hint);
        }
        // Episodes choose their faults as they run.
        if has_episodes(entries) {
            return Ok(());
        }
        let faults = entries.iter().filter_map(Entry::fault).map(|fault| fault.kind).collect();
        let planned = self.reached(&Counts { operations: 0, faults });
        if planned < self.count {
            let hint = "lower the goal, or give a longer --time; a schedule also needs --repeat";
            return invalid(format!("--until {self}: the plan has only {}", self.amount(planned)), hint);
        }
        Ok(())
    }

    fn reached(self, counts: &Counts) -> u64 {
        if self.counter == Counter::Operations {
            return counts.operations;
        }
        let kinds = self.counted_kinds();
        counts.faults.iter().filter(|&&kind| kinds.contains(kind)).count() as u64
    }

    fn counted_kinds(self) -> KindSet {
        match self.counter {
            Counter::Operations => KindSet::default(),
            Counter::Faults => KindSet::all(),
            Counter::Kind(kind) => KindSet::from_iter([kind]).with_included(),
        }
    }

    fn amount(self, count: u64) -> String {
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        match self.counter {
            Counter::Operations => counted(count, "operation"),
            Counter::Faults => counted(count, "fault"),
            Counter::Kind(kind) => kind.counted(count),
        }
    }
}

impl Outlook {
    pub fn of(goals: &[Goal], counts: &Counts, are_faults_over: bool) -> Outlook {
        let mut outlook = Outlook::Met;
        for goal in goals.iter().filter(|goal| !goal.is_met(counts)) {
            if are_faults_over && goal.counter != Counter::Operations {
                return Outlook::OutOfReach;
            }
            outlook = Outlook::Open;
        }
        outlook
    }
}

impl FromStr for Goal {
    type Err = String;

    fn from_str(text: &str) -> Result<Goal, String> {
        let (name, count) =
            text.split_once('=').ok_or("expected NAME=COUNT, like ops=500, faults=3 or kill=1")?;
        let counter = match (name, FaultKind::find(name)) {
            (OPERATIONS, _) => Counter::Operations,
            (FAULTS, _) => Counter::Faults,
            (_, Some(kind)) if kind.is_background() => {
                return Err(format!("`{kind}` last for the whole run, and are not counted; use ops=N"));
            }
            (_, Some(kind)) => Counter::Kind(kind),
            (_, None) => {
                let kinds = KindSet::all().filter(|kind| !kind.is_background());
                return Err(format!("a goal counts {OPERATIONS}, {FAULTS}, or one of these kinds: {kinds}"));
            }
        };
        match count.parse() {
            Ok(count @ 1..) => Ok(Goal { counter, count }),
            _ => Err(format!("the count must be a whole number from 1, like {name}=3")),
        }
    }
}

impl fmt::Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self.counter {
            Counter::Operations => OPERATIONS,
            Counter::Faults => FAULTS,
            Counter::Kind(kind) => kind.name(),
        };
        write!(f, "{name}={}", self.count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FaultKind::{Kill, Pause, Rollback, Stalls, Stop};
    use crate::{Schedule, kinds_of};

    fn goals(text: &str) -> Vec<Goal> {
        text.split(',').map(|goal| goal.parse().unwrap()).collect()
    }

    #[test]
    fn goals_survive_a_schedule_and_malformed_ones_are_refused() {
        let text = "set until ops=500,faults=3,sync-stall=1\n";
        let schedule: Schedule = text.parse().unwrap();
        assert_eq!(schedule.options.until, goals("ops=500,faults=3,sync-stall=1"));
        assert_eq!(schedule.to_string(), text);
        for text in ["", "ops", "ops=", "ops=0", "kill=-1", "kills=1", "stalls=1", "ops=1s"] {
            assert!(text.parse::<Goal>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_kind_includes_its_parts() {
        let counts = Counts { operations: 7, faults: vec![Kill, Stop, Rollback, Pause] };
        let described =
            goals("ops=9,faults=9,kill=9,stop=1,power=2").into_iter().map(|it| it.describe(&counts));
        assert_eq!(
            Vec::from_iter(described),
            ["7 of 9 operations", "4 of 9 faults", "2 of 9 kills", "1 of 1 stop", "0 of 2 power failures"]
        );
    }

    #[test]
    fn a_run_needs_all_goals_and_waits_only_for_those_in_reach() {
        let counts = Counts { operations: 500, faults: vec![Kill] };
        for (text, during_faults, after_faults) in [
            ("ops=500,kill=1", Outlook::Met, Outlook::Met),
            ("ops=501,kill=1", Outlook::Open, Outlook::Open),
            ("ops=500,pause=1", Outlook::Open, Outlook::OutOfReach),
            ("ops=501,faults=2", Outlook::Open, Outlook::OutOfReach),
        ] {
            let outlooks = [false, true].map(|is_over| Outlook::of(&goals(text), &counts, is_over));
            assert_eq!(outlooks, [during_faults, after_faults], "{text}");
        }
    }

    #[test]
    fn a_goal_that_the_plan_cannot_meet_is_refused() {
        let timed = "1 kill n1 for 1\n3 stop n1 for 1";
        for (schedule, goal, is_possible) in [
            ("", "ops=1", true),
            ("", "faults=1", false),
            (timed, "kill=2", true),
            (timed, "kill=3", false),
            (timed, "stop=2", false),
            (timed, "pause=1", false),
            ("episode walk", "kill=100", true),
            ("episode walk", "pause=1", false),
        ] {
            let entries = schedule.parse::<Schedule>().unwrap().entries;
            let kinds = if has_episodes(&entries) { KindSet::from_iter([Kill]) } else { kinds_of(&entries) };
            let checked = goals(goal)[0].check(&entries, kinds.union(KindSet::from_iter([Stalls])));
            assert_eq!(checked.is_ok(), is_possible, "{goal} with {schedule:?}");
        }
    }
}
