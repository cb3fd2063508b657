//! The histories of Jepsen, Knossos, Elle, Maelstrom and Porcupine.
//!
//! Each syntax yields [`Line`]s. One matcher ([`operations`]) pairs them into untyped operations for every
//! model, and [`key_value`], [`objects`] and [`txn`] give those their types. [`export`] goes the other way.
//!
//! Real histories vary, so the parser accepts more than docs/formats.md describes:
//!
//! * Syntax. Besides EDN, it reads the rest of Clojure's output: `#object[…]`, `#error {…}`, records,
//!   `#:ns{…}`, `#"regex"`, `#'var`, `#<…>` and hexadecimal numbers. In text and logs, an error may span
//!   lines. A torn last line of JSON is left out, and the verdict is then invalid or unknown.
//! * Names. In EDN and JSON, the process may be called `client`, and the time `timestamp`.
//! * Values. A list equals a vector, the order within a set or map is irrelevant, and `0x10` equals `16N`.
//!   `1` and `"1"` differ, and `1` and `1.0` differ in EDN only. A write or a completed read without `:value`
//!   is an error.
//! * Completions. The value of an `:ok` replaces that of its write, cas, add or enqueue, unless it is `nil`
//!   or an acknowledgement such as `true` or `:ok`. An acquire, release or transfer with `false` did not
//!   happen.
//! * Failures. A `:fail` observed nothing. The exception is the early logs that Porcupine ships (`INFO
//!   jepsen.util - …`), where a cas that failed without an error found another value.
//! * Other shapes. A cas may be written `[key old new]` or `[key [old new]]`. An echo may return the whole
//!   reply, as in Maelstrom.
//! * Missing fields. Transactions need no `:f`. They need no invocation either, but then have no real-time
//!   order. `:process` may be missing if operations with the same `:f` do not overlap.
//! * Named processes. A process with a name instead of a number is a client, and is numbered from 1000000000.
//!   Its `:info` lines without an invocation are faults, and so are the nemesis's own functions.
//! * Times. Lines without a time are placed 1 ms apart. If the lines give the order and timestamps contradict
//!   it, `check` and `show` quote them as written. The key-value report and `convert` move them into line
//!   order.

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
use super::legend::Legend;
use super::{Form, Format};
use crate::history::Instants;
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

    /// Takes the description of the times and the clients, if messages are to write them as the file does.
    fn take_legend(&mut self) -> Option<Legend> {
        None
    }

    /// Whether the lines were sorted by their times, so that equal times are concurrent.
    fn follow_times(&self) -> bool {
        false
    }

    /// Whether the lines give the order of a client's operations that have identical times.
    fn instants(&self) -> Instants {
        Instants::Ordered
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
