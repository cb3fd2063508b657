//! The usual words for functions, outcomes and absent values.
//!
//! An operation counts as failed only on a word that says that it had no effect. A script that writes `error` or `failed`
//! has usually caught an exception, and cannot know, so such an outcome is unknown.

use std::borrow::Cow;

use super::Audience;
use crate::formats::Form;
use crate::formats::columns::{Meaning, simplified};

/// No listed word is longer, even with punctuation.
const WORD_BYTES_MAX: usize = 24;

/// Returns a cell as the user would quote it.
pub(super) fn text(cell: &Form) -> Cow<'_, str> {
    match cell {
        Form::Nil => "".into(),
        _ => cell.name().map_or_else(|| cell.to_string().into(), |name| name.trim().into()),
    }
}

/// Whether programs write this into a cell that they have nothing for.
#[inline]
pub(super) fn is_blank(cell: &Form) -> bool {
    match cell {
        Form::Nil => true,
        Form::Text(text) => {
            matches!(text.trim_ascii(), "" | "-" | "n/a" | "N/A") || is_null(text.trim_ascii())
        }
        _ => false,
    }
}

/// Whether some language prints its null like this.
pub(super) fn is_null(text: &str) -> bool {
    matches!(text, "null" | "NULL" | "nil" | "<nil>" | "None" | "NA")
}

/// Whether Go writes this for a field that was never set.
#[inline]
pub(super) fn is_zero(cell: &Form) -> bool {
    match cell {
        Form::Int(0) | Form::Bool(false) => true,
        Form::Map(fields) => fields.iter().all(|(_, value)| is_zero(value)),
        _ => is_blank(cell) || matches!(cell.name(), Some("False" | "FALSE")),
    }
}

/// Reads a flag.
pub(super) fn truth(cell: &Form) -> Option<bool> {
    match cell {
        Form::Bool(truth) => Some(*truth),
        Form::Int(number @ (0 | 1)) => Some(*number == 1),
        _ => match short(cell)?.as_str() {
            "true" | "yes" | "t" | "y" | "ok" | "success" | "done" => Some(true),
            "false" | "no" | "f" | "n" => Some(false),
            _ => None,
        },
    }
}

/// Returns the meaning of a listed word.
pub(super) fn listed(cell: &Form) -> Option<Meaning> {
    match short(cell)?.as_str() {
        "ok" | "success" | "succeeded" | "successful" | "done" | "completed" | "committed" | "true"
        | "ack" | "acked" | "acknowledged" | "applied" | "stored" | "written" | "deleted" | "swapped"
        | "found" | "hit" | "value" => Some(Meaning::Ok),
        "notfound" | "keynotfound" | "nokey" | "errnokey" | "nosuchkey" | "keydoesnotexist"
        | "errnotfound" | "errkeynotfound" | "absent" | "missing" | "miss" | "empty" => Some(Meaning::Absent),
        "mismatch" | "casmismatch" | "casfailed" | "comparefailed" | "preconditionfailed" | "notswapped"
        | "versionmismatch" | "errversion" => Some(Meaning::Mismatch),
        "fail" | "aborted" | "rejected" | "refused" => Some(Meaning::Fail),
        "info" | "unknown" | "indeterminate" | "uncertain" | "ambiguous" | "maybe" | "pending"
        | "timeout" | "timedout" | "error" | "err" | "failed" | "failure" | "false" => Some(Meaning::Unknown),
        _ => None,
    }
}

/// Returns the meaning of a status, which may also be a flag, an HTTP code or the text of an error.
pub(super) fn status(cell: &Form) -> Option<Meaning> {
    match cell {
        Form::Bool(true) | Form::Int(200..300) => Some(Meaning::Ok),
        Form::Int(404) => Some(Meaning::Absent),
        Form::Bool(false) | Form::Int(408 | 429 | 500..600) => Some(Meaning::Unknown),
        _ if let Some(meaning) = listed(cell) => Some(meaning),
        _ if is_error(cell) && hidden_answer(cell).is_none() => Some(Meaning::Unknown),
        _ => None,
    }
}

/// Returns the answer that the text of an error may stand for.
pub(super) fn hidden_answer(cell: &Form) -> Option<Meaning> {
    if matches!(cell, Form::Int(409 | 412)) {
        return Some(Meaning::Mismatch);
    }
    let text = simplified(&text(cell));
    let has = |parts: &[&str]| parts.iter().any(|part| text.contains(part));
    if has(&["leader", "host", "route"]) {
        None
    } else if has(&["notfound", "nokey", "nosuchkey", "notexist", "keymissing", "missingkey"]) {
        Some(Meaning::Absent)
    } else if has(&["mismatch", "precondition", "version", "compare"]) {
        Some(Meaning::Mismatch)
    } else {
        None
    }
}

pub(super) fn is_error(cell: &Form) -> bool {
    const PARTS: [&str; 9] =
        ["error", "exception", "fail", "unavailable", "leader", "connection", "cancel", "unreachable", "eof"];
    let text = simplified(cell.name().unwrap_or_default());
    text.starts_with("err") || PARTS.iter().any(|part| text.contains(part)) || mentions_timeout(cell)
}

/// Whether the result of a read is the text of an error. That test is stricter, since a value may be any text.
pub(super) fn begins_as_error(text: &str) -> bool {
    let starts_with = |start: &str| text.get(..start.len()).is_some_and(|it| it.eq_ignore_ascii_case(start));
    let is_go_error = text.strip_prefix("Err").is_some_and(|rest| rest.starts_with(char::is_uppercase));
    is_go_error
        || ["error", "err:", "err ", "exception", "timeout", "timed out", "timed_out"]
            .into_iter()
            .any(starts_with)
}

pub(super) fn mentions_timeout(error: &Form) -> bool {
    let text = simplified(&text(error));
    ["timeout", "timedout", "deadline"].iter().any(|word| text.contains(word))
}

/// Whether the result of a read may say that there was no value.
pub(super) fn says_absent(cell: &Form) -> bool {
    is_blank(cell)
        || listed(cell) == Some(Meaning::Absent)
        || matches!(short(cell).as_deref(), Some("nil" | "null" | "none" | "undefined"))
}

/// Returns the name that the built-in models have for a function such as `GET` or `CompareAndSwap`.
pub(super) fn function(word: &str, audience: Audience) -> Option<&'static str> {
    const NAMES: [&str; 27] = [
        "read",
        "get",
        "r",
        "write",
        "put",
        "w",
        "cas",
        "append",
        "delete",
        "txn",
        "add",
        "remove",
        "enqueue",
        "dequeue",
        "drain",
        "acquire",
        "release",
        "transfer",
        "ack",
        "list",
        "open",
        "watch",
        "echo",
        "generate",
        "send",
        "poll",
        "broadcast",
    ];
    match (simplified(word).as_str(), audience) {
        ("push" | "offer" | "put" | "send" | "publish" | "produce", Audience::Queues) | ("enq", _) => {
            Some("enqueue")
        }
        ("pop" | "poll" | "take" | "get" | "receive" | "consume", Audience::Queues) | ("deq", _) => {
            Some("dequeue")
        }
        ("insert", Audience::Sets) | ("inc" | "incr" | "increment", Audience::Counters) => Some("add"),
        ("delete" | "del", Audience::Sets) => Some("remove"),
        ("remove", Audience::Keys) | ("del" | "d", _) => Some("delete"),
        ("lock", Audience::Locks) => Some("acquire"),
        ("unlock", Audience::Locks) => Some("release"),
        ("set", _) => Some("write"),
        ("finalread", _) => Some("final-read"),
        ("compareandswap" | "compareandset", _) => Some("cas"),
        (name, _) => NAMES.into_iter().find(|known| *known == name),
    }
}

/// Returns the model to which a function clearly belongs, if only that knows it by this name.
pub(super) fn model_of(word: &str) -> Option<&'static str> {
    match simplified(word).as_str() {
        "push" | "pop" | "offer" | "produce" | "consume" => Some("queue"),
        "inc" | "incr" | "increment" => Some("counter"),
        "lock" | "unlock" => Some("mutex"),
        _ => None,
    }
}

/// Whether the only field of an object names a function or its reply, as `Put` and `ReadOk` do.
pub(super) fn is_variant(field: &str) -> bool {
    field.starts_with(char::is_uppercase) && function(field.trim_suffix("Ok"), Audience::Others).is_some()
}

/// Returns a cell in the spelling of the lists, if it can be in one. Most values are ruled out at once.
fn short(cell: &Form) -> Option<String> {
    let name = cell.name()?;
    if name.len() > WORD_BYTES_MAX || name.bytes().any(|byte| byte.is_ascii_digit()) {
        return None;
    }
    Some(simplified(name))
}
