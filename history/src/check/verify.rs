//! Replays a linearization of one key. It shares no code with the search, the fast paths or their model, so a
//! bug in those cannot make a history valid.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::history::Instants;
use crate::models::{Compare, OpResult, Test, TxnOp};
use crate::operation::{Answer, Call, ClientId, KeyTxn, OpId, Operation, Value, Version};

/// Verifies that an order, given as positions in `operations`, contains every completed operation once and no
/// failed one, respects real time and program order, and yields every result. The error describes the first
/// violation.
pub(crate) fn confirm(operations: &[&Operation], order: &[usize], instants: Instants) -> Result<(), String> {
    let mut is_placed = vec![false; operations.len()];
    let mut value: Option<Cow<'_, str>> = None;
    let mut tag = TagState::default();
    // The latest invocation so far. No later operation in the order may have returned before it.
    let mut latest_ns = 0;
    let mut program_order = ProgramOrder::default();
    for &at in order {
        let operation = operations.get(at).ok_or_else(|| format!("there is no operation {at}"))?;
        let id = operation.id;
        if std::mem::replace(&mut is_placed[at], true) {
            return Err(format!("{id} appears twice in the order"));
        }
        if operation.is_failed() {
            return Err(format!("{id} failed, but appears in the order"));
        }
        if operation.answered_ns().is_some_and(|ns| ns < latest_ns) {
            return Err(format!("{id} returned before its predecessor was invoked"));
        }
        latest_ns = latest_ns.max(operation.invoked_ns);
        if !program_order.take(operation, instants) {
            return Err(format!("{id} violates its client's program order"));
        }
        let is_valid = match &operation.call {
            Call::Txn(txn) => tag.execute(txn, operation.answer()),
            call => execute(&mut value, call, operation.answer()),
        };
        if !is_valid {
            return Err(format!("{id} has the wrong result"));
        }
    }
    let missing =
        operations.iter().zip(is_placed).find(|(other, is_placed)| !is_placed && other.answer().is_some());
    missing.map_or(Ok(()), |(operation, _)| Err(format!("{} is missing", operation.id)))
}

/// Checks that an order which respects real time also respects each client's program order.
#[derive(Default)]
struct ProgramOrder {
    /// The latest invocation so far. A later operation that returned at exactly this time may precede it in
    /// program order.
    latest_ns: u64,
    /// The clients that invoked an operation at that time.
    latest: Vec<Invoker>,
}

struct Invoker {
    client: ClientId,
    last: OpId,
    /// Whether all of its operations at that time also ended then.
    has_only_instants: bool,
}

impl ProgramOrder {
    /// Processes the next operation. Returns `false` if it completed before its client invoked one that is
    /// earlier in the order.
    fn take(&mut self, operation: &Operation, instants: Instants) -> bool {
        if operation.invoked_ns > self.latest_ns {
            self.latest_ns = operation.invoked_ns;
            self.latest.clear();
        }
        let is_instant = operation.returned.as_ref().is_some_and(|(ns, _)| *ns == operation.invoked_ns);
        let is_latest = operation.invoked_ns == self.latest_ns;
        let Some(own) = self.latest.iter_mut().find(|invoker| invoker.client == operation.client) else {
            if is_latest {
                self.latest.push(Invoker {
                    client: operation.client,
                    last: operation.id,
                    has_only_instants: is_instant,
                });
            }
            return true;
        };
        let is_unordered = instants == Instants::Unordered && is_instant && own.has_only_instants;
        let is_late = own.last > operation.id && !is_unordered;
        if is_latest {
            own.last = own.last.max(operation.id);
            own.has_only_instants &= is_instant;
        }
        !(is_late && operation.answered_ns().is_some_and(|ns| ns <= self.latest_ns))
    }
}

/// Applies a call, and returns whether `answer` is its result in this state.
fn execute<'a>(value: &mut Option<Cow<'a, str>>, call: &'a Call, answer: Option<&Answer>) -> bool {
    match call {
        Call::Read => match answer {
            Some(Answer::Value(seen)) => seen.as_deref() == value.as_deref(),
            Some(_) => false,
            None => true,
        },
        Call::Write(new) => {
            *value = Some(Cow::Borrowed(new));
            matches!(answer, Some(Answer::Done) | None)
        }
        Call::Append(text) => {
            value.get_or_insert_default().to_mut().push_str(text);
            matches!(answer, Some(Answer::Done) | None)
        }
        Call::Delete => {
            *value = None;
            matches!(answer, Some(Answer::Done) | None)
        }
        Call::Cas { expected, new } => {
            let is_expected = expected.as_deref() == value.as_deref();
            let is_valid = match answer {
                Some(Answer::CasDone) => is_expected,
                Some(Answer::CasFailed(None)) => !is_expected,
                Some(Answer::CasFailed(Some(found))) => !is_expected && Some(&**found) == value.as_deref(),
                Some(Answer::CasFailedAbsent) => !is_expected && value.is_none(),
                Some(Answer::Value(_) | Answer::Done | Answer::Txn(_)) => false,
                None => true,
            };
            if is_expected {
                *value = Some(Cow::Borrowed(new));
            }
            is_valid
        }
        Call::Txn(_) => false,
    }
}

/// The keys under a tag, each with its value and what is known of its version.
#[derive(Default)]
struct TagState<'a>(BTreeMap<&'a str, (String, Known)>);

/// What is known of a version.
#[derive(Clone, Copy)]
enum Known {
    Nothing,
    Newer(Version),
    Exactly(Version),
}

impl Known {
    /// Returns what is known after another write, which reported the version `created`.
    fn then(self, created: Option<Version>) -> Known {
        match (created, self) {
            (Some(created), _) => Known::Exactly(created),
            (None, Known::Exactly(before) | Known::Newer(before)) => Known::Newer(before),
            (None, Known::Nothing) => Known::Nothing,
        }
    }
}

impl<'a> TagState<'a> {
    fn execute(&mut self, txn: &'a KeyTxn, answer: Option<&Answer>) -> bool {
        let ret = match answer {
            Some(Answer::Txn(ret)) => Some(ret),
            Some(_) => return false,
            None => None,
        };
        let holds = txn.compares.iter().all(|Compare { key, test }| {
            let current = self.0.get(&**key);
            let value = current.map(|(value, _)| value.as_str());
            match test {
                Test::Is(wanted) => value == wanted.as_deref(),
                Test::IsNot(unwanted) => value != unwanted.as_deref(),
                Test::HasVersion(wanted) => current
                    .is_some_and(|(_, known)| matches!(known, Known::Exactly(exact) if exact == wanted)),
            }
        });
        let ops = if holds { &txn.then } else { &txn.or_else };
        if ret.is_some_and(|ret| ret.succeeded != holds || ret.results.len() != ops.len()) {
            return false;
        }
        ops.iter().enumerate().all(|(at, op)| self.apply(op, ret.map(|ret| &ret.results[at])))
    }

    fn apply(&mut self, op: &'a TxnOp<Value, Value>, result: Option<&OpResult<Value>>) -> bool {
        let created = match result {
            Some(OpResult::Created(version)) => *version,
            Some(OpResult::Value(_)) | None => None,
        };
        let is_read = matches!(op, TxnOp::Get(_));
        if result.is_some_and(|result| matches!(result, OpResult::Value(_)) != is_read) {
            return false;
        }
        match op {
            TxnOp::Get(key) => match (result, self.0.get_mut(&**key)) {
                (Some(OpResult::Value(Some((seen, version)))), Some((value, known))) => {
                    let is_consistent = version.is_none_or(|version| match *known {
                        Known::Nothing => true,
                        Known::Newer(before) => version > before,
                        Known::Exactly(exact) => version == exact,
                    });
                    if let (Some(version), Known::Nothing | Known::Newer(_)) = (version, *known) {
                        *known = Known::Exactly(*version);
                    }
                    **seen == **value && is_consistent
                }
                (Some(OpResult::Value(seen)), current) => seen.is_none() && current.is_none(),
                (Some(OpResult::Created(_)) | None, _) => result.is_none(),
            },
            TxnOp::Put(key, new) => {
                let before = self.0.get(&**key).map_or(Known::Nothing, |(_, known)| *known);
                self.0.insert(key, (new.to_string(), before.then(created)));
                true
            }
            TxnOp::Append(key, tail) => {
                let (value, known) = self.0.entry(key).or_insert_with(|| (String::new(), Known::Nothing));
                value.push_str(tail);
                *known = known.then(created);
                true
            }
            TxnOp::Delete(key) => {
                self.0.remove(&**key);
                true
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use stateright::semantics::SequentialSpec;

    use super::*;
    use crate::models::key::KeyModel;
    use crate::operation::{Claim, ClientId, OpId, Outcome, Value};

    /// Compares the replay with the model for every state, call and result over a few values.
    #[test]
    fn replay_agrees_with_the_model() {
        let values: Vec<Option<Value>> = vec![None, Some("a".into()), Some("b".into()), Some("ab".into())];
        let texts: Vec<Value> = values.iter().flatten().cloned().collect();
        let mut calls = vec![Call::Read, Call::Delete];
        calls.extend(texts.iter().flat_map(|text| [Call::Write(text.clone()), Call::Append(text.clone())]));
        for expected in &values {
            calls.extend(texts.iter().map(|new| Call::Cas { expected: expected.clone(), new: new.clone() }));
        }
        let mut answers = vec![Answer::Done, Answer::CasDone, Answer::CasFailedAbsent];
        answers.extend(
            values.iter().flat_map(|value| [Answer::Value(value.clone()), Answer::CasFailed(value.clone())]),
        );
        for before in &values {
            for call in &calls {
                for answer in answers.iter().map(Some).chain([None]) {
                    let mut model = KeyModel { value: before.clone() };
                    let is_valid = match answer {
                        Some(answer) => model.is_valid_step(call, answer),
                        None => {
                            model.invoke(call);
                            true
                        }
                    };
                    let mut value = before.as_deref().map(Cow::Borrowed);
                    assert_eq!(execute(&mut value, call, answer), is_valid, "{before:?} {call:?} {answer:?}");
                    if is_valid {
                        assert_eq!(value.as_deref(), model.value.as_deref(), "{before:?} {call:?}");
                    }
                }
            }
        }
    }

    fn operation(id: u64, call: Call, from_ns: u64, returned: Option<(u64, Outcome)>) -> Operation {
        let (id, client, key) = (OpId(id), ClientId(0), Arc::from("k"));
        Operation { id, client, key, call, invoked_ns: from_ns, returned, node: None }
    }

    #[test]
    fn invalid_orders_are_rejected() {
        let ok = |ns: u64, answer: Answer| Some((ns, Outcome::Ok(answer, Claim::default())));
        let all = [
            operation(0, Call::Write("a".into()), 0, ok(10, Answer::Done)),
            operation(1, Call::Write("b".into()), 5, ok(15, Answer::Done)),
            operation(2, Call::Read, 20, ok(30, Answer::Value(Some("b".into())))),
            operation(3, Call::Delete, 20, None),
            operation(4, Call::Delete, 20, Some((25, Outcome::Failed("refused".to_owned())))),
        ];
        let all: Vec<&Operation> = all.iter().collect();
        let check = |order: &[usize], expected: Result<(), &str>| {
            assert_eq!(confirm(&all, order, Instants::Ordered), expected.map_err(str::to_owned), "{order:?}");
        };
        check(&[0, 1, 2], Ok(()));
        check(&[0, 1, 2, 3], Ok(()));
        check(&[1, 0, 2], Err("#2 has the wrong result"));
        check(&[0, 1, 3, 2], Err("#2 has the wrong result"));
        check(&[0, 2, 1], Err("#2 has the wrong result"));
        check(&[0, 3, 1, 2], Err("#1 returned before its predecessor was invoked"));
        check(&[0, 1, 2, 1], Err("#1 appears twice in the order"));
        check(&[0, 1, 4, 2], Err("#4 failed, but appears in the order"));
        check(&[0, 1], Err("#2 is missing"));
        check(&[0, 1, 2, 5], Err("there is no operation 5"));
    }
}
