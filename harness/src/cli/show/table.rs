//! The table of operations that `ordeal show` prints, and its lines of JSON.

use ordeal_client::table::align;
use ordeal_history::display::{self, ClientName, Notation, Status, printable, shortened};
use ordeal_history::formats::Caveats;
use ordeal_history::{ClientId, Operation};
use ordeal_report::entry::Entry;
use ordeal_report::errors::error_excerpt;
use ordeal_report::table::Context as HistoryContext;
use serde::Serialize;

/// An error in a line of JSON is shortened to this many characters.
const ERROR_CHARS_MAX: usize = 4_096;

/// An operation of any model, with the finished texts of its call and its result.
pub(super) struct Listed {
    pub id: u64,
    pub client: u32,
    pub keys: Vec<String>,
    pub function: String,
    pub call: String,
    pub result: String,
    pub status: Status,
    pub error: Option<String>,
    pub invoked_ns: u64,
    pub returned_ns: Option<u64>,
    pub node: Option<String>,
}

/// An operation as a row of the table, or as a line of JSON.
#[derive(Serialize)]
pub(super) struct Row {
    version: u32,
    operation: u64,
    at: String,
    invoked_ns: u64,
    returned_ns: Option<u64>,
    client: u32,
    /// The name that a table has for the client.
    #[serde(skip_serializing_if = "Option::is_none")]
    client_name: Option<String>,
    #[serde(skip)]
    client_label: String,
    #[serde(skip)]
    took: String,
    key: String,
    function: String,
    /// `ok`, `fail` or `unknown`, as in a filter.
    outcome: &'static str,
    error: Option<String>,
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

/// Lists a key-value operation with these texts.
pub(super) fn key_value_row(op: &Operation, call: String, result: String, caveats: &Caveats) -> Listed {
    let facts = op.facts();
    Listed {
        id: facts.id,
        client: facts.client,
        keys: vec![op.key.to_string()],
        function: facts.function.to_owned(),
        call,
        result,
        status: facts.status,
        error: op.error().map(str::to_owned),
        invoked_ns: caveats.written_ns(facts.invoked_ns),
        returned_ns: facts.returned_ns.map(|time_ns| caveats.written_ns(time_ns)),
        node: facts.node.map(str::to_owned),
    }
}

/// Lists an operation of any other model. `cut` shortens its values, and its error gets about `chars_max` characters.
pub(super) fn generic_row(row: &display::Row, chars_max: usize, cut: impl Fn(&str) -> String) -> Listed {
    let result = match row.status {
        Status::Ok if row.result.is_empty() => "✓".to_owned(),
        Status::Ok => format!("= {}", cut(&row.result)),
        Status::Failed => format!("✗ {}", error_excerpt(&row.result, chars_max)),
        Status::Unknown => format!("? {}", error_excerpt(&row.result, chars_max)),
    };
    Listed {
        id: row.id,
        client: row.client,
        keys: row.keys.clone(),
        function: row.function.clone(),
        call: format!("{} {}", cut(&row.function), cut(&row.argument)).trim_end().to_owned(),
        result: result.trim_end().to_owned(),
        status: row.status,
        error: row.error().map(str::to_owned),
        invoked_ns: row.invoked_ns,
        returned_ns: row.returned_ns,
        node: row.facts().node.map(str::to_owned),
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

impl Listed {
    fn took(&self, notation: &Notation) -> String {
        // A row of a table that has no return time completes at the time of its call.
        let may_lack_time = notation.follows_file() && self.status != Status::Ok;
        match self.returned_ns {
            Some(time_ns) if may_lack_time && time_ns == self.invoked_ns => "-".to_owned(),
            Some(time_ns) => notation.latency(time_ns.saturating_sub(self.invoked_ns)),
            None => "never".to_owned(),
        }
    }
}

impl Row {
    /// `named` and `open` have the ids of the operations that get a mark.
    pub(super) fn new(row: Listed, context: &HistoryContext, named: &[u64], open: &[u64]) -> Row {
        let faults = context.bands.iter().filter(|band| band.overlaps(row.invoked_ns, row.returned_ns));
        let notation = &context.notation;
        let client = ClientId(row.client);
        Row {
            version: 1,
            operation: row.id,
            at: notation.moment(row.invoked_ns),
            invoked_ns: notation.written_ns(row.invoked_ns),
            returned_ns: row.returned_ns.map(|time_ns| notation.written_ns(time_ns)),
            client: row.client,
            client_name: notation.client_name(client).and_then(ClientName::text).map(str::to_owned),
            client_label: notation.client_label(client),
            took: row.took(notation),
            key: row.keys.join(" "),
            function: row.function,
            outcome: match row.status {
                Status::Ok => "ok",
                Status::Failed => "fail",
                Status::Unknown => "unknown",
            },
            error: row.error.map(|error| error_excerpt(&error, ERROR_CHARS_MAX)),
            argument: row.call,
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
        let faults = shortened(&self.faults.join(", "), 40);
        [
            mark.to_owned(),
            self.at.clone(),
            self.took.clone(),
            self.client_label.clone(),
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
