//! The one operation type of all workloads, its completion, and the client that performs it.
//!
//! An operation is a function name, a key and a value, as in Jepsen. One that was made from a key-value
//! [`Call`] also keeps that typed form (`call`), which is what the key-value history stores. A `shape` says
//! which results an operation can have, and `emulation` performs it on plain keys.

pub mod call;
pub mod emulation;
pub mod probe;
pub mod reject;
mod shape;
pub mod watch;

use std::sync::Arc;
use std::time::Instant;

use ordeal_client::wire::NodeId;
use ordeal_history::{Answer, Call, Claim};
pub use serde_json::{Value, json};

pub use self::emulation::{Emulation, Keys};
pub use self::reject::{reject, unsupported};
pub use self::shape::{DEPTH_MAX, Shape, check_integers, is_storable};

/// A request to the system under test.
#[derive(Debug, Clone)]
pub struct Op {
    /// The function, such as `add` or `read`.
    pub f: String,
    /// The object that it applies to, or null if there is only one.
    pub key: Value,
    /// The argument, or null.
    pub value: Value,
    call: Option<Call>,
    pub result: Shape,
    /// The workload that generated it, and that workload's way to perform it on plain keys.
    pub origin: Option<(Arc<str>, Option<Emulation>)>,
}

/// The end of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Completion {
    /// It took effect, and has this result.
    Ok(Value),
    /// It had no effect and never will, for this reason.
    Failed(String),
    /// It may have taken effect, or may do so later. Any timeout is unknown.
    Unknown(String),
    /// A key-value operation took effect.
    Answered(Answer, Claim),
}

/// Performs operations, one at a time. It must never resend a write.
pub trait Client: Send {
    /// Performs an operation, and returns by the deadline.
    fn invoke(&mut self, op: &Op, deadline: Instant) -> Completion;

    /// Returns the node that answered the last operation, if the client knows it.
    fn node(&self) -> Option<NodeId> {
        None
    }

    /// Returns the node to which the next operation goes first, if the client knows it.
    fn next_node(&self) -> Option<NodeId> {
        None
    }

    /// Sends the next operation to the node with which the client began. Returns whether it had moved to another.
    fn return_to_first_node(&mut self) -> bool {
        false
    }

    /// Stops or continues whatever the client does between operations, such as sending heartbeats.
    fn set_paused(&mut self, _is_paused: bool) {}
}

/// The error of an operation that definitely had no effect.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Rejected(pub String);

impl Op {
    /// Returns an operation without a key.
    #[must_use]
    pub fn new(f: &str, value: impl Into<Value>) -> Op {
        Op {
            f: f.to_owned(),
            key: Value::Null,
            value: value.into(),
            call: None,
            result: Shape::ANY,
            origin: None,
        }
    }

    /// Sets the key.
    #[must_use]
    pub fn on(self, key: impl Into<Value>) -> Op {
        Op { key: key.into(), ..self }
    }

    /// Returns the key if it is a string, and otherwise an empty one.
    #[must_use]
    pub fn key_str(&self) -> &str {
        self.key.as_str().unwrap_or_default()
    }

    /// Returns the name of the workload that generated the operation.
    #[must_use]
    pub fn workload(&self) -> &str {
        self.origin.as_ref().map_or("", |(name, _)| name)
    }

    /// Returns an operation without a result.
    pub fn write(f: &str, value: impl Into<Value>) -> Op {
        Op::new(f, value).returning(Shape::NOTHING)
    }

    pub fn returning(self, result: Shape) -> Op {
        Op { result, ..self }
    }

    /// Whether its success shows that the cluster takes writes. A queue may be empty, and may not confirm an `ack`.
    pub fn is_write(&self) -> bool {
        !self.is_read() && !["dequeue", "ack", "drain"].contains(&self.f.as_str())
    }

    /// Whether it is a write that has succeeded. A node that refuses all writes may still find that a comparison fails.
    pub fn has_written(&self, completion: &Completion) -> bool {
        self.is_write() && completion.is_ok() && !self.has_found_nothing(completion)
    }

    /// Whether it was answered, but had nothing to do: a comparison failed, a queue was empty or a lock was taken.
    pub fn has_found_nothing(&self, completion: &Completion) -> bool {
        match completion {
            Completion::Answered(answer, _) => call::is_mismatch(answer),
            Completion::Ok(Value::Null) => ["dequeue", "acquire"].contains(&self.f.as_str()),
            Completion::Ok(_) | Completion::Failed(_) | Completion::Unknown(_) => false,
        }
    }

    /// Whether it changes nothing.
    pub fn is_read(&self) -> bool {
        match (&self.call, self.f.as_str()) {
            (Some(call), _) => call::is_read(call),
            (None, "txn") => self.value.as_array().into_iter().flatten().all(|micro| micro[0] == "r"),
            (None, f) => ["read", "get", "list", "watch", "poll", "list_committed_offsets"].contains(&f),
        }
    }

    /// Checks a client's result, and gives it the form that the history stores. An error says what the result
    /// should have been.
    pub fn accept(&self, result: Option<Value>) -> Result<Completion, String> {
        if let Some(call) = &self.call {
            let answer = call::answer(call, &self.value, result.as_ref())?;
            return Ok(Completion::Answered(answer, Claim::default()));
        }
        // An absent result must not pass for an observation of null.
        let is_missing = result.is_none() && self.result.is_required();
        let result = result.unwrap_or_default();
        if is_missing || !self.result.fits(&result, &self.value) {
            return Err(format!("`value` must be {}", self.result.description));
        }
        if !is_storable(&result) {
            return Err(format!("`value` must have at most {DEPTH_MAX} levels of nesting"));
        }
        Ok(Completion::Ok(result))
    }
}

impl Completion {
    /// Whether the operation took effect.
    #[must_use]
    pub fn is_ok(&self) -> bool {
        matches!(self, Completion::Ok(_) | Completion::Answered(..))
    }

    /// Classifies a client's error, which is unknown unless it is a `Rejected`.
    #[must_use]
    pub fn of_error(error: &anyhow::Error) -> Completion {
        let reason = format!("{error:#}");
        if error.is::<Rejected>() { Completion::Failed(reason) } else { Completion::Unknown(reason) }
    }
}
