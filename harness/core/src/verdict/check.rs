//! Ranks the checker's anomalies, and relates each to the faults that were active.

use ordeal_history::display::call_name;
use ordeal_history::{Anomaly, AnomalyKind, History, OpId, Operation, Report, Verdict};

use crate::artifacts::{AnomalyRecord, FaultSpan, RunVerdict, Summary};
use crate::node_id::NodeId;
use crate::plan::{FaultKind, seconds};

/// The number of concurrent faults that a sentence names.
const FAULTS_NAMED: usize = 2;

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

pub(super) fn record(anomaly: &Anomaly, history: &History, spans: &[FaultSpan]) -> AnomalyRecord {
    let sentence = format!("{} {}", full_stop(&anomaly.sentence), in_force(anomaly, history, spans));
    AnomalyRecord {
        kind: anomaly.kind.words().to_owned(),
        key: anomaly.key.to_string(),
        sentence: sentence.trim_end().to_owned(),
        operations: anomaly.operations.iter().map(|op| op.0).collect(),
        at_ns: anomaly.at_ns,
    }
}

/// Like [`record`], for an anomaly of a model without keys. Its first operation is the culprit.
pub(super) fn named_record(
    kind: &str,
    sentence: &str,
    operations: Vec<u64>,
    history: &History,
    spans: &[FaultSpan],
) -> AnomalyRecord {
    let ids = Vec::from_iter(operations.iter().copied().map(OpId));
    let end_ns = |id: &OpId| history.operation(*id).map(|it| it.answered_ns().unwrap_or(it.invoked_ns));
    let anomaly = Anomaly {
        key: "".into(),
        kind: AnomalyKind::NotLinearizable,
        sentence: String::new(),
        at_ns: ids.first().and_then(end_ns).unwrap_or(0),
        operations: ids,
        late_ns: 0,
    };
    let during = |id| {
        let during = in_force_during(&format!("operation (#{id})"), &anomaly, history, spans);
        with_crashes(&anomaly.operations, |operation| operation.id.to_string(), &during, history, spans)
    };
    let faults = operations.first().map(during).unwrap_or_default();
    let sentence = format!("{} {faults}", full_stop(&format!("{kind}: {sentence}"))).trim_end().to_owned();
    let key = anomaly.operations.first().and_then(|id| history.operation(*id)).map(|it| it.key.to_string());
    AnomalyRecord {
        kind: kind.to_owned(),
        key: key.unwrap_or_default(),
        sentence,
        operations,
        at_ns: anomaly.at_ns,
    }
}

/// Ranks data loss above staleness, then by fault: the replying node was cut off, a partition, any fault.
/// Stale reads come by the thousand, and most show only ordinary replication lag.
fn significance(anomaly: &Anomaly, history: &History, spans: &[FaultSpan]) -> (bool, u8, bool) {
    let is_stale = anomaly.kind == AnomalyKind::StaleRead;
    let is_old = is_stale || anomaly.kind == AnomalyKind::NonMonotonicRead;
    // An unclassified anomaly makes a poor headline.
    let is_worse = !is_old && anomaly.kind != AnomalyKind::NotLinearizable;
    let culprit = culprit(anomaly, history);
    let from_ns = culprit.map_or(anomaly.at_ns, |operation| operation.invoked_ns);
    let node: Option<NodeId> = culprit.and_then(|operation| operation.node.as_ref()?.parse().ok());
    let rank = |span: &FaultSpan| match span.kind {
        FaultKind::Partition if node.is_some_and(|node| span.cuts_off(node)) => 3,
        FaultKind::Partition => 2,
        _ => 1,
    };
    let active = spans.iter().filter(|span| span.in_force(from_ns, anomaly.at_ns));
    (is_worse, active.map(rank).max().unwrap_or(0), is_stale)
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

/// Names the faults between a write and the first read that lacks it, the most destructive first.
pub(super) fn faults_of_loss((from_ns, until_ns): (u64, u64), spans: &[FaultSpan]) -> String {
    let mut between = Vec::from_iter(spans.iter().filter(|span| span.in_force(from_ns, until_ns)));
    between.sort_by_key(|span| (destructiveness(span), span.applied_ns() < from_ns));
    let name = |span: &&FaultSpan| match span.applied_ns() {
        ns if ns < from_ns => format!("{} (active since {})", title(span), at(ns)),
        ns => format!("{} at {}", title(span), at(ns)),
    };
    let named = Vec::from_iter(between.iter().take(FAULTS_NAMED).map(name)).join(" and ");
    match between.len() {
        0 => before("write", from_ns, spans),
        1..=FAULTS_NAMED => format!("Before it was first missed came {named}."),
        count => format!("Before it was first missed came {named} (and {} more).", count - FAULTS_NAMED),
    }
}

/// Orders faults by how likely they are to cost data.
fn destructiveness(span: &FaultSpan) -> usize {
    let kinds = [FaultKind::Damage, FaultKind::Power, FaultKind::Kill, FaultKind::Disk, FaultKind::Partition];
    kinds.iter().position(|kind| *kind == span.kind).unwrap_or(kinds.len())
}

/// Names the faults that were active during the culprit, and any crash since the operation that it contradicts.
fn in_force(anomaly: &Anomaly, history: &History, spans: &[FaultSpan]) -> String {
    let during = in_force_during(culprit(anomaly, history).map_or("time", noun), anomaly, history, spans);
    let pair = &anomaly.operations[..anomaly.operations.len().min(2)];
    with_crashes(pair, |operation| format!("the {}", noun(operation)), &during, history, spans)
}

/// Puts the crash that happened between the first and the last of some operations before `during`.
fn with_crashes(
    ids: &[OpId],
    name: impl Fn(&Operation) -> String,
    during: &FaultSentence,
    history: &History,
    spans: &[FaultSpan],
) -> String {
    let operations = || ids.iter().filter_map(|&id| history.operation(id));
    let ends = operations().min_by_key(|it| it.invoked_ns).zip(operations().max_by_key(|it| it.invoked_ns));
    let crashes = ends.map(|(first, last)| {
        let is_between = |span: &&FaultSpan| (first.invoked_ns..last.invoked_ns).contains(&span.applied_ns());
        Vec::from_iter(spans.iter().filter(is_between).filter(|span| span.stops_nodes()))
    });
    let crashes = crashes.unwrap_or_default();
    let (Some((first, last)), Some(worst)) = (ends, crashes.iter().min_by_key(|span| destructiveness(span)))
    else {
        return during.text.clone();
    };
    let others = if crashes.len() > 1 { format!(" (and {} more)", crashes.len() - 1) } else { String::new() };
    let is_ambiguous = name(first) == name(last);
    let [first, last] = [first, last].map(|it| if is_ambiguous { it.id.to_string() } else { name(it) });
    let time = at(worst.applied_ns());
    let crash = format!("Between {first} and {last} came {}, at {time}{others}.", title(worst));
    if during.has_active { format!("{crash} {}", during.text) } else { crash }
}

/// A sentence about the faults during an operation.
struct FaultSentence {
    text: String,
    has_active: bool,
}

/// Names the faults that were active during the culprit, or else the nearest one. `noun` is the noun for the culprit.
fn in_force_during(noun: &str, anomaly: &Anomaly, history: &History, spans: &[FaultSpan]) -> FaultSentence {
    let from_ns = culprit(anomaly, history).map_or(anomaly.at_ns, |operation| operation.invoked_ns);
    let mut active: Vec<&FaultSpan> =
        spans.iter().filter(|span| span.in_force(from_ns, anomaly.at_ns)).collect();
    // A partition explains most.
    active.sort_by_key(|span| span.kind != FaultKind::Partition);
    if active.is_empty() {
        let text = afterwards(noun, anomaly, history, spans).unwrap_or_else(|| before(noun, from_ns, spans));
        return FaultSentence { text, has_active: false };
    }
    let mut sentence = format!("During that {noun} ");
    for (index, span) in active.iter().enumerate().take(FAULTS_NAMED) {
        let joint = if index == 0 { "" } else { ", and " };
        let verb = match (span.applied_ns() <= from_ns, index) {
            (true, 0) => " had been active since",
            (true, _) => " since",
            (false, _) => " began at",
        };
        sentence += &format!("{joint}{}{verb} {}", title(span), at(span.applied_ns()));
    }
    let text = match active.len().saturating_sub(FAULTS_NAMED) {
        0 => sentence + ".",
        others => format!("{sentence} (and {others} more)."),
    };
    FaultSentence { text, has_active: true }
}

/// Names a fault between an acknowledged write and the operation that revealed its loss.
fn afterwards(noun: &str, anomaly: &Anomaly, history: &History, spans: &[FaultSpan]) -> Option<String> {
    let returned = |&op: &OpId| history.operation(op)?.returned.as_ref().map(|(at_ns, _)| *at_ns);
    let shown_ns = anomaly.operations.iter().filter_map(returned).max()?;
    let between = spans.iter().filter(|span| (anomaly.at_ns..shown_ns).contains(&span.applied_ns()));
    let last = between.max_by_key(|span| span.applied_ns())?;
    let at = at(last.applied_ns());
    Some(format!(
        "No fault was active during that {noun}; between it and the reply that revealed the anomaly came {}, at {at}.",
        title(last)
    ))
}

fn before(noun: &str, from_ns: u64, spans: &[FaultSpan]) -> String {
    if spans.is_empty() {
        // A history file may not record its faults.
        return String::new();
    }
    let ended = spans.iter().filter_map(|span| Some((span.undone_ns()?, span)));
    match ended.filter(|(undone_ns, _)| *undone_ns <= from_ns).max_by_key(|(undone_ns, _)| *undone_ns) {
        None => format!("No fault had been active before that {noun}."),
        Some((undone_ns, span)) => format!(
            "No fault was active during that {noun}; the last one, {}, had ended at {}.",
            title(span),
            at(undone_ns)
        ),
    }
}

fn title(span: &FaultSpan) -> String {
    let kind = span.kind.to_string();
    if let Some(rest) = span.name.strip_prefix("packets ") {
        return format!("the packet fault ({rest})");
    }
    // `kill n3` names its kind, but `isolate n2 (…)` does not.
    if span.name.contains(&kind) { format!("the {}", span.name) } else { format!("the {kind} {}", span.name) }
}

fn noun(operation: &Operation) -> &'static str {
    call_name(&operation.call)
}

fn at(ns: u64) -> String {
    seconds(ns / 1_000_000)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use ordeal_history::{Answer, Call, Claim, ClientId, Counts, Outcome};

    use super::*;
    use crate::cluster::Evidence;
    use crate::lab::Shape;

    fn span(kind: FaultKind, name: &str, from_ms: u64, until_ms: u64) -> FaultSpan {
        let evidence = |ms: u64| {
            let ns = ms * 1_000_000;
            vec![Evidence { asked_ns: ns, applied_ns: ns, verified_ns: ns, proof: "seen".to_owned() }]
        };
        FaultSpan {
            fault: 0,
            kind,
            name: name.to_owned(),
            links: BTreeSet::new(),
            began: evidence(from_ms),
            undone: evidence(until_ms),
        }
    }

    fn check(spans: &[FaultSpan], expected: &str) {
        let read = Operation {
            id: OpId(1),
            client: ClientId(1),
            key: "k".into(),
            call: Call::Read,
            invoked_ns: 12_500_000_000,
            returned: None,
            node: None,
        };
        let anomaly = Anomaly {
            key: "k".into(),
            kind: AnomalyKind::StaleRead,
            sentence: "the read is stale".to_owned(),
            operations: vec![OpId(1)],
            at_ns: 12_600_000_000,
            late_ns: 0,
        };
        assert_eq!(in_force(&anomaly, &History { operations: vec![read] }, spans), expected);
    }

    #[test]
    fn the_sentence_names_what_was_in_force() {
        let cut = span(FaultKind::Partition, "isolate n2 (n2 | n1 n3)", 12_100, 13_000);
        let kill = span(FaultKind::Kill, "kill n3", 12_550, 14_000);
        let early = span(FaultKind::Pause, "pause n1", 3_000, 4_000);
        let late = span(FaultKind::Pause, "pause n1", 20_000, 21_000);
        check(
            std::slice::from_ref(&cut),
            "During that read the partition isolate n2 (n2 | n1 n3) had been active since 12.100 s.",
        );
        check(
            &[early.clone(), cut, kill, late.clone()],
            "During that read the partition isolate n2 (n2 | n1 n3) had been active since 12.100 s, \
             and the kill n3 began at 12.550 s.",
        );
        check(
            &[early, late.clone()],
            "No fault was active during that read; the last one, the pause n1, had ended at 4.000 s.",
        );
        check(&[late], "No fault had been active before that read.");
    }

    #[test]
    fn a_later_loss_names_the_fault_in_between() {
        let operation = |id: u64, call: Call, at_ms: u64, answer: Answer| Operation {
            id: OpId(id),
            client: ClientId(1),
            key: "k".into(),
            call,
            invoked_ns: at_ms * 1_000_000,
            returned: Some(((at_ms + 1) * 1_000_000, Outcome::Ok(answer, Claim::default()))),
            node: None,
        };
        let write = operation(1, Call::Write("a".into()), 1_000, Answer::Done);
        let read = operation(2, Call::Read, 5_000, Answer::Value(None));
        let anomaly = Anomaly {
            key: "k".into(),
            kind: AnomalyKind::LostUpdate,
            sentence: "the write is lost".to_owned(),
            operations: vec![OpId(1), OpId(2)],
            at_ns: 1_001_000_000,
            late_ns: 0,
        };
        let power = span(FaultKind::Power, "power failure of n1", 3_000, 3_100);
        let spans = [span(FaultKind::Partition, "cut n1 | n2", 500, 6_000), power];
        let text = in_force(&anomaly, &History { operations: vec![write, read] }, &spans);
        assert!(
            text.starts_with("Between the write and the read came the power failure of n1, at 3.000 s."),
            "{text}"
        );
        let text = faults_of_loss((1_000_000_000, 5_000_000_000), &spans);
        assert!(text.contains("came the power failure of n1 at 3.000 s and the partition"), "{text}");
    }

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
        let history = History { operations: operations.clone() };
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
