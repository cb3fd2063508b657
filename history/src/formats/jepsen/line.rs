//! One entry of a Jepsen history: an invocation or a completion.

use super::dialect::Dialect;
use crate::formats::edn::parser::{Fields, Parsed, Parser};
use crate::formats::edn::plain;
use crate::formats::edn::value::Form;
use crate::formats::error::{ParseError, Place};
use crate::formats::time::Stamp;

/// Marks a read that ran after the system had healed.
pub(super) const FINAL_FIELD: &str = "final?";

// Fields that make an exported history read back unchanged. Other tools ignore them.
/// The value that a failed cas found: `[]` if unknown, `[nil]` if the key was absent.
pub(super) const FOUND_FIELD: &str = "ordeal/found";
/// The client behind a renumbered process.
pub(crate) const CLIENT_FIELD: &str = "ordeal/client";
pub(super) const CREATED_FIELD: &str = "ordeal/made";
pub(super) const REPLACED_FIELD: &str = "ordeal/replaced";
pub(super) const SEEN_FIELD: &str = "ordeal/seen";
/// The id of an operation of one of our own files. It is never written.
pub(crate) const ID_FIELD: &str = "ordeal/op";
/// Turns off the inference of [`super::layout`].
pub(super) const EXACT_FIELD: &str = "ordeal/exact";

/// The `:type` of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Invoke,
    Ok,
    Fail,
    Info,
}

impl Kind {
    pub(crate) fn of(form: &Form) -> Result<Kind, String> {
        let kind = match form.name().map(|name| name.trim_prefix(':')) {
            Some("invoke") => Kind::Invoke,
            Some("ok") => Kind::Ok,
            Some("fail") => Kind::Fail,
            Some("info") => Kind::Info,
            _ => return Err(format!(":type is {form}, expected :invoke, :ok, :fail or :info")),
        };
        Ok(kind)
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Kind::Invoke => "invoke",
            Kind::Ok => "ok",
            Kind::Fail => "fail",
            Kind::Info => "info",
        }
    }
}

/// The `:f` of an entry, if some model has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Function {
    Read,
    Write,
    Cas,
    Append,
    Delete,
    Txn,
    Add,
    Remove,
    Enqueue,
    Dequeue,
    Drain,
    Acquire,
    Release,
    Transfer,
    Other,
}

impl Function {
    pub(crate) fn of(f: &Form) -> Function {
        match f.name().map_or("", |name| name.trim_prefix(':')) {
            "read" | "get" | "r" | "final-read" => Function::Read,
            "write" | "put" | "w" => Function::Write,
            "cas" => Function::Cas,
            "append" => Function::Append,
            "delete" | "d" => Function::Delete,
            "txn" => Function::Txn,
            "add" => Function::Add,
            "remove" => Function::Remove,
            "enqueue" => Function::Enqueue,
            "dequeue" => Function::Dequeue,
            "drain" => Function::Drain,
            "acquire" => Function::Acquire,
            "release" => Function::Release,
            "transfer" => Function::Transfer,
            _ => Function::Other,
        }
    }

    /// Whether the operation is meaningless without an argument.
    pub(crate) fn has_argument(self) -> bool {
        use Function::{Add, Append, Cas, Enqueue, Remove, Transfer, Txn, Write};
        matches!(self, Write | Cas | Append | Txn | Add | Remove | Enqueue | Transfer)
    }

    /// Whether a successful completion is meaningless without a result.
    pub(crate) fn has_result(self) -> bool {
        matches!(self, Function::Read | Function::Dequeue | Function::Drain | Function::Txn)
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Line {
    pub(crate) place: Place,
    /// `nil` if the entry names no process.
    pub(crate) process: Form,
    pub(crate) kind: Kind,
    pub(crate) f: Form,
    /// `None` if the field is missing, which is not the same as `nil`.
    pub(crate) value: Option<Form>,
    pub(crate) time_ns: Option<u64>,
    pub(crate) index: Option<u64>,
    /// All other fields, such as `:key`, `:error` and `:node`.
    pub(crate) others: Vec<(String, Form)>,
}

impl Default for Line {
    fn default() -> Self {
        Line {
            place: Place::START,
            process: Form::Nil,
            kind: Kind::Info,
            f: Form::Nil,
            value: None,
            time_ns: None,
            index: None,
            others: Vec::new(),
        }
    }
}

impl Line {
    /// Overwrites the line with a map such as `{:process 0, :type :invoke, :f :read, :value nil}`.
    pub(super) fn parse(&mut self, parser: &mut Parser<'_>, dialect: &Dialect) -> Parsed<()> {
        let place = parser.place();
        let invalid = |detail: String| Box::new(ParseError::invalid(place, detail));
        (self.place, self.value) = (place, None);
        self.others.clear();
        let mut entry =
            Entry { line: self, dialect, process: None, kind: None, f: None, time: None, index: None };
        let is_map = parser.fields(&mut entry)?;
        let Entry { process, kind, f, time, index, .. } = entry;
        self.index = index.and_then(|index| u64::try_from(index.integer()?).ok());
        if !is_map {
            return Err(invalid("an operation is a map with :process, :type, :f and :value".to_owned()));
        }
        self.kind = kind
            .as_ref()
            .map_or_else(|| Err("the map has no :type".to_owned()), Kind::of)
            .map_err(invalid)?;
        self.process = process.unwrap_or_default();
        self.f = match f {
            // Elle needs no `:f`.
            None | Some(Form::Nil) if self.kind != Kind::Invoke || self.value().parts().is_some() => {
                Form::keyword("txn")
            }
            None => return Err(invalid("the map has no :f".to_owned())),
            Some(f) => f,
        };
        let time_ns =
            Stamp::of_form(time.as_ref().unwrap_or(&Form::Nil)).and_then(|stamp| stamp.to_ns(dialect.unit()));
        self.time_ns = time_ns.map_err(|detail| invalid(format!(":time {detail}")))?;
        Ok(())
    }

    /// Returns the value, or `nil` if there is none.
    pub(crate) fn value(&self) -> &Form {
        self.value.as_ref().unwrap_or(&Form::Nil)
    }

    /// Returns a field of `others`, unless it is `nil`.
    pub(crate) fn other(&self, name: &str) -> Option<&Form> {
        self.others.iter().find(|(other, form)| other == name && !form.is_nil()).map(|(_, form)| form)
    }

    /// Rewrites a cas of `[key old new]` as `[key [old new]]`.
    pub(crate) fn nest_cas(&mut self, function: Function) {
        if let (Function::Cas, Some(Form::Vector(parts))) = (function, &mut self.value)
            && parts.len() == 3
        {
            let change = parts.split_off(1);
            parts.push(Form::Vector(change));
        }
    }

    /// Whether the line belongs to a read that ran after the system had healed, if it says so.
    pub(super) fn final_mark(&self) -> Option<bool> {
        if matches!(self.f.name(), Some("final-read" | ":final-read")) {
            return Some(true);
        }
        let mark = self.other(FINAL_FIELD).or_else(|| self.other("final"))?;
        Some(!matches!(mark, Form::Bool(false) | Form::Int(0)) && mark.name() != Some("false"))
    }

    /// Removes a field of `others`, unless it is `nil`.
    pub(super) fn take(&mut self, name: &str) -> Option<Form> {
        let (_, form) = self.others.iter_mut().find(|(other, form)| other == name && !form.is_nil())?;
        Some(std::mem::take(form))
    }

    pub(crate) fn with(mut self, name: &str, form: Form) -> Line {
        self.others.push((name.to_owned(), form));
        self
    }
}

pub(crate) fn is_nemesis(process: &Form) -> bool {
    !matches!(process, Form::Int(_)) && process.to_string().contains("nemesis")
}

/// A line that is being parsed, with the fields that are interpreted at its end.
struct Entry<'a> {
    line: &'a mut Line,
    dialect: &'a Dialect,
    process: Option<Form>,
    kind: Option<Form>,
    f: Option<Form>,
    time: Option<Form>,
    index: Option<Form>,
}

impl Fields for Entry<'_> {
    fn parse_value(&mut self, name: &[u8], parser: &mut Parser<'_>) -> Parsed<()> {
        let field = self.dialect.translate(name);
        let is_fault = field == b"value" && self.process.as_ref().is_some_and(is_nemesis);
        let slot = match field {
            b"process" => &mut self.process,
            b"type" => &mut self.kind,
            b"f" => &mut self.f,
            b"value" => &mut self.line.value,
            b"time" => &mut self.time,
            b"index" => return parser.form().map(|form| self.index = Some(form)),
            b"key" => return parser.form().map(|form| self.line.others.push(("key".to_owned(), form))),
            // Another field has taken the name of this one.
            b"" if !name.is_empty() => return parser.lenient_form().map(drop),
            _ => {
                let form = parser.lenient_form()?;
                self.line.others.push((String::from_utf8_lossy(name).into_owned(), form));
                return Ok(());
            }
        };
        if slot.is_some() {
            let detail = format!("the map has :{} twice", String::from_utf8_lossy(name));
            return Err(Box::new(ParseError::invalid(self.line.place, detail)));
        }
        *slot = Some(match field {
            b"time" => parser.exact_form()?,
            _ if is_fault => parser.lenient_form()?,
            _ => parser.form()?,
        });
        Ok(())
    }

    /// Expects the fields in the order in which Jepsen writes them, which spares it a search for their names.
    #[inline(always)]
    fn take_plain<'a>(&mut self, mut text: &'a [u8]) -> &'a [u8] {
        if !self.dialect.has_jepsens_names() {
            return text;
        }
        loop {
            let length = text.len();
            take_scalar(&mut text, b":index ", &mut self.index);
            take_scalar(&mut text, b":time ", &mut self.time);
            take_scalar(&mut text, b":type ", &mut self.kind);
            take_scalar(&mut text, b":process ", &mut self.process);
            take_scalar(&mut text, b":f ", &mut self.f);
            take_scalar(&mut text, b":value ", &mut self.line.value);
            if text.len() == length || !text.starts_with(b":") {
                return text;
            }
        }
    }
}

/// Fills an empty slot if `text` starts with this name and a plain value, and skips the separator after them.
#[inline(always)]
fn take_scalar<const N: usize>(text: &mut &[u8], name: &[u8; N], slot: &mut Option<Form>) {
    if let Some((start, value)) = text.split_first_chunk()
        && start == name
        && slot.is_none()
        && let Some((form, rest)) = plain::scalar(value)
    {
        *slot = Some(form);
        *text = match rest {
            [b',', b' ', rest @ ..] | [b' ', rest @ ..] => rest,
            _ => rest,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::formats::edn::parser::Syntax;

    fn parse(text: &str) -> String {
        let mut line = Line::default();
        let mut parser = Parser::new(text.as_bytes(), Syntax::Edn);
        let result = line.parse(&mut parser, &Dialect::default());
        format!("{:?} up to {}", result.map(|()| line), parser.position.at)
    }

    /// A tab is whitespace too, but the shortcut takes none.
    #[test]
    fn the_shortcut_agrees_with_the_general_parser() {
        let names = ["index", "time", "type", "process", "f", "value", "key", "times"];
        let values = [
            "0",
            "07",
            "12345678",
            "1234567890123456789",
            "9223372036854775808",
            "12N",
            "1.5",
            "-1",
            "nil",
            "nils",
            ":ok",
            ":okay",
            ":r",
            ":read",
            ":reads",
            ":nemesis",
            "[1 2]",
            "\"x\"",
            "1;c\n",
            "",
        ];
        let fields = [":index 1", ":time 2", ":type :invoke", ":process 3", ":f :write", ":value 4"];
        for field in names.iter().flat_map(|name| values.map(|value| format!(":{name} {value}"))) {
            for at in 0..fields.len() {
                let mut changed = fields;
                changed[at] = &field;
                for separator in [", ", " ", ",", ",\n "] {
                    let text = format!("{{{}}}        ", changed.join(separator));
                    assert_eq!(parse(&text), parse(&text.replace(' ', "\t")), "{text}");
                }
            }
        }
    }
}
