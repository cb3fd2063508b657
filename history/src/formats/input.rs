//! A history file together with the options that say how to interpret it.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use super::detect::{Detected, detect};
use super::edn::parser::Syntax;
use super::error::{FormatError, ParseError, Place, io_error};
use super::jepsen::dialect::Dialect;
use super::jepsen::layout::Layout;
use super::jepsen::line::Line;
use super::jepsen::operations::{Matcher, Op, Rules, Step};
use super::jepsen::store;
use super::order::survey::Findings;
use super::reader::{Imported, Reader, in_file};
use super::table::Audience;
use super::{Caveats, Columns, FaultNote, Form, Format, Order, etcd};
use crate::models::ModelKind;

/// The most operations held for models other than keys and isolation. They take about 2 GB.
const OPERATIONS_MAX: usize = 10_000_000;

/// A history to read.
#[derive(Debug, Clone)]
pub struct Input {
    /// A file, the directory of a Jepsen test, or the directory of an etcd report.
    pub path: PathBuf,
    /// The format; `None` detects it.
    pub format: Option<Format>,
    /// Whether pairs are `[key value]`, as `jepsen.independent` writes them; `None` infers it.
    pub independent: Option<bool>,
    /// The initial value of each key or object, as EDN or JSON.
    pub initial: Option<String>,
    /// The names of the columns or fields, where they are not the usual ones.
    pub columns: Columns,
    /// What orders the events of a file that has both lines and times; `None` infers it.
    pub order: Option<Order>,
    /// Further files of the same history, such as the logs of other clients.
    pub other_files: Vec<PathBuf>,
    /// Whether the check relies on the order of each client's operations.
    pub(crate) needs_client_order: bool,
    /// The kind of model that will read it.
    pub(super) audience: Audience,
    /// Whether one of `other_files` is a table of puts that expect versions.
    has_versioned_part: bool,
    /// How its tables were read, once they have been. Clones share it.
    pub(super) statement: Arc<OnceLock<Vec<String>>>,
    /// Clones share it, so that the order is inferred only once.
    pub(super) findings: Arc<Findings>,
    /// Whether the caller starts again if the order of the lines proves doubtful.
    pub(super) may_restart: bool,
    /// The layout of the whole file, once its beginning has proved misleading.
    layout: Option<Layout>,
    /// Whether the functions of a Jepsen history have no known meaning.
    pub(super) is_untyped: bool,
}

/// Everything in a file besides its operations.
pub(crate) struct Remarks {
    pub(crate) faults: Vec<FaultNote>,
    pub(crate) warnings: Vec<String>,
    pub(crate) caveats: Caveats,
}

/// Whether `path` is the directory of a Jepsen test or of an etcd report.
#[must_use]
pub fn is_report(path: &Path) -> bool {
    store::history_in(path).is_some() || etcd::client_files(path).is_ok()
}

impl Input {
    /// Names a history, with default options.
    #[must_use]
    pub fn new(path: &Path, format: Option<Format>) -> Input {
        Input {
            path: path.to_owned(),
            format,
            independent: None,
            initial: None,
            columns: Columns::default(),
            order: None,
            other_files: Vec::new(),
            needs_client_order: false,
            audience: Audience::Keys,
            has_versioned_part: false,
            statement: Arc::default(),
            findings: Arc::default(),
            may_restart: false,
            layout: None,
            is_untyped: false,
        }
    }

    /// Returns the given or detected format.
    ///
    /// # Errors
    /// If the file is unreadable or its format unknown.
    pub fn detected_format(&self) -> Result<Format, FormatError> {
        Ok(self.open()?.format)
    }

    /// Whether the history starts with operations on single keys only, which [`Input::load`] can read.
    ///
    /// # Errors
    /// If the file is unreadable or its format unknown.
    pub fn is_key_value(&self) -> Result<bool, FormatError> {
        Ok(!self.is_untyped && !self.rules()?.layout.has_non_key_value_ops)
    }

    /// Reads a whole key-value history.
    ///
    /// # Errors
    /// If the file is unreadable or damaged, or holds operations of another model.
    pub fn load(&self) -> Result<(Imported, Caveats), FormatError> {
        self.retrying(|input| Reader::of(input)?.collect())
    }

    /// Estimates the memory that [`Input::load`] and the check need, from the size of the file.
    ///
    /// # Errors
    /// If the file is unreadable or its format unknown.
    pub fn bytes_in_memory(&self) -> Result<usize, FormatError> {
        let detected = self.open()?;
        let mut bytes = 0;
        for file in std::iter::once(&self.file()).chain(&self.other_files) {
            bytes += std::fs::metadata(file).map_err(|error| io_error(file, error))?.len();
        }
        let factor = match (detected.format, detected.is_compressed) {
            (Format::Binary, false) => 18,
            (Format::Csv, false) => 8,
            (_, false) => 3,
            (_, true) => 36,
        };
        Ok(usize::try_from(bytes).unwrap_or(usize::MAX).saturating_mul(factor))
    }

    /// Runs `read`. The layout is inferred from a sample, and reading fails if a later line contradicts it.
    /// In that case `read` runs once more, with the layout of the whole file. The same goes for the order, which
    /// is first assumed to be that of the lines.
    pub(crate) fn retrying<T>(
        &self,
        mut read: impl FnMut(&Input) -> Result<T, FormatError>,
    ) -> Result<T, FormatError> {
        let was_suspect = self.findings.is_suspect();
        let mut first = read(&Input { may_restart: true, ..self.clone() });
        if first.is_err() && !was_suspect && self.findings.is_suspect() {
            first = read(self);
        }
        if let Err(FormatError::Damaged { .. }) = first
            && self.file().is_file()
            && let Ok(detected @ Detected { layout, .. }) = self.open()
            && detected.format.is_jepsen()
            && let Ok(mut lines) = self.unordered_lines(detected)
        {
            let whole = Layout::of(&mut *lines);
            if whole != layout {
                return read(&Input { layout: Some(whole), may_restart: false, ..self.clone() });
            }
        }
        first
    }

    /// Passes each operation to `visit` when it completes, with its last line, and unfinished ones at the
    /// end.
    pub(crate) fn scan(
        &self,
        is_transactional: bool,
        mut visit: impl FnMut(&Op, &Line) -> Result<(), String>,
    ) -> Result<Remarks, FormatError> {
        let (mut matcher, mut faults) = (self.matcher(is_transactional)?, Vec::new());
        let mut visit =
            |op: &Op, line: &Line| visit(op, line).map_err(|detail| self.invalid(op.place, detail));
        let in_file = |error: ParseError| error.in_file(&self.file());
        while matcher.advance().map_err(in_file)? {
            match matcher.step().map_err(in_file)? {
                Step::Fault(note) => faults.push(note),
                Step::Invoke(_) => {}
                Step::Complete(op, line) => visit(op, line)?,
            }
        }
        matcher.unfinished().into_iter().try_for_each(|op| visit(op, &Line::default()))?;
        Ok(Remarks { faults, warnings: self.warnings(&matcher), caveats: matcher.caveats() })
    }

    /// Reads all operations, in the order of their invocations.
    pub(crate) fn operations(&self, is_transactional: bool) -> Result<(Vec<Op>, Remarks), FormatError> {
        self.retrying(|input| {
            let mut ops = Vec::new();
            let remarks = input.scan(is_transactional, |op, _| {
                ops.push(op.clone());
                if ops.len() > OPERATIONS_MAX {
                    Err(format!("more than {OPERATIONS_MAX} operations"))
                } else {
                    Ok(())
                }
            })?;
            ops.sort_by_cached_key(|op| op.id);
            Ok((ops, remarks))
        })
    }

    pub(crate) fn invalid(&self, place: Place, detail: String) -> FormatError {
        ParseError::invalid(place, detail).in_file(&self.file())
    }

    /// Parses the initial value. A text that is neither JSON nor EDN is a string.
    pub(crate) fn initial_form(&self) -> Form {
        let parse = |text: &str| {
            let json = (text == "null" || text.contains("\":")).then(|| Form::parse(text, Syntax::Json));
            json.flatten().unwrap_or_else(|| Form::of_text(text))
        };
        self.initial.as_deref().map_or(Form::Nil, parse)
    }

    /// Whether it is the report of an etcd test, or was converted from one.
    pub(crate) fn is_etcd(&self) -> Result<bool, FormatError> {
        let detected = self.open()?;
        Ok(detected.layout.etcd || detected.format == Format::Etcd)
    }

    /// Prepares it for a model, which decides what the words of a table mean. A table may also state its initial value.
    pub(crate) fn read_for(&mut self, model: &ModelKind) -> Result<(), FormatError> {
        self.audience = Audience::of(model);
        // The first file may have only reads, which do not show that the puts expect versions.
        if model.is_key_value() && !self.is_untyped {
            self.has_versioned_part = self.other_files.iter().any(|path| {
                let part = Input { columns: self.columns.clone(), ..Input::new(path, self.format) };
                part.open().is_ok_and(|detected| detected.schema.is_some() && detected.layout.is_versioned())
            });
        }
        if self.initial.is_none() && !self.is_untyped && !model.has_rules() {
            self.initial = self.open()?.schema.and_then(|schema| schema.initial).map(|form| form.to_string());
        }
        Ok(())
    }

    /// Returns the lines that state how the columns and words of a table were read. They are empty until it has been.
    #[must_use]
    pub fn mapping(&self) -> &[String] {
        self.statement.get().map_or(&[], Vec::as_slice)
    }

    pub(crate) fn rules(&self) -> Result<Rules, FormatError> {
        Ok(self.rules_for(&self.open()?))
    }

    pub(super) fn rules_for(&self, detected: &Detected) -> Rules {
        // The columns of a table say whether it has versions.
        let is_table = detected.schema.is_some() && !self.is_untyped;
        let may_infer = is_table || (self.format.is_none() && self.independent != Some(false));
        Rules {
            layout: self.layout.unwrap_or(detected.layout),
            independent: self.independent,
            is_versioned: self.format == Some(Format::JepsenVersions)
                || self.has_versioned_part
                || (may_infer && detected.layout.is_versioned()),
            is_transactional: false,
            is_untyped: self.is_untyped,
        }
    }

    /// Returns the file that holds the history, or the directory of an etcd report.
    pub(super) fn file(&self) -> PathBuf {
        store::history_in(&self.path).unwrap_or_else(|| self.path.clone())
    }

    /// Opens the file, or the first of several.
    pub(super) fn open(&self) -> Result<Detected, FormatError> {
        let mut detected = self.open_first()?;
        // Files are merged as Jepsen's entries.
        if !self.other_files.is_empty() && !detected.format.is_jepsen() {
            detected.layout.etcd = detected.format == Format::Etcd;
            detected.layout.has_non_key_value_ops = detected.layout.etcd;
            detected.format = Format::Jepsen;
        }
        Ok(detected)
    }

    fn open_first(&self) -> Result<Detected, FormatError> {
        let path = self.file();
        if path.is_dir() {
            let stream = Box::new(std::io::empty());
            return Ok(Detected {
                stream,
                format: Format::Etcd,
                layout: Layout::default(),
                is_compressed: false,
                dialect: Dialect::default(),
                schema: None,
            });
        }
        let file = File::open(&path).map_err(|error| io_error(&path, error))?;
        let audience = if self.is_untyped { Audience::Own } else { self.audience };
        detect(&path, file, self.format, &self.columns, audience)
    }

    /// Returns remarks on the other files of a directory.
    pub(super) fn notes(&self) -> Vec<String> {
        store::recorded_verdict(&self.path).into_iter().collect()
    }

    pub(super) fn warnings(&self, matcher: &Matcher) -> Vec<String> {
        in_file(&self.file(), [matcher.warnings(), self.notes()].concat())
    }

    /// Presents a file of any format as Jepsen's entries.
    pub(super) fn matcher(&self, is_transactional: bool) -> Result<Matcher, FormatError> {
        let mut input = self.clone();
        if is_transactional {
            input.audience = Audience::Replies;
        }
        let detected = input.open()?;
        let rules = Rules { is_transactional, ..self.rules_for(&detected) };
        Ok(Matcher::new(input.lines(detected)?, rules))
    }
}
