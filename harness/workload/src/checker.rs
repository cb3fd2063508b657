//! The checker of a workload, and the recorded history that it reads.

use std::collections::{BTreeMap, HashMap};
use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};

use anyhow::Context;
use ordeal_history::check::isolation::ConsistencyModel;
use ordeal_history::check::{Analysis, Pipeline};
use ordeal_history::display::{Notation, Row, Status, Timeline};
use ordeal_history::formats::{Format, Input, JsonValue, UntypedOperation};
use ordeal_history::models::ModelKind;
use ordeal_history::{Budget, Instants};
use ordeal_output::secrets;
use ordeal_system::op::{Completion, Op};
use serde_json::Value;

use super::masking;

/// Decides whether a correct system could have produced a history. Every [`ModelKind`] is one.
pub trait Checker {
    /// Checks a history. For a violation, set [`Analysis::counterexample`] to the ids of the operations that
    /// show it, the culprit first.
    ///
    /// # Errors
    /// If the history cannot be checked. The run then has no verdict, and keeps its history.
    fn check(&self, history: &Recording) -> anyhow::Result<Analysis>;

    /// Returns the built-in model that this is. A run that stores it can be checked without its workload.
    fn model(&self) -> Option<ModelKind> {
        None
    }
}

/// A recorded history, and the options of its check.
#[derive(Debug, Clone)]
pub struct Recording {
    /// The file.
    pub path: PathBuf,
    /// The values of `--consistency-models`.
    pub consistency_models: Vec<ConsistencyModel>,
    /// The limits of the check.
    pub budget: Budget,
    is_key_value: bool,
    /// Whether the operations get back the secrets that the file lacks.
    has_secrets: bool,
}

/// An operation of a history.
#[derive(Debug, Clone)]
pub struct Operation {
    /// Its position among the invocations, shown as `#17`.
    pub id: u64,
    /// The client, shown as `c4`. After an unknown outcome a client continues under a new number.
    pub process: u64,
    /// The request.
    pub op: Op,
    /// The outcome.
    pub completion: Completion,
    /// The time of the invocation, in nanoseconds of the run.
    pub invoked_ns: u64,
    /// The time of the completion, or `None` if its outcome is unknown.
    pub returned_ns: Option<u64>,
    /// The node that answered.
    pub node: Option<String>,
    /// Whether it is a final read.
    pub is_final: bool,
    /// Whether its error does not count against the system.
    pub is_error_expected: bool,
}

impl From<&Operation> for UntypedOperation {
    fn from(operation: &Operation) -> UntypedOperation {
        let Operation { op, invoked_ns, returned_ns, .. } = operation;
        let (status, result, error) = match &operation.completion {
            Completion::Ok(result) => (Status::Ok, result.into(), ""),
            Completion::Answered(..) => (Status::Ok, JsonValue::Null, ""),
            Completion::Failed(error) => (Status::Failed, JsonValue::Null, &**error),
            Completion::Unknown(error) => (Status::Unknown, JsonValue::Null, &**error),
        };
        UntypedOperation {
            id: operation.id,
            client: operation.process,
            function: op.f.clone(),
            key: JsonValue::from(&op.key),
            key_name: (!op.key.is_null()).then(|| op.key.to_string()),
            argument: JsonValue::from(&op.value),
            status,
            result,
            is_echo: false,
            error: error.to_owned(),
            invoked_ns: *invoked_ns,
            returned_ns: *returned_ns,
            instants: Instants::Ordered,
            written_invoked_ns: Some(*invoked_ns),
            written_returned_ns: *returned_ns,
            fields: Vec::new(),
            node: operation.node.clone(),
            is_final: operation.is_final,
            notation: Notation::default(),
        }
    }
}

impl Recording {
    #[must_use]
    pub fn new(
        path: PathBuf,
        is_key_value: bool,
        models: Vec<ConsistencyModel>,
        budget: Budget,
    ) -> Recording {
        Recording { path, consistency_models: models, budget, is_key_value, has_secrets: false }
    }

    /// Reads the operations, in the order of their invocations.
    ///
    /// # Errors
    /// If the file is unreadable or damaged before its last line.
    pub fn operations(&self) -> anyhow::Result<Vec<Operation>> {
        let mut operations = read(&self.path).with_context(|| self.path.display().to_string())?;
        if self.has_secrets {
            for Operation { op, completion, .. } in &mut operations {
                (op.key, op.value) = (masking::restored(&op.key), masking::restored(&op.value));
                if let Completion::Ok(result) = completion {
                    *result = masking::restored(result);
                }
            }
        }
        Ok(operations)
    }

    /// Returns the file as the input of a built-in model.
    #[must_use]
    pub fn input(&self) -> Input {
        let mut input = Input::new(&self.path, (!self.is_key_value).then_some(Format::Elle));
        input.independent = (!self.is_key_value).then_some(false);
        input
    }

    /// Reads the operations as text. A run that could not start has an empty file, which has no format.
    pub fn rows(&self, is_transactional: bool, cited: &[u64]) -> anyhow::Result<Vec<Row>> {
        if self.is_empty() {
            return Ok(Vec::new());
        }
        Ok(Timeline::read_citing(&self.input(), is_transactional, cited)?.rows)
    }

    pub fn is_empty(&self) -> bool {
        !self.is_key_value && self.path.metadata().map_or(true, |file| file.len() == 0)
    }

    /// Describes a kind of operation that never succeeded, unless it is `exempt`.
    pub fn never_succeeded(&self, exempt: &[&str]) -> anyhow::Result<Option<String>> {
        let rows = self.rows(false, &[])?;
        let mut kinds: BTreeMap<&str, Vec<&Row>> = BTreeMap::new();
        rows.iter().for_each(|row| kinds.entry(&row.function).or_default().push(row));
        kinds.retain(|kind, rows| !exempt.contains(kind) && rows.iter().all(|row| row.status != Status::Ok));
        Ok(kinds.pop_first().map(|(kind, rows)| {
            format!("none of {} `{kind}` operations succeeded (the first: {})", rows.len(), rows[0].result)
        }))
    }
}

/// Runs a checker that the user may have written. It sees the values that the clients saw, so its text is masked.
pub fn check_with_secrets(checker: &dyn Checker, history: &Recording) -> anyhow::Result<Analysis> {
    let history = Recording { has_secrets: true, ..history.clone() };
    let mut analysis = checker.check(&history).map_err(secrets::mask_error)?;
    for text in analysis.texts_mut() {
        *text = secrets::mask(text).into_owned();
    }
    Ok(analysis)
}

impl Checker for ModelKind {
    fn check(&self, history: &Recording) -> anyhow::Result<Analysis> {
        let mut pipeline = Pipeline::new(history.input(), Some(self.clone()))?;
        (pipeline.consistency_models, pipeline.budget) = (history.consistency_models.clone(), history.budget);
        Ok(pipeline.run(&|_| {})?.analysis)
    }

    fn model(&self) -> Option<ModelKind> {
        Some(self.clone())
    }
}

fn read(path: &Path) -> anyhow::Result<Vec<Operation>> {
    let (mut operations, mut open) = (Vec::<Operation>::new(), HashMap::new());
    let mut lines = BufReader::new(File::open(path)?).split(b'\n').enumerate().peekable();
    while let Some((at, line)) = lines.next() {
        let mut line = match serde_json::from_slice::<serde_json::Map<String, Value>>(&line?) {
            Ok(line) => Value::Object(line),
            // The harness was killed while it wrote.
            Err(_) if lines.peek().is_none() => break,
            Err(error) => return Err(error).with_context(|| format!("line {}", at + 1)),
        };
        let invalid = || format!("line {}: not an operation of a run", at + 1);
        let (process, time_ns) = line["process"].as_u64().zip(line["time"].as_u64()).with_context(invalid)?;
        let value = line["value"].take();
        if line["type"] == "invoke" {
            open.insert(process, operations.len());
            operations.push(Operation {
                id: operations.len() as u64,
                process,
                op: Op::new(line["f"].as_str().with_context(invalid)?, value).on(line["key"].clone()),
                completion: Completion::Unknown("never completed".to_owned()),
                invoked_ns: time_ns,
                returned_ns: None,
                node: None,
                is_final: line["final?"] == true,
                is_error_expected: false,
            });
            continue;
        }
        let operation = &mut operations[open.remove(&process).with_context(invalid)?];
        let error = line["error"].as_str().unwrap_or_default().to_owned();
        (operation.completion, operation.returned_ns) = match line["type"].as_str() {
            Some("ok") => (Completion::Ok(value), Some(time_ns)),
            Some("fail") => (Completion::Failed(error), Some(time_ns)),
            _ => (Completion::Unknown(error), None),
        };
        operation.is_error_expected = line["excused?"] == true;
        operation.node = line["node"].as_str().map(str::to_owned);
    }
    Ok(operations)
}
