//! Names the faults that may have caused an anomaly: those that were active in its [`Interval`].
//!
//! If only one node failed, they are narrowed to those that hit it. The order and the kinds of several faults do not tell
//! which one did the damage, so none is singled out. That takes an experiment, which is shrinking.

use ordeal_history::Operation;
use ordeal_history::display::{call_name, moment};
use ordeal_plan::FaultKind;

use super::interval::Interval;
use crate::artifacts::FaultSpan;
use crate::verdict::check::full_stop;
use crate::verdict::metrics::end_ns;

/// More faults than this are only counted, because a terminal would cut the list off.
const LISTED_MAX: usize = 4;

/// The faults that a headline blames.
#[derive(Debug, Default)]
pub(crate) struct FaultContext {
    /// Whole sentences, or nothing if no faults were recorded.
    text: String,
    /// When each of them began. The diagnosis and the logs show it at the same time.
    pub(crate) starts_ns: Vec<u64>,
}

impl FaultContext {
    /// Describes the faults of an interval, or the nearest one if it has none.
    pub(crate) fn within(interval: &Interval, spans: &[FaultSpan]) -> FaultContext {
        if spans.is_empty() {
            return FaultContext::default();
        }
        let Interval { from_ns, node, period, .. } = interval;
        let mut active = Vec::from_iter(spans.iter().filter(|span| is_active(span, interval)));
        active.sort_by_key(|span| span.asked_ns());
        let mut place = String::new();
        if let Some(node) = *node
            && active.iter().any(|span| span.hits(node))
            && !active.iter().all(|span| span.hits(node))
        {
            active.retain(|span| span.hits(node));
            place = format!(" on {node}");
        }
        let count = active.len();
        let text = match active[..] {
            [] => return FaultContext::nearest(interval, spans),
            [span] => {
                let preposition = if span.asked_ns() < *from_ns { "since" } else { "at" };
                let start = moment(span.asked_ns());
                format!("{period}, the only fault{place} was {}, {preposition} {start}", title(span))
            }
            _ if count <= LISTED_MAX => {
                format!(
                    "{period}, any of {count} faults{place} may be the cause: {}",
                    list(&active, Some(interval))
                )
            }
            _ => {
                let example = match interval.missed {
                    Some(_) if active[0].asked_ns() < *from_ns => {
                        format!(", such as {}", list(&active[..1], Some(interval)))
                    }
                    _ => String::new(),
                };
                format!(
                    "{period}, any of {count} faults{place} may be the cause{example}; `ordeal shrink` finds which"
                )
            }
        };
        FaultContext {
            text: full_stop(&text),
            starts_ns: active.iter().map(|span| span.asked_ns()).collect(),
        }
    }

    /// Describes the time that `operations` span, for an anomaly without a value to follow.
    pub(crate) fn of(operations: &[&Operation], spans: &[FaultSpan]) -> FaultContext {
        let first = operations.iter().min_by_key(|it| it.invoked_ns);
        let last = operations.iter().max_by_key(|it| end_ns(it));
        let (Some(first), Some(last)) = (first, last) else { return FaultContext::default() };
        let interval = |period| Interval::new(first.invoked_ns, end_ns(last), period);
        if first.id != last.id {
            return FaultContext::within(&interval(format!("from {} to {}", name(first), name(last))), spans);
        }
        let node = first.node.as_ref().and_then(|node| node.parse().ok());
        FaultContext::within(&Interval { node, ..interval(format!("during {}", name(first))) }, spans)
    }

    /// Describes a failure that only a check after all faults shows.
    pub(crate) fn of_final_check(spans: &[FaultSpan]) -> FaultContext {
        let all = Vec::from_iter(spans);
        let text = match all.len() {
            0 => String::new(),
            1 => format!("`ordeal shrink` shows whether the only fault is the cause: {}.", list(&all, None)),
            count => {
                let listed =
                    if count <= LISTED_MAX { format!(": {}", list(&all, None)) } else { String::new() };
                format!(
                    "Any of the {count} faults may be the cause, and `ordeal shrink` finds which{listed}."
                )
            }
        };
        FaultContext { text, starts_ns: spans.iter().map(FaultSpan::asked_ns).collect() }
    }

    /// Returns a sentence, followed by those on the faults.
    pub(crate) fn after(&self, sentence: &str) -> String {
        format!("{sentence} {}", self.text).trim_end().to_owned()
    }

    /// Describes an interval without faults. The effect of an earlier one may have been delayed, as that of a
    /// partition is until the old leader steps down.
    fn nearest(interval: &Interval, spans: &[FaultSpan]) -> FaultContext {
        let Interval { from_ns, until_ns, deadline_ns, node, period, .. } = interval;
        let earlier = spans.iter().filter(|span| span.asked_ns() <= *until_ns);
        let earlier = earlier.filter_map(|span| Some((span.undone_ns()?, span))).max_by_key(|(ns, _)| *ns);
        let later =
            spans.iter().filter(|span| *until_ns < span.asked_ns() && span.asked_ns() <= *deadline_ns);
        let later = later.min_by_key(|span| span.asked_ns());
        let is_nearer = |span: &FaultSpan| {
            earlier.is_none_or(|(ended_ns, _)| span.asked_ns() - until_ns < from_ns - ended_ns)
        };
        let (mut sequel, named) = match (earlier, later) {
            (_, Some(span)) if is_nearer(span) => {
                (format!("; next came {}, at {}", title(span), moment(span.asked_ns())), Some(span))
            }
            (Some((ended_ns, span)), _) => {
                (format!("; the last one, {}, had ended at {}", title(span), moment(ended_ns)), Some(span))
            }
            (None, _) => (", or earlier".to_owned(), None),
        };
        let mut starts_ns = Vec::from_iter(named.map(FaultSpan::asked_ns));
        if let Some(node) = *node
            && named.is_some_and(|span| !span.hits(node))
            && let Some(span) = spans.iter().rfind(|span| span.asked_ns() <= *until_ns && span.hits(node))
        {
            sequel += &format!("; the last on {node} was {}, at {}", title(span), moment(span.asked_ns()));
            starts_ns.insert(0, span.asked_ns());
        }
        FaultContext { text: format!("No fault was active {period}{sequel}."), starts_ns }
    }
}

/// A node that was started again misses operations until it is ready.
pub(super) fn is_active(span: &FaultSpan, interval: &Interval) -> bool {
    let ready_ns = span.undone.iter().map(|evidence| evidence.verified_ns).max();
    let ended_ns = if span.stops_nodes() { ready_ns } else { span.undone_ns() };
    span.asked_ns() <= interval.until_ns && ended_ns.is_none_or(|ended_ns| ended_ns >= interval.from_ns)
}

/// Lists faults, and marks those under which the missed operation of an interval ran.
fn list(spans: &[&FaultSpan], interval: Option<&Interval>) -> String {
    let mut entries = Vec::new();
    for span in spans {
        // The name of a partition, such as `cut n1 | n2`, does not say what it is.
        let name = if span.kind.category() == FaultKind::Partition { title(span) } else { span.name.clone() };
        let mut entry = format!("{name} at {}", moment(span.asked_ns()));
        if let Some(Interval { from_ns, missed: Some(noun), .. }) = interval
            && span.asked_ns() < *from_ns
        {
            entry += &format!(" (active at the {noun})");
        }
        entries.push(entry);
    }
    entries.join(", ")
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
pub(crate) mod tests {
    use ordeal_client::wire::NodeId;
    use ordeal_cluster::Evidence;
    use ordeal_history::{Call, ClientId, OpId, Outcome};

    use super::*;

    pub(crate) fn span(kind: FaultKind, name: &str, from_ms: u64, until_ms: u64) -> FaultSpan {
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
    fn the_failure_of_one_node_blames_the_faults_that_hit_it() {
        let spans = [
            span(FaultKind::Kill, "kill n3", 1_000, 2_000),
            span(FaultKind::Pause, "pause n12", 3_000, 4_000),
            span(FaultKind::Kill, "kill n1", 5_000, 6_000),
            span(FaultKind::Packets, "packets on all links: delay=5ms", 8_000, 9_000),
        ];
        for (node, from_s, until_s, starts_s, end) in [
            (1, 0, 7, &[5][..], "the only fault on n1 was the kill n1, at 5.000 s."),
            (1, 0, 9, &[5, 8], "packets on all links: delay=5ms at 8.000 s."),
            (2, 3, 7, &[3, 5], "any of 2 faults may be the cause: pause n12 at 3.000 s, kill n1 at 5.000 s."),
            (3, 7, 7, &[1, 5], "had ended at 6.000 s; the last on n3 was the kill n3, at 1.000 s."),
        ] {
            let interval = Interval::new(from_s * 1_000_000_000, until_s * 1_000_000_000, "then".to_owned());
            let FaultContext { text, starts_ns } =
                FaultContext::within(&Interval { node: Some(NodeId(node)), ..interval }, &spans);
            assert!(text.ends_with(end), "{text}");
            assert_eq!(Vec::from_iter(starts_ns.iter().map(|ns| ns / 1_000_000_000)), starts_s, "{text}");
        }
    }

    #[test]
    fn of_many_suspects_the_one_under_which_the_missed_operation_ran_is_named() {
        let spans = [1, 3, 4, 5, 6].map(|at| span(FaultKind::Kill, "kill n1", at * 1_000, at * 1_000 + 900));
        let interval = Interval::new(1_500_000_000, u64::MAX, "then".to_owned());
        let text = FaultContext::within(&Interval { missed: Some("removal"), ..interval }, &spans).text;
        assert!(text.contains("such as kill n1 at 1.000 s (active at the removal);"), "{text}");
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
