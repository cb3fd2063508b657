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

/// Tracks whether any result could have exposed a violation. A history may be added in parts.
#[derive(Debug, Clone, Copy, Default)]
pub struct Observations {
    /// Whether any operation has a known outcome.
    is_known: bool,
    /// Whether any result reveals the state of a key.
    reveals_state: bool,
}

impl Observations {
    /// Returns those of a whole history.
    #[must_use]
    pub fn of(history: &History) -> Observations {
        let mut observations = Observations::default();
        observations.add(history);
        observations
    }

    /// Returns a warning if operations have completed, but a valid verdict would be vacuous.
    #[must_use]
    pub fn warning(self) -> Option<&'static str> {
        if self.is_known && !self.reveals_state { Some(NOTHING_OBSERVED) } else { None }
    }

    /// Adds a part of a history.
    pub(super) fn add(&mut self, history: &History) {
        self.is_known |= history.operations.iter().any(|operation| !operation.is_open());
        self.reveals_state = self.reveals_state || in_history(history);
    }
}

/// Returns the reason for the verdict on a system that may lose writes, and has shown none of one `kind`.
pub(super) fn nothing_kept(kind: &str) -> String {
    format!("no read showed any acknowledged {kind}, so the system may store none")
}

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
            self.set_verdict(Verdict::Unknown, reason);
            self.isolation = None;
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ClientId, OpId, Outcome};

    fn warning(calls: &[(Call, Outcome)]) -> Option<&'static str> {
        let operation = |(id, (call, outcome)): (u64, &(Call, Outcome))| Operation {
            id: OpId(id),
            client: ClientId(1),
            key: "k".into(),
            call: call.clone(),
            invoked_ns: 2 * id,
            returned: Some((2 * id + 1, outcome.clone())),
            node: None,
        };
        let mut observed = Observations::default();
        for call in (0..).zip(calls) {
            observed.add(&History::new(vec![operation(call)]));
        }
        observed.warning()
    }

    #[test]
    fn a_history_without_observations_gives_a_warning() {
        let done = |claim| (Call::Write("a".into()), Outcome::Ok(Answer::Done, claim));
        let read = (Call::Read, Outcome::Ok(Answer::Value(None), Claim::default()));
        let unknown = (Call::Read, Outcome::Unknown("timeout".to_owned()));
        let expected = "no operation observed a value, so nothing was tested";
        assert_eq!(warning(&[done(Claim::default()), unknown.clone()]), Some(expected));
        assert_eq!(warning(&[done(Claim::default()), read]), None);
        let created = Claim::created(Some("1.5".parse().expect("a version")), None);
        assert_eq!(warning(&[done(created)]), None, "versions can contradict each other");
        assert_eq!(warning(&[unknown]), None, "the verdict is unknown anyway");
    }
}
