//! Names the faults that may have caused an anomaly: those that were active in its [`Interval`].
//!
//! The order and the kinds of several faults do not tell which one did the damage, so none is then singled out.

use ordeal_history::Operation;
use ordeal_history::display::{call_name, moment};
use ordeal_plan::FaultKind;

use super::check::full_stop;
use super::interval::Interval;
use super::metrics::end_ns;
use crate::artifacts::FaultSpan;

/// As many as a diagnosis lists.
const CANDIDATES_MAX: usize = 8;
/// More faults than this are only counted, because a terminal would cut the list off.
const LISTED_MAX: usize = 4;

/// The faults that a headline blames.
#[derive(Debug, Default)]
pub(super) struct FaultContext {
    /// Whole sentences, or nothing if no faults were recorded.
    text: String,
    /// When each of them began. The diagnosis and the logs show it at the same time.
    pub(super) starts_ns: Vec<u64>,
}

impl FaultContext {
    /// Describes the faults of an interval, or the nearest one if it has none.
    pub(super) fn within(interval: &Interval, spans: &[FaultSpan]) -> FaultContext {
        if spans.is_empty() {
            return FaultContext::default();
        }
        let Interval { from_ns, until_ns, period, .. } = interval;
        let is_active = |span: &&FaultSpan| {
            span.asked_ns() <= *until_ns && span.undone_ns().is_none_or(|undone_ns| undone_ns >= *from_ns)
        };
        let mut active = Vec::from_iter(spans.iter().filter(is_active));
        active.sort_by_key(|span| span.asked_ns());
        let text = match active[..] {
            [] => return FaultContext::nearest(interval, spans),
            [span] => {
                let preposition = if span.asked_ns() < *from_ns { "since" } else { "at" };
                format!(
                    "{period}, the only fault was {}, {preposition} {}",
                    title(span),
                    moment(span.asked_ns())
                )
            }
            _ if active.len() <= LISTED_MAX => {
                format!("{period}, any of {} faults may be the cause: {}", active.len(), list(&active))
            }
            _ => format!(
                "{period}, any of {} faults may be the cause; `ordeal shrink` finds which",
                active.len()
            ),
        };
        FaultContext {
            text: full_stop(&text),
            starts_ns: active.iter().map(|span| span.asked_ns()).collect(),
        }
    }

    /// Describes the time that `operations` span, for an anomaly without a value to follow.
    pub(super) fn of(operations: &[&Operation], spans: &[FaultSpan]) -> FaultContext {
        let first = operations.iter().min_by_key(|it| it.invoked_ns);
        let last = operations.iter().max_by_key(|it| end_ns(it));
        let (Some(first), Some(last)) = (first, last) else { return FaultContext::default() };
        let period = if first.id == last.id {
            format!("during {}", name(first))
        } else {
            format!("from {} to {}", name(first), name(last))
        };
        FaultContext::within(&Interval::new(first.invoked_ns, end_ns(last), period), spans)
    }

    /// Lists the faults that may have caused a failure which only a check after all of them shows. Their order says
    /// nothing about that, so the most destructive ones are named.
    pub(super) fn of_final_check(spans: &[FaultSpan]) -> FaultContext {
        let mut named = Vec::from_iter(spans);
        named.sort_by_key(|span| destructiveness(span));
        named.truncate(CANDIDATES_MAX);
        named.sort_by_key(|span| span.asked_ns());
        let mut list = list(&named);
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

    /// Describes an interval without faults. The effect of an earlier one may have been delayed, as that of a
    /// partition is until the old leader steps down.
    fn nearest(interval: &Interval, spans: &[FaultSpan]) -> FaultContext {
        let Interval { from_ns, until_ns, deadline_ns, period } = interval;
        let earlier = spans.iter().filter(|span| span.asked_ns() <= *until_ns);
        let earlier = earlier.filter_map(|span| Some((span.undone_ns()?, span))).max_by_key(|(ns, _)| *ns);
        let later =
            spans.iter().filter(|span| *until_ns < span.asked_ns() && span.asked_ns() <= *deadline_ns);
        let later = later.min_by_key(|span| span.asked_ns());
        let is_nearer = |span: &FaultSpan| {
            earlier.is_none_or(|(ended_ns, _)| span.asked_ns() - until_ns < from_ns - ended_ns)
        };
        let (sequel, named) = match (earlier, later) {
            (_, Some(span)) if is_nearer(span) => {
                (format!("; next came {}, at {}", title(span), moment(span.asked_ns())), Some(span))
            }
            (Some((ended_ns, span)), _) => {
                (format!("; the last one, {}, had ended at {}", title(span), moment(ended_ns)), Some(span))
            }
            (None, _) => (", or earlier".to_owned(), None),
        };
        FaultContext {
            text: format!("No fault was active {period}{sequel}."),
            starts_ns: named.into_iter().map(FaultSpan::asked_ns).collect(),
        }
    }
}

fn list(spans: &[&FaultSpan]) -> String {
    let mut entries = Vec::new();
    for span in spans {
        // The name of a partition, such as `cut n1 | n2`, does not say what it is.
        let name = if span.kind.category() == FaultKind::Partition { title(span) } else { span.name.clone() };
        entries.push(format!("{name} at {}", moment(span.asked_ns())));
    }
    entries.join(", ")
}

/// Orders faults by how likely they are to cost data.
fn destructiveness(span: &FaultSpan) -> usize {
    let kinds = [FaultKind::Damage, FaultKind::Power, FaultKind::Kill, FaultKind::Disk, FaultKind::Partition];
    kinds.iter().position(|kind| *kind == span.kind.category()).unwrap_or(kinds.len())
}

fn title(span: &FaultSpan) -> String {
    let kind = span.kind.category().to_string();
    if let Some(rest) = span.name.strip_prefix("packets ") {
        return format!("the packet fault ({rest})");
    }
    // `kill n3` names its kind, but `isolate n2 (…)` does not.
    match span.kind.category() {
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
    use ordeal_cluster::Evidence;
    use ordeal_history::{Call, ClientId, OpId, Outcome};

    use super::*;

    pub(in crate::verdict) fn span(kind: FaultKind, name: &str, from_ms: u64, until_ms: u64) -> FaultSpan {
        let [began, undone] = [from_ms, until_ms].map(|ms| {
            let ns = ms * 1_000_000;
            vec![Evidence {
                asked_ns: ns,
                applied_ns: ns,
                verified_ns: ns,
                proof: "seen".to_owned(),
                unsynced: Vec::new(),
            }]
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
    fn only_the_faults_from_the_first_operation_to_the_last_are_blamed() {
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
        for (spans, starts_ms, end) in [
            (vec![], vec![], ""),
            (vec![kill(7_000)], vec![], "No fault was active from write #2 to read #5, or earlier."),
            (vec![kill(100), pause(900)], vec![900], "the last one, the pause n2, had ended at 1.000 s."),
            (
                vec![kill(100), cut(), kill(7_000)],
                vec![1_500],
                "was the partition cut n1 | n2, since 1.500 s.",
            ),
            (vec![kill(4_000)], vec![4_000], "the only fault was the kill n1, at 4.000 s."),
            (
                vec![pause(3_600), kill(4_000)],
                vec![3_600, 4_000],
                "any of 2 faults may be the cause: pause n2 at 3.600 s, kill n1 at 4.000 s.",
            ),
            (
                vec![cut(), kill(2_500), kill(3_000), pause(3_600), kill(4_000)],
                vec![1_500, 2_500, 3_000, 3_600, 4_000],
                "any of 5 faults may be the cause; `ordeal shrink` finds which.",
            ),
        ] {
            let FaultContext { text, starts_ns } = FaultContext::of(&[&read, &write], &spans);
            assert!(text.ends_with(end) && text.is_empty() == end.is_empty(), "{text}");
            assert_eq!(Vec::from_iter(starts_ns.iter().map(|ns| ns / 1_000_000)), starts_ms, "{text}");
        }
    }
}
