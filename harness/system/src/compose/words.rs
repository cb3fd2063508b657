//! Splits a `command` or an `entrypoint` that is one text into words, by Docker's rules.
//!
//! They resemble those of a shell, but no shell runs. Nothing is expanded, `#` starts no comment, a backslash also
//! escapes within double quotes, and the command ends at the first operator, such as `&&` or `>`.

use anyhow::{Context, ensure};

const OPERATORS: [char; 5] = [';', '&', '|', '<', '>'];

/// A command that has been split.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Words<'a> {
    pub(super) words: Vec<String>,
    /// The first operator and all that follows it, or nothing.
    pub(super) dropped: &'a str,
}

pub(super) fn split(line: &str) -> anyhow::Result<Words<'_>> {
    let mut words = Vec::new();
    // An empty word differs from none, because `""` is an argument.
    let mut word: Option<String> = None;
    // The character that ends the quotes or the `$(...)` around this position.
    let mut closer = None;
    let mut dropped = "";
    let mut letters = line.char_indices();
    while let Some((at, letter)) = letters.next() {
        match (closer, letter) {
            (Some('\''), '\'') | (Some('"'), '"') => closer = None,
            (Some('\''), _) => word.get_or_insert_default().push(letter),
            (_, '\\') => {
                let (_, escaped) = letters.next().context("it ends with a backslash")?;
                let word = word.get_or_insert_default();
                match (closer, escaped) {
                    (Some('`' | ')'), _) => word.extend(['\\', escaped]),
                    (_, 'n') => word.push('\n'),
                    (_, 't') => word.push('\t'),
                    _ => word.push(escaped),
                }
            }
            (Some(end), _) => {
                word.get_or_insert_default().push(letter);
                closer = closer.filter(|_| letter != end);
            }
            (None, ' ' | '\t' | '\r' | '\n') => words.extend(word.take()),
            (None, '\'' | '"') => {
                word.get_or_insert_default();
                closer = Some(letter);
            }
            (None, _) if OPERATORS.contains(&letter) => {
                // The number in `2>` belongs to the operator.
                let number = word.take_if(|word| letter == '>' && is_number(word)).unwrap_or_default();
                dropped = &line[line[..at].strip_suffix(&number).map_or(at, str::len)..];
                break;
            }
            (None, _) => {
                let word = word.get_or_insert_default();
                closer = match letter {
                    '`' => Some('`'),
                    '(' if word.ends_with('$') => Some(')'),
                    _ => None,
                };
                word.push(letter);
            }
        }
    }
    ensure!(closer.is_none(), "a quote is not closed: {} is missing", closer.unwrap_or_default());
    words.extend(word);
    Ok(Words { words, dropped })
}

fn is_number(word: &str) -> bool {
    !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_digit())
}
