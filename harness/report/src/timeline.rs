//! Encodes a history as the JSON columns that `script/history.js` reads.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use ordeal_base::text::head;
use ordeal_history::display::{AccessKind, Status, printable};
use ordeal_history::formats::TimeStyle;
use ordeal_history::{Certificate, ClientId, History, Report};
use ordeal_plan::NodeNames;
use ordeal_results::artifacts::{IncidentKind, RunDir, named_incident};
use serde::Serialize;
use serde_json::{Value, json};

use super::bands::{BANDS_MAX, Band};
use super::counterexample::Counterexample;
use super::entry::Entry;
use super::lanes::NodeLane;
use super::leaders::Leadership;
use super::sample::Sample;
use super::table::{Client, Context, Detail, Interner, Node, Table};

/// The length limit of a value in a counterexample.
const HIGHLIGHTED_CHARS: usize = 96;
/// The culprits of one kind that a sample keeps. Further ones are sampled like any operation.
const KEPT_CULPRITS_MAX: usize = 10_000;
const MARKS_MAX: usize = 50;
const MARK_CHARS: usize = 160;

/// Everything that the views of a history show.
#[derive(Default)]
pub(super) struct TimelineData<'a> {
    pub entries: Vec<&'a dyn Entry>,
    pub context: Context,
    pub counterexamples: Vec<Counterexample>,
    /// The number of anomalies that were found, if it may exceed that of the counterexamples.
    pub anomalies_count: usize,
    /// The ids of further operations that the page links to, and that a sample must therefore keep.
    pub observed: Vec<u64>,
    /// Linearization points, by operation id.
    pub points: HashMap<u64, u64>,
    pub leaders: Vec<Leadership>,
    pub nodes: Vec<NodeLane>,
    pub marks: Vec<Mark>,
    /// The number of workers, if known. Client `c` runs on worker `c % workers`.
    pub workers: Option<u32>,
}

/// A failure outside the history, such as a crash.
pub(super) struct Mark {
    at_ns: u64,
    text: String,
}

impl Mark {
    pub fn of_run(dir: &RunDir, names: &NodeNames) -> Vec<Mark> {
        let failures = dir.incidents().into_iter().filter(|it| it.kind == IncidentKind::Failure);
        let mark = |it| Mark { text: head(&named_incident(names, &it).text, MARK_CHARS), at_ns: it.at_ns };
        failures.take(MARKS_MAX).map(mark).collect()
    }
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
    pub fn json(&self) -> impl Serialize {
        let highlighted: HashSet<u64> =
            self.counterexamples.iter().flat_map(|each| &each.operations).copied().collect();
        let Context { bands, names, origins, notation, culprits } = &self.context;
        let kept_culprits = culprits.by_kind().flat_map(|(_, ids)| ids.iter().take(KEPT_CULPRITS_MAX));
        let kept = highlighted.iter().chain(&self.observed).chain(kept_culprits).copied().collect();
        // The writes that stand for an initial value belong to a proof, but not to the history.
        let mut recorded = self.entries.clone();
        recorded.retain(|op| ClientId(op.facts().client) != ClientId::INITIAL);
        let Sample { entries, weights } = Sample::of(&recorded, &kept, self.focus_ns());
        let table = Table::new(&entries, &recorded, &self.context, Detail::Texts);
        let base = table.rows.first().map_or(0, |first| first.invoked_ns);
        let offset = |ns: u64| i128::from(ns) - i128::from(base);
        let lane_of = assign_lanes(&entries, self.workers);
        let lanes = Vec::from_iter(BTreeSet::from_iter(lane_of.values().copied()));
        let mut files = Interner::default();
        let mut ops = Columns { weight: weights, ..self.columns(&table, base, &mut files) };
        ops.lane =
            table.rows.iter().map(|row| lanes.partition_point(|&it| it < lane_of[&row.client])).collect();
        let band = |(index, band): (usize, &Band)| {
            json!({
                "index": index, "id": band.id(), "kind": band.kind, "name": band.label(), "color": band.color(), "isFault": band.is_fault,
                "from": offset(band.from_ns) as f64, "until": band.until_ns.map(|ns| offset(ns) as f64),
            })
        };
        let leader = |(_, leader): (usize, &Leadership)| {
            json!({
                "group": leader.group, "node": leader.node, "name": names.label_of(&leader.node), "term": leader.term,
                "from": offset(leader.from_ns) as f64, "until": leader.until_ns.map(|ns| offset(ns) as f64),
            })
        };
        Data {
            base: base.to_string(),
            count: recorded.len(),
            is_logical: table.is_logical,
            time_style: notation.time_style(),
            resolution_ns: notation.resolution_ns(),
            origin_unit: origins.unit(),
            files: files.all,
            lanes: lanes.len(),
            ops,
            accesses: AccessColumns::of(&table),
            anomalies: culprits.by_kind().map(|(kind, ids)| (kind, positions(&table, ids))).collect(),
            functions: table.functions.all,
            keys: table.keys.all,
            texts: table.texts.all,
            reasons: table.reasons.all,
            nodes: table.nodes,
            clients: table.clients,
            cited: self.cited_texts(&entries, &highlighted),
            bands: self.nearest(bands, |band| band.from_ns).map(band).collect(),
            leaders: self.nearest(&self.leaders, |each| each.from_ns).map(leader).collect(),
            marks: self
                .marks
                .iter()
                .map(|it| json!({ "at": offset(it.at_ns) as f64, "text": it.text }))
                .collect(),
            node_lanes: &self.nodes,
            failing: &self.counterexamples,
            anomalies_count: self.anomalies_count.max(self.counterexamples.len()),
        }
    }

    fn columns(&self, table: &Table, base: u64, files: &mut Interner) -> Columns {
        let origins = &self.context.origins.by_id;
        let has_files = origins.values().any(|origin| origin.file.is_some());
        let mut ops = Columns::default();
        let mut last_id = 0;
        let mut last_ns = base;
        for row in &table.rows {
            ops.id.push(row.id.wrapping_sub(std::mem::replace(&mut last_id, row.id)).cast_signed());
            ops.at.push(row.invoked_ns - std::mem::replace(&mut last_ns, row.invoked_ns));
            ops.took.push(since(row.invoked_ns, row.returned_ns));
            ops.point.push(since(
                row.invoked_ns,
                self.points.get(&row.id).map(|&ns| self.context.notation.written_ns(ns)),
            ));
            ops.client.push(row.client);
            ops.call.push(row.function);
            ops.argument.push(row.argument);
            ops.result.push(row.result);
            ops.error.push(row.error);
            ops.reason.push(since(0, row.reason.map(|reason| reason as u64)));
            ops.node.push(row.node);
            ops.accesses.push(row.accesses.len());
            ops.status.push(match row.status {
                Status::Ok => 0,
                Status::Failed => 1,
                Status::Unknown => 2,
            });
            if !origins.is_empty() {
                let origin = origins.get(&row.id).cloned().unwrap_or_default();
                ops.invocation.push(since(0, origin.invoked));
                ops.completion.push(since(0, origin.completed));
                if has_files {
                    let file = origin.file.map(|file| files.index(&printable(&file)) as u64);
                    ops.file.push(since(0, file));
                }
            }
        }
        ops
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
                // The text of a transaction holds several values.
                let shorten = |text: String| head(&text, 3 * HIGHLIGHTED_CHARS);
                texts.entry(op.facts().id).or_insert_with(|| op.texts(&excerpts).map(shorten));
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
}

/// `script/history.js` describes the fields.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Data<'a> {
    base: String,
    count: usize,
    is_logical: bool,
    time_style: Option<TimeStyle>,
    resolution_ns: u64,
    origin_unit: &'static str,
    files: Vec<String>,
    lanes: usize,
    ops: Columns,
    accesses: AccessColumns,
    anomalies: BTreeMap<&'a str, Vec<usize>>,
    functions: Vec<String>,
    keys: Vec<String>,
    texts: Vec<String>,
    reasons: Vec<String>,
    nodes: Vec<Node>,
    clients: BTreeMap<u32, Client>,
    cited: HashMap<u64, [String; 2]>,
    bands: Vec<Value>,
    leaders: Vec<Value>,
    marks: Vec<Value>,
    node_lanes: &'a [NodeLane],
    failing: &'a [Counterexample],
    anomalies_count: usize,
}

#[derive(Default, Serialize)]
struct Columns {
    id: Vec<i64>,
    at: Vec<u64>,
    took: Vec<i64>,
    point: Vec<i64>,
    lane: Vec<usize>,
    client: Vec<u32>,
    call: Vec<usize>,
    argument: Vec<usize>,
    result: Vec<usize>,
    error: Vec<usize>,
    reason: Vec<i64>,
    node: Vec<usize>,
    status: Vec<u8>,
    accesses: Vec<usize>,
    weight: Vec<usize>,
    invocation: Vec<i64>,
    completion: Vec<i64>,
    file: Vec<i64>,
}

#[derive(Default, Serialize)]
struct AccessColumns {
    key: Vec<usize>,
    kind: Vec<u8>,
    value: Vec<usize>,
    size: Vec<i64>,
}

impl AccessColumns {
    fn of(table: &Table) -> AccessColumns {
        let mut columns = AccessColumns::default();
        for access in &table.accesses {
            columns.key.push(access.key);
            columns.value.push(access.value);
            columns.size.push(since(0, access.size.map(|size| size as u64)));
            columns.kind.push(match access.kind {
                AccessKind::Read => 1,
                AccessKind::Write => 2,
                AccessKind::Update => 3,
                _ => 0,
            });
        }
        columns
    }
}

/// Returns the rows that have these ids.
fn positions(table: &Table, ids: &BTreeSet<u64>) -> Vec<usize> {
    (0..table.rows.len()).filter(|&position| ids.contains(&table.rows[position].id)).collect()
}

/// Returns the distance from `origin` to a number, or -1 for `None`.
fn since(origin: u64, number: Option<u64>) -> i64 {
    number.map_or(-1, |number| i64::try_from(number.saturating_sub(origin)).unwrap_or(i64::MAX))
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
