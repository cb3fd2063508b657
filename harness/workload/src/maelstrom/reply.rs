//! Checks a reply against the schema of its request, and classifies errors.

use ordeal_lab::router::Fields;
use ordeal_system::op::{Completion, DEPTH_MAX, Op, is_storable};
use serde_json::Value;

use super::message;
use crate::integers::find_lookalike;

/// The error with which a node answers a read of an absent key.
pub(super) const NO_SUCH_KEY: &str = "key-does-not-exist";
/// The errors that mean that an operation did not happen. After any other, it may have.
const DEFINITE_ERRORS: [(i64, &str); 9] = [
    (1, "node-not-found"),
    (10, "not-supported"),
    (11, "temporarily-unavailable"),
    (12, "malformed-request"),
    (14, "abort"),
    (20, NO_SUCH_KEY),
    (21, "key-already-exists"),
    (22, "precondition-failed"),
    (30, "txn-conflict"),
];
/// The largest result, which keeps the history readable.
const BYTES_MAX: usize = 2 << 20;

/// A reply that fits its schema.
pub(super) struct Checked {
    pub(super) completion: Completion,
    /// The JSON of the result if it has one.
    pub(super) text: Option<String>,
}

/// Checks the body of a reply. An error says what is wrong with it.
pub(super) fn check(operation: &Op, body: &str) -> Result<Checked, String> {
    let (fields, expected) = (Fields::parse(body).map_err(|error| error.to_string())?, operation.f.as_str());
    match fields.text("type") {
        Some(kind) if kind == "error" => {
            return Ok(Checked { completion: error(fields.integer("code")), text: None });
        }
        Some(kind) if kind.strip_suffix("_ok") == Some(expected) => {}
        _ => return Err(format!("its `type` is not `{expected}_ok`")),
    }
    let field = message(operation).1;
    let is_known = |name: &&str| ["type", "msg_id", "in_reply_to"].contains(name) || field == Some(name);
    let extra = fields.names().find(|name| !is_known(name));
    let mut checked = Checked { completion: Completion::Ok(Value::Null), text: None };
    if let Some(field) = field {
        let json = fields.get(field).ok_or_else(|| format!("it has no `{field}`"))?;
        let value: Value = serde_json::from_str(json).map_err(|error| format!("`{field}`: {error}"))?;
        if json.len() > BYTES_MAX || !is_storable(&value) {
            return Err(format!("`{field}` exceeds 2 MiB or {DEPTH_MAX} levels of nesting"));
        }
        if !operation.result.fits(&value, &operation.value) {
            return Err(format!("`{field}` is not {}", operation.result.description));
        }
        // Maelstrom fails such a node too, but says that it has lost the integer. Only ids may have any type.
        if let Some(lookalike) = find_lookalike(&value).filter(|_| expected != "generate") {
            return Err(format!("`{field}` has {lookalike} in place of an integer"));
        }
        checked = Checked { completion: Completion::Ok(value), text: Some(json.to_owned()) };
    }
    extra.map_or(Ok(checked), |name| Err(format!("it has the unknown key `{name}`")))
}

/// Describes the reply that an operation expects.
pub(super) fn schema(operation: &Op) -> String {
    let field = message(operation).1.map(|field| format!(", `{field}` ({})", operation.result.description));
    format!(
        "the body must have only `type` (\"{}_ok\"), `in_reply_to`{} and optionally `msg_id`; or be an `error` with a `code`",
        operation.f,
        field.unwrap_or_default()
    )
}

fn error(code: Option<i64>) -> Completion {
    match (DEFINITE_ERRORS.iter().find(|(definite, _)| Some(*definite) == code), code) {
        (Some((_, name)), _) => Completion::Failed((*name).to_owned()),
        (None, Some(0)) => Completion::Unknown("timeout".to_owned()),
        (None, Some(13)) => Completion::Unknown("crash".to_owned()),
        (None, Some(code)) => Completion::Unknown(format!("error {code}")),
        (None, None) => Completion::Unknown("error without a code".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::maelstrom::kafka::MESSAGES;
    use crate::maelstrom::keyed::COMPLETED_LISTS;

    #[test]
    fn replies_are_classified_or_refused() {
        let txn = Op::new("txn", json!([["r", 1, null], ["append", 2, 3]])).returning(COMPLETED_LISTS);
        let poll = Op::new("poll", json!({})).returning(MESSAGES);
        for (operation, body, expected) in [
            (&txn, "'type':'txn_ok','msg_id':4,'txn':[['r',1,[7]],['append',2,3]]", "ok"),
            (&txn, "'type':'txn_ok','txn':[['r',1,7],['append',2,3]]", "`txn` is not"),
            (&txn, "'type':'txn_ok','txn':[['r',1,null],['append',2,4]]", "`txn` is not"),
            (&txn, "'type':'txn_ok','txn':[['r',1,null]]", "`txn` is not"),
            (&txn, "'type':'txn_ok','txn':[['r',1,['7']],['append',2,3]]", "`txn` has \"7\" in place"),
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
                Ok(Completion::Failed(_)) => "failed".to_owned(),
                Ok(_) => "unknown".to_owned(),
                Err(problem) => problem,
            };
            assert!(found.starts_with(expected), "{body}: {found}");
        }
    }
}
