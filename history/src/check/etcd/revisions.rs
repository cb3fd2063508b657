//! Relates the revisions in etcd's replies to real time.
//!
//! The revision only grows. So a reply with revision 7 proves that revision 7 existed when the reply arrived, and
//! that revision 8 did not yet exist when the request was called. These bounds reveal a revision that goes back,
//! the revision at which a history starts, and the interval in which a past revision was created.

use super::Exchange;
use super::facts::Violation;
use crate::linear::{Entry, Model};
use crate::models::etcd::{Etcd, Request, Response};

/// The revision of a store that has never been written.
pub(super) const FIRST_REVISION: i64 = 1;

/// An index of the replies that carry a revision, which bounds the time at which each revision was created.
pub(super) struct Revisions {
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
    pub(super) fn of(trace: &[Exchange]) -> Self {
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
    pub(super) fn regression(&self, trace: &[Exchange]) -> Option<Violation> {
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
    pub(super) fn base(&self, trace: &[Exchange]) -> i64 {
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
    pub(super) fn as_past_read(&self, entry: &Exchange) -> Option<Exchange> {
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
