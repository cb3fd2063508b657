//! The types of results. A result of another type is a bug in the client, and no observation of the system.

use std::collections::BTreeMap;

use serde_json::value::RawValue;
use serde_json::{Value, json};

/// The deepest nesting of a value in a history.
pub const DEPTH_MAX: usize = 32;

/// The digits of the shortest integer that needs more than 64 bits, which is negative.
const LONG_INTEGER_DIGITS_MIN: usize = 19;

/// The type of a result. Go encodes an empty list or map as null, so null passes for both.
#[derive(Debug, Clone, Copy)]
pub struct Shape {
    pub description: &'static str,
    /// Takes the result and the operation's argument.
    test: fn(&Value, &Value) -> bool,
    stored: Stored,
}

/// How the history stores a result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stored {
    /// The operation has no result, and its argument is repeated.
    Argument,
    /// As it is; an absent one as null.
    Optional,
    Required,
    /// In a map with this key, because it could be mistaken for the argument.
    Field(&'static str),
}

impl Shape {
    pub(crate) const NOTHING: Shape = Shape { stored: Stored::Argument, ..Shape::VALUE };
    pub(crate) const ANY: Shape = Shape { stored: Stored::Optional, ..Shape::VALUE };
    pub const VALUE: Shape = Shape::new("any JSON", |_, _| true);
    pub const INTEGER: Shape = Shape::new("an integer", |value, _| value.is_i64());
    pub const INTEGER_OR_NULL: Shape =
        Shape::new("an integer or null", |value, _| value.is_i64() || value.is_null());
    pub const LIST: Shape = Shape::new("a list", |value, _| value.is_array() || value.is_null());
    pub const PAIRS: Shape = Shape::new("a list of [integer, value]", |value, _| {
        let is_pair = |pair: &Value| pair.as_array().is_some_and(|it| it.len() == 2 && it[0].is_i64());
        value.is_null() || value.as_array().is_some_and(|pairs| pairs.iter().all(is_pair))
    });

    pub const fn new(description: &'static str, test: fn(&Value, &Value) -> bool) -> Shape {
        Shape { description, test, stored: Stored::Required }
    }

    /// Stores the result as `{field: result}`, unless it is null.
    pub const fn stored_as(self, field: &'static str) -> Shape {
        Shape { stored: Stored::Field(field), ..self }
    }

    pub fn fits(&self, result: &Value, argument: &Value) -> bool {
        (self.test)(result, argument)
    }

    pub fn is_required(&self) -> bool {
        !matches!(self.stored, Stored::Argument | Stored::Optional)
    }

    /// Returns the JSON that the history stores as the value of a successful operation.
    pub fn store(&self, result: String, argument: &Value) -> String {
        match self.stored {
            Stored::Argument => argument.to_string(),
            Stored::Field(field) if result != "null" => format!("{{{}:{result}}}", json!(field)),
            _ => result,
        }
    }
}

/// Whether a value is shallow enough for the readers of a history.
pub fn is_storable(value: &Value) -> bool {
    depth(value) <= DEPTH_MAX
}

/// Checks that a [`Value`] holds each integer of this JSON exactly. The error says what to send instead.
pub fn check_integers(json: &str) -> Result<(), String> {
    // Most texts need not be parsed again.
    if json
        .as_bytes()
        .split(|byte| !byte.is_ascii_digit())
        .all(|digits| digits.len() < LONG_INTEGER_DIGITS_MIN)
    {
        return Ok(());
    }
    match long_integer(json.trim()) {
        Some(integer) => {
            Err(format!("a run cannot record {integer}, which exceeds 64 bits; send it as a string"))
        }
        None => Ok(()),
    }
}

/// Returns an integer of valid JSON that needs more than 64 bits. Only its text tells it from a float.
fn long_integer(json: &str) -> Option<&str> {
    if json.starts_with('[') {
        let items: Vec<&RawValue> = serde_json::from_str(json).ok()?;
        return items.into_iter().find_map(|item| long_integer(item.get()));
    }
    if json.starts_with('{') {
        let fields: BTreeMap<String, &RawValue> = serde_json::from_str(json).ok()?;
        return fields.into_values().find_map(|field| long_integer(field.get()));
    }
    let is_integer = json.trim_start_matches('-').bytes().all(|byte| byte.is_ascii_digit());
    (is_integer && json.parse::<i64>().is_err() && json.parse::<u64>().is_err()).then_some(json)
}

fn depth(value: &Value) -> usize {
    match value {
        Value::Array(values) => 1 + values.iter().map(depth).max().unwrap_or(0),
        Value::Object(values) => 1 + values.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}
