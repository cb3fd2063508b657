//! Checks one key-value history.

use ordeal_history::{Budget, History, Progress, Report, check};

use super::untested::Observations;

/// A history and the result of checking it.
pub(crate) struct HistoryCheck {
    /// The history.
    pub history: History,
    /// The checker's report.
    pub report: Report,
    /// Warnings about the history.
    pub warnings: Vec<String>,
}

/// Checks a history, and adds to `warnings` if it tested nothing.
#[must_use]
pub(crate) fn check_history(
    history: History,
    mut warnings: Vec<String>,
    budget: &Budget,
    progress: &(dyn Fn(Progress) + Sync),
) -> HistoryCheck {
    let report = check(&history, budget, progress);
    let mut observed = Observations::default();
    observed.add(&history);
    warnings.extend(observed.warning());
    HistoryCheck { history, report, warnings }
}
