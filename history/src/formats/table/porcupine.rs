//! Flattens the `Input` and `Output` of Porcupine's operations, which are structs of the user's own.
//!
//! Go writes every field of a struct, so a get has an empty `Value`, and so does the output of a put. Functions are often
//! numbers or booleans. These are read as in Porcupine's examples, unless the other fields contradict that.

use rustc_hash::FxHashMap;

use super::Audience;
use super::operation::{function_of, unquoted};
use super::row::Row;
use crate::formats::Form;
use crate::formats::columns::{Columns, Role};
use crate::formats::jepsen::line::Function;

const INPUT_ROLES: [Role; 5] = [Role::Op, Role::Key, Role::Value, Role::Expected, Role::New];
const OUTPUT_ROLES: [Role; 7] =
    [Role::Status, Role::Error, Role::Timeout, Role::Found, Role::Ok, Role::Result, Role::Value];

/// Remembers the roles of the fields, by their names.
#[derive(Default)]
pub(super) struct Structs {
    input_roles: FxHashMap<String, Option<Role>>,
    output_roles: FxHashMap<String, Option<Role>>,
}

/// A field of a struct.
struct Field {
    role: Option<Role>,
    name: Form,
    value: Form,
}

impl Structs {
    /// Moves the function, the key and the outcome to their places in the row. What remains is its argument and its result.
    pub(super) fn flatten(
        &mut self,
        given: &Columns,
        audience: Audience,
        row: &mut Row,
    ) -> Result<(), String> {
        let mut input = match row.value.take() {
            Some(Form::Map(entries)) => fields(entries, &mut self.input_roles, &INPUT_ROLES, given),
            _ => return Err("the operation has no Input with its function".to_owned()),
        };
        let code = take(&mut input, Role::Op).map(unquoted).ok_or(
            "no field of Input is known as the function; Go writes only exported fields, and \
                    `--columns op=NAME` names one",
        )?;
        if let Some(key) = take(&mut input, Role::Key) {
            row.key = key;
        }
        let guessed = example_function(&code, &input, given)?;
        row.op = guessed.map_or(code, Form::keyword);
        let function = function_of(&row.op, given);
        let is_typed = audience != Audience::Own;

        let has_input = input.iter().any(|field| !is_zero(&field.value));
        if function == Function::Cas && is_typed && input.len() > 1 {
            split_cas(&mut input, row);
        }
        if has_input || !function.has_result() {
            row.value = remainder(input, function, is_typed);
        }
        if let Some(Form::Map(entries)) = row.result.take_if(|result| matches!(result, Form::Map(_))) {
            let mut output = fields(entries, &mut self.output_roles, &OUTPUT_ROLES, given);
            take_outcome(&mut output, function, is_typed, row);
            if row.result.is_none() {
                row.result = Some(remainder(output, function, is_typed).unwrap_or_default());
            }
        }

        let has_output = row.result.as_ref().is_some_and(|result| !is_zero(result));
        let is_write = matches!(function, Function::Write | Function::Append | Function::Delete);
        if is_write && !has_output {
            row.result = None;
        }
        let is_contradicted =
            (function == Function::Read && has_input) || (is_write && has_output && !has_input);
        match guessed {
            Some(name) if is_contradicted => {
                Err(format!("in Porcupine's examples this Op is a {name}, which it is not here; {CODES}"))
            }
            _ => Ok(()),
        }
    }
}

/// Whether an `Input` is that of Porcupine's example of a register: a boolean and an integer.
pub(super) fn is_of_register(input: &Form) -> bool {
    matches!(input, Form::Map(fields) if matches!(&fields[..], [(_, Form::Bool(_)), (_, Form::Int(_))]))
}

const CODES: &str = "name the functions, as in `--columns op.put=0,op.get=1`";

fn fields(
    entries: Vec<(Form, Form)>,
    known: &mut FxHashMap<String, Option<Role>>,
    roles: &[Role],
    given: &Columns,
) -> Vec<Field> {
    let mut role_of = |name: &str| {
        if let Some(role) = known.get(name) {
            return *role;
        }
        let role = roles.iter().copied().find(|role| given.rank(*role, name).is_some());
        known.insert(name.to_owned(), role);
        role
    };
    let field =
        |(name, value): (Form, Form)| Field { role: role_of(name.name().unwrap_or_default()), name, value };
    entries.into_iter().map(field).collect()
}

fn take(fields: &mut Vec<Field>, role: Role) -> Option<Form> {
    let at = fields.iter().position(|field| field.role == Some(role))?;
    Some(fields.remove(at).value)
}

/// Returns the function that a number or a boolean stands for in Porcupine's examples, unless the user has named it.
fn example_function(code: &Form, input: &[Field], given: &Columns) -> Result<Option<&'static str>, String> {
    if code.name().is_some() || given.has_functions() {
        return Ok(None);
    }
    // Its key-value store has one argument, and its etcd register two.
    match (code, input.len()) {
        (Form::Bool(true), 0..=1) | (Form::Int(0), 0..=2) => Ok(Some("get")),
        (Form::Bool(false), 0..=1) | (Form::Int(1), 0..=2) => Ok(Some("put")),
        (Form::Int(2), 1) => Ok(Some("append")),
        (Form::Int(2), 2) => Ok(Some("cas")),
        _ => Err(format!("the function {code} is none of Porcupine's examples; {CODES}")),
    }
}

/// The halves are `Expected` and `New`, either of which may be `Value`, or else `From` and `To`.
fn split_cas(input: &mut Vec<Field>, row: &mut Row) {
    row.expected = take(input, Role::Expected);
    row.new = take(input, Role::New);
    let others = input.extract_if(.., |field| field.role.is_none());
    for field in others {
        row.extras.push((field.name.name().unwrap_or_default().to_owned(), field.value));
    }
}

/// Moves the fields that describe the outcome to the row. The user's own model also sees `Ok` and `Exists`.
fn take_outcome(output: &mut Vec<Field>, function: Function, is_typed: bool, row: &mut Row) {
    for (role, cell) in
        [(Role::Status, &mut row.status), (Role::Error, &mut row.error), (Role::Timeout, &mut row.timeout)]
    {
        if let Some(value) = take(output, role) {
            *cell = value;
        }
    }
    if !is_typed {
        return;
    }
    let found = take(output, Role::Found);
    let ok = take(output, Role::Ok);
    match function {
        Function::Cas | Function::Acquire | Function::Release | Function::Transfer if ok.is_some() => {
            row.result = ok;
        }
        _ if function.has_result() && found.is_some() => row.found = found.unwrap_or_default(),
        // Only a cas sets `Ok` in a struct that also says whether the key exists.
        _ if found.is_some() => {}
        _ => row.ok = ok.unwrap_or_default(),
    }
}

/// Returns the value that the remaining fields make up: the only one, or a map of all.
fn remainder(mut fields: Vec<Field>, function: Function, is_typed: bool) -> Option<Form> {
    // A built-in model knows that its functions have a single value, and has no use for the other fields.
    let has_single_value = is_typed && !matches!(function, Function::Transfer | Function::Other);
    if fields.len() == 1 {
        return fields.pop().map(|field| field.value);
    } else if has_single_value
        && let Some(value) = take(&mut fields, Role::Result).or_else(|| take(&mut fields, Role::Value))
    {
        return Some(value);
    }
    let entry = |field: Field| match field.name {
        Form::Text(name) if is_typed => (Form::Text(name.to_lowercase()), field.value),
        name => (name, field.value),
    };
    (!fields.is_empty()).then(|| Form::Map(fields.into_iter().map(entry).collect()))
}

/// Whether Go writes this for a field that was never set.
fn is_zero(form: &Form) -> bool {
    match form {
        Form::Nil | Form::Int(0) | Form::Bool(false) => true,
        Form::Text(text) => text.is_empty(),
        Form::Map(fields) => fields.iter().all(|(_, value)| is_zero(value)),
        _ => false,
    }
}
