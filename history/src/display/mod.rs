//! Formats times, values and operations for messages and tables.

mod access;
mod excerpts;
mod notation;
mod timeline;
pub mod txn;

pub use access::{Access, AccessKind};
pub use excerpts::Excerpts;
pub(crate) use notation::Replacements;
pub use notation::{ClientName, Notation};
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

/// Returns a count with its noun: `1 key` or `2 keys`.
#[must_use]
pub fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Returns `once`, `twice` or `3 times`.
#[must_use]
pub fn times(count: usize) -> String {
    match count {
        1 => "once".to_owned(),
        2 => "twice".to_owned(),
        _ => format!("{count} times"),
    }
}

/// Returns the form of "to be" that agrees with a count.
pub(crate) fn is_or_are(count: usize) -> &'static str {
    if count == 1 { "is" } else { "are" }
}

/// Returns the values that an operation wrote, expected or found.
#[must_use]
pub fn values(operation: &Operation) -> Vec<&str> {
    let mut values = match &operation.call {
        Call::Read | Call::Delete => Vec::new(),
        Call::Write(value) | Call::Append(value) => vec![value.as_str()],
        Call::Cas { expected, new } => expected.iter().chain([new]).map(Value::as_str).collect(),
        Call::Txn(txn) => return txn::values(txn, operation.answer()),
    };
    values.extend(observed(operation).flatten().map(Value::as_str));
    values
}

/// Formats a time of a run as `12.550 s`. A history may come from a file, so its times go through its [`Notation`].
#[must_use]
pub fn moment(time_ns: u64) -> String {
    let ms = time_ns / 1_000_000;
    format!("{}.{:03} s", ms / 1000, ms % 1000)
}

/// Formats a duration as `212 ms`, `1.204 s`, `80 µs` or `7 ns`.
fn span(time_ns: u64) -> String {
    match time_ns {
        0..1_000 => format!("{time_ns} ns"),
        1_000..1_000_000 => format!("{} µs", time_ns / 1_000),
        1_000_000..1_000_000_000 => format!("{} ms", time_ns / 1_000_000),
        1_000_000_000.. => moment(time_ns),
    }
}

/// The length from which a message shortens a value, so that it fits on one line.
pub(crate) const SHOWN_CHARS_MAX: usize = 48;

/// Quotes a value that is not compared with another. [`Excerpts::of`] is for those that are.
pub(crate) fn quoted(text: &str) -> String {
    Excerpts::new([text], "", SHOWN_CHARS_MAX).quoted(text)
}

/// Returns ` from n2`, or an empty string if the node is unknown.
pub(crate) fn from_node(operation: &Operation) -> String {
    operation.node.as_ref().map_or_else(String::new, |node| format!(" from {node}"))
}

/// Like [`Excerpts::describe_call`], for the only operation whose values a sentence quotes.
pub(crate) fn describe_call(operation: &Operation, notation: &Notation) -> String {
    Excerpts::of(&[operation]).describe_call(operation, notation)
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
pub(crate) fn value_after(operation: &Operation) -> Option<Option<&Value>> {
    match (&operation.call, operation.answer()) {
        (Call::Write(value), _) | (Call::Cas { new: value, .. }, None | Some(Answer::CasDone)) => {
            Some(Some(value))
        }
        (Call::Delete, _) => Some(None),
        (Call::Read | Call::Append(_) | Call::Cas { .. } | Call::Txn(_), _) => None,
    }
}

/// Like [`Excerpts::describe_observation`], for the only operation whose values a sentence quotes.
pub(crate) fn describe_observation(operation: &Operation, notation: &Notation) -> String {
    Excerpts::of(&[operation]).describe_observation(operation, notation)
}

impl<'a> Excerpts<'a> {
    /// Prepares a sentence about these operations.
    pub(crate) fn of(operations: &[&'a Operation]) -> Self {
        Self::naming(operations, "")
    }

    /// Prepares a sentence about these operations, and about the keys or elements in `names`.
    pub(crate) fn naming(operations: &[&'a Operation], names: &str) -> Self {
        Self::new(operations.iter().flat_map(|operation| values(operation)), names, SHOWN_CHARS_MAX)
    }

    pub(crate) fn quoted(&self, text: &str) -> String {
        format!("{:?}", self.cut(text))
    }

    /// Quotes the result of a read, which is `nothing` for an absent key.
    pub(crate) fn shown(&self, value: Option<&str>) -> String {
        value.map_or_else(|| "nothing".to_owned(), |value| self.quoted(value))
    }

    /// Describes what a comparison found: `"a"`, or `the key absent`.
    pub(crate) fn found(&self, value: Option<&str>) -> String {
        value.map_or_else(|| "the key absent".to_owned(), |value| self.quoted(value))
    }

    /// Describes an operation as a noun phrase: `the write of "a" by c3`.
    pub(crate) fn describe_call(&self, operation: &Operation, notation: &Notation) -> String {
        let client = notation.client(operation.client);
        match &operation.call {
            Call::Read => format!("the read by {client}"),
            Call::Write(value) => format!("the write of {} by {client}", self.quoted(value)),
            Call::Append(value) => format!("the append of {} by {client}", self.quoted(value)),
            Call::Cas { expected, new } => {
                let expected = expected.as_ref().map_or_else(|| "absent".to_owned(), |it| self.quoted(it));
                format!("the compare-and-set from {expected} to {} by {client}", self.quoted(new))
            }
            Call::Delete => format!("the delete by {client}"),
            Call::Txn(_) => format!("transaction {} by {client}", operation.id),
        }
    }

    /// Describes an observation: `c4 read "a" at 12.550 s from n2`.
    pub(crate) fn describe_observation(&self, operation: &Operation, notation: &Notation) -> String {
        let client = notation.client(operation.client);
        let at = notation.moment(operation.invoked_ns);
        let node = from_node(operation);
        let seen = observed(operation).map(|seen| seen.map(Value::as_str));
        let cas = |detail: String| format!("a compare-and-set by {client} {detail}");
        let clause = match (&operation.call, seen) {
            (Call::Txn(_), _) => return txn::describe_observation(operation, self, notation),
            (Call::Cas { new, .. }, Some(seen)) if operation.answer() == Some(&Answer::CasDone) => match seen
            {
                Some(old) => format!("{client} replaced {} with {}", self.quoted(old), self.quoted(new)),
                None => cas(format!("found the key absent and wrote {}", self.quoted(new))),
            },
            (Call::Cas { .. }, Some(seen)) => cas(format!("found {}", self.found(seen))),
            (Call::Cas { expected: Some(expected), .. }, None) => {
                cas(format!("did not find the expected {}", self.quoted(expected)))
            }
            (Call::Cas { expected: None, .. }, None) => cas("found the key present".to_owned()),
            (_, Some(seen)) => format!("{client} read {}", self.shown(seen)),
            (_, None) => format!("{} took effect", self.describe_call(operation, notation)),
        };
        format!("{clause} at {at}{node}")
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
        assert_eq!(quoted(&"c1-1,".repeat(20)), "\"c1-1,c1-1,…c1-1,c1-1,c1-1,c1-1,c1-1,c1-1,\"");
        assert_eq!([0, 1, 2].map(|count| counted(count, "key")), ["0 keys", "1 key", "2 keys"]);
    }
}
