//! Checks one key-value history, with or without a run.

use std::path::Path;

use ordeal_history::formats::{Format, FormatError, load};
use ordeal_history::{Budget, History, Progress, Report, check};

use super::untested::Observations;

/// A history and the result of checking it.
pub struct HistoryCheck {
    /// The history.
    pub history: History,
    /// The checker's report.
    pub report: Report,
    /// Warnings about the history.
    pub warnings: Vec<String>,
}

/// Checks a history file. Without a `format`, it is detected.
///
/// # Errors
/// If the file is missing or damaged.
pub fn check_file(
    path: &Path,
    format: Option<Format>,
    budget: &Budget,
    progress: &(dyn Fn(Progress) + Sync),
) -> Result<HistoryCheck, FormatError> {
    let loaded = load(path, format)?.loaded;
    Ok(check_history(loaded.history, loaded.warnings, budget, progress))
}

/// Checks a history, and adds to `warnings` if it tested nothing.
#[must_use]
pub fn check_history(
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
