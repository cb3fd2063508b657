//! Errors in history files, with their positions.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

use crate::display::{printable, shortened};
use crate::formats::Doubts;
use crate::formats::jsonl::ReadError;
use crate::history::HistoryError;

/// A position in a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// A position in a text file. Both numbers start at 1.
    Text {
        /// The line.
        line: usize,
        /// The byte in the line.
        column: usize,
    },
    /// A byte offset in a binary file, starting at 0.
    Byte(u64),
    /// A line in one of the files of a history that has several. Both numbers start at 1.
    InFile {
        /// The file, in the order in which they were named.
        file: usize,
        /// The line.
        line: usize,
    },
}

impl Place {
    pub(crate) const START: Place = Place::Text { line: 1, column: 1 };
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Place::Text { line, column } => write!(f, "line {line}, column {column}"),
            Place::Byte(at) => write!(f, "byte {at}"),
            Place::InFile { file, line } => write!(f, "line {line} of file {file}"),
        }
    }
}

/// A file that is unreadable or not a valid history.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    /// Only some operations have a key, so a conversion would change the history.
    #[error(
        "{path}: an operation has no key although others do, so it may affect any key\nhint: give each operation its key"
    )]
    MixedKeys {
        /// The file.
        path: PathBuf,
    },
    /// The file cannot be opened or read.
    #[error("{path}: {source}\nhint: {hint}")]
    Io {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
        /// A suggested fix.
        hint: &'static str,
    },
    /// The format could not be detected.
    #[error("{path}: {detail}\nhint: name its format with --format: {}", crate::formats::Format::NAMES)]
    Unrecognised {
        /// The file.
        path: PathBuf,
        /// A description of the start of the file.
        detail: String,
    },
    /// The file is malformed.
    #[error("{path}: {place}: {detail}\nhint: {hint}")]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The position.
        place: Place,
        /// The problem.
        detail: String,
        /// A suggested fix.
        hint: &'static str,
    },
    /// An event that is inconsistent with the earlier ones.
    #[error("{path}: {place}: {source}\nhint: {}", crate::formats::jsonl::history_hint(.source))]
    Impossible {
        /// The file.
        path: PathBuf,
        /// The position.
        place: Place,
        /// The cause.
        source: HistoryError,
    },
    /// A table could be read in several ways. A further `--columns` with [`Doubts::assumptions`] settles that.
    #[error("{path}: {doubts}")]
    Doubtful {
        /// The file, or the first of several.
        path: PathBuf,
        /// The open questions.
        doubts: Doubts,
    },
    /// The output format cannot represent the history.
    #[error("{path}: {detail}\nhint: choose another format with --to")]
    Unwritable {
        /// The file to be written.
        path: PathBuf,
        /// The problem.
        detail: String,
    },
    /// An error in Ordeal's JSON Lines format.
    #[error(transparent)]
    Own(#[from] ReadError),
}

impl FormatError {
    /// Returns the file that the error refers to.
    #[must_use]
    pub fn path(&self) -> &Path {
        match self {
            FormatError::Io { path, .. }
            | FormatError::Unrecognised { path, .. }
            | FormatError::Damaged { path, .. }
            | FormatError::Impossible { path, .. }
            | FormatError::MixedKeys { path, .. }
            | FormatError::Doubtful { path, .. }
            | FormatError::Unwritable { path, .. }
            | FormatError::Own(
                ReadError::Io { path, .. }
                | ReadError::Empty { path }
                | ReadError::NotAHistory { path, .. }
                | ReadError::UnknownVersion { path, .. }
                | ReadError::Damaged { path, .. }
                | ReadError::Impossible { path, .. },
            ) => path,
        }
    }
}

/// An error of a reader, which does not know the name of its file.
#[derive(Debug)]
pub(crate) enum ParseError {
    Io(io::Error),
    Damaged { place: Place, detail: String, hint: &'static str },
    Own(ReadError),
}

impl ParseError {
    pub(crate) fn at(place: Place, detail: impl Into<String>, hint: &'static str) -> Self {
        ParseError::Damaged { place, detail: detail.into(), hint }
    }

    /// Returns the error for an entry that is well-formed but invalid.
    pub(crate) fn invalid(place: Place, detail: impl Into<String>) -> Self {
        ParseError::at(
            place,
            detail,
            "docs/formats.md describes each format, and docs/checking.md each model",
        )
    }

    pub(crate) fn in_file(self, path: &Path) -> FormatError {
        match self {
            ParseError::Io(source) => io_error(path, source),
            ParseError::Damaged { place, detail, hint } => {
                let detail = printable(&shortened(&detail, 400));
                FormatError::Damaged { path: path.to_owned(), place, detail, hint }
            }
            ParseError::Own(error) => FormatError::Own(error),
        }
    }
}

pub(crate) fn io_error(path: &Path, source: io::Error) -> FormatError {
    let hint = match source.kind() {
        io::ErrorKind::NotFound => "check the path",
        io::ErrorKind::PermissionDenied => "make the file readable for this user",
        io::ErrorKind::AlreadyExists => "remove it first, or choose another name",
        io::ErrorKind::InvalidInput | io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
            "the compressed data is truncated or corrupt: restore the file"
        }
        _ => "check that it is a regular file, and that the disk is healthy and not full",
    };
    FormatError::Io { path: path.to_owned(), source, hint }
}

/// Returns the start of a text, for a message.
pub(crate) fn excerpt(text: &str) -> String {
    printable(&shortened(text, 40))
}
