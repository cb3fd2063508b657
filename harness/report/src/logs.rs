//! Embeds the logs of a run, for the pane that `script/log-pane.js` draws.
//!
//! A page has room for only part of a large log. It keeps the lines nearest to those that the diagnosis points at.

use std::collections::{BinaryHeap, HashMap};
use std::sync::Arc;

use maud::Html;
use ordeal_base::text::head;
use ordeal_plan::NodeNames;
use ordeal_results::artifacts::{LogLine, RunDir};
use serde::Serialize;

use super::cause::CausePane;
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
    text: String,
}

/// The input of `script/log.js`, with one entry for each line.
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
    /// For each entry of each cause, the position of its line among all lines, those left out included.
    cited: Vec<Vec<Option<u64>>>,
    /// The time in microseconds at which the pane starts.
    start: u64,
}

/// The lines that fit into a page.
struct Excerpt {
    /// In order.
    kept: Vec<Kept>,
    /// Whether any after the last of them were left out.
    is_cut: bool,
    /// See [`Columns::cited`].
    cited: Vec<Vec<Option<u64>>>,
}

/// Identifies a line. The text of a node's line may have been shortened or filtered, so it does not count.
#[derive(PartialEq, Eq, Hash)]
enum LineId {
    OfNode { node: Arc<str>, number: u64 },
    OfHarness { at_ns: Option<u64>, text: String },
}

impl LineId {
    fn of(line: &LogLine) -> LineId {
        match &line.node {
            Some(node) => LineId::OfNode { node: Arc::clone(node), number: line.number },
            None => LineId::OfHarness { at_ns: line.at_ns, text: line.text.clone() },
        }
    }
}

/// Returns the names of the nodes that have a log.
pub(super) fn nodes(dir: &RunDir, names: &NodeNames) -> Vec<String> {
    dir.logged_nodes().iter().map(|node| names.label_of(node)).collect()
}

/// Returns the data of the pane, if any node has a log. The Cause already has the names.
/// `filter` rewrites each line before it is shortened.
pub(super) fn data(
    dir: &RunDir,
    names: &NodeNames,
    causes: &[CausePane<'_>],
    filter: &dyn Fn(String) -> String,
) -> Option<Html> {
    let nodes = nodes(dir, names);
    if nodes.is_empty() {
        return None;
    }
    let cause = causes.first();
    let entries = cause.map_or(&[][..], |cause| &cause.entries);
    let added = entries.iter().filter(|entry| !entry.is_logged).map(|entry| entry.line.clone()).collect();
    let Excerpt { kept, is_cut, cited } = select(dir.named_log_lines(added, names), &nodes, causes, filter);
    let sources = [vec!["--".to_owned()], nodes].concat();
    let mut columns = Columns { sources, is_cut, cited, ..Columns::default() };
    let mut next = 0;
    for line in kept {
        columns.source.push(line.source);
        columns.gap.push(line.position - std::mem::replace(&mut next, line.position + 1));
        columns.at.push(line.at_ns.and_then(|ns| i64::try_from(ns / 1_000).ok()).unwrap_or(-1));
        columns.text.push(line.text);
    }
    columns.start = cause.map_or(0, |cause| cause.diagnosis.from_ns / 1_000);
    Some(markup::data("log-data", &columns))
}

fn select(
    lines: impl Iterator<Item = LogLine>,
    nodes: &[String],
    causes: &[CausePane<'_>],
    filter: &dyn Fn(String) -> String,
) -> Excerpt {
    let cause = causes.first();
    let entries = cause.map_or(&[][..], |cause| &cause.entries);
    let mut times = Vec::from_iter(entries.iter().filter_map(|entry| entry.line.at_ns));
    times.extend(causes.iter().flat_map(|cause| [cause.diagnosis.from_ns, cause.diagnosis.until_ns]));
    times.sort_unstable();
    let all_entries = causes.iter().flat_map(|cause| &cause.entries);
    let mut positions = HashMap::<_, _>::from_iter(all_entries.map(|entry| (LineId::of(&entry.line), None)));
    let bytes_max = if cause.is_some() { BYTES_MAX } else { BYTES_MAX_WITHOUT_FAILURE };
    let (mut heap, mut bytes, mut last, mut is_full) = (BinaryHeap::<Kept>::new(), 0, 0, false);
    for (position, mut line) in (0..).zip(lines) {
        let mut is_cited = false;
        if let Some(found) = positions.get_mut(&LineId::of(&line)) {
            *found = Some(position);
            is_cited = true;
        }
        let distance = match line.at_ns {
            _ if cause.is_none() => Some(position),
            _ if line.node.is_none() || is_cited => Some(0),
            Some(at_ns) => {
                let before = times.partition_point(|&time| time < at_ns).saturating_sub(1);
                times[before..].iter().take(2).map(|time| time.abs_diff(at_ns).saturating_add(1)).min()
            }
            None => entries.iter().filter_map(|entry| entry.line.distance(&line)).min(),
        };
        let distance = distance.unwrap_or(line.number);
        last = position;
        if is_full && heap.peek().is_some_and(|farthest| distance >= farthest.distance) {
            // Without a failure, each line is farther than the one before.
            if cause.is_none() {
                break;
            }
            continue;
        }
        line.text = filter(line.text);
        let text = head(&line.printable(), LINE_CHARS_MAX);
        let source =
            nodes.iter().position(|node| Some(node.as_str()) == line.node.as_deref()).map_or(0, |at| at + 1);
        bytes += text.len() + LINE_OVERHEAD_BYTES;
        heap.push(Kept { distance, position, at_ns: line.at_ns, source, text });
        while bytes > bytes_max {
            bytes -= heap.pop().map_or(bytes, |farthest| farthest.text.len() + LINE_OVERHEAD_BYTES);
            is_full = true;
        }
    }
    let mut kept = heap.into_vec();
    kept.sort_by_key(|line| line.position);
    let is_cut = kept.last().is_some_and(|line| line.position < last);
    let cited_by = |cause: &CausePane<'_>| {
        cause.entries.iter().map(|entry| positions[&LineId::of(&entry.line)]).collect()
    };
    Excerpt { kept, is_cut, cited: causes.iter().map(cited_by).collect() }
}
