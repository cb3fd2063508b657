//! Counts the anomalies of a check by kind.

use std::collections::BTreeMap;

use ordeal_history::check::Analysis;
use ordeal_history::{Report, Staleness};

use super::check::STALE_READ;

/// The number of anomalies of each kind.
pub(crate) type KindCounts = BTreeMap<String, usize>;

/// Counts the anomalies of a check of linearizability. Of the stale reads, the checker reports only the first of each key.
pub(super) fn counts_of_report(report: &Report, staleness: &Staleness) -> KindCounts {
    let mut counts = tally(report.anomalies.iter().map(|anomaly| (anomaly.kind.words(), 1)));
    if let Some(count) = counts.get_mut(STALE_READ) {
        *count = staleness.stale;
    }
    counts
}

/// Counts the anomalies of any other check.
pub(super) fn counts_of_analysis(analysis: &Analysis) -> KindCounts {
    let cycles = analysis.isolation.iter().flat_map(|report| &report.anomalies).map(|it| (&*it.kind, 1));
    tally(analysis.violations.iter().map(|it| (it.kind, it.count)).chain(cycles))
}

pub(crate) fn tally<'a>(kinds: impl Iterator<Item = (&'a str, usize)>) -> KindCounts {
    kinds.fold(KindCounts::new(), |mut counts, (kind, count)| {
        *counts.entry(kind.to_owned()).or_default() += count;
        counts
    })
}
