//! The proof of one particular anomaly.
//!
//! A key's [`Certificate`] shows that the key is not linearizable, but of many violations it may pick any. A
//! [`Proof`] always ends at the operation that the anomaly blames, and prefers the operations that it names.
//!
//! Every reduction here is sound: a linearization of the whole key, restricted to the chosen operations,
//! would be a linearization of them, because each value that they observe keeps all its possible writers.

use std::sync::atomic::AtomicBool;

use super::frontier::{self, CORE_MAX, Frontier};
use super::{SEARCHED_MAX, append, register};
use crate::check::decide::{Decision, by_time, has_txns, recorded};
use crate::check::problem::at_the_end;
use crate::check::witness::reduce::only_words;
use crate::check::witness::{Certificate, KeyEntry, core_of};
use crate::cold_sort::ColdSort;
use crate::display::{observed, value_after};
use crate::history::History;
use crate::linear::{Entry, Model};
use crate::models::key::KeyModel;
use crate::models::tagged::TxnModel;
use crate::operation::{Answer, Call, OpId, Operation, Value};

/// A small set of operations that is not linearizable and contains the culprit of an anomaly.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Proof {
    /// The operations, by ascending id.
    pub core: Vec<OpId>,
    /// The subset whose completion the proof does not rely on.
    pub open: Vec<OpId>,
    /// The longest order of `core`. The first blocked operation is the culprit. `None` if `core` is too
    /// large.
    pub frontier: Option<Frontier>,
}

impl Proof {
    /// Proves the anomaly that involves `named`, the culprit first. `certificate` is that of its key.
    ///
    /// Returns `None` if no short proof by values exists, as when only version numbers contradict each other.
    #[must_use]
    pub fn of(history: &History, named: &[OpId], certificate: &Certificate) -> Option<Proof> {
        let named: Vec<&Operation> = named.iter().map(|&id| history.operation(id)).collect::<Option<_>>()?;
        let culprit = *named.first()?;
        let mut operations = Vec::with_capacity(history.operations.len());
        let mut has_appends = false;
        for operation in history.operations.iter().filter(|operation| operation.has_key_of(culprit)) {
            operations.push(operation);
            has_appends |= matches!(operation.call, Call::Append(_));
        }
        let stop = AtomicBool::new(false);
        let limits = frontier::limits(&stop);
        let of_prefix = |keep_reads: bool| {
            let prefix = prefix_until(&operations, culprit, keep_reads)?;
            let prefix: Vec<&Operation> = prefix.iter().collect();
            let Decision::NoOrder(evidence) = by_time(&at_the_end(&prefix), &limits).0 else { return None };
            of_certificate(history, &core_of(&prefix, &evidence, &limits), culprit.id)
        };
        let mut proof = of_named(history, &operations, &named, has_appends)
            .or_else(|| of_certificate(history, certificate, culprit.id))
            .or_else(|| of_prefix(false))
            .or_else(|| of_prefix(true))?;
        if operations.len() <= SEARCHED_MAX
            && let Some(found) = &mut proof.frontier
        {
            let guess = operations.iter().position(|op| op.id == culprit.id);
            found.prefix = frontier::prefix(&operations, guess).filter(|&(_, first)| first == culprit.id);
        }
        Some(proof)
    }

    /// Returns `None` if `core` is short and does not block the culprit.
    fn new(
        history: &History,
        mut core: Vec<(OpId, KeyEntry)>,
        words: &[Value],
        culprit: OpId,
    ) -> Option<Proof> {
        core.cold_sort_by_key(|(id, _)| *id);
        core.dedup_by_key(|(id, _)| *id);
        core.iter().find(|(id, entry)| *id == culprit && entry.returned.is_some())?;
        Some(Proof {
            core: core.iter().map(|(id, _)| *id).collect(),
            open: core.iter().filter(|(_, entry)| entry.returned.is_none()).map(|(id, _)| *id).collect(),
            frontier: if core.len() > CORE_MAX {
                None
            } else {
                Some(frontier::blocking(history, core, words, culprit)?)
            },
        })
    }
}

fn of_certificate(history: &History, certificate: &Certificate, culprit: OpId) -> Option<Proof> {
    let mut proof = Proof::new(history, certificate.core(history)?, certificate.words(), culprit)?;
    if let Some(frontier) = &mut proof.frontier {
        frontier.base = certificate.base();
    }
    Some(proof)
}

/// Builds a proof from the named operations and the writers of what they observed.
fn of_named(
    history: &History,
    operations: &[&Operation],
    named: &[&Operation],
    has_appends: bool,
) -> Option<Proof> {
    if has_txns(named) {
        return None;
    }
    let verified = |core, words: &[Value]| {
        Proof::new(history, core, words, named[0].id).filter(|proof| proof.frontier.is_some())
    };
    if !has_appends {
        return [false, true]
            .into_iter()
            .find_map(|keep_cas| verified(register_core(operations, named, keep_cas), &[]));
    }
    let words = append::relevant_words(operations, named)?;
    let appends =
        operations.iter().filter(|op| matches!(&op.call, Call::Append(word) if words.contains(word)));
    // A later read only distinguishes a stale read from a lost update.
    let reads = named.iter().filter(|op| named.len() <= 2 || Some(op.invoked_ns) <= named[0].answered_ns());
    let kept = reads.chain(appends).filter(|op| !op.is_failed());
    verified(kept.filter_map(|op| Some((op.id, recorded(&only_words(op, &words)?)))).collect(), &words)
}

/// A compare-and-set counts as a plain write, unless it is the culprit or, with `keep_cas`, the operation
/// that the culprit contradicts.
fn register_core(operations: &[&Operation], named: &[&Operation], keep_cas: bool) -> Vec<(OpId, KeyEntry)> {
    let as_write = |op: &Operation| {
        let call = value_after(op)?.map_or(Call::Delete, |value| Call::Write(value.clone()));
        let returned = op.answered_ns().map(|ns| (ns, Answer::Done));
        Some((op.id, Entry { op: call, called: op.invoked_ns, returned }))
    };
    let (mut core, mut sources) = (Vec::new(), Vec::new());
    for (at, op) in named.iter().enumerate().filter(|(_, op)| !op.is_failed()) {
        match as_write(op) {
            Some(write) if at > usize::from(keep_cas) || observed(op).is_none() => core.push(write),
            _ if observed(op).is_none() => {}
            _ => {
                core.push((op.id, recorded(op)));
                sources.extend(
                    register::possible_sources(operations, op, named).into_iter().filter_map(as_write),
                );
            }
        }
    }
    // `Proof::new` keeps the first entry of each operation.
    core.extend(sources);
    core
}

/// Returns the history as it stood when the culprit completed, or `None` if that is too long to search.
fn prefix_until(operations: &[&Operation], culprit: &Operation, keep_reads: bool) -> Option<Vec<Operation>> {
    let end_ns = culprit.answered_ns()?;
    let is_read = |op: &Operation| match op.call {
        Call::Txn(_) => TxnModel::is_pure(&op.call, op.answer()),
        _ => KeyModel::is_pure(&op.call, op.answer()),
    };
    let keep =
        |op: &Operation| op.invoked_ns <= end_ns && (keep_reads || op.id == culprit.id || !is_read(op));
    let kept = operations.iter().filter(|op| !op.is_failed() && keep(op));
    let truncated = |&op: &&Operation| {
        let mut op = op.clone();
        op.returned.take_if(|(ns, _)| (*ns, op.id) > (end_ns, culprit.id));
        op
    };
    (kept.clone().count() <= SEARCHED_MAX).then(|| kept.map(truncated).collect())
}
