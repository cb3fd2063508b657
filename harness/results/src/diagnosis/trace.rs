//! Follows one write through the reads of its key: who last saw it, who first missed it, and whether it came back.
//!
//! A read is counted as showing or missing the write only if its value proves that. So a write is followed only if
//! its value is unique, and an appended element only if it ends with a separator.

use ordeal_history::display::{Excerpts, Notation, call_name};
use ordeal_history::models::{OpResult, TxnOp};
use ordeal_history::{Answer, Call, History, Operation};
use rustc_hash::FxHashMap;

use super::interval::{Bracket, Interval, Look, Missed, Scope};
use super::mentions::Subject;
use crate::artifacts::Observation;

/// The characters of a value that are shown.
const VALUE_CHARS: usize = 24;

/// A value that an operation wrote, appended or read.
#[derive(Clone, Copy)]
pub(super) struct Access<'a> {
    pub(super) operation: &'a Operation,
    /// The key within a transaction, or else the operation's.
    pub(super) key: &'a str,
    /// `None` for an absent key, or a delete.
    value: Option<&'a str>,
    is_append: bool,
}

/// The reads of one write.
pub(super) struct Trace<'a> {
    notation: &'a Notation,
    pub(super) write: Access<'a>,
    /// The last read that showed it and returned before the first miss began.
    pub(super) last_seen: Option<Access<'a>>,
    pub(super) first_miss: Access<'a>,
    /// The first read that showed it after the first miss.
    pub(super) seen_again: Option<Access<'a>>,
    /// The last read that ever showed it, and the first miss after that.
    disappearance: Option<(Access<'a>, Access<'a>)>,
    /// The last final read from each node, and whether it misses the write.
    pub(super) finals: Vec<(Access<'a>, bool)>,
    /// Whether a read lacks this append and has one that began after it.
    pub(super) is_bypassed: bool,
    /// Every read that shows or misses it.
    looks: Vec<Look<'a, Access<'a>>>,
    /// The acknowledged appends that began after it.
    later_appends: Vec<Look<'a, Access<'a>>>,
}

impl<'a> Trace<'a> {
    /// Follows the update of `write` that `culprit` is known to miss.
    pub(super) fn of(
        history: &'a History,
        write: &'a Operation,
        culprit: &'a Operation,
        final_from_ns: u64,
    ) -> Option<Trace<'a>> {
        Trace::of_updates(history, updates(write), culprit, None, final_from_ns)
    }

    /// Follows an update that the read `witness` showed, and that the later `culprit` is known to miss.
    pub(super) fn of_seen(
        history: &'a History,
        witness: &'a Operation,
        culprit: &'a Operation,
        final_from_ns: u64,
    ) -> Option<Trace<'a>> {
        let (seen, related) = (reads(witness), history.operations.iter().filter(|it| it.key == witness.key));
        let is_seen =
            |update: &Access<'_>| seen.iter().any(|read| read.key == update.key && update.is_in(read));
        let candidates = related.flat_map(updates).filter(is_seen);
        Trace::of_updates(history, candidates, culprit, witness.answered_ns(), final_from_ns)
    }

    /// Follows the first of `candidates` that `culprit` misses. They had taken effect by `seen_ns`, if that is given.
    fn of_updates(
        history: &'a History,
        candidates: impl IntoIterator<Item = Access<'a>>,
        culprit: &'a Operation,
        seen_ns: Option<u64>,
        final_from_ns: u64,
    ) -> Option<Trace<'a>> {
        let related = || history.operations.iter().filter(|it| it.key == culprit.key && !it.is_failed());
        candidates.into_iter().filter(|update| !update.operation.is_failed()).find_map(|update| {
            let is_same_key = |access: &Access<'_>| access.key == update.key;
            let miss = reads(culprit).into_iter().find(|read| is_same_key(read) && !update.is_in(read))?;
            let updates = Vec::from_iter(related().flat_map(updates).filter(is_same_key));
            // A read that ended before the write began neither shows nor misses it.
            let from_ns = update.operation.invoked_ns.min(final_from_ns);
            let recent = related().filter(|it| end_ns(it) >= from_ns);
            let reads = Vec::from_iter(recent.flat_map(reads).filter(is_same_key));
            Trace::through(update, miss, &updates, &reads, seen_ns, final_from_ns, &history.notation)
        })
    }

    fn through(
        write: Access<'a>,
        miss: Access<'a>,
        updates: &[Access<'a>],
        reads: &[Access<'a>],
        seen_ns: Option<u64>,
        final_from_ns: u64,
        notation: &'a Notation,
    ) -> Option<Trace<'a>> {
        let is_delimited = !write.is_append || !write.value?.ends_with(char::is_alphanumeric);
        let is_unique =
            write.value.is_some() && updates.iter().filter(|it| it.value == write.value).count() == 1;
        if !is_delimited || !is_unique || updates.iter().any(|other| other.is_append != write.is_append) {
            return None;
        }
        let showing = Vec::from_iter(reads.iter().copied().filter(|read| write.is_in(read)));
        let known_ns = write.operation.answered_ns().or(showing.iter().map(Access::end_ns).min())?;
        let known_ns = known_ns.min(seen_ns.unwrap_or(u64::MAX));
        // For each value that was read later, whether all its writers had ended before this write began.
        let later_reads =
            reads.iter().filter(|read| !write.is_append && read.operation.invoked_ns > known_ns);
        let mut older: FxHashMap<_, Option<bool>> = later_reads.map(|read| (read.value, None)).collect();
        for update in updates {
            if let Some(is_older) = older.get_mut(&update.value) {
                let has_ended =
                    update.operation.answered_ns().is_some_and(|ns| ns < write.operation.invoked_ns);
                *is_older = Some(has_ended && is_older.unwrap_or(true));
            }
        }
        let is_older = |read: &Access<'_>| older[&read.value].unwrap_or(read.value.is_none());
        let misses = |read: &Access<'_>| {
            read.operation.invoked_ns > known_ns
                && !write.is_in(read)
                && (write.is_append || read.operation.id == miss.operation.id || is_older(read))
        };
        let first_miss = reads.iter().copied().filter(misses).min_by_key(Access::end_ns)?;
        let before = showing.iter().filter(|read| read.end_ns() < first_miss.operation.invoked_ns);
        let after = showing.iter().filter(|read| read.operation.invoked_ns > first_miss.end_ns());
        let mut finals: Vec<(Access<'a>, bool)> = Vec::new();
        for read in reads.iter().filter(|read| read.operation.invoked_ns >= final_from_ns) {
            finals.retain(|(other, _)| other.operation.node != read.operation.node);
            finals.push((*read, misses(read)));
        }
        let disappearance = showing.iter().copied().max_by_key(Access::end_ns).and_then(|seen| {
            let later = reads.iter().copied().filter(|read| read.operation.invoked_ns > seen.end_ns());
            Some((seen, later.filter(misses).min_by_key(Access::end_ns)?))
        });
        let later =
            Vec::from_iter(updates.iter().filter(|it| it.is_append && it.operation.invoked_ns > known_ns));
        let last_miss = reads.iter().copied().rfind(misses).unwrap_or(first_miss);
        let mut looks = Vec::from_iter(showing.iter().map(|read| read.look(true)));
        looks.extend(reads.iter().copied().filter(misses).map(|read| read.look(false)));
        let acknowledged = later.iter().filter(|append| append.operation.answered_ns().is_some());
        Some(Trace {
            notation,
            write,
            last_seen: before.copied().max_by_key(Access::end_ns),
            first_miss,
            seen_again: after.copied().min_by_key(Access::end_ns),
            disappearance,
            finals,
            is_bypassed: later.iter().any(|append| append.is_in(&last_miss)),
            looks,
            later_appends: acknowledged.map(|append| append.look(true)).collect(),
        })
    }

    /// Skips the misses after which the write came back. They do not show when it was lost.
    pub(super) fn without_stale_reads(self) -> Trace<'a> {
        match self.seen_again.and(self.disappearance) {
            Some((seen, first_miss)) => Trace { last_seen: Some(seen), first_miss, seen_again: None, ..self },
            None => self,
        }
    }

    /// Skips the misses of the replicas that caught up, and those after which a lagging one had the write again.
    pub(super) fn on_lagging_replica(self) -> Trace<'a> {
        let Some((lagging, _)) = self.finals.iter().find(|(_, misses)| *misses) else { return self };
        let first_miss = Bracket::of(&self.looks, lagging.look(false), Scope::Divergent).first_miss;
        let last_seen = Bracket::of(&self.looks, first_miss, Scope::Lost).last_seen.map(|look| look.item);
        Trace { last_seen, first_miss: first_miss.item, seen_again: None, ..self }
    }

    /// Returns the time in which the write went missing.
    pub(super) fn interval(&self, scope: Scope) -> Interval {
        let bracket = Bracket::of(&self.looks, self.first_miss.look(false), scope);
        let mut missed = Missed { look: self.write.look(true), noun: "write", is_last: false };
        if scope == Scope::Lost
            && let Some((final_read, _)) = self.finals.iter().find(|(_, misses)| *misses)
            && let Some(look) = Missed::last_of(
                &self.later_appends,
                bracket.first_miss,
                |append| append.is_in(&bracket.first_miss.item),
                |append| append.is_in(final_read),
            )
        {
            missed = Missed { look, is_last: true, ..missed };
        }
        bracket.interval(Some(missed), &self.looks, scope)
    }

    /// Returns the key and the value, to look for them in the logs.
    pub(super) fn affected(&self) -> Subject {
        let (key, value) = (self.write.key.to_owned(), self.write.value.map(str::to_owned));
        Subject::new([key], value, self.first_miss.operation.node.as_deref())
    }

    /// Returns the read that proves that the write took effect before the first miss, if no acknowledgement does.
    pub(super) fn witness(&self) -> Option<&'a Operation> {
        let is_late = |ns| ns >= self.first_miss.operation.invoked_ns;
        self.last_seen
            .filter(|_| self.write.operation.answered_ns().is_none_or(is_late))
            .map(|it| it.operation)
    }

    /// Names the write: `the append of "c75-268,"`.
    pub(super) fn subject(&self) -> String {
        let adjective = if self.write.operation.answer().is_none() { "unacknowledged " } else { "" };
        let noun = if self.write.is_append { "append" } else { "write" };
        format!("the {adjective}{noun} of {}", self.shown(self.write.value))
    }

    /// Describes the write and the first miss in time order, with the ids and times of [`Trace::observations`].
    pub(super) fn sentence(&self) -> String {
        let (write, miss) = (self.write.operation, self.first_miss.operation);
        let at = |operation| self.notation.moment(end_ns(operation));
        let name = |it: &Operation| format!("{} {}{}", call_name(&it.call), it.id, on_node(it));
        let effect = match self.witness() {
            None => {
                format!("had been acknowledged to {} at {}", self.notation.client(write.client), at(write))
            }
            Some(read) => {
                let state = if write.answer().is_some() { "not yet" } else { "never" };
                format!("was {state} acknowledged, but {} saw it at {}", name(read), at(read))
            }
        };
        let result = match self.write.is_append {
            true => "missed it".to_owned(),
            false => format!("found {}", self.shown(self.first_miss.value)),
        };
        let joint = if self.witness().is_some() { ". Then" } else { ", but then" };
        let (noun, value) = (call_name(&write.call), self.shown(self.write.value));
        format!("{noun} {} of {value} {effect}{joint} {} {result} at {}", write.id, name(miss), at(miss))
    }

    /// Lists the operations in time order.
    pub(super) fn observations(&self) -> Vec<Observation> {
        let (write, element) = (self.write.operation, self.shown(self.write.value));
        let describe = |role: &str, read: &Access<'_>| {
            let result = match (self.write.is_append && read.value.is_some(), self.write.is_in(read)) {
                (true, true) => format!("has {element}"),
                (true, false) => format!("lacks {element}"),
                (false, _) => format!("found {}", self.shown(read.value)),
            };
            observation(role, read.operation, read.end_ns(), &result, self.notation)
        };
        let (written_ns, note) = match write.answered_ns() {
            None => (write.invoked_ns, ", never acknowledged".to_owned()),
            Some(ns) if self.last_seen.is_some_and(|read| read.end_ns() < ns) => {
                (write.invoked_ns, format!(", acknowledged at {}", self.notation.moment(ns)))
            }
            Some(ns) => (ns, String::new()),
        };
        let detail = format!("{element} to {}{note}", self.write.key);
        let mut all = vec![observation("written", write, written_ns, &detail, self.notation)];
        all.extend(self.last_seen.iter().map(|read| describe("last seen", read)));
        all.push(describe("first missed", &self.first_miss));
        all.extend(self.seen_again.iter().map(|read| describe("seen again", read)));
        all.extend(self.finals.iter().map(|(read, _)| describe("final read", read)));
        all.sort_by_key(|it| it.at_ns);
        all
    }

    fn shown(&self, value: Option<&str>) -> String {
        shown(value, if self.write.is_append { Vec::new() } else { vec![self.write, self.first_miss] })
    }
}

impl<'a> Access<'a> {
    fn look(self, has_value: bool) -> Look<'a, Access<'a>> {
        let Operation { node, invoked_ns, .. } = self.operation;
        Look {
            item: self,
            node: node.as_deref(),
            invoked_ns: *invoked_ns,
            ended_ns: self.end_ns(),
            has_value,
        }
    }

    pub(super) fn end_ns(&self) -> u64 {
        end_ns(self.operation)
    }

    /// Returns whether a read shows this update.
    fn is_in(&self, read: &Access<'_>) -> bool {
        let (Some(value), Some(seen)) = (self.value, read.value) else { return false };
        let starts_element = |at: usize| !seen[..at].ends_with(char::is_alphanumeric);
        value == seen || (self.is_append && seen.match_indices(value).any(|(at, _)| starts_element(at)))
    }
}

/// Returns the keys that some operations name and the values that they write, to look for them in the logs.
pub(super) fn affected(operations: &[&Operation]) -> Subject {
    let written = || operations.iter().copied().flat_map(updates);
    let accesses = written().chain(operations.iter().copied().flat_map(reads));
    Subject::new(
        accesses.map(|access| access.key.to_owned()),
        written().filter_map(|update| update.value.map(str::to_owned)),
        operations.first().and_then(|operation| operation.node.as_deref()),
    )
}

/// Describes the values that some final reads found, in time order.
pub(super) fn final_reads(operations: &[&Operation], notation: &Notation) -> Vec<Observation> {
    let others = || operations.iter().copied().flat_map(reads);
    let mut all = Vec::from_iter(operations.iter().map(|read| {
        let values = Vec::from_iter(reads(read).iter().map(|read| shown(read.value, others())));
        observation("final read", read, end_ns(read), &format!("found {}", values.join(", ")), notation)
    }));
    all.sort_by_key(|it| it.at_ns);
    all
}

pub(super) fn end_ns(operation: &Operation) -> u64 {
    operation.answered_ns().unwrap_or(operation.invoked_ns)
}

fn observation(
    role: &str,
    operation: &Operation,
    at_ns: u64,
    result: &str,
    notation: &Notation,
) -> Observation {
    let (Operation { id, client, call, .. }, node) = (operation, on_node(operation));
    let client = notation.client(*client);
    let text = format!("{} {id} by {client}{node} at {}: {result}", call_name(call), notation.moment(at_ns));
    Observation { role: role.to_owned(), operation: id.0, at_ns, text }
}

fn on_node(operation: &Operation) -> String {
    operation.node.as_ref().map(|node| format!(" on {node}")).unwrap_or_default()
}

/// Quotes a value. A long one is cut to its ends and to where it differs from the `others`.
fn shown<'a>(value: Option<&'a str>, others: impl IntoIterator<Item = Access<'a>>) -> String {
    let Some(value) = value else { return "no value".to_owned() };
    let values = others.into_iter().filter_map(|other| other.value).chain([value]);
    format!("{:?}", Excerpts::new(values, "", VALUE_CHARS).cut(value))
}

/// Returns the updates that an operation made, or may have made.
fn updates(operation: &Operation) -> Vec<Access<'_>> {
    let access = |key, value, is_append| Access { operation, key, value, is_append };
    match (&operation.call, operation.answer()) {
        (Call::Write(value), _) | (Call::Cas { new: value, .. }, None | Some(Answer::CasDone)) => {
            vec![access(&*operation.key, Some(value.as_str()), false)]
        }
        (Call::Append(value), _) => vec![access(&operation.key, Some(value.as_str()), true)],
        (Call::Delete, _) => vec![access(&operation.key, None, false)],
        (Call::Txn(txn), answer) => {
            let succeeded =
                if let Some(Answer::Txn(result)) = answer { Some(result.succeeded) } else { None };
            let branches = [(&txn.then, true), (&txn.or_else, false)].into_iter();
            let steps =
                branches.filter(|(_, is_then)| succeeded != Some(!is_then)).flat_map(|(steps, _)| steps);
            let updates = steps.filter_map(|step| match step {
                TxnOp::Get(_) => None,
                TxnOp::Put(key, value) => Some(access(key.as_str(), Some(value.as_str()), false)),
                TxnOp::Append(key, value) => Some(access(key.as_str(), Some(value.as_str()), true)),
                TxnOp::Delete(key) => Some(access(key.as_str(), None, false)),
            });
            updates.collect()
        }
        (Call::Read | Call::Cas { .. }, _) => Vec::new(),
    }
}

/// Returns the values that an operation found.
fn reads(operation: &Operation) -> Vec<Access<'_>> {
    let access = |key, value| Access { operation, key, value, is_append: false };
    match (&operation.call, operation.answer()) {
        (_, Some(Answer::Value(value) | Answer::CasFailed(value @ Some(_))))
        | (Call::Cas { expected: value, .. }, Some(Answer::CasDone)) => {
            vec![access(&*operation.key, value.as_deref())]
        }
        (_, Some(Answer::CasFailedAbsent)) => vec![access(&operation.key, None)],
        (Call::Txn(txn), Some(Answer::Txn(result))) => {
            let steps = if result.succeeded { &txn.then } else { &txn.or_else };
            let gets = steps.iter().zip(&result.results).filter_map(|pair| match pair {
                (TxnOp::Get(key), OpResult::Value(found)) => {
                    Some(access(key.as_str(), found.as_ref().map(|(value, _)| value.as_str())))
                }
                _ => None,
            });
            gets.collect()
        }
        _ => Vec::new(),
    }
}
