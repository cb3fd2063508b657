//! Formats transactions and their results.

use std::collections::BTreeMap;

use crate::display::{Excerpts, Notation, SHOWN_CHARS_MAX, from_node};
use crate::models::{Compare, OpResult, Test, TxnOp};
use crate::operation::{Answer, Call, KeyTxn, KeyTxnRet, Operation, Value};

/// A longer part of a transaction is shown by its first items and those on the keys that are named.
const SHOWN_MAX: usize = 8;

/// Describes a transaction: `if a0 = "50", a1 has version 1.42: put a0 "45", get a1; else get a0`.
#[must_use]
pub fn describe_txn(txn: &KeyTxn) -> String {
    describe_txn_with(txn, &Excerpts::new(values(txn, None), "", SHOWN_CHARS_MAX))
}

/// Describes a result: `done, a1 = "55"`, or `comparison failed, a0 = "45"`.
#[must_use]
pub fn answered(txn: &KeyTxn, ret: &KeyTxnRet) -> String {
    describe_result_with(txn, ret, &Excerpts::new(values_read(ret), "", SHOWN_CHARS_MAX))
}

/// Like [`describe_txn`], for a transaction that is shown together with others.
#[must_use]
pub fn describe_txn_with(txn: &KeyTxn, excerpts: &Excerpts<'_>) -> String {
    let branch = |ops: &[TxnOp<Value, Value>]| {
        listed(ops.iter().map(|op| (op.key(), describe_op(op, excerpts))), excerpts)
    };
    let (compares, then, or_else) =
        (describe_compares(txn, excerpts), branch(&txn.then), branch(&txn.or_else));
    match (compares.is_empty(), or_else.is_empty()) {
        (true, _) => then,
        (false, true) => format!("if {compares}: {then}"),
        (false, false) => format!("if {compares}: {then}; else {or_else}"),
    }
}

/// Like [`answered`], for a transaction that is shown together with others.
#[must_use]
pub fn describe_result_with(txn: &KeyTxn, ret: &KeyTxnRet, excerpts: &Excerpts<'_>) -> String {
    let reads = describe_reads(txn, ret, excerpts);
    match (ret.succeeded, reads.is_empty(), txn.compares.is_empty()) {
        (true, false, true) => reads,
        (true, true, _) => "done".to_owned(),
        (true, false, false) => format!("done, {reads}"),
        (false, true, _) => "comparison failed".to_owned(),
        (false, false, _) => format!("comparison failed, {reads}"),
    }
}

/// Returns the values that a transaction compared, wrote or read.
pub(crate) fn values<'a>(txn: &'a KeyTxn, answer: Option<&'a Answer>) -> Vec<&'a str> {
    let compared = txn.compares.iter().filter_map(|compare| match &compare.test {
        Test::Is(value) | Test::IsNot(value) => value.as_deref(),
        Test::HasVersion(_) => None,
    });
    let written = txn.then.iter().chain(&txn.or_else).filter_map(|op| match op {
        TxnOp::Put(_, value) | TxnOp::Append(_, value) => Some(value.as_str()),
        TxnOp::Get(_) | TxnOp::Delete(_) => None,
    });
    let mut values: Vec<&str> = compared.chain(written).collect();
    if let Some(Answer::Txn(ret)) = answer {
        values.extend(values_read(ret));
    }
    values
}

fn values_read(ret: &KeyTxnRet) -> impl Iterator<Item = &str> {
    ret.results.iter().filter_map(|result| match result {
        OpResult::Value(seen) => seen.as_ref().map(|(value, _)| value.as_str()),
        OpResult::Created(_) => None,
    })
}

/// Describes the state of a key: `a = "7"`, or `a is absent`.
pub(crate) fn state(key: &Value, value: Option<&Value>, excerpts: &Excerpts<'_>) -> String {
    value.map_or_else(|| format!("{key} is absent"), |value| format!("{key} = {}", excerpts.quoted(value)))
}

/// Lists the keys that a transaction read, with their values.
fn describe_reads(txn: &KeyTxn, ret: &KeyTxnRet, excerpts: &Excerpts<'_>) -> String {
    let reads = txn.branch(ret.succeeded).iter().zip(&ret.results).filter_map(|(op, result)| match result {
        OpResult::Value(seen) => {
            let value = excerpts.shown(seen.as_ref().map(|(value, _)| value.as_str()));
            Some((op.key(), format!("{} = {value}", op.key())))
        }
        OpResult::Created(_) => None,
    });
    listed(reads, excerpts)
}

fn describe_compares(txn: &KeyTxn, excerpts: &Excerpts<'_>) -> String {
    listed(txn.compares.iter().map(|compare| (&compare.key, describe_compare(compare, excerpts))), excerpts)
}

fn describe_compare(compare: &Compare<Value, Value>, excerpts: &Excerpts<'_>) -> String {
    let key = &compare.key;
    match &compare.test {
        Test::Is(value) => state(key, value.as_ref(), excerpts),
        Test::IsNot(None) => format!("{key} exists"),
        Test::IsNot(Some(value)) => format!("{key} ≠ {}", excerpts.quoted(value)),
        Test::HasVersion(version) => format!("{key} has version {version}"),
    }
}

fn describe_op(op: &TxnOp<Value, Value>, excerpts: &Excerpts<'_>) -> String {
    match op {
        TxnOp::Get(key) => format!("get {key}"),
        TxnOp::Put(key, value) => format!("put {key} {}", excerpts.quoted(value)),
        TxnOp::Append(key, tail) => format!("append {key} {}", excerpts.quoted(tail)),
        TxnOp::Delete(key) => format!("delete {key}"),
    }
}

/// Joins the descriptions of some items, each given with its key.
fn listed<'a>(items: impl Iterator<Item = (&'a Value, String)>, excerpts: &Excerpts<'_>) -> String {
    let items = Vec::from_iter(items);
    let is_short = items.len() <= SHOWN_MAX;
    let shown = items
        .into_iter()
        .enumerate()
        .map(|(at, (key, text))| (is_short || at + 1 < SHOWN_MAX || excerpts.names(key)).then_some(text));
    let mut shown = Vec::from_iter(shown);
    shown.dedup_by(|one, other| one.is_none() && other.is_none());
    Vec::from_iter(shown.iter().map(|text| text.as_deref().unwrap_or("…"))).join(", ")
}

/// Describes an observation: `c4 read a0 = "40", a1 = "57" at 12.550 s from n2`.
pub(crate) fn describe_observation(
    operation: &Operation,
    excerpts: &Excerpts<'_>,
    notation: &Notation,
) -> String {
    let client = notation.client(operation.client);
    let at = notation.moment(operation.invoked_ns);
    let node = from_node(operation);
    let Call::Txn(txn) = &operation.call else { return excerpts.describe_observation(operation, notation) };
    let subject = || {
        format!(
            "transaction {} ({}) by {client} at {at}{node}",
            operation.id,
            describe_txn_with(txn, excerpts)
        )
    };
    let Some(Answer::Txn(ret)) = operation.answer() else { return format!("{} took effect", subject()) };
    let reads = describe_reads(txn, ret, excerpts);
    let outcome = if ret.succeeded { "succeeded" } else { "failed its comparison" };
    if reads.is_empty() {
        format!("{} {outcome}", subject())
    } else if txn.compares.is_empty() && writes_nothing(txn) {
        format!("{client} read {reads} at {at}{node}")
    } else {
        format!("{} {outcome} and read {reads}", subject())
    }
}

fn writes_nothing(txn: &KeyTxn) -> bool {
    txn.then.iter().chain(&txn.or_else).all(|op| matches!(op, TxnOp::Get(_)))
}

/// Describes how a transaction's comparisons contradict its result, given the current values of its keys.
/// Returns `None` if no contradiction is known.
pub(crate) fn unmet(
    txn: &KeyTxn,
    ret: &KeyTxnRet,
    current: &BTreeMap<&Value, &Value>,
    excerpts: &Excerpts<'_>,
) -> Option<String> {
    let holds = |compare: &&Compare<Value, Value>| {
        let value = current.get(&compare.key).copied();
        match &compare.test {
            Test::Is(wanted) => value == wanted.as_ref(),
            Test::IsNot(unwanted) => value != unwanted.as_ref(),
            // Minimized counterexamples have no version comparisons.
            Test::HasVersion(_) => true,
        }
    };
    if ret.succeeded {
        let failed = txn.compares.iter().find(|compare| !holds(compare))?;
        let actual = state(&failed.key, current.get(&failed.key).copied(), excerpts);
        return Some(format!("requires that {}, but {actual}", describe_compare(failed, excerpts)));
    }
    let is_met = txn.compares.iter().all(|compare| holds(&compare));
    is_met.then(|| format!("failed its comparison, although {}", describe_compares(txn, excerpts)))
}
