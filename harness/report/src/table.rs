//! The operations of a history as the page embeds them, with each distinct text stored once.
//!
//! The terminal evaluates a [filter](super::filter) on this same table, so that both select the same operations.

use std::collections::BTreeMap;
use std::ops::Range;

use ordeal_base::text::head;
use ordeal_history::ClientId;
use ordeal_history::display::{AccessKind, Notation, Status};
use ordeal_history::formats::{Origins, TimeStyle};
use ordeal_output::escape::tail;
use ordeal_plan::NodeNames;
use ordeal_results::verdict::Culprits;
use rustc_hash::FxHashMap;
use serde::Serialize;

use super::bands::Band;
use super::entry::Entry;
use super::errors::{Reasons, error_excerpt};

/// Length limits: of a value, and of a name or an error.
const VALUE_CHARS: usize = 48;
const NAME_CHARS: usize = 200;
/// No clock measures operations that follow each other as closely as this, on average.
const LOGICAL_GAP_MAX_NS: u64 = 100;

/// The metadata of a history.
#[derive(Default)]
pub struct Context {
    pub bands: Vec<Band>,
    pub names: NodeNames,
    pub origins: Origins,
    pub notation: Notation,
    pub culprits: Culprits,
}

/// How much a table has of each operation. Each includes those before it, and takes longer to make.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Detail {
    /// Its function, times, client, node, outcome and error.
    Outcomes,
    /// The keys that it accessed.
    Accesses,
    /// Its argument and its result.
    Texts,
}

#[derive(Default)]
pub(super) struct Table {
    pub rows: Vec<TableRow>,
    pub accesses: Vec<TableAccess>,
    pub functions: Interner,
    pub keys: Interner,
    /// Arguments, results, errors and values. The first is empty.
    pub texts: Interner,
    pub reasons: Interner,
    pub nodes: Vec<Node>,
    /// The clients that the file names, by their numbers.
    pub clients: BTreeMap<u32, Client>,
    /// Whether the times count steps instead of nanoseconds.
    pub is_logical: bool,
}

/// An operation. Each `usize` is an index into a list of the table.
pub(super) struct TableRow {
    pub id: u64,
    pub client: u32,
    pub status: Status,
    pub invoked_ns: u64,
    pub returned_ns: Option<u64>,
    pub function: usize,
    pub node: usize,
    pub argument: usize,
    pub result: usize,
    pub error: usize,
    pub reason: Option<usize>,
    pub accesses: Range<usize>,
}

pub(super) struct TableAccess {
    pub key: usize,
    pub kind: AccessKind,
    pub value: usize,
    pub size: Option<usize>,
}

#[derive(Serialize)]
pub(super) struct Node {
    /// Empty if the node is unknown.
    pub label: String,
    /// All that it answers to: its number, its host names and its role.
    pub names: Vec<String>,
}

#[derive(Serialize)]
pub(super) struct Client {
    /// Its text in a column, and in a sentence.
    pub label: String,
    pub phrase: String,
    /// What it answers to in a filter. Empty if the file has no name for it.
    pub name: String,
}

#[derive(Default)]
pub(super) struct Interner {
    pub all: Vec<String>,
    indices: FxHashMap<String, usize>,
}

impl Table {
    /// Tabulates the `chosen` ones of `all` operations, in their order.
    pub fn new(chosen: &[&dyn Entry], all: &[&dyn Entry], context: &Context, detail: Detail) -> Table {
        let Context { names, notation, .. } = context;
        let reasons = Reasons::of(all);
        let mut table = Table {
            is_logical: is_logical(all) || notation.time_style().is_some_and(TimeStyle::is_plain),
            ..Table::default()
        };
        let mut nodes = Interner::default();
        table.texts.index("");
        table.rows.reserve_exact(chosen.len());
        let mut functions = FxHashMap::<&str, usize>::default();
        for &op in chosen {
            let facts = op.facts();
            let [argument, result] = if detail == Detail::Texts { table.add_texts(op) } else { [0, 0] };
            let start = table.accesses.len();
            if detail >= Detail::Accesses {
                table.add_accesses(op);
            }
            let function = functions.entry(facts.function);
            let function =
                *function.or_insert_with(|| table.functions.index(&head(facts.function, VALUE_CHARS)));
            let id = ClientId(facts.client);
            if let Some(client) = notation.client_name(id) {
                table.clients.entry(facts.client).or_insert_with(|| Client {
                    label: notation.client_label(id),
                    phrase: notation.client(id),
                    name: head(client.text().unwrap_or_default(), NAME_CHARS),
                });
            }
            table.rows.push(TableRow {
                id: facts.id,
                client: facts.client,
                status: facts.status,
                invoked_ns: notation.written_ns(facts.invoked_ns),
                returned_ns: facts.returned_ns.map(|time_ns| notation.written_ns(time_ns)),
                function,
                node: nodes.index(facts.node.unwrap_or_default()),
                argument,
                result,
                error: op.error().map_or(0, |error| table.texts.index(&error_excerpt(error, NAME_CHARS))),
                reason: reasons.get(op).map(|reason| table.reasons.index(reason)),
                accesses: start..table.accesses.len(),
            });
        }
        table.nodes = nodes.all.iter().map(|field| Node::new(field, names)).collect();
        table
    }

    /// Returns the indices of an operation's argument and result.
    fn add_texts(&mut self, op: &dyn Entry) -> [usize; 2] {
        // The text of a transaction holds several values.
        op.texts(&op.excerpts(VALUE_CHARS)).map(|text| self.texts.index(&head(&text, 3 * VALUE_CHARS)))
    }

    fn add_accesses(&mut self, op: &dyn Entry) {
        for access in op.accesses() {
            self.accesses.push(TableAccess {
                key: self.keys.index(&tail(&access.key, NAME_CHARS)),
                kind: access.kind,
                value: self.texts.index(&tail(&access.value, VALUE_CHARS)),
                size: access.size,
            });
        }
    }
}

impl Node {
    fn new(field: &str, names: &NodeNames) -> Node {
        let label = tail(&names.label_of(field), NAME_CHARS);
        let others = [label.clone(), tail(field, NAME_CHARS)].into_iter().filter(|name| !name.is_empty());
        Node { names: others.chain(names.all_of(field)).collect(), label }
    }
}

impl Interner {
    pub fn index(&mut self, text: &str) -> usize {
        if let Some(index) = self.find(text) {
            return index;
        }
        self.indices.insert(text.to_owned(), self.all.len());
        self.all.push(text.to_owned());
        self.all.len() - 1
    }

    pub fn find(&self, text: &str) -> Option<usize> {
        self.indices.get(text).copied()
    }
}

pub(super) fn is_logical(entries: &[&dyn Entry]) -> bool {
    let length_max_ns = LOGICAL_GAP_MAX_NS * entries.len() as u64;
    let mut from_ns = u64::MAX;
    let mut until_ns = 0;
    for facts in entries.iter().map(|op| op.facts()) {
        from_ns = from_ns.min(facts.invoked_ns);
        until_ns = until_ns.max(facts.end_ns());
        if until_ns - from_ns >= length_max_ns {
            return false;
        }
    }
    !entries.is_empty()
}
