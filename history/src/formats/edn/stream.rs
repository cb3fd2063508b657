//! Reads the top-level forms of a file in bounded memory.
//!
//! A file is a sequence of forms, or one vector or list that holds them. The parser works on a slice: when it
//! gets close to the end of the buffer, the buffer is refilled and the form is parsed again.
//!
//! A full disk or a kill can end a file of JSON lines within its last line. Such a *torn* line is an error, which
//! a caller can tell from others.

use std::io::Read;

use serde::de::IgnoredAny;

use super::parser::{Parsed, Parser, Position, Syntax};
use super::value::Form;
use crate::formats::error::{ParseError, Place};
use crate::formats::jsonl::trim_zeros;

/// The longest entry. A final read holds a whole set or log.
pub(crate) const ENTRY_BYTES_MAX: usize = 64 << 20;

const CHUNK_BYTES: usize = 64 << 10;

/// More than the parser ever looks ahead.
const LOOKAHEAD_BYTES: usize = 16;

/// The forms of a stream.
pub(crate) struct Forms<R> {
    inner: R,
    syntax: Syntax,
    buffer: Vec<u8>,
    position: Position,
    is_exhausted: bool,
    wrapper: Wrapper,
    /// The start of the torn line, once the reader has reached it.
    torn: Option<Place>,
}

/// The collection around the forms.
#[derive(Clone, Copy)]
enum Wrapper {
    Undecided,
    None,
    Until(u8),
    Closed,
}

impl<R: Read> Forms<R> {
    pub(crate) fn new(inner: R, syntax: Syntax) -> Self {
        let (position, wrapper) = (Position::START, Wrapper::Undecided);
        Forms { inner, syntax, buffer: Vec::new(), position, is_exhausted: false, wrapper, torn: None }
    }

    /// Returns the next form and its position, or `None` at the end.
    pub(crate) fn next_form(&mut self) -> Result<Option<(Form, Place)>, ParseError> {
        self.next_with(|parser| {
            let place = parser.place();
            Ok((parser.form()?, place))
        })
    }

    /// Reads the next form with `parse`, which may be called more than once for it.
    pub(crate) fn next_with<T>(
        &mut self,
        mut parse: impl FnMut(&mut Parser<'_>) -> Parsed<T>,
    ) -> Result<Option<T>, ParseError> {
        loop {
            let mut parser = Parser::resume(&self.buffer, self.syntax, self.position);
            let mut wrapper = self.wrapper;
            let has_form = wrapper.advance(&mut parser);
            let start = parser.place();
            let parsed = has_form.and_then(|has_form| has_form.then(|| parse(&mut parser)).transpose());
            if parser.position.at - self.position.at > ENTRY_BYTES_MAX {
                let detail = format!("a form is longer than {ENTRY_BYTES_MAX} bytes");
                return Err(ParseError::at(start, detail, "look for a missing quote or bracket"));
            }
            if self.is_exhausted || parser.position.at + LOOKAHEAD_BYTES <= self.buffer.len() {
                let is_last_json_line =
                    self.is_exhausted && matches!((self.syntax, wrapper), (Syntax::Json, Wrapper::None));
                // A file with nothing before that line is no history at all.
                let follows_entry = !matches!(self.wrapper, Wrapper::Undecided);
                if parsed.is_err()
                    && is_last_json_line
                    && follows_entry
                    && is_torn(&self.buffer[self.position.at..])
                {
                    self.torn = Some(start);
                }
                (self.position, self.wrapper) = (parser.position, wrapper);
                return parsed.map_err(|error| *error);
            }
            self.refill()?;
        }
    }

    /// Like [`Forms::next_with`], but a torn last line ends the stream. Returns `false` at the end.
    #[inline]
    pub(crate) fn next_whole(
        &mut self,
        parse: impl FnMut(&mut Parser<'_>) -> Parsed<()>,
    ) -> Result<bool, ParseError> {
        match self.next_with(parse) {
            Err(_) if self.torn.is_some() => Ok(false),
            entry => Ok(entry?.is_some()),
        }
    }

    /// Describes the last line, if it has failed to parse because it is torn.
    pub(crate) fn omitted(&self) -> Option<String> {
        self.torn.map(|place| format!("the last record is torn and is left out ({place})"))
    }

    /// At least doubles the unread bytes, so that the repeated attempts on a long form take linear time.
    #[cold]
    fn refill(&mut self) -> Result<(), ParseError> {
        self.buffer.drain(..self.position.at);
        self.position.rebase();
        let wanted = CHUNK_BYTES.max(self.buffer.len());
        self.buffer.reserve(wanted);
        let read = self.inner.by_ref().take(wanted as u64).read_to_end(&mut self.buffer);
        self.is_exhausted = read.map_err(ParseError::Io)? < wanted;
        Ok(())
    }
}

impl Wrapper {
    /// Moves to the start of the next form. Returns whether there is one.
    fn advance(&mut self, parser: &mut Parser<'_>) -> Parsed<bool> {
        loop {
            *self = match (*self, parser.peek()?) {
                (Wrapper::Until(close), None) => {
                    return Err(parser.error(format!("the file ends before `{}`", close as char)));
                }
                (_, None) => return Ok(false),
                (Wrapper::Closed, _) => return Err(parser.error("more data after the end of the history")),
                (Wrapper::Undecided, Some(b'[')) => Wrapper::Until(b']'),
                (Wrapper::Undecided, Some(b'(')) => Wrapper::Until(b')'),
                (Wrapper::Until(close), Some(byte)) if byte == close => Wrapper::Closed,
                (Wrapper::Until(_), _) => return Ok(true),
                (Wrapper::Undecided | Wrapper::None, _) => {
                    *self = Wrapper::None;
                    return Ok(true);
                }
            };
            parser.position.at += 1;
        }
    }
}

/// Whether the rest of a file is the beginning of a JSON object, without a line end.
#[cold]
fn is_torn(rest: &[u8]) -> bool {
    let line = rest.trim_ascii_start();
    // A power failure can leave zeros in place of the rest of the line.
    let text = trim_zeros(line);
    let is_cut = |text: &[u8]| serde_json::from_slice::<IgnoredAny>(text).is_err_and(|error| error.is_eof());
    // A number that ends in its sign or its point is invalid without another digit.
    let is_prefix = text.starts_with(b"{") && (is_cut(text) || is_cut(&[text, b"0"].concat()));
    !line.contains(&b'\n') && (text.is_empty() || is_prefix)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_form_may_cross_the_end_of_the_buffer_at_any_byte() {
        let text = "{:a 1234, \"\\ud83d\\ude00é\" #{nil}, #_ x ; c\n :b #t [\\newline 1.5]}";
        let expected = Parser::new(text.as_bytes(), Syntax::Edn).form().unwrap();
        for padding in CHUNK_BYTES - 2 * text.len()..=CHUNK_BYTES {
            let file = format!("{}{text} 77", " ".repeat(padding));
            let mut forms = Forms::new(file.as_bytes(), Syntax::Edn);
            let place = |line, column| Place::Text { line, column };
            assert_eq!(forms.next_form().unwrap(), Some((expected.clone(), place(1, padding + 1))));
            assert_eq!(forms.next_form().unwrap(), Some((Form::Int(77), place(2, 24))));
        }
    }
}
