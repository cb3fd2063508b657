//! A ready-made checker: linearizability against the user's own model, key by key.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use ordeal_history::Verdict;
use ordeal_history::check::Analysis;
use ordeal_history::display::{Excerpts, counted, moment};
use ordeal_history::linear::{Decision, Entry, Limits, Model, decide, minimize};

use super::{Checker, Operation, Recording};
use crate::op::{Completion, Op, Value};

/// The characters of a value that a sentence shows.
const VALUE_CHARS: usize = 60;

/// Checks that the operations on each key are linearizable.
pub struct Linearizable<M: Model> {
    initial: M,
    call: fn(&Op) -> M::Op,
    result: fn(&Op, &Value) -> M::Ret,
}

impl<M: Model> Linearizable<M> {
    /// Takes the initial state of each key, and functions that translate operations and their results.
    pub fn new(initial: M, call: fn(&Op) -> M::Op, result: fn(&Op, &Value) -> M::Ret) -> Self {
        Linearizable { initial, call, result }
    }

    fn entry(&self, operation: &Operation) -> Entry<M::Op, M::Ret> {
        let returned = match &operation.completion {
            Completion::Ok(value) => {
                operation.returned_ns.map(|ns| (ns, (self.result)(&operation.op, value)))
            }
            _ => None,
        };
        Entry { op: (self.call)(&operation.op), called: operation.invoked_ns, returned }
    }

    /// Checks a history until `stop` is set. A model that sets it may refuse valid steps from then on.
    pub(super) fn check_until(&self, history: &Recording, stop: &AtomicBool) -> anyhow::Result<Analysis> {
        let mut keys: BTreeMap<String, Vec<Operation>> = BTreeMap::new();
        for operation in history.operations()? {
            if !matches!(operation.completion, Completion::Failed(_)) {
                keys.entry(operation.op.key.to_string()).or_default().push(operation);
            }
        }
        let is_stopped = || stop.load(Ordering::Relaxed);
        let (end, mut undecided) = (Instant::now() + history.budget.time, 0);
        for (done, operations) in keys.values().enumerate() {
            // One hard key must not take the time of all others.
            let share =
                end.saturating_duration_since(Instant::now()) / if done + 1 < keys.len() { 2 } else { 1 };
            let memory_bytes = history.budget.memory_bytes;
            let limits = Limits { steps: u64::MAX, deadline: Instant::now() + share, memory_bytes, stop };
            let trace = Vec::from_iter(operations.iter().map(|operation| self.entry(operation)));
            match decide(&self.initial, &trace, &limits).0 {
                Decision::Order(_) => {}
                Decision::GaveUp(..) => undecided += 1,
                Decision::NoOrder(_) if is_stopped() => undecided += 1,
                Decision::NoOrder(stuck) => {
                    // It should end well before the model stops, which would void its result.
                    let halfway = Instant::now() + end.saturating_duration_since(Instant::now()) / 2;
                    let limits = Limits { deadline: limits.deadline.min(halfway), ..limits };
                    let minimal = minimize(&self.initial, &trace, &limits).filter(|_| !is_stopped());
                    let mut involved = minimal.unwrap_or_default().answered;
                    involved.sort_by_key(|at| std::cmp::Reverse(operations[*at].returned_ns));
                    if involved.is_empty() {
                        involved.extend(stuck.culprit);
                    }
                    return Ok(violation(&Vec::from_iter(involved.into_iter().map(|at| &operations[at]))));
                }
            }
        }
        let all = counted(keys.len(), "key");
        let mut analysis = match undecided {
            0 => Analysis::new(Verdict::Valid, &format!("the operations on {all} are linearizable")),
            _ => Analysis::new(Verdict::Unknown, &format!("the search gave up on {undecided} of {all}")),
        };
        analysis.keys = keys.len();
        Ok(analysis)
    }
}

impl<M: Model> Checker for Linearizable<M> {
    fn check(&self, history: &Recording) -> anyhow::Result<Analysis> {
        self.check_until(history, &AtomicBool::new(false))
    }
}

/// Takes the operations of a counterexample, the culprit first.
fn violation(operations: &[&Operation]) -> Analysis {
    let completed = operations
        .iter()
        .filter_map(|it| if let Completion::Ok(value) = &it.completion { Some(value) } else { None });
    let values =
        Vec::from_iter(operations.iter().map(|it| &it.op.value).chain(completed).map(Value::to_string));
    let excerpts = Excerpts::new(values.iter().map(String::as_str), "", VALUE_CHARS);
    let describe = |operation| describe(operation, &excerpts);
    let culprit = operations.first().map_or_else(|| "the history".to_owned(), |it| describe(it));
    let mut analysis =
        Analysis::new(Verdict::Invalid, &format!("no order of the operations explains {culprit}"));
    analysis.counterexample = operations.iter().map(|operation| operation.id).collect();
    analysis.explanation = operations.iter().rev().map(|operation| describe(operation)).collect();
    analysis
}

fn describe(
    Operation { id, process, op, completion, invoked_ns, node, .. }: &Operation,
    excerpts: &Excerpts<'_>,
) -> String {
    let shown = |prefix: &str, value: &Value| match value {
        Value::Null => String::new(),
        value => format!("{prefix}{}", excerpts.cut(&value.to_string())),
    };
    let result = if let Completion::Ok(value) = completion {
        shown(", which returned ", value)
    } else {
        String::new()
    };
    let node = node.as_ref().map_or_else(String::new, |node| format!(" on {node}"));
    let (argument, key, time) = (shown(" ", &op.value), shown(" of ", &op.key), moment(*invoked_ns));
    format!("#{id} (c{process}{node} at {time}), {}{argument}{key}{result}", op.f)
}
