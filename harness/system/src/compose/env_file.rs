//! Parses the `NAME=VALUE` lines of `.env` or an `env_file`. It replaces no variables.

use anyhow::{Context, ensure};

/// The syntax of a file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    /// With quotes, escapes, variables and trailing comments.
    Compose,
    /// A value is the rest of its line, as for `docker run --env-file`.
    Raw,
}

pub(super) struct Assignment<'a> {
    pub(super) line: usize,
    pub(super) name: &'a str,
    pub(super) value: Assigned,
}

pub(super) enum Assigned {
    /// The name stands alone, and takes the value of the variable with that name.
    Inherited,
    Literal(String),
    /// A text whose variables must be replaced.
    Template(String),
}

pub(super) fn parse(text: &str, format: Format) -> anyhow::Result<Vec<Assignment<'_>>> {
    let mut assignments = Vec::new();
    let mut line = 1;
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let before = rest;
        if first.is_whitespace() {
            rest = rest.trim_start();
        } else if first == '#' {
            take_line(&mut rest);
        } else {
            let parsed = if format == Format::Raw { take_raw(&mut rest) } else { take_assignment(&mut rest) };
            let (name, value) = parsed.with_context(|| format!("line {line}"))?;
            assignments.push(Assignment { line, name, value });
        }
        line += before[..before.len() - rest.len()].matches('\n').count();
    }
    Ok(assignments)
}

fn take_line<'a>(rest: &mut &'a str) -> &'a str {
    let (line, next) = rest.split_once('\n').unwrap_or((rest, ""));
    *rest = next;
    line
}

fn take_raw<'a>(rest: &mut &'a str) -> anyhow::Result<(&'a str, Assigned)> {
    let line = take_line(rest);
    Ok(match line.split_once('=') {
        Some((name, value)) => (checked_name(name)?, Assigned::Literal(value.to_owned())),
        None => (checked_name(line)?, Assigned::Inherited),
    })
}

fn take_assignment<'a>(rest: &mut &'a str) -> anyhow::Result<(&'a str, Assigned)> {
    let start = rest.strip_prefix("export").filter(|after| after.starts_with([' ', '\t'])).unwrap_or(rest);
    let (name, after) = start.split_at(start.find(['=', ':', '\n']).unwrap_or(start.len()));
    let name = checked_name(name.trim())?;
    let Some(value) = after.strip_prefix(['=', ':']) else {
        *rest = after;
        return Ok((name, Assigned::Inherited));
    };
    *rest = value.trim_start_matches(|letter: char| letter.is_whitespace() && letter != '\n');
    let value = match rest.chars().next() {
        Some('\'') => Assigned::Literal(take_quoted(rest, '\'')?),
        Some('"') => Assigned::Template(unescape(&take_quoted(rest, '"')?)),
        _ => Assigned::Template(take_line(rest).split(" #").next().unwrap_or_default().trim_end().to_owned()),
    };
    Ok((name, value))
}

fn checked_name(name: &str) -> anyhow::Result<&str> {
    // These are left from a line that was split by mistake, or come from a file that is no list of variables.
    let is_misplaced =
        |letter: char| letter.is_whitespace() || letter.is_control() || "\"'\u{feff}".contains(letter);
    ensure!(!name.is_empty() && !name.contains(is_misplaced), "expected NAME=VALUE");
    Ok(name)
}

/// Returns the text between the quotes at the start of `rest`. Of its escapes, only that of the quote is replaced.
fn take_quoted(rest: &mut &str, quote: char) -> anyhow::Result<String> {
    let mut value = String::new();
    let mut letters = rest[1..].chars();
    loop {
        match letters.next().context("the quote is not closed")? {
            letter if letter == quote => break,
            '\\' => match letters.next() {
                Some(escaped) if escaped != quote => value.extend(['\\', escaped]),
                escaped => value.extend(escaped),
            },
            letter => value.push(letter),
        }
    }
    *rest = letters.as_str();
    Ok(value)
}

/// Replaces the escapes of a value in double quotes. An unknown one stays as it is.
fn unescape(mut text: &str) -> String {
    let mut value = String::new();
    while let Some((before, after)) = text.split_once('\\') {
        value += before;
        let octal = after.strip_prefix('0').and_then(|digits| u8::from_str_radix(digits.get(..3)?, 8).ok());
        if let Some(code) = octal {
            value.push(code.into());
            text = &after[4..];
            continue;
        }
        let replacement = match after.chars().next() {
            Some('a') => "\x07",
            Some('b') => "\x08",
            Some('f') => "\x0c",
            Some('n') => "\n",
            Some('r') => "\r",
            Some('t') => "\t",
            Some('v') => "\x0b",
            // Docker drops the zero of an incomplete octal code too.
            Some('\\' | '0') => "\\",
            // Variables are replaced later.
            Some('$') => "$$",
            _ => {
                value.push('\\');
                text = after;
                continue;
            }
        };
        value += replacement;
        text = &after[1..];
    }
    value + text
}
