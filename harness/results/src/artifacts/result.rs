//! The one result of a run, from which its last line, its JSON, its report and its nightly groups follow.
//!
//! It is stored as `verdict.json`, which `stored_result.rs` reads.
//! The history is only one of the things that a run checks, so its verdict is not the run's.

use std::collections::BTreeSet;
use std::fmt;

use ordeal_output::exit::Cause;
use ordeal_output::problem::{Problem, ProblemKind};
use ordeal_plan::{FaultKind, KindSet};
use serde::Serialize;

use super::withheld::Withheld;
use super::workload::{KeptPromise, WorkloadRecord};
use super::{
    Coverage, Diagnosis, Finding, Results, RunDir, RunVerdict, RunningCluster, SplitAvailability, Summary,
    Warning, Weakness,
};

/// All that a finished run has concluded.
#[derive(Debug, Clone)]
pub struct RunResult {
    pub dir: RunDir,
    pub summary: Summary,
    /// The most serious first.
    pub problems: Vec<Problem>,
    /// Scenarios and some stored runs have none.
    pub coverage: Option<Coverage>,
    pub workload: Option<WorkloadRecord>,
    pub diagnosis: Option<Diagnosis>,
    pub maelstrom: Option<Results>,
    /// The evidence for the first of the summary's warnings.
    pub warning_details: Vec<Warning>,
}

/// The result of a run: the `outcome` field of its JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RunOutcome {
    /// The exit code.
    pub exit: u8,
    /// A few words, such as `valid` or `cluster failure`.
    pub title: String,
    /// The most serious problem or, without one, what was checked.
    pub headline: String,
    /// The result of the history, unless that is the headline.
    pub history: Option<String>,
    /// The distinct problems, the most serious first.
    pub problems: Vec<Finding>,
}

/// `verdict.json`, and the output of `--json`.
#[derive(Serialize)]
struct Json<'a> {
    #[serde(flatten)]
    summary: &'a Summary,
    outcome: RunOutcome,
    /// The outcome with the user's names for the nodes, if that differs.
    #[serde(skip_serializing_if = "Option::is_none")]
    named_outcome: Option<RunOutcome>,
    problems: &'a [Problem],
    weak: &'a [Weakness],
    #[serde(skip_serializing_if = "Option::is_none")]
    coverage: &'a Option<Coverage>,
    #[serde(skip_serializing_if = "Option::is_none")]
    maelstrom: &'a Option<Results>,
    #[serde(skip_serializing_if = "Option::is_none")]
    workload: &'a Option<WorkloadRecord>,
    #[serde(skip_serializing_if = "Option::is_none")]
    diagnosis: &'a Option<Diagnosis>,
    warning_details: &'a [Warning],
    #[serde(skip_serializing_if = "Option::is_none")]
    withheld: Option<Withheld>,
    #[serde(flatten)]
    split_availability: Option<SplitAvailability>,
}

/// The number of verified faults of one kind.
pub struct KindCount {
    pub kind: FaultKind,
    pub verified: usize,
}

impl RunResult {
    /// Returns a count for each kind that was verified.
    pub fn verified_faults(&self) -> Vec<KindCount> {
        let mut counts = Vec::new();
        for total in &self.summary.faults {
            // The summary counts other kinds with their base kind. Scenarios and older runs have only that number.
            let base = counts.len();
            counts.push(KindCount { kind: total.kind, verified: total.verified });
            let Some(coverage) = &self.coverage else { continue };
            for kind in KindSet::all().iter() {
                if kind.category() == total.kind
                    && !kind.is_base()
                    && let Some(&verified) = coverage.faults.get(kind.name())
                {
                    counts[base].verified = counts[base].verified.saturating_sub(verified);
                    counts.push(KindCount { kind, verified });
                }
            }
        }
        counts.retain(|count| count.verified > 0);
        counts
    }

    pub fn json(&self) -> impl Serialize {
        let RunResult { dir, summary, problems, coverage, workload, diagnosis, maelstrom, warning_details } =
            self;
        let (outcome, weak) = (self.outcome(), self.weaknesses());
        let named_outcome = Some(self.clone().named().outcome()).filter(|named| *named != outcome);
        Json {
            summary,
            outcome,
            named_outcome,
            problems,
            weak,
            coverage,
            maelstrom,
            workload,
            diagnosis,
            warning_details,
            withheld: Withheld::read(dir.path()),
            split_availability: dir.read_split_availability(),
        }
    }

    pub fn outcome(&self) -> RunOutcome {
        let cause = self.problems.first().map(|first| first.cause);
        let verdict = self.verdict_name();
        let sentence = self.summary.reason();
        let title = match cause {
            None | Some(Cause::NotLinearizable | Cause::Undecided) => None,
            Some(Cause::Cluster) => Some("cluster failure"),
            Some(Cause::OwnBug) => Some("internal error"),
            Some(Cause::Interrupted) => Some("interrupted"),
            Some(Cause::Requirement) => Some("requirement missed"),
            Some(Cause::Availability) => Some("availability limit exceeded"),
            Some(Cause::SetUp | Cause::BadInput | Cause::Usage) => Some("harness error"),
        };
        let exit = cause.map_or(0, Cause::code);
        let problems =
            Vec::from_iter(self.problems.iter().take(1).chain(self.other_problems()).map(Finding::of));
        let Some(title) = title else {
            let mut headline = sentence.to_owned();
            if self.running().is_some_and(|running| running.only_watched) {
                headline = format!("{}; {}", headline.trim_end_matches('.'), RunningCluster::WATCHED);
            }
            return RunOutcome { exit, title: verdict, headline, history: None, problems };
        };
        let summary = &self.summary;
        let history = match summary.verdict {
            RunVerdict::NotJudged if summary.operations.completed == 0 => {
                format!("{verdict}: too little was recorded to judge it")
            }
            RunVerdict::NotJudged => {
                format!("{verdict}: it shows no violation, but its checks are incomplete")
            }
            _ => format!("{verdict}: {sentence}"),
        };
        let first = &self.problems[0];
        // The problem of a signal has no text but its name.
        let is_signal = first.kind == ProblemKind::Interrupted && first.text == first.name;
        let headline = if is_signal { "the run was stopped before its end" } else { &first.text }.to_owned();
        RunOutcome { exit, title: title.to_owned(), headline, history: Some(history), problems }
    }

    /// Returns the record of its cluster, if that was already running.
    pub fn running(&self) -> Option<&RunningCluster> {
        self.coverage.as_ref()?.running.as_ref()
    }

    /// Returns the problems after the one that the headline states. If the headline is not about the history, the
    /// history has a row of its own, which says when it decides nothing.
    pub fn other_problems(&self) -> impl Iterator<Item = &Problem> {
        let is_of_history =
            |first: &Problem| matches!(first.cause, Cause::NotLinearizable | Cause::Undecided);
        let shows_undecided = self.problems.first().is_some_and(is_of_history);
        let others = self.problems.iter().skip(1);
        others.filter(move |problem| shows_undecided || problem.cause != Cause::Undecided)
    }

    /// Returns the problems that a night groups: one for each signature, the most serious first.
    pub fn distinct_problems(&self) -> Vec<Problem> {
        // An accepted crash must not hide that the checker gave up.
        let keeps_undecided =
            self.summary.exit == Cause::Undecided.code() || self.summary.verdict == RunVerdict::Unknown;
        let mut signatures = BTreeSet::new();
        // An interruption explains everything that ranks below it.
        let problems = self.problems.iter().take_while(|problem| problem.cause != Cause::Interrupted);
        let problems = problems.filter(|problem| keeps_undecided || problem.cause != Cause::Undecided);
        problems.filter(|problem| signatures.insert(&problem.signature)).cloned().collect()
    }

    /// Returns whether its most serious problem is a violation or a failure of the cluster.
    pub fn is_bug(&self) -> bool {
        matches!(Cause::of_code(self.summary.exit), Some(Cause::NotLinearizable | Cause::Cluster))
    }

    pub fn weaknesses(&self) -> &[Weakness] {
        self.coverage.as_ref().map_or(&[], |coverage| &coverage.weak)
    }

    pub fn kept_promise(&self) -> Option<&KeptPromise> {
        self.workload.as_ref()?.result.as_ref()?.strongest_kept.as_ref()
    }

    /// Returns whether the history that decided the verdict was checked for linearizability.
    pub fn is_of_linearizability(&self) -> bool {
        let check = self.workload.as_ref().and_then(|record| record.result.as_ref());
        check.map_or(self.summary.settings.workload.is_linearizable(), |check| check.linearizability)
    }

    fn verdict_name(&self) -> String {
        match self.summary.verdict {
            RunVerdict::NotLinearizable if !self.is_of_linearizability() => "invalid".to_owned(),
            RunVerdict::Valid if !self.weaknesses().is_empty() => "valid, but weak".to_owned(),
            verdict => verdict.to_string(),
        }
    }
}

impl Summary {
    /// The directory in which the run was recorded.
    pub fn run_dir(&self) -> RunDir {
        RunDir::new(self.dir.clone().into())
    }
}

/// The last line of a run.
impl fmt::Display for RunOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.title, self.headline)
    }
}
