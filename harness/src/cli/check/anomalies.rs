//! Lists the anomalies of any model in the form that a run gives them, for `check --json`.

use ordeal_history::check::Analysis;
use ordeal_history::display::Row;
use ordeal_history::{History, Verdict};
use ordeal_report::listing::Listing;
use ordeal_results::artifacts::AnomalyRecord;
use ordeal_results::verdict::workload::{anomalies_of, outline};

use crate::cli::input::Subject;

/// Keys and times take a second reading of the history, which must not push a check past its limits.
const REREAD_OPERATIONS_MAX: usize = 200_000;

pub(super) fn list(subject: &Subject, analysis: &Analysis) -> Vec<AnomalyRecord> {
    if analysis.verdict != Verdict::Invalid {
        return Vec::new();
    }
    let history = reread(subject, analysis).unwrap_or_default();
    anomalies_of(analysis, &history, &subject.spans)
}

/// Returns the ids, keys and times of the operations.
fn reread(subject: &Subject, analysis: &Analysis) -> Option<History> {
    if analysis.counts.operations > REREAD_OPERATIONS_MAX {
        return None;
    }
    if let Some(own) = &subject.own {
        return Some(outline_with_keys(&own.rows().ok()?));
    }
    match subject.listing(&[]).ok()?.operations {
        Listing::Keys(history) => Some(history),
        Listing::Rows(rows) => Some(outline_with_keys(&rows)),
    }
}

/// A transaction of several keys gets none.
fn outline_with_keys(rows: &[Row]) -> History {
    let mut history = outline(rows);
    for (operation, row) in history.operations.iter_mut().zip(rows) {
        if let [key] = &row.keys[..] {
            operation.key = key.as_str().into();
        }
    }
    history
}
