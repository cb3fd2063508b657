//! Converts a recorded key-value [`History`] to [`Transactions`].

use std::collections::HashSet;

use super::transactions::{Header, InputError, Status, Transactions};
use crate::history::History;
use crate::models::{OpResult, TxnOp};
use crate::operation::{Answer, Call, Operation, Value};

impl Transactions {
    /// Converts a key-value history. A single read, write or append is a transaction of its own.
    ///
    /// A key that is appended to is a list, whose text is its elements, each followed by a space.
    ///
    /// # Errors
    /// [`InputError::Unsupported`] if an operation compares or deletes.
    pub fn from_history(history: &History) -> Result<Self, InputError> {
        Self::with_final_reads(history, |_| false)
    }

    /// Like [`from_history`](Self::from_history), and [marks](Self::mark_final) the operations for which `is_final`
    /// returns true.
    ///
    /// # Errors
    /// [`InputError::Unsupported`] if an operation compares or deletes.
    pub fn with_final_reads(
        history: &History,
        is_final: impl Fn(&Operation) -> bool,
    ) -> Result<Self, InputError> {
        let mut lists = HashSet::new();
        for operation in &history.operations {
            let appends = steps(operation)?.into_iter().filter(|(_, step)| matches!(step, Step::Append(_)));
            lists.extend(appends.map(|(name, _)| (&*operation.key, name)));
        }
        let mut all = Transactions::default();
        let mut elements = Vec::new();
        for operation in &history.operations {
            let header = Header {
                id: operation.id.0,
                process: Some(all.int(operation.client.0.into())),
                status: status(operation),
                invoked: Some(operation.invoked_ns),
                completed: operation.answered_ns().unwrap_or(u64::MAX),
            };
            all.begin(header);
            if is_final(operation) {
                all.mark_final(operation.node.as_deref());
            }
            for (name, step) in steps(operation)? {
                let key = all.atom(&[&operation.key, name].concat());
                match step {
                    Step::Read(Some(text)) if lists.contains(&(&*operation.key, name)) => {
                        elements.clear();
                        elements.extend(text.split_terminator(' ').map(|element| all.atom(element)));
                        all.read_list(key, &elements);
                    }
                    Step::Read(value) => {
                        let value = value.map(|value| all.atom(value));
                        all.read(key, value);
                    }
                    Step::Write(value) => {
                        let value = all.atom(value);
                        all.write(key, value);
                    }
                    Step::Append(text) if !text.ends_with(' ') => {
                        return Err(InputError::Undelimited(operation.id.0));
                    }
                    Step::Append(text) => {
                        for element in text.split_terminator(' ') {
                            let element = all.atom(element);
                            all.append(key, element);
                        }
                    }
                }
            }
        }
        Ok(all)
    }
}

enum Step<'a> {
    Read(Option<&'a Value>),
    Write(&'a Value),
    Append(&'a Value),
}

fn status(operation: &Operation) -> Status {
    match operation.answer() {
        Some(Answer::Txn(result)) if !result.succeeded => Status::Aborted,
        Some(_) => Status::Committed,
        None if operation.is_failed() => Status::Aborted,
        None => Status::Unknown,
    }
}

/// Returns the reads and writes of an operation, each with the part of its key that follows `operation.key`.
fn steps(operation: &Operation) -> Result<Vec<(&str, Step<'_>)>, InputError> {
    let unsupported = || InputError::Unsupported(operation.id.0);
    let read = |at: usize| match operation.answer()? {
        Answer::Value(value) => value.as_ref(),
        Answer::Txn(result) => match result.results.get(at)? {
            OpResult::Value(seen) => seen.as_ref().map(|(value, _)| value),
            OpResult::Created(_) => None,
        },
        _ => None,
    };
    match &operation.call {
        Call::Read => Ok(vec![("", Step::Read(read(0)))]),
        Call::Write(value) => Ok(vec![("", Step::Write(value))]),
        Call::Append(text) => Ok(vec![("", Step::Append(text))]),
        Call::Txn(txn) if txn.compares.is_empty() => {
            let steps = txn.then.iter().enumerate().map(|(at, op)| match op {
                TxnOp::Get(name) => Ok((name.as_str(), Step::Read(read(at)))),
                TxnOp::Put(name, value) => Ok((name.as_str(), Step::Write(value))),
                TxnOp::Append(name, text) => Ok((name.as_str(), Step::Append(text))),
                TxnOp::Delete(_) => Err(unsupported()),
            });
            steps.collect()
        }
        Call::Txn(_) | Call::Cas { .. } | Call::Delete => Err(unsupported()),
    }
}
