//! The table of counts that `ordeal show --by` prints, and its lines of JSON.

use std::collections::BTreeMap;

use ordeal_client::table::align;
use ordeal_history::display::{Notation, printable, shortened};
use ordeal_report::counts::{Count, Dimension};
use ordeal_results::verdict::Quantiles;
use serde::Serialize;

const FIGURES: [&str; 6] = ["ok", "failed", "unknown", "p50", "p99", "max"];
/// The characters of an error, or of a fault's description, in the table.
const CELL_CHARS: usize = 60;

/// A row as a line of JSON.
#[derive(Serialize)]
pub(super) struct Line<'a> {
    version: u32,
    /// By the names of the dimensions.
    #[serde(flatten)]
    values: BTreeMap<&'static str, Option<&'a str>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    fault_name: Option<&'a str>,
    ok: usize,
    failed: usize,
    unknown: usize,
    latency: Option<Quantiles>,
}

impl<'a> Line<'a> {
    pub(super) fn new(count: &'a Count, by: &[Dimension]) -> Line<'a> {
        let names = by.iter().map(|dimension| dimension.name());
        Line {
            version: 1,
            values: names.zip(count.values.iter().map(Option::as_deref)).collect(),
            fault_name: count.fault_name.as_deref(),
            ok: count.ok,
            failed: count.failed,
            unknown: count.unknown,
            latency: count.latency,
        }
    }
}

/// Returns the table, which is empty without rows.
pub(super) fn aligned(counts: &[Count], by: &[Dimension], notation: &Notation) -> String {
    let header = by.iter().map(|dimension| dimension.name()).chain(FIGURES);
    let mut rows = vec![Vec::from_iter(header.map(str::to_owned))];
    for count in counts {
        let mut cells = Vec::new();
        for (dimension, value) in by.iter().zip(&count.values) {
            let text = match (value, &count.fault_name) {
                (Some(id), Some(name)) if *dimension == Dimension::Fault => format!("{id} {name}"),
                (Some(value), _) => value.clone(),
                (None, _) => "-".to_owned(),
            };
            cells.push(printable(&shortened(&text, CELL_CHARS)));
        }
        cells.extend([count.ok, count.failed, count.unknown].map(|number| number.to_string()));
        cells.extend(match count.latency {
            Some(Quantiles { p50_ns, p99_ns, max_ns }) => {
                [p50_ns, p99_ns, max_ns].map(|ns| notation.latency(ns))
            }
            None => ["-"; 3].map(str::to_owned),
        });
        rows.push(cells);
    }
    align(&rows, by.len()..by.len() + FIGURES.len())
}
