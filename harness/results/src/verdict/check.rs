//! Ranks the checker's anomalies, and relates each to the faults that were active.

use std::cmp::Reverse;

use ordeal_client::wire::NodeId;
use ordeal_history::{Anomaly, AnomalyKind, History, OpId, Operation, Report, Verdict};

use super::metrics::end_ns;
use crate::artifacts::{AnomalyRecord, FaultSpan, RunVerdict, Summary};
use crate::diagnosis::fault_context::FaultContext;
use crate::diagnosis::interval::Interval;

pub(crate) const STALE_READ: &str = "stale read";
pub(crate) const NON_MONOTONIC: &str = "non-monotonic read";
pub(crate) const LOST_WRITE: &str = "lost write";
pub(crate) const LOST_UPDATE: &str = "lost update";
pub(crate) const DIVERGENT: &str = "divergent replicas";
/// The anomalies whose second operation is a write that their first one misses.
pub(crate) const MISSES: [&str; 4] = [STALE_READ, LOST_UPDATE, LOST_WRITE, "wrong compare-and-set"];

/// Returns the verdict of a history with `completed` completed operations. Without any, it cannot be valid.
#[must_use]
pub fn run_verdict(verdict: Verdict, completed: usize) -> RunVerdict {
    match verdict {
        Verdict::Invalid => RunVerdict::NotLinearizable,
        _ if completed == 0 => RunVerdict::NotJudged,
        Verdict::Valid => RunVerdict::Valid,
        Verdict::Unknown => RunVerdict::Unknown,
    }
}

/// Returns at most [`Summary::ANOMALIES_MAX`] anomalies: the most significant, then the others in the
/// checker's order.
#[must_use]
pub fn anomalies(report: &Report, history: &History, spans: &[FaultSpan]) -> Vec<AnomalyRecord> {
    let rank = |anomaly: &Anomaly| significance(anomaly, history, spans);
    // Ties go to the first.
    let best = report.anomalies.iter().rev().max_by_key(|anomaly| rank(anomaly));
    let others =
        report.anomalies.iter().filter(|anomaly| best.is_some_and(|best| !std::ptr::eq(best, *anomaly)));
    let ordered = best.into_iter().chain(others).take(Summary::ANOMALIES_MAX);
    ordered.map(|anomaly| record(anomaly, history, spans)).collect()
}

pub(crate) fn record(anomaly: &Anomaly, history: &History, spans: &[FaultSpan]) -> AnomalyRecord {
    let (kind, operations) = (anomaly.kind.words(), Vec::from_iter(anomaly.operations.iter().map(|op| op.0)));
    AnomalyRecord {
        kind: kind.to_owned(),
        key: anomaly.key.to_string(),
        sentence: faults_around(kind, &operations, history, spans).after(&full_stop(&anomaly.sentence)),
        operations,
        at_ns: anomaly.at_ns,
    }
}

/// Like [`record`], for an anomaly of a model without keys. Its first operation is the culprit.
pub(crate) fn named_record(
    kind: &str,
    sentence: &str,
    operations: Vec<u64>,
    history: &History,
    spans: &[FaultSpan],
) -> AnomalyRecord {
    let culprit = operations.first().and_then(|id| history.operation(OpId(*id)));
    let sentence = full_stop(&format!("{kind}: {sentence}"));
    AnomalyRecord {
        kind: kind.to_owned(),
        key: culprit.map(|it| it.key.to_string()).unwrap_or_default(),
        sentence: faults_around(kind, &operations, history, spans).after(&sentence),
        operations,
        at_ns: culprit.map_or(0, |it| it.answered_ns().unwrap_or(it.invoked_ns)),
    }
}

/// Returns the faults that the sentence of an anomaly names.
pub(crate) fn faults_around(kind: &str, ids: &[u64], history: &History, spans: &[FaultSpan]) -> FaultContext {
    // These name their own faults, because a job runs long after its operation has ended.
    if super::jobs::KINDS.contains(&kind) {
        return FaultContext::default();
    }
    // The further operations of these kinds only support the proof, and may be much older.
    let count = if is_stale(kind) || MISSES.contains(&kind) { 2 } else { ids.len() };
    let operations = Vec::from_iter(ids.iter().take(count).filter_map(|id| history.operation(OpId(*id))));
    // These cite no write, and the data may have gone at any time before their final reads.
    if let [read] | [read, _] = operations[..]
        && [DIVERGENT, "lost add", "wrong final value"].contains(&kind)
    {
        return FaultContext::within(&Interval::new(0, end_ns(read), format!("before {}", read.id)), spans);
    }
    FaultContext::of(&operations, spans)
}

/// Whether a kind of anomaly says no more than that a read returned old data.
pub(crate) fn is_stale(kind: &str) -> bool {
    [STALE_READ, NON_MONOTONIC].contains(&kind)
}

/// The criteria for the headline, in order of importance.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Significance {
    is_worse: bool,
    is_during_fault: bool,
    is_stale: bool,
    suspects: Reverse<usize>,
    is_cut_off: bool,
}

/// Ranks data loss above staleness. Stale reads come by the thousand, and those without a fault may show only ordinary
/// replication lag. Of equal anomalies, the one with the fewest suspect faults points best at its cause, and then one
/// whose node was cut off when it replied.
fn significance(anomaly: &Anomaly, history: &History, spans: &[FaultSpan]) -> Significance {
    let is_stale = anomaly.kind == AnomalyKind::StaleRead;
    let is_old = is_stale || anomaly.kind == AnomalyKind::NonMonotonicRead;
    // An unclassified anomaly makes a poor headline.
    let is_worse = !is_old && anomaly.kind != AnomalyKind::NotLinearizable;
    let culprit = culprit(anomaly, history);
    let from_ns = culprit.map_or(anomaly.at_ns, |operation| operation.invoked_ns);
    let node: Option<NodeId> = culprit.and_then(|operation| operation.node.as_ref()?.parse().ok());
    let active = Vec::from_iter(spans.iter().filter(|span| span.in_force(from_ns, anomaly.at_ns)));
    let cited = anomaly.operations.iter().filter_map(|&id| history.operation(id));
    let first_ns = cited.map(|operation| operation.invoked_ns).min().unwrap_or(from_ns);
    let suspects = spans.iter().filter(|span| span.in_force(first_ns, anomaly.at_ns)).count();
    Significance {
        is_worse,
        is_during_fault: !active.is_empty(),
        is_stale,
        suspects: Reverse(suspects.max(1)),
        is_cut_off: node.is_some_and(|node| active.iter().any(|span| span.cuts_off(node))),
    }
}

fn culprit<'a>(anomaly: &Anomaly, history: &'a History) -> Option<&'a Operation> {
    anomaly.operations.first().and_then(|&op| history.operation(op))
}

/// Capitalizes a sentence, unless it starts with a name like `n0`, and ends it with a full stop.
#[must_use]
pub fn full_stop(text: &str) -> String {
    let mut chars = text.chars();
    let is_name = text.as_bytes().get(1).is_some_and(u8::is_ascii_digit);
    let first = if is_name { None } else { chars.next() };
    let first = first.map(|first| first.to_uppercase().collect::<String>()).unwrap_or_default();
    let end = if text.ends_with(['.', '!', '?']) { "" } else { "." };
    format!("{first}{}{end}", chars.as_str())
}

#[cfg(test)]
mod tests {
    use ordeal_history::{Call, ClientId, Counts};
    use ordeal_lab::Shape;
    use ordeal_plan::FaultKind;

    use super::*;
    use crate::diagnosis::fault_context::tests::span;

    #[test]
    fn the_most_significant_anomaly_comes_first() {
        let read = |id: u64, at_ms: u64| Operation {
            id: OpId(id),
            client: ClientId(1),
            key: "k".into(),
            call: Call::Read,
            invoked_ns: at_ms * 1_000_000,
            returned: None,
            node: Some(format!("n{id}").into()),
        };
        let operations = vec![read(1, 1_000), read(2, 5_000), read(3, 5_100), read(4, 5_200), read(5, 9_000)];
        let broken = |kind, op: usize| Anomaly {
            key: "k".into(),
            kind,
            sentence: format!("#{op}"),
            operations: vec![OpId(op as u64)],
            at_ns: operations[op - 1].invoked_ns,
            late_ns: 0,
        };
        let mut cut = span(FaultKind::Partition, "isolate n3", 4_000, 6_000);
        cut.links = Shape::Isolate.links(&[3, 1, 2, 4, 5].map(NodeId));
        let spans = [cut, span(FaultKind::Kill, "kill n9", 8_000, 9_500)];
        let mut report = Report {
            verdict: Verdict::Invalid,
            counts: Counts::default(),
            keys: vec![],
            anomalies: (1..=5).map(|op| broken(AnomalyKind::StaleRead, op)).collect(),
            elapsed_ms: 0,
        };
        let history = History::new(operations.clone());
        let order = |report: &Report| -> Vec<u64> {
            anomalies(report, &history, &spans).iter().map(|record| record.operations[0]).collect()
        };
        assert_eq!(order(&report), [3, 1, 2, 4, 5], "n3 was cut off when it answered");
        report.anomalies.push(broken(AnomalyKind::NotLinearizable, 1));
        assert_eq!(order(&report), [3, 1, 2, 4, 5, 1], "what has no name tells least");
        report.anomalies.pop();
        report.anomalies.push(broken(AnomalyKind::LostUpdate, 1));
        assert_eq!(order(&report), [1, 1, 2, 3, 4, 5], "lost data is worse than old data");
        assert_eq!(anomalies(&report, &history, &spans)[0].kind, "lost update");
    }

    #[test]
    fn sentences_are_sentences() {
        assert_eq!(full_stop("a b"), "A b.");
        assert_eq!(full_stop("A b."), "A b.");
        assert_eq!(full_stop(""), ".");
    }
}
