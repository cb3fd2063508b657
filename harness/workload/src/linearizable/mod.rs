//! A ready-made checker: linearizability against the user's own model, key by key.
//!
//! `keys` says when they are checked together instead. Keys are searched in rounds with a growing step limit, so that a hard key cannot hide a violation on an easy one.

mod counterexample;
pub(crate) mod keys;

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ordeal_history::check::Analysis;
use ordeal_history::check::ties::{Span, Ties};
use ordeal_history::display::{Excerpts, Status, counted, printable};
use ordeal_history::formats::{JsonValue, UntypedOperation};
use ordeal_history::linear::{Decision, Entry, Limit, Limits, Model, Stuck};
use ordeal_history::{Budget, ClientId, Instants, Verdict};
use ordeal_output::secrets;
use ordeal_system::op::{Completion, Op, Value};

use self::counterexample::{Counterexample, apply};
use self::keys::{EachKey, Group};
use super::{Checker, Operation, Recording};

/// The characters of a value that a sentence shows.
const VALUE_CHARS: usize = 60;
/// The step limit of the first round, in addition to `STEPS_PER_OPERATION`.
const FIRST_ROUND_STEPS: u64 = 4_096;
/// Enough for a key whose order is easy to find.
const STEPS_PER_OPERATION: u64 = 16;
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

    fn call(&self, operation: &UntypedOperation) -> Call<Self>;

    /// Returns the result of an operation that succeeded.
    fn result(&self, operation: &UntypedOperation) -> Ret<Self>;

    /// Describes a state in which an operation was refused, if states can be printed.
    fn expectation(&self, _: &Self::State, _: &Call<Self>, _: &Ret<Self>) -> Option<Expectation> {
        None
    }

    /// Returns the first step since the last call that was refused only because the model failed on it.
    fn take_error(&self) -> Option<anyhow::Error> {
        None
    }
}

type Call<S> = <<S as Specification>::State as Model>::Op;
type Ret<S> = <<S as Specification>::State as Model>::Ret;

/// A state of a model, and what the model says about an operation there.
pub(super) struct Expectation {
    pub(super) state: String,
    pub(super) expected: Expected,
}

pub(super) enum Expected {
    Result(String),
    /// The operation is impossible, perhaps with a reason.
    Refusal(Option<String>),
}

/// A [`Linearizable`] with the operations of a run, whose ids are their positions.
struct InRust<'a, M: Model> {
    model: &'a Linearizable<M>,
    operations: &'a [Operation],
}

/// Operations that are searched together, and their entries for the search.
struct Key<'a, M: Model> {
    operations: Group<'a>,
    trace: Vec<Entry<M::Op, M::Ret>>,
    ties: Ties,
}

impl<M: Model> Linearizable<M> {
    /// Takes the initial state of each key, and functions that translate operations and their results.
    pub fn new(initial: M, call: fn(&Op) -> M::Op, result: fn(&Op, &Value) -> M::Ret) -> Self {
        Linearizable { initial, call, result }
    }
}

impl<M: Model> Checker for Linearizable<M> {
    fn check(&self, history: &Recording) -> anyhow::Result<Analysis> {
        let operations = history.operations()?;
        let untyped = Vec::from_iter(operations.iter().map(UntypedOperation::from));
        let specification = InRust { model: self, operations: &operations };
        check_keys(&specification, &keys::effective(&untyped), history.budget, &AtomicBool::new(false))
    }
}

impl<M: Model> InRust<'_, M> {
    fn original(&self, operation: &UntypedOperation) -> &Operation {
        &self.operations[usize::try_from(operation.id).expect("an id is a position")]
    }
}

impl<M: Model> Specification for InRust<'_, M> {
    type State = M;

    fn initial(&self) -> &M {
        &self.model.initial
    }

    fn call(&self, operation: &UntypedOperation) -> M::Op {
        // `keys` also asks about operations that it has moved to another key.
        let key: Value = serde_json::from_str(&operation.key.to_string()).expect("the key came from JSON");
        (self.model.call)(&self.original(operation).op.clone().on(key))
    }

    fn result(&self, operation: &UntypedOperation) -> M::Ret {
        let Operation { op, completion: Completion::Ok(result), .. } = self.original(operation) else {
            unreachable!("the operation has succeeded")
        };
        (self.model.result)(op, result)
    }
}

/// Checks operations that did not fail, key by key unless one of them joins the keys.
pub(super) fn check_keys<S: Specification>(
    specification: &S,
    operations: &[&UntypedOperation],
    budget: Budget,
    stop: &AtomicBool,
) -> anyhow::Result<Analysis> {
    let groups = keys::by_key(operations);
    let Some((first, keyed)) = groups.split_first().filter(|(first, _)| first[0].key_name.is_none()) else {
        return check_groups(specification, groups, budget, stop);
    };
    let all = vec![operations.to_vec()];
    if keyed.len() < 2 || keys::uses_keys(specification, keyed) {
        return check_groups(specification, all, budget, stop);
    }
    let mut analysis = check_groups(&EachKey::new(specification, keyed), all, budget, stop)?;
    if analysis.verdict == Verdict::Invalid {
        let UntypedOperation { id, function, .. } = first[0];
        analysis.explanation.push(format!(
            "the model ignores keys, so each key has its own state, and an operation without a key, such as #{id} \
             ({}), applies to each; `ordeal check --independent no` checks all keys with one state",
            printable(function)
        ));
    }
    Ok(analysis)
}

/// Checks independent groups of operations until `stop` is set. A model that sets it may refuse valid steps from then on.
pub(super) fn check_groups<S: Specification>(
    specification: &S,
    groups: Vec<Group<'_>>,
    budget: Budget,
    stop: &AtomicBool,
) -> anyhow::Result<Analysis> {
    let deadline = Instant::now() + budget.time;
    let mut limits = Limits { steps: u64::MAX, deadline, memory_bytes: budget.memory_bytes, stop };
    let count = groups.len();
    let all = describe_groups(&groups);
    let mut open = Vec::from_iter(groups.into_iter().map(|group| Key::of(specification, group)));
    let mut out_of_memory = 0;
    let mut out_of_time = 0;
    let mut round_steps = FIRST_ROUND_STEPS;
    while !open.is_empty() {
        let is_last = open.len() == 1;
        for mut key in std::mem::take(&mut open) {
            let steps = round_steps.saturating_add(STEPS_PER_OPERATION * key.trace.len() as u64);
            limits.steps = if is_last { u64::MAX } else { steps };
            // A failed step of another search does not bear on this one.
            specification.take_error();
            match key.ties.decide(specification.initial(), &mut key.trace, &limits) {
                Decision::Order(_) => {}
                Decision::GaveUp(Limit::Steps, _) => open.push(key),
                Decision::NoOrder(stuck) if !stop.load(Ordering::Relaxed) => {
                    if let Some(error) = specification.take_error() {
                        return Err(error_of_culprit(specification, &key, &stuck).unwrap_or(error));
                    }
                    let mut analysis = explain(specification, &key, &stuck, &limits);
                    analysis.keys = count;
                    return Ok(analysis);
                }
                Decision::GaveUp(_, stuck)
                    if let Some(error) = error_of_culprit(specification, &key, &stuck) =>
                {
                    return Err(error);
                }
                Decision::GaveUp(Limit::Memory, _) => out_of_memory += 1,
                Decision::GaveUp(..) | Decision::NoOrder(_) => out_of_time += 1,
            }
        }
        round_steps = round_steps.saturating_mul(ROUND_FACTOR);
    }
    let resource = if out_of_time == 0 { "memory" } else { "time" };
    let mut analysis = match out_of_time + out_of_memory {
        0 => Analysis::new(Verdict::Valid, &format!("the operations on {all} are linearizable")),
        undecided if undecided == count => {
            Analysis::new(Verdict::Unknown, &format!("the search ran out of {resource} on {all}"))
        }
        undecided => Analysis::new(
            Verdict::Unknown,
            &format!("the search ran out of {resource} on {undecided} of {all}"),
        ),
    };
    analysis.keys = count;
    Ok(analysis)
}

impl<'a, M: Model> Key<'a, M> {
    fn of(specification: &impl Specification<State = M>, operations: Group<'a>) -> Self {
        let mut trace = Vec::with_capacity(operations.len());
        for operation in &operations {
            let returned = match (operation.status, operation.returned_ns) {
                (Status::Ok, Some(time_ns)) => Some((time_ns, specification.result(operation))),
                _ => None,
            };
            trace.push(Entry { op: specification.call(operation), called: operation.invoked_ns, returned });
        }
        let spans = operations.iter().map(|operation| Span {
            object: 0,
            client: operation.client,
            called_ns: operation.invoked_ns,
            ended_ns: operation.returned_ns,
            is_acknowledged: operation.status == Status::Ok,
        });
        let instants = operations.first().map_or(Instants::Ordered, |operation| operation.instants);
        let ties = Ties::new(spans.collect(), instants);
        Key { operations, trace, ties }
    }
}

/// Returns `3 keys`, or `2 objects` if the groups are not the keys.
fn describe_groups(groups: &[Group<'_>]) -> String {
    let has_one_key =
        |group: &Group<'_>| group.iter().all(|operation| operation.key_name == group[0].key_name);
    let names: HashSet<_> = groups.iter().filter_map(|group| Some(&group.first()?.key_name)).collect();
    let are_keys = names.len() == groups.len() && groups.iter().all(has_one_key);
    counted(groups.len(), if are_keys { "key" } else { "object" })
}

/// Returns the model's error on the operation that stopped a search, at the end of the longest legal order.
fn error_of_culprit<S: Specification>(
    specification: &S,
    key: &Key<'_, S::State>,
    stuck: &Stuck,
) -> Option<anyhow::Error> {
    let mut state = specification.initial().clone();
    for &position in &stuck.order {
        state = apply(&state, &key.trace[position])?;
    }
    specification.take_error();
    apply(&state, &key.trace[stuck.culprit?]);
    specification.take_error()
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
    let mut expectation = None;
    if let (Some(state), Some(culprit)) = (last_state, stuck.culprit)
        && let Entry { op, returned: Some((_, result)), .. } = &key.trace[culprit]
    {
        expectation = specification.expectation(&state, op, result);
    }

    let mut values = Vec::new();
    for operation in &cited {
        values.push(operation.argument.to_string());
        if operation.status == Status::Ok {
            values.push(operation.result.to_string());
        }
    }
    if let Some(Expectation { state, expected }) = &expectation {
        values.push(state.clone());
        if let Expected::Result(result) = expected {
            values.push(result.clone());
        }
    }
    let values = Vec::from_iter(values.iter().map(|value| secrets::mask(value).into_owned()));
    let excerpts = Excerpts::new(values.iter().map(String::as_str), "", VALUE_CHARS);

    let culprit = cited.first().map_or_else(|| "the history".to_owned(), |first| describe(first, &excerpts));
    let mut analysis =
        Analysis::new(Verdict::Invalid, &format!("no order of the operations explains {culprit}"));
    analysis.counterexample = cited.iter().map(|operation| operation.id).collect();
    analysis.explanation = cited.iter().rev().map(|operation| describe(operation, &excerpts)).collect();
    if let (Some(Expectation { state, expected }), Some(culprit)) = (&expectation, stuck.culprit) {
        let id = key.operations[culprit].id;
        let answer = match expected {
            Expected::Result(result) => {
                format!("gives #{id} the result {}", excerpts.cut(&secrets::mask(result)))
            }
            Expected::Refusal(Some(reason)) => format!("does not allow #{id}: {reason}"),
            Expected::Refusal(None) => format!("does not allow #{id}"),
        };
        let length = counted(stuck.order.len(), "operation");
        let state = printable(&excerpts.cut(&secrets::mask(state)));
        analysis.explanation.push(format!(
            "the longest legal order has {length} and ends in the state {state}, where the model {answer}"
        ));
    }
    analysis
}

fn describe(operation: &UntypedOperation, excerpts: &Excerpts<'_>) -> String {
    let UntypedOperation { id, client, function, key, argument, result, invoked_ns, node, .. } = operation;
    let shown = |prefix: &str, value: &JsonValue| match value {
        JsonValue::Null => String::new(),
        value => format!("{prefix}{}", excerpts.cut(&secrets::mask(&value.to_string()))),
    };
    let result = if operation.status != Status::Ok || operation.is_echo {
        String::new()
    } else if result.is_null() && argument.is_null() {
        // For a read, that is a finding.
        ", which returned null".to_owned()
    } else {
        shown(", which returned ", result)
    };
    let node = node.as_ref().map_or_else(String::new, |node| format!(" on {node}"));
    let time = operation.notation.moment(*invoked_ns);
    let client = u32::try_from(*client)
        .map_or_else(|_| format!("c{client}"), |client| operation.notation.client(ClientId(client)));
    format!(
        "#{id} ({client}{node} at {time}), {function}{}{}{result}",
        shown(" ", argument),
        shown(" of ", key)
    )
}
