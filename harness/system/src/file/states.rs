//! The `[states]` table of a system file: the rare states that a run should reach, and the log lines that show them.

use std::collections::BTreeMap;

use anyhow::{Context, anyhow, ensure};
use regex_lite::Regex;
use serde::Deserialize;
use toml::Value;

use super::definition::Definition;
use super::printable;
use super::schema::{Scalar, is_plain_name};

/// Each pattern is matched against every line of the logs.
const STATES_MAX: usize = 32;
const HINT: &str = "hint: docs/faults.md#rare-states describes this table";

/// A declared state, with the parameters of a run.
pub struct RareState {
    pub name: String,
    pub pattern: Regex,
    /// False if the run has drawn a value with which the state is out of reach.
    pub is_expected: bool,
}

/// An entry of the table. A string stands for `{ log = STRING }`.
#[derive(Debug, Clone, Deserialize)]
#[serde(try_from = "Value")]
pub(crate) struct StateSpec(Keys);

#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
struct Keys {
    log: String,
    /// The values of parameters, any of which puts the state out of reach.
    #[serde(default)]
    unless: BTreeMap<String, Value>,
}

/// Returns the declared states.
pub(super) fn states(definition: Definition<'_>) -> anyhow::Result<Vec<RareState>> {
    ensure!(definition.file.states.len() <= STATES_MAX, "a system has at most {STATES_MAX} states\n{HINT}");
    let mut states = Vec::new();
    for (name, StateSpec(keys)) in &definition.file.states {
        ensure!(is_plain_name(name), "a name has letters, digits, `-` and `_`, unlike {name:?}\n{HINT}");
        states.push(state(definition, name, keys).with_context(|| format!("`{name}`"))?);
    }
    Ok(states)
}

fn state(definition: Definition<'_>, name: &str, keys: &Keys) -> anyhow::Result<RareState> {
    let pattern = definition.scope().pattern(&keys.log)?;
    ensure!(!pattern.is_match(""), "the pattern matches an empty line, and so shows nothing\n{HINT}");
    let mut is_expected = true;
    for (key, values) in &keys.unless {
        let parameter = definition.file.parameters.get(key);
        let parameter =
            parameter.with_context(|| format!("`unless`: {} is no parameter\n{HINT}", printable(key)))?;
        for value in values.as_array().map_or(std::slice::from_ref(values), Vec::as_slice) {
            let Scalar(value) =
                Scalar::try_from(value.clone()).map_err(|error| anyhow!("`unless`: {error}\n{HINT}"))?;
            is_expected &= value != parameter.value;
        }
    }
    Ok(RareState { name: name.to_owned(), pattern, is_expected })
}

impl TryFrom<Value> for StateSpec {
    type Error = String;

    fn try_from(value: Value) -> Result<Self, String> {
        match value {
            Value::String(log) => Ok(StateSpec(Keys { log, unless: BTreeMap::new() })),
            Value::Table(keys) => {
                keys.try_into().map(StateSpec).map_err(|error| format!("[states]: {}", error.message()))
            }
            _ => Err(r#"a state is a pattern, or a table such as { log = "compacted" }"#.to_owned()),
        }
    }
}

/// Returns whether Ordeal has written a line of a node's log.
pub fn is_marker(line: &str) -> bool {
    line.starts_with("--- ") && line.ends_with(" ---")
}
