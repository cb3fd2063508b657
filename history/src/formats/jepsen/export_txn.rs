//! Writes transactions: as Elle's micro-operations where those can express them, and as maps otherwise.

use std::collections::HashSet;

use super::txn::list_text;
use crate::formats::edn::value::Form;
use crate::models::{Compare, OpResult, Test, TxnOp};
use crate::operation::{KeyTxn, KeyTxnRet, Value, Version};

#[derive(Default)]
pub(super) struct TxnExport {
    /// The keys that list elements were appended to.
    lists: HashSet<Form>,
}

impl TxnExport {
    pub(super) fn argument(&mut self, tag: &str, txn: &KeyTxn) -> Form {
        if is_plain(txn) {
            let appends = txn.then.iter().filter(|op| matches!(op, TxnOp::Append(..)));
            self.lists.extend(appends.map(|op| key(tag, op.key())));
            return Form::Vector(
                txn.then.iter().map(|op| self.micro_op(tag, op, value_of(op), None)).collect(),
            );
        }
        let compares = txn.compares.iter().map(|compare| compared(tag, compare)).collect();
        let ops =
            |ops: &[TxnOp<Value, Value>]| Form::Vector(ops.iter().map(|op| operation(tag, op)).collect());
        map(vec![("compare", Form::Vector(compares)), ("then", ops(&txn.then)), ("else", ops(&txn.or_else))])
    }

    pub(super) fn result(&self, tag: &str, txn: &KeyTxn, ret: &KeyTxnRet) -> Form {
        let is_plain = is_plain(txn) && ret.succeeded;
        let results = txn.branch(ret.succeeded).iter().zip(&ret.results).map(|(op, result)| {
            let (value, version) = match result {
                OpResult::Value(seen) => {
                    (seen.as_ref().map(|seen| &seen.0), seen.as_ref().and_then(|seen| seen.1))
                }
                OpResult::Created(version) => (value_of(op), *version),
            };
            if is_plain {
                return self.micro_op(tag, op, value, version);
            }
            let value = value.map_or(Form::Nil, |value| Form::of_value(value));
            Form::Vector(vec![
                Form::keyword(name(op)),
                key(tag, op.key()),
                value,
                version.map_or(Form::Nil, text),
            ])
        });
        let results = Form::Vector(results.collect());
        if is_plain {
            results
        } else {
            map(vec![("succeeded", Form::Bool(ret.succeeded)), ("told", results)])
        }
    }

    fn micro_op(
        &self,
        tag: &str,
        op: &TxnOp<Value, Value>,
        value: Option<&Value>,
        version: Option<Version>,
    ) -> Form {
        let key = key(tag, op.key());
        let is_list = self.lists.contains(&key);
        let value = match (value.filter(|_| is_list).and_then(elements), op) {
            (Some(mut elements), TxnOp::Append(..)) => elements.pop().unwrap_or_default(),
            (Some(elements), _) => Form::Vector(elements),
            (None, _) => value.map_or(Form::Nil, |value| Form::of_value(value)),
        };
        let version = version.filter(|_| !is_list).map(text);
        Form::Vector([Form::keyword(name(op)), key, value].into_iter().chain(version).collect())
    }
}

/// Whether Elle's micro-operations can express the transaction.
fn is_plain(txn: &KeyTxn) -> bool {
    let is_plain = |op: &TxnOp<Value, Value>| match op {
        TxnOp::Get(_) | TxnOp::Put(..) => true,
        TxnOp::Append(_, tail) => elements(tail).is_some_and(|elements| elements.len() == 1),
        TxnOp::Delete(_) => false,
    };
    txn.compares.is_empty() && txn.or_else.is_empty() && txn.then.iter().all(is_plain)
}

/// The inverse of [`list_text`].
fn elements(text: &Value) -> Option<Vec<Form>> {
    let list = Form::of_text(&format!("[{text}]"));
    list.parts().filter(|_| list_text(&list).as_deref() == Some(text)).map(<[Form]>::to_vec)
}

fn compared(tag: &str, compare: &Compare<Value, Value>) -> Form {
    let value = |value: &Option<Value>| value.as_ref().map_or(Form::Nil, |value| Form::of_value(value));
    let (test, wanted) = match &compare.test {
        Test::Is(wanted) => ("=", value(wanted)),
        Test::IsNot(unwanted) => ("!=", value(unwanted)),
        Test::HasVersion(version) => ("version", text(*version)),
    };
    Form::Vector(vec![key(tag, &compare.key), Form::keyword(test), wanted])
}

fn operation(tag: &str, op: &TxnOp<Value, Value>) -> Form {
    let mut parts = vec![Form::keyword(name(op)), key(tag, op.key())];
    match op {
        TxnOp::Get(_) => parts.push(Form::Nil),
        TxnOp::Put(_, value) | TxnOp::Append(_, value) => parts.push(Form::of_value(value)),
        TxnOp::Delete(_) => {}
    }
    Form::Vector(parts)
}

fn name(op: &TxnOp<Value, Value>) -> &'static str {
    match op {
        TxnOp::Get(_) => "r",
        TxnOp::Put(..) => "w",
        TxnOp::Append(..) => "append",
        TxnOp::Delete(_) => "d",
    }
}

fn value_of(op: &TxnOp<Value, Value>) -> Option<&Value> {
    match op {
        TxnOp::Put(_, value) | TxnOp::Append(_, value) => Some(value),
        TxnOp::Get(_) | TxnOp::Delete(_) => None,
    }
}

fn key(tag: &str, key: &Value) -> Form {
    Form::of_value(&format!("{tag}{key}"))
}

fn text(version: Version) -> Form {
    Form::Text(version.to_string())
}

fn map(entries: Vec<(&'static str, Form)>) -> Form {
    Form::Map(entries.into_iter().map(|(name, form)| (Form::keyword(name), form)).collect())
}
