//! The rules that logs and watches share. Writes of unique values get ascending positions, which need not be
//! dense, and a read returns a run of consecutive writes from some position on.
//!
//! Every acknowledgement and every read claims that a position holds a value. All claims must agree, and a read
//! must not skip a position that anyone claims at any time.

use std::collections::hash_map;

use rustc_hash::{FxHashMap, FxHashSet};

use super::finals::Finals;
use super::index::{Horizon, Id, Table};
use super::{Findings, Witness, brief, elements, integer};
use crate::display::Status;
use crate::formats::Form;
use crate::formats::jepsen::operations::Op;

/// A model's nouns, and its names for the violations.
pub(super) struct Terms {
    /// The field of an acknowledgement that holds the position.
    pub(super) position: &'static str,
    pub(super) read: &'static str,
    /// Whether `nil` in a read stands for a delete.
    pub(super) has_deletes: bool,
    pub(super) skipped: &'static str,
    pub(super) conflicting: &'static str,
    pub(super) duplicate: &'static str,
    pub(super) phantom: &'static str,
    pub(super) failed: &'static str,
    pub(super) future: &'static str,
    pub(super) unordered: &'static str,
    pub(super) reordered: &'static str,
}

#[derive(Default)]
pub(super) struct Sequence {
    pub(super) values: Table<Item>,
    /// The operations in the order of completion. A `usize` in this module is an index into this list.
    pub(super) entries: Vec<Entry>,
    /// The first claim on each position.
    pub(super) slots: FxHashMap<i64, Slot>,
    /// Whether reads make their claims only in [`Sequence::settle_reads`].
    pub(super) has_tentative_reads: bool,
}

pub(super) struct Entry {
    pub(super) at: Witness,
    pub(super) action: Action,
}

/// A position with its value. A delete has no value.
pub(super) type Event = (i64, Option<Id>);

pub(super) enum Action {
    /// Only an acknowledged write has a position.
    Write { value: Option<Id>, position: Option<i64>, status: Status },
    /// The events are sorted, and none is before `from`.
    Read { from: i64, events: Box<[Event]> },
}

#[derive(Default)]
pub(super) struct Item {
    /// The write that did not fail, or else one that did.
    pub(super) write: Option<(usize, Status)>,
    /// The first claim on it.
    pub(super) claim: Option<(i64, usize)>,
    /// The first read that has it, even if that makes no claim.
    first_read: Option<(i64, usize)>,
}

pub(super) struct Slot {
    pub(super) value: Option<Id>,
    pub(super) claim: usize,
    /// The write that was acknowledged with this position.
    pub(super) write: Option<usize>,
}

impl Sequence {
    pub(super) fn at(&self, entry: usize) -> &Witness {
        &self.entries[entry].at
    }

    /// Returns each read with its first position and its events.
    pub(super) fn reads(&self) -> impl Iterator<Item = (&Witness, (i64, &[Event]))> {
        self.entries.iter().filter_map(|entry| match &entry.action {
            Action::Read { from, events } => Some((&entry.at, (*from, &**events))),
            Action::Write { .. } => None,
        })
    }

    /// Takes the write of `value`, or a delete. A delete that returns `nil` has no known position.
    pub(super) fn write(
        &mut self,
        terms: &Terms,
        op: &Op,
        value: Option<&Form>,
        at: Witness,
        findings: &mut Findings,
    ) -> Result<(), String> {
        let position = op.ok().filter(|result| value.is_some() || !result.is_nil()).map(|result| {
            let expected =
                || format!("{} returned {}, expected {{\"{}\": N}}", op.f, brief(result), terms.position);
            result.get(terms.position).integer().ok_or_else(expected)
        });
        let (position, entry) = (position.transpose()?, self.entries.len());
        let value = value.map(|value| self.values.id(value));
        if let Some(id) = value {
            match self.values[id].write {
                None | Some((_, Status::Failed)) => self.values[id].write = Some((entry, op.status)),
                Some(_) if op.status == Status::Failed => {}
                Some(_) => {
                    return Err(format!(
                        "{} is written twice, but values must be unique",
                        self.values.name(id)
                    ));
                }
            }
        }
        self.entries.push(Entry { at, action: Action::Write { value, position, status: op.status } });
        let Some(position) = position else { return Ok(()) };
        self.claim(terms, (position, value), entry, findings);
        let slot = self.slots.get_mut(&position).filter(|slot| slot.value == value);
        if let Some(other) = slot.and_then(|slot| slot.write.replace(entry)) {
            let (at, other) = (self.at(entry), self.at(other));
            findings.violation(terms.conflicting, &[at, other], || {
                format!("the deletes {at} and {other} both got {} {position}", terms.position)
            });
        }
        Ok(())
    }

    /// Takes a successful read of the positions from `from` on.
    pub(super) fn read(
        &mut self,
        terms: &Terms,
        from: i64,
        result: &Form,
        at: Witness,
        findings: &mut Findings,
    ) -> Result<(), String> {
        let pairs = elements(result)?;
        let mut events = Vec::with_capacity(pairs.len());
        for pair in pairs {
            let expected =
                || format!("a {} has {}, expected [{} value]", terms.read, brief(pair), terms.position);
            let (position, value) = pair.pair().ok_or_else(expected)?;
            let is_delete = terms.has_deletes && value.is_nil();
            events.push((integer(position)?, (!is_delete).then(|| self.values.id(value))));
        }
        let entry = self.entries.len();
        self.entries.push(Entry { at, action: Action::Read { from, events: Box::default() } });
        for &(position, value) in &events {
            if let Some(id) = value {
                self.values[id].first_read.get_or_insert((position, entry));
            }
            if !self.has_tentative_reads {
                self.claim(terms, (position, value), entry, findings);
            }
        }
        if let Some(detail) = describe_reordering(terms, from, &events) {
            let at = self.at(entry);
            findings
                .violation(terms.unordered, &[at], || format!("the {} {at} returned {detail}", terms.read));
            events.retain(|(position, _)| *position >= from);
            events.sort_unstable();
            events.dedup();
        }
        self.entries[entry].action = Action::Read { from, events: events.into() };
        Ok(())
    }

    /// Makes the claims of tentative reads. An unacknowledged write may be undone and its position reused, so
    /// the reads forget it unless a binding one has it at the same position.
    pub(super) fn settle_reads(&mut self, terms: &Terms, finals: Finals, findings: &mut Findings) {
        let binding = FxHashSet::from_iter(finals.binding(self.reads()).iter().map(|(read, _)| read.id));
        let mut order = Vec::from_iter(
            (0..self.entries.len()).map(|entry| (!binding.contains(&self.at(entry).id), entry)),
        );
        order.sort_unstable();
        for (is_tentative, entry) in order {
            let Action::Read { from, events } = &self.entries[entry].action else { continue };
            let is_kept = |(position, id): &Event| {
                id.filter(|_| is_tentative).map(|id| &self.values[id]).is_none_or(|item| {
                    matches!(item.write, Some((_, Status::Ok)))
                        || item.claim.is_some_and(|(kept, _)| kept == *position)
                })
            };
            let (from, events) = (*from, Box::from_iter(events.iter().copied().filter(is_kept)));
            events.iter().for_each(|event| self.claim(terms, *event, entry, findings));
            self.entries[entry].action = Action::Read { from, events };
        }
    }

    /// Checks that every value that was read has a write that can explain it.
    pub(super) fn check_origins(&self, terms: &Terms, findings: &mut Findings) {
        for (id, item) in self.values.iter() {
            let Some((position, claim)) = item.first_read else { continue };
            let read = self.at(claim);
            let has = || {
                let name = self.values.name(id);
                format!("the {} {read} has {name} at {} {position}", terms.read, terms.position)
            };
            match item.write.map(|(write, status)| (self.at(write), status)) {
                None => {
                    findings.violation(terms.phantom, &[read], || format!("{}, which nobody wrote", has()));
                }
                Some((write, Status::Failed)) => findings.violation(terms.failed, &[read, write], || {
                    format!("{}, although {write} failed to write it", has())
                }),
                Some((write, _)) if read.precedes(write) => {
                    findings.violation(terms.future, &[read, write], || {
                        format!("{} before {write} began to write it", has())
                    });
                }
                Some(_) => {}
            }
        }
    }

    /// Checks that no read skips a claimed position before the last one that it returned.
    pub(super) fn check_gaps(&self, terms: &Terms, findings: &mut Findings) {
        let mut positions = Vec::from_iter(self.slots.keys().copied());
        positions.sort_unstable();
        for (read, (from, events)) in self.reads() {
            let expected = &positions[positions.partition_point(|position| *position < from)..];
            let returned = events.chunk_by(|one, other| one.0 == other.0).map(|same| same[0].0);
            let Some((next, position)) = returned.zip(expected).find(|(next, position)| next != *position)
            else {
                continue;
            };
            let slot = &self.slots[position];
            let claim = self.at(slot.claim);
            findings.violation(terms.skipped, &[read, claim], || {
                let (noun, name) = (terms.position, self.name(slot.value));
                format!(
                    "the {} {read} returned {noun} {next} but skipped {noun} {position}, where {claim} has {name}",
                    terms.read
                )
            });
        }
    }

    /// Checks that a write gets a position after all that were known when it began.
    pub(super) fn check_write_order(&self, terms: &Terms, horizon: &Horizon<i64>, findings: &mut Findings) {
        for Entry { at, action } in &self.entries {
            let Action::Write { value, position, status: Status::Ok | Status::Unknown } = action else {
                continue;
            };
            let seen = value.and_then(|id| self.values[id].claim).map(|(seen, claim)| (seen, self.at(claim)));
            let Some((position, claim)) = position.map(|position| (position, at)).or(seen) else { continue };
            if let Some((known, earlier)) = horizon.before(at).filter(|(known, _)| position < *known) {
                findings.violation(terms.reordered, &[at, earlier, claim], || {
                    format!("{at} got {} {position}, after {earlier} had returned {known}", terms.position)
                });
            }
        }
    }

    /// Returns the largest position that was known at each time.
    pub(super) fn horizon(&self) -> Horizon<i64> {
        let mut horizon = Horizon::default();
        for entry in &self.entries {
            entry.last_position().into_iter().for_each(|position| horizon.raise(position, &entry.at));
        }
        horizon
    }

    fn claim(&mut self, terms: &Terms, (position, value): Event, entry: usize, findings: &mut Findings) {
        let noun = terms.position;
        if let Some(id) = value {
            match self.values[id].claim {
                Some((known, _)) if known == position => return,
                Some((known, claim)) => {
                    let (at, other) = (self.at(entry), self.at(claim));
                    findings.violation(terms.duplicate, &[at, other], || {
                        format!(
                            "{at} has {} at {noun} {position}, but {other} has it at {known}",
                            self.name(value)
                        )
                    });
                }
                None => self.values[id].claim = Some((position, entry)),
            }
        }
        let (known, claim) = match self.slots.entry(position) {
            hash_map::Entry::Occupied(slot) => (slot.get().value, slot.get().claim),
            hash_map::Entry::Vacant(slot) => {
                slot.insert(Slot { value, claim: entry, write: None });
                return;
            }
        };
        if known != value {
            let (at, other) = (self.at(entry), self.at(claim));
            findings.violation(terms.conflicting, &[at, other], || {
                let [value, known] = match value.zip(known) {
                    Some(ids) => self.values.names(ids.into()),
                    None => [self.name(value), self.name(known)],
                };
                format!("{at} has {value} at {noun} {position}, but {other} has {known} there")
            });
        }
    }

    fn name(&self, value: Option<Id>) -> String {
        value.map_or_else(|| "a delete".to_owned(), |id| self.values.name(id))
    }
}

impl Entry {
    /// Returns the largest position that the operation returned.
    pub(super) fn last_position(&self) -> Option<i64> {
        match &self.action {
            Action::Write { position, .. } => *position,
            Action::Read { events, .. } => events.last().map(|(position, _)| *position),
        }
    }
}

/// Describes the first event that is before the start of its read or not after its predecessor.
fn describe_reordering(terms: &Terms, from: i64, events: &[Event]) -> Option<String> {
    let (noun, (first, _)) = (terms.position, events.first()?);
    if *first < from {
        return Some(format!("{noun} {first}, although it asked for those from {from} on"));
    }
    let mut pairs = events.iter().zip(&events[1..]).map(|(one, next)| (one.0, next.0));
    pairs.find(|(one, next)| next <= one).map(|(one, next)| match one == next {
        true => format!("{noun} {one} twice"),
        false => format!("{noun} {next} after {one}"),
    })
}
