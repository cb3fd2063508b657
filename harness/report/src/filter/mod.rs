//! Selects operations, as in `f:cas outcome:fail node:n2` (docs/verdicts.md).
//!
//! An operation must match every term, and a term matches if one of its conditions does. `script/filter.js` does the same
//! on the page, and a test compares the two on random filters.

mod parse;
#[cfg(test)]
mod tests;

use std::ops::RangeInclusive;

use ordeal_history::display::Status;

use super::bands::Overlaps;
use super::entry::Entry;
use super::table::{Context, Detail, Table, TableRow};

/// A parsed filter. The default one matches every operation.
#[derive(Debug, Clone, Default)]
pub struct Filter {
    terms: Vec<Term>,
    /// Whether a time has no unit.
    has_plain_times: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct FilterError(String);

/// The result of a filter.
pub struct Selection {
    pub(crate) table: Table,
    /// The positions of the operations that match, among those that the filter was given.
    pub positions: Vec<usize>,
    /// If the filter searches values, the number of operations with one that was too long to be searched whole.
    pub shortened: usize,
}

#[derive(Debug, Clone)]
struct Term {
    is_negated: bool,
    conditions: Vec<Condition>,
}

/// The texts of `Text`, `Error`, `Fault` and `Anomaly` are in lower case, and match any part.
#[derive(Debug, Clone)]
enum Condition {
    /// A word without a field, whose meaning depends on the history.
    Word(String),
    Text(String),
    Function(String),
    Outcome(Status),
    Node(String),
    Key(String),
    Error(String),
    Reason(String),
    Fault(String),
    Anomaly(String),
    /// The text as a name, and as numbers if it can be read so.
    Client {
        name: String,
        numbers: Option<RangeInclusive<i128>>,
    },
    Id(RangeInclusive<i128>),
    Index(RangeInclusive<i128>),
    Time(RangeInclusive<i128>),
    Latency(RangeInclusive<i128>),
}

type Test<'a> = Box<dyn Fn(&TableRow) -> bool + 'a>;

impl Filter {
    /// Applies the filter to a history.
    pub fn select(&self, entries: &[&dyn Entry], context: &Context) -> Result<Selection, FilterError> {
        let detail = self.conditions().map(Condition::detail).max().unwrap_or(Detail::Outcomes);
        let table = Table::new(entries, entries, context, detail);
        if self.has_plain_times && !table.is_logical {
            return Err(FilterError("a time needs its unit, as in 10s or 500ms".to_owned()));
        }
        for condition in self.conditions() {
            if let Condition::Client { name, numbers: None } = condition
                && table.clients.is_empty()
            {
                return Err(FilterError(format!("`client:{name}`: expected a client, such as c7")));
            }
        }
        let mut positions = Vec::from_iter(0..table.rows.len());
        let mut searches_values = false;
        for term in &self.terms {
            let conditions =
                Vec::from_iter(term.conditions.iter().map(|condition| condition.resolve(&table)));
            searches_values |= conditions.iter().any(|condition| matches!(condition, Condition::Text(_)));
            let tests =
                Vec::from_iter(conditions.into_iter().map(|condition| condition.test(&table, context)));
            positions
                .retain(|&position| tests.iter().any(|test| test(&table.rows[position])) != term.is_negated);
        }
        let is_shortened = |row: &&TableRow| {
            searches_values
                && [row.argument, row.result].iter().any(|&text| table.texts.all[text].contains('…'))
        };
        let shortened = table.rows.iter().filter(is_shortened).count();
        Ok(Selection { table, positions, shortened })
    }

    /// Whether it names faults.
    #[must_use]
    pub fn has_faults(&self) -> bool {
        self.conditions().any(|condition| matches!(condition, Condition::Fault(_)))
    }

    /// Whether it names anomalies, and so needs the culprits of a check in its context.
    #[must_use]
    pub fn has_anomalies(&self) -> bool {
        self.conditions().any(|condition| matches!(condition, Condition::Anomaly(_)))
    }

    /// Whether it names places in a file, and so needs the origins in its context.
    #[must_use]
    pub fn has_indices(&self) -> bool {
        self.conditions().any(|condition| matches!(condition, Condition::Index(_)))
    }

    fn conditions(&self) -> impl Iterator<Item = &Condition> {
        self.terms.iter().flat_map(|term| &term.conditions)
    }
}

impl Selection {
    /// Returns the ids of the operations that match.
    pub fn ids(&self) -> impl Iterator<Item = u64> {
        self.positions.iter().map(|&position| self.table.rows[position].id)
    }

    /// Returns the functions of the history, whether or not they match.
    #[must_use]
    pub fn functions(&self) -> &[String] {
        &self.table.functions.all
    }

    /// Returns the nodes that the history names.
    pub fn nodes(&self) -> impl Iterator<Item = &str> {
        self.table.nodes.iter().map(|node| node.label.as_str()).filter(|label| !label.is_empty())
    }
}

impl Condition {
    /// Returns how much it needs to know of each operation.
    fn detail(&self) -> Detail {
        match self {
            Condition::Word(_) | Condition::Text(_) => Detail::Texts,
            Condition::Key(_) => Detail::Accesses,
            _ => Detail::Outcomes,
        }
    }

    /// Replaces a word by the first thing in the history that it names, or else by a search for it.
    fn resolve(&self, table: &Table) -> Condition {
        let Condition::Word(word) = self else { return self.clone() };
        let number = |prefix| word.strip_prefix(prefix).and_then(parse::integer);
        let is_client =
            |client: &i128| table.rows.iter().any(|row| client_number(table, row) == Some(*client));
        if let Some(id) = number('#') {
            Condition::Id(id..=id)
        } else if let Some(status) = parse::outcome(word) {
            Condition::Outcome(status)
        } else if table.functions.find(word).is_some() {
            Condition::Function(word.clone())
        } else if table.nodes.iter().any(|node| node.names.contains(word)) {
            Condition::Node(word.clone())
        } else if table.keys.find(word).is_some() {
            Condition::Key(word.clone())
        } else if let Some(client) = number('c').filter(is_client) {
            Condition::Client { name: word.clone(), numbers: Some(client..=client) }
        } else if parse::integer(word).is_none() && table.clients.values().any(|client| client.name == *word)
        {
            Condition::Client { name: word.clone(), numbers: None }
        } else {
            Condition::Text(word.to_lowercase())
        }
    }

    fn test<'a>(self, table: &'a Table, context: &'a Context) -> Test<'a> {
        let containing = |part: &str| {
            Vec::from_iter(table.texts.all.iter().map(|text| text.to_lowercase().contains(part)))
        };
        match self {
            Condition::Word(part) | Condition::Text(part) => {
                let found = containing(&part);
                Box::new(move |row| found[row.argument] || found[row.result] || found[row.error])
            }
            Condition::Error(part) => {
                let found = containing(&part);
                Box::new(move |row| row.reason.is_some() && found[row.error])
            }
            Condition::Reason(text) => {
                let reason = table.reasons.find(&text);
                Box::new(move |row| reason.is_some() && row.reason == reason)
            }
            Condition::Function(name) => {
                let function = table.functions.find(&name);
                Box::new(move |row| Some(row.function) == function)
            }
            Condition::Outcome(status) => Box::new(move |row| row.status == status),
            Condition::Node(name) => Box::new(move |row| table.nodes[row.node].names.contains(&name)),
            Condition::Key(name) => {
                let key = table.keys.find(&name);
                Box::new(move |row| table.accesses[row.accesses.clone()].iter().any(|it| Some(it.key) == key))
            }
            Condition::Fault(part) => {
                let faults = Overlaps::new(context.bands.iter().filter(|band| band.is_named(&part)));
                Box::new(move |row| faults.of(row.invoked_ns, row.returned_ns).next().is_some())
            }
            Condition::Anomaly(part) => {
                let kinds =
                    context.culprits.by_kind().filter(|(kind, _)| kind.to_lowercase().contains(&part));
                let culprits = Vec::from_iter(kinds.map(|(_, ids)| ids));
                Box::new(move |row| culprits.iter().any(|ids| ids.contains(&row.id)))
            }
            Condition::Client { name, numbers } => Box::new(move |row| {
                let has_name = table.clients.get(&row.client).is_some_and(|client| client.name == name);
                let number = client_number(table, row);
                has_name
                    || numbers.as_ref().zip(number).is_some_and(|(range, number)| range.contains(&number))
            }),
            Condition::Id(range) => Box::new(move |row| range.contains(&row.id.into())),
            Condition::Index(range) => Box::new(move |row| {
                let origin = context.origins.by_id.get(&row.id).cloned().unwrap_or_default();
                origin.invoked.iter().chain(&origin.completed).any(|&number| range.contains(&number.into()))
            }),
            Condition::Time(range) => Box::new(move |row| {
                i128::from(row.invoked_ns) <= *range.end()
                    && row.returned_ns.is_none_or(|ns| i128::from(ns) >= *range.start())
            }),
            Condition::Latency(range) => Box::new(move |row| {
                row.returned_ns.is_some_and(|ns| range.contains(&ns.saturating_sub(row.invoked_ns).into()))
            }),
        }
    }
}

/// Returns the number of a client. Where the file names the clients, only a name that is a number counts.
fn client_number(table: &Table, row: &TableRow) -> Option<i128> {
    match table.clients.get(&row.client) {
        Some(client) => parse::integer(&client.name),
        None => Some(row.client.into()),
    }
}
