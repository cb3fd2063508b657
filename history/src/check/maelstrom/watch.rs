//! Watches of single keys. Each put or delete returns its revision, and a watch returns a prefix of the changes
//! after a revision.
//!
//! Beyond the rules of a [`Sequence`], revisions follow real time, and each delete event needs a delete of its own.
//! A watch may end anywhere, so a change that no watch reaches is not a violation.

use std::collections::{BTreeMap, BTreeSet};

use super::finals::Finals;
use super::keyed::{Coverage, Rules};
use super::sequence::{Action, Sequence, Terms};
use super::{Findings, Witness, counted, function, integer, unexpected};
use crate::display::Status;
use crate::formats::jepsen::operations::Op;

const TERMS: Terms = Terms {
    position: "revision",
    read: "watch",
    has_deletes: true,
    skipped: "skipped event",
    conflicting: "conflicting revision",
    duplicate: "duplicate event",
    phantom: "phantom value",
    failed: "failed put visible",
    future: "future value",
    unordered: "unordered events",
    reordered: "nonmonotonic revision",
};

pub(super) struct Watches;

impl Rules for Watches {
    type Object = Sequence;

    const KINDS: &[&str] = &[
        TERMS.conflicting,
        TERMS.duplicate,
        TERMS.skipped,
        TERMS.phantom,
        TERMS.failed,
        TERMS.future,
        "phantom delete",
        TERMS.unordered,
        TERMS.reordered,
    ];

    const UNOBSERVED: &str = "no watch returned an event";

    fn add(
        &mut self,
        key: &mut Sequence,
        op: &Op,
        at: Witness,
        findings: &mut Findings,
    ) -> Result<(), String> {
        match (function(op), op.ok()) {
            // The reader replaces a nil argument by the result.
            ("put", _) if op.argument.is_nil() || op.argument == op.result => {
                Err("a put takes a value other than nil, and returns its revision".to_owned())
            }
            ("put", _) => key.write(&TERMS, op, Some(&op.argument), at, findings),
            ("delete", _) => key.write(&TERMS, op, None, at, findings),
            ("watch", Some(result)) => {
                key.read(&TERMS, integer(&op.argument)?.saturating_add(1), result, at, findings)
            }
            ("watch", None) => Ok(()),
            _ => Err(unexpected(op, "put, delete or watch")),
        }
    }

    fn finish(&mut self, key: Sequence, _: Finals, findings: &mut Findings) -> Coverage {
        key.check_origins(&TERMS, findings);
        key.check_gaps(&TERMS, findings);
        key.check_write_order(&TERMS, &key.horizon(), findings);
        check_deletes(&key, findings);
        Coverage::of(key.reads().map(|(_, (_, events))| events.len()).sum())
    }

    fn summary(&self, keys: usize, events: usize) -> String {
        format!("the watches of {} returned {} in order", counted(keys, "key"), counted(events, "event"))
    }
}

/// Matches each delete event with a delete of its own. Revisions follow real time, so an event happened after
/// the writes of all lower revisions had begun, and before it or a higher revision was first seen. An event that no
/// delete acknowledged takes, of the deletes without a revision in that interval, the one that ended first.
fn check_deletes(key: &Sequence, findings: &mut Findings) {
    let free = key.entries.iter().filter(|entry| {
        matches!(entry.action, Action::Write { value: None, position: None, status } if status != Status::Failed)
    });
    let mut free = Vec::from_iter(free.map(|entry| &entry.at));
    free.sort_by_key(|delete| delete.invoked_ns);
    let (mut free, mut begun) = (free.into_iter().peekable(), BTreeSet::new());
    let mut slots = Vec::from_iter(
        key.slots.iter().map(|(revision, slot)| (*revision, slot, key.at(slot.claim).returned_ns)),
    );
    slots.sort_unstable_by_key(|(revision, ..)| *revision);
    (1..slots.len()).rev().for_each(|at| slots[at - 1].2 = slots[at - 1].2.min(slots[at].2));
    let (starts, mut from_ns, mut last_put) = (earliest_starts(key), 0, None);
    for (revision, slot, until_ns) in slots {
        let write =
            slot.value.map_or(slot.write, |id| Some(key.values[id].write?.0)).map(|write| key.at(write));
        from_ns = write.map_or(from_ns, |write| write.invoked_ns.max(from_ns));
        let previous_put = std::mem::replace(&mut last_put, slot.value.map(|_| revision));
        let watch = key.at(slot.claim);
        let is_explained = match write {
            _ if slot.value.is_some() => true,
            Some(delete) => !watch.precedes(delete),
            None => {
                while let Some(delete) = free.next_if(|delete| delete.invoked_ns <= until_ns) {
                    begun.insert((delete.returned_ns, delete.id));
                }
                // A delete that succeeded without a revision found the key absent, so it cannot follow a put.
                let was_present =
                    previous_put.zip(starts.get(&revision)).is_some_and(|(put, from)| *from <= put + 1);
                let ended_ns = if was_present { u64::MAX } else { from_ns };
                begun.range((ended_ns, 0)..).next().copied().is_some_and(|delete| begun.remove(&delete))
            }
        };
        if !is_explained {
            findings.violation("phantom delete", &[watch, write.unwrap_or(watch)], || {
                format!(
                    "the watch {watch} has a delete at revision {revision}, which no delete can have caused"
                )
            });
        }
    }
}

/// Returns, for each delete event, the lowest revision from which a watch shows all changes up to it.
fn earliest_starts(key: &Sequence) -> BTreeMap<i64, i64> {
    let mut starts = BTreeMap::new();
    for (_, (from, events)) in key.reads() {
        for (revision, _) in events.iter().filter(|(_, value)| value.is_none()) {
            let start = starts.entry(*revision).or_insert(from);
            *start = from.min(*start);
        }
    }
    starts
}
