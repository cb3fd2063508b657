//! The operations of the workloads, as the log stores them. docs/workloads.md defines them.

use std::collections::BTreeMap;

use reference::record::{Access, RequestId, Write};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The keys with which Ordeal tests whether a node works. They are not in its history.
const PROBE_PREFIX: &str = "probe-";

/// An operation with the id by which a retry is recognized.
#[derive(Clone, Serialize, Deserialize)]
pub struct Command {
    pub id: RequestId,
    pub operation: Operation,
}

#[derive(Clone, Serialize, Deserialize)]
pub enum Operation {
    Single(String, Action),
    Transaction(Vec<Step>),
}

/// An operation on one key.
#[derive(Clone, Serialize, Deserialize)]
pub enum Action {
    Read,
    Write(String),
    Append(String),
    CompareAndSet { expected: Option<String>, new: String },
    ReadSet,
    AddToSet(i64),
    ReadCounter,
    Increment(i64),
    ReadBalances,
    Open(BTreeMap<String, i64>),
    Transfer(Transfer),
    Enqueue(i64),
    Dequeue,
    Acknowledge(i64),
    Drain,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Transfer {
    pub from: String,
    pub to: String,
    pub amount: i64,
}

/// A part of a transaction on lists.
#[derive(Clone, Serialize, Deserialize)]
pub enum Step {
    Read(String),
    Append(String, Value),
}

impl Operation {
    pub fn parse(request: &Value) -> Option<Operation> {
        let value = &request["value"];
        let action = match (request["workload"].as_str(), request["f"].as_str()?) {
            (_, "txn") => {
                let steps: Option<Vec<Step>> = value.as_array()?.iter().map(Step::parse).collect();
                return Some(Operation::Transaction(steps?));
            }
            (None, "read") => Action::Read,
            (None, "write") => Action::Write(decode(value)?),
            (None, "append") => Action::Append(decode(value)?),
            (None, "cas") => {
                Action::CompareAndSet { expected: decode(&request["expected"])?, new: decode(value)? }
            }
            (Some("set"), "read") => Action::ReadSet,
            (Some("set"), "add") => Action::AddToSet(decode(value)?),
            (Some("counter"), "read") => Action::ReadCounter,
            (Some("counter"), "add") => Action::Increment(decode(value)?),
            (Some("bank"), "read") => Action::ReadBalances,
            (Some("bank"), "open") => Action::Open(decode(value)?),
            (Some("bank"), "transfer") => Action::Transfer(decode(value)?),
            (Some("queue"), "enqueue") => Action::Enqueue(decode(value)?),
            (Some("queue"), "dequeue") => Action::Dequeue,
            (Some("queue"), "ack") => Action::Acknowledge(decode(value)?),
            (Some("queue"), "drain") => Action::Drain,
            _ => return None,
        };
        Some(Operation::Single(decode(&request["key"])?, action))
    }

    pub fn is_read(&self) -> bool {
        match self {
            Operation::Single(_, action) => action.is_read(),
            Operation::Transaction(steps) => steps.iter().all(|step| matches!(step, Step::Read(_))),
        }
    }

    /// Describes the operation for the truth file.
    pub fn access(&self) -> Access {
        let mut access = Access::default();
        match self {
            Operation::Single(key, _) if key.starts_with(PROBE_PREFIX) => {}
            Operation::Single(key, action) if action.is_read() => access.reads.push(key.clone()),
            Operation::Single(key, action) => {
                if let Some(write) = action.write() {
                    access.writes.push((key.clone(), write));
                }
            }
            Operation::Transaction(steps) => {
                for step in steps {
                    match step {
                        Step::Read(key) => access.reads.push(key.clone()),
                        Step::Append(key, _) => access.writes.push((key.clone(), Write::Insert)),
                    }
                }
            }
        }
        access
    }
}

impl Action {
    fn is_read(&self) -> bool {
        matches!(
            self,
            Action::Read | Action::ReadSet | Action::ReadCounter | Action::ReadBalances | Action::Drain
        )
    }

    /// Returns its change, if a client could miss that.
    fn write(&self) -> Option<Write> {
        match *self {
            Action::Write(_) | Action::CompareAndSet { .. } => Some(Write::Overwrite),
            Action::Append(_) | Action::AddToSet(_) => Some(Write::Insert),
            Action::Increment(amount) => Some(Write::Increment(amount)),
            Action::Transfer(_) => Some(Write::Transfer),
            Action::Enqueue(message) => Some(Write::Enqueue(message)),
            Action::Acknowledge(message) => Some(Write::Remove(message)),
            _ => None,
        }
    }
}

impl Step {
    fn parse(step: &Value) -> Option<Step> {
        match step[0].as_str()? {
            "r" => Some(Step::Read(decode(&step[1])?)),
            "append" => Some(Step::Append(decode(&step[1])?, step[2].clone())),
            _ => None,
        }
    }
}

fn decode<T: DeserializeOwned>(value: &Value) -> Option<T> {
    T::deserialize(value).ok()
}
