//! Checks that a history of etcd requests is linearizable, and that its reads of past revisions are right.
//!
//! etcd has one counter for the whole store, the *revision*. Each request that changes a key increments it, and
//! replies report it. That ties all keys together, so the store is checked as one object. It also reveals the
//! order of the acknowledged writes. What remains for the search is to find out which of the unacknowledged
//! requests created the revisions that no reply accounts for.
//!
//! [`Revisions`] relates the revisions to real time, and [`facts`] compares what the replies say about each key.
//! Either can refute a history without a search. [`Guided`] then uses the facts to prune the search, and
//! [`causes`] completes the counterexample if there is no linearization.
//!
//! The requests of a history are its *trace*, and each is identified by its position there.

mod causes;
mod facts;
mod guided;
mod revisions;
#[cfg(test)]
mod tests;
pub(super) mod watches;

use self::facts::{Facts, Violation};
use self::guided::Guided;
use self::revisions::{FIRST_REVISION, Revisions};
use super::search::{Found, VALUE_CHARS, confirmed};
use crate::display::Excerpts;
use crate::linear::{Entry, Limits, Stuck, decide};
use crate::models::etcd::{Etcd, Request, Response};

/// A request, with its reply if it got one.
pub(super) type Exchange = Entry<Request, Response>;

/// Checks a trace. Warnings are added to `warnings`.
///
/// The conditions that need no search come first, since they are cheap and give the shortest counterexamples.
pub(super) fn check(trace: &[Exchange], limits: &Limits<'_>, warnings: &mut Vec<String>) -> Found {
    // The revision must never go back.
    let revisions = Revisions::of(trace);
    if let Some(violation) = revisions.regression(trace) {
        return invalid(violation);
    }

    // The model starts empty, so it cannot judge replies that depend on data from before the history.
    let base = revisions.base(trace);
    if base > FIRST_REVISION {
        warnings.push(format!(
            "the history starts at revision {base}, and the store is assumed to be empty there"
        ));
        if trace.iter().any(|entry| predates(entry, base)) {
            return Found::Unknown(format!(
                "replies show data from before revision {base}, where the history starts"
            ));
        }
    }

    // The replies must agree about each key.
    let facts = match Facts::of(trace) {
        Ok(facts) => facts,
        Err(violation) => return invalid(violation),
    };

    // Search with the pruned model, and confirm a linearization with the plain one.
    let searched = SearchTrace::of(trace, &revisions);
    let (decision, _) = decide(&Guided { state: Etcd::at(base), facts: &facts }, &searched.entries, limits);
    confirmed(&Etcd::at(base), &searched.entries, decision, |stuck| {
        invalid(explain(&stuck, &searched, base, &facts))
    })
}

/// The input of the search: the trace, followed by an ordinary read for each read of a past revision.
///
/// The model keeps only the current state, so it cannot check the data of a past revision in any other way.
struct SearchTrace {
    entries: Vec<Exchange>,
    /// For each entry, the position in the original trace of the request that it stands for.
    origins: Vec<usize>,
}

impl SearchTrace {
    fn of(trace: &[Exchange], revisions: &Revisions) -> Self {
        let mut entries = trace.to_vec();
        let mut origins = Vec::from_iter(0..trace.len());
        for (position, entry) in trace.iter().enumerate() {
            if let Some(read) = revisions.as_past_read(entry) {
                entries.push(read);
                origins.push(position);
            }
        }
        SearchTrace { entries, origins }
    }
}

/// Explains why the search found no linearization.
///
/// The counterexample has the request at which the search got stuck, the write that created the revision of
/// that moment, and the earlier requests that the reply contradicts, in this order.
fn explain(stuck: &Stuck, searched: &SearchTrace, base: i64, facts: &Facts<'_>) -> Violation {
    let SearchTrace { entries, origins } = searched;

    // Replay the longest linearizable prefix.
    let mut state = Etcd::at(base);
    for &position in &stuck.order {
        state.apply(&entries[position].op);
    }

    // Cite the request that cannot follow it, and the last write if that was acknowledged.
    let mut culprits = Vec::new();
    if let Some(culprit) = stuck.culprit {
        culprits.push(origins[culprit]);
    }
    if let Some(&last_write) = facts.claimed.get(&state.revision) {
        culprits.push(last_write);
    }

    // Compare its reply with the model's, and cite the requests on which that depends.
    if let Some(culprit) = stuck.culprit
        && let Some((_, actual)) = &entries[culprit].returned
    {
        let expected = state.apply(&entries[culprit].op);
        for cause in causes::of(base, entries, &stuck.order, &entries[culprit], &expected) {
            culprits.push(origins[cause]);
        }
        return (describe_mismatch(actual, &expected), culprits);
    }
    ("no order explains all replies".to_owned(), culprits)
}

/// Describes a reply that differs from the model's. Long replies are shortened.
fn describe_mismatch(actual: &Response, expected: &Response) -> String {
    let actual = actual.to_string();
    let expected = expected.to_string();
    let excerpts = Excerpts::new([actual.as_str(), expected.as_str()], "", VALUE_CHARS);
    format!(
        "no order explains the reply [{}], which after the longest linearizable prefix would be [{}]",
        excerpts.cut(&actual),
        excerpts.cut(&expected),
    )
}

fn invalid(violation: Violation) -> Found {
    let (reason, culprits) = violation;
    Found::Invalid { reason: Some(reason), culprits, open: Vec::new() }
}

/// Returns whether an acknowledged request depends on data from before the history, which starts at `base`.
fn predates(entry: &Exchange, base: i64) -> bool {
    let Some((_, response)) = &entry.returned else { return false };
    let before_history = FIRST_REVISION..=base;

    // The reply lists a key that was last modified before the history.
    for result in &response.results {
        for kv in &result.kvs {
            if before_history.contains(&kv.revision) {
                return true;
            }
        }
    }

    // A guard expects such a key.
    for guard in entry.op.guards() {
        if before_history.contains(&guard.revision) {
            return true;
        }
    }

    // The request reads a state that is older than the model's first.
    matches!(entry.op, Request::Range(_, past) if (FIRST_REVISION..base).contains(&past))
}
