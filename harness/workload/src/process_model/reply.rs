//! Parses the replies of a model (docs/own-models.md).

use std::hash::{BuildHasher, Hash, Hasher};
use std::sync::Arc;

use anyhow::{Context, anyhow, bail, ensure};
use ordeal_history::formats::JsonValue;
use rustc_hash::FxBuildHasher;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

/// JSON that is sent to the program as it is, with its hash. A state is never parsed, so the program gets back
/// exactly what it wrote.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Text {
    hash: u64,
    pub(super) json: Arc<str>,
}

/// The reply to `init`.
pub(super) struct Init {
    pub(super) states: Arc<[Text]>,
    pub(super) sees: Vec<Seen>,
    /// Whether the program says which parts of the system an operation touches.
    pub(super) has_partition: bool,
}

/// A part of an operation that a step gets only if the reply to `init` asks for it. Each makes more steps differ.
#[derive(Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub(super) enum Seen {
    Result,
    Process,
    Times,
    Fields,
}

/// The reply to `step`.
pub(super) enum Transition {
    /// The possible next states, which are sorted, and at least one. Without a `result`, any is accepted.
    Next { states: Arc<[Text]>, result: Option<JsonValue> },
    /// The operation is impossible in this state, perhaps with a reason.
    Refused(Option<String>),
    /// The model failed on this step. The text continues the words "the model".
    Error(String),
}

/// The fields of a reply to `init` or `step`. An unknown one is an error: a misspelled `result` would accept everything.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object or null")]
struct StepReply<'a> {
    #[serde(borrow, default, deserialize_with = "present")]
    state: Option<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "present")]
    states: Option<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "present")]
    result: Option<&'a RawValue>,
    refused: Option<String>,
    error: Option<String>,
    sees: Option<Vec<Seen>>,
    partition: Option<bool>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object or null")]
struct PartitionReply<'a> {
    #[serde(borrow)]
    parts: Vec<&'a RawValue>,
}

impl Text {
    pub(super) fn new(json: &str) -> Text {
        Text { hash: FxBuildHasher.hash_one(json), json: json.into() }
    }
}

impl Hash for Text {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u64(self.hash);
    }
}

pub(super) fn parse_init(line: &str) -> anyhow::Result<Init> {
    let reply = parse::<StepReply<'_>>(line)?.context("expected the initial state")?;
    let states = reply.states()?;
    ensure!(!states.is_empty(), "expected at least one initial state");
    Ok(Init { states, sees: reply.sees.unwrap_or_default(), has_partition: reply.partition == Some(true) })
}

pub(super) fn parse_step(line: &str) -> anyhow::Result<Transition> {
    let Some(reply) = parse::<StepReply<'_>>(line)? else { return Ok(Transition::Refused(None)) };
    ensure!(reply.sees.is_none() && reply.partition.is_none(), "only `init` may have `sees` or `partition`");
    if let Some(error) = reply.error {
        return Ok(Transition::Error(error));
    }
    if reply.refused.is_some() {
        ensure!(reply.state.is_none() && reply.states.is_none(), "expected either `refused` or a state");
        return Ok(Transition::Refused(reply.refused));
    }
    let states = reply.states()?;
    if states.is_empty() {
        return Ok(Transition::Refused(None));
    }
    Ok(Transition::Next { states, result: reply.result.map(parse_value).transpose()? })
}

/// Returns the names of the parts that an operation touches, or `None` if it touches all.
pub(super) fn parse_partition(line: &str) -> anyhow::Result<Option<Vec<String>>> {
    let Some(reply) = parse::<PartitionReply<'_>>(line)? else { return Ok(None) };
    reply.parts.into_iter().map(|part| Ok(parse_value(part)?.to_string())).collect::<Result<_, _>>().map(Some)
}

impl StepReply<'_> {
    fn states(&self) -> anyhow::Result<Arc<[Text]>> {
        let several: Vec<&RawValue> = match (self.state, self.states) {
            (Some(state), None) => return Ok(Arc::new([Text::new(state.get())])),
            (None, Some(states)) => {
                serde_json::from_str(states.get()).map_err(|_| anyhow!("`states` is not a list"))?
            }
            (None, None) => bail!("missing field `state`"),
            (Some(_), Some(_)) => bail!("expected either `state` or `states`"),
        };
        Ok(sorted(several.into_iter().map(|state| Text::new(state.get())).collect()))
    }
}

/// Returns a set of states in the form in which equal sets are equal.
pub(super) fn sorted(mut states: Vec<Text>) -> Arc<[Text]> {
    states.sort_unstable();
    states.dedup();
    states.into()
}

fn parse<'a, T: Deserialize<'a>>(line: &'a str) -> anyhow::Result<Option<T>> {
    // serde would take a list for the fields of a struct.
    ensure!(!line.trim_start().starts_with('['), "expected an object or null");
    Ok(serde_json::from_str(line)?)
}

fn parse_value(raw: &RawValue) -> anyhow::Result<JsonValue> {
    JsonValue::parse(raw.get()).context("a value is nested too deeply, or has invalid Unicode")
}

/// Tells a field that is null from one that is absent.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<&'de RawValue>, D::Error> {
    Deserialize::deserialize(deserializer).map(Some)
}
