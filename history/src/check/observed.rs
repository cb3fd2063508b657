//! Decides whether a history observed anything. If it did not, no bug could have shown, so it is never valid.

use super::Analysis;
use super::report::{Report, Verdict};
use crate::display::Status;
use crate::formats::jepsen::line::Function;
use crate::formats::jepsen::operations::Op;
use crate::formats::jepsen::txn::micro_ops;
use crate::history::History;
use crate::models::{ModelKind, OpResult};
use crate::operation::{Answer, Call, Claim, Operation};

/// The reason for the verdict on such a history.
pub(super) const NOTHING_OBSERVED: &str = "no operation observed a value, so nothing was tested";

/// Whether any reply reveals the state of a key.
pub(super) fn in_history(history: &History) -> bool {
    history.operations.iter().any(reveals_state)
}

/// Whether the result of an operation depends on the state of its object.
pub(super) fn by_op(op: &Op, model: &ModelKind) -> bool {
    op.status == Status::Ok
        && match op.function {
            // Every reply holds a version.
            _ if matches!(model, ModelKind::Etcd | ModelKind::Watch | ModelKind::VersionedRegister) => true,
            Function::Read | Function::Cas | Function::Dequeue | Function::Drain => true,
            Function::Acquire | Function::Release => true,
            // A transaction that is no list of micro-operations has guards.
            Function::Txn if op.argument.parts().is_none() => true,
            Function::Txn => micro_ops(op).is_ok_and(|micro_ops| {
                micro_ops.flatten().any(|micro| micro.function == Function::Read || !micro.version.is_nil())
            }),
            _ => false,
        }
}

impl Analysis {
    /// Turns a valid verdict into an unknown one.
    pub(super) fn mark_unknown(&mut self, reason: &str) {
        if self.verdict == Verdict::Valid {
            (self.verdict, self.sentence, self.isolation) =
                (Verdict::Unknown, format!("unknown: {reason}"), None);
        }
    }
}

impl Report {
    /// Turns a valid verdict into an unknown one, for every key.
    pub(super) fn mark_unknown(&mut self, reason: &str) {
        if self.verdict == Verdict::Valid {
            self.verdict = Verdict::Unknown;
            for key in &mut self.keys {
                (key.verdict, key.note) = (Verdict::Unknown, Some(reason.to_owned()));
            }
        }
    }
}

fn reveals_state(operation: &Operation) -> bool {
    match (operation.answer(), &operation.call) {
        (None, _) => false,
        _ if operation.claim().is_some_and(|claim| *claim != Claim::default()) => true,
        (Some(Answer::Txn(ret)), Call::Txn(txn)) => {
            !txn.compares.is_empty() || ret.results.iter().any(|result| *result != OpResult::Created(None))
        }
        (Some(answer), _) => *answer != Answer::Done,
    }
}
