//! Classifies runs and aggregates them into the score table.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{JSON_VERSION, Mutant};

/// How a run ended. The first four are detections, named after their oracle.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Outcome {
    /// The checker rejected the clients' history.
    History,
    /// A restart on copies of the disks failed.
    Audit,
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
    /// Classifies a run by its exit code and its JSON summary.
    pub fn of(exit: Option<i32>, summary: &serde_json::Value) -> Outcome {
        let is_audit = summary["coverage"]["audit"]["confirmed"] == true;
        match exit.zip(summary["verdict"].as_str()) {
            Some((0, _)) => Outcome::Passed,
            Some((10, "unsafe") | (12, _)) if is_audit => Outcome::Audit,
            Some((10, "unsafe")) => Outcome::State,
            Some((10, _)) => Outcome::History,
            Some((11, _)) => Outcome::Unknown,
            Some((12, _)) => Outcome::Crash,
            _ => Outcome::Error,
        }
    }

    pub fn is_detection(self) -> bool {
        matches!(self, Outcome::History | Outcome::Audit | Outcome::State | Outcome::Crash)
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Outcome::History => "history",
            Outcome::Audit => "audit",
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
    /// The bugs outside the frozen set. With `frozen`, they add up to `bugs`, `tested` and `caught`.
    catalogue: SetScore,
    /// The held-out bugs.
    frozen: SetScore,
    mutants: Vec<Row>,
}

/// The score of a set of bugs, split by whether a run needs flags to reach them.
#[derive(Debug, Default, Serialize)]
struct SetScore {
    all: Tally,
    without_flags: Tally,
    with_flags: Tally,
}

/// Totals over some bugs. `bugs`, `tested` and `caught` are defined as in [`Score`].
#[derive(Debug, Default, Serialize)]
struct Tally {
    bugs: Counts,
    tested: usize,
    caught: usize,
    /// Those of `caught` with a rejected history. A lower bound, because a budget's runs stop at the first
    /// detection by any oracle.
    caught_by_history: usize,
}

impl SetScore {
    /// The tallies that a bug with these flags counts in.
    fn tallies_for(&mut self, flags: &str) -> [&mut Tally; 2] {
        [&mut self.all, if flags.is_empty() { &mut self.without_flags } else { &mut self.with_flags }]
    }
}

impl Tally {
    /// Adds one bug, given all of its runs in order.
    fn add(&mut self, trials: &[&Trial], seeds: u32, budget_seconds: Option<f64>) {
        trials.iter().filter(|trial| trial.round < seeds).for_each(|trial| self.bugs.add(trial.outcome));
        let mut seconds = 0.0;
        let in_budget = trials.iter().take_while(|trial| {
            seconds += trial.seconds;
            budget_seconds.is_none_or(|budget| seconds <= budget)
        });
        let outcomes: Vec<Outcome> = in_budget.map(|trial| trial.outcome).collect();
        self.tested += usize::from(!trials.is_empty());
        self.caught += usize::from(outcomes.iter().any(|outcome| outcome.is_detection()));
        self.caught_by_history += usize::from(outcomes.contains(&Outcome::History));
    }
}

#[derive(Debug, Default, Serialize)]
struct Row {
    name: &'static str,
    frozen: bool,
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
        let mut total = Tally::default();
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
                }
                seconds += trial.seconds;
                if trial.outcome.is_detection() {
                    times.push(std::mem::take(&mut seconds));
                }
            }
            let frozen = mutant.is_frozen();
            if !mutant.is_control() {
                let set = if frozen { &mut score.frozen } else { &mut score.catalogue };
                for tally in set.tallies_for(flags).into_iter().chain([&mut total]) {
                    tally.add(&own, seeds, budget_seconds);
                }
            }
            let median_seconds = median(times);
            score.mutants.push(Row { name: mutant.name, frozen, flags, outcomes, median_seconds });
        }
        Score { bugs: total.bugs, tested: total.tested, caught: total.caught, ..score }
    }

    /// Writes the table of the frozen mutants, or of the others, unless it is empty.
    fn write_mutants(&self, f: &mut fmt::Formatter<'_>, frozen: bool) -> fmt::Result {
        let rows: Vec<&Row> = self.mutants.iter().filter(|row| row.frozen == frozen).collect();
        if rows.is_empty() {
            return Ok(());
        }
        let title = if frozen { "Frozen mutant" } else { "Mutant" };
        writeln!(f, "| {title} | Detected | Median time | Outcomes | Flags |")?;
        writeln!(f, "| --- | ---: | ---: | --- | --- |")?;
        for Row { name, flags, outcomes, median_seconds, .. } in rows {
            let time = median_seconds.map_or(String::new(), |seconds| format!("{seconds:.0} s"));
            let flags = if flags.is_empty() { String::new() } else { format!("`{flags}`") };
            let (detected, runs) = (outcomes.detected(), outcomes.runs());
            writeln!(f, "| {name} | {detected}/{runs} | {time} | {outcomes} | {flags} |")?;
        }
        writeln!(f)
    }

    /// Writes the totals of each set, omitting those without a tested bug.
    fn write_sets(&self, f: &mut fmt::Formatter<'_>, within: &str) -> fmt::Result {
        writeln!(
            f,
            "| Bugs | Single runs that caught their bug | By history | By audit | By reported state \
             | By crash/liveness | Bugs caught{within} | Bugs caught by history |"
        )?;
        writeln!(f, "| --- | ---: | ---: | ---: | ---: | ---: | ---: | ---: |")?;
        for (name, set) in [("Catalogue", &self.catalogue), ("Frozen", &self.frozen)] {
            let parts =
                [("all", &set.all), ("without flags", &set.without_flags), ("with flags", &set.with_flags)];
            for (part, tally) in parts.into_iter().filter(|(_, tally)| tally.tested > 0) {
                let Tally { bugs, tested, caught, caught_by_history } = tally;
                let [history, audit, state, crash] =
                    [Outcome::History, Outcome::Audit, Outcome::State, Outcome::Crash]
                        .map(|oracle| bugs.count(|outcome| outcome == oracle));
                let (runs, caught) = (share(bugs.detected(), bugs.runs()), share(*caught, *tested));
                writeln!(
                    f,
                    "| {name}, {part} | {runs} | {history} | {audit} | {state} | {crash} | {caught} | {caught_by_history} |"
                )?;
            }
        }
        writeln!(f)
    }
}

impl fmt::Display for Score {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_mutants(f, false)?;
        self.write_mutants(f, true)?;
        let Score { bugs, controls, .. } = self;
        let mut notes = Vec::new();
        if self.tested > 0 {
            let within = self.budget_seconds.map_or(String::new(), |seconds| format!(" within {seconds} s"));
            self.write_sets(f, &within)?;
            let runs = share(bugs.detected(), bugs.runs());
            notes.push(format!("- Single runs that caught their bug: {runs}: {bugs}."));
            notes.push(format!("- Bugs caught{within}: {}.", share(self.caught, self.tested)));
        }
        if controls.runs() > 0 {
            let alarms = share(controls.detected(), controls.runs());
            notes.push(format!("- False alarms on controls: {alarms}: {controls}."));
        }
        if !self.unreachable.is_empty() {
            let names = self.unreachable.join(", ");
            notes.push(format!("- Not scored, because no run executes their code: {names}."));
        }
        f.write_str(&notes.join("\n"))
    }
}

fn share(part: usize, total: usize) -> String {
    format!("{part} of {total} ({:.0}%)", 100.0 * part as f64 / total.max(1) as f64)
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

    /// Consecutive runs of 30 s each.
    fn trials_of(mutant: &str, outcomes: &[Outcome]) -> Vec<Trial> {
        let trial = |(round, &outcome)| Trial {
            mutant: mutant.to_owned(),
            round,
            args: Vec::new(),
            outcome,
            exit: None,
            seconds: 30.0,
            operations: None,
            detail: String::new(),
        };
        (0..).zip(outcomes).map(trial).collect()
    }

    #[test]
    fn missed_runs_add_to_the_time_and_budget_runs_stay_out_of_the_rate() {
        let trials =
            trials_of("vote-twice", &[Outcome::Passed, Outcome::Error, Outcome::History, Outcome::Crash]);
        let mutants = catalog::select(&["vote-twice".to_owned()]);
        let score = |budget| Score::new(&mutants, &trials, 2, Some(Duration::from_secs(budget)));
        assert_eq!((score(90).bugs.detected(), score(90).bugs.runs()), (0, 2));
        assert_eq!(score(90).mutants[0].median_seconds, Some(60.0));
        assert_eq!((score(89).caught, score(90).caught), (0, 1));
    }

    #[test]
    fn sets_flags_and_oracles_are_counted_apart() {
        use Outcome::{Crash, History, Passed, State};
        let (mut mutants, mut trials) = (Vec::new(), Vec::new());
        for (name, area, flags, outcomes) in [
            ("a", "reads", "", &[History, Passed][..]),
            ("b", "reads", "--groups=2", &[State, Crash]),
            ("c", "frozen", "", &[Crash, History]),
            ("d", "frozen", "", &[Passed, Passed, History]),
            ("e", "frozen", "", &[Passed, Passed, Passed, History]),
            ("f", "frozen", "--groups=2", &[]),
            ("g", "controls", "", &[Passed, History]),
        ] {
            mutants.push(Mutant {
                name,
                area,
                description: "",
                flags: Some(flags),
                proof: None,
                position: 0,
            });
            trials.extend(trials_of(name, outcomes));
        }
        let score = Score::new(&mutants, &trials, 2, Some(Duration::from_secs(90)));
        assert_eq!((score.bugs.detected(), score.bugs.runs(), score.caught, score.tested), (5, 10, 4, 5));

        let text = score.to_string();
        let tables: Vec<Vec<&str>> =
            text.split("\n\n").map(|table| table.lines().skip(2).collect()).collect();
        assert_eq!((tables[0].len(), tables[1].len()), (3, 4), "{text}");
        assert_eq!(
            tables[2],
            [
                "| Catalogue, all | 3 of 4 (75%) | 1 | 0 | 1 | 1 | 2 of 2 (100%) | 1 |",
                "| Catalogue, without flags | 1 of 2 (50%) | 1 | 0 | 0 | 0 | 1 of 1 (100%) | 1 |",
                "| Catalogue, with flags | 2 of 2 (100%) | 0 | 0 | 1 | 1 | 1 of 1 (100%) | 0 |",
                "| Frozen, all | 2 of 6 (33%) | 1 | 0 | 0 | 1 | 2 of 3 (67%) | 2 |",
                "| Frozen, without flags | 2 of 6 (33%) | 1 | 0 | 0 | 1 | 2 of 3 (67%) | 2 |",
            ]
        );
    }
}
