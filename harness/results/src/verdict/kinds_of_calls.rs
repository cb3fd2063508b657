//! Finds a kind of key-value call that never worked. The others would otherwise pass the history in its place.

use std::collections::BTreeMap;

use ordeal_history::{Call, History, Operation, Outcome};

/// Faults make calls fail, so fewer attempts without a success may be chance.
const ATTEMPTS_MIN: usize = 20;

/// Describes the first kind that was tried often, and never got an answer.
pub(super) fn never_succeeded(history: &History) -> Option<String> {
    let mut kinds: BTreeMap<&str, Attempts<'_>> = BTreeMap::new();
    for operation in &history.operations {
        let attempts = kinds.entry(name(&operation.call)).or_insert(Attempts {
            first: operation,
            count: 0,
            has_success: false,
        });
        attempts.count += 1;
        attempts.has_success |= operation.answer().is_some();
    }
    let (kind, Attempts { first, count, .. }) =
        kinds.into_iter().find(|(_, attempts)| !attempts.has_success && attempts.count >= ATTEMPTS_MIN)?;
    let error = match &first.returned {
        Some((_, Outcome::Failed(error) | Outcome::Unknown(error))) => error,
        Some((_, Outcome::Ok(..))) | None => "no answer",
    };
    Some(format!("none of {count} `{kind}` operations succeeded (the first: {error})"))
}

struct Attempts<'a> {
    first: &'a Operation,
    count: usize,
    has_success: bool,
}

fn name(call: &Call) -> &'static str {
    match call {
        Call::Read => "read",
        Call::Write(_) => "write",
        Call::Append(_) => "append",
        Call::Cas { .. } => "cas",
        Call::Delete => "delete",
        _ => "txn",
    }
}

#[cfg(test)]
mod tests {
    use ordeal_history::{Answer, Claim, ClientId, OpId};

    use super::*;

    fn with_refusals(count: usize, last: Outcome) -> Option<String> {
        let cas = Call::Cas { expected: None, new: "a".into() };
        let mut calls = vec![(cas.clone(), Outcome::Failed("broken".to_owned())); count];
        calls.extend([(Call::Read, Outcome::Ok(Answer::Value(None), Claim::default())), (cas, last)]);
        let operation = |(id, (call, outcome))| Operation {
            id: OpId(id),
            client: ClientId(1),
            key: "k".into(),
            call,
            invoked_ns: 2 * id,
            returned: Some((2 * id + 1, outcome)),
            node: None,
        };
        never_succeeded(&History::new((0..).zip(calls).map(operation).collect()))
    }

    #[test]
    fn a_kind_must_be_answered_once_if_it_was_tried_often() {
        let timeout = Outcome::Unknown("timeout".to_owned());
        let expected = "none of 31 `cas` operations succeeded (the first: broken)";
        assert_eq!(with_refusals(30, timeout.clone()).as_deref(), Some(expected));
        assert_eq!(with_refusals(3, timeout), None);
        assert_eq!(with_refusals(30, Outcome::Ok(Answer::CasFailed(None), Claim::default())), None);
    }
}
