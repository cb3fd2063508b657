//! Finds the earlier requests that a wrong reply contradicts, so that a counterexample is illegal by itself.

use std::collections::BTreeMap;

use super::Exchange;
use crate::models::etcd::{Action, Etcd, KeyValue, Request, Response};
use crate::operation::Value;

/// A part of the store on which a reply can depend.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Part<'a> {
    Compaction,
    Lease(i64),
    Key(&'a Value),
}

/// Returns the positions of the requests in `order` that last changed what `culprit` uses. `expected` is its reply
/// after that order.
pub(super) fn of(
    base: i64,
    entries: &[Exchange],
    order: &[usize],
    culprit: &Exchange,
    expected: &Response,
) -> Vec<usize> {
    let request = &culprit.op;
    let mut keys = request.keys();
    // A listing covers many keys, of which only the disputed ones matter.
    let actual = culprit.returned.as_ref().map(|(_, response)| listed(response)).unwrap_or_default();
    let expected = listed(expected);
    for (one, other) in [(&actual, &expected), (&expected, &actual)] {
        let agrees = |kv: &KeyValue| other.iter().any(|it| (&it.key, it.revision) == (&kv.key, kv.revision));
        keys.extend(one.iter().filter(|kv| !agrees(kv)).map(|kv| &kv.key));
    }
    let uses_lease = |id: i64| {
        *request == Request::Revoke(id)
            || request.actions().any(|action| matches!(action, Action::Put { lease, .. } if *lease == id))
    };
    let uses_compaction = matches!(request, Request::Compact(_) | Request::Range(_, 1..));
    let mut state = Etcd::at(base);
    let mut last = BTreeMap::new();
    for &at in order {
        let revisions =
            |state: &Etcd| Vec::from_iter(keys.iter().map(|key| state.get(key).map(|kv| kv.revision)));
        let before = revisions(&state);
        let is_refused = state.apply(&entries[at].op).refusal.is_some();
        match entries[at].op {
            Request::Compact(_) if uses_compaction && !is_refused => _ = last.insert(Part::Compaction, at),
            Request::Grant(id) | Request::Revoke(id) if uses_lease(id) => {
                last.insert(Part::Lease(id), at);
            }
            _ => {}
        }
        for ((key, before), after) in keys.iter().zip(before).zip(revisions(&state)) {
            if before != after {
                last.insert(Part::Key(key), at);
            }
        }
    }
    last.into_values().collect()
}

fn listed(response: &Response) -> Vec<&KeyValue> {
    response.results.iter().flat_map(|result| &result.kvs).collect()
}
