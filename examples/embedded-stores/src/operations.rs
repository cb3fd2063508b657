//! The operations of docs/workloads.md, in terms of a transaction.

use serde_json::{Value, json};

use crate::store::{Result, Snapshot, Transaction};

pub fn is_read_only(op: &Value) -> bool {
    op["f"] == "read" || op["f"] == "txn" && steps(op).all(|step| step[0] == "r")
}

/// Performs a read-only operation, and returns its result. With `scan`, it reads through iterators.
pub fn read(snapshot: &dyn Snapshot, op: &Value, scan: bool) -> Result<Value> {
    let get = |key| if scan { snapshot.scan(text(key)?) } else { snapshot.get(text(key)?) };
    if op["f"] == "read" {
        return Ok(json!(get(&op["key"])?));
    }
    steps(op).map(|step| Ok(json!(["r", step[1], list(get(&step[1])?)?]))).collect()
}

/// Performs any other operation, and returns its result.
pub fn update(txn: &mut dyn Transaction, op: &Value) -> Result<Value> {
    let (key, value) = (text(&op["key"]), &op["value"]);
    match text(&op["f"])? {
        "write" => txn.put(key?, text(value)?)?,
        "append" => {
            let key = key?;
            let old = txn.get(key)?.unwrap_or_default();
            txn.put(key, &(old + text(value)?))?;
        }
        "delete" => txn.delete(key?)?,
        "cas" => {
            let key = key?;
            let matches = txn.get(key)?.as_deref() == op["expected"].as_str();
            if matches {
                txn.put(key, text(value)?)?;
            }
            return Ok(json!(matches));
        }
        "txn" => return steps(op).map(|step| perform_step(txn, step)).collect(),
        other => return Err(format!("unknown operation {other}").into()),
    }
    Ok(Value::Null)
}

/// Reads a list, or appends to it.
fn perform_step(txn: &mut dyn Transaction, step: &Value) -> Result<Value> {
    let key = text(&step[1])?;
    let mut elements = list(txn.get(key)?)?;
    if step[0] == "r" {
        return Ok(json!(["r", key, elements]));
    }
    elements.push(step[2].clone());
    txn.put(key, &json!(elements).to_string())?;
    Ok(step.clone())
}

fn steps(op: &Value) -> impl Iterator<Item = &Value> {
    op["value"].as_array().into_iter().flatten()
}

fn list(stored: Option<String>) -> Result<Vec<Value>> {
    Ok(serde_json::from_str(stored.as_deref().unwrap_or("[]"))?)
}

fn text(value: &Value) -> Result<&str> {
    value.as_str().ok_or_else(|| format!("expected a string, not {value}").into())
}
