//! Jepsen's `history.txt` and its logs, which print an operation as `process type f value [error]`.
//!
//! An error is printed raw and may span lines. In a log the operation follows the name of a Jepsen logger,
//! and all other lines are skipped.

use std::io::{BufReader, Read};

use super::Lines;
use super::line::{FOUND_FIELD, Kind, Line, is_nemesis};
use super::operations::Occurrences;
use crate::formats::edn::parser::{Parsed, Parser, Position, Syntax};
use crate::formats::edn::stream::ENTRY_BYTES_MAX;
use crate::formats::edn::value::Form;
use crate::formats::error::{ParseError, Place, excerpt};
use crate::formats::jsonl::read_line;

const KINDS: [&str; 4] = [":invoke", ":ok", ":fail", ":info"];

pub(super) struct Text<R> {
    inner: BufReader<R>,
    is_log: bool,
    buffer: Vec<u8>,
    number: usize,
    /// Whether the last operation may have an error that continues on the next line; `None` before the first.
    is_in_error: Option<bool>,
    skipped: Occurrences,
}

impl<R: Read> Text<R> {
    pub(super) fn new(inner: R, is_log: bool) -> Self {
        let (inner, skipped) = (BufReader::new(inner), Occurrences::default());
        Text { inner, is_log, buffer: Vec::new(), number: 0, is_in_error: None, skipped }
    }
}

impl<R: Read> Lines for Text<R> {
    fn read(&mut self, line: &mut Line) -> Result<bool, ParseError> {
        while read_line(&mut self.inner, &mut self.buffer, &mut self.number, ENTRY_BYTES_MAX)? {
            if self.is_log
                && let Some(message) = json_message(&self.buffer)
            {
                self.buffer = message.into_bytes();
            }
            let text = String::from_utf8_lossy(self.buffer.trim_ascii_end());
            let place = Place::Text { line: self.number, column: 1 };
            let message = if self.is_log { log_message(&text) } else { Some(&*text) };
            if self.is_log
                && self.is_in_error.is_some()
                && message.is_some_and(|message| message.starts_with("Running test"))
            {
                return Err(ParseError::at(
                    place,
                    "the log holds a second test",
                    "split the log at this line",
                ));
            }
            let is_required = !self.is_log && !text.is_empty() && self.is_in_error != Some(true);
            let Some(message) = message.filter(|message| is_required || is_operation(message)) else {
                if text.contains("\t:invoke\t") || text.contains("\t:ok\t") {
                    self.skipped.add(place, || excerpt(&text));
                }
                continue;
            };
            let start = text.len() - message.len();
            // Values must be valid UTF-8, or different ones could become equal.
            let is_aligned = self.buffer.starts_with(&text.as_bytes()[..start]);
            let bytes = if is_aligned { self.buffer.trim_ascii_end() } else { text.as_bytes() };
            *line = parse(bytes, Position::in_line(self.number, start)).map_err(|error| *error)?;
            let has_error = line.other("error").is_some();
            self.is_in_error = Some(has_error || matches!(line.kind, Kind::Fail | Kind::Info));
            // In the early logs that Porcupine ships, a cas that fails without an error found another value.
            if line.kind == Kind::Fail
                && !has_error
                && text[..start].split_whitespace().eq(["INFO", "jepsen.util", "-"])
            {
                line.others.push((FOUND_FIELD.to_owned(), Form::Vector(Vec::new())));
            }
            return Ok(true);
        }
        Ok(false)
    }

    fn omitted(&self) -> Option<String> {
        self.skipped.describe("lines that resemble operations have an unknown prefix and are left out")
    }
}

/// Whether the text starts like an operation, be it a damaged one.
pub(crate) fn is_operation(text: &str) -> bool {
    let mut words = text.split_whitespace();
    let [process, kind, f] = [(); 3].map(|()| words.next().unwrap_or_default());
    match process.parse::<i64>() {
        Ok(_) => KINDS.contains(&kind) || (kind.starts_with(':') && f.starts_with(':')),
        // `:type :ok` is part of a map in a printed exception.
        Err(_) => {
            KINDS.contains(&kind)
                && f.starts_with([':', '['])
                && !process.ends_with(":type")
                && !process.starts_with(['{', '['])
        }
    }
}

/// Whether a Jepsen logger wrote the line.
pub(crate) fn is_log_line(text: &str) -> bool {
    json_message(text.as_bytes()).is_some()
        || (!text.trim_start().starts_with(['{', ';', '#']) && log_message(text).is_some())
}

/// Returns the text after the logger's name: `jepsen.util - …`, `jepsen.util: …` or `jepsen.util …`.
fn log_message(text: &str) -> Option<&str> {
    let (at, _) =
        text.match_indices("jepsen.").find(|(at, _)| *at == 0 || text[..*at].ends_with([' ', '\t']))?;
    let message = text[at..].split_once([' ', '\t'])?.1.trim_start();
    Some(message.trim_prefix("- "))
}

/// Turns a line of `--logging-json` into a plain one.
fn json_message(line: &[u8]) -> Option<String> {
    let entry = line.starts_with(b"{\"").then(|| Parser::new(line, Syntax::Json).form().ok())??;
    Some(format!("{} {}", entry.get("logger_name").name()?, entry.get("message").name()?))
}

fn parse(text: &[u8], start: Position) -> Parsed<Line> {
    let parser = &mut Parser::resume(text, Syntax::Edn, start);
    let place = parser.place();
    let next = |parser: &mut Parser<'_>, subject: &str| match parser.peek()? {
        Some(_) => parser.form(),
        None => Err(parser.error(format!("the line ends before its {subject}"))),
    };
    let rest =
        |parser: &Parser<'_>| String::from_utf8_lossy(text[parser.position.at..].trim_ascii()).into_owned();
    let (process, kind, f) = (next(parser, "process")?, next(parser, "type")?, next(parser, "f")?);
    let kind = Kind::of(&kind).map_err(|detail| ParseError::invalid(place, detail))?;
    let mut line = Line { place, process, kind, f, ..Line::default() };
    if kind == Kind::Info && is_nemesis(&line.process) {
        line.value = Some(Form::of_text(&rest(parser)));
        return Ok(line);
    }
    let value = line.value.insert(next(parser, "value")?);
    let error = match (kind, rest(parser)) {
        // Old versions of Jepsen put the error in place of the value.
        (Kind::Fail | Kind::Info, rest) if rest.is_empty() && value.name().is_some() => value.clone(),
        (_, rest) if rest.is_empty() => return Ok(line),
        (Kind::Invoke, rest) => {
            return Err(
                parser.error(format!("unexpected `{}` after the value of an invocation", excerpt(&rest)))
            );
        }
        (_, rest) => Form::of_value(&rest),
    };
    Ok(line.with("error", error))
}
