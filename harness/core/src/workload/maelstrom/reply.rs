//! Checks a reply against the schema of its request, and classifies errors.

use serde_json::{Value, json};

use super::{Completion, Operation};
use crate::lab::router::Fields;

/// The errors that mean that an operation did not happen. After any other, it may have.
const DEFINITE_ERRORS: [(i64, &str); 9] = [
    (1, "node-not-found"),
    (10, "not-supported"),
    (11, "temporarily-unavailable"),
    (12, "malformed-request"),
    (14, "abort"),
    (20, "key-does-not-exist"),
    (21, "key-already-exists"),
    (22, "precondition-failed"),
    (30, "txn-conflict"),
];
/// The limits of a result, which keep the history readable.
const BYTES_MAX: usize = 2 << 20;
const DEPTH_MAX: usize = 32;

/// The type of a reply's field. Go encodes an empty list or map as null, so null passes for both.
#[derive(Debug, Clone, Copy)]
pub(super) enum Shape {
    Any,
    Integer,
    List,
    Offsets,
    Messages,
    Transaction { reads_lists: bool },
}

/// A reply that fits its schema.
pub(super) struct Checked {
    pub(super) completion: Completion,
    /// The JSON of the result if it has one, or the name of the error.
    pub(super) text: Option<String>,
}

/// Checks the body of a reply. An error says what is wrong with it.
pub(super) fn check(operation: &Operation, body: &str) -> Result<Checked, String> {
    let (fields, expected) = (Fields::parse(body).map_err(|error| error.to_string())?, operation.kind);
    match fields.text("type") {
        Some(kind) if kind == "error" => return Ok(error(fields.integer("code"))),
        Some(kind) if kind.strip_suffix("_ok") == Some(expected) => {}
        _ => return Err(format!("its `type` is not `{expected}_ok`")),
    }
    let field = operation.result.map(|(field, _)| field);
    let is_known = |name: &&str| ["type", "msg_id", "in_reply_to"].contains(name) || field == Some(name);
    let extra = fields.names().find(|name| !is_known(name));
    let mut checked = Checked { completion: Completion::Ok(Value::Null), text: None };
    if let Some((field, shape)) = operation.result {
        let json = fields.get(field).ok_or_else(|| format!("it has no `{field}`"))?;
        let value: Value = serde_json::from_str(json).map_err(|error| format!("`{field}`: {error}"))?;
        if json.len() > BYTES_MAX || depth(&value) > DEPTH_MAX {
            return Err(format!("`{field}` exceeds 2 MiB or {DEPTH_MAX} levels of nesting"));
        }
        if !shape.fits(&value, &operation.argument) {
            return Err(format!("`{field}` is not {}", shape.description()));
        }
        // An offset could be mistaken for the message.
        let text = if field == "offset" { json!({field: value}).to_string() } else { json.to_owned() };
        checked = Checked { completion: Completion::Ok(value), text: Some(text) };
    }
    extra.map_or(Ok(checked), |name| Err(format!("it has the unknown key `{name}`")))
}

/// Describes the reply that an operation expects.
pub(super) fn schema(operation: &Operation) -> String {
    let field = operation.result.map(|(field, shape)| format!(", `{field}` ({})", shape.description()));
    format!(
        "the body must have only `type` (\"{}_ok\"), `in_reply_to`{} and optionally `msg_id`; or be an `error` with a `code`",
        operation.kind,
        field.unwrap_or_default()
    )
}

fn error(code: Option<i64>) -> Checked {
    let (completion, name) = match (DEFINITE_ERRORS.iter().find(|(known, _)| Some(*known) == code), code) {
        (Some((_, name)), _) => (Completion::Failed, (*name).to_owned()),
        (None, Some(0)) => (Completion::Unknown, "timeout".to_owned()),
        (None, Some(13)) => (Completion::Unknown, "crash".to_owned()),
        (None, Some(code)) => (Completion::Unknown, format!("error {code}")),
        (None, None) => (Completion::Unknown, "error without a code".to_owned()),
    };
    Checked { completion, text: Some(name) }
}

impl Shape {
    fn fits(self, value: &Value, request: &Value) -> bool {
        let values =
            |fits: &dyn Fn(&Value) -> bool| value.as_object().is_some_and(|map| map.values().all(fits));
        let is_pair = |pair: &Value| pair.as_array().is_some_and(|it| it.len() == 2 && it[0].is_i64());
        match self {
            Shape::Any => true,
            Shape::Integer => value.is_i64(),
            Shape::List | Shape::Offsets | Shape::Messages if value.is_null() => true,
            Shape::List => value.is_array(),
            Shape::Offsets => values(&Value::is_i64),
            Shape::Messages => {
                values(&|pairs| pairs.is_null() || pairs.as_array().is_some_and(|it| it.iter().all(is_pair)))
            }
            Shape::Transaction { reads_lists } => {
                let (Some(done), Some(asked)) = (value.as_array(), request.as_array()) else { return false };
                let matches = |(done, asked): (&Value, &Value)| match done.as_array().map(Vec::as_slice) {
                    Some([f, key, read]) if asked[0] == "r" => {
                        (f, key) == (&asked[0], &asked[1])
                            && (!reads_lists || Shape::List.fits(read, request))
                    }
                    _ => done == asked,
                };
                done.len() == asked.len() && done.iter().zip(asked).all(matches)
            }
        }
    }

    fn description(self) -> &'static str {
        match self {
            Shape::Any => "any JSON",
            Shape::Integer => "an integer",
            Shape::List => "a list",
            Shape::Offsets => "a map from keys to integers",
            Shape::Messages => "a map from keys to lists of [offset, message]",
            Shape::Transaction { reads_lists: false } => "the request's list with the reads filled in",
            Shape::Transaction { reads_lists: true } => "the request's list with a list or null in each read",
        }
    }
}

fn depth(value: &Value) -> usize {
    match value {
        Value::Array(values) => 1 + values.iter().map(depth).max().unwrap_or(0),
        Value::Object(values) => 1 + values.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_classified_or_refused() {
        let txn = Operation::with("txn", "txn", json!([["r", 1, null], ["append", 2, 3]]))
            .returning("txn", Shape::Transaction { reads_lists: true });
        let poll = Operation::with("poll", "offsets", json!({})).returning("msgs", Shape::Messages);
        for (operation, body, expected) in [
            (&txn, "'type':'txn_ok','msg_id':4,'txn':[['r',1,[7]],['append',2,3]]", "ok"),
            (&txn, "'type':'txn_ok','txn':[['r',1,7],['append',2,3]]", "`txn` is not"),
            (&txn, "'type':'txn_ok','txn':[['r',1,null],['append',2,4]]", "`txn` is not"),
            (&txn, "'type':'txn_ok','txn':[['r',1,null]]", "`txn` is not"),
            (&txn, "'type':'error','code':30,'anything':1", "failed"),
            (&txn, "'type':'error','code':13", "unknown"),
            (&txn, "'type':'error','code':1000", "unknown"),
            (&txn, "'type':'error'", "unknown"),
            (&poll, "'type':'poll_ok','msgs':{'a':[[0,'x']],'b':null}", "ok"),
            (&poll, "'type':'poll_ok','msgs':{'a':[0,1]}", "`msgs` is not"),
            (&poll, "'type':'poll_ok'", "it has no `msgs`"),
            (&poll, "'type':'poll','msgs':{}", "its `type`"),
            (&poll, "'type':'poll_ok','msgs':{},'offsets':{}", "it has the unknown key"),
        ] {
            let found = match check(operation, &format!("{{{}}}", body.replace('\'', "\"")))
                .map(|it| it.completion)
            {
                Ok(Completion::Ok(_)) => "ok".to_owned(),
                Ok(Completion::Failed) => "failed".to_owned(),
                Ok(Completion::Unknown) => "unknown".to_owned(),
                Err(problem) => problem,
            };
            assert!(found.starts_with(expected), "{body}: {found}");
        }
    }
}
