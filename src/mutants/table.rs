//! Classifies runs and aggregates them into the score table.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{JSON_VERSION, Mutant};

/// How a run ended. The first three are detections, named after their oracle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Outcome {
    /// The checker rejected the clients' history.
    History,
    /// Nodes reported an unsafe state, such as two leaders in a term or diverging replicas.
    State,
    /// A node exited unexpectedly, or the cluster did not recover.
    Crash,
    Passed,
    /// The checker reached no verdict.
    Unknown,
    /// Set-up, a fault or the harness itself failed.
    Error,
}

impl Outcome {
    /// Classifies a run by its exit code and the `verdict` field of its JSON summary.
    pub fn of(exit: Option<i32>, verdict: Option<&str>) -> Outcome {
        match exit.zip(verdict) {
            Some((0, _)) => Outcome::Passed,
            Some((10, "unsafe")) => Outcome::State,
            Some((10, _)) => Outcome::History,
            Some((11, _)) => Outcome::Unknown,
            Some((12, _)) => Outcome::Crash,
            _ => Outcome::Error,
        }
    }

    pub fn is_detection(self) -> bool {
        matches!(self, Outcome::History | Outcome::State | Outcome::Crash)
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Outcome::History => "history",
            Outcome::State => "reported state",
            Outcome::Crash => "crash/liveness",
            Outcome::Passed => "passed",
            Outcome::Unknown => "unknown",
            Outcome::Error => "error",
        })
    }
}

/// One finished run: a line of `runs.jsonl`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Trial {
    pub mutant: String,
    /// Number of this run among the mutant's, from 0.
    pub round: u32,
    pub args: Vec<String>,
    pub outcome: Outcome,
    pub exit: Option<i32>,
    /// Wall time, including set-up and checking.
    pub seconds: f64,
    /// Completed operations. A low count suggests that the run was short of CPU.
    pub operations: Option<u64>,
    /// The run's most important finding.
    pub detail: String,
}

/// Numbers of runs by outcome.
#[derive(Debug, Default, Serialize)]
pub(super) struct Counts(BTreeMap<Outcome, usize>);

impl Counts {
    pub fn detected(&self) -> usize {
        self.count(Outcome::is_detection)
    }

    pub fn conclusive(&self) -> usize {
        self.count(|outcome| !matches!(outcome, Outcome::Unknown | Outcome::Error))
    }

    fn runs(&self) -> usize {
        self.0.values().sum()
    }

    fn count(&self, wanted: impl Fn(Outcome) -> bool) -> usize {
        self.0.iter().filter(|(outcome, _)| wanted(**outcome)).map(|(_, count)| count).sum()
    }

    fn add(&mut self, outcome: Outcome) {
        *self.0.entry(outcome).or_default() += 1;
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts: Vec<String> = self.0.iter().map(|(outcome, count)| format!("{count} {outcome}")).collect();
        f.write_str(&parts.join(", "))
    }
}

/// The result of `ordeal mutants score`. Displays as Markdown.
#[derive(Debug, Default, Serialize)]
pub(super) struct Score {
    version: u32,
    /// The first `--seeds` runs of every bug.
    pub bugs: Counts,
    /// Runs of the controls, where a detection is a false alarm.
    pub controls: Counts,
    /// Bugs that were run.
    tested: usize,
    /// Bugs caught at least once; with a budget, by a run that ended within it.
    pub caught: usize,
    budget_seconds: Option<f64>,
    /// Bugs in code that no run executes. They are not run and count in no total.
    unreachable: Vec<&'static str>,
    mutants: Vec<Row>,
}

#[derive(Debug, Default, Serialize)]
struct Row {
    name: &'static str,
    flags: &'static str,
    /// All runs, including those of the budget.
    outcomes: Counts,
    /// Median run time spent per detection, including the preceding runs that missed.
    median_seconds: Option<f64>,
}

impl Score {
    pub fn new(mutants: &[Mutant], trials: &[Trial], seeds: u32, budget: Option<Duration>) -> Score {
        let budget_seconds = budget.map(|budget| budget.as_secs_f64());
        let mut score = Score { version: JSON_VERSION, budget_seconds, ..Score::default() };
        for mutant in mutants {
            let Some(flags) = mutant.flags else {
                score.unreachable.push(mutant.name);
                continue;
            };
            let mut own: Vec<&Trial> = trials.iter().filter(|trial| trial.mutant == mutant.name).collect();
            own.sort_by_key(|trial| trial.round);
            let (mut outcomes, mut times, mut seconds) = (Counts::default(), Vec::new(), 0.0);
            for trial in &own {
                outcomes.add(trial.outcome);
                if mutant.is_control() {
                    score.controls.add(trial.outcome);
                } else if trial.round < seeds {
                    score.bugs.add(trial.outcome);
                }
                seconds += trial.seconds;
                if trial.outcome.is_detection() {
                    times.push(std::mem::take(&mut seconds));
                }
            }
            if !mutant.is_control() && !own.is_empty() {
                let limit = budget_seconds.unwrap_or(f64::INFINITY);
                score.tested += 1;
                score.caught += usize::from(times.first().is_some_and(|&first| first <= limit));
            }
            score.mutants.push(Row { name: mutant.name, flags, outcomes, median_seconds: median(times) });
        }
        score
    }
}

impl fmt::Display for Score {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "| Mutant | Detected | Median time | Outcomes | Flags |\n| --- | ---: | ---: | --- | --- |"
        )?;
        for Row { name, flags, outcomes, median_seconds } in &self.mutants {
            let time = median_seconds.map_or(String::new(), |seconds| format!("{seconds:.0} s"));
            let flags = if flags.is_empty() { String::new() } else { format!("`{flags}`") };
            writeln!(
                f,
                "| {name} | {}/{} | {time} | {outcomes} | {flags} |",
                outcomes.detected(),
                outcomes.runs()
            )?;
        }
        let Score { bugs, controls, .. } = self;
        if self.tested > 0 {
            write!(
                f,
                "\n- Single runs that caught their bug: {}: {bugs}.",
                share(bugs.detected(), bugs.runs())
            )?;
            let within = self.budget_seconds.map_or(String::new(), |seconds| format!(" within {seconds} s"));
            write!(f, "\n- Bugs caught{within}: {}.", share(self.caught, self.tested))?;
        }
        if controls.runs() > 0 {
            write!(
                f,
                "\n- False alarms on controls: {}: {controls}.",
                share(controls.detected(), controls.runs())
            )?;
        }
        if !self.unreachable.is_empty() {
            write!(
                f,
                "\n- Not scored, because no run executes their code: {}.",
                self.unreachable.join(", ")
            )?;
        }
        Ok(())
    }
}

fn share(part: usize, whole: usize) -> String {
    format!("{part} of {whole} ({:.0}%)", 100.0 * part as f64 / whole.max(1) as f64)
}

fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let upper = *values.get(values.len() / 2)?;
    Some(upper.midpoint(values[(values.len() - 1) / 2]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutants::catalog;

    #[test]
    fn missed_runs_add_to_the_time_and_budget_runs_stay_out_of_the_rate() {
        let outcomes = [Outcome::Passed, Outcome::Error, Outcome::History, Outcome::Crash];
        let trial = |(round, outcome)| Trial {
            mutant: "vote-twice".to_owned(),
            round,
            args: Vec::new(),
            outcome,
            exit: None,
            seconds: 30.0,
            operations: None,
            detail: String::new(),
        };
        let trials: Vec<Trial> = (0..).zip(outcomes).map(trial).collect();
        let mutants = catalog::select(&["vote-twice".to_owned()]);
        let score = |budget| Score::new(&mutants, &trials, 2, Some(Duration::from_secs(budget)));
        assert_eq!((score(90).bugs.detected(), score(90).bugs.runs()), (0, 2));
        assert_eq!(score(90).mutants[0].median_seconds, Some(60.0));
        assert_eq!((score(89).caught, score(90).caught), (0, 1));
    }
}
