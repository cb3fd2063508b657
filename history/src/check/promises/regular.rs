//! The rules that the promise `regular` adds to `durable`, for one key.
//!
//! A key is *regular* if one order of its writes respects real time, and each read returns a write that had begun when
//! the read ended, and that is not before any write which was acknowledged when the read began. This is Lamport's
//! regular register with several writers. Only acknowledgements bind a read, never other reads. So a write that is
//! still running, or whose outcome is unknown, may appear and disappear, as it does in a store with quorums.
//!
//! Such an order can fail to exist in two ways, and neither needs a search, even if values repeat:
//!
//! * A *stale read* contradicts real time by itself.
//! * Two *conflicting reads* need opposite orders of two concurrent writes. Each began after the write that the other
//!   returned was acknowledged.
//!
//! Appends have no order among themselves, so on a key that is only appended to, the first rule is enough.

use std::cmp::Reverse;

use super::durable;
use super::findings::{Findings, Kind, describe_observation};
use super::key::{INITIAL, Key, NEVER, Observation, Origin, Update};
use crate::display::Excerpts;
use crate::operation::Operation;

/// Checks a key that breaks no rule of [`durable`], so that each value which was read has a write.
pub(super) fn check<'a>(key: &'a Key<'a>) -> Findings {
    let mut findings = Findings::default();
    for (read, missed) in durable::reads_missing_acknowledged_updates(key) {
        report_stale_read(key, read, &key.updates[missed], &mut findings);
    }
    let has_appends = key.updates.iter().any(|update| update.is_append);
    if !findings.has_violations()
        && !has_appends
        && is_decidable(key)
        && let Some(conflict) = first_conflict(key)
    {
        report_conflict(key, &conflict, &mut findings);
    }
    findings
}

/// Whether [`check`] finds every violation. It can miss one in transactions, where appends and writes mix, and where
/// a value has too many parses.
pub(super) fn is_decidable(key: &Key<'_>) -> bool {
    let updates = &key.updates[INITIAL + 1..];
    let is_mixed = updates.iter().any(|update| update.is_append != updates[0].is_append);
    let is_ambiguous = key.texts.iter().any(|text| matches!(text.origin, Origin::Ambiguous));
    !key.is_approximate && !is_mixed && !is_ambiguous
}

/// Two reads of different values, each of which needs its write to be the later one.
struct Conflict<'a> {
    earlier: &'a Observation<'a>,
    later: &'a Observation<'a>,
}

/// Builds the order of the writes from its end, by going back in time. The key has no stale read and no append.
///
/// Once the sweep has passed the acknowledgement of a write, no earlier read is bound by that write. It then gets the
/// last free place in the order, where it explains every read of its value that did not end before it began. Placing
/// a write never makes another harder to place, so no choice has to be undone.
///
/// A read that no placed write explains is *waiting*: its write must follow all that were acknowledged before it
/// began. Those are held back until a write of its value comes. Two reads cannot wait for different values at once.
fn first_conflict<'a>(key: &'a Key<'a>) -> Option<Conflict<'a>> {
    let mut writes = Vec::from_iter(&key.updates);
    writes.sort_by_key(|write| write.acknowledged_ns);
    let mut reads = Vec::from_iter(key.observations.iter().filter(|read| read.operation.answer().is_some()));
    reads.sort_by_key(|read| Reverse(read.invoked_ns));

    // For each value, the earliest invocation among its placed writes.
    let mut placed_ns = vec![NEVER; key.texts.len()];
    let mut held_back: Vec<&Update<'_>> = Vec::new();
    let mut waiting: Option<&Observation<'_>> = None;
    let mut conflict = None;
    for read in reads {
        while let Some(write) = writes.pop_if(|write| write.acknowledged_ns >= read.invoked_ns) {
            held_back.push(write);
            if waiting.is_none_or(|waiting| waiting.text == write.text) {
                waiting = None;
                place(&mut held_back, &mut placed_ns);
            }
        }
        if placed_ns[read.text] <= read.returned_ns {
            continue;
        }
        match waiting {
            None => waiting = Some(read),
            Some(later) if later.text == read.text => {}
            Some(later) => {
                conflict = Some(Conflict { earlier: read, later });

                // Go on without the later read, since an earlier conflict is closer to the cause.
                place(&mut held_back, &mut placed_ns);
                let is_explained = placed_ns[read.text] <= read.returned_ns;
                waiting = if is_explained { None } else { Some(read) };
            }
        }
    }
    conflict
}

fn place(held_back: &mut Vec<&Update<'_>>, placed_ns: &mut [u64]) {
    for write in held_back.drain(..) {
        placed_ns[write.text] = placed_ns[write.text].min(write.invoked_ns);
    }
}

fn report_stale_read(key: &Key<'_>, read: &Observation<'_>, missed: &Update<'_>, findings: &mut Findings) {
    let write = missed.operation.expect("no read misses the initial state");
    // Only the first example is cited, so the others do not pay for finding their source.
    let source = std::iter::once_with(|| source(key, read)).flatten();
    findings.violation(Kind::StaleRead, [read.operation, write].into_iter().chain(source), || {
        let excerpts = Excerpts::of(&[read.operation, write]);
        let seen = describe_observation(key, read, &excerpts);
        let call = excerpts.describe_call(write, &key.notation);
        let time = key.notation.moment(write.answered_ns().expect("only an acknowledged write binds a read"));
        format!("on {}, {seen}, which misses {call}, although that was acknowledged at {time}", key.name)
    });
}

fn report_conflict(key: &Key<'_>, conflict: &Conflict<'_>, findings: &mut Findings) {
    let Conflict { earlier, later } = *conflict;
    let [earlier_source, later_source] =
        [earlier, later].map(|read| source(key, read).expect("a read of the initial state would be stale"));
    let cited = [later.operation, earlier.operation, later_source, earlier_source];
    findings.violation(Kind::ConflictingReads, cited, || {
        let excerpts = Excerpts::of(&cited);
        format!(
            "on {}, {} after {} was acknowledged, but {} after {} was acknowledged, so they disagree on which write is \
             the later one",
            key.name,
            describe_observation(key, earlier, &excerpts),
            excerpts.describe_call(later_source, &key.notation),
            describe_observation(key, later, &excerpts),
            excerpts.describe_call(earlier_source, &key.notation),
        )
    });
}

/// Returns the write that explains a read best: of those that had begun, the one that was acknowledged last.
fn source<'a>(key: &Key<'a>, read: &Observation<'_>) -> Option<&'a Operation> {
    let writes = key.texts[read.text].writers.iter().map(|&id| &key.updates[id]);
    let begun = writes.filter(|write| write.invoked_ns <= read.returned_ns);
    begun.max_by_key(|write| write.acknowledged_ns)?.operation
}
