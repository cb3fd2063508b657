//! Embeds the logs of a run, for the pane that `logs/pane.js` draws.
//!
//! A page has room for only part of a large log. It keeps the lines nearest to those that the diagnosis points at.

use std::collections::{BTreeMap, BinaryHeap};

use maud::Markup;
use ordeal_base::text::head;
use ordeal_plan::NodeNames;
use ordeal_results::artifacts::{Diagnosis, LogLine, RunDir};
use serde::Serialize;

use super::markup;

/// The text that a page embeds. A nightly keeps the pages of many runs, so one without a failure has less.
const BYTES_MAX: usize = 8 << 20;
const BYTES_MAX_WITHOUT_FAILURE: usize = 512 << 10;
/// Added for the columns of each line.
const LINE_OVERHEAD_BYTES: usize = 32;
const LINE_CHARS_MAX: usize = 1_000;

/// A line that is kept so far. The farthest is the greatest.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Kept {
    distance: u64,
    position: u64,
    at_ns: Option<u64>,
    source: usize,
    /// Its index among the rare lines.
    rare: Option<usize>,
    text: String,
}

/// The input of `pane.js`, with one entry for each line.
#[derive(Default, Serialize)]
struct Columns {
    /// The harness, and then the nodes.
    sources: Vec<String>,
    source: Vec<usize>,
    /// The lines that were left out before it.
    gap: Vec<u64>,
    /// Microseconds, or -1.
    at: Vec<i64>,
    text: Vec<String>,
    /// Whether later lines were left out.
    #[serde(rename = "isCut")]
    is_cut: bool,
    /// The index of each rare line, and the time in microseconds at which the pane starts.
    rare: BTreeMap<usize, usize>,
    start: u64,
}

/// Returns the data of the pane, if any node has a log. The diagnosis already has the names.
/// `filter` rewrites each line before it is shortened.
pub(super) fn data(
    dir: &RunDir,
    names: &NodeNames,
    diagnosis: Option<&Diagnosis>,
    filter: &dyn Fn(String) -> String,
) -> Option<Markup> {
    let nodes = Vec::from_iter(dir.logged_nodes().iter().map(|node| names.label_of(node)));
    if nodes.is_empty() {
        return None;
    }
    let (kept, is_cut) = select(dir.named_log_lines(Vec::new(), names), &nodes, diagnosis, filter);
    let mut columns =
        Columns { sources: [vec!["--".to_owned()], nodes].concat(), is_cut, ..Columns::default() };
    let mut next = 0;
    for line in kept {
        columns.rare.extend(line.rare.map(|rare| (rare, columns.source.len())));
        columns.source.push(line.source);
        columns.gap.push(line.position - std::mem::replace(&mut next, line.position + 1));
        columns.at.push(line.at_ns.and_then(|ns| i64::try_from(ns / 1_000).ok()).unwrap_or(-1));
        columns.text.push(line.text);
    }
    columns.start = diagnosis.map_or(0, |diagnosis| diagnosis.from_ns / 1_000);
    Some(markup::data("log-data", &columns))
}

/// Returns the lines that fit, in order, and whether any after the last of them were left out.
fn select(
    lines: impl Iterator<Item = LogLine>,
    nodes: &[String],
    diagnosis: Option<&Diagnosis>,
    filter: &dyn Fn(String) -> String,
) -> (Vec<Kept>, bool) {
    let (mut times, rare_lines) = (Vec::new(), diagnosis.map_or(&[][..], |it| &it.rare_lines));
    if let Some(diagnosis) = diagnosis {
        times.extend(diagnosis.rare_lines.iter().filter_map(|rare| rare.line.at_ns));
        times.extend(
            diagnosis.observations.iter().map(|it| it.at_ns).chain([diagnosis.from_ns, diagnosis.until_ns]),
        );
        times.extend(diagnosis.incidents.iter().map(|incident| incident.at_ns));
    }
    let bytes_max = if diagnosis.is_some() { BYTES_MAX } else { BYTES_MAX_WITHOUT_FAILURE };
    let (mut heap, mut bytes, mut last, mut is_full) = (BinaryHeap::<Kept>::new(), 0, 0, false);
    for (position, mut line) in (0..).zip(lines) {
        let rare = rare_lines.iter().position(|rare| rare.line.distance(&line) == Some(0));
        let distance = match line.at_ns {
            _ if diagnosis.is_none() => Some(position),
            _ if line.node.is_none() || rare.is_some() => Some(0),
            Some(at_ns) => times.iter().map(|time| time.abs_diff(at_ns).saturating_add(1)).min(),
            None => rare_lines.iter().filter_map(|rare| rare.line.distance(&line)).min(),
        };
        let distance = distance.unwrap_or(line.number);
        last = position;
        if is_full && heap.peek().is_some_and(|farthest| distance >= farthest.distance) {
            // Without a failure, each line is farther than the one before.
            if diagnosis.is_none() {
                break;
            }
            continue;
        }
        line.text = filter(line.text);
        let text = head(&line.printable(), LINE_CHARS_MAX);
        let source =
            nodes.iter().position(|node| Some(node.as_str()) == line.node.as_deref()).map_or(0, |at| at + 1);
        bytes += text.len() + LINE_OVERHEAD_BYTES;
        heap.push(Kept { distance, position, at_ns: line.at_ns, source, rare, text });
        while bytes > bytes_max {
            bytes -= heap.pop().map_or(bytes, |farthest| farthest.text.len() + LINE_OVERHEAD_BYTES);
            is_full = true;
        }
    }
    let mut kept = heap.into_vec();
    kept.sort_by_key(|line| line.position);
    let is_cut = kept.last().is_some_and(|line| line.position < last);
    (kept, is_cut)
}
