//! A history in a model-independent form, for tables and drawings.

use crate::formats::FaultNote;

/// The operations and faults of a history, as text.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Timeline {
    /// The operations, by ascending id.
    pub rows: Vec<Row>,
    /// The nemesis entries of the file.
    pub faults: Vec<FaultNote>,
    /// Warnings about the file.
    pub warnings: Vec<String>,
}

/// One operation. All text comes from the file and must be escaped before it is shown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// The operation's position among the invocations, shown as `#id`.
    pub id: u64,
    /// The client, shown as `c4`.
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
