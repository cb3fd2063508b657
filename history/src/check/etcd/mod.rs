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
#[cfg(test)]
mod tests;

use std::hash::{Hash, Hasher};

use self::facts::{Facts, Violation};
use super::search::{Found, VALUE_CHARS, confirmed};
use crate::display::Excerpts;
use crate::linear::{Entry, Limits, Model, Stuck, decide};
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

/// The revision of a store that has never been written.
const FIRST_REVISION: i64 = 1;

/// An index of the replies that carry a revision, which bounds the time at which each revision was created.
struct Revisions {
    /// The replies, by ascending revision.
    sorted: Vec<Reply>,
    /// Element `n` is the time of the latest call in `sorted[..n]`, or 0 if that is empty.
    latest_call: Vec<u64>,
    /// Element `n` is the earliest return in `sorted[n..]`, or [`Return::NEVER`] if that is empty.
    earliest_return: Vec<Return>,
}

/// A reply that carries a revision. The order of the fields is the sort order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Reply {
    revision: i64,
    /// The position of its request in the trace.
    position: usize,
}

/// The arrival of a reply at its client. The order of the fields is the sort order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Return {
    time: u64,
    reply: Reply,
}

impl Return {
    /// A placeholder that precedes no call, so that its reply is never cited.
    const NEVER: Return = Return { time: u64::MAX, reply: Reply { revision: 0, position: 0 } };
}

impl Revisions {
    /// Indexes the replies of a trace.
    fn of(trace: &[Exchange]) -> Self {
        let mut sorted = Vec::new();
        for (position, entry) in trace.iter().enumerate() {
            if let Some((_, response)) = &entry.returned
                && let Some(revision) = response.revision
            {
                sorted.push(Reply { revision, position });
            }
        }
        sorted.sort_unstable();

        let mut latest_call = vec![0; sorted.len() + 1];
        for (n, reply) in sorted.iter().enumerate() {
            latest_call[n + 1] = latest_call[n].max(trace[reply.position].called);
        }

        let mut earliest_return = vec![Return::NEVER; sorted.len() + 1];
        for (n, &reply) in sorted.iter().enumerate().rev() {
            let time = match trace[reply.position].returned {
                Some((time, _)) => time,
                None => Return::NEVER.time,
            };
            earliest_return[n] = earliest_return[n + 1].min(Return { time, reply });
        }
        Revisions { sorted, latest_call, earliest_return }
    }

    /// Finds a request that began after a higher revision than its own had been returned.
    fn regression(&self, trace: &[Exchange]) -> Option<Violation> {
        for reply in &self.sorted {
            let first_higher = self.sorted.partition_point(|other| other.revision <= reply.revision);
            let higher = self.earliest_return[first_higher];
            if higher.time < trace[reply.position].called {
                let reason =
                    format!("the revision went back from {} to {}", higher.reply.revision, reply.revision);
                return Some((reason, vec![reply.position, higher.reply.position]));
            }
        }
        None
    }

    /// Returns the revision at which the history starts.
    ///
    /// That is the lowest revision in any reply, less one for each write that may have led up to it. So it is
    /// [`FIRST_REVISION`], unless the history has too few writes to have begun with a new store.
    fn base(&self, trace: &[Exchange]) -> i64 {
        let Some(lowest) = self.sorted.first() else { return FIRST_REVISION };
        let first_return = self.earliest_return[0].time;
        let mut writes = 0;
        for entry in trace {
            // The lowest revision existed by the first return, so later calls cannot have led up to it.
            if entry.called <= first_return && may_lead_up_to(entry, lowest.revision) {
                writes += 1;
            }
        }
        (lowest.revision - writes).max(FIRST_REVISION)
    }

    /// Turns a read of a past revision into an ordinary read during the interval in which that revision was
    /// created. Returns `None` for any other request, and for a read that was refused or got no reply.
    fn as_past_read(&self, entry: &Exchange) -> Option<Exchange> {
        let Request::Range(range, past @ 1..) = &entry.op else { return None };
        let (read_returned, response) = entry.returned.as_ref()?;
        if response.refusal.is_some() {
            return None;
        }

        let lower_count = self.sorted.partition_point(|reply| reply.revision < *past);
        // The revision existed once this read, or any reply with at least that revision, had returned.
        let returned = self.earliest_return[lower_count].time.min(*read_returned);
        // It did not exist yet when a request that saw a lower revision was called.
        let called = self.latest_call[lower_count].min(returned);
        Some(Entry {
            op: Request::Range(range.clone(), 0),
            called,
            returned: Some((returned, Response { revision: Some(*past), ..response.clone() })),
        })
    }
}

/// Returns whether a request may have created a revision up to `lowest`, the lowest in any reply.
fn may_lead_up_to(entry: &Exchange, lowest: i64) -> bool {
    // Only these change keys. Revoking a lease deletes the keys that are attached to it.
    if !matches!(entry.op, Request::Txn { .. } | Request::Revoke(_)) {
        return false;
    }
    let response = entry.returned.as_ref().map(|(_, response)| response);
    if Etcd::is_pure(&entry.op, response) {
        return false;
    }
    match response {
        Some(Response { revision: Some(revision), .. }) => *revision == lowest,
        _ => true,
    }
}

/// The model, without those steps of unacknowledged transactions that are useless or contradict the facts.
#[derive(Clone)]
struct Guided<'a> {
    state: Etcd,
    /// The same throughout a search, so equality and hashing ignore them.
    facts: &'a Facts<'a>,
}

impl Guided<'_> {
    /// Returns the state after an unacknowledged transaction, or `None` if the search need not try it here.
    ///
    /// The transaction must create the next revision, in a way that agrees with the facts. If it changes
    /// nothing, the search may as well leave it out.
    fn step_unacknowledged(&self, txn: &Request) -> Option<Etcd> {
        // The next revision must not belong to an acknowledged transaction.
        let revision = self.state.revision.checked_add(1)?;
        if self.facts.claimed.contains_key(&revision) {
            return None;
        }

        // The branch that the guards select must be able to create it. Test that before copying the state.
        let guards_hold = txn.guards().iter().all(|guard| self.state.holds(guard));
        let actions = txn.branch(!guards_hold);
        if !self.facts.may_create(revision, actions) {
            return None;
        }

        // The branch must in fact change a key, and leave what later replies show.
        let next = self.state.step(txn, None)?;
        if next.revision != revision || !self.facts.agrees(&next, actions) {
            return None;
        }
        Some(next)
    }
}

impl Model for Guided<'_> {
    type Op = Request;
    type Ret = Response;

    fn step(&self, request: &Request, response: Option<&Response>) -> Option<Self> {
        let state = match request {
            Request::Txn { .. } if response.is_none() => self.step_unacknowledged(request)?,
            _ => self.state.step(request, response)?,
        };
        Some(Guided { state, facts: self.facts })
    }

    fn is_pure(request: &Request, response: Option<&Response>) -> bool {
        Etcd::is_pure(request, response)
    }

    fn heap_bytes(&self) -> usize {
        self.state.heap_bytes()
    }
}

impl PartialEq for Guided<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.state == other.state
    }
}

impl Eq for Guided<'_> {}

impl Hash for Guided<'_> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.state.hash(hasher);
    }
}
