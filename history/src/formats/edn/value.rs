//! EDN values, of which JSON is a subset, and their mapping to the text keys and values of a history.

use core::fmt::NumBuffer;
use std::borrow::Cow;
use std::fmt::{self, Write};

use super::parser::{Parser, Syntax};

/// An EDN value. `{}` prints it in file order, and `{:#}` in canonical order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub enum Form {
    /// `nil`, in JSON `null`.
    #[default]
    Nil,
    /// `true` or `false`.
    Bool(bool),
    /// A 64-bit integer.
    Int(i64),
    /// Any other number, in canonical spelling: a long integer, a decimal, a ratio.
    Number(String),
    /// A character.
    Char(char),
    /// A string.
    Text(String),
    /// A keyword, without its colon.
    Keyword(Cow<'static, str>),
    /// A symbol.
    Symbol(String),
    /// `[ … ]` or `( … )`, which are equal in EDN.
    Vector(Vec<Form>),
    /// `{ … }`, in the order of the file.
    Map(Vec<(Form, Form)>),
    /// `#{ … }`, in the order of the file.
    Set(Vec<Form>),
    /// `#tag form`.
    Tagged(Box<str>, Box<Form>),
}

impl Form {
    pub(crate) const fn keyword(name: &'static str) -> Form {
        Form::Keyword(Cow::Borrowed(name))
    }

    /// Parses a text that holds exactly one form.
    pub(crate) fn parse(text: &str, syntax: Syntax) -> Option<Form> {
        let mut parser = Parser::new(text.as_bytes(), syntax);
        let form = parser.form().ok()?;
        parser.peek().ok()?.is_none().then_some(form)
    }

    pub(crate) fn is_nil(&self) -> bool {
        matches!(self, Form::Nil)
    }

    pub(crate) fn integer(&self) -> Option<i64> {
        if let Form::Int(number) = self { Some(*number) } else { None }
    }

    /// Returns the name of a keyword, or the text of a string, since JSON has no keywords.
    pub(crate) fn name(&self) -> Option<&str> {
        match self {
            Form::Keyword(name) => Some(name),
            Form::Text(name) => Some(name),
            _ => None,
        }
    }

    pub(crate) fn parts(&self) -> Option<&[Form]> {
        if let Form::Vector(parts) = self { Some(parts) } else { None }
    }

    pub(crate) fn pair(&self) -> Option<(&Form, &Form)> {
        if let [first, second] = self.parts()? { Some((first, second)) } else { None }
    }

    /// Replaces a pair by its second element, and returns the first.
    pub(crate) fn split_pair(&mut self) -> Option<Form> {
        let Form::Vector(parts) = self else { return None };
        let (second, first) = (parts.pop()?, parts.pop());
        *self = second;
        first
    }

    /// Returns a field of a map or record, or `nil`.
    pub(crate) fn get(&self, name: &str) -> &Form {
        match self {
            Form::Tagged(_, form) => form.get(name),
            Form::Map(entries) => entries
                .iter()
                .find(|(key, _)| key.name() == Some(name))
                .map_or(&Form::Nil, |(_, value)| value),
            _ => &Form::Nil,
        }
    }

    /// Returns the named fields of a map or record.
    pub(crate) fn fields(&self) -> impl Iterator<Item = (&str, &Form)> {
        let map = if let Form::Tagged(_, form) = self { form } else { self };
        let entries = if let Form::Map(entries) = map { &entries[..] } else { &[] };
        entries.iter().filter_map(|(key, value)| Some((key.name()?, value)))
    }

    /// Compares structurally: the order within sets and maps does not count.
    pub(crate) fn equals(&self, other: &Form) -> bool {
        self == other || self.to_value() == other.to_value()
    }

    /// Returns the text that stands for the form in a history. A string stands for itself, and keeps its
    /// quotes only if it could be taken for another form. All else is canonical EDN, so that equal forms have
    /// equal texts.
    pub(crate) fn to_value(&self) -> String {
        match self {
            Form::Text(text) if !looks_like_a_form(text) || Form::of_value(text) == *self => text.clone(),
            Form::Int(number) => number.format_into(&mut NumBuffer::new()).to_owned(),
            form => format!("{form:#}"),
        }
    }

    /// The inverse of [`Form::to_value`].
    pub(crate) fn of_value(text: &str) -> Form {
        let form = looks_like_a_form(text).then(|| Form::parse(text, Syntax::Edn)).flatten();
        let form =
            form.filter(|form| !matches!(form, Form::Nil | Form::Symbol(_)) && form.to_value() == text);
        form.unwrap_or_else(|| Form::Text(text.to_owned()))
    }

    /// Parses a text, or keeps it as a string if it is not a form.
    pub(crate) fn of_text(text: &str) -> Form {
        Form::parse(text, Syntax::Edn).unwrap_or_else(|| Form::Text(text.to_owned()))
    }
}

/// A cheap test that avoids running the parser on plain words.
fn looks_like_a_form(text: &str) -> bool {
    match text.as_bytes().first() {
        Some(b'0'..=b'9' | b'-' | b'+' | b'"' | b':' | b'[' | b'(' | b'{' | b'#' | b'\\') => true,
        _ => matches!(text, "true" | "false"),
    }
}

impl fmt::Display for Form {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_canonical = f.alternate();
        let text = |form: &Form| if is_canonical { format!("{form:#}") } else { form.to_string() };
        let ordered = |mut texts: Vec<String>| {
            if is_canonical {
                texts.sort_unstable();
            }
            texts
        };
        match self {
            Form::Nil => f.write_str("nil"),
            Form::Bool(value) => write!(f, "{value}"),
            Form::Int(value) => write!(f, "{value}"),
            Form::Number(text) | Form::Symbol(text) => f.write_str(text),
            Form::Char(char) => write_char(f, *char),
            Form::Text(text) => write_text(f, text),
            Form::Keyword(name) => write!(f, ":{name}"),
            Form::Vector(parts) => write!(f, "[{}]", Vec::from_iter(parts.iter().map(text)).join(" ")),
            Form::Set(parts) => write!(f, "#{{{}}}", ordered(parts.iter().map(text).collect()).join(" ")),
            Form::Map(entries) => {
                let entries = entries.iter().map(|(key, value)| format!("{} {}", text(key), text(value)));
                write!(f, "{{{}}}", ordered(entries.collect()).join(", "))
            }
            Form::Tagged(tag, form) => write!(f, "#{tag} {}", text(form)),
        }
    }
}

fn write_char(f: &mut fmt::Formatter<'_>, char: char) -> fmt::Result {
    match char {
        '\n' => f.write_str("\\newline"),
        '\r' => f.write_str("\\return"),
        ' ' => f.write_str("\\space"),
        '\t' => f.write_str("\\tab"),
        char => write!(f, "\\{char}"),
    }
}

/// Writes a quoted string that is valid in both EDN and JSON.
pub(crate) fn write_text(f: &mut fmt::Formatter<'_>, text: &str) -> fmt::Result {
    f.write_char('"')?;
    if text.bytes().all(|byte| matches!(byte, b' '..=b'~') && byte != b'"' && byte != b'\\') {
        f.write_str(text)?;
        return f.write_char('"');
    }
    for char in text.chars() {
        match char {
            '"' => f.write_str("\\\"")?,
            '\\' => f.write_str("\\\\")?,
            '\n' => f.write_str("\\n")?,
            '\r' => f.write_str("\\r")?,
            '\t' => f.write_str("\\t")?,
            char if char.is_control() => write!(f, "\\u{:04x}", u32::from(char))?,
            char => f.write_char(char)?,
        }
    }
    f.write_char('"')
}
