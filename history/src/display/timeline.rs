//! A history in a model-independent form, for tables and drawings.

use std::collections::HashSet;

use super::{Notation, shortened};
use crate::formats::jepsen::operations::Op;
use crate::formats::{FaultNote, Form, FormatError, Input, etcd};

/// The most characters kept of an argument or a result.
const CHARS_MAX: usize = 4_096;

/// The operations and faults of a history, as text.
#[derive(Debug, Clone, Default)]
pub struct Timeline {
    /// The operations, by ascending id.
    pub rows: Vec<Row>,
    /// The nemesis entries of the file.
    pub faults: Vec<FaultNote>,
    /// Warnings about the file.
    pub warnings: Vec<String>,
    /// How to write the times and the clients of the rows.
    pub notation: Notation,
}

/// One operation. All text comes from the file and must be escaped before it is shown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// The operation's position among the invocations, shown as `#id`.
    pub id: u64,
    /// The number of the client.
    pub client: u32,
    /// The keys that the operation names; empty in a history of a single object.
    pub keys: Vec<String>,
    /// The function, such as `enqueue` or `txn`.
    pub function: String,
    /// The argument, or an empty string.
    pub argument: String,
    /// The result, the error of an unsuccessful operation, or an empty string.
    pub result: String,
    /// The outcome.
    pub status: Status,
    /// The time of the invocation, as written in the file.
    pub invoked_ns: u64,
    /// The time of the completion, if there was one. Never less than `invoked_ns`.
    pub returned_ns: Option<u64>,
    /// The node that replied, if known.
    pub node: Option<String>,
}

/// The outcome of an operation: Jepsen's `:ok`, `:fail` and `:info`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    /// It took effect.
    Ok,
    /// It did not take effect.
    Failed,
    /// It may take effect at any time after its invocation.
    Unknown,
}

impl Timeline {
    /// Reads a history of any format and model. If `is_transactional`, every operation is a transaction.
    ///
    /// # Errors
    /// If the file is unreadable or damaged.
    pub fn read(input: &Input, is_transactional: bool) -> Result<Timeline, FormatError> {
        Timeline::read_citing(input, is_transactional, &[])
    }

    /// Like [`Timeline::read`], but keeps the whole argument and result of the `cited` operations, where a
    /// counterexample may turn on any element.
    ///
    /// # Errors
    /// If the file is unreadable or damaged.
    pub fn read_citing(
        input: &Input,
        is_transactional: bool,
        cited: &[u64],
    ) -> Result<Timeline, FormatError> {
        let cited: HashSet<u64> = cited.iter().copied().collect();
        input.retrying(|input| {
            let mut rows = Vec::new();
            let remarks = input.scan(is_transactional, |op, line| {
                let mut row = Row::of(op);
                if !cited.contains(&row.id) {
                    row.argument = shortened(&row.argument, CHARS_MAX);
                    row.result = shortened(&row.result, CHARS_MAX);
                }
                let error = line
                    .other("error")
                    .filter(|_| op.ok().is_none())
                    .map(|error| shortened(&error.to_value(), CHARS_MAX));
                rows.push(Row {
                    result: error.unwrap_or(row.result),
                    node: op.node().map(String::from),
                    ..row
                });
                Ok(())
            })?;
            for row in &mut rows {
                row.invoked_ns = remarks.caveats.written_ns(row.invoked_ns);
                row.returned_ns =
                    row.returned_ns.map(|time_ns| remarks.caveats.written_ns(time_ns).max(row.invoked_ns));
            }
            rows.sort_by_key(|row| row.id);
            Ok(Timeline {
                rows,
                faults: remarks.faults,
                warnings: remarks.warnings,
                notation: remarks.caveats.notation,
            })
        })
    }
}

impl Row {
    pub(crate) fn of(op: &Op) -> Row {
        let (keys, function, argument, result) = if op.f.name() == Some("etcd")
            && let Ok((request, response)) = etcd::decode(op)
        {
            let call = request.to_string();
            let (function, argument) = call.split_once(' ').unwrap_or((&call, ""));
            let keys = request.keys().into_iter().map(ToString::to_string).collect();
            (keys, function.to_owned(), argument.to_owned(), response.map(|response| response.to_string()))
        } else {
            let function = op.f.name().map_or_else(|| op.f.to_string(), str::to_owned);
            let argument = if op.argument.is_nil() { String::new() } else { op.argument.to_string() };
            let result = op
                .ok()
                .filter(|result| op.function.has_result() || !(result.is_nil() || **result == op.argument));
            (op.keys(), function, argument, result.map(Form::to_string))
        };
        let row = Row {
            id: op.id,
            client: op.client,
            keys,
            function,
            argument,
            result: result.unwrap_or_default(),
            status: op.status,
            invoked_ns: op.invoked_ns.or(op.returned_ns).unwrap_or_default(),
            returned_ns: op.returned_ns,
            node: None,
        };
        if etcd::watch::is_delivery(op)
            && let Ok(delivery) = etcd::watch::Delivery::of(op)
        {
            return delivery.describe(row);
        }
        row
    }
}
