//! The result of a [`Test`](super::Test), and the assertions on it.

use std::fmt;
use std::path::PathBuf;

use ordeal_output::exit::Cause;
use ordeal_report::text;
use ordeal_results::artifacts::{RunResult, Summary, Weakness};
use serde::{Deserialize, Serialize};

/// How a test ended. If several apply, it is the most serious one (docs/verdicts.md).
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// No problem was found.
    Valid,
    /// No problem was found, but the run tested little, for these reasons.
    Weak(Vec<Weakness>),
    /// The history is inconsistent, a value was not durable, or an invariant was broken.
    Violation,
    /// A node crashed or did not recover.
    ClusterFailure,
    /// A check could not have seen a failure, for example because the checker gave up.
    Unknown,
    /// The run missed a requirement or an availability limit.
    RequirementMissed,
    /// A signal stopped the run.
    Interrupted,
    /// The system was not judged: the settings are invalid, or set-up, a fault, the workload or Ordeal itself failed.
    Error,
}

/// The result of [`Test::execute`](super::Test::execute). It displays as its explanation and its report's path.
#[derive(Debug, Clone)]
#[must_use = "a test passes whatever its outcome, unless it calls `assert_valid` or looks at `outcome`"]
#[non_exhaustive]
pub struct TestResult {
    /// How the test ended.
    pub outcome: Outcome,
    /// The summary as `ordeal run -v` prints it, or the reason why the run did not start.
    pub explanation: String,
    /// The run's directory, if it started.
    pub dir: Option<PathBuf>,
    /// The run's `report.html`, if it has one.
    pub report: Option<PathBuf>,
    /// The run's findings and metrics, if it started.
    pub summary: Option<Summary>,
}

/// A run that started. A later call of the same test is given this, by when the run's directory may be gone.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Finished {
    pub(super) summary: Summary,
    weak: Vec<Weakness>,
    explanation: String,
    report: Option<PathBuf>,
}

impl TestResult {
    /// Asserts that the run found no problem, and was not weak.
    ///
    /// # Panics
    /// Otherwise, with the explanation and the report's path.
    #[track_caller]
    pub fn assert_valid(&self) {
        let hint = match self.outcome {
            Outcome::Weak(_) => "\nhint: to accept a run that tested little, use `assert_valid_or_weak`",
            _ => "",
        };
        assert!(self.outcome == Outcome::Valid, "expected a valid run\n{self}{hint}");
    }

    /// Asserts that the run found no problem, however little it tested.
    ///
    /// # Panics
    /// Otherwise, with the explanation and the report's path.
    #[track_caller]
    pub fn assert_valid_or_weak(&self) {
        let has_passed = matches!(self.outcome, Outcome::Valid | Outcome::Weak(_));
        assert!(has_passed, "expected a valid or weak run\n{self}");
    }

    /// Asserts that the run found a violation, as it should in a system with a known bug.
    ///
    /// # Panics
    /// Otherwise, with the explanation and the report's path.
    #[track_caller]
    pub fn assert_violation(&self) {
        assert!(self.outcome == Outcome::Violation, "expected a violation\n{self}");
    }

    pub(super) fn of(result: Result<Finished, String>) -> TestResult {
        match result {
            Ok(Finished { summary, weak, explanation, report }) => TestResult {
                outcome: Outcome::of(summary.exit, weak),
                explanation,
                dir: Some(PathBuf::from(&summary.dir)),
                report,
                summary: Some(summary),
            },
            Err(explanation) => {
                TestResult { outcome: Outcome::Error, explanation, dir: None, report: None, summary: None }
            }
        }
    }
}

impl fmt::Display for TestResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.explanation)?;
        self.report.iter().try_for_each(|report| write!(f, "\nreport: {}", report.display()))
    }
}

impl Outcome {
    fn of(exit: u8, weak: Vec<Weakness>) -> Outcome {
        match Cause::of_code(exit) {
            None if exit == 0 && weak.is_empty() => Outcome::Valid,
            None if exit == 0 => Outcome::Weak(weak),
            Some(Cause::NotLinearizable) => Outcome::Violation,
            Some(Cause::Cluster) => Outcome::ClusterFailure,
            Some(Cause::Undecided) => Outcome::Unknown,
            Some(Cause::Requirement | Cause::Availability) => Outcome::RequirementMissed,
            Some(Cause::Interrupted) => Outcome::Interrupted,
            None | Some(Cause::SetUp | Cause::OwnBug | Cause::BadInput | Cause::Usage) => Outcome::Error,
        }
    }
}

impl Finished {
    /// Parses the output of `ordeal run --json`, and reads the rest from the run's directory.
    pub(super) fn parse(json: &str) -> serde_json::Result<Finished> {
        let result = RunResult::parse(json.as_bytes())?;
        let weak = result.weaknesses().to_vec();
        let explanation = text::result(&result).trim_end().to_owned();
        let report = Some(result.dir.report()).filter(|path| path.is_file());
        Ok(Finished { summary: result.summary, weak, explanation, report })
    }
}
