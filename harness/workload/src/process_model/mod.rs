//! A sequential model that is the user's program, for the linearizability search (docs/own-models.md).
//!
//! `connection` exchanges lines with the process, `reply` parses them, `program` caches the answers, and `state`
//! presents them to the search. This module turns operations into requests, and the search's result into a verdict.

mod connection;
mod program;
mod reply;
mod state;

use std::collections::HashMap;
use std::process::Command;
use std::sync::atomic::Ordering;
use std::time::Instant;

use anyhow::anyhow;
use ordeal_base::text::printable;
use ordeal_base::threads::Lock;
use ordeal_history::check::Analysis;
use ordeal_history::display::Status;
use ordeal_history::formats::{JsonValue, UntypedOperation};
use ordeal_history::linear::Model;
use ordeal_history::{Budget, Verdict};
use ordeal_output::secrets;

use self::connection::{Connection, OutOfTime, step_error};
use self::program::Program;
use self::reply::{Seen, Text, Transition};
use self::state::{Call, Function, Meaning, Returned, State};
use super::linearizable::keys::{self, Group};
use super::linearizable::{Expectation, Expected, Specification, check_groups, check_keys};
use super::{Checker, Recording};

/// The cache gets the memory budget divided by this, and the search gets the rest.
const CACHE_DIVISOR: usize = 4;
/// How often an operation is repeated to see whether the model ever refuses it, as that of a semaphore does.
const REPETITIONS: usize = 64;
const NOTHING_OBSERVED: &str = "no completed operation depends on the model's state, so nothing was tested";
const HINT: &str = r#"hint: answer `init` with one line like {"state": 0}, and `step` with {"state": 1, "result": 1} or null; flush, and log to stderr; `ordeal check` runs the model again"#;

/// Checks that the operations on each key are linearizable, with this program as the model.
pub(super) struct ProcessModel(pub(super) Command);

/// What the keys of a history stand for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Objects {
    /// Each key is an object, unless the model or an operation without a key says otherwise.
    PerKey,
    /// All operations are on one object.
    One,
}

/// A running program, and what it wants to know.
struct Session<'a> {
    initial: State<'a>,
    sees: Vec<Seen>,
    functions: &'a HashMap<&'a str, Function>,
}

impl Checker for ProcessModel {
    fn check(&self, history: &Recording) -> anyhow::Result<Analysis> {
        let operations = Vec::from_iter(history.operations()?.iter().map(UntypedOperation::from));
        check(&self.0, &operations, Objects::PerKey, history.budget)
            .map_err(|error| anyhow!("{error:#}\n{HINT}"))
    }
}

/// Checks operations with this program as the model.
pub(super) fn check(
    command: &Command,
    operations: &[UntypedOperation],
    objects: Objects,
    budget: Budget,
) -> anyhow::Result<Analysis> {
    run(command, &keys::effective(operations), objects, budget)
        .map_err(|error| anyhow!("the model {error:#}"))
}

fn run(
    command: &Command,
    operations: &[&UntypedOperation],
    objects: Objects,
    budget: Budget,
) -> anyhow::Result<Analysis> {
    let mut connection = Connection::start(command, budget.time)?;
    let init = connection.init()?;
    let groups = match objects {
        Objects::One => Some(vec![operations.to_vec()]),
        Objects::PerKey if init.has_partition => match partition(&mut connection, operations) {
            Err(error) if error.is::<OutOfTime>() => {
                return Ok(Analysis::new(
                    Verdict::Unknown,
                    "the time ran out while the model divided the history",
                ));
            }
            groups => Some(groups?),
        },
        Objects::PerKey => None,
    };
    let cache_bytes = budget.memory_bytes / CACHE_DIVISOR;
    let budget = Budget {
        time: connection.end.saturating_duration_since(Instant::now()),
        memory_bytes: budget.memory_bytes - cache_bytes,
    };
    let program = Program::new(connection, cache_bytes);
    let mut functions = HashMap::new();
    for operation in operations {
        functions.entry(&*operation.function).or_default();
    }
    let initial = State { texts: init.states, program: &program };
    let session = Session { initial, sees: init.sees, functions: &functions };

    let mut checked = match groups {
        Some(groups) => check_groups(&session, groups, budget, &program.stop),
        None => check_keys(&session, operations, budget, &program.stop),
    };
    if let Ok(analysis) = &mut checked
        && analysis.verdict == Verdict::Valid
        && !session.observes(operations)
    {
        *analysis = Analysis::new(Verdict::Unknown, NOTHING_OBSERVED);
    }
    program.finish()?;
    checked
}

/// Asks the program which parts of the system each operation touches, and groups the operations by them.
fn partition<'a>(
    connection: &mut Connection,
    operations: &[&'a UntypedOperation],
) -> anyhow::Result<Vec<Group<'a>>> {
    let mut parts = Vec::with_capacity(operations.len());
    let mut answers: HashMap<String, Vec<String>> = HashMap::new();
    for operation in operations {
        let request = format!(r#"{{"type":"partition",{}}}"#, request_fields(operation));
        if !answers.contains_key(&request) {
            let Some(names) = connection.ask(&request, reply::parse_partition)? else {
                return Ok(vec![operations.to_vec()]);
            };
            answers.insert(request.clone(), names);
        }
        parts.push(answers[&request].clone());
    }
    Ok(keys::by_parts(operations, &parts))
}

/// Returns the fields of an operation that every request has.
fn request_fields(operation: &UntypedOperation) -> String {
    let function = JsonValue::Text(operation.function.clone());
    format!(r#""f":{function},"key":{},"value":{}"#, operation.key, operation.argument)
}

impl<'a> Session<'a> {
    /// Returns the fields of a step other than its state and its outcome.
    fn step_fields(&self, operation: &UntypedOperation) -> String {
        let mut fields = request_fields(operation);
        if self.sees.contains(&Seen::Process) {
            fields += &format!(r#","process":{}"#, operation.client);
        }
        if self.sees.contains(&Seen::Times) {
            let invoked = serde_json::json!(operation.written_invoked_ns);
            // An operation with an unknown outcome may take effect after its client gave up.
            let returned = if operation.status == Status::Ok { operation.written_returned_ns } else { None };
            fields += &format!(r#","invoked":{invoked},"returned":{}"#, serde_json::json!(returned));
        }
        if self.sees.contains(&Seen::Fields) {
            fields += &format!(r#","fields":{}"#, operation.all_fields());
        }
        fields
    }

    /// Whether a valid history could have been invalid: it has a read, or an operation that some state rejects.
    fn observes(&self, operations: &[&UntypedOperation]) -> bool {
        let is_observer = |function: &Function| {
            let is_read = function.has_checked_result.load(Ordering::Relaxed)
                && !function.has_changed_state.load(Ordering::Relaxed);
            is_read || function.has_been_rejected.load(Ordering::Relaxed)
        };
        if self.functions.values().any(is_observer) {
            return true;
        }
        // A search that never took a wrong turn has seen no rejection, so other states are tried.
        let completed =
            keys::sample(operations.iter().copied().filter(|operation| operation.status == Status::Ok));
        let is_rejected = |state: &State<'a>, operation: &UntypedOperation| {
            state.step(&self.call(operation), Some(&self.result(operation))).is_none()
        };
        let mut state = self.initial.clone();
        for operation in keys::sample(operations.iter().copied()) {
            if completed.iter().any(|other| is_rejected(&state, other)) {
                return true;
            }
            state = state.step(&self.call(operation), None).unwrap_or(state);
        }
        completed.iter().any(|operation| {
            let repeated =
                |state: &State<'a>| state.step(&self.call(operation), Some(&self.result(operation)));
            std::iter::successors(Some(state.clone()), repeated).nth(REPETITIONS).is_none()
        })
    }
}

impl<'a> Specification for Session<'a> {
    type State = State<'a>;

    fn initial(&self) -> &State<'a> {
        &self.initial
    }

    fn call(&self, operation: &UntypedOperation) -> Call<'a> {
        let mut fields = self.step_fields(operation);
        if self.sees.contains(&Seen::Result) {
            fields += r#","outcome":"unknown","result":null"#;
        }
        Call { fields: Text::new(&fields), function: &self.functions[&*operation.function] }
    }

    fn result(&self, operation: &UntypedOperation) -> Returned {
        let value = operation.result.clone();
        let meaning = match (&*operation.function, &value) {
            ("cas", JsonValue::Bool(false)) => Meaning::Mismatch,
            ("cas", JsonValue::Bool(true)) => Meaning::Acknowledgement,
            _ if operation.is_echo => Meaning::Acknowledgement,
            _ => Meaning::Result,
        };
        let mut fields = None;
        if self.sees.contains(&Seen::Result) {
            fields = Some(Text::new(&format!(
                r#"{},"outcome":"ok","result":{value}"#,
                self.step_fields(operation)
            )));
        }
        Returned { value, meaning, fields }
    }

    fn expectation(&self, state: &State<'a>, call: &Call<'a>, returned: &Returned) -> Option<Expectation> {
        let mut expected = Expected::Refusal(None);
        for text in state.texts.iter() {
            match &*state.answer(text, call, Some(returned)) {
                Transition::Refused(Some(reason)) => {
                    expected = Expected::Refusal(Some(printable(&secrets::mask(reason))));
                }
                _ if state.texts.len() > 1 => {}
                _ => {
                    if let Transition::Next { result: Some(result), .. } = &*state.answer(text, call, None) {
                        expected = Expected::Result(result.to_string());
                    }
                }
            }
        }
        let texts = Vec::from_iter(state.texts.iter().map(|text| &*text.json));
        Some(Expectation { state: texts.join(" or "), expected })
    }

    fn take_error(&self) -> Option<anyhow::Error> {
        self.initial.program.step_error.locked().take().map(|description| step_error(&description))
    }
}
