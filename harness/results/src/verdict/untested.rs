//! Warnings about what a valid verdict did not test: faults without effect, and histories without
//! observations.

use ordeal_history::models::OpResult;
use ordeal_history::{Answer, Call, Claim, History, Operation};

use crate::artifacts::FaultCount;
use crate::artifacts::fault_log::LoggedKinds;

/// Tracks whether any result could have exposed a violation. A history may be added in parts.
#[derive(Debug, Clone, Copy, Default)]
pub struct Observations {
    /// Whether any operation has a known outcome.
    is_known: bool,
    /// Whether any result reveals the state of a key.
    reveals_state: bool,
}

impl Observations {
    /// Adds a history, or a part of one.
    pub fn add(&mut self, history: &History) {
        self.is_known |= history.operations.iter().any(|operation| !operation.is_open());
        self.reveals_state = self.reveals_state || history.operations.iter().any(reveals_state);
    }

    /// Returns a warning if a valid verdict would be vacuous.
    #[must_use]
    pub fn warning(self) -> Option<String> {
        let is_empty = self.is_known && !self.reveals_state;
        is_empty.then(|| "no operation observed a value, so nothing was tested".to_owned())
    }
}

fn reveals_state(operation: &Operation) -> bool {
    let is_claimed = operation.claim().is_some_and(|claim| *claim != Claim::default());
    is_claimed
        || match operation.answer() {
            Some(Answer::Value(_) | Answer::CasDone | Answer::CasFailed(_) | Answer::CasFailedAbsent) => true,
            Some(Answer::Txn(ret)) => {
                let compares = matches!(&operation.call, Call::Txn(txn) if !txn.compares.is_empty());
                compares
                    || ret
                        .results
                        .iter()
                        .any(|result| matches!(result, OpResult::Value(_) | OpResult::Created(Some(_))))
            }
            Some(Answer::Done) | None => false,
        }
}

/// Returns a warning if faults of this kind were planned and none took effect.
pub(super) fn no_effect_warning(count: &FaultCount, kinds: &LoggedKinds) -> Option<String> {
    if count.planned == 0 || count.verified > 0 {
        return None;
    }
    let kinds = kinds.counted_as(count.kind);
    Some(format!(
        "{kinds}: none of {} planned faults took effect, so this kind was not tested",
        count.planned
    ))
}

#[cfg(test)]
mod tests {
    use ordeal_history::{ClientId, OpId, Outcome};
    use ordeal_plan::FaultKind;

    use super::*;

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
        let mut observed = Observations::default();
        for call in (0..).zip(calls) {
            observed.add(&History { operations: vec![operation(call)] });
        }
        observed.warning()
    }

    #[test]
    fn a_history_without_observations_gives_a_warning() {
        let done = |claim| (Call::Write("a".into()), Outcome::Ok(Answer::Done, claim));
        let read = (Call::Read, Outcome::Ok(Answer::Value(None), Claim::default()));
        let unknown = (Call::Read, Outcome::Unknown("timeout".to_owned()));
        let expected = "no operation observed a value, so nothing was tested";
        assert_eq!(warning(&[done(Claim::default()), unknown.clone()]).as_deref(), Some(expected));
        assert_eq!(warning(&[done(Claim::default()), read]), None);
        let created = Claim::created(Some("1.5".parse().expect("a version")), None);
        assert_eq!(warning(&[done(created)]), None, "versions can contradict each other");
        assert_eq!(warning(&[unknown]), None, "the verdict is unknown anyway");
    }

    #[test]
    fn a_fault_kind_without_effect_gives_a_warning() {
        let count = FaultCount { kind: FaultKind::Kill, planned: 3, verified: 0, undone: 0, missed: 3 };
        let expected = "kill: none of 3 planned faults took effect, so this kind was not tested";
        assert_eq!(no_effect_warning(&count, &LoggedKinds::default()).as_deref(), Some(expected));
        assert_eq!(no_effect_warning(&FaultCount { verified: 1, ..count }, &LoggedKinds::default()), None);
    }
}
