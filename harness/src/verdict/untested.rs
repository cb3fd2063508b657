//! Warnings about what a valid verdict did not test: faults without effect, and histories without
//! observations.

use ordeal_history::models::Told;
use ordeal_history::{Answer, Call, Claim, History, Operation};

use crate::artifacts::FaultCount;

/// Whether any answer could have been found wrong. A history may be looked at in parts.
#[derive(Debug, Clone, Copy, Default)]
pub struct Shown {
    /// Of some operation it is known what came of it.
    is_known: bool,
    /// Some answer tells what was there.
    tells: bool,
}

impl Shown {
    /// With a part.
    pub fn add(&mut self, history: &History) {
        self.is_known |= history.operations.iter().any(|operation| !operation.is_open());
        self.tells = self.tells || history.operations.iter().any(tells);
    }

    /// For whoever takes the verdict for more than it is.
    #[must_use]
    pub fn warning(self) -> Option<String> {
        let is_empty = self.is_known && !self.tells;
        is_empty.then(|| "no answer shows a value: nothing was tested".to_owned())
    }
}

fn tells(operation: &Operation) -> bool {
    let is_claimed = operation.claim().is_some_and(|claim| *claim != Claim::default());
    is_claimed
        || match operation.answer() {
            Some(Answer::Value(_) | Answer::CasDone | Answer::CasFailed(_) | Answer::CasFailedAbsent) => true,
            Some(Answer::Txn(ret)) => {
                let compares = matches!(&operation.call, Call::Txn(txn) if !txn.compares.is_empty());
                compares || ret.told.iter().any(|told| matches!(told, Told::Value(_) | Told::Made(Some(_))))
            }
            Some(Answer::Done) | None => false,
        }
}

/// Of a kind of faults that was planned, and that no node or client ever felt.
#[must_use]
pub fn never_came(count: &FaultCount) -> Option<String> {
    let FaultCount { kind, planned, verified, .. } = count;
    let is_missing = *planned > 0 && *verified == 0;
    is_missing
        .then(|| format!("{kind}: none of {planned} planned took effect, so that nothing was tested by it"))
}

#[cfg(test)]
mod tests {
    use ordeal_history::{ClientId, OpId, Outcome};

    use super::*;
    use crate::plan::FaultKind;

    fn warning(calls: &[(Call, Outcome)]) -> Option<String> {
        let operation = |(id, (call, outcome)): (u64, &(Call, Outcome))| Operation {
            id: OpId(id),
            client: ClientId(1),
            key: "k".into(),
            call: call.clone(),
            invoked_ns: 2 * id,
            returned: Some((2 * id + 1, outcome.clone())),
            node: None,
        };
        let mut shown = Shown::default();
        for call in (0..).zip(calls) {
            shown.add(&History { operations: vec![operation(call)] });
        }
        shown.warning()
    }

    #[test]
    fn where_no_answer_shows_a_value_nothing_was_tested() {
        let done = |claim| (Call::Write("a".into()), Outcome::Ok(Answer::Done, claim));
        let read = (Call::Read, Outcome::Ok(Answer::Value(None), Claim::default()));
        let unknown = (Call::Read, Outcome::Unknown("timeout".to_owned()));
        let said = "no answer shows a value: nothing was tested";
        assert_eq!(warning(&[done(Claim::default()), unknown.clone()]).as_deref(), Some(said));
        assert_eq!(warning(&[done(Claim::default()), read]), None);
        let made = Claim::made(Some("1.5".parse().expect("a version")), None);
        assert_eq!(warning(&[done(made)]), None, "versions can contradict each other");
        assert_eq!(warning(&[unknown]), None, "that is no verdict at all");
    }

    #[test]
    fn a_kind_of_faults_that_never_came_is_named() {
        let count = FaultCount { kind: FaultKind::Kill, planned: 3, verified: 0, undone: 0, missed: 3 };
        let said = "kill: none of 3 planned took effect, so that nothing was tested by it";
        assert_eq!(never_came(&count).as_deref(), Some(said));
        assert_eq!(never_came(&FaultCount { verified: 1, ..count }), None);
    }
}
