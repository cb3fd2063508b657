//! Reads the outcome of an operation on the safe side.
//!
//! An operation counts as failed only on a word that says that it had no effect. A script that writes `error` or `failed`
//! has usually caught an exception, and cannot know. Such an outcome is unknown, and so is any word that is not listed.

use std::collections::BTreeSet;

use super::row::Row;
use crate::formats::Form;
use crate::formats::columns::simplified;
use crate::formats::error::excerpt;
use crate::formats::jepsen::line::Kind;

/// The most unlisted words that a warning names.
const NAMED_MAX: usize = 5;

/// Interprets outcomes, and remembers the words that it had to take for unknown ones.
#[derive(Default)]
pub(super) struct Statuses {
    unlisted: BTreeSet<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Word {
    Success,
    /// The key does not exist, which is a result.
    Absent,
    NoEffect,
    Unknown,
}

impl Statuses {
    /// Returns the outcome of a row that has a return time. Notes in the row if it found no key, or why it did not succeed.
    pub(super) fn kind(&mut self, row: &mut Row) -> Kind {
        let status = match &row.status {
            Form::Nil | Form::Bool(true) | Form::Int(200..300) => Some(Word::Success),
            Form::Bool(false) => Some(Word::Unknown),
            Form::Int(404) => Some(Word::Absent),
            status => word(status),
        };
        if status.is_none() && self.unlisted.len() < NAMED_MAX {
            self.unlisted.insert(excerpt(&row.status.to_string()));
        }
        let error = match &row.error {
            Form::Nil | Form::Bool(false) | Form::Int(0) => Word::Success,
            Form::Text(text) if matches!(text.as_str(), "none" | "nil" | "<nil>" | "-") => Word::Success,
            error => word(error)
                .filter(|word| matches!(word, Word::Success | Word::Absent))
                .unwrap_or(Word::Unknown),
        };
        let kind = match (status.unwrap_or(Word::Unknown), error) {
            _ if truth(&row.timeout) == Some(true) => Kind::Info,
            (Word::NoEffect, _) if !mentions_timeout(&row.error) => Kind::Fail,
            (Word::Absent, Word::Success | Word::Absent) | (Word::Success, Word::Absent) => {
                row.found = Form::Bool(false);
                Kind::Ok
            }
            (Word::Success, Word::Success) if row.ok.is_nil() || truth(&row.ok) == Some(true) => Kind::Ok,
            _ => Kind::Info,
        };
        if error == Word::Success || kind == Kind::Ok {
            row.error = if kind == Kind::Ok { Form::Nil } else { std::mem::take(&mut row.status) };
        }
        kind
    }

    pub(super) fn warning(&self) -> Option<String> {
        if self.unlisted.is_empty() {
            return None;
        }
        let words = Vec::from_iter(self.unlisted.iter().map(String::as_str)).join(", ");
        Some(format!(
            "operations with the status {words} count as unknown; write `ok`, or `fail` if one had no effect"
        ))
    }
}

/// Reads a flag, or the answer of an operation whose condition may not hold.
pub(super) fn truth(form: &Form) -> Option<bool> {
    match form {
        Form::Bool(truth) => Some(*truth),
        Form::Int(number @ (0 | 1)) => Some(*number == 1),
        _ => match simplified(form.name()?).as_str() {
            "true" | "yes" | "t" | "y" | "ok" | "success" | "done" => Some(true),
            "false" | "no" | "f" | "n" => Some(false),
            _ => None,
        },
    }
}

pub(super) fn is_success_word(form: &Form) -> bool {
    form.name().is_some_and(|name| !name.is_empty()) && word(form) == Some(Word::Success)
}

pub(super) fn is_known_word(form: &Form) -> bool {
    word(form).is_some()
}

/// Whether a result stands in for a status that is not a success. That of a read, or of a function of the user's own, may
/// just as well be a value such as `pending`.
pub(super) fn replaces_status(result: &Form, is_update: bool) -> bool {
    let Some(name) = result.name() else { return false };
    if is_update {
        return matches!(word(result), Some(Word::Absent | Word::NoEffect | Word::Unknown));
    }
    ["timeout", "timed out", "timed_out", "error"].iter().any(|word| name.eq_ignore_ascii_case(word))
}

fn word(form: &Form) -> Option<Word> {
    let name = form.name()?;
    // Most rows say this, and most other texts are values.
    if name == "ok" {
        return Some(Word::Success);
    } else if name.len() > 24 || name.ends_with(|char: char| char.is_ascii_digit()) {
        return None;
    }
    match simplified(name).as_str() {
        "" if name.trim().is_empty() => Some(Word::Success),
        "ok" | "success" | "succeeded" | "successful" | "done" | "completed" | "committed" | "true" => {
            Some(Word::Success)
        }
        "notfound" | "keynotfound" | "nokey" | "errnokey" => Some(Word::Absent),
        "fail" | "aborted" | "rejected" | "refused" => Some(Word::NoEffect),
        "info" | "unknown" | "indeterminate" | "pending" | "timeout" | "timedout" | "error" | "err"
        | "failed" | "failure" => Some(Word::Unknown),
        _ => None,
    }
}

fn mentions_timeout(error: &Form) -> bool {
    let text = simplified(&error.to_string());
    ["timeout", "timedout", "deadline"].iter().any(|word| text.contains(word))
}
