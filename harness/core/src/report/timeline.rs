//! Embeds a history as JSON columns, with the script in `timeline/` that draws it.

use std::collections::{BTreeSet, HashMap, HashSet};

use ordeal_history::display::Status;
use ordeal_history::{Certificate, History, Report};
use serde::Serialize;
use serde_json::{Value, json};

use super::bands::{BANDS_MAX, Band, Leadership};
use super::counterexample::Counterexample;
use super::entry::Entry;
use super::escape::{head, tail};
use super::lanes::NodeLane;
use super::markup;
use crate::plan::NodeNames;

/// The files are wrapped in one function, so that they share a scope and define no globals.
const SCRIPT: &str = concat!(
    "(() => {\n'use strict';\n",
    include_str!("timeline/data.js"),
    include_str!("timeline/view.js"),
    include_str!("timeline/draw.js"),
    include_str!("timeline/control.js"),
    include_str!("timeline/start.js"),
    "})();\n"
);
const FRAME: &str = include_str!("timeline/frame.html");

/// The number of operations embedded. A browser loads that many in about half a second.
const OPERATIONS_MAX: usize = 200_000;
/// Length limits: of a value in a counterexample, of any other value, and of a name.
const HIGHLIGHTED_CHARS: usize = 96;
const VALUE_CHARS: usize = 48;
const NAME_CHARS: usize = 200;

/// Everything that the timeline shows.
#[derive(Default)]
pub(super) struct TimelineData<'a> {
    pub entries: Vec<&'a dyn Entry>,
    pub counterexamples: Vec<Counterexample>,
    /// Linearization points, by operation id.
    pub points: HashMap<u64, u64>,
    pub bands: Vec<Band>,
    pub leaders: Vec<Leadership>,
    pub nodes: Vec<NodeLane>,
    pub names: NodeNames,
    /// The log pane, which follows the timeline on the page.
    pub logs: String,
    /// The number of workers, if known. Client `c` runs on worker `c % workers`.
    pub workers: Option<u32>,
}

/// Returns the earliest time at which each operation can take effect in the linearization that was found.
pub(super) fn linearization_points(report: &Report, history: &History) -> HashMap<u64, u64> {
    let mut points = HashMap::new();
    for key in &report.keys {
        let Certificate::Order(order) = &key.certificate else { continue };
        let mut now_ns = 0;
        for op in order.iter().filter_map(|&id| history.operation(id)) {
            now_ns = now_ns.max(op.invoked_ns);
            points.insert(op.id.0, now_ns);
        }
    }
    points
}

impl<'a> TimelineData<'a> {
    pub fn section(&self, page: &mut String) {
        if !self.entries.is_empty() {
            markup::interactive(page, FRAME, "picture-data", &self.data(), SCRIPT);
        }
        page.push_str(&self.logs);
    }

    fn data(&self) -> Data<'_> {
        let highlighted: HashSet<u64> =
            self.counterexamples.iter().flat_map(|each| &each.operations).copied().collect();
        let chosen = self.sample(&highlighted);
        let cited = self.cited_texts(&chosen, &highlighted);
        let base = chosen[0].facts().invoked_ns;
        let lane_of = assign_lanes(&chosen, self.workers);
        let lanes = Vec::from_iter(BTreeSet::from_iter(lane_of.values().copied()));
        let (mut keys, mut strings, mut ops) = (Interner::default(), Interner::default(), Columns::default());
        let (mut last_id, mut last_ns) = (0, base);
        for op in chosen {
            let facts = op.facts();
            let chars = if highlighted.contains(&facts.id) { HIGHLIGHTED_CHARS } else { VALUE_CHARS };
            ops.id.push(i128::from(facts.id) - i128::from(last_id));
            ops.at.push(facts.invoked_ns - last_ns);
            (last_id, last_ns) = (facts.id, facts.invoked_ns);
            ops.took.push(since(facts.invoked_ns, facts.returned_ns));
            ops.point.push(since(facts.invoked_ns, self.points.get(&facts.id).copied()));
            ops.lane.push(lanes.partition_point(|&lane| lane < lane_of[&facts.client]));
            ops.client.push(facts.client);
            ops.key.push(keys.index(&op.key()));
            ops.call.push(strings.index(&head(facts.function, chars)));
            // The text of a transaction holds several values.
            let texts = cited.get(&facts.id).cloned().unwrap_or_else(|| op.texts(&op.excerpts(chars)));
            let [argument, result] = texts.map(|text| strings.index(&head(&text, 3 * chars)));
            ops.argument.push(argument);
            ops.result.push(result);
            ops.node
                .push(strings.index(&tail(&self.names.label_of(facts.node.unwrap_or_default()), NAME_CHARS)));
            ops.status.push(match facts.status {
                Status::Ok => 0,
                Status::Failed => 1,
                Status::Unknown => 2,
            });
        }
        let band = |band: &Band| {
            let (from, until) = (band.from_ns.saturating_sub(base), since(base, band.until_ns));
            let Band { kind, name, is_fault, .. } = band;
            json!({ "kind": kind, "name": name, "color": band.color(), "isFault": is_fault, "from": from, "until": until })
        };
        let leader = |leader: &Leadership| {
            let (from, until) = (leader.from_ns.saturating_sub(base), since(base, leader.until_ns));
            let (Leadership { group, node, term, .. }, name) = (leader, self.names.label_of(&leader.node));
            json!({ "group": group, "node": node, "name": name, "term": term, "from": from, "until": until })
        };
        Data {
            base,
            count: self.entries.len(),
            lanes,
            keys: keys.texts.iter().map(|key| tail(key, NAME_CHARS)).collect(),
            strings: strings.texts,
            ops,
            bands: self
                .nearest(&self.bands, |band| band.from_ns)
                .map(|(at, each)| (at, band(each)))
                .collect(),
            leaders: self.nearest(&self.leaders, |each| each.from_ns).map(|(_, each)| leader(each)).collect(),
            nodes: &self.nodes,
            failing: &self.counterexamples,
        }
    }

    /// Returns the argument and the result of each highlighted operation, as its first counterexample shortens them.
    fn cited_texts(
        &self,
        entries: &[&'a dyn Entry],
        highlighted: &HashSet<u64>,
    ) -> HashMap<u64, [String; 2]> {
        let entries =
            Vec::from_iter(entries.iter().copied().filter(|op| highlighted.contains(&op.facts().id)));
        let mut texts = HashMap::new();
        for each in &self.counterexamples {
            let ids = HashSet::<&u64>::from_iter(&each.operations);
            let rows = Vec::from_iter(entries.iter().copied().filter(|op| ids.contains(&op.facts().id)));
            let excerpts = each.excerpts(&rows, HIGHLIGHTED_CHARS);
            for op in rows {
                texts.entry(op.facts().id).or_insert_with(|| op.texts(&excerpts));
            }
        }
        texts
    }

    /// The invocation time of the first culprit, or zero.
    fn focus_ns(&self) -> u64 {
        let culprit = self.counterexamples.first().and_then(|first| first.operations.first());
        let mut facts = self.entries.iter().map(|op| op.facts());
        culprit.and_then(|&id| facts.find(|op| op.id == id)).map_or(0, |op| op.invoked_ns)
    }

    /// Returns the [`BANDS_MAX`] intervals that start nearest to the culprit, with their indices.
    fn nearest<'b, T>(&self, all: &'b [T], from_ns: fn(&T) -> u64) -> impl Iterator<Item = (usize, &'b T)> {
        let focus_ns = self.focus_ns();
        let mut kept: Vec<(usize, &T)> = all.iter().enumerate().collect();
        kept.sort_by_key(|(_, each)| from_ns(each).abs_diff(focus_ns));
        kept.truncate(BANDS_MAX);
        kept.sort_by_key(|(at, _)| *at);
        kept.into_iter()
    }

    /// Returns the operations by invocation time. Of too many, it keeps the highlighted ones, those around
    /// the first culprit, and an even sample of the rest.
    fn sample(&self, highlighted: &HashSet<u64>) -> Vec<&'a dyn Entry> {
        let mut all = self.entries.clone();
        all.sort_by_key(|op| op.facts().invoked_ns);
        if all.len() <= OPERATIONS_MAX {
            return all;
        }
        let focus_ns = self.focus_ns();
        let focus = all.partition_point(|op| op.facts().invoked_ns < focus_ns);
        let radius = if highlighted.is_empty() { 0 } else { OPERATIONS_MAX / 4 };
        let step = all.len().div_ceil(OPERATIONS_MAX - 2 * radius);
        let is_kept = |(at, op): &(usize, &dyn Entry)| {
            at.is_multiple_of(step) || at.abs_diff(focus) < radius || highlighted.contains(&op.facts().id)
        };
        all.into_iter().enumerate().filter(is_kept).map(|(_, op)| op).collect()
    }
}

/// The input of `data.js`. Times are nanoseconds since `base`.
#[derive(Serialize)]
struct Data<'a> {
    base: u64,
    /// The number of operations before sampling.
    count: usize,
    lanes: Vec<u32>,
    keys: Vec<String>,
    strings: Vec<String>,
    ops: Columns,
    /// Each with its index in the scene, by which tables link to it.
    bands: Vec<(usize, Value)>,
    leaders: Vec<Value>,
    /// Their times count from the start of the run.
    nodes: &'a [NodeLane],
    failing: &'a [Counterexample],
}

/// One entry per operation. `id` and `at` are deltas, `took` and `point` count from the invocation, and texts
/// are indices into `Data::strings`.
#[derive(Default, Serialize)]
struct Columns {
    id: Vec<i128>,
    at: Vec<u64>,
    took: Vec<i64>,
    point: Vec<i64>,
    lane: Vec<usize>,
    client: Vec<u32>,
    key: Vec<usize>,
    call: Vec<usize>,
    argument: Vec<usize>,
    result: Vec<usize>,
    node: Vec<usize>,
    status: Vec<u8>,
}

/// Returns the time from `origin_ns` to `ns`, or -1 for `None`.
fn since(origin_ns: u64, ns: Option<u64>) -> i64 {
    ns.map_or(-1, |ns| i64::try_from(ns.saturating_sub(origin_ns)).unwrap_or(i64::MAX))
}

#[derive(Default)]
struct Interner {
    texts: Vec<String>,
    indices: HashMap<String, usize>,
}

impl Interner {
    fn index(&mut self, text: &str) -> usize {
        if let Some(&index) = self.indices.get(text) {
            return index;
        }
        self.indices.insert(text.to_owned(), self.texts.len());
        self.texts.push(text.to_owned());
        self.texts.len() - 1
    }
}

/// Maps clients to lanes. A client that replaces a crashed one takes over its lane.
fn assign_lanes(entries: &[&dyn Entry], workers: Option<u32>) -> HashMap<u32, u32> {
    let ops = || entries.iter().map(|op| op.facts());
    if let Some(workers) = workers {
        return ops().map(|op| (op.client, op.client % workers.max(1))).collect();
    }
    let last: HashMap<u32, u64> = ops().map(|op| (op.client, op.id)).collect();
    let mut lanes = HashMap::new();
    // The lanes of crashed clients, by the time of the crash.
    let mut free: BTreeSet<(u64, u32)> = BTreeSet::new();
    for op in ops() {
        let lane = *lanes.entry(op.client).or_insert_with(|| {
            let oldest = free.first().copied().filter(|&(ns, _)| ns <= op.invoked_ns);
            oldest.and_then(|entry| free.take(&entry)).map_or(op.client, |(_, lane)| lane)
        });
        if op.status == Status::Unknown && last[&op.client] == op.id {
            free.insert((op.end_ns(), lane));
        }
    }
    lanes
}
