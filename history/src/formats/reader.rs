//! Reads a key-value history of any format, as a stream of records or into memory.

use std::io::Read;
use std::path::{Path, PathBuf};

use super::detect::{Detected, detect};
use super::error::{FormatError, ParseError};
use super::etcd::projection::Projection;
use super::initial::WithInitial;
use super::jepsen::key_value::KeyValue;
use super::jepsen::operations::Matcher;
use super::jsonl::{Events, Header, Loaded};
use super::source::{Caveats, Halt, Source};
use super::table::Audience;
use super::{FaultNote, Format, Input, Order, Record, binary, etcd};
use crate::display::printable;
use crate::history::{HistoryBuilder, HistoryError};

/// The header note of a file whose conversion lost information.
const OMITTED_NOTE: &str = "omitted";

/// Streams the records of a file.
pub struct Reader {
    path: PathBuf,
    format: Format,
    source: Box<dyn Source>,
    /// An estimate of the number of operations, from the size of the file.
    operations_hint: usize,
    notes: Vec<String>,
}

/// A history of any format in memory.
#[derive(Debug, Clone)]
pub struct Imported {
    /// The format that it was read as.
    pub format: Format,
    /// Its operations, header and warnings.
    pub loaded: Loaded,
    /// The nemesis entries of the file.
    pub faults: Vec<FaultNote>,
}

/// Reads a whole key-value history. [`Input::load`] also takes options, and reports what it had to leave out.
///
/// # Errors
/// A [`FormatError`], which names the file and the position and ends with a hint.
pub fn load(path: &Path, format: Option<Format>) -> Result<Imported, FormatError> {
    Ok(Input::new(path, format).load()?.0)
}

/// Like [`load`], for an open reader.
///
/// # Errors
/// See [`load`].
pub fn collect(reader: Reader) -> Result<Imported, FormatError> {
    Ok(reader.collect()?.0)
}

impl Reader {
    /// Opens a file, or the directory of a Jepsen test or an etcd report. Detects the format unless it is
    /// given.
    ///
    /// # Errors
    /// If the file is unreadable or its format unknown.
    pub fn open(path: &Path, format: Option<Format>) -> Result<Self, FormatError> {
        Reader::of(&Input::new(path, format))
    }

    /// Like [`Reader::open`], for any stream. The path is only for messages. A stream cannot be read twice, so the order
    /// of its lines is that of its events, whatever their times.
    ///
    /// # Errors
    /// See [`Reader::open`].
    pub fn on<R: Read + 'static>(path: &Path, inner: R, format: Option<Format>) -> Result<Self, FormatError> {
        let mut input = Input::new(path, format);
        input.order = Some(Order::Lines);
        Reader::new(&input, path, detect(path, inner, format, &input.columns, Audience::Keys)?)
    }

    /// Returns the format.
    #[must_use]
    pub fn format(&self) -> Format {
        self.format
    }

    /// Returns the header of the file, or the one to write when converting it.
    #[must_use]
    pub fn header(&self) -> Header {
        let (mut header, omitted) = (self.source.header(), self.source.caveats().omitted);
        header.notes.extend((!omitted.is_empty()).then(|| (OMITTED_NOTE.to_owned(), omitted.join("; "))));
        header
    }

    /// Returns the next record, or `None` at the end.
    ///
    /// # Errors
    /// If the file is damaged. The reader must not be used afterwards.
    pub fn next_record(&mut self) -> Result<Option<Record>, FormatError> {
        self.source.next().map_err(|error| error.in_file(&self.path))
    }

    /// Returns warnings about the file, such as a torn last record. Complete only at the end.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        in_file(&self.path, [self.source.warnings(), self.notes.clone()].concat())
    }

    pub(crate) fn of(input: &Input) -> Result<Self, FormatError> {
        let reader = Reader::new(input, &input.file(), input.open()?)?;
        let bytes = reader.path.metadata().map_or(0, |meta| usize::try_from(meta.len()).unwrap_or(0));
        let operation_bytes_min = if reader.format == Format::Binary { 16 } else { 100 };
        Ok(Reader { operations_hint: bytes / operation_bytes_min, notes: input.notes(), ..reader })
    }

    /// Fails if an operation that was read got its key by a guess.
    pub(super) fn refuse_guessed_keys(&self) -> Result<(), FormatError> {
        if self.caveats().has_guessed_keys {
            return Err(FormatError::MixedKeys { path: self.path.clone() });
        }
        Ok(())
    }

    pub(crate) fn caveats(&self) -> Caveats {
        let mut caveats = self.source.caveats();
        caveats.omitted.extend(self.source.header().notes.remove(OMITTED_NOTE));
        caveats
    }

    /// Returns the error for a last record that cannot follow the earlier ones.
    pub(crate) fn impossible(&self, source: HistoryError) -> FormatError {
        FormatError::Impossible { path: self.path.clone(), place: self.source.place(), source }
    }

    pub(super) fn collect(mut self) -> Result<(Imported, Caveats), FormatError> {
        let (mut builder, mut faults) = (HistoryBuilder::default(), Vec::new());
        builder.reserve(self.operations_hint);
        self.source.collect(&mut builder, &mut faults).map_err(|halt| match halt {
            Halt::Parse(error) => error.in_file(&self.path),
            Halt::Impossible(error) => self.impossible(error),
        })?;
        let mut history = builder.finish();
        history.notation = self.source.caveats().notation;
        self.notes.extend(history.operations.is_empty().then(|| "the history has no operations".to_owned()));
        let loaded = Loaded { header: self.header(), history, warnings: self.warnings() };
        let entry_numbers = Box::new(self.source.take_entry_numbers());
        let caveats = Caveats { entry_numbers, ..self.caveats() };
        Ok((Imported { format: self.format, loaded, faults }, caveats))
    }

    fn new(input: &Input, path: &Path, detected: Detected) -> Result<Self, FormatError> {
        let in_file = |error: ParseError| error.in_file(path);
        let (rules, initial_form) = (input.rules_for(&detected), input.initial_form());
        let format = detected.format;
        // The values of the other formats are plain text.
        let mut initial = input
            .initial
            .as_deref()
            .filter(|_| !initial_form.is_nil())
            .map(|text| initial_form.name().filter(|_| text.starts_with('"')).unwrap_or(text).into());
        let mut source: Box<dyn Source> = match format {
            Format::Ordeal => Box::new(Events::new(detected.stream, path).map_err(in_file)?),
            Format::Binary => Box::new(binary::Binary::new(detected.stream).map_err(in_file)?),
            Format::Etcd => Box::new(Projection::of(&etcd::read(path, detected.stream)?).map_err(in_file)?),
            _ => {
                let source =
                    KeyValue::new(Matcher::new(input.lines(detected)?, rules), format == Format::PorcupineKv);
                // In a table, the empty string is an absent value.
                let is_absent =
                    matches!(format, Format::Csv | Format::Records) && initial_form.name() == Some("");
                initial = if is_absent { None } else { source.initial(&initial_form) };
                Box::new(source)
            }
        };
        if let Some(value) = initial {
            source = Box::new(WithInitial::new(source, value, format.is_jepsen()));
        }
        Ok(Reader { path: path.to_owned(), format, source, operations_hint: 0, notes: Vec::new() })
    }
}

/// Prefixes warnings with their file, and makes them safe to print.
pub(super) fn in_file(path: &Path, warnings: Vec<String>) -> Vec<String> {
    warnings.into_iter().map(|warning| printable(&format!("{}: {warning}", path.display()))).collect()
}
