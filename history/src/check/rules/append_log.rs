//! Append-only logs. An append returns its offset, and a read returns all messages from an offset on.
//!
//! Beyond the rules of a [`Sequence`], no known message may be missing from a final read, and the appends of one
//! process keep their order. A read that only ends early is stale, which the promise may allow.

use rustc_hash::FxHashMap;

use super::finals::Finals;
use super::index::Horizon;
use super::keyed::{Coverage, Rules};
use super::sequence::{Action, Entry, Event, Sequence, Terms};
use super::{Findings, Witness, counted, integer, unexpected};
use crate::check::Consistency;
use crate::formats::jepsen::line::Function;
use crate::formats::jepsen::operations::Op;

const TERMS: Terms = Terms {
    position: "offset",
    read: "read",
    has_deletes: false,
    skipped: "skipped message",
    conflicting: "conflicting offset",
    duplicate: "duplicate message",
    phantom: "phantom message",
    failed: "failed append visible",
    future: "future message",
    unordered: "unordered read",
    reordered: "reordered append",
};

pub(super) struct Logs {
    promise: Consistency,
}

impl Logs {
    pub(super) fn new(promise: Option<Consistency>) -> Logs {
        Logs { promise: promise.unwrap_or(Consistency::Durable) }
    }

    /// Returns the offset that the promise obliges a read to reach, at each time.
    fn due_offsets(&self, log: &Sequence) -> Horizon<i64> {
        let mut due = Horizon::default();
        for entry in &log.entries {
            let is_binding = match entry.action {
                Action::Write { .. } => {
                    matches!(self.promise, Consistency::Regular | Consistency::Linearizable)
                }
                Action::Read { .. } => self.promise == Consistency::Linearizable,
            };
            if is_binding && let Some(offset) = entry.last_position() {
                due.raise(offset, &entry.at);
            }
        }
        due
    }

    /// Checks each operation against the largest offset that its process has appended or, if the promise is
    /// sequential, read.
    fn check_sessions(&self, log: &Sequence, findings: &mut Findings) {
        let is_sequential = self.promise == Consistency::Sequential;
        let mut sessions: FxHashMap<u32, (i64, &Entry)> = FxHashMap::default();
        for entry @ Entry { at, action } in &log.entries {
            let is_read = matches!(action, Action::Read { .. });
            if is_read && !is_sequential {
                continue;
            }
            let known = sessions.get(&at.client).copied();
            match (action, known) {
                (Action::Write { position: Some(offset), .. }, Some((known, earlier))) if *offset < known => {
                    findings.violation(TERMS.reordered, &[at, &earlier.at], || {
                        format!("{at} got offset {offset}, after {} had returned {known}", earlier.at)
                    });
                }
                (Action::Read { from, events }, Some((known, earlier)))
                    if ends_before(*from, events, known) =>
                {
                    let is_own = matches!(earlier.action, Action::Write { .. });
                    let kind = if is_own { "missed own write" } else { "nonmonotonic read" };
                    report_short_read(kind, at, known, &earlier.at, findings);
                }
                _ => {}
            }
            if let Some(offset) =
                entry.last_position().filter(|it| known.is_none_or(|(known, _)| known < *it))
            {
                sessions.insert(at.client, (offset, entry));
            }
        }
    }
}

impl Rules for Logs {
    type Object = Sequence;

    const KINDS: &[&str] = &[
        "lost message",
        "divergent replicas",
        TERMS.conflicting,
        TERMS.duplicate,
        TERMS.phantom,
        TERMS.failed,
        TERMS.future,
        TERMS.skipped,
        TERMS.unordered,
        TERMS.reordered,
        "missed own write",
        "nonmonotonic read",
        "stale read",
    ];

    const UNOBSERVED: &str = "no message was appended and then read";

    fn add(
        &mut self,
        log: &mut Sequence,
        op: &Op,
        at: Witness,
        findings: &mut Findings,
    ) -> Result<(), String> {
        log.has_tentative_reads = self.promise < Consistency::Durable;
        match (op.function, op.ok()) {
            (Function::Append, _) => log.write(&TERMS, op, Some(&op.argument), at, findings),
            (Function::Read, Some(result)) => {
                let from = if op.argument.is_nil() { i64::MIN } else { integer(&op.argument)? };
                log.read(&TERMS, from, result, at, findings)
            }
            (Function::Read, None) => Ok(()),
            _ => Err(unexpected(op, "append or read")),
        }
    }

    fn finish(&mut self, mut log: Sequence, finals: Finals, findings: &mut Findings) -> Coverage {
        if log.has_tentative_reads {
            log.settle_reads(&TERMS, finals, findings);
        }
        let (binding, horizon) = (finals.binding(log.reads()), log.horizon());
        check_end(&log, &binding, finals.noun(), findings);
        log.check_origins(&TERMS, findings);
        log.check_gaps(&TERMS, findings);
        if self.promise == Consistency::Linearizable {
            log.check_write_order(&TERMS, &horizon, findings);
        } else {
            self.check_sessions(&log, findings);
        }
        let mut is_read = vec![false; log.values.len()];
        let due = self.due_offsets(&log);
        for (read, (from, events)) in log.reads() {
            events.iter().filter_map(|(_, id)| *id).for_each(|id| is_read[id.index()] = true);
            let is_missed = |(offset, _): &(i64, &Witness)| ends_before(from, events, *offset);
            if let Some((offset, earlier)) = due.before(read).filter(is_missed) {
                report_short_read("stale read", read, offset, earlier, findings);
            } else if horizon.before(read).is_some_and(|known| is_missed(&known)) {
                let is_regular = self.promise == Consistency::Regular;
                findings.permit_in(if is_regular { "nonmonotonic read" } else { "stale read" }, read);
            }
        }
        let is_unchecked = log.entries.iter().any(|Entry { at, action }| match action {
            Action::Write { value: Some(id), position: Some(offset), .. } => {
                !is_read[id.index()]
                    && !binding.iter().any(|(read, (from, _))| from <= offset && at.precedes(read))
            }
            _ => false,
        });
        Coverage::of(is_read.into_iter().filter(|is_read| *is_read).count())
            .requiring_final_read(!log.slots.is_empty() && binding.is_empty(), self.promise)
            .requiring_later_read(is_unchecked, self.promise)
    }

    fn summary(&self, logs: usize, observed: usize) -> String {
        let (messages, logs) = (counted(observed, "message"), counted(logs, "log"));
        format!("the history of {messages} in {logs} is {}", self.promise.adjective())
    }
}

/// Checks that a binding read has every message in its range that was known when it began.
fn check_end(log: &Sequence, binding: &[(&Witness, (i64, &[Event]))], noun: &str, findings: &mut Findings) {
    // For each message, the last binding read that has it, and the last that wrongly lacks it.
    let mut ends: Vec<[Option<&Witness>; 2]> = vec![[None; 2]; log.values.len()];
    for (read, (from, events)) in binding {
        events.iter().filter_map(|(_, id)| *id).for_each(|id| ends[id.index()][0] = Some(read));
        for ((_, item), [present, absent]) in log.values.iter().zip(&mut ends) {
            let is_due =
                item.claim.is_some_and(|(offset, claim)| offset >= *from && log.at(claim).precedes(read));
            if is_due && present.is_none_or(|other| other.id != read.id) {
                *absent = Some(read);
            }
        }
    }
    for ((id, item), [present, absent]) in log.values.iter().zip(ends) {
        let (Some(read), Some((offset, claim)), Some((append, _))) = (absent, item.claim, item.write) else {
            continue;
        };
        let (append, claim) = (log.at(append), log.at(claim));
        let message = || format!("{} at offset {offset}, appended by {append}", log.values.name(id));
        match present {
            Some(other) => findings.violation("divergent replicas", &[read, other, append, claim], || {
                format!("the {noun} {read} lacks {}, but {other} has it", message())
            }),
            None => findings.violation("lost message", &[append, claim, read], || {
                let proof = append.describe_proof(claim);
                format!("{}, {proof}, but the {noun} {read} lacks it", message())
            }),
        }
    }
}

/// Whether a read should have reached `offset`, and did not.
fn ends_before(from: i64, events: &[Event], offset: i64) -> bool {
    offset >= from && events.last().is_none_or(|(last, _)| *last < offset)
}

fn report_short_read(
    kind: &'static str,
    read: &Witness,
    known: i64,
    earlier: &Witness,
    findings: &mut Findings,
) {
    findings.violation(kind, &[read, earlier], || {
        format!("the read {read} ends before offset {known}, which {earlier} had returned before")
    });
}
