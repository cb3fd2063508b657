//! A lane for each node: when it was down, paused or leading, and what it did to its files.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufRead, BufReader};

use ordeal_base::text::head;
use ordeal_client::wire::NodeId;
use ordeal_plan::{FaultKind, NodeNames};
use ordeal_results::artifacts::{Event, FaultSpan, RunDir, spans};
use serde::{Deserialize, Serialize};

use super::leaders::Leadership;

/// More lanes would leave no room for the operations.
const LANES_MAX: usize = 9;
const SPANS_MAX: usize = 1_000;
const MARKS_MAX: usize = 1_500;
const LABEL_CHARS: usize = 60;
/// The calls that are drawn. Writes and syncs are so frequent that they would hide these.
const CALLS: [&str; 6] = ["create", "mkdir", "link", "remove", "rename", "truncate"];

/// The lane of a node. Times are nanoseconds of the run.
#[derive(Default, Serialize)]
pub(super) struct NodeLane {
    name: String,
    /// Later ones are drawn over earlier ones.
    spans: Vec<Span>,
    /// The times and descriptions of file-system calls.
    marks: Vec<(u64, String)>,
}

#[derive(Serialize)]
struct Span {
    /// `leader`, `disk`, `paused` or `down`.
    state: &'static str,
    label: String,
    from: u64,
    until: Option<u64>,
}

/// A line of `observations.jsonl`.
#[derive(Deserialize)]
struct Observed {
    at_ns: u64,
    node: NodeId,
    class: String,
    #[serde(default)]
    text: String,
}

/// Returns the lanes of a run. Of too many calls, those nearest to `focus_ns` are kept. It also ends each
/// of the `terms` when its node goes down.
pub(super) fn of_run(
    dir: &RunDir,
    names: &NodeNames,
    events: &[Event],
    terms: &mut [Leadership],
    focus_ns: u64,
) -> Vec<NodeLane> {
    let faults = spans(events);
    let mut lanes =
        Vec::from_iter(dir.logged_nodes().into_iter().map(|name| NodeLane { name, ..NodeLane::default() }));
    lanes.truncate(LANES_MAX);
    let mut downs: BTreeMap<String, Vec<Span>> = BTreeMap::new();
    let lines = File::open(dir.observations()).into_iter().flat_map(|file| BufReader::new(file).lines());
    for seen in lines.map_while(Result::ok).filter_map(|line| serde_json::from_str::<Observed>(&line).ok()) {
        let (name, call) = (seen.node.to_string(), seen.class.split(' ').next().unwrap_or_default());
        match call {
            "exit" => downs.entry(name).or_default().push(Span::new("down", "down", seen.at_ns, None)),
            "start" => {
                if let Some(down) = downs.get_mut(&name).and_then(|spans| spans.last_mut()) {
                    down.until.get_or_insert(seen.at_ns);
                }
            }
            _ if CALLS.contains(&call) => {
                if let Some(lane) = lanes.iter_mut().find(|lane| lane.name == name) {
                    lane.marks.push((seen.at_ns, head(&format!("{call} {}", seen.text), LABEL_CHARS)));
                }
            }
            _ => {}
        }
    }
    // Scenarios and earlier releases do not record exits.
    let has_exits = !downs.is_empty();
    for lane in &mut lanes {
        let hits = |fault: &&FaultSpan| {
            fault.name.split(|it: char| !it.is_alphanumeric()).any(|word| word == lane.name)
        };
        let mut others = Vec::from_iter(faults.iter().filter(hits).filter_map(|fault| {
            let (state, label) = match fault.kind.category() {
                FaultKind::Pause => ("paused", "paused"),
                FaultKind::Disk => ("disk", &*names.in_own_text(&fault.name)),
                _ if fault.stops_nodes() && !has_exits => ("down", "down"),
                _ => return None,
            };
            Some(Span::new(state, label, fault.applied_ns(), fault.undone_ns()))
        }));
        others.extend(downs.remove(&lane.name).into_iter().flatten());
        for term in terms.iter_mut().filter(|term| term.node == lane.name) {
            let exits =
                others.iter().filter(|it| it.state == "down" && it.from > term.from_ns).map(|it| it.from);
            term.until_ns = exits.chain(term.until_ns).min();
            lane.spans
                .extend((term.group > 0).then(|| Span::new("leader", "leader", term.from_ns, term.until_ns)));
        }
        lane.spans.extend(others);
        if lane.spans.len() > SPANS_MAX {
            let mut distances = Vec::from_iter(lane.spans.iter().map(|span| span.from.abs_diff(focus_ns)));
            let farthest = *distances.select_nth_unstable(SPANS_MAX).1;
            lane.spans.retain(|span| span.from.abs_diff(focus_ns) < farthest);
        }
        lane.marks.sort_by_key(|(at_ns, _)| at_ns.abs_diff(focus_ns));
        lane.marks.truncate(MARKS_MAX);
        lane.marks.sort();
        lane.name = names.label_of(&lane.name);
    }
    lanes
}

impl Span {
    fn new(state: &'static str, label: &str, from: u64, until: Option<u64>) -> Span {
        Span { state, label: head(label, LABEL_CHARS), from, until }
    }
}
