//! Names the faults around an anomaly in time order: the one that was active during its first operation, which is
//! usually a write, and the most suspect one between that and its last operation.

use std::cmp::Reverse;

use ordeal_history::Operation;
use ordeal_history::display::{call_name, counted, moment};

use super::metrics::end_ns;
use crate::artifacts::FaultSpan;
use crate::plan::FaultKind;

/// As many as a diagnosis lists.
const CANDIDATES_MAX: usize = 8;

/// The faults that a headline names.
#[derive(Debug, Default)]
pub(super) struct FaultContext {
    /// Whole sentences, or nothing if no faults were recorded.
    text: String,
    /// When each named fault began. The diagnosis and the logs show it at the same time.
    pub(super) starts_ns: Vec<u64>,
}

impl FaultContext {
    /// Describes the time that `operations` span. If the last one `is_stale`, a partition that cut off its node
    /// explains more than a crash.
    pub(super) fn of(operations: &[&Operation], is_stale: bool, spans: &[FaultSpan]) -> FaultContext {
        let first = operations.iter().min_by_key(|it| it.invoked_ns);
        let last = operations.iter().max_by_key(|it| it.invoked_ns);
        let (Some(first), Some(last), false) = (first, last, spans.is_empty()) else {
            return FaultContext::default();
        };
        let cuts_off_last = |span: &FaultSpan| {
            let node = last.node.as_ref().and_then(|node| node.parse().ok());
            span.kind == FaultKind::Partition && node.is_some_and(|node| span.cuts_off(node))
        };
        let (ended, rest): (Vec<_>, Vec<_>) = spans
            .iter()
            .filter(|span| span.asked_ns() <= end_ns(last))
            .partition(|span| span.undone_ns().is_some_and(|ns| ns < first.invoked_ns));
        let (active, later): (Vec<_>, Vec<_>) =
            rest.into_iter().partition(|span| span.asked_ns() <= end_ns(first));
        let is_late = |span: &FaultSpan| span.asked_ns() > first.invoked_ns;
        let during = active.iter().copied().min_by_key(|span| {
            let is_partition = span.kind == FaultKind::Partition;
            (
                !cuts_off_last(span),
                !is_partition,
                is_late(span),
                destructiveness(span),
                Reverse(span.asked_ns()),
            )
        });
        // A crash may have cut the operation short.
        let crashes = active.iter().filter(|span| {
            span.stops_nodes()
                && during.is_some_and(|it| span.asked_ns() > it.asked_ns().max(first.invoked_ns))
        });
        let then = crashes.chain(&later).copied();
        let then = then.min_by_key(|span| (!(is_stale && cuts_off_last(span)), destructiveness(span)));
        let before = ended.into_iter().filter_map(|span| Some((span.undone_ns()?, span)));
        let before = before.max_by_key(|(ns, _)| *ns).filter(|_| during.or(then).is_none());

        let (first, last) = (name(first), name(last));
        let mut text = match (during, before) {
            (Some(span), _) => {
                let verb = if is_late(span) { "began, at" } else { "was active, since" };
                format!("During {first} {} {verb} {}", title(span), moment(span.asked_ns()))
            }
            (None, Some((ns, span))) => {
                format!("The last fault before {first}, {}, had ended at {}", title(span), moment(ns))
            }
            (None, None) if then.is_some() => format!("No fault was active during {first}"),
            (None, None) => format!("No fault came before {last}"),
        };
        text.extend(then.map(|span| format!(". Then came {}, at {}", title(span), moment(span.asked_ns()))));
        let others = active.len() + later.len() - during.iter().chain(&then).count();
        text.extend((others > 0).then(|| format!(" (and {})", counted(others, "other fault"))));
        let named = [before.map(|(_, span)| span), during, then].into_iter().flatten();
        FaultContext { text: text + ".", starts_ns: named.map(FaultSpan::asked_ns).collect() }
    }

    /// Lists the faults that may have caused a failure which only a check after all of them shows. Their order says
    /// nothing about that, so the most destructive ones are named.
    pub(super) fn of_final_check(spans: &[FaultSpan]) -> FaultContext {
        let mut named = Vec::from_iter(spans);
        named.sort_by_key(|span| destructiveness(span));
        named.truncate(CANDIDATES_MAX);
        named.sort_by_key(|span| span.asked_ns());
        let list =
            Vec::from_iter(named.iter().map(|span| format!("{} at {}", span.name, moment(span.asked_ns()))));
        let mut list = list.join(", ");
        if spans.len() > named.len() {
            list += &format!(", and {} more", spans.len() - named.len());
        }
        let text = match spans.len() {
            0 => String::new(),
            1 => format!("`ordeal shrink` shows whether the only fault is the cause: {list}."),
            count => format!(
                "Any of the {count} faults may be the cause, and `ordeal shrink` finds which: {list}."
            ),
        };
        FaultContext { text, starts_ns: named.into_iter().map(FaultSpan::asked_ns).collect() }
    }

    /// Returns a sentence, followed by those on the faults.
    pub(super) fn after(&self, sentence: &str) -> String {
        format!("{sentence} {}", self.text).trim_end().to_owned()
    }
}

/// Orders faults by how likely they are to cost data.
fn destructiveness(span: &FaultSpan) -> usize {
    let kinds = [FaultKind::Damage, FaultKind::Power, FaultKind::Kill, FaultKind::Disk, FaultKind::Partition];
    kinds.iter().position(|kind| *kind == span.kind).unwrap_or(kinds.len())
}

fn title(span: &FaultSpan) -> String {
    let kind = span.kind.to_string();
    if let Some(rest) = span.name.strip_prefix("packets ") {
        return format!("the packet fault ({rest})");
    }
    // `kill n3` names its kind, but `isolate n2 (…)` does not.
    match span.kind {
        _ if span.name.contains(&kind) => format!("the {}", span.name),
        FaultKind::Partition => format!("the partition {}", span.name),
        _ => format!("the {kind} fault ({})", span.name),
    }
}

/// The outline of a history has neither keys nor calls.
fn name(operation: &Operation) -> String {
    let noun = if operation.key.is_empty() { "operation" } else { call_name(&operation.call) };
    format!("{noun} {}", operation.id)
}

#[cfg(test)]
pub(super) mod tests {
    use ordeal_history::{Call, ClientId, OpId, Outcome};

    use super::*;
    use crate::cluster::Evidence;

    pub(in crate::verdict) fn span(kind: FaultKind, name: &str, from_ms: u64, until_ms: u64) -> FaultSpan {
        let [began, undone] = [from_ms, until_ms].map(|ms| {
            let ns = ms * 1_000_000;
            vec![Evidence { asked_ns: ns, applied_ns: ns, verified_ns: ns, proof: "seen".to_owned() }]
        });
        FaultSpan { fault: 0, kind, name: name.to_owned(), links: [].into(), began, undone }
    }

    #[test]
    fn a_final_check_names_the_most_destructive_faults_in_order() {
        let mut spans =
            Vec::from_iter((1..10).map(|at| span(FaultKind::Pause, "pause n2", at * 1_000, 10_000)));
        spans.push(span(FaultKind::Kill, "kill n1", 20_000, 21_000));
        let FaultContext { text, starts_ns } = FaultContext::of_final_check(&spans);
        assert_eq!(starts_ns, [1_u64, 2, 3, 4, 5, 6, 7, 20].map(|second| second * 1_000_000_000));
        assert!(text.ends_with("kill n1 at 20.000 s, and 2 more."), "{text}");
    }

    #[test]
    fn the_fault_at_the_write_precedes_later_ones() {
        let [write, read] = [(2, Call::Write("a".into())), (5, Call::Read)].map(|(second, call)| Operation {
            id: OpId(second),
            client: ClientId(1),
            key: "k".into(),
            call,
            invoked_ns: second * 1_000_000_000,
            returned: Some(((second + 1) * 1_000_000_000, Outcome::Unknown(String::new()))),
            node: None,
        });
        let cut = || span(FaultKind::Partition, "cut n1 | n2", 1_500, 3_500);
        let kill = |ms| span(FaultKind::Kill, "kill n1", ms, ms + 100);
        let pause = |ms| span(FaultKind::Pause, "pause n2", ms, ms + 100);
        let during = "During write #2 the partition cut n1 | n2 was active, since 1.500 s.";
        for (spans, expected) in [
            (vec![], ""),
            (vec![kill(7_000)], "No fault came before read #5."),
            (
                vec![kill(100), pause(900)],
                "The last fault before write #2, the pause n2, had ended at 1.000 s.",
            ),
            (vec![kill(100), cut(), kill(7_000)], during),
            (vec![cut(), kill(2_500)], &format!("{during} Then came the kill n1, at 2.500 s.")),
            (
                vec![cut(), pause(3_600), kill(4_000)],
                &format!("{during} Then came the kill n1, at 4.000 s (and 1 other fault)."),
            ),
            (vec![kill(2_500)], "During write #2 the kill n1 began, at 2.500 s."),
            (vec![kill(4_000)], "No fault was active during write #2. Then came the kill n1, at 4.000 s."),
        ] {
            assert_eq!(FaultContext::of(&[&read, &write], false, &spans).text, expected);
        }
    }
}
