//! Watches of single keys. Each put or delete returns its revision, and a watch returns a prefix of the changes
//! after a revision.
//!
//! Beyond the rules of a [`Sequence`], revisions follow real time, and deletes agree with the changes on the
//! [`presence`] of the key. A watch may end anywhere, so a change that no watch reaches is not a violation.
//! The exception is a watch that ends with a progress notice, which claims to have all changes up to a revision.

use super::finals::Finals;
use super::keyed::{Coverage, Rules};
use super::presence;
use super::sequence::{Sequence, Terms};
use super::{Findings, Witness, counted, function, integer, unexpected};
use crate::formats::Form;
use crate::formats::jepsen::operations::Op;

const EARLY_NOTICE: &str = "early progress notice";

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

#[derive(Default)]
pub(super) struct Key {
    changes: Sequence,
    notices: Vec<Notice>,
}

/// The progress notice with which a watch ended.
struct Notice {
    /// The watch, as an index into the entries of the key's changes.
    entry: usize,
    /// The revision of its last event, or else the one after which it began.
    seen: i64,
    revision: i64,
}

impl Rules for Watches {
    type Object = Key;

    const KINDS: &[&str] = &[
        TERMS.conflicting,
        TERMS.duplicate,
        TERMS.skipped,
        EARLY_NOTICE,
        TERMS.phantom,
        TERMS.failed,
        TERMS.future,
        presence::PHANTOM_DELETE,
        TERMS.unordered,
        TERMS.reordered,
        presence::WRONG_RESULT,
    ];

    const UNOBSERVED: &str = "no watch returned an event";

    fn add(&mut self, key: &mut Key, op: &Op, at: Witness, findings: &mut Findings) -> Result<(), String> {
        match (function(op), op.ok()) {
            // The reader replaces a nil argument by the result.
            ("put", _) if op.argument.is_nil() || op.argument == op.result => {
                Err("a put takes a value other than nil, and returns its revision".to_owned())
            }
            ("put", _) => key.changes.write(&TERMS, op, Some(&op.argument), at, findings),
            ("delete", _) => key.changes.write(&TERMS, op, None, at, findings),
            ("watch", Some(result)) => key.watch(integer(&op.argument)?, result, at, findings),
            ("watch", None) => Ok(()),
            _ => Err(unexpected(op, "put, delete or watch")),
        }
    }

    fn finish(&mut self, key: Key, _: Finals, findings: &mut Findings) -> Coverage {
        key.check_notices(findings);
        let key = key.changes;
        key.check_origins(&TERMS, findings);
        key.check_gaps(&TERMS, findings);
        key.check_write_order(&TERMS, &key.horizon(), findings);
        presence::check(&key, findings);
        Coverage::of(key.reads().map(|(_, (_, events))| events.len()).sum())
    }

    fn summary(&self, keys: usize, events: usize) -> String {
        format!("the watches of {} returned {} in order", counted(keys, "key"), counted(events, "event"))
    }
}

impl Key {
    /// Takes a successful watch. Its result is a list of events, or a map that may have them.
    fn watch(
        &mut self,
        after: i64,
        result: &Form,
        at: Witness,
        findings: &mut Findings,
    ) -> Result<(), String> {
        let events = if matches!(result, Form::Map(_)) { result.get("events") } else { result };
        let entry = self.changes.entries.len();
        self.changes.read(&TERMS, after.saturating_add(1), events, at, findings)?;
        let progress = result.get("progress");
        if !progress.is_nil() {
            let seen = self.changes.entries[entry].last_position().unwrap_or(after);
            self.notices.push(Notice { entry, seen, revision: integer(progress)? });
        }
        Ok(())
    }

    /// Checks that no known change lies between the last event of a watch and its progress notice.
    fn check_notices(&self, findings: &mut Findings) {
        if self.notices.is_empty() {
            return;
        }
        let mut revisions = Vec::from_iter(self.changes.slots.keys().copied());
        revisions.sort_unstable();
        for notice in &self.notices {
            let next = revisions.get(revisions.partition_point(|revision| *revision <= notice.seen));
            let Some(missed) = next.filter(|next| **next <= notice.revision) else { continue };
            let watch = self.changes.at(notice.entry);
            let claim = self.changes.at(self.changes.slots[missed].claim);
            findings.violation(EARLY_NOTICE, &[watch, claim], || {
                format!(
                    "the watch {watch} reported progress to revision {} without the change at revision {missed}, \
                     which {claim} has",
                    notice.revision
                )
            });
        }
    }
}
