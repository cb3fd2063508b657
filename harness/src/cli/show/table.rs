//! The table of operations that `ordeal show` prints, and its lines of JSON.

use ordeal_client::internal::align;
use ordeal_harness_core::internal::{Entry, HistoryContext};
use ordeal_history::display::{self, Status, moment, printable, shortened};
use ordeal_history::formats::Caveats;
use ordeal_history::{ClientId, Operation};
use serde::Serialize;

/// An operation as a row of the table, or as a line of JSON.
#[derive(Serialize)]
pub(super) struct Row {
    version: u32,
    operation: u64,
    at: String,
    invoked_ns: u64,
    returned_ns: Option<u64>,
    client: u32,
    key: String,
    #[serde(rename = "asked")]
    argument: String,
    #[serde(rename = "answered")]
    result: String,
    node: Option<String>,
    faults: Vec<String>,
    /// Where a file of another tool has it, as in `:index 700→701`.
    #[serde(skip_serializing_if = "Option::is_none")]
    origin: Option<String>,
    /// Whether the headline names it.
    named: bool,
    /// Whether the proof treats it as never completed.
    open: bool,
}

/// Returns a row whose `argument` and `result` are the finished cells of the table.
pub(super) fn key_value_row(op: &Operation, call: String, result: String, caveats: &Caveats) -> display::Row {
    display::Row {
        id: op.id.0,
        client: op.client.0,
        keys: vec![op.key.to_string()],
        function: String::new(),
        argument: call,
        result,
        status: match op.answer() {
            Some(_) => Status::Ok,
            None if op.is_failed() => Status::Failed,
            None => Status::Unknown,
        },
        invoked_ns: caveats.written_ns(op.invoked_ns),
        returned_ns: op.returned.as_ref().map(|(time_ns, _)| caveats.written_ns(*time_ns)),
        node: op.facts().node.map(str::to_owned),
    }
}

/// The same for an operation of any other model, whose values `cut` shortens.
pub(super) fn generic_row(row: &display::Row, cut: impl Fn(&str) -> String) -> display::Row {
    let sign = match row.status {
        Status::Ok if row.result.is_empty() => "✓",
        Status::Ok => "=",
        Status::Failed => "✗",
        Status::Unknown => "?",
    };
    let cell = |first: &str, rest: &str| format!("{} {}", cut(first), cut(rest)).trim_end().to_owned();
    display::Row {
        argument: cell(&row.function, &row.argument),
        result: cell(sign, &row.result),
        node: row.facts().node.map(str::to_owned),
        ..row.clone()
    }
}

/// Pads each column to its widest cell. The column of origins is left out if there are none.
pub(super) fn aligned(rows: &[Row]) -> String {
    let head = [
        "",
        "called",
        "took",
        "client",
        "operation",
        "in the file",
        "key",
        "call",
        "result",
        "node",
        "active faults",
    ];
    let table = Vec::from_iter(std::iter::once(head.map(str::to_owned)).chain(rows.iter().map(Row::cells)));
    if rows.iter().any(|row| row.origin.is_some()) {
        return align(&table, 0..0);
    }
    let without_origin = |[mark, at, took, client, id, _, key, call, result, node, faults]: [String; 11]| {
        [mark, at, took, client, id, key, call, result, node, faults]
    };
    align(&Vec::from_iter(table.into_iter().map(without_origin)), 0..0)
}

impl Row {
    /// `named` and `open` have the ids of the operations that get a mark.
    pub(super) fn new(row: display::Row, context: &HistoryContext, named: &[u64], open: &[u64]) -> Row {
        let faults = context.bands.iter().filter(|band| band.overlaps(row.invoked_ns, row.returned_ns));
        Row {
            version: 1,
            operation: row.id,
            at: moment(row.invoked_ns),
            invoked_ns: row.invoked_ns,
            returned_ns: row.returned_ns,
            client: row.client,
            key: row.keys.join(" "),
            argument: row.argument,
            result: row.result,
            node: row.node.map(|node| context.names.label_of(&node)),
            faults: faults.map(|band| band.name.clone()).collect(),
            origin: context.origins.describe(row.id),
            named: named.contains(&row.id),
            open: open.contains(&row.id),
        }
    }

    fn cells(&self) -> [String; 11] {
        let mark = match (self.named, self.open) {
            (true, false) => "▶",
            (true, true) => "▶*",
            (false, true) => "*",
            (false, false) => "",
        };
        let took = match self.returned_ns {
            Some(ns) => format!("{:.3} ms", ns.saturating_sub(self.invoked_ns) as f64 / 1e6),
            None => "never".to_owned(),
        };
        let faults = shortened(&self.faults.join(", "), 40);
        [
            mark.to_owned(),
            self.at.clone(),
            took,
            ClientId(self.client).to_string(),
            format!("#{}", self.operation),
            self.origin.clone().unwrap_or_default(),
            printable(&self.key),
            printable(&self.argument),
            printable(&self.result),
            printable(self.node.as_deref().unwrap_or("-")),
            faults,
        ]
    }
}
