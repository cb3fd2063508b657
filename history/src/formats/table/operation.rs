//! Interprets a row as an operation: its times, its outcome, and which of its cells are the argument and the result.

use std::mem::{Discriminant, discriminant, take};

use rustc_hash::FxHashMap;

use super::porcupine::Structs;
use super::row::Row;
use super::status::{self, Statuses};
use super::{Audience, Schema};
use crate::formats::columns::{Columns, Role, simplified};
use crate::formats::error::Place;
use crate::formats::jepsen::line::{Function, Kind};
use crate::formats::time::Stamp;
use crate::formats::{Form, WrittenTimes};

pub(super) struct Operation {
    pub(super) place: Place,
    pub(super) call_ns: u64,
    /// The call time, if the row has no return time.
    pub(super) return_ns: u64,
    /// The number of its client, and later that of its process.
    pub(super) client: u32,
    pub(super) function: u32,
    pub(super) kind: Kind,
    pub(super) key: Form,
    pub(super) argument: Form,
    /// `None` if the completion repeats the argument, as Jepsen's do.
    pub(super) result: Option<Form>,
    /// The error and the extra fields.
    pub(super) fields: Vec<(String, Form)>,
}

/// Numbers the different values of a column.
#[derive(Default)]
pub(super) struct Numbering {
    numbers: FxHashMap<Form, u32>,
    pub(super) forms: Vec<Form>,
}

pub(super) struct Decoder {
    audience: Audience,
    pub(super) clients: Numbering,
    pub(super) statuses: Statuses,
    pub(super) times: WrittenTimes,
    codes: Numbering,
    /// The function for each of the `codes`.
    functions: Vec<NamedFunction>,
    structs: Structs,
    /// The way in which the first time is written.
    notation: Option<Discriminant<Stamp>>,
}

struct NamedFunction {
    name: Form,
    function: Function,
}

impl Numbering {
    fn number(&mut self, form: Form) -> u32 {
        let next = u32::try_from(self.forms.len()).unwrap_or(u32::MAX);
        *self.numbers.entry(form).or_insert_with_key(|form| {
            self.forms.push(form.clone());
            next
        })
    }
}

impl Decoder {
    pub(super) fn new(audience: Audience) -> Decoder {
        Decoder {
            audience,
            clients: Numbering::default(),
            statuses: Statuses::default(),
            times: WrittenTimes::default(),
            codes: Numbering::default(),
            functions: Vec::new(),
            structs: Structs::default(),
            notation: None,
        }
    }

    /// Returns `None` for an operation that can neither change nor observe anything.
    pub(super) fn decode(&mut self, schema: &Schema, row: &mut Row) -> Result<Option<Operation>, String> {
        if schema.is_porcupine {
            self.structs.flatten(&schema.given, self.audience, row)?;
        }
        let number = self.number_function(take(&mut row.op), &schema.given)?;
        let function = self.functions[number as usize].function;
        let is_typed = self.audience != Audience::Own;
        let (call_ns, return_ns) = self.times(schema, row)?;

        let is_update = is_typed && function != Function::Other && !function.has_result();
        // Without a status, the place of the result may say `timeout`.
        if row.status.is_nil()
            && !schema.has(Role::Status)
            && !schema.is_porcupine
            && let Some(word) = row.result.take_if(|result| status::replaces_status(result, is_update))
        {
            row.status = word;
        }
        let mut kind = self.statuses.kind(row);
        if return_ns.is_none() && kind == Kind::Ok {
            kind = Kind::Info;
        }
        let mut argument = argument(function, row)?;
        let mut result = row.result.take();
        if function.has_result() && function != Function::Txn {
            // One column may hold what is written and what is read.
            let is_in_value = result.as_ref().is_none_or(|result| is_typed && result.is_nil());
            if is_in_value && !schema.is_porcupine {
                result = Some(take(&mut argument));
            }
            if (is_typed && status::truth(&row.found) == Some(false)) || result.is_none() {
                result = Some(Form::Nil);
            }
        } else if is_typed && kind == Kind::Ok {
            kind = self.acknowledge(function, &argument, &mut result, row)?;
        }
        if is_typed
            && matches!(function, Function::Read | Function::Write | Function::Cas | Function::Dequeue)
        {
            empty_to_nil(&mut argument, function);
            if let Some(result) = &mut result {
                empty_to_nil(result, function);
            }
        }
        if is_typed && function == Function::Append && (argument.is_nil() || argument.name() == Some("")) {
            if !schema.has(Role::Value) {
                return Err(NO_ARGUMENT.to_owned());
            }
            return Ok(None);
        }
        if function == Function::Write && is_typed && !schema.has(Role::Value) {
            return Err(NO_ARGUMENT.to_owned());
        }
        if kind != Kind::Ok {
            result = None;
        } else if !is_typed {
            result.get_or_insert_default();
        }
        if !row.error.is_nil() {
            row.extras.push(("error".to_owned(), take(&mut row.error)));
        }
        Ok(Some(Operation {
            place: row.place,
            call_ns,
            return_ns: return_ns.unwrap_or(call_ns),
            client: self.clients.number(unquoted(take(&mut row.client))),
            function: number,
            kind,
            key: take(&mut row.key),
            argument,
            result,
            fields: extra_fields(row),
        }))
    }

    /// Returns the name of each function, by its number.
    pub(super) fn function_names(&self) -> Vec<Form> {
        self.functions.iter().map(|function| function.name.clone()).collect()
    }

    fn number_function(&mut self, code: Form, given: &Columns) -> Result<u32, String> {
        let number = self.codes.number(code);
        if number as usize == self.functions.len() {
            let code = &self.codes.forms[number as usize];
            if code.is_nil() {
                return Err("the operation has no function".to_owned());
            }
            let name = match (built_in_name(code, given), written_name(code, given)) {
                (Some(name), _) if self.audience != Audience::Own => Form::keyword(name),
                (_, name) if name.parse::<i64>().is_ok() && self.audience != Audience::Own => {
                    return Err(format!("the function is {code}; name it, as in `--columns op.get={code}`"));
                }
                (_, name) => Form::Text(name),
            };
            self.functions.push(NamedFunction { name, function: function_of(code, given) });
        }
        Ok(number)
    }

    /// Returns the call time and the return time.
    fn times(&mut self, schema: &Schema, row: &Row) -> Result<(u64, Option<u64>), String> {
        let Some(call_ns) = schema.time_ns(Role::Call, row.called)? else {
            return Err(format!("`{}` holds no time", schema.name(Role::Call).unwrap_or_default()));
        };
        // A program that never sets the return time leaves it at 0.
        let return_ns =
            schema.time_ns(Role::Return, row.returned)?.filter(|time_ns| *time_ns > 0 || call_ns == 0);
        let notation = *self.notation.get_or_insert(discriminant(&row.called));
        if discriminant(&row.called) != notation
            || (return_ns.is_some() && discriminant(&row.returned) != notation)
        {
            return Err(
                "the times cannot be trusted: they mix numbers, dates with an offset and dates without"
                    .to_owned(),
            );
        }
        self.times.note(call_ns, schema.time_style(Role::Call, row.called));
        if let Some(return_ns) = return_ns {
            self.times.note(return_ns, schema.time_style(Role::Return, row.returned));
        }
        match return_ns {
            Some(return_ns) if return_ns < call_ns => Err(format!(
                "the times cannot be trusted: the operation returns at {}, before its call at {}",
                self.times.format(return_ns),
                self.times.format(call_ns)
            )),
            _ => Ok((call_ns, return_ns)),
        }
    }

    /// Reduces the result of an update to what a built-in model expects, and returns the outcome that it implies.
    fn acknowledge(
        &self,
        function: Function,
        argument: &Form,
        result: &mut Option<Form>,
        row: &mut Row,
    ) -> Result<Kind, String> {
        use Function::{Add, Append, Cas, Delete, Enqueue, Remove, Transfer, Write};
        let is_missing = status::truth(&row.found) == Some(false);
        if is_missing && function != Delete {
            return Ok(Kind::Info);
        }
        let Some(answer) = result.take().filter(|answer| !answer.is_nil()) else { return Ok(Kind::Ok) };
        match function {
            Cas | Transfer if answer != *argument => match status::truth(&answer) {
                Some(true) => {}
                Some(false) => *result = Some(Form::Bool(false)),
                None => return Err(format!("the result is {answer}, expected true or false")),
            },
            Write | Append | Enqueue if answer == Form::Bool(false) && answer != *argument => {
                return Ok(Kind::Info);
            }
            // The result may be the old value or a revision, and must not pass for the value that was written.
            Write | Add | Remove | Enqueue | Delete if self.audience == Audience::Registers => {
                if answer != *argument && !status::is_success_word(&answer) {
                    row.extras.push(("result".to_owned(), answer));
                }
            }
            _ => *result = Some(answer),
        }
        Ok(Kind::Ok)
    }
}

/// Returns the meaning of a cell in the column of functions.
pub(super) fn function_of(code: &Form, given: &Columns) -> Function {
    match Function::of(code) {
        function if function != Function::Other && !given.has_functions() => function,
        _ => built_in_name(code, given).map_or(Function::Other, |name| Function::of(&Form::keyword(name))),
    }
}

/// Returns the number of a client or a function that is written as a string.
pub(super) fn unquoted(form: Form) -> Form {
    let number =
        form.name().and_then(|name| name.parse::<i64>().ok().filter(|number| number.to_string() == name));
    number.map_or(form, Form::Int)
}

const NO_ARGUMENT: &str =
    "no column is known as the value that is written; name it with `--columns value=NAME`";

fn written_name(code: &Form, given: &Columns) -> String {
    let code = code.name().map_or_else(|| code.to_string(), str::to_owned);
    given.function(&code).map_or(code, str::to_owned)
}

/// Returns the name that the built-in models have for a function such as `GET` or `CompareAndSwap`.
fn built_in_name(code: &Form, given: &Columns) -> Option<&'static str> {
    const NAMES: [&str; 18] = [
        "read", "get", "r", "write", "put", "w", "cas", "append", "delete", "txn", "add", "remove",
        "enqueue", "dequeue", "drain", "acquire", "release", "transfer",
    ];
    match simplified(&written_name(code, given)).as_str() {
        "set" => Some("write"),
        "del" | "d" => Some("delete"),
        "finalread" => Some("final-read"),
        "compareandswap" | "compareandset" => Some("cas"),
        name => NAMES.into_iter().find(|known| *known == name),
    }
}

/// Returns the argument, which for a cas or a transfer may be spread over several columns.
fn argument(function: Function, row: &mut Row) -> Result<Form, String> {
    let value = row.value.take().unwrap_or_default();
    let has_ends = || !row.extra("to").is_nil();
    match function {
        Function::Cas if value.pair().is_some() && row.new.as_ref().is_none_or(Form::is_nil) => Ok(value),
        Function::Cas if has_ends() => {
            Ok(Form::Vector(vec![row.extra("from").clone(), row.extra("to").clone()]))
        }
        Function::Cas => match (row.expected.take(), row.new.take()) {
            (Some(expected), Some(new)) if !new.is_nil() => Ok(Form::Vector(vec![expected, new])),
            (Some(expected), _) => Ok(Form::Vector(vec![expected, value])),
            (None, Some(new)) => Ok(Form::Vector(vec![value, new])),
            (None, None) if value.parts().is_some() || matches!(value, Form::Map(_)) => Ok(value),
            (None, None) => {
                Err(format!("a cas of {value}, expected [old, new], or the columns `expected` and `new`"))
            }
        },
        Function::Transfer if has_ends() => {
            let amount = if value.is_nil() { row.extra("amount").clone() } else { value };
            let field = |name| (Form::keyword(name), row.extra(name).clone());
            Ok(Form::Map(vec![field("from"), field("to"), (Form::keyword("amount"), amount)]))
        }
        Function::Write if value.is_nil() => Ok(row.new.take().unwrap_or_default()),
        _ => Ok(value),
    }
}

/// CSV cannot tell the empty string from an absent value, and neither can a Go program.
fn empty_to_nil(value: &mut Form, function: Function) {
    match value {
        Form::Text(text) if text.is_empty() => *value = Form::Nil,
        Form::Vector(halves) if function == Function::Cas => {
            for half in halves {
                empty_to_nil(half, Function::Write);
            }
        }
        _ => {}
    }
}

/// Returns the extra fields, under names that the fields of an event do not have.
fn extra_fields(row: &mut Row) -> Vec<(String, Form)> {
    let unused = [
        (Role::Expected, row.expected.take()),
        (Role::New, row.new.take()),
        (Role::Found, Some(take(&mut row.found))),
    ];
    for (role, cell) in unused {
        if let Some(cell) = cell.filter(|cell| !cell.is_nil()) {
            row.extras.push((role.name().to_owned(), cell));
        }
    }
    let mut fields = take(&mut row.extras);
    for (name, _) in &mut fields {
        if matches!(name.as_str(), "index" | "time" | "type" | "process" | "f" | "value" | "key")
            || name.starts_with("ordeal/")
        {
            name.insert_str(0, "column-");
        } else if name.eq_ignore_ascii_case("node") || name.eq_ignore_ascii_case("final") {
            name.make_ascii_lowercase();
        }
    }
    fields.shrink_to_fit();
    fields
}
