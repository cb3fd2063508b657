//! One statement of `--columns`, and its spelling.

use std::fmt;

use super::Role;

/// What the user says about a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Declaration {
    /// `key=NAME`, or for one function `result.cas=NAME`.
    Column { role: Role, function: Option<String>, name: String },
    /// `ignore=NAME` or `ignore.put=NAME`.
    Ignore { function: Option<String>, name: String },
    /// `op.get=WORD`. The rows of the function [`SKIP`] are no operations.
    Function { function: String, word: String },
    /// `status.ok=WORD`. A final `*` matches any rest.
    Status { meaning: Meaning, word: String },
    /// `absent=WORD`: it stands for no value.
    Absent(String),
    /// `literal=WORD`: it is a value like any other.
    Literal(String),
    /// `number=NAME`: in this column, `2.0` is `2`.
    Numbers(String),
    /// `omitted=NAME`: a column that is empty in every row, so that JSON does not show it.
    Omitted(String),
    /// `rows=PATH`: an array of operations within a JSON document.
    Rows(String),
    /// `last=whole` or `last=torn`.
    LastRow { is_torn: bool },
    /// `versions=count` if each put adds one, or else `versions=increase`.
    Versions { count_puts: bool },
}

/// The function of rows that are left out.
pub(crate) const SKIP: &str = "skip";

/// What a status says about an operation. Of two that a row states, the greater holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Meaning {
    Ok,
    /// It may take effect at any later time, or never.
    Unknown,
    /// It had no effect, and observed nothing.
    Fail,
    /// It found that its condition did not hold.
    Mismatch,
    /// It found no key.
    Absent,
}

impl Meaning {
    pub(crate) const ALL: [Meaning; 5] =
        [Meaning::Ok, Meaning::Absent, Meaning::Mismatch, Meaning::Fail, Meaning::Unknown];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Meaning::Ok => "ok",
            Meaning::Unknown => "unknown",
            Meaning::Fail => "fail",
            Meaning::Mismatch => "mismatch",
            Meaning::Absent => "absent",
        }
    }
}

impl Declaration {
    pub(crate) fn column(role: Role, name: &str) -> Declaration {
        Declaration::Column { role, function: None, name: name.to_owned() }
    }

    /// Returns the column that it is about, if any.
    pub(super) fn column_name(&self) -> Option<&str> {
        match self {
            Declaration::Column { name, .. }
            | Declaration::Ignore { name, .. }
            | Declaration::Numbers(name) => Some(name),
            _ => None,
        }
    }

    /// Parses the two sides of a `=`.
    pub(super) fn parse(subject: &str, word: String) -> Result<Declaration, String> {
        let (head, suffix) = match subject.split_once('.') {
            Some((head, suffix)) => (head, Some(suffix.to_owned())),
            None => (subject, None),
        };
        if word.is_empty() && (head != "status" || suffix.is_none()) {
            return Err(format!("`{subject}=` is not MEANING=COLUMN, such as call=t0"));
        }
        Ok(match (head, suffix) {
            ("op", Some(function)) => Declaration::Function { function, word },
            ("status", Some(name)) => {
                let meaning = Meaning::ALL.into_iter().find(|meaning| meaning.name() == name);
                let names = Meaning::ALL.map(Meaning::name).join(", ");
                let meaning = meaning.ok_or_else(|| format!("the status `{name}` is none of {names}"))?;
                Declaration::Status { meaning, word }
            }
            ("ignore", function) => Declaration::Ignore { function, name: word },
            ("absent", None) => Declaration::Absent(word),
            ("literal", None) => Declaration::Literal(word),
            ("number", None) => Declaration::Numbers(word),
            ("omitted", None) => Declaration::Omitted(word),
            ("rows", None) => Declaration::Rows(word),
            ("last", None) => Declaration::LastRow { is_torn: is_first(head, &word, ["torn", "whole"])? },
            ("versions", None) => {
                Declaration::Versions { count_puts: is_first(head, &word, ["count", "increase"])? }
            }
            (_, function) => {
                let role = Role::named(head).ok_or_else(|| {
                    let roles = Vec::from_iter(Role::all().map(Role::name)).join(", ");
                    format!("`{head}` is none of {roles}, ignore, absent, literal, number, omitted, rows, last, versions and unit")
                })?;
                if function.is_some() && !role.depends_on_function() {
                    return Err(format!("`{subject}`: all functions have the same `{head}`"));
                }
                Declaration::Column { role, function, name: word }
            }
        })
    }
}

impl fmt::Display for Declaration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (head, suffix, word) = match self {
            Declaration::Column { role, function, name } => (role.name(), function.as_deref(), name.as_str()),
            Declaration::Ignore { function, name } => ("ignore", function.as_deref(), name.as_str()),
            Declaration::Function { function, word } => ("op", Some(function.as_str()), word.as_str()),
            Declaration::Status { meaning, word } => ("status", Some(meaning.name()), word.as_str()),
            Declaration::Absent(word) => ("absent", None, word.as_str()),
            Declaration::Literal(word) => ("literal", None, word.as_str()),
            Declaration::Numbers(name) => ("number", None, name.as_str()),
            Declaration::Omitted(name) => ("omitted", None, name.as_str()),
            Declaration::Rows(path) => ("rows", None, path.as_str()),
            Declaration::LastRow { is_torn } => ("last", None, if *is_torn { "torn" } else { "whole" }),
            Declaration::Versions { count_puts } => {
                ("versions", None, if *count_puts { "count" } else { "increase" })
            }
        };
        let escaped = |text: &str| text.replace('\\', r"\\").replace(',', r"\,");
        match suffix {
            Some(suffix) => write!(f, "{head}.{}={}", escaped(suffix), escaped(word)),
            None => write!(f, "{head}={}", escaped(word)),
        }
    }
}

fn is_first(head: &str, word: &str, [first, second]: [&str; 2]) -> Result<bool, String> {
    if word != first && word != second {
        return Err(format!("`{head}` is {first} or {second}"));
    }
    Ok(word == first)
}
