//! An operation's accesses to its keys, in any model. Drawings use it to follow the value of a key.

use super::{Row, Status, observed, value_after};
use crate::formats::Form;
use crate::formats::edn::parser::Syntax;
use crate::formats::jepsen::line::Function;
use crate::formats::jepsen::txn::MicroOp;
use crate::models::{OpResult, TxnOp};
use crate::operation::{Answer, Call, KeyTxn, Operation, Value};

/// The text of an absent value.
const NOTHING: &str = "nothing";

/// One use of a key. An operation has at least one for each key that it names.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Access {
    /// The key, which is empty in a history of a single object.
    pub key: String,
    /// The kind of access.
    pub kind: AccessKind,
    /// The value that was read, written or added. It comes from the file, and must be escaped.
    pub value: String,
    /// The number of elements, if the value is a collection.
    pub size: Option<usize>,
}

/// The relation between an [`Access`] and the value of its key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum AccessKind {
    /// It says nothing about the value.
    Other,
    /// The key had this value.
    Read,
    /// The key was to get this value.
    Write,
    /// This was to be added to the value.
    Update,
}

impl Access {
    /// Returns the accesses of a key-value operation. A transaction has its tag as a key too.
    #[must_use]
    pub fn of_operation(op: &Operation) -> Vec<Access> {
        let access = |kind, value| Access::new(op.key.to_string(), kind, value);
        let mut all = Vec::from_iter(observed(op).map(|value| access(AccessKind::Read, value)));
        if !op.is_failed() {
            all.extend(value_after(op).map(|value| access(AccessKind::Write, value)));
            if let Call::Append(tail) = &op.call {
                all.push(access(AccessKind::Update, Some(tail)));
            }
        }
        if all.is_empty() {
            all.push(Access::other(&op.key));
        }
        if let Call::Txn(txn) = &op.call {
            all.extend(of_transaction(op, txn));
        }
        all
    }

    /// Returns the accesses of an operation of any model. A value that the row has shortened is left out.
    #[must_use]
    pub fn of_row(row: &Row) -> Vec<Access> {
        let parse = |text: &str| Form::parse(text, Syntax::Edn);
        let result = || parse(&row.result).filter(|_| row.status == Status::Ok);
        let key = || row.keys.first().cloned().unwrap_or_default();
        let mut all = Vec::new();
        match Function::of(&Form::Text(row.function.clone())) {
            _ if row.status == Status::Failed => {}
            Function::Txn => {
                let result = result();
                let has_reads = result.is_some();
                let txn = result.or_else(|| parse(&row.argument)).unwrap_or_default();
                for op in txn.parts().into_iter().flatten().filter_map(|part| MicroOp::of(part).ok()) {
                    let kind = match op.function {
                        Function::Read if has_reads => AccessKind::Read,
                        Function::Read => continue,
                        Function::Append => AccessKind::Update,
                        _ => AccessKind::Write,
                    };
                    all.push(Access::of_form(op.key.to_value(), kind, op.value));
                }
                // The parts of a transaction under an independent key are no keys themselves.
                all.retain(|access| row.keys.contains(&access.key));
            }
            Function::Read => all.extend(result().map(|it| Access::of_form(key(), AccessKind::Read, &it))),
            Function::Write => {
                all.extend(parse(&row.argument).map(|it| Access::of_form(key(), AccessKind::Write, &it)));
            }
            Function::Cas if row.result != "false" => {
                let change = parse(&row.argument).unwrap_or_default();
                all.extend(change.pair().map(|(_, new)| Access::of_form(key(), AccessKind::Write, new)));
            }
            Function::Append | Function::Add => {
                all.extend(parse(&row.argument).map(|it| Access::of_form(key(), AccessKind::Update, &it)));
            }
            _ => {}
        }
        for key in &row.keys {
            if all.iter().all(|access| access.key != *key) {
                all.push(Access::other(key));
            }
        }
        all
    }

    fn new(key: String, kind: AccessKind, value: Option<&Value>) -> Access {
        Access { key, kind, value: value.map_or(NOTHING, Value::as_str).to_owned(), size: None }
    }

    fn other(key: &str) -> Access {
        Access { key: key.to_owned(), kind: AccessKind::Other, value: String::new(), size: None }
    }

    fn of_form(key: String, kind: AccessKind, form: &Form) -> Access {
        let size = match form {
            Form::Vector(elements) | Form::Set(elements) => Some(elements.len()),
            _ => None,
        };
        Access { key, kind, value: if form.is_nil() { NOTHING.to_owned() } else { form.to_value() }, size }
    }
}

fn of_transaction(op: &Operation, txn: &KeyTxn) -> Vec<Access> {
    let name = |key: &Value| format!("{}{key}", op.key);
    let mut all = Vec::new();
    if let Some(Answer::Txn(ret)) = op.answer() {
        for (part, result) in txn.branch(ret.succeeded).iter().zip(&ret.results) {
            let (kind, value) = match (part, result) {
                (TxnOp::Get(_), OpResult::Value(seen)) => (AccessKind::Read, seen.as_ref().map(|it| &it.0)),
                (TxnOp::Get(_), OpResult::Created(_)) => continue,
                (TxnOp::Put(_, value), _) => (AccessKind::Write, Some(value)),
                (TxnOp::Delete(_), _) => (AccessKind::Write, None),
                (TxnOp::Append(_, tail), _) => (AccessKind::Update, Some(tail)),
            };
            all.push(Access::new(name(part.key()), kind, value));
        }
    }
    let compared = txn.compares.iter().map(|compare| &compare.key);
    for key in compared.chain(txn.then.iter().chain(&txn.or_else).map(TxnOp::key)).map(name) {
        if all.iter().all(|access| access.key != key) {
            all.push(Access::other(&key));
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn accesses(keys: &[&str], function: &str, argument: &str, result: &str, status: Status) -> String {
        let row = Row {
            id: 0,
            client: 0,
            keys: keys.iter().map(|key| (*key).to_owned()).collect(),
            function: function.to_owned(),
            argument: argument.to_owned(),
            result: result.to_owned(),
            status,
            invoked_ns: 0,
            returned_ns: None,
            node: None,
        };
        let text = |it: Access| format!("{} {:?} {} {:?}", it.key, it.kind, it.value, it.size);
        Vec::from_iter(Access::of_row(&row).into_iter().map(text)).join("; ")
    }

    #[test]
    fn every_key_has_an_access_and_only_what_happened_has_a_value() {
        let (call, result) = ("[[:r 7 nil] [:append 8 1]]", "[[:r 7 [4 5]] [:append 8 1]]");
        let txn = |result, status| accesses(&["7", "8"], "txn", call, result, status);
        assert_eq!(txn(result, Status::Ok), "7 Read [4 5] Some(2); 8 Update 1 None");
        assert_eq!(txn("timeout", Status::Unknown), "8 Update 1 None; 7 Other  None");
        assert_eq!(txn("abort", Status::Failed), "7 Other  None; 8 Other  None");
        assert_eq!(accesses(&[], "read", "", "3", Status::Ok), " Read 3 None");
        assert_eq!(accesses(&["k"], "cas", "[1 2]", "", Status::Ok), "k Write 2 None");
        assert_eq!(accesses(&["k"], "cas", "[1 2]", "false", Status::Ok), "k Other  None");
    }
}
