//! Who reads the values of a table, which decides what its functions are and what their results mean.

use crate::formats::jepsen::line::Function;
use crate::models::ModelKind;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Audience {
    Keys,
    Sets,
    Counters,
    Queues,
    Locks,
    /// A built-in model that needs the results of writes, such as those of transactions.
    Replies,
    /// Any other built-in model, or none in particular.
    Others,
    /// The user's own model, which gets what the file holds.
    Own,
}

/// What the result of a function says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    /// What it has found.
    Observes,
    /// Only whether it succeeded.
    Updates,
    /// Whether its condition held.
    Conditional,
    /// Only the model knows.
    Opaque,
}

impl Audience {
    pub(crate) fn of(model: &ModelKind) -> Audience {
        match model {
            _ if model.is_key_value() => Audience::Keys,
            _ if model.is_transactional() => Audience::Replies,
            ModelKind::VersionedRegister => Audience::Keys,
            ModelKind::Set | ModelKind::SetFull | ModelKind::GSet => Audience::Sets,
            ModelKind::Counter | ModelKind::CounterBounds | ModelKind::PnCounter => Audience::Counters,
            ModelKind::Queue | ModelKind::TotalQueue => Audience::Queues,
            ModelKind::Lock | ModelKind::Mutex => Audience::Locks,
            ModelKind::FencedLock | ModelKind::Watch => Audience::Replies,
            _ => Audience::Others,
        }
    }

    /// Whether no argument or result of its model has fields.
    pub(super) fn has_plain_values(self) -> bool {
        !self.functions().is_empty()
    }

    /// Returns the functions of its model, if those are all listed here.
    pub(super) fn functions(self) -> &'static [&'static str] {
        match self {
            Audience::Keys => &["get", "put", "delete", "append", "cas"],
            Audience::Sets => &["read", "add", "remove"],
            Audience::Counters => &["read", "add"],
            Audience::Queues => &["dequeue", "enqueue", "drain"],
            Audience::Locks => &["acquire", "release"],
            Audience::Replies | Audience::Others | Audience::Own => &[],
        }
    }

    pub(super) fn effect(self, function: Function) -> Effect {
        use Function::{Acquire, Append, Cas, Dequeue, Drain, Other, Read, Release, Transfer, Txn};
        match (function, self) {
            (Read | Dequeue | Drain, _) => Effect::Observes,
            (Txn | Other, _) | (_, Audience::Replies | Audience::Own) | (Append, Audience::Others) => {
                Effect::Opaque
            }
            (Cas | Transfer | Acquire | Release, _) => Effect::Conditional,
            _ => Effect::Updates,
        }
    }
}
