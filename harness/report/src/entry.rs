//! A common view of key-value operations and of the operations of any other model.

use ordeal_base::text::head;
use ordeal_history::display::{self, Access, Excerpts, Row, Status, txn};
use ordeal_history::{Answer, Call, History, OpId, Operation, Outcome, Value};
use ordeal_results::verdict::Failing;

use super::errors::error_excerpt;

/// Describes a call. Long values are shortened to their last `chars_max` characters.
#[must_use]
pub fn call_text(op: &Operation, chars_max: usize) -> String {
    op.call_with(&op.excerpts(chars_max))
}

/// Describes an outcome. It starts with a sign, so that colour is never the only cue.
#[must_use]
pub fn result_text(op: &Operation, chars_max: usize) -> String {
    op.result_with(&op.excerpts(chars_max))
}

/// Returns the operations of a violation in ascending order, each with the texts of its call and its outcome. Values of more
/// than `chars_max` characters are shortened around the elements that the explanation turns on.
#[must_use]
pub fn failing_rows<'a>(
    failing: &Failing,
    history: &'a History,
    chars_max: usize,
) -> Vec<(&'a Operation, String, String)> {
    let operations = Vec::from_iter(failing.all().into_iter().filter_map(|id| history.operation(OpId(id))));
    let explanation = format!("{} {}", failing.sentence, failing.reasons(history).join(" "));
    let excerpts = Excerpts::new(operations.iter().flat_map(|op| op.values()), &explanation, chars_max);
    operations.iter().map(|&op| (op, op.call_with(&excerpts), op.result_with(&excerpts))).collect()
}

/// The fields of an operation that cost nothing to compute.
#[derive(Clone, Copy)]
pub struct Facts<'a> {
    pub id: u64,
    pub client: u32,
    pub function: &'a str,
    pub status: Status,
    pub invoked_ns: u64,
    pub returned_ns: Option<u64>,
    /// The node that replied, or else the one that its error names.
    pub node: Option<&'a str>,
}

impl Facts<'_> {
    pub fn end_ns(self) -> u64 {
        self.returned_ns.unwrap_or(0).max(self.invoked_ns)
    }
}

/// An operation as reports show it.
pub trait Entry {
    fn facts(&self) -> Facts<'_>;

    fn accesses(&self) -> Vec<Access>;

    /// Returns the error of an operation that did not succeed. It may be empty.
    fn error(&self) -> Option<&str>;

    /// Returns the texts that may need shortening.
    fn values(&self) -> Vec<&str>;

    fn argument_with(&self, excerpts: &Excerpts<'_>) -> String;

    fn result_with(&self, excerpts: &Excerpts<'_>) -> String;

    /// Shortens its values for an operation that is shown by itself.
    fn excerpts(&self, chars_max: usize) -> Excerpts<'_>;

    /// Returns its argument and its result.
    fn texts(&self, excerpts: &Excerpts<'_>) -> [String; 2] {
        [self.argument_with(excerpts), self.result_with(excerpts)]
    }

    fn call_with(&self, excerpts: &Excerpts<'_>) -> String {
        let (function, argument) =
            (head(self.facts().function, FUNCTION_CHARS), self.argument_with(excerpts));
        if argument.is_empty() { function } else { format!("{function} {argument}") }
    }

    fn text(&self, excerpts: &Excerpts<'_>) -> String {
        format!("{} {}", self.call_with(excerpts), self.result_with(excerpts))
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

/// Whether a text is the number of a node, such as `n2`.
pub(super) fn is_node(text: &str) -> bool {
    text.strip_prefix('n').is_some_and(|number| number.parse::<u32>().is_ok())
}

const FUNCTION_CHARS: usize = 48;
const NEVER_RETURNED: &str = "never returned";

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
            node: self.node.as_deref().or_else(|| node_in(self.error()?)),
        }
    }

    fn accesses(&self) -> Vec<Access> {
        Access::of_operation(self)
    }

    fn error(&self) -> Option<&str> {
        match &self.returned {
            Some((_, Outcome::Ok(..))) => None,
            Some((_, Outcome::Failed(error) | Outcome::Unknown(error))) => Some(error),
            None => Some(NEVER_RETURNED),
        }
    }

    fn values(&self) -> Vec<&str> {
        display::values(self)
    }

    fn excerpts(&self, chars_max: usize) -> Excerpts<'_> {
        Excerpts::new([], "", chars_max)
    }

    fn argument_with(&self, excerpts: &Excerpts<'_>) -> String {
        match &self.call {
            Call::Read | Call::Delete => String::new(),
            Call::Write(value) | Call::Append(value) => shown(value, excerpts),
            Call::Cas { expected, new } => {
                format!("{} → {}", optional(expected.as_ref(), excerpts), shown(new, excerpts))
            }
            Call::Txn(call) => txn::describe_txn_with(call, excerpts),
        }
    }

    fn result_with(&self, excerpts: &Excerpts<'_>) -> String {
        let unsuccessful =
            |sign, reason: &str| format!("{sign} ({})", error_excerpt(reason, excerpts.chars_max()));
        let answer = match &self.returned {
            None => return unsuccessful('?', NEVER_RETURNED),
            Some((_, Outcome::Unknown(reason))) => return unsuccessful('?', reason),
            Some((_, Outcome::Failed(reason))) => return unsuccessful('✗', reason),
            Some((_, Outcome::Ok(answer, _))) => answer,
        };
        match (answer, &self.call) {
            (Answer::Value(value), _) => format!("= {}", optional(value.as_ref(), excerpts)),
            (Answer::CasFailed(Some(found)), _) => format!("≠ {}", shown(found, excerpts)),
            (Answer::CasFailed(None), _) => "≠ (another value)".to_owned(),
            (Answer::CasFailedAbsent, _) => "≠ nothing".to_owned(),
            (Answer::Txn(result), Call::Txn(call)) => {
                format!(
                    "{} {}",
                    if result.succeeded { "✓" } else { "≠" },
                    txn::describe_result_with(call, result, excerpts)
                )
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
            node: self.node.as_deref().or_else(|| node_in(self.error()?)),
        }
    }

    fn accesses(&self) -> Vec<Access> {
        Access::of_row(self)
    }

    fn error(&self) -> Option<&str> {
        match self.status {
            Status::Ok => None,
            _ if self.returned_ns.is_none() => Some(NEVER_RETURNED),
            Status::Failed | Status::Unknown => Some(&self.result),
        }
    }

    fn values(&self) -> Vec<&str> {
        vec![&self.argument, &self.result]
    }

    fn excerpts(&self, chars_max: usize) -> Excerpts<'_> {
        Excerpts::new(self.values(), "", chars_max)
    }

    fn argument_with(&self, excerpts: &Excerpts<'_>) -> String {
        excerpts.cut(&self.argument)
    }

    fn result_with(&self, excerpts: &Excerpts<'_>) -> String {
        match self.status {
            Status::Ok if self.result.is_empty() || self.result == self.argument => "✓".to_owned(),
            Status::Ok => format!("= {}", excerpts.cut(&self.result)),
            Status::Failed => format!("✗ {}", error_excerpt(&self.result, excerpts.chars_max())),
            Status::Unknown => format!("? {}", error_excerpt(&self.result, excerpts.chars_max())),
        }
    }
}

/// A history records the node only with a success. One part of an error begins with it, as in `n2: timed out` or
/// `n2 refuses: the disk is full`.
fn node_in(error: &str) -> Option<&str> {
    error.split(": ").filter_map(|part| part.split(' ').next()).find(|word| is_node(word))
}

fn optional(value: Option<&Value>, excerpts: &Excerpts<'_>) -> String {
    value.map_or("nothing".to_owned(), |value| shown(value, excerpts))
}

/// Shortens a value. It is quoted only if it would otherwise look like no value at all.
fn shown(value: &str, excerpts: &Excerpts<'_>) -> String {
    if matches!(value, "" | "nothing") { format!("{value:?}") } else { excerpts.cut(value) }
}
