//! Checks key-value histories against the promises below linearizability, which docs/checking.md defines.
//!
//! [`key`] extracts the updates and observations of each key, and [`durable`] applies its rules to them without
//! a search. Where the rules can miss a loss, [`write_order`] decides. [`sequential`] then looks for one order of
//! all operations. Every violation is proven, and a history that can be neither proven nor refuted is unknown.

mod durable;
mod exhaustive;
mod findings;
mod key;
mod schedule;
mod sequential;
mod write_order;

use std::time::Instant;

use rayon::prelude::*;

use super::report::{Counts, Verdict};
use super::{Analysis, Budget, Consistency};
use crate::display::{counted, is_or_are, printable};
use crate::history::History;
use crate::linear::Model;
use crate::models::tagged::TxnModel;
use crate::operation::{Call, ClientId, Operation};
pub(super) use durable::FinalReads;
use findings::Findings;

/// Checks that a key-value history is [`Consistency::Durable`], without a search. It can miss a loss that
/// only a search proves, which [`super::Pipeline`] finds.
///
/// The final reads are the last successful read of each key from each node that was invoked at or after
/// `final_from_ns`. With `None`, the last read of a key is final if it began after the key's acknowledged
/// writes had ended. The verdict is unknown if there is no final read, or if the history has transactions and
/// no violation.
///
/// The kinds of violations are, from the gravest: `lost write`, `divergent replicas`, `phantom`,
/// `failed write visible`, `duplicate append` and `read from the future`.
#[must_use]
pub fn check_durability(history: &History, final_from_ns: Option<u64>) -> Analysis {
    check(history, Consistency::Durable, final_from_ns.map_or(FinalReads::Last, FinalReads::From), None)
}

/// Checks a promise. Without a budget there is no search.
pub(super) fn check(
    history: &History,
    promise: Consistency,
    final_reads: FinalReads<'_>,
    budget: Option<&Budget>,
) -> Analysis {
    let started = Instant::now();
    let keys = key::keys(history, promise);
    let mut checked: Vec<_> = keys.par_iter().map(|key| durable::check(key, final_reads)).collect();
    let (mut findings, mut unread, mut unknown_reason) = (Findings::default(), Vec::new(), None);
    if !checked.iter().any(|checked| checked.has_final_read) {
        unknown_reason =
            Some("no key has a final read after its writes, so lost writes would go unnoticed".to_owned());
    }
    for (key, checked) in keys.iter().zip(&mut checked) {
        findings.merge(std::mem::take(&mut checked.findings));
        unread.extend((!checked.has_final_read && key.updates.len() > 1).then_some(&key.name));
        if checked.is_ambiguous && unknown_reason.is_none() {
            unknown_reason =
                Some(format!("the values of {} split into appends in too many ways", printable(&key.name)));
        }
    }
    let rest =
        || budget.map(|budget| Budget { time: budget.time.saturating_sub(started.elapsed()), ..*budget });
    if let Some(budget) = rest().filter(|_| !findings.has_violations()) {
        let mut limits = budget.limits();
        limits.memory_bytes /= rayon::current_num_threads().min(keys.len()).max(1);
        let parsed = keys.par_iter().zip(&checked).filter(|(_, checked)| !checked.is_ambiguous);
        let results: Vec<_> =
            parsed.map(|(key, checked)| write_order::check(key, &checked.final_reads, &limits)).collect();
        for result in results {
            unknown_reason = unknown_reason.or(result.map(|found| findings.merge(found)).err());
        }
    }
    let is_observed = keys.iter().any(|key| !key.observations.is_empty());
    match &rest() {
        _ if findings.has_violations() || !is_observed => {}
        Some(budget) if promise == Consistency::Sequential => {
            let half = Budget { time: budget.time / 2, ..*budget };
            if !findings.has_permitted() && super::verdict(history, &half) == Verdict::Valid {
                unknown_reason = None;
            } else {
                let rest = rest().unwrap_or(half);
                unknown_reason =
                    sequential::check(history, &keys, &rest, &mut findings).err().or(unknown_reason);
            }
        }
        budget => {
            unknown_reason = unknown_reason.or_else(|| transactions_unknown_reason(history, budget.as_ref()));
        }
    }
    let counts = counts(history);
    let adjective =
        if promise == Consistency::Sequential { "sequentially consistent" } else { &promise.adjective() };
    let subject = format!("{} on {}", counted(counts.operations, "operation"), counted(keys.len(), "key"));
    let claim = format!("{subject} {} {adjective}", is_or_are(counts.operations));
    let warning = unread.first().map(|first| {
        let (count, first) = (counted(unread.len(), "key"), printable(first));
        format!("no final read of {count}, such as {first}, so lost writes may go unnoticed there")
    });
    Analysis {
        counts,
        keys: keys.len(),
        warnings: Vec::from_iter(warning),
        elapsed_ms: u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX),
        ..findings.conclude(unknown_reason.map_or(Ok(claim), Err))
    }
}

/// The rules treat the keys of a transaction separately and ignore most guards. So transactions are durable
/// only if those that write are also linearizable. Returns the reason if that cannot be shown.
fn transactions_unknown_reason(history: &History, budget: Option<&Budget>) -> Option<String> {
    let txns = || history.operations.iter().filter(|operation| matches!(operation.call, Call::Txn(_)));
    txns().next()?;
    let Some(budget) = budget else {
        return Some("transactions cannot be decided without a search".to_owned());
    };
    let half = Budget { time: budget.time / 2, ..*budget };
    let is_valid =
        |operations: Vec<Operation>| super::verdict(&History { operations }, &half) == Verdict::Valid;
    let writes = txns().filter(|operation| !TxnModel::is_pure(&operation.call, operation.answer()));
    // A guard on a version needs the read that returned it.
    (!is_valid(txns().cloned().collect()) && !is_valid(writes.cloned().collect())).then(|| {
        "no write is provably lost, but the transactions that write could not be shown to be linearizable"
            .to_owned()
    })
}

/// Counts the operations without the writes of initial values.
fn counts(history: &History) -> Counts {
    let initial = history.operations.iter().filter(|operation| operation.client == ClientId::INITIAL).count();
    let (counts, _) = super::survey(history);
    Counts { operations: counts.operations - initial, ok: counts.ok.saturating_sub(initial), ..counts }
}
