//! Formats times, values and operations for messages and tables.

mod timeline;
pub mod txn;

pub use timeline::{Row, Status, Timeline};

use crate::operation::{Answer, Call, Operation, Value};

/// Escapes control characters and bidirectional overrides, so that text from a file cannot drive a terminal
/// or forge a line of output.
#[must_use]
pub fn printable(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for char in text.chars() {
        if char.is_control() || matches!(char, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}') {
            escaped += &format!("\\u{:04x}", u32::from(char));
        } else {
            escaped.push(char);
        }
    }
    escaped
}

/// Quotes a text as one word for a shell, for use in a hint.
#[must_use]
pub fn shell_word(text: &str) -> String {
    let is_plain = |char: char| char.is_alphanumeric() || "-_.:/,+@%=".contains(char);
    if !text.is_empty() && text.chars().all(is_plain) {
        text.to_owned()
    } else if printable(text) == text {
        format!("'{}'", text.replace('\'', r"'\''"))
    } else {
        format!("$'{}'", printable(&text.replace('\\', r"\\").replace('\'', r"\'")))
    }
}

/// Returns the kind of a call as a noun.
#[must_use]
pub fn call_name(call: &Call) -> &'static str {
    match call {
        Call::Read => "read",
        Call::Write(_) => "write",
        Call::Append(_) => "append",
        Call::Cas { .. } => "compare-and-set",
        Call::Delete => "delete",
        Call::Txn(_) => "transaction",
    }
}

/// Cuts a text after `chars_max` characters and marks the cut.
#[must_use]
pub fn shortened(text: &str, chars_max: usize) -> String {
    text.char_indices()
        .nth(chars_max)
        .map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}

/// Formats a time as `12.550 s`.
#[must_use]
pub fn moment(time_ns: u64) -> String {
    let ms = time_ns / 1_000_000;
    format!("{}.{:03} s", ms / 1000, ms % 1000)
}

/// Formats a duration as `212 ms`, `1.204 s`, `80 µs` or `7 ns`.
pub(crate) fn span(time_ns: u64) -> String {
    match time_ns {
        0..1_000 => format!("{time_ns} ns"),
        1_000..1_000_000 => format!("{} µs", time_ns / 1_000),
        1_000_000..1_000_000_000 => format!("{} ms", time_ns / 1_000_000),
        1_000_000_000.. => moment(time_ns),
    }
}

/// The most characters of a value that a message shows, so that it fits on one line.
const SHOWN_CHARS_MAX: usize = 48;

/// Quotes a value. A long one is cut to its end, where appends differ.
pub(crate) fn quoted(text: &str) -> String {
    let surplus = text.chars().count().saturating_sub(SHOWN_CHARS_MAX);
    if surplus == 0 {
        return format!("{text:?}");
    }
    let end: String = text.chars().skip(surplus).collect();
    format!("\"…{}", &format!("{end:?}")[1..])
}

/// Quotes a value, or returns `nothing` for an absent key.
pub(crate) fn shown(value: Option<&Value>) -> String {
    value.map_or_else(|| "nothing".to_owned(), |value| quoted(value))
}

/// Returns ` from n2`, or an empty string if the node is unknown.
pub(crate) fn from_node(operation: &Operation) -> String {
    operation.node.as_ref().map_or_else(String::new, |node| format!(" from {node}"))
}

/// Describes an operation as a noun phrase: `the write of "a" by c3`.
pub(crate) fn deed(operation: &Operation) -> String {
    let client = operation.client;
    match &operation.call {
        Call::Read => format!("the read by {client}"),
        Call::Write(value) => format!("the write of {} by {client}", quoted(value)),
        Call::Append(value) => format!("the append of {} by {client}", quoted(value)),
        Call::Cas { expected, new } => {
            format!("the compare-and-set from {} to {} by {client}", shown(expected.as_ref()), quoted(new))
        }
        Call::Delete => format!("the delete by {client}"),
        Call::Txn(_) => format!("the transaction {} by {client}", operation.id),
    }
}

/// Returns the value that a completed operation observed: `Some(None)` for an absent key, and `None` if it
/// reveals no value.
pub(crate) fn observed(operation: &Operation) -> Option<Option<&Value>> {
    match (operation.answer()?, &operation.call) {
        (Answer::Value(value), _) => Some(value.as_ref()),
        (Answer::CasDone, Call::Cas { expected, .. }) => Some(expected.as_ref()),
        (Answer::CasFailed(Some(found)), _) => Some(Some(found)),
        (Answer::CasFailedAbsent, _) => Some(None),
        (Answer::CasFailed(None) | Answer::Done | Answer::CasDone | Answer::Txn(_), _) => None,
    }
}

/// Returns the value after an operation takes effect: `Some(None)` for an absent key, and `None` if it is
/// unchanged or depends on the previous value.
pub(crate) fn left_behind(operation: &Operation) -> Option<Option<&Value>> {
    match (&operation.call, operation.answer()) {
        (Call::Write(value), _) | (Call::Cas { new: value, .. }, None | Some(Answer::CasDone)) => {
            Some(Some(value))
        }
        (Call::Delete, _) => Some(None),
        (Call::Read | Call::Append(_) | Call::Cas { .. } | Call::Txn(_), _) => None,
    }
}

/// Describes an observation: `c4 read "a" at 12.550 s from n2`.
pub(crate) fn sight(operation: &Operation) -> String {
    let seen = observed(operation).map_or_else(|| "something".to_owned(), shown);
    let (client, at, node) = (operation.client, moment(operation.invoked_ns), from_node(operation));
    match (&operation.call, operation.answer()) {
        (Call::Cas { new, .. }, Some(Answer::CasDone)) => {
            format!("{client} replaced {seen} by {} at {at}{node}", quoted(new))
        }
        (Call::Cas { .. }, _) => format!("a compare-and-set by {client} found {seen} at {at}{node}"),
        (Call::Txn(_), _) => txn::sight(operation),
        (Call::Read | Call::Write(_) | Call::Append(_) | Call::Delete, _) => {
            format!("{client} read {seen} at {at}{node}")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_and_values_are_formatted() {
        assert_eq!(moment(12_550_400_000), "12.550 s");
        assert_eq!(span(212_900_000), "212 ms");
        assert_eq!(span(1_204_000_000), "1.204 s");
        assert_eq!(span(80_000), "80 µs");
        assert_eq!(quoted("a\"b"), r#""a\"b""#);
        let long = "c1-1,".repeat(20);
        assert!(quoted(&long).starts_with("\"…"), "{}", quoted(&long));
        assert!(quoted(&long).ends_with("c1-1,\""), "{}", quoted(&long));
        assert_eq!(shown(None), "nothing");
    }
}
