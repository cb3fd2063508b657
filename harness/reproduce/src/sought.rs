//! Decides what a replay says about the failure that it looks for.
//!
//! This is the only rule for "the same failure" and for "passed". `replay`, `shrink`, the confirmation at speed 1 and a
//! night's replays all use it.

use ordeal_output::checks::{Check, CheckResult, Status};
use ordeal_output::exit::Cause;
use ordeal_output::problem::signature::{signature, without_loss};
use ordeal_results::artifacts::{Effect, FaultCount, RunResult, RunVerdict};

/// The kind of an anomaly that has no name, such as one that the user's own model has found.
const UNNAMED: &str = "violation";

/// The failure that a replay must show.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sought {
    /// Its exit code, which is 0 for the replays of a run that passed.
    pub code: u8,
    /// A run has none if it passed, or if it was declared undecided afterwards.
    pub signature: Option<String>,
    /// The kind in its diagnosis, which stands in for a missing signature.
    pub kind: Option<String>,
    /// The number of faults that the original run missed, if that is known and comparable.
    pub missed_faults: Option<usize>,
}

/// The result of one replay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplayOutcome {
    /// It has the failure, possibly beside a more severe one.
    Recurred,
    /// It has only other violations or failures of the cluster. Unless it is complete, those may hide the one that is sought.
    OtherFailure {
        is_complete: bool,
    },
    /// It had its faults and made all its checks, and found no bug.
    Passed,
    Inconclusive(Gap),
}

/// The reason why a replay could not have shown the failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Gap {
    Interrupted,
    /// It did not start, or it missed more faults than the original.
    Faults,
    /// A check was not evaluated.
    Checks,
}

impl Sought {
    /// The failure of a night's group.
    pub fn of_group(code: u8, signature: &str) -> Sought {
        Sought { code, signature: Some(signature.to_owned()), ..Sought::default() }
    }

    pub fn assess(&self, replay: &RunResult) -> ReplayOutcome {
        if self.is_in(replay) {
            return ReplayOutcome::Recurred;
        }
        match self.gap_in(replay) {
            gap if replay.is_bug() => ReplayOutcome::OtherFailure { is_complete: gap.is_none() },
            Some(gap) => ReplayOutcome::Inconclusive(gap),
            None => ReplayOutcome::Passed,
        }
    }

    /// Returns whether a replay's most serious problem, which its headline and its diagnosis are about, is this one.
    pub fn leads(&self, replay: &RunResult) -> bool {
        match &self.signature {
            Some(sought) => replay.problems.first().is_some_and(|first| first.has_signature(sought)),
            None => replay.diagnosis.as_ref().and_then(|it| it.kinds.first()) == self.kind.as_ref(),
        }
    }

    fn is_in(&self, replay: &RunResult) -> bool {
        let mut problems = replay.problems.iter().filter(|problem| problem.cause.code() == self.code);
        if replay.summary.exit != self.code && problems.clone().next().is_none() {
            return false;
        }
        let Some(sought) = &self.signature else {
            let has_kind = |kind| replay.diagnosis.as_ref().is_some_and(|it| it.kinds.contains(kind));
            return self.kind.as_ref().is_none_or(has_kind);
        };
        if problems.any(|problem| problem.has_signature(sought)) {
            return true;
        }
        match (Cause::of_code(self.code), &replay.diagnosis) {
            // Another crash is another bug.
            (Some(Cause::Cluster), _) => false,
            // Its signature has the function that the checker blamed, and one bug can be blamed on several.
            (Some(Cause::NotLinearizable), Some(diagnosis)) if self.kind.as_deref() == Some(UNNAMED) => {
                diagnosis.kinds.iter().any(|kind| kind == UNNAMED)
            }
            // Only the gravest anomaly has a problem, and whether a loss lasts can be chance.
            (Some(cause @ Cause::NotLinearizable), Some(diagnosis)) => {
                let anomaly = without_loss(sought);
                let mut kinds = diagnosis.counts.keys().chain(&diagnosis.kinds);
                (anomaly.is_some() && diagnosis.effect == Some(Effect::Lost))
                    || kinds.any(|kind| signature(cause, kind) == anomaly.unwrap_or(sought))
            }
            _ => true,
        }
    }

    fn gap_in(&self, replay: &RunResult) -> Option<Gap> {
        let has = |cause| replay.problems.iter().any(|problem| problem.cause == cause);
        let has_missed_more =
            self.missed_faults.is_some_and(|before| missed(&replay.summary.faults) > before);
        if has(Cause::Interrupted) {
            Some(Gap::Interrupted)
        } else if has(Cause::SetUp) || has_missed_more {
            Some(Gap::Faults)
        } else if has(Cause::OwnBug)
            || replay.summary.exit == Cause::Undecided.code()
            || !unevaluated_checks(replay).is_empty()
        {
            Some(Gap::Checks)
        } else {
            None
        }
    }
}

impl ReplayOutcome {
    /// Returns whether the failure is present, or `None` if the replay could have missed it.
    pub fn has_recurred(self) -> Option<bool> {
        match self {
            ReplayOutcome::Recurred => Some(true),
            ReplayOutcome::Passed | ReplayOutcome::OtherFailure { is_complete: true } => Some(false),
            ReplayOutcome::OtherFailure { is_complete: false } | ReplayOutcome::Inconclusive(_) => None,
        }
    }
}

/// Returns the checks that a run did not get to, or could not decide.
pub fn unevaluated_checks(run: &RunResult) -> Vec<Check> {
    let mut checks = Vec::new();
    for CheckResult { check, status, .. } in &run.summary.checks {
        // Lost data would have been the gravest anomaly of the history.
        let is_implied = *check == Check::Durability && run.summary.verdict == RunVerdict::NotLinearizable;
        if *status == Status::NotEvaluated && !is_implied {
            checks.push(*check);
        }
    }
    checks
}

/// Counts the missed faults.
pub(super) fn missed(faults: &[FaultCount]) -> usize {
    faults.iter().map(|count| count.missed).sum()
}
