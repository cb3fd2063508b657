//! Merges the results of checking a history in parts, each of which has all operations on its keys.
//!
//! The merged result is identical to that of a single check. Only the operations that anomalies name are kept
//! in memory.

use ordeal_history::check::Analysis;
use ordeal_history::display::Notation;
use ordeal_history::{Certificate, Guarantees, History, Operation, Report, Tally};

use super::availability::RequestLog;
use super::check::anomalies;
use super::failing::{Failing, failing, with_proofs};
use super::kind_counts::{KindCounts, counts_of_report};
use super::workload::ranked;
use crate::artifacts::{AnomalyRecord, FaultSpan};
use crate::diagnosis::impact::Impact;

/// The results of the parts checked so far.
#[derive(Default)]
pub struct PartialCheck {
    reports: Vec<Report>,
    /// The operations that anomalies name.
    named: Vec<Operation>,
    /// That of the history, which all parts share.
    notation: Notation,
    /// The counterexamples of each part's first anomalies.
    failing: Vec<Failing>,
    tally: Tally,
    /// The input of the availability metrics.
    requests: RequestLog,
    /// The effect of the gravest anomaly of each part.
    impacts: Vec<Impact>,
}

/// The result for the whole history.
pub struct MergedCheck {
    /// The verdict, with the most significant anomaly as its reason.
    pub analysis: Analysis,
    /// The anomalies, the most significant first.
    pub anomalies: Vec<AnomalyRecord>,
    /// The number of anomalies that the checker has reported, which may be more.
    pub anomalies_count: usize,
    /// The number of all anomalies by kind.
    pub counts: KindCounts,
    /// The effect of the gravest anomaly.
    pub impact: Option<Impact>,
    /// The counterexample of each anomaly.
    pub failing: Vec<Failing>,
    /// The weaker consistency guarantees.
    pub guarantees: Guarantees,
    /// The input of the availability metrics. Empty unless the history belongs to a run.
    pub requests: RequestLog,
    /// How to write the times and the clients of the history.
    pub notation: Notation,
}

impl PartialCheck {
    /// Returns the result of one part. Given the number of `shards` of a run, it also collects availability data.
    /// `final_from_ns` is the time at which the final reads began, if the history has any.
    #[must_use]
    pub fn of(
        history: &History,
        mut report: Report,
        spans: &[FaultSpan],
        shards: Option<u32>,
        final_from_ns: Option<u64>,
    ) -> PartialCheck {
        let mut part = PartialCheck { notation: history.notation.clone(), ..PartialCheck::default() };
        if let Some(shards) = shards {
            part.requests.add(history, shards);
        }
        let named = report.anomalies.iter().flat_map(|anomaly| &anomaly.operations);
        part.named.extend(named.filter_map(|&op| history.operation(op)).cloned());
        let (proven, impact) = std::thread::scope(|scope| {
            scope.spawn(|| part.tally.add(history, &report));
            // The anomalies that get a proof in the merged result are among those that get one in their part.
            let (ranked, impact) = ranked(&report, history, spans, final_from_ns);
            // The gravest one is rewritten only if it also leads the merged result, so both of its forms need a proof.
            let mut proven = failing(&anomalies(&report, history, spans), &report, history);
            if let Some(lead) = ranked.first() {
                // A proof takes a pass over the history, and depends only on the operations.
                let is_same =
                    |known: &&Failing| known.operations == lead.operations && !known.core.is_empty();
                match proven.iter().find(is_same) {
                    Some(known) => proven.push(known.clone().reworded(lead)),
                    None => proven.extend(failing(&ranked[..1], &report, history)),
                }
            }
            (proven, impact)
        });
        part.impacts.extend(impact);
        part.failing.extend(proven.into_iter().filter(|failing| !failing.core.is_empty()));
        for key in &mut report.keys {
            if let Certificate::Order(_) = key.certificate {
                key.certificate = Certificate::None;
            }
        }
        part.reports.push(report);
        part
    }

    /// Adds the parts of another result.
    pub fn join(&mut self, other: PartialCheck) {
        self.reports.extend(other.reports);
        self.named.extend(other.named);
        self.notation = other.notation;
        self.failing.extend(other.failing);
        self.impacts.extend(other.impacts);
        self.tally.join(other.tally);
        self.requests.join(other.requests);
    }

    /// Merges the parts.
    #[must_use]
    pub fn finish(mut self, spans: &[FaultSpan]) -> MergedCheck {
        let report = Report::of_parts(self.reports);
        self.named.sort_by_key(|operation| operation.id);
        self.named.dedup_by_key(|operation| operation.id);
        let named = History { operations: self.named, notation: self.notation.clone() };
        let mut anomalies = anomalies(&report, &named, spans);
        let is_first = |it: &Impact| anomalies.first().is_some_and(|first| first.operations == it.origin);
        let leading = self.impacts.into_iter().filter(|impact| impact.is_lasting() || is_first(impact));
        let impact = leading.min_by_key(|impact| (!impact.is_lasting(), impact.effect, impact.vagueness()));
        impact.iter().for_each(|impact| impact.promote(&mut anomalies));
        let failing = with_proofs(&anomalies, |record| {
            let mut failing = self.failing.iter();
            failing
                .find(|known| known.operations == record.operations && known.sentence == record.sentence)
                .cloned()
        });
        let guarantees = self.tally.finish(&named, &report);
        let mut analysis = Analysis::from(&report);
        // The same headline as at the end of the run.
        if let Some(first) = anomalies.first() {
            analysis.set_verdict(report.verdict, &first.sentence);
            analysis.counterexample.clone_from(&first.operations);
        }
        let counts = counts_of_report(&report, &guarantees.staleness);
        MergedCheck {
            analysis,
            anomalies_count: report.anomalies.len().max(anomalies.len()),
            anomalies,
            counts,
            impact,
            failing,
            guarantees,
            requests: self.requests,
            notation: self.notation,
        }
    }
}
