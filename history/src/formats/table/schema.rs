//! What the start of a file shows about its syntax, and what the reader is told about it.

use std::io::Read;

use super::csv::{self, Header};
use super::sheet::{Column, Sheet};
use super::{Audience, document, json};
use crate::formats::Form;
use crate::formats::columns::{Columns, Declaration, Role};
use crate::formats::edn::parser::Syntax;
use crate::formats::edn::stream::Forms;
use crate::formats::error::{ParseError, Place};
use crate::formats::time::{Stamp, Unit};

pub(super) const HINT: &str =
    "name the columns, as in `--columns op=kind,call=t0,return=t1` (docs/formats.md)";

/// Holds the first rows of most files.
const FIRST_ROWS_BYTES: usize = 8 << 10;

#[derive(Debug, Clone)]
pub(crate) struct Schema {
    pub(super) given: Columns,
    pub(super) audience: Audience,
    pub(super) container: Container,
    /// Whether the function is a field of the row, and not one of its argument as in Porcupine's `Input`.
    pub(super) has_plain_function: bool,
    /// The names of the columns that each row needs. Files that agree in them are read as one table.
    pub(super) main_columns: Vec<String>,
    /// The initial value that the file states or implies.
    pub(crate) initial: Option<Form>,
    /// Whether the check relies on the order of each client, so that none may be made up.
    pub(crate) needs_client_order: bool,
    /// Whether the user says that a client's rows with equal times are in the order of the file.
    pub(crate) has_ordered_rows: bool,
    /// The unit that the fractions of the times suggest.
    pub(crate) implied_unit: Option<Unit>,
}

/// How a file holds its rows.
#[derive(Debug, Clone, Copy)]
pub(super) enum Container {
    Csv(Header),
    Objects,
    Document,
}

impl Schema {
    /// Examines the start of a CSV file.
    pub(crate) fn of_csv(sample: &[u8], given: &Columns, audience: Audience) -> Result<Schema, ParseError> {
        let missing =
            || ParseError::at(Place::START, "the file has no header of at least three columns", HINT);
        let header = Header::find(sample, given).ok_or_else(missing)?;
        Ok(Schema {
            has_plain_function: header.names_function,
            ..Schema::new(given, audience, Container::Csv(header))
        })
    }

    /// Examines the start of a JSON file. Damage is left to the reader, which reports it.
    pub(crate) fn of_json(sample: &[u8], given: &Columns, audience: Audience) -> Schema {
        let mut schema = Schema::new(given, audience, Container::Objects);
        if Schema::is_document(sample, given) {
            schema.container = Container::Document;
        }
        // While the function counts as plain, no object is taken for a struct because of its place alone.
        let mut sheet = Sheet::default();
        let _cut_off = schema.fill(&sample[..sample.len().min(FIRST_ROWS_BYTES)], &mut sheet);
        if sheet.columns.is_empty() {
            let _cut_off = schema.fill(sample, &mut sheet);
        }
        schema.has_plain_function = sheet.columns.iter().any(|column| {
            let is_filled = column.cells().any(|cell| !matches!(cell, Form::Nil | Form::Map(_)));
            column.parent.is_none()
                && is_filled
                && given.rank(Role::Op, &column.name).is_some()
                && !is_call_time(column)
        });
        schema
    }

    /// Whether the first object of a JSON file is no operation, but contains an array of them.
    pub(crate) fn is_document(sample: &[u8], given: &Columns) -> bool {
        let mut names: Vec<Vec<u8>> = Vec::new();
        let _cut_off = Forms::new(sample, Syntax::Json).next_with(|parser| parser.fields(&mut names));
        let has =
            |role| given.find(role, names.iter().filter_map(|name| str::from_utf8(name).ok())).is_some();
        if names.is_empty() || (has(Role::Client) && (has(Role::Op) || has(Role::Call))) {
            return false;
        }
        let mut sheet = Sheet::default();
        let _cut_off = Schema::new(given, Audience::Others, Container::Document).fill(sample, &mut sheet);
        sheet.read_arrays.first().is_some_and(|path| !path.is_empty())
    }

    pub(crate) fn has_same_columns(&self, other: &Schema) -> bool {
        self.main_columns == other.main_columns && self.delimiter() == other.delimiter()
    }

    /// Describes an array that the user has named and that the file lacks.
    pub(super) fn missing_array(&self, sheet: &Sheet) -> Option<String> {
        self.given.declarations.iter().find_map(|declaration| match declaration {
            Declaration::Rows(path) if !sheet.read_arrays.contains(path) => {
                Some(format!("--columns {declaration}: the file has no such array, or it is empty"))
            }
            _ => None,
        })
    }

    /// Returns the delimiter of a CSV file, or `None` for JSON.
    pub(super) fn delimiter(&self) -> Option<u8> {
        match self.container {
            Container::Csv(header) => Some(header.delimiter),
            Container::Objects | Container::Document => None,
        }
    }

    /// Adds the rows of a file to a sheet.
    pub(super) fn fill(&self, mut stream: impl Read, sheet: &mut Sheet) -> Result<(), ParseError> {
        sheet.file_starts.push(sheet.places.len());
        match self.container {
            Container::Csv(header) => csv::read(stream, header, self, sheet),
            Container::Objects => json::read(stream, self, sheet),
            Container::Document => {
                let mut bytes = Vec::new();
                stream.read_to_end(&mut bytes).map_err(ParseError::Io)?;
                document::read(&bytes, self, sheet)
            }
        }
    }

    fn new(given: &Columns, audience: Audience, container: Container) -> Schema {
        Schema {
            given: given.clone(),
            audience,
            container,
            has_plain_function: true,
            main_columns: Vec::new(),
            initial: None,
            needs_client_order: false,
            has_ordered_rows: false,
            implied_unit: None,
        }
    }
}

/// Whether a column that is named like a function is Porcupine's `Call`.
fn is_call_time(column: &Column) -> bool {
    Role::Call.rank(&column.name).is_some()
        && column.cells().any(|cell| Stamp::of_form(cell).is_ok_and(|stamp| stamp != Stamp::Missing))
}
