//! Reduces the non-linearizable transactions of a tag to a core.
//!
//! A transaction that reveals the state of all keys can be the base of a suffix (see `reduce`). Comparisons
//! of versions are removed first: see [`without_versions`].

use std::collections::BTreeSet;

use crate::check::witness::reduce::{Suffix, shortest_failing_suffix};
use crate::check::witness::{Certificate, KeyEntry};
use crate::linear::{Entry, Limits, minimize};
use crate::models::tagged::{TxnModel, after, as_blind_write, without_versions};
use crate::operation::{Answer, Call, Operation, Value};

/// The largest history that is searched for a core without a base.
const OPERATIONS_MAX: usize = 300;

pub(crate) fn core_of_txns(operations: &[&Operation], limits: &Limits<'_>) -> Certificate {
    let counted: Vec<&Operation> =
        operations.iter().copied().filter(|operation| !operation.is_failed()).collect();
    let entries: Option<Vec<KeyEntry>> = counted.iter().map(|operation| entry_of(operation)).collect();
    let Some(trace) = entries else { return Certificate::None };
    if let Some(certificate) = core_of_suffix(&counted, &trace, limits) {
        return certificate;
    }
    if trace.len() > OPERATIONS_MAX {
        return Certificate::None;
    }
    let ids = |positions: Vec<usize>| positions.into_iter().map(|at| counted[at].id).collect();
    minimize(&TxnModel::default(), &trace, limits)
        .map_or(Certificate::None, |core| Certificate::Core(ids(core.answered), ids(core.open)))
}

/// Removes comparisons of versions. Returns `None` if the effect then cannot be determined.
pub(crate) fn entry_of(operation: &Operation) -> Option<KeyEntry> {
    let (op, answer) = without_versions(&operation.call, operation.answer())?;
    Some(Entry { op, called: operation.invoked_ns, returned: operation.answered_ns().zip(answer) })
}

/// Converts a transaction to a blind write of the state that it reveals.
pub(crate) fn txn_as_blind_write(operation: &Operation) -> Option<KeyEntry> {
    let (Call::Txn(txn), Some(Answer::Txn(ret))) = (&operation.call, operation.answer()) else { return None };
    let (op, answer) = as_blind_write(&after(txn, ret));
    Some(Entry { op, called: operation.invoked_ns, returned: Some((operation.answered_ns()?, answer)) })
}

/// Finds a core in the shortest non-linearizable suffix, if there is one.
fn core_of_suffix(operations: &[&Operation], trace: &[KeyEntry], limits: &Limits<'_>) -> Option<Certificate> {
    let keys: BTreeSet<&Value> = trace.iter().flat_map(|entry| keys_of(&entry.op)).collect();
    let reveals_all_keys = |at: &usize| match (&operations[*at].call, operations[*at].answer()) {
        (Call::Txn(txn), Some(Answer::Txn(ret))) => {
            let state = after(txn, ret);
            keys.iter().all(|&key| state.contains_key(key))
        }
        (_, _) => false,
    };
    let base = |at: usize| Some((at, txn_as_blind_write(operations[at])?));
    let bases = (0..trace.len()).filter(reveals_all_keys).filter_map(base).collect();
    let suffix = shortest_failing_suffix::<TxnModel>(trace, bases, limits)?;
    let core = Suffix::with_base_first(minimize(&TxnModel::default(), &suffix.entries, limits)?);
    let id = |at: usize| operations[suffix.positions[at]].id;
    let ids = |subset: Vec<usize>| subset.into_iter().map(id).collect();
    Some(Certificate::CoreBehind(id(0), ids(core.answered), ids(core.open)))
}

fn keys_of(call: &Call) -> Vec<&Value> {
    match call {
        Call::Txn(txn) => txn.keys().collect(),
        Call::Read | Call::Write(_) | Call::Append(_) | Call::Cas { .. } | Call::Delete => Vec::new(),
    }
}
