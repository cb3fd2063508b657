//! Watches of single keys. Each put or delete returns its revision, and a watch returns a prefix of the changes
//! after a revision.
//!
//! Beyond the rules of a [`Sequence`], revisions follow real time, and each delete event needs a delete of its own.
//! A watch may end anywhere, so a change that no watch reaches is not a violation.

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

/// Matches each delete event with a delete that began before the event was first seen. An event that no delete
/// acknowledged takes the earliest free delete without a revision.
fn check_deletes(key: &Sequence, findings: &mut Findings) {
    let free = key.entries.iter().filter(|entry| {
        matches!(entry.action, Action::Write { value: None, position: None, status } if status != Status::Failed)
    });
    let mut free = Vec::from_iter(free.map(|entry| &entry.at));
    free.sort_by_key(|delete| delete.invoked_ns);
    let mut free = free.into_iter().peekable();
    let mut events = Vec::from_iter(key.slots.iter().filter(|(_, slot)| slot.value.is_none()));
    events.sort_by_key(|(revision, slot)| (slot.claim, **revision));
    for (revision, slot) in events {
        let (watch, delete) = (key.at(slot.claim), slot.write.map(|delete| key.at(delete)));
        let is_explained = match delete {
            Some(delete) => !watch.precedes(delete),
            None => free.next_if(|delete| !watch.precedes(delete)).is_some(),
        };
        if !is_explained {
            findings.violation("phantom delete", &[watch, delete.unwrap_or(watch)], || {
                format!("the watch {watch} has a delete at revision {revision}, which no delete until then explains")
            });
        }
    }
}
