//! Reads the YAML values of a compose file, most of which can be written in several forms.

use anyhow::bail;
use ordeal_base::text::printable;
use serde_json::{Map, Value};

/// The limit on the text of a project after each step that can multiply it, such as replacing aliases or variables.
pub(super) const TEXT_BYTES_MAX: usize = 4 << 20;

pub(super) type Object = Map<String, Value>;

/// Returns a mapping. An absent or empty value is an empty one.
pub(super) fn object(value: Option<&Value>, key: &str) -> anyhow::Result<Object> {
    match value {
        None | Some(Value::Null) => Ok(Object::new()),
        Some(Value::Object(object)) => Ok(object.clone()),
        Some(_) => bail!("`{key}` must be a mapping"),
    }
}

/// Returns a list of strings. One string is a list too.
pub(super) fn strings(value: Option<&Value>) -> anyhow::Result<Vec<String>> {
    value.filter(|it| !it.is_null()).map(list).unwrap_or_default().iter().map(text).collect()
}

pub(super) fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

pub(super) fn text(value: &Value) -> anyhow::Result<String> {
    match value {
        Value::String(text) => Ok(text.clone()),
        // Docker prints 1.0 as 1.
        Value::Number(number) if number.is_f64() => Ok(number.as_f64().unwrap_or_default().to_string()),
        Value::Number(_) | Value::Bool(_) => Ok(value.to_string()),
        _ => bail!("expected a text, not {}", printable(&value.to_string())),
    }
}

/// Reads a mapping, or a list of `NAME=VALUE`. A name may lack a value.
pub(super) fn pairs(value: &Value) -> anyhow::Result<Vec<(String, Option<String>)>> {
    let split = |pair: String| {
        pair.split_once('=').map_or((pair.clone(), None), |(name, it)| (name.to_owned(), Some(it.to_owned())))
    };
    match value {
        Value::Object(keys) => keys
            .iter()
            .map(|(name, it)| Ok((name.clone(), (!it.is_null()).then(|| text(it)).transpose()?)))
            .collect(),
        Value::Array(_) | Value::Null => Ok(strings(Some(value))?.into_iter().map(split).collect()),
        _ => bail!("expected a mapping, or a list of NAME=VALUE"),
    }
}

/// Reads a boolean, which is a text if it comes from a variable. An absent one is `None`.
pub(super) fn flag(value: &Value) -> anyhow::Result<Option<bool>> {
    if value.is_null() {
        return Ok(None);
    }
    match text(value)?.to_lowercase().as_str() {
        "true" | "yes" | "y" | "on" => Ok(Some(true)),
        "false" | "no" | "n" | "off" => Ok(Some(false)),
        other => bail!("expected true or false, not \"{}\"", printable(other)),
    }
}

/// Returns whether a value asks for nothing, as `false`, `""` and `{}` do.
pub(super) fn is_off(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(values) => values.is_empty(),
        Value::Object(keys) => keys.is_empty(),
        _ => value == "" || matches!(flag(value), Ok(Some(false))),
    }
}
