//! A common view of key-value operations and of the operations of any other model.

use std::borrow::Cow;

use ordeal_history::display::{Row, Status, txn};
use ordeal_history::{Answer, Call, Operation, Outcome, Value};

use super::escape::{head, tail};

/// Describes a call. Long values are shortened to their last `chars_max` characters.
#[must_use]
pub fn call_text(op: &Operation, chars_max: usize) -> String {
    op.call_text(chars_max)
}

/// Describes an outcome. It starts with a sign, so that colour is never the only cue.
#[must_use]
pub fn result_text(op: &Operation, chars_max: usize) -> String {
    op.result(chars_max)
}

/// The fields of an operation that cost nothing to compute.
#[derive(Clone, Copy)]
pub(super) struct Facts<'a> {
    pub id: u64,
    pub client: u32,
    pub function: &'a str,
    pub status: Status,
    pub invoked_ns: u64,
    pub returned_ns: Option<u64>,
    pub node: Option<&'a str>,
}

impl Facts<'_> {
    pub fn end_ns(self) -> u64 {
        self.returned_ns.unwrap_or(0).max(self.invoked_ns)
    }
}

/// An operation as reports show it.
pub(super) trait Entry {
    fn facts(&self) -> Facts<'_>;

    fn key(&self) -> Cow<'_, str>;

    fn argument(&self, chars_max: usize) -> String;

    fn result(&self, chars_max: usize) -> String;

    fn call_text(&self, chars_max: usize) -> String {
        let (function, argument) = (head(self.facts().function, FUNCTION_CHARS), self.argument(chars_max));
        if argument.is_empty() { function } else { format!("{function} {argument}") }
    }

    fn text(&self, chars_max: usize) -> String {
        format!("{} {}", self.call_text(chars_max), self.result(chars_max))
    }
}

/// Returns the CSS class of an outcome.
pub(super) fn class(status: Status) -> &'static str {
    match status {
        Status::Ok => "ok",
        Status::Failed => "failed",
        Status::Unknown => "unknown",
    }
}

const FUNCTION_CHARS: usize = 48;

impl Entry for Operation {
    fn facts(&self) -> Facts<'_> {
        Facts {
            id: self.id.0,
            client: self.client.0,
            function: match self.call {
                Call::Read => "read",
                Call::Write(_) => "write",
                Call::Append(_) => "append",
                Call::Cas { .. } => "cas",
                Call::Delete => "delete",
                Call::Txn(_) => "txn",
            },
            status: match self.returned {
                Some((_, Outcome::Ok(..))) => Status::Ok,
                Some((_, Outcome::Failed(_))) => Status::Failed,
                Some((_, Outcome::Unknown(_))) | None => Status::Unknown,
            },
            invoked_ns: self.invoked_ns,
            returned_ns: self.returned.as_ref().map(|(ns, _)| *ns),
            node: self.node.as_deref(),
        }
    }

    fn key(&self) -> Cow<'_, str> {
        Cow::Borrowed(&self.key)
    }

    fn argument(&self, chars_max: usize) -> String {
        match &self.call {
            Call::Read | Call::Delete => String::new(),
            Call::Write(value) | Call::Append(value) => tail(value, chars_max),
            Call::Cas { expected, new } => {
                format!("{} → {}", optional(expected.as_ref(), chars_max), tail(new, chars_max))
            }
            Call::Txn(call) => txn::asked(call),
        }
    }

    fn result(&self, chars_max: usize) -> String {
        let answer = match &self.returned {
            None => return "? (never returned)".to_owned(),
            Some((_, Outcome::Unknown(reason))) => return format!("? ({})", head(reason, chars_max)),
            Some((_, Outcome::Failed(reason))) => return format!("✗ ({})", head(reason, chars_max)),
            Some((_, Outcome::Ok(answer, _))) => answer,
        };
        match (answer, &self.call) {
            (Answer::Value(value), _) => format!("= {}", optional(value.as_ref(), chars_max)),
            (Answer::CasFailed(Some(found)), _) => format!("≠ {}", tail(found, chars_max)),
            (Answer::CasFailed(None), _) => "≠ (another value)".to_owned(),
            (Answer::CasFailedAbsent, _) => "≠ nothing".to_owned(),
            (Answer::Txn(result), Call::Txn(call)) => {
                format!("{} {}", if result.succeeded { "✓" } else { "≠" }, txn::answered(call, result))
            }
            (Answer::Done | Answer::CasDone | Answer::Txn(_), _) => "✓".to_owned(),
        }
    }
}

impl Entry for Row {
    fn facts(&self) -> Facts<'_> {
        let &Row { id, client, status, invoked_ns, returned_ns, .. } = self;
        Facts {
            id,
            client,
            function: &self.function,
            status,
            invoked_ns,
            returned_ns,
            node: self.node.as_deref(),
        }
    }

    fn key(&self) -> Cow<'_, str> {
        Cow::Owned(self.keys.join(", "))
    }

    fn argument(&self, chars_max: usize) -> String {
        head(&self.argument, chars_max)
    }

    fn result(&self, chars_max: usize) -> String {
        let sign = match self.status {
            Status::Ok if self.result.is_empty() || self.result == self.argument => return "✓".to_owned(),
            Status::Ok => '=',
            Status::Failed => '✗',
            Status::Unknown => '?',
        };
        format!("{sign} {}", head(&self.result, chars_max))
    }
}

fn optional(value: Option<&Value>, chars_max: usize) -> String {
    value.map_or("nothing".to_owned(), |value| tail(value, chars_max))
}
