//! Formats transactions and their results.

use std::collections::BTreeMap;

use crate::display::{from_node, moment, quoted, shown};
use crate::models::{Compare, OpResult, Test, TxnOp};
use crate::operation::{Answer, Call, KeyTxn, KeyTxnRet, Operation, Value};

/// The most parts of a transaction that are shown.
const SHOWN_MAX: usize = 8;

/// Describes a transaction: `if a0 = "50", a1 has version 1.42: put a0 "45", get a1; else get a0`.
#[must_use]
pub fn asked(txn: &KeyTxn) -> String {
    let compares = listed(txn.compares.iter().map(describe_compare));
    let then = listed(txn.then.iter().map(describe_op));
    let or_else = listed(txn.or_else.iter().map(describe_op));
    match (compares.is_empty(), or_else.is_empty()) {
        (true, _) => then,
        (false, true) => format!("if {compares}: {then}"),
        (false, false) => format!("if {compares}: {then}; else {or_else}"),
    }
}

/// Describes a result: `done, a1 = "55"`, or `not done, a0 = "45"`.
#[must_use]
pub fn answered(txn: &KeyTxn, ret: &KeyTxnRet) -> String {
    let reads = describe_reads(txn, ret);
    match (ret.succeeded, reads.is_empty(), txn.compares.is_empty()) {
        (true, false, true) => reads,
        (true, true, _) => "done".to_owned(),
        (true, false, false) => format!("done, {reads}"),
        (false, true, _) => "not done".to_owned(),
        (false, false, _) => format!("not done, {reads}"),
    }
}

/// Lists the keys that a transaction read, with their values.
fn describe_reads(txn: &KeyTxn, ret: &KeyTxnRet) -> String {
    let reads = txn.branch(ret.succeeded).iter().zip(&ret.told).filter_map(|(op, result)| match result {
        OpResult::Value(seen) => {
            Some(format!("{} = {}", op.key(), shown(seen.as_ref().map(|(value, _)| value))))
        }
        OpResult::Made(_) => None,
    });
    listed(reads)
}

fn describe_compare(compare: &Compare<Value, Value>) -> String {
    let key = &compare.key;
    match &compare.test {
        Test::Is(None) => format!("no {key}"),
        Test::Is(Some(value)) => format!("{key} = {}", quoted(value)),
        Test::IsNot(None) => format!("some {key}"),
        Test::IsNot(Some(value)) => format!("{key} ≠ {}", quoted(value)),
        Test::HasVersion(version) => format!("{key} has version {version}"),
    }
}

fn describe_op(op: &TxnOp<Value, Value>) -> String {
    match op {
        TxnOp::Get(key) => format!("get {key}"),
        TxnOp::Put(key, value) => format!("put {key} {}", quoted(value)),
        TxnOp::Append(key, tail) => format!("append {key} {}", quoted(tail)),
        TxnOp::Delete(key) => format!("delete {key}"),
    }
}

fn listed(parts: impl Iterator<Item = String>) -> String {
    let mut parts: Vec<String> = parts.collect();
    if parts.len() > SHOWN_MAX {
        parts.truncate(SHOWN_MAX - 1);
        parts.push("…".to_owned());
    }
    parts.join(", ")
}

/// Describes an observation: `c4 read a0 = "40", a1 = "57" at 12.550 s from n2`.
pub(crate) fn sight(operation: &Operation) -> String {
    let (client, at, node) = (operation.client, moment(operation.invoked_ns), from_node(operation));
    match (&operation.call, operation.answer()) {
        (Call::Txn(txn), Some(Answer::Txn(ret))) if txn.compares.is_empty() && writes_nothing(txn) => {
            format!("{client} read {} at {at}{node}", describe_reads(txn, ret))
        }
        (Call::Txn(txn), Some(Answer::Txn(ret))) => {
            let what = answered(txn, ret);
            format!("the transaction {} by {client} at {at}{node} was {what} ({})", operation.id, asked(txn))
        }
        (Call::Txn(txn), _) => {
            format!("the transaction {} by {client} at {at} happened ({})", operation.id, asked(txn))
        }
        (_, _) => format!("{client} completed an operation at {at}{node}"),
    }
}

fn writes_nothing(txn: &KeyTxn) -> bool {
    txn.then.iter().chain(&txn.or_else).all(|op| matches!(op, TxnOp::Get(_)))
}

/// Describes how a transaction's comparisons contradict its result, given the current values of its keys.
/// Returns `None` if no contradiction is known.
pub(crate) fn unmet(txn: &KeyTxn, ret: &KeyTxnRet, current: &BTreeMap<&Value, &Value>) -> Option<String> {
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
        let wrong = txn.compares.iter().find(|compare| !holds(compare))?;
        let value = shown(current.get(&wrong.key).copied());
        return Some(format!("requires {}, but the value is {value}", describe_compare(wrong)));
    }
    txn.compares.iter().all(|compare| holds(&compare)).then(|| {
        format!(
            "took the else branch, although its comparisons hold: {}",
            listed(txn.compares.iter().map(describe_compare))
        )
    })
}
