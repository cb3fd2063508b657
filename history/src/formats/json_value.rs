//! A value of a history as JSON, for files that Ordeal writes and for the user's own models and checkers.
//!
//! `serde_json::Value` would round long integers, sort the fields of objects and forget that a list was a set. Each of
//! those changes verdicts, so this type keeps all three.

use std::cmp::Ordering;
use std::fmt;

use serde_json::Value;

use super::edn::parser::Syntax;
use super::edn::value::{Form, write_text};

/// A JSON value that has lost nothing. It is displayed as compact JSON.
///
/// Keywords, symbols, characters, and numbers that JSON lacks, such as ratios, are strings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub enum JsonValue {
    /// `null`.
    #[default]
    Null,
    /// `true` or `false`.
    Bool(bool),
    /// A 64-bit integer.
    Int(i64),
    /// The text of a longer integer, or of a floating-point number.
    Number(String),
    /// A string.
    Text(String),
    /// A list.
    List(Vec<JsonValue>),
    /// A set, in ascending order. It is displayed as a list.
    Set(Vec<JsonValue>),
    /// An object, in the order of its source.
    Object(Vec<(String, JsonValue)>),
}

impl JsonValue {
    /// Parses JSON. Returns `None` if the text is invalid, or is nested more deeply than a history may be.
    #[must_use]
    pub fn parse(text: &str) -> Option<JsonValue> {
        Form::parse(text, Syntax::Json).map(|form| JsonValue::of(&form))
    }

    pub(crate) fn of(form: &Form) -> JsonValue {
        match form {
            Form::Nil => JsonValue::Null,
            Form::Bool(value) => JsonValue::Bool(*value),
            Form::Int(value) => JsonValue::Int(*value),
            Form::Number(text) if is_integer(text) || text.parse::<serde_json::Number>().is_ok() => {
                JsonValue::Number(text.clone())
            }
            Form::Text(text) | Form::Number(text) | Form::Symbol(text) => JsonValue::Text(text.clone()),
            Form::Keyword(name) => JsonValue::Text(name.to_string()),
            Form::Char(char) => JsonValue::Text(char.to_string()),
            Form::Tagged(_, form) => JsonValue::of(form),
            Form::Vector(parts) => JsonValue::List(parts.iter().map(JsonValue::of).collect()),
            Form::Set(parts) => {
                let mut elements = Vec::from_iter(parts.iter().map(JsonValue::of));
                elements.sort_by(JsonValue::compare);
                JsonValue::Set(elements)
            }
            Form::Map(entries) => {
                let name = |key: &Form| key.name().map_or_else(|| format!("{key:#}"), str::to_owned);
                JsonValue::Object(
                    entries.iter().map(|(key, value)| (name(key), JsonValue::of(value))).collect(),
                )
            }
        }
    }

    /// Whether it is `null`.
    #[must_use]
    pub fn is_null(&self) -> bool {
        matches!(self, JsonValue::Null)
    }

    /// Estimates the memory that it owns.
    #[must_use]
    pub fn heap_bytes(&self) -> usize {
        let with_own = |value: &JsonValue| size_of::<JsonValue>() + value.heap_bytes();
        match self {
            JsonValue::Null | JsonValue::Bool(_) | JsonValue::Int(_) => 0,
            JsonValue::Number(text) | JsonValue::Text(text) => text.len(),
            JsonValue::List(items) | JsonValue::Set(items) => items.iter().map(with_own).sum(),
            JsonValue::Object(fields) => {
                fields.iter().map(|(name, value)| size_of::<String>() + name.len() + with_own(value)).sum()
            }
        }
    }

    /// Whether `other` stands for this value. `1` matches `1.0`, the order of an object's fields does not count, and
    /// a set matches a list of its elements in any order.
    #[must_use]
    pub fn matches(&self, other: &JsonValue) -> bool {
        use JsonValue::{List, Object, Set};
        match (self, other) {
            (List(own), List(others)) => {
                own.len() == others.len() && own.iter().zip(others).all(|(own, other)| own.matches(other))
            }
            (Set(own), List(others) | Set(others)) => {
                if own.len() != others.len() {
                    return false;
                }
                let mut others = Vec::from_iter(others);
                others.sort_by(|one, other| one.compare(other));
                own.iter().zip(others).all(|(own, other)| own.matches(other))
            }
            (Object(own), Object(others)) => {
                own.len() == others.len()
                    && by_name(own)
                        .zip(by_name(others))
                        .all(|(own, other)| own.0 == other.0 && own.1.matches(&other.1))
            }
            _ => self.compare(other).is_eq(),
        }
    }

    /// Orders values as a program would: numbers by value, and lists element by element. Unlike types go by `rank`.
    fn compare(&self, other: &JsonValue) -> Ordering {
        use JsonValue::{Bool, Int, List, Number, Object, Set, Text};
        match (self, other) {
            (Bool(one), Bool(other)) => one.cmp(other),
            (Int(one), Int(other)) => one.cmp(other),
            (Int(_) | Number(_), Int(_) | Number(_)) => {
                compare_numbers(&self.to_string(), &other.to_string())
            }
            (Text(one), Text(other)) => one.cmp(other),
            (List(one) | Set(one), List(other) | Set(other)) => {
                let mut orders = one.iter().zip(other).map(|(one, other)| one.compare(other));
                orders.find(|order| order.is_ne()).unwrap_or(one.len().cmp(&other.len()))
            }
            (Object(one), Object(other)) => {
                let mut orders = by_name(one)
                    .zip(by_name(other))
                    .map(|(one, other)| one.0.cmp(&other.0).then_with(|| one.1.compare(&other.1)));
                orders.find(|order| order.is_ne()).unwrap_or(one.len().cmp(&other.len()))
            }
            _ => self.rank().cmp(&other.rank()),
        }
    }

    fn rank(&self) -> u8 {
        match self {
            JsonValue::Null => 0,
            JsonValue::Bool(_) => 1,
            JsonValue::Int(_) | JsonValue::Number(_) => 2,
            JsonValue::Text(_) => 3,
            JsonValue::List(_) | JsonValue::Set(_) => 4,
            JsonValue::Object(_) => 5,
        }
    }
}

impl From<&Value> for JsonValue {
    fn from(value: &Value) -> JsonValue {
        match value {
            Value::Null => JsonValue::Null,
            Value::Bool(value) => JsonValue::Bool(*value),
            Value::Number(number) => {
                number.as_i64().map_or_else(|| JsonValue::Number(number.to_string()), JsonValue::Int)
            }
            Value::String(text) => JsonValue::Text(text.clone()),
            Value::Array(items) => JsonValue::List(items.iter().map(JsonValue::from).collect()),
            Value::Object(fields) => {
                JsonValue::Object(fields.iter().map(|(name, value)| (name.clone(), value.into())).collect())
            }
        }
    }
}

impl fmt::Display for JsonValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            JsonValue::Null => f.write_str("null"),
            JsonValue::Bool(value) => write!(f, "{value}"),
            JsonValue::Int(value) => write!(f, "{value}"),
            JsonValue::Number(text) => f.write_str(text),
            JsonValue::Text(text) => write_text(f, text),
            JsonValue::List(items) | JsonValue::Set(items) => {
                f.write_str("[")?;
                for (at, item) in items.iter().enumerate() {
                    write!(f, "{}{item}", if at == 0 { "" } else { "," })?;
                }
                f.write_str("]")
            }
            JsonValue::Object(fields) => {
                f.write_str("{")?;
                for (at, (name, value)) in fields.iter().enumerate() {
                    f.write_str(if at == 0 { "" } else { "," })?;
                    write_text(f, name)?;
                    write!(f, ":{value}")?;
                }
                f.write_str("}")
            }
        }
    }
}

fn is_integer(text: &str) -> bool {
    text.trim_start_matches('-').bytes().all(|byte| byte.is_ascii_digit())
}

fn by_name(fields: &[(String, JsonValue)]) -> impl Iterator<Item = &(String, JsonValue)> {
    let mut sorted = Vec::from_iter(fields);
    sorted.sort_by(|one, other| one.0.cmp(&other.0));
    sorted.into_iter()
}

/// Compares the texts of two numbers without rounding an integer.
fn compare_numbers(one: &str, other: &str) -> Ordering {
    let one = decimal(one);
    let other = decimal(other);
    let magnitudes = |one: &str, other: &str| {
        let whole_digits = |text: &str| text.find('.').unwrap_or(text.len());
        whole_digits(one).cmp(&whole_digits(other)).then_with(|| one.cmp(other))
    };
    match (one.strip_prefix('-'), other.strip_prefix('-')) {
        (Some(one), Some(other)) => magnitudes(other, one),
        (Some(_), None) => Ordering::Less,
        (None, Some(_)) => Ordering::Greater,
        (None, None) => magnitudes(&one, &other),
    }
}

/// Spells a number without an exponent, trailing zeros or a negative zero.
fn decimal(text: &str) -> String {
    match text.parse::<f64>() {
        // This matches -0.0 too.
        Ok(0.0) => "0".to_owned(),
        Ok(float) if !is_integer(text) => float.to_string(),
        _ => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn edn(text: &str) -> JsonValue {
        JsonValue::of(&Form::parse(text, Syntax::Edn).unwrap())
    }

    #[test]
    fn sets_ascend_and_nothing_else_is_reordered_or_rounded() {
        for (text, json) in [
            ("#{[3 10] [3 9] [3]}", "[[3],[3,9],[3,10]]"),
            ("#{12.25 3.5 -1 -10.5 0 4}", "[-10.5,-1,0,3.5,4,12.25]"),
            (
                "#{36893488147419103233 36893488147419103232 5}",
                "[5,36893488147419103232,36893488147419103233]",
            ),
            ("#{:b \"a\" 2 nil}", r#"[null,2,"a","b"]"#),
            ("{:b 1/3, :a [2 1]}", r#"{"b":"1/3","a":[2,1]}"#),
        ] {
            assert_eq!(edn(text).to_string(), json);
        }
    }

    #[test]
    fn a_value_matches_other_spellings_of_itself_only() {
        for (text, json, expected) in [
            ("1.0", "1", true),
            ("-0.0", "0", true),
            ("1e30", "1e+30", true),
            ("36893488147419103233", "36893488147419103232", false),
            ("{:b #{1 2}, :a 1}", r#"{"a":1,"b":[2,1]}"#, true),
            ("{:a 1}", r#"{"b":1}"#, false),
            ("#{1 2}", "[1,1]", false),
            ("[1 2]", "[2,1]", false),
            ("1", "true", false),
            ("1", r#""1""#, false),
        ] {
            assert_eq!(edn(text).matches(&JsonValue::parse(json).unwrap()), expected, "{text} {json}");
        }
    }
}
