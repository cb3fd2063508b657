//! The histories of Jepsen, Knossos, Elle, Maelstrom and Porcupine.
//!
//! Each syntax yields [`Line`]s. One matcher ([`operations`]) pairs them into untyped operations for every
//! model, and [`key_value`], [`objects`] and [`txn`] give those their types. [`export`] goes the other way.

pub(crate) mod dialect;
pub(crate) mod export;
mod export_txn;
pub(crate) mod key_value;
pub(crate) mod keyless;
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

use super::edn::parser::Syntax;
use super::edn::stream::Forms;
use super::error::ParseError;
use super::{Form, Format};
use dialect::Dialect;
use line::Line;

/// A source of invocations and completions.
pub(crate) trait Lines {
    /// Overwrites `line` with the next one. Returns `false` at the end.
    fn read(&mut self, line: &mut Line) -> Result<bool, ParseError>;

    /// Describes skipped input that may have held operations.
    fn omitted(&self) -> Option<String> {
        None
    }

    /// Returns warnings about the file. Complete only at the end.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }

    /// Whether the lines were sorted by their times, so that equal times are concurrent.
    fn follow_times(&self) -> bool {
        false
    }

    /// Returns the clients as the file names them, if the processes are not simply those.
    fn clients(&self) -> Option<&[Form]> {
        None
    }
}

/// The maps of a file in EDN or JSON.
struct Entries<R> {
    forms: Forms<R>,
    dialect: Dialect,
}

/// Reads a stream in one of Jepsen's formats.
pub(super) fn lines<'a>(inner: impl Read + 'a, format: Format, dialect: Dialect) -> Box<dyn Lines + 'a> {
    match format {
        Format::JepsenText | Format::JepsenLog => {
            Box::new(text::Text::new(inner, format == Format::JepsenLog))
        }
        Format::Elle => Box::new(Entries { forms: Forms::new(inner, Syntax::Json), dialect }),
        _ => Box::new(Entries { forms: Forms::new(inner, Syntax::Edn), dialect }),
    }
}

impl<R: Read> Lines for Entries<R> {
    fn read(&mut self, line: &mut Line) -> Result<bool, ParseError> {
        self.forms.next_whole(|parser| line.parse(parser, &self.dialect))
    }

    fn omitted(&self) -> Option<String> {
        self.forms.omitted()
    }
}

impl Lines for std::vec::IntoIter<Line> {
    fn read(&mut self, line: &mut Line) -> Result<bool, ParseError> {
        Ok(self.next().map(|next| *line = next).is_some())
    }
}
