//! The histories of Jepsen, Knossos, Elle, Maelstrom and Porcupine.
//!
//! Each syntax yields [`Line`]s. One matcher ([`operations`]) pairs them into untyped operations for every
//! model, and [`key_value`], [`objects`] and [`txn`] give those their types. [`export`] goes the other way.

pub(crate) mod export;
mod export_txn;
pub(crate) mod key_value;
pub(crate) mod layout;
pub(crate) mod line;
pub(crate) mod losses;
pub(crate) mod objects;
pub(crate) mod operations;
pub(crate) mod order;
pub(crate) mod store;
pub(crate) mod text;
pub(crate) mod txn;

use std::io::Read;

use super::Format;
use super::edn::parser::Syntax;
use super::edn::stream::Forms;
use super::error::ParseError;
use line::Line;

/// A source of invocations and completions.
pub(crate) trait Lines {
    /// Overwrites `line` with the next one. Returns `false` at the end.
    fn read(&mut self, line: &mut Line) -> Result<bool, ParseError>;

    /// Describes skipped input that may have held operations.
    fn omitted(&self) -> Option<String> {
        None
    }
}

/// Reads a stream in one of Jepsen's formats.
pub(super) fn lines<'a>(inner: impl Read + 'a, format: Format) -> Box<dyn Lines + 'a> {
    match format {
        Format::JepsenText | Format::JepsenLog => {
            Box::new(text::Text::new(inner, format == Format::JepsenLog))
        }
        Format::Elle => Box::new(Forms::new(inner, Syntax::Json)),
        _ => Box::new(Forms::new(inner, Syntax::Edn)),
    }
}

impl<R: Read> Lines for Forms<R> {
    fn read(&mut self, line: &mut Line) -> Result<bool, ParseError> {
        match self.next_with(|parser| line.parse(parser)) {
            Err(_) if self.torn().is_some() => Ok(false),
            entry => Ok(entry?.is_some()),
        }
    }

    fn omitted(&self) -> Option<String> {
        self.torn().map(|place| format!("the last record is torn and is left out ({place})"))
    }
}

impl Lines for std::vec::IntoIter<Line> {
    fn read(&mut self, line: &mut Line) -> Result<bool, ParseError> {
        Ok(self.next().map(|next| *line = next).is_some())
    }
}
