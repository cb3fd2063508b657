//! Reads and writes histories, in Ordeal's formats and in those of other tools (see docs/formats.md).
//!
//! [`Input`] names a file and how to interpret it. [`Reader`] streams the records of a key-value history,
//! [`load`] collects them, and [`Writer`] writes them. Any input yields records or an error with a position,
//! never a panic.

mod binary;
mod columns;
mod convert;
mod detect;
mod doubt;
pub(crate) mod edn;
pub(crate) mod error;
pub(crate) mod etcd;
mod final_reads;
mod initial;
mod input;
pub(crate) mod jepsen;
mod json_value;
pub mod jsonl;
mod legend;
mod lines;
mod order;
mod origins;
mod read_ahead;
mod reader;
mod record;
mod source;
mod table;
mod time;
mod time_style;
mod untyped;
mod write;

use std::fmt;
use std::path::Path;
use std::str::FromStr;

pub use binary::write::BinaryWriter;
pub use columns::Columns;
pub use convert::{Conversion, Converted, convert};
pub use doubt::Doubts;
pub(crate) use edn::value::Form;
pub(crate) use error::io_error;
pub use error::{FormatError, Place};
pub(crate) use input::Remarks;
pub use input::{Input, is_report};
pub use jepsen::key_value::SOLE_KEY;
pub use jepsen::store::jepsen_verdict;
pub use json_value::JsonValue;
pub use order::{Order, Relation};
pub use origins::{Origin, Origins};
pub use reader::{Imported, Reader, collect, load};
pub use record::{FaultNote, Record};
pub use source::Caveats;
pub use time_style::TimeStyle;
pub(crate) use time_style::WrittenTimes;
pub use untyped::{UntypedHistory, UntypedOperation};
pub use write::Writer;

/// A history file format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Format {
    /// Ordeal's JSON lines, see [`crate::formats::jsonl`].
    Ordeal,
    /// Ordeal's compact binary format.
    Binary,
    /// `history.edn` of Jepsen, Knossos and Maelstrom.
    Jepsen,
    /// `history.edn` of Jepsen's etcd test, with values of the form `[key [version value]]`.
    JepsenVersions,
    /// `history.txt` of Jepsen.
    JepsenText,
    /// The early Jepsen logs of etcd tests that Porcupine ships.
    JepsenLog,
    /// Porcupine's key-value logs.
    PorcupineKv,
    /// `operations.json` of etcd's robustness tests.
    Etcd,
    /// The JSON of elle-cli.
    Elle,
    /// CSV with one row for each operation.
    Csv,
    /// JSON with one object for each operation, such as Porcupine's `Operation`.
    Records,
}

impl Format {
    /// All formats.
    pub const ALL: [Format; 11] = [
        Format::Ordeal,
        Format::Binary,
        Format::Jepsen,
        Format::JepsenVersions,
        Format::JepsenText,
        Format::JepsenLog,
        Format::PorcupineKv,
        Format::Etcd,
        Format::Elle,
        Format::Csv,
        Format::Records,
    ];

    /// The format names, for hints.
    pub const NAMES: &str = "ordeal, binary, jepsen, maelstrom, jepsen-versions, jepsen-text, jepsen-log, porcupine-kv, etcd, elle, csv, records";

    /// Returns the format's name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Format::Ordeal => "ordeal",
            Format::Binary => "binary",
            Format::Jepsen => "jepsen",
            Format::JepsenVersions => "jepsen-versions",
            Format::JepsenText => "jepsen-text",
            Format::JepsenLog => "jepsen-log",
            Format::PorcupineKv => "porcupine-kv",
            Format::Etcd => "etcd",
            Format::Elle => "elle",
            Format::Csv => "csv",
            Format::Records => "records",
        }
    }

    /// Returns the output format that a file name implies.
    #[must_use]
    pub fn of_name(path: &Path) -> Option<Format> {
        match path.extension()?.to_str()? {
            "jsonl" => Some(Format::Ordeal),
            "ohb" => Some(Format::Binary),
            "edn" => Some(Format::Jepsen),
            "txt" => Some(Format::JepsenText),
            "json" => Some(Format::Elle),
            _ => None,
        }
    }

    /// Whether it is read as Jepsen's entries.
    fn is_jepsen(self) -> bool {
        !matches!(self, Format::Ordeal | Format::Binary | Format::Etcd)
    }

    /// Whether it can be written.
    #[must_use]
    pub fn can_be_written(self) -> bool {
        matches!(self, Format::Ordeal | Format::Binary) || jepsen::export::Shape::of(self).is_some()
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}

/// An unknown format name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a format, expected one of {names}", names = Format::NAMES)]
pub struct UnknownFormat(String);

impl FromStr for Format {
    type Err = UnknownFormat;

    fn from_str(name: &str) -> Result<Self, UnknownFormat> {
        if name == "maelstrom" {
            return Ok(Format::Jepsen);
        }
        let found = Format::ALL.into_iter().find(|format| format.name() == name);
        found.ok_or_else(|| UnknownFormat(name.to_owned()))
    }
}

/// Quotes a text as an EDN string, for the value of a [`FaultNote`].
#[must_use]
pub fn edn_text(text: &str) -> String {
    Form::Text(text.to_owned()).to_string()
}
