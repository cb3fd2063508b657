//! Reads a history of any format as JSON values, for a model or a checker that the user supplies.
//!
//! The readers of the built-in models know what `write` or `cas` means, and use that to repair and to interpret
//! entries. Here no function has a meaning: the value of an invocation is the argument, and that of its `:ok` the result.

use std::collections::{HashMap, HashSet};

use serde_json::json;

use super::jepsen::Lines;
use super::jepsen::line::{Function, Kind, Line, is_nemesis};
use super::jepsen::operations::Op;
use super::{Form, Format, FormatError, Input, JsonValue};
use crate::display::{Notation, Status};
use crate::history::Instants;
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
pub struct UntypedOperation {
    /// The id, which is unique within the history.
    pub id: u64,
    /// The client that invoked it.
    pub client: u64,
    /// The function's name, such as `enqueue`.
    pub function: String,
    /// The key, or null if it has none.
    pub key: JsonValue,
    /// The key as `--key` names it. Equal keys have equal names.
    pub key_name: Option<String>,
    /// The value of the invocation.
    pub argument: JsonValue,
    /// Whether it succeeded, failed or has an unknown outcome.
    pub status: Status,
    /// The value of a successful completion.
    pub result: JsonValue,
    /// Whether the result only repeats the argument, which is how Jepsen acknowledges a write.
    pub is_echo: bool,
    /// The error of the completion, or else empty.
    pub error: String,
    /// The time of the invocation.
    pub invoked_ns: u64,
    /// The time of the completion, if there is one.
    pub returned_ns: Option<u64>,
    /// Whether the ids give its order among the operations of its client that have the same times.
    pub instants: Instants,
    /// The time of the invocation as the file has it. `invoked_ns` is adjusted to follow the order of the lines.
    pub written_invoked_ns: Option<u64>,
    /// The same for the completion.
    pub written_returned_ns: Option<u64>,
    /// The other fields of the invocation and the completion. If both have a field, the completion's counts.
    pub fields: Vec<(String, JsonValue)>,
    /// The node that the client called, if the history names it.
    pub node: Option<String>,
    /// Whether the history marks it as final, as it does the reads after the last fault.
    pub is_final: bool,
    /// How to write its times and its client.
    pub notation: Notation,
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

impl UntypedOperation {
    /// Returns its other fields and its node as one object.
    #[must_use]
    pub fn all_fields(&self) -> JsonValue {
        let node = self.node.clone().map(|node| ("node".to_owned(), JsonValue::Text(node)));
        JsonValue::Object(self.fields.iter().cloned().chain(node).collect())
    }
}

impl Input {
    /// Makes all later reading treat the functions as unknown. Returns a warning if it had to guess what the keys are.
    ///
    /// # Errors
    /// If the file is unreadable or its format unknown.
    pub fn forget_functions(&mut self) -> Result<Option<&'static str>, FormatError> {
        let detected = self.open()?;
        self.is_untyped = detected.format.is_jepsen();
        // A table has a column for its keys.
        if detected.schema.is_some() {
            self.independent.get_or_insert(false);
        }
        if !self.is_untyped || self.independent.is_some() {
            return Ok(None);
        }
        let pairs = Pairs::of(&mut *self.unordered_lines(detected)?);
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
        let remarks = self.retrying(|input| {
            operations.clear();
            input.scan(false, |op, line| {
                operations.push(of_entries(op, line));
                Ok(())
            })
        })?;
        operations.sort_by_key(|operation| operation.id);
        for operation in &mut operations {
            operation.instants = remarks.caveats.instants;
        }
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
            if is_nemesis(&line.process) {
                continue;
            }
            // A history that has a field for its keys does not also put them into pairs.
            if line.other("key").is_some() {
                return Pairs::default();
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
    UntypedOperation {
        id: op.id,
        client: op.client.into(),
        function: op
            .f
            .name()
            .map_or_else(|| op.f.to_string(), |name| name.trim_start_matches(':').to_owned()),
        key: op.key.as_ref().map_or(JsonValue::Null, JsonValue::of),
        key_name: op.key.as_ref().map(Form::to_value),
        argument: JsonValue::of(&op.argument),
        status: op.status,
        result: JsonValue::of(&op.result),
        is_echo: repeats_argument && !Function::of(&op.f).has_result(),
        error: line.other("error").map(Form::to_value).unwrap_or_default(),
        invoked_ns: op.invoked_ns.unwrap_or_default(),
        returned_ns: op.returned_ns,
        instants: Instants::Ordered,
        written_invoked_ns: op.invocation.as_ref().and_then(|invocation| invocation.time_ns),
        written_returned_ns: line.time_ns,
        fields: other_fields(op, line),
        node: op.node().map(String::from),
        is_final: op.final_mark == Some(true),
        notation: op.notation.clone(),
    }
}

/// Returns the fields of an operation's lines that are neither its key nor Ordeal's own notes.
fn other_fields(op: &Op, completion: &Line) -> Vec<(String, JsonValue)> {
    let mut fields: Vec<(String, JsonValue)> = Vec::new();
    let invoked = op.invocation.iter().flat_map(|line| &line.others);
    for (name, form) in invoked.chain(&completion.others) {
        // The matcher has taken the node from its line.
        if name != "key" && name != "node" && !name.starts_with("ordeal/") {
            fields.retain(|(earlier, _)| earlier != name);
            fields.push((name.clone(), JsonValue::of(form)));
        }
    }
    fields
}

/// A function that has real results may return its argument by chance, as a get-and-set does. Only `false`, the result of
/// a refusal, may stand beside echoes.
fn unmark_coincidences(operations: &mut [UntypedOperation]) {
    let mut with_results = HashSet::new();
    for operation in operations.iter().filter(|it| it.status == Status::Ok) {
        let is_refusal = operation.result == JsonValue::Bool(false);
        if !is_refusal
            && !operation.result.matches(&operation.argument)
            && !with_results.contains(&operation.function)
        {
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
        Call::Read => ("read", json!(null)),
        Call::Write(value) => ("write", json!(value)),
        Call::Append(value) => ("append", json!(value)),
        Call::Cas { expected, new } => ("cas", json!([expected, new])),
        Call::Delete => ("delete", json!(null)),
        Call::Txn(txn) => ("txn", json!(txn)),
    };
    let result = match operation.answer() {
        None | Some(Answer::Done) => json!(null),
        Some(Answer::Value(value)) => json!(value),
        Some(Answer::CasDone) => json!(true),
        Some(Answer::CasFailed(_) | Answer::CasFailedAbsent) => json!(false),
        Some(Answer::Txn(results)) => json!(results),
    };
    let (status, error) = match &operation.returned {
        Some((_, Outcome::Ok(..))) => (Status::Ok, String::new()),
        Some((_, Outcome::Failed(error))) => (Status::Failed, error.clone()),
        Some((_, Outcome::Unknown(error))) => (Status::Unknown, error.clone()),
        None => (Status::Unknown, String::new()),
    };
    let returned_ns = operation.returned.as_ref().map(|(time_ns, _)| *time_ns);
    UntypedOperation {
        id: operation.id.0,
        client: operation.client.0.into(),
        function: function.to_owned(),
        key: JsonValue::Text(operation.key.to_string()),
        key_name: Some(operation.key.to_string()),
        argument: JsonValue::from(&argument),
        status,
        result: JsonValue::from(&result),
        is_echo: false,
        error,
        invoked_ns: operation.invoked_ns,
        returned_ns,
        instants: Instants::Ordered,
        written_invoked_ns: Some(operation.invoked_ns),
        written_returned_ns: returned_ns,
        fields: Vec::new(),
        node: operation.node.as_deref().map(str::to_owned),
        is_final: final_times.binary_search(&operation.invoked_ns).is_ok(),
        notation: Notation::default(),
    }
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
        let (operations, _) = read(&[
            ["add", "1", "5"],
            ["acquire", "nil", "false"],
            ["read", "nil", "#{10 2}"],
            ["get", "1", "1"],
        ]);
        let found = Vec::from_iter(operations.iter().map(|op| format!("{} {}", op.argument, op.result)));
        assert_eq!(found, ["1 5", "null false", "null [2,10]", "1 1"]);
    }

    #[test]
    fn pairs_have_keys_only_if_the_whole_history_agrees() {
        let push = ["push", "[:a 1]", "[:a 1]"];
        for (other, key, has_warning) in [
            (["pop", "[:a nil]", "[:a 1]"], r#""a""#, false),
            (["swap", "[:a 2]", "[:a 1]"], r#""a""#, true),
            (["pop", "nil", "[:a 1]"], "null", false),
            (["swap", "[:b 2]", "[:a 1]"], "null", false),
            (push, "null", true),
        ] {
            let (operations, warning) = read(&[push, other]);
            assert_eq!((&*operations[0].key.to_string(), warning.is_some()), (key, has_warning), "{other:?}");
        }
    }

    #[test]
    fn a_result_is_an_echo_only_if_its_function_has_no_other() {
        let (operations, _) = read(&[["set", "1", "1"], ["swap", "1", "1"], ["swap", "2", "1"]]);
        assert_eq!(Vec::from_iter(operations.iter().map(|it| it.is_echo)), [true, false, false]);
    }
}
