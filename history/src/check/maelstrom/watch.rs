//! Watches of single keys. Each put or delete returns its revision, and a watch returns a prefix of the changes
//! after a revision.
//!
//! Beyond the rules of a [`Sequence`], revisions follow real time, and deletes agree with the changes on the
//! [`presence`] of the key. A watch may end anywhere, so a change that no watch reaches is not a violation.

use super::finals::Finals;
use super::keyed::{Coverage, Rules};
use super::presence;
use super::sequence::{Sequence, Terms};
use super::{Findings, Witness, counted, function, integer, unexpected};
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
        presence::PHANTOM_DELETE,
        TERMS.unordered,
        TERMS.reordered,
        presence::WRONG_RESULT,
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
        presence::check(&key, findings);
        Coverage::of(key.reads().map(|(_, (_, events))| events.len()).sum())
    }

    fn summary(&self, keys: usize, events: usize) -> String {
        format!("the watches of {} returned {} in order", counted(keys, "key"), counted(events, "event"))
    }
}
