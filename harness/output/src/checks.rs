//! The rule by which a run, a crash test, a Maelstrom test or `ordeal check` passes.
//!
//! A test names the checks that are due, and each ends as held, failed or not evaluated. Only code that has seen a check
//! through can say that it held, and it must give the evidence. A check that nobody has spoken for is not evaluated, so
//! an early return cannot lead to a pass. [`Checks::conclude`] is the only source of exit code 0.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::problem::{Problem, ProblemKind};

const NOT_REACHED: &str = "the test ended before this check";
const NO_CHECKS: &str = "nothing was checked";

/// A question that a test answers. If several are not evaluated, the first is the headline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Check {
    /// The operations fit their model.
    History,
    /// The histories of the workloads that ran beside the first fit theirs.
    SideHistories,
    /// The episodes injected faults.
    Faults,
    /// The workload ran to its end, and read its data again.
    FinalReads,
    /// No node exited by itself.
    Crashes,
    /// Each node works as it did before the faults.
    Recovery,
    /// Acknowledged writes survive a crash or a power loss.
    Durability,
    /// The system's own assertions and invariants hold.
    Assertions,
    /// The commands that check the system have run and passed.
    Commands,
    /// The limits of `--require` are met.
    Availability,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Status {
    Held,
    NotEvaluated,
    Failed,
}

/// An entry of the field `checks` in JSON.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckResult {
    pub check: Check,
    pub status: Status,
    /// The evidence, the reason why there is none, or the failure.
    pub detail: String,
}

/// The checks that are due, each with its result so far.
#[derive(Debug, Clone, Default)]
pub struct Checks(BTreeMap<Check, Option<CheckResult>>);

pub struct Conclusion {
    pub checks: Vec<CheckResult>,
    /// The most serious first.
    pub problems: Vec<Problem>,
    pub exit: u8,
}

impl CheckResult {
    /// Returns why the check was not evaluated, unless the test has only ended before it.
    pub fn own_reason(&self) -> Option<&str> {
        (self.status == Status::NotEvaluated && self.detail != NOT_REACHED).then_some(&self.detail)
    }
}

impl Checks {
    /// Makes a check due.
    pub fn expect(&mut self, check: Check) {
        self.0.entry(check).or_default();
    }

    /// Records that a check has held, unless a part of it was not evaluated. `observations` counts those that could have
    /// failed it, and without any it was not evaluated.
    pub fn hold<N: Copy + Default + PartialEq>(
        &mut self,
        check: Check,
        observations: N,
        evidence: impl Into<String>,
    ) {
        if observations == N::default() {
            self.miss(
                check,
                format!("the check of {check} saw nothing that could have failed: {}", evidence.into()),
            );
        } else {
            self.record(CheckResult { check, status: Status::Held, detail: evidence.into() });
        }
    }

    /// Records that a check could not have seen a failure. `reason` should end with what to change.
    pub fn miss(&mut self, check: Check, reason: impl Into<String>) {
        self.record(CheckResult { check, status: Status::NotEvaluated, detail: reason.into() });
    }

    pub fn has_held(&self, check: Check) -> bool {
        self.0.get(&check).and_then(Option::as_ref).is_some_and(|result| result.status == Status::Held)
    }

    /// Fails the checks that `problems` belong to, and derives the exit code. It is 0 only if every check has held.
    pub fn conclude(mut self, mut problems: Vec<Problem>) -> Conclusion {
        problems.sort_by_key(|problem| problem.cause.rank());
        for problem in &problems {
            if let Some(check) = problem.kind.check() {
                self.record(CheckResult { check, status: Status::Failed, detail: problem.headline() });
            }
        }
        let mut checks = Vec::new();
        let mut missed = Vec::new();
        let mut unreached = Vec::new();
        for (check, result) in self.0 {
            let Some(result) = result else {
                unreached.push(format!("the check of {check} was never made"));
                checks.push(CheckResult {
                    check,
                    status: Status::NotEvaluated,
                    detail: NOT_REACHED.to_owned(),
                });
                continue;
            };
            if result.status != Status::Held {
                missed.push(result.detail.clone());
            }
            checks.push(result);
        }
        if checks.is_empty() {
            missed.push(NO_CHECKS.to_owned());
        }
        // A problem explains the checks that it has cut short, and so does a check with a reason of its own.
        if problems.is_empty() {
            let reasons = if missed.is_empty() { unreached } else { missed };
            problems.extend(reasons.into_iter().map(|reason| Problem::new(ProblemKind::Undecided, reason)));
        }
        let exit = problems.first().map_or(0, |first| first.cause.code());
        Conclusion { checks, problems, exit }
    }

    /// Keeps the worst result of a check, and the first of equal ones.
    fn record(&mut self, new: CheckResult) {
        let result = self.0.entry(new.check).or_default();
        if result.as_ref().is_none_or(|old| new.status > old.status) {
            *result = Some(new);
        }
    }
}

/// Takes up concluded checks again. One that had failed fails again only if its problem still stands.
impl From<Vec<CheckResult>> for Checks {
    fn from(results: Vec<CheckResult>) -> Checks {
        let mut checks = Checks::default();
        for result in results {
            checks.record(CheckResult { status: result.status.min(Status::NotEvaluated), ..result });
        }
        checks
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Check::History => "history",
            Check::SideHistories => "side histories",
            Check::Faults => "faults",
            Check::FinalReads => "final reads",
            Check::Crashes => "crashes",
            Check::Recovery => "recovery",
            Check::Durability => "durability",
            Check::Assertions => "assertions",
            Check::Commands => "commands",
            Check::Availability => "availability",
        })
    }
}

impl fmt::Display for CheckResult {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let CheckResult { check, status, detail } = self;
        match status {
            Status::Held => write!(f, "{check}: held: {detail}"),
            Status::NotEvaluated => write!(f, "{check}: not evaluated: {detail}"),
            // Its problem is printed anyway.
            Status::Failed => write!(f, "{check}: failed"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_history() -> Checks {
        let mut checks = Checks::default();
        checks.hold(Check::History, 9, "9 operations");
        checks
    }

    fn statuses(conclusion: &Conclusion) -> Vec<Status> {
        conclusion.checks.iter().map(|result| result.status).collect()
    }

    #[test]
    fn only_checks_that_all_held_pass() {
        assert_eq!(with_history().conclude(Vec::new()).exit, 0);
        assert_eq!(Checks::default().conclude(Vec::new()).exit, 11);

        let mut forgotten = with_history();
        forgotten.expect(Check::Recovery);
        assert_eq!(forgotten.conclude(Vec::new()).exit, 11);
    }

    #[test]
    fn a_check_without_observations_is_not_evaluated() {
        let mut checks = with_history();
        checks.hold(Check::Recovery, 0, "0 nodes work");
        let conclusion = checks.conclude(Vec::new());
        assert_eq!((conclusion.exit, statuses(&conclusion)), (11, vec![Status::Held, Status::NotEvaluated]));
    }

    #[test]
    fn later_evidence_does_not_make_up_for_a_part_that_was_missed() {
        let mut checks = with_history();
        checks.miss(Check::Recovery, "n2 was not asked");
        checks.hold(Check::Recovery, 1, "n1 works");
        let conclusion = checks.conclude(Vec::new());
        assert_eq!((conclusion.exit, &*conclusion.problems[0].text), (11, "n2 was not asked"));
    }

    #[test]
    fn a_failure_leaves_the_checks_that_it_cut_short_not_evaluated() {
        let mut checks = with_history();
        checks.hold(Check::Crashes, 3, "3 nodes");
        checks.expect(Check::Recovery);
        let conclusion = checks.conclude(vec![Problem::new(ProblemKind::Crash, "n1 exited")]);
        assert_eq!((conclusion.exit, conclusion.problems.len()), (12, 1));
        assert_eq!(statuses(&conclusion), [Status::Held, Status::Failed, Status::NotEvaluated]);
    }

    #[test]
    fn a_failure_that_is_withdrawn_is_no_pass() {
        let failed = with_history().conclude(vec![Problem::new(ProblemKind::NotRecovered, "n1 is stuck")]);
        let again = Checks::from(failed.checks).conclude(Vec::new());
        assert_eq!((again.exit, statuses(&again)), (11, vec![Status::Held, Status::NotEvaluated]));
    }
}
