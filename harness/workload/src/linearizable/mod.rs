//! A ready-made checker: linearizability against the user's own model, key by key.
//!
//! Keys are searched in rounds with a growing step limit, so that a hard key cannot hide a violation on an easy one.

mod counterexample;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ordeal_history::check::Analysis;
use ordeal_history::display::{Excerpts, counted, moment};
use ordeal_history::linear::{Decision, Entry, Limit, Limits, Model, Stuck, decide};
use ordeal_history::{Budget, Verdict};
use ordeal_system::op::{Completion, Op, Value};

use self::counterexample::Counterexample;
use super::{Checker, Operation, Recording};

/// The characters of a value that a sentence shows.
const VALUE_CHARS: usize = 60;
/// The step limit of the first round, in addition to a few steps for each operation.
const FIRST_ROUND_STEPS: u64 = 4_096;
/// The growth of the step limit per round. All earlier rounds together cost a third of the next one.
const ROUND_FACTOR: u64 = 4;
/// The time for minimizing a counterexample.
const MINIMIZE_TIME_MAX: Duration = Duration::from_secs(1);

/// Checks that the operations on each key are linearizable.
pub struct Linearizable<M: Model> {
    initial: M,
    call: fn(&Op) -> M::Op,
    result: fn(&Op, &Value) -> M::Ret,
}

/// A model, and the way in which it sees the operations of a history.
pub(super) trait Specification {
    type State: Model;

    fn initial(&self) -> &Self::State;

    fn call(&self, operation: &Operation) -> <Self::State as Model>::Op;

    fn result(&self, operation: &Operation, result: &Value) -> <Self::State as Model>::Ret;

    /// Describes a state in which an operation was refused, if states can be printed.
    fn expectation(&self, _state: &Self::State, _call: &<Self::State as Model>::Op) -> Option<Expectation> {
        None
    }
}

/// A state of a model, and the result that the model gives an operation there.
pub(super) struct Expectation {
    pub(super) state: String,
    pub(super) result: Option<String>,
}

/// The operations on one key that did not fail, and their entries for the search.
struct Key<'a, M: Model> {
    operations: Vec<&'a Operation>,
    trace: Vec<Entry<M::Op, M::Ret>>,
}

impl<M: Model> Linearizable<M> {
    /// Takes the initial state of each key, and functions that translate operations and their results.
    pub fn new(initial: M, call: fn(&Op) -> M::Op, result: fn(&Op, &Value) -> M::Ret) -> Self {
        Linearizable { initial, call, result }
    }
}

impl<M: Model> Checker for Linearizable<M> {
    fn check(&self, history: &Recording) -> anyhow::Result<Analysis> {
        Ok(check_until(self, &history.operations()?, history.budget, &AtomicBool::new(false)))
    }
}

impl<M: Model> Specification for Linearizable<M> {
    type State = M;

    fn initial(&self) -> &M {
        &self.initial
    }

    fn call(&self, operation: &Operation) -> M::Op {
        (self.call)(&operation.op)
    }

    fn result(&self, operation: &Operation, result: &Value) -> M::Ret {
        (self.result)(&operation.op, result)
    }
}

/// Checks a history until `stop` is set. A model that sets it may refuse valid steps from then on.
pub(super) fn check_until<S: Specification>(
    specification: &S,
    operations: &[Operation],
    budget: Budget,
    stop: &AtomicBool,
) -> Analysis {
    let deadline = Instant::now() + budget.time;
    let mut limits = Limits { steps: u64::MAX, deadline, memory_bytes: budget.memory_bytes, stop };
    let mut open = keys(specification, operations);
    let count = open.len();
    let mut out_of_memory = 0;
    let mut out_of_time = 0;
    let mut round_steps = FIRST_ROUND_STEPS;
    while !open.is_empty() {
        let is_last = open.len() == 1;
        for key in std::mem::take(&mut open) {
            let steps = round_steps.saturating_add(ROUND_FACTOR * key.trace.len() as u64);
            limits.steps = if is_last { u64::MAX } else { steps };
            match decide(specification.initial(), &key.trace, &limits).0 {
                Decision::Order(_) => {}
                Decision::GaveUp(Limit::Steps, _) => open.push(key),
                Decision::GaveUp(Limit::Memory, _) => out_of_memory += 1,
                Decision::GaveUp(..) => out_of_time += 1,
                Decision::NoOrder(_) if stop.load(Ordering::Relaxed) => out_of_time += 1,
                Decision::NoOrder(stuck) => {
                    let mut analysis = explain(specification, &key, &stuck, &limits);
                    analysis.keys = count;
                    return analysis;
                }
            }
        }
        round_steps = round_steps.saturating_mul(ROUND_FACTOR);
    }
    let all = counted(count, "key");
    let resource = if out_of_time == 0 { "memory" } else { "time" };
    let mut analysis = match out_of_time + out_of_memory {
        0 => Analysis::new(Verdict::Valid, &format!("the operations on {all} are linearizable")),
        undecided => Analysis::new(
            Verdict::Unknown,
            &format!("the search ran out of {resource} on {undecided} of {all}"),
        ),
    };
    analysis.keys = count;
    analysis
}

fn keys<'a, S: Specification>(specification: &S, operations: &'a [Operation]) -> Vec<Key<'a, S::State>> {
    let mut keys: BTreeMap<String, Key<'a, S::State>> = BTreeMap::new();
    for operation in operations {
        let returned = match &operation.completion {
            Completion::Failed(_) => continue,
            Completion::Ok(result) => {
                operation.returned_ns.map(|ns| (ns, specification.result(operation, result)))
            }
            _ => None,
        };
        let empty = || Key { operations: Vec::new(), trace: Vec::new() };
        let key = keys.entry(operation.op.key.to_string()).or_insert_with(empty);
        key.operations.push(operation);
        key.trace.push(Entry { op: specification.call(operation), called: operation.invoked_ns, returned });
    }
    keys.into_values().collect()
}

/// Finds the counterexample of a key that has no order, and puts it into words.
fn explain<S: Specification>(
    specification: &S,
    key: &Key<'_, S::State>,
    stuck: &Stuck,
    limits: &Limits<'_>,
) -> Analysis {
    // Minimizing should end well before the model stops, which would void its result.
    let time = MINIMIZE_TIME_MAX.min(limits.deadline.saturating_duration_since(Instant::now()) / 2);
    let limits = Limits { steps: u64::MAX, deadline: Instant::now() + time, ..*limits };
    let Counterexample { positions, last_state } =
        Counterexample::of(specification.initial(), &key.trace, stuck, &limits);
    let cited = Vec::from_iter(positions.iter().map(|&at| key.operations[at]));
    let expectation = match (last_state, positions.first()) {
        (Some(state), Some(&culprit)) => specification.expectation(&state, &key.trace[culprit].op),
        _ => None,
    };

    let mut values = Vec::new();
    for operation in &cited {
        values.push(operation.op.value.to_string());
        if let Completion::Ok(result) = &operation.completion {
            values.push(result.to_string());
        }
    }
    if let Some(Expectation { state, result }) = &expectation {
        values.push(state.clone());
        values.extend(result.clone());
    }
    let excerpts = Excerpts::new(values.iter().map(String::as_str), "", VALUE_CHARS);

    let culprit = cited.first().map_or_else(|| "the history".to_owned(), |it| describe(it, &excerpts));
    let mut analysis =
        Analysis::new(Verdict::Invalid, &format!("no order of the operations explains {culprit}"));
    analysis.counterexample = cited.iter().map(|operation| operation.id).collect();
    analysis.explanation = cited.iter().rev().map(|operation| describe(operation, &excerpts)).collect();
    if let Some(Expectation { state, result }) = &expectation {
        let id = cited[0].id;
        let answer = match result {
            Some(result) => format!("gives #{id} the result {}", excerpts.cut(result)),
            None => format!("does not allow #{id}"),
        };
        let (length, state) = (counted(stuck.order.len(), "operation"), excerpts.cut(state));
        let line = format!(
            "the longest legal order has {length} and ends in the state {state}, where the model {answer}"
        );
        analysis.explanation.push(line);
    }
    analysis
}

fn describe(operation: &Operation, excerpts: &Excerpts<'_>) -> String {
    let Operation { id, process, op, completion, invoked_ns, node, .. } = operation;
    let shown = |prefix: &str, value: &Value| match value {
        Value::Null => String::new(),
        value => format!("{prefix}{}", excerpts.cut(&value.to_string())),
    };
    let result = match completion {
        Completion::Ok(_) if operation.is_echo => String::new(),
        // For a read, that is a finding.
        Completion::Ok(Value::Null) if op.value.is_null() => ", which returned null".to_owned(),
        Completion::Ok(value) => shown(", which returned ", value),
        _ => String::new(),
    };
    let node = node.as_ref().map_or_else(String::new, |node| format!(" on {node}"));
    let (argument, key, time) = (shown(" ", &op.value), shown(" of ", &op.key), moment(*invoked_ns));
    format!("#{id} (c{process}{node} at {time}), {}{argument}{key}{result}", op.f)
}
