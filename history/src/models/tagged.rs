//! The model of the keys under one tag, and the reductions for its transactions.

use std::collections::BTreeMap;

use crate::linear::{Model, Trace};
use crate::models::{Compare, OpResult, Store, Test, Txn, TxnOp};
use crate::operation::{Answer, Call, KeyTxn, KeyTxnRet, Value, Version};

/// The keys under one tag, all initially absent.
///
/// A tag may have only transactions: see [`HistoryError::Mixed`](crate::HistoryError::Mixed).
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct TxnModel(Store<Value, Value>);

impl TxnModel {
    /// Returns the existing keys with their values.
    pub fn entries(&self) -> impl Iterator<Item = (&Value, &Value)> {
        self.0.entries()
    }
}

impl Model for TxnModel {
    type Op = Call;
    type Ret = Answer;

    fn step(&self, call: &Call, answer: Option<&Answer>) -> Option<Self> {
        let Call::Txn(txn) = call else { return None };
        let ret = match answer {
            Some(Answer::Txn(ret)) => Some(&**ret),
            Some(_) => return None,
            None => None,
        };
        self.0.step(txn, ret).map(TxnModel)
    }

    fn is_pure(call: &Call, answer: Option<&Answer>) -> bool {
        let Call::Txn(txn) = call else { return false };
        let ret = match answer {
            Some(Answer::Txn(ret)) => Some(&**ret),
            Some(_) | None => None,
        };
        Store::is_pure(txn, ret)
    }

    /// Holds for a read-only transaction, and for one whose writes cannot have been observed.
    ///
    /// Take a linearization that includes it. For each key that it writes, every other transaction that reads
    /// the key reported or requires a different value, so none comes between this one and the next blind
    /// write of that key. An open transaction that requires a different value and has a read-only else branch
    /// has no effect there, and can be dropped too.
    fn is_out_of_sight(call: &Call, others: &Trace<Self>) -> bool {
        let Call::Txn(txn) = call else { return false };
        if !txn.or_else.iter().all(is_read) {
            return false;
        }
        txn.then.iter().all(|op| match op {
            TxnOp::Get(_) => true,
            TxnOp::Put(key, written) => others.iter().all(|other| {
                let ret = other.returned.as_ref().map(|(_, answer)| answer);
                cannot_have_seen(&other.op, ret, key, written)
            }),
            TxnOp::Append(..) | TxnOp::Delete(_) => false,
        })
    }

    fn heap_bytes(&self) -> usize {
        self.0.heap_bytes()
    }
}

fn is_read(op: &TxnOp<Value, Value>) -> bool {
    matches!(op, TxnOp::Get(_))
}

/// Whether an operation does not read `key`, or certainly has no effect while the key holds `written`.
fn cannot_have_seen(call: &Call, answer: Option<&Answer>, key: &Value, written: &Value) -> bool {
    let Call::Txn(txn) = call else { return false };
    if !txn.keys().any(|other| other == key) {
        return true;
    }
    let needs_another = txn.compares.iter().any(|compare| {
        compare.key == *key && matches!(&compare.test, Test::Is(wanted) if wanted.as_ref() != Some(written))
    });
    match answer {
        Some(Answer::Txn(ret)) => {
            if ret.succeeded && needs_another {
                return true;
            }
            let observed = before(txn, ret);
            match observed.get(key) {
                Some(seen) => seen.as_ref().map(|(value, _)| value) != Some(written),
                None => is_blind_on(txn, key),
            }
        }
        Some(_) => false,
        None => {
            let else_is_read_only = txn.or_else.iter().all(is_read);
            (needs_another && else_is_read_only) || is_blind_on(txn, key)
        }
    }
}

/// Whether a transaction does not depend on the previous value of a key.
fn is_blind_on(txn: &KeyTxn, key: &Value) -> bool {
    let first = txn.then.iter().find(|op| op.key() == key);
    txn.compares.is_empty() && matches!(first, None | Some(TxnOp::Put(..) | TxnOp::Delete(_)))
}

/// A value with its version, if reported; `None` if the key is absent.
pub type Seen = Option<(Value, Option<Version>)>;

/// Returns the state of the keys before a completed transaction, as far as its result shows it.
pub(crate) fn before(txn: &KeyTxn, ret: &KeyTxnRet) -> BTreeMap<Value, Seen> {
    let mut written = Vec::new();
    let mut seen = BTreeMap::new();
    for (op, result) in txn.branch(ret.succeeded).iter().zip(&ret.results) {
        match result {
            OpResult::Value(value) if !written.contains(&op.key()) => {
                seen.entry(op.key().clone()).or_insert_with(|| value.clone());
            }
            OpResult::Value(_) => {}
            OpResult::Created(_) => written.push(op.key()),
        }
    }
    seen
}

/// Returns the state of the keys after a completed transaction, as far as its result shows it.
#[must_use]
pub fn after(txn: &KeyTxn, ret: &KeyTxnRet) -> BTreeMap<Value, Seen> {
    let mut state: BTreeMap<Value, Seen> = BTreeMap::new();
    for (op, result) in txn.branch(ret.succeeded).iter().zip(&ret.results) {
        let key = op.key().clone();
        match (op, result) {
            (TxnOp::Get(_), OpResult::Value(value)) => {
                state.insert(key, value.clone());
            }
            (TxnOp::Put(_, value), OpResult::Created(version)) => {
                state.insert(key, Some((value.clone(), *version)));
            }
            (TxnOp::Delete(_), OpResult::Created(_)) => {
                state.insert(key, None);
            }
            // The value after an append is unknown.
            (TxnOp::Append(..), _) | (TxnOp::Get(_) | TxnOp::Put(..) | TxnOp::Delete(_), _) => {
                state.remove(&key);
            }
        }
    }
    state
}

/// Returns an unguarded transaction that writes the given state, and its result.
pub(crate) fn as_blind_write(state: &BTreeMap<Value, Seen>) -> (Call, Answer) {
    let (mut then, mut results) = (Vec::new(), Vec::new());
    for (key, seen) in state {
        match seen {
            Some((value, version)) => {
                then.push(TxnOp::Put(key.clone(), value.clone()));
                results.push(OpResult::Created(*version));
            }
            None => {
                then.push(TxnOp::Delete(key.clone()));
                results.push(OpResult::Created(None));
            }
        }
    }
    let txn = Txn { compares: Vec::new(), then, or_else: Vec::new() };
    (Call::Txn(Box::new(txn)), Answer::Txn(Box::new(KeyTxnRet { succeeded: true, results })))
}

/// Removes version guards, which are meaningless once the result that reported the version is dropped.
///
/// This preserves linearizability. If the transaction succeeded, its remaining guards held. If it failed, it
/// ran its else branch. If it is open and that branch is read-only, a failure had no effect. Otherwise its
/// effect is unknown, and the result is `None`.
pub(crate) fn without_versions(call: &Call, answer: Option<&Answer>) -> Option<(Call, Option<Answer>)> {
    let same = || Some((call.clone(), answer.cloned()));
    let Call::Txn(txn) = call else { return same() };
    if txn.versions().next().is_none() {
        return same();
    }
    let succeeded = match answer {
        Some(Answer::Txn(ret)) => Some(ret.succeeded),
        _ => None,
    };
    let compares = || -> Vec<Compare<Value, Value>> {
        let is_of_value = |compare: &&Compare<Value, Value>| !matches!(compare.test, Test::HasVersion(_));
        txn.compares.iter().filter(is_of_value).cloned().collect()
    };
    let stripped = match succeeded {
        Some(false) => {
            let ret = match answer {
                Some(Answer::Txn(ret)) => KeyTxnRet { succeeded: true, results: ret.results.clone() },
                _ => return None,
            };
            let txn = Txn { compares: Vec::new(), then: txn.or_else.clone(), or_else: Vec::new() };
            return Some((Call::Txn(Box::new(txn)), Some(Answer::Txn(Box::new(ret)))));
        }
        Some(true) => Txn { compares: compares(), then: txn.then.clone(), or_else: Vec::new() },
        None if txn.or_else.iter().all(is_read) => {
            Txn { compares: compares(), then: txn.then.clone(), or_else: Vec::new() }
        }
        None => return None,
    };
    Some((Call::Txn(Box::new(stripped)), answer.cloned()))
}
