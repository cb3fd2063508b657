//! Checks a history that ends with the reads of a recovered server.
//!
//! The workload's checker decides. Isolation levels below strict serializability let a read miss any earlier
//! transaction, so the durability of transactions is checked here.

use std::collections::HashMap;
use std::path::Path;

use ordeal_history::models::{OpResult, TxnOp};
use ordeal_history::{Answer, Budget, Call, Verdict};
use ordeal_output::problem::Problem;
use ordeal_results::verdict::histories::RunHistory;
use ordeal_results::verdict::workload::check_alone;
use ordeal_system::op::{Completion, Op, Value};
use ordeal_workload::Recording;
use ordeal_workload::recovery::Driver;
use serde_json::json;

use super::Recovered;
use crate::restart::problem::violation;

/// A transaction that may have taken effect.
struct Transaction {
    id: u64,
    invoked_ns: u64,
    acknowledged_ns: Option<u64>,
    /// As in Elle: `["append", key, element]`, `["w", key, value]` or `["r", key, result]`.
    steps: Vec<Value>,
}

/// Checks the history in `path`, whose final reads begin at `final_from_ns`.
pub fn check(driver: &Driver, path: &Path, final_from_ns: u64) -> anyhow::Result<Recovered> {
    let (entry, models) = (&driver.entry, driver.options.consistency_models.clone());
    let recording = Recording::new(path.to_owned(), entry.is_key_value(), models, Budget::default());
    let history = RunHistory::alone(entry, recording, final_from_ns);
    if history.model.as_ref().is_some_and(|model| model.is_transactional())
        && let Some(description) =
            lost_write(&transactions(&history.recording, entry.is_key_value())?, final_from_ns)
    {
        return Ok(Recovered::Invalid(violation("lost write", &description).into()));
    }
    Ok(match check_alone(&history)? {
        (Verdict::Valid, ..) => Recovered::Valid,
        (Verdict::Unknown, _, reason) => Recovered::Unknown(reason),
        (Verdict::Invalid, kind, description) => Recovered::Invalid(violation(&kind, &description).into()),
    })
}

/// Returns a violation in a history without final reads. Only the checkers of key-value workloads can do without.
pub(crate) fn violation_while_recording(driver: &Driver, path: &Path) -> anyhow::Result<Option<Problem>> {
    if driver.entry.is_key_value()
        && let Recovered::Invalid(problem) = check(driver, path, u64::MAX)?
    {
        return Ok(Some(*problem));
    }
    Ok(None)
}

/// Describes an acknowledged write that a final read proves to be lost.
fn lost_write(transactions: &[Transaction], final_from_ns: u64) -> Option<String> {
    let mut writes: HashMap<&Value, Vec<(&Transaction, &Value)>> = HashMap::new();
    for transaction in transactions {
        for step in transaction.steps.iter().filter(|step| step[0] != "r") {
            writes.entry(&step[1]).or_default().push((transaction, step));
        }
    }
    let finals =
        transactions.iter().filter(|it| it.invoked_ns >= final_from_ns && it.acknowledged_ns.is_some());
    finals.flat_map(|it| &it.steps).filter(|step| step[0] == "r").find_map(|read| {
        let (writes, found) = (writes.get(&read[1])?, &read[2]);
        let source = writes.iter().find(|(_, write)| write[2] == *found).map(|(writer, _)| writer);
        let is_lost = |(writer, write): &&(&Transaction, &Value)| match source {
            _ if writer.acknowledged_ns.is_none() => false,
            _ if write[0] == "append" => !found.as_array().is_some_and(|list| list.contains(&write[2])),
            Some(source) => source.acknowledged_ns.is_some_and(|at_ns| at_ns < writer.invoked_ns),
            None => found.is_null(),
        };
        let (writer, write) = writes.iter().find(is_lost)?;
        Some(format!(
            "Transaction #{} was acknowledged, but a read after recovery misses its {write}.",
            writer.id
        ))
    })
}

fn transactions(recording: &Recording, is_key_value: bool) -> anyhow::Result<Vec<Transaction>> {
    let steps = |value: Value| if let Value::Array(steps) = value { steps } else { Vec::new() };
    if !is_key_value {
        let transactions = recording.operations()?.into_iter().map(|operation| {
            let (value, acknowledged_ns) = match operation.completion {
                Completion::Ok(value) => (value, operation.returned_ns),
                _ => (operation.op.value, None),
            };
            Transaction {
                id: operation.id,
                invoked_ns: operation.invoked_ns,
                acknowledged_ns,
                steps: steps(value),
            }
        });
        return Ok(transactions.collect());
    }
    let transactions = ordeal_history::read_file(&recording.path)?.history.operations.into_iter().map(|it| {
        let mut steps = steps(Op::of_call(&it.key, it.call.clone()).value);
        if let (Call::Txn(txn), Some(Answer::Txn(answer))) = (&it.call, it.answer()) {
            for ((step, op), result) in steps.iter_mut().zip(&txn.then).zip(&answer.results) {
                if let (TxnOp::Get(_), OpResult::Value(Some((list, _)))) = (op, result) {
                    step[2] =
                        list.split_whitespace().map(|element| json!(element.parse::<i64>().ok())).collect();
                }
            }
        }
        Transaction { id: it.id.0, invoked_ns: it.invoked_ns, acknowledged_ns: it.answered_ns(), steps }
    });
    Ok(transactions.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_final_read_must_reflect_acknowledged_transactions() {
        let transaction = |id: u64, is_acknowledged: bool, step: Value| Transaction {
            id,
            invoked_ns: 10 * id,
            acknowledged_ns: is_acknowledged.then_some(10 * id + 5),
            steps: vec![step],
        };
        for (f, is_acknowledged, found, is_lost) in [
            ("append", true, json!([1, 2]), false),
            ("append", true, json!([1]), true),
            ("append", false, json!([1]), false),
            ("append", false, json!(null), true),
            ("w", true, json!(2), false),
            ("w", true, json!(1), true),
            ("w", false, json!(1), false),
            ("w", false, json!(2), false),
            ("w", false, json!(null), true),
        ] {
            let history = [
                transaction(1, true, json!([f, "x", 1])),
                transaction(2, is_acknowledged, json!([f, "x", 2])),
                transaction(3, true, json!(["r", "x", found])),
            ];
            assert_eq!(lost_write(&history, 30).is_some(), is_lost, "{f} {is_acknowledged} {found}");
        }
    }
}
