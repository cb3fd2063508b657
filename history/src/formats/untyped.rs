//! Reads a history of any format as JSON values, for a model or a checker that the user supplies.
//!
//! The readers of the built-in models know what `write` or `cas` means, and use that to repair and to interpret
//! entries. Here no function has a meaning: the value of an invocation is the argument, and that of its `:ok` the result.

use std::collections::{HashMap, HashSet};

use serde_json::{Value, json};

use super::detect::Detected;
use super::jepsen::line::{Function, Kind, Line, is_nemesis};
use super::jepsen::operations::Op;
use super::jepsen::{self, Lines};
use super::{Form, Format, FormatError, Input};
use crate::display::Status;
use crate::operation::{Answer, Call, Operation, Outcome};

/// The operations of a history, in the order of their invocations.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct UntypedHistory {
    /// The operations.
    pub operations: Vec<UntypedOperation>,
    /// Warnings about the file.
    pub warnings: Vec<String>,
    /// The reason why the file cannot be called valid even if these operations are.
    pub incompleteness: Option<String>,
}

/// An operation whose function need not be one of a built-in model.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct UntypedOperation {
    /// The id, which is unique within the history.
    pub id: u64,
    /// The client that invoked it.
    pub client: u32,
    /// The function's name, such as `enqueue`.
    pub function: String,
    /// The key, or null if the history has no keys.
    pub key: Value,
    /// The key as `--key` names it.
    pub key_name: Option<String>,
    /// The value of the invocation.
    pub argument: Value,
    /// Whether it succeeded, failed or has an unknown outcome.
    pub status: Status,
    /// The value of a successful completion.
    pub result: Value,
    /// Whether the result only repeats the argument, which is how Jepsen acknowledges a write.
    pub is_echo: bool,
    /// The error of the completion, or else empty.
    pub error: String,
    /// The time of the invocation.
    pub invoked_ns: u64,
    /// The time of the completion, if there is one.
    pub returned_ns: Option<u64>,
    /// The node that the client called, if the history names it.
    pub node: Option<String>,
    /// Whether the history marks it as final, as it does the reads after the last fault.
    pub is_final: bool,
}

/// The evidence on whether the values of a history are `[key value]`.
#[derive(Default)]
struct Pairs {
    /// An invocation has a pair.
    exist: bool,
    /// An invocation has `[key nil]`, as that of a read does.
    have_placeholders: bool,
    /// A completion keeps the first element of its invocation's pair, and changes the second.
    have_results: bool,
    /// A value is no pair, or a completion changes the first element.
    have_exceptions: bool,
}

impl Input {
    /// Makes all later reading treat the functions as unknown. Returns a warning if it had to guess what the keys are.
    ///
    /// # Errors
    /// If the file is unreadable or its format unknown.
    pub fn forget_functions(&mut self) -> Result<Option<&'static str>, FormatError> {
        let Detected { stream, format, .. } = self.open()?;
        self.is_untyped = format.is_jepsen();
        if !self.is_untyped || self.independent.is_some() {
            return Ok(None);
        }
        let pairs = Pairs::of(&mut *jepsen::lines(stream, format));
        let has_keys = !pairs.have_exceptions && (pairs.have_placeholders || pairs.have_results);
        self.independent = Some(has_keys);
        let is_doubtful = pairs.have_placeholders || (pairs.exist && !pairs.have_exceptions);
        Ok(match has_keys {
            true if !pairs.have_placeholders => {
                Some("pairs are read as [key value]; `--independent no` reads them as values")
            }
            false if is_doubtful => {
                Some("pairs are read as values; `--independent yes` reads them as [key value]")
            }
            _ => None,
        })
    }

    /// Reads all operations, after [`Input::forget_functions`].
    ///
    /// # Errors
    /// If the file is unreadable or damaged.
    pub fn load_untyped(&self) -> Result<UntypedHistory, FormatError> {
        if matches!(self.detected_format()?, Format::Ordeal | Format::Binary) {
            let (imported, caveats) = self.load()?;
            let all = imported.loaded.history.operations.iter();
            return Ok(UntypedHistory {
                operations: all.map(|operation| of_typed(operation, &caveats.final_times)).collect(),
                warnings: imported.loaded.warnings,
                incompleteness: caveats.incompleteness(),
            });
        }
        let mut operations = Vec::new();
        let remarks = self.scan(false, |op, line| {
            operations.push(of_entries(op, line));
            Ok(())
        })?;
        operations.sort_by_key(|operation| operation.id);
        unmark_coincidences(&mut operations);
        let incompleteness = remarks.caveats.incompleteness();
        Ok(UntypedHistory { operations, warnings: remarks.warnings, incompleteness })
    }
}

impl Pairs {
    /// Examines all lines up to the end or the first error.
    fn of(lines: &mut dyn Lines) -> Pairs {
        let mut pairs = Pairs::default();
        let mut pending: HashMap<Form, Form> = HashMap::new();
        let mut line = Line::default();
        while lines.read(&mut line).unwrap_or(false) {
            if is_nemesis(&line.process) || line.other("key").is_some() {
                continue;
            }
            line.nest_cas(Function::of(&line.f));
            let is_key = |form: &Form| !matches!(form, Form::Nil | Form::Vector(_) | Form::Map(_));
            let pair = line.value().pair().filter(|(key, _)| is_key(key));
            match (line.kind, pair) {
                (Kind::Fail | Kind::Info, _) => {}
                (Kind::Invoke, Some((_, value))) => {
                    pairs.exist = true;
                    pairs.have_placeholders |= value.is_nil();
                    pending.insert(line.process.clone(), line.value().clone());
                }
                (Kind::Ok, Some((key, result))) => {
                    let invoked = pending.remove(&line.process).unwrap_or_default();
                    match invoked.pair() {
                        Some((invoked_key, argument)) if invoked_key == key => {
                            pairs.have_results |= argument != result;
                        }
                        _ => pairs.have_exceptions = true,
                    }
                }
                (Kind::Invoke, None) => pairs.have_exceptions = true,
                // Some clients acknowledge with nothing but `true` or `:ok`.
                (Kind::Ok, None) => {}
            }
        }
        pairs
    }
}

/// Converts an operation of one of Jepsen's formats. `line` is its completion.
fn of_entries(op: &Op, line: &Line) -> UntypedOperation {
    let repeats_argument = op.ok().is_some_and(|result| !result.is_nil() && result.equals(&op.argument));
    // Some tools copy the result of a read into its invocation.
    let is_copied = repeats_argument && op.function == Function::Read;
    UntypedOperation {
        id: op.id,
        client: op.client,
        function: op
            .f
            .name()
            .map_or_else(|| op.f.to_string(), |name| name.trim_start_matches(':').to_owned()),
        key: op.key.as_ref().map_or(Value::Null, to_json),
        key_name: op.key.as_ref().map(Form::to_value),
        argument: if is_copied { Value::Null } else { to_json(&op.argument) },
        status: op.status,
        result: to_json(&op.result),
        is_echo: repeats_argument && !Function::of(&op.f).has_result(),
        error: line.other("error").map(Form::to_value).unwrap_or_default(),
        invoked_ns: op.invoked_ns.unwrap_or_default(),
        returned_ns: op.returned_ns,
        node: op.node().map(String::from),
        is_final: op.final_mark == Some(true),
    }
}

/// A function that has real results may return its argument by chance, as a get-and-set does. Only `false`, the result of
/// a refusal, may stand beside echoes.
fn unmark_coincidences(operations: &mut [UntypedOperation]) {
    let mut with_results = HashSet::new();
    for operation in operations.iter().filter(|it| it.status == Status::Ok) {
        if operation.result != operation.argument && operation.result != false {
            with_results.insert(operation.function.clone());
        }
    }
    for operation in operations {
        operation.is_echo &= !with_results.contains(&operation.function);
    }
}

/// Converts an operation of Ordeal's own formats, whose keys and values are strings.
fn of_typed(operation: &Operation, final_times: &[u64]) -> UntypedOperation {
    let (function, argument) = match &operation.call {
        Call::Read => ("read", Value::Null),
        Call::Write(value) => ("write", json!(value)),
        Call::Append(value) => ("append", json!(value)),
        Call::Cas { expected, new } => ("cas", json!([expected, new])),
        Call::Delete => ("delete", Value::Null),
        Call::Txn(txn) => ("txn", json!(txn)),
    };
    let result = match operation.answer() {
        None | Some(Answer::Done) => Value::Null,
        Some(Answer::Value(value)) => json!(value),
        Some(Answer::CasDone) => Value::Bool(true),
        Some(Answer::CasFailed(_) | Answer::CasFailedAbsent) => Value::Bool(false),
        Some(Answer::Txn(results)) => json!(results),
    };
    let (status, error) = match &operation.returned {
        Some((_, Outcome::Ok(..))) => (Status::Ok, String::new()),
        Some((_, Outcome::Failed(error))) => (Status::Failed, error.clone()),
        Some((_, Outcome::Unknown(error))) => (Status::Unknown, error.clone()),
        None => (Status::Unknown, String::new()),
    };
    UntypedOperation {
        id: operation.id.0,
        client: operation.client.0,
        function: function.to_owned(),
        key: Value::from(&*operation.key),
        key_name: Some(operation.key.to_string()),
        argument,
        status,
        result,
        is_echo: false,
        error,
        invoked_ns: operation.invoked_ns,
        returned_ns: operation.returned.as_ref().map(|(time_ns, _)| *time_ns),
        node: operation.node.as_deref().map(str::to_owned),
        is_final: final_times.binary_search(&operation.invoked_ns).is_ok(),
    }
}

/// Keywords, symbols and characters become strings. A set becomes a list in the order in which a program would sort it.
fn to_json(form: &Form) -> Value {
    match form {
        Form::Nil => Value::Null,
        Form::Bool(value) => Value::Bool(*value),
        Form::Int(value) => Value::from(*value),
        Form::Number(text) => text.parse().map_or_else(|_| Value::from(text.as_str()), Value::Number),
        Form::Char(char) => Value::from(char.to_string()),
        Form::Text(text) | Form::Symbol(text) => Value::from(text.as_str()),
        Form::Keyword(name) => Value::from(name.to_string()),
        Form::Tagged(_, form) => to_json(form),
        Form::Vector(parts) => Value::Array(parts.iter().map(to_json).collect()),
        Form::Set(parts) => {
            let mut parts = Vec::from_iter(parts);
            parts.sort_by_cached_key(|part| (part.integer(), name_of(part)));
            Value::Array(parts.into_iter().map(to_json).collect())
        }
        Form::Map(entries) => {
            Value::Object(entries.iter().map(|(name, value)| (name_of(name), to_json(value))).collect())
        }
    }
}

fn name_of(form: &Form) -> String {
    form.name().map_or_else(|| format!("{form:#}"), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads operations that follow each other, each given as its function, its argument and its result.
    fn read(operations: &[[&str; 3]]) -> (Vec<UntypedOperation>, Option<&'static str>) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("history.edn");
        let mut text = String::new();
        for [f, argument, result] in operations {
            text += &format!("{{:process :p, :type :invoke, :f :{f}, :value {argument}}}\n");
            text += &format!("{{:process :p, :type :ok, :f :{f}, :value {result}}}\n");
        }
        std::fs::write(&path, text).unwrap();
        let mut input = Input::new(&path, None);
        let warning = input.forget_functions().unwrap();
        (input.load_untyped().unwrap().operations, warning)
    }

    #[test]
    fn familiar_functions_keep_their_arguments_and_results() {
        let (operations, _) =
            read(&[["add", "1", "5"], ["acquire", "nil", "false"], ["read", "nil", "#{10 2}"]]);
        let found = Value::from_iter(operations.iter().map(|it| json!([it.argument, it.result])));
        assert_eq!(found, json!([[1, 5], [null, false], [null, [2, 10]]]));
    }

    #[test]
    fn pairs_have_keys_only_if_the_whole_history_agrees() {
        let push = ["push", "[:a 1]", "[:a 1]"];
        for (other, key, has_warning) in [
            (["pop", "[:a nil]", "[:a 1]"], json!("a"), false),
            (["swap", "[:a 2]", "[:a 1]"], json!("a"), true),
            (["pop", "nil", "[:a 1]"], Value::Null, false),
            (["swap", "[:b 2]", "[:a 1]"], Value::Null, false),
            (push, Value::Null, true),
        ] {
            let (operations, warning) = read(&[push, other]);
            assert_eq!((&operations[0].key, warning.is_some()), (&key, has_warning), "{other:?}");
        }
    }

    #[test]
    fn a_result_is_an_echo_only_if_its_function_has_no_other() {
        let (operations, _) = read(&[["set", "1", "1"], ["swap", "1", "1"], ["swap", "2", "1"]]);
        assert_eq!(Vec::from_iter(operations.iter().map(|it| it.is_echo)), [true, false, false]);
    }
}
