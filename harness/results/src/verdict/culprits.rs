//! The operations that show the anomalies of a history, which a filter selects with `anomaly:`.
//!
//! A *culprit* is the operation whose result is wrong, such as the read that is stale. The other operations of a
//! counterexample only prove that.

use std::collections::{BTreeMap, BTreeSet};

use ordeal_history::check::{Analysis, Checked};
use ordeal_history::{Report, Staleness, check_guarantees};

use super::check::STALE_READ;
use super::workload::ranked;
use crate::diagnosis::impact::Impact;

/// The ids of the culprits, by the kind of their anomaly. That includes the kinds that the promise permits.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Culprits(BTreeMap<String, BTreeSet<u64>>);

impl Culprits {
    /// Returns those of any check. `final_from_ns` is the time at which the final reads began, if the history has any.
    #[must_use]
    pub fn of_checked(checked: &Checked, final_from_ns: Option<u64>) -> Culprits {
        let Some(report) = &checked.report else { return Culprits::of_analysis(&checked.analysis) };
        if report.anomalies.is_empty() {
            return Culprits::default();
        }
        let (_, impact) = ranked(report, &checked.history, &[], final_from_ns);
        Culprits::of_report(report, &check_guarantees(&checked.history, report).staleness, impact.as_ref())
    }

    /// Returns those of a check of linearizability.
    ///
    /// The checker reports only the first anomalies of a key, and sees a lost write as a stale read. `staleness` has the
    /// other stale reads, and `impact` has the losses.
    pub(super) fn of_report(report: &Report, staleness: &Staleness, impact: Option<&Impact>) -> Culprits {
        let mut culprits = Culprits::default();
        for anomaly in &report.anomalies {
            culprits.add(anomaly.kind.words(), anomaly.operations.first().map(|id| id.0));
        }
        culprits.add(STALE_READ, staleness.stale_reads.iter().map(|id| id.0));
        if let Some(impact) = impact {
            for violation in impact.counted_violations() {
                if !culprits.0.contains_key(violation.kind) {
                    culprits.add(violation.kind, violation.culprits.iter().copied());
                }
            }
            if !culprits.0.contains_key(&impact.lead.kind) {
                culprits.add(&impact.lead.kind, impact.lead.operations.first().copied());
            }
        }
        culprits
    }

    /// Returns those of any other check.
    #[must_use]
    pub fn of_analysis(analysis: &Analysis) -> Culprits {
        let mut culprits = Culprits::default();
        for violation in &analysis.violations {
            culprits.add(violation.kind, violation.culprits.iter().copied());
        }
        for anomaly in analysis.isolation.iter().flat_map(|report| &report.anomalies) {
            culprits.add(&anomaly.kind, anomaly.transactions.first().map(|transaction| transaction.id));
        }
        // A model of the user's names no kinds.
        if culprits.0.is_empty() {
            culprits.add("violation", analysis.counterexample.first().copied());
        }
        for (kind, ids) in &analysis.permitted_culprits {
            culprits.add(kind, ids.iter().copied());
        }
        culprits
    }

    /// Returns each kind with its culprits.
    pub fn by_kind(&self) -> impl Iterator<Item = (&str, &BTreeSet<u64>)> {
        self.0.iter().map(|(kind, ids)| (kind.as_str(), ids))
    }

    fn add(&mut self, kind: &str, ids: impl IntoIterator<Item = u64>) {
        let mut ids = ids.into_iter().peekable();
        if ids.peek().is_some() {
            self.0.entry(kind.to_owned()).or_default().extend(ids);
        }
    }
}
