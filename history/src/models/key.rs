//! The sequential model of one key.

use stateright::semantics::SequentialSpec;

use crate::linear::{Entry, Model, ObservedStates, Trace, step_of_spec};
use crate::operation::{Answer, Call, Value};

/// The state of one key, which is initially absent.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct KeyModel {
    /// The value, or `None` if the key is absent.
    pub value: Option<Value>,
}

impl SequentialSpec for KeyModel {
    type Op = Call;
    type Ret = Answer;

    fn invoke(&mut self, call: &Call) -> Answer {
        match call {
            Call::Read => Answer::Value(self.value.clone()),
            Call::Write(value) => {
                self.value = Some(value.clone());
                Answer::Done
            }
            Call::Append(text) => {
                self.value = Some(match &self.value {
                    Some(value) => Value::from([value.as_str(), text.as_str()].concat()),
                    None => text.clone(),
                });
                Answer::Done
            }
            Call::Cas { expected, new } if *expected == self.value => {
                self.value = Some(new.clone());
                Answer::CasDone
            }
            Call::Cas { .. } => match &self.value {
                Some(value) => Answer::CasFailed(Some(value.clone())),
                None => Answer::CasFailedAbsent,
            },
            Call::Delete => {
                self.value = None;
                Answer::Done
            }
            Call::Txn(_) => unreachable!("transactions are checked with `TxnModel`"),
        }
    }

    fn is_valid_step(&mut self, call: &Call, answer: &Answer) -> bool {
        let actual = self.invoke(call);
        // A failure that does not report the current value matches every failure.
        let is_failure = matches!(actual, Answer::CasFailed(_) | Answer::CasFailedAbsent);
        actual == *answer || (is_failure && *answer == Answer::CasFailed(None))
    }
}

impl Model for KeyModel {
    type Op = Call;
    type Ret = Answer;

    fn step(&self, call: &Call, answer: Option<&Answer>) -> Option<Self> {
        step_of_spec(self, call, answer)
    }

    fn is_pure(call: &Call, answer: Option<&Answer>) -> bool {
        match call {
            Call::Read => true,
            Call::Cas { expected, new } => {
                let is_failure = matches!(answer, Some(Answer::CasFailed(_) | Answer::CasFailedAbsent));
                is_failure || expected.as_ref() == Some(new)
            }
            Call::Write(_) | Call::Append(_) | Call::Delete | Call::Txn(_) => false,
        }
    }

    fn is_blind(call: &Call) -> bool {
        matches!(call, Call::Write(_) | Call::Delete)
    }

    fn is_quiet(call: &Call) -> bool {
        matches!(call, Call::Write(_) | Call::Append(_) | Call::Delete)
    }

    /// Holds for a write whose value no result shows and no compare-and-set expects. Its successor in a
    /// linearization cannot be a completed read, a successful compare-and-set or a failed one that reports
    /// the current value, since these would show the value. So the successor, if any, is a write or a delete,
    /// and the order is also valid without this call. The argument fails if there is an append, which
    /// preserves the value, or a failed compare-and-set that reports no value, which might depend on it.
    fn is_out_of_sight(call: &Call, others: &Trace<Self>) -> bool {
        let value = match call {
            Call::Read => return true,
            Call::Write(value) | Call::Cas { new: value, .. } => value,
            Call::Append(_) | Call::Delete | Call::Txn(_) => return false,
        };
        !others.iter().any(|other| match (&other.op, other.returned.as_ref().map(|(_, answer)| answer)) {
            (Call::Append(_), _) | (_, Some(Answer::CasFailed(None))) => true,
            (Call::Cas { expected: Some(expected), .. }, None | Some(Answer::CasDone)) => expected == value,
            (_, Some(Answer::Value(Some(seen)) | Answer::CasFailed(Some(seen)))) => seen == value,
            (_, _) => false,
        })
    }

    /// Returns the values that results show and that compare-and-sets expect. A failure that does not report
    /// the current value rules out the expected one.
    fn sights(trace: &Trace<Self>) -> Option<ObservedStates<Self>> {
        let (mut observed, mut denied) = (Vec::new(), Vec::new());
        for Entry { op, returned, .. } in trace {
            let answer = returned.as_ref().map(|(_, answer)| answer);
            match answer {
                Some(Answer::Value(value) | Answer::CasFailed(value)) => observed.push(value),
                Some(Answer::Done | Answer::CasDone | Answer::CasFailedAbsent | Answer::Txn(_)) | None => {}
            }
            if let Call::Cas { expected, .. } = op {
                observed.push(expected);
                denied.extend((answer == Some(&Answer::CasFailed(None))).then_some(expected));
            }
        }
        let ascending = |mut values: Vec<&Option<Value>>| {
            values.sort_unstable();
            values.dedup();
            values.into_iter().map(|value| KeyModel { value: value.clone() }).collect()
        };
        Some(ObservedStates { observed: ascending(observed), denied: ascending(denied) })
    }

    /// Until the next write or delete, a value can only be extended. An absent key can take any value.
    fn leads_to_any(&self, states: &[Self]) -> bool {
        let Some(value) = &self.value else { return !states.is_empty() };
        let index = states.partition_point(|other| other.value < self.value);
        let next = states.get(index).and_then(|other| other.value.as_ref());
        next.is_some_and(|other| other.starts_with(value.as_str()))
    }

    fn heap_bytes(&self) -> usize {
        self.value.as_ref().map_or(0, |value| value.len() + 16)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(calls: &[(Call, Answer)], expected: bool) {
        let valid = KeyModel::default().is_valid_history(calls.iter().cloned());
        assert_eq!(valid, expected, "{calls:?}");
    }

    fn value(text: &str) -> Option<Value> {
        Some(Value::from(text))
    }

    fn cas(expected: Option<&str>, new: &str) -> Call {
        Call::Cas { expected: expected.map(Value::from), new: new.into() }
    }

    #[test]
    fn write_append_and_delete_change_the_value() {
        check(&[(Call::Read, Answer::Value(None)), (Call::Delete, Answer::Done)], true);
        check(&[(Call::Append("a".into()), Answer::Done), (Call::Read, Answer::Value(value("a")))], true);
        check(
            &[
                (Call::Write("a".into()), Answer::Done),
                (Call::Append("b".into()), Answer::Done),
                (Call::Read, Answer::Value(value("ab"))),
                (Call::Delete, Answer::Done),
                (Call::Read, Answer::Value(None)),
            ],
            true,
        );
        check(&[(Call::Write("a".into()), Answer::Done), (Call::Read, Answer::Value(None))], false);
    }

    #[test]
    fn failed_cas_reports_the_current_value() {
        check(&[(cas(None, "a"), Answer::CasDone), (cas(Some("a"), "b"), Answer::CasDone)], true);
        check(&[(cas(Some("a"), "b"), Answer::CasFailedAbsent)], true);
        check(&[(cas(Some("a"), "b"), Answer::CasFailed(None))], true);
        check(&[(cas(None, "b"), Answer::CasFailedAbsent)], false);
        check(
            &[(Call::Write("x".into()), Answer::Done), (cas(Some("a"), "b"), Answer::CasFailedAbsent)],
            false,
        );
        check(
            &[(Call::Write("x".into()), Answer::Done), (cas(Some("a"), "b"), Answer::CasFailed(value("x")))],
            true,
        );
        check(
            &[(Call::Write("x".into()), Answer::Done), (cas(Some("x"), "b"), Answer::CasFailed(None))],
            false,
        );
    }
}
