//! Checks one key-value history.

use ordeal_history::{Budget, History, Progress, Report, check};

/// A history and the result of checking it.
pub(crate) struct HistoryCheck {
    /// The history.
    pub history: History,
    /// The checker's report.
    pub report: Report,
    /// Warnings about the history.
    pub warnings: Vec<String>,
}

/// Checks a history.
#[must_use]
pub(crate) fn check_history(
    history: History,
    warnings: Vec<String>,
    budget: &Budget,
    progress: &(dyn Fn(Progress) + Sync),
) -> HistoryCheck {
    let report = check(&history, budget, progress);
    HistoryCheck { history, report, warnings }
}
