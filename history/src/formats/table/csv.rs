//! Rows as CSV, under a header that names the columns.
//!
//! A cell has no type, so it is read as JSON if it is JSON, and as text otherwise. Lines above the header are skipped, and so
//! are the headers of further files that were appended.

use core::fmt::NumBuffer;
use std::io::{Chain, Read};

use ::csv::{ByteRecord, Reader, ReaderBuilder, Terminator};

use super::row::Row;
use super::{Rows, Schema};
use crate::formats::Form;
use crate::formats::columns::{Columns, Role};
use crate::formats::edn::parser::Syntax;
use crate::formats::error::{ParseError, Place};

const DELIMITERS: [u8; 4] = *b",;\t|";

/// The header is among this many first rows, below a title or comments.
const TITLE_ROWS_MAX: usize = 32;

/// Appended to a file. Its last row then ends like any other, unless a quote is still open.
const END: &[u8] = b"\n\n";

/// Where the header of a file is, and how its cells are separated.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Header {
    delimiter: u8,
    rows_above: usize,
    /// How many of the function and the two times it names.
    known_columns: usize,
}

pub(super) struct Csv<R> {
    reader: Reader<Chain<R, &'static [u8]>>,
    header: Header,
    record: ByteRecord,
    /// The position in the schema of each column. It is empty above the header.
    positions: Vec<usize>,
    /// Whether the header has spaces around its names, which are then no part of any cell either.
    is_padded: bool,
}

impl Header {
    /// Returns the first of the rows that most resemble a header, or else a first row with at least three cells.
    pub(crate) fn find(sample: &[u8], columns: &Columns) -> Option<Header> {
        let mut best: Option<Header> = None;
        for delimiter in DELIMITERS {
            let records = reader(sample, delimiter).into_byte_records().map_while(Result::ok);
            for (rows_above, record) in records.take(TITLE_ROWS_MAX).enumerate() {
                let names: Vec<&str> =
                    record.iter().filter_map(|cell| str::from_utf8(cell).ok()).map(name).collect();
                let is_known = |role: &Role| columns.find(*role, names.iter().copied()).is_some();
                let known_columns = [Role::Op, Role::Call, Role::Return].into_iter().filter(is_known).count();
                let is_better = match best {
                    Some(best) => known_columns > best.known_columns,
                    None => known_columns > 0 || rows_above == 0,
                };
                if names.len() >= 3 && is_better {
                    best = Some(Header { delimiter, rows_above, known_columns });
                }
            }
        }
        best
    }

    /// Whether it names a column that a history needs.
    pub(crate) fn is_plausible(self) -> bool {
        self.known_columns > 0
    }

    /// Whether it names all columns that a history needs.
    pub(crate) fn is_complete(self) -> bool {
        self.known_columns == 3
    }
}

impl<R: Read> Csv<R> {
    pub(super) fn new(stream: R, header: Header) -> Self {
        let reader = reader(stream.chain(END), header.delimiter);
        Csv { reader, header, record: ByteRecord::new(), positions: Vec::new(), is_padded: false }
    }

    fn next_record(&mut self) -> Result<bool, ParseError> {
        self.reader.read_byte_record(&mut self.record).map_err(|error| ParseError::Io(error.into()))
    }

    /// Returns the last line of the current record.
    fn place(&self) -> Place {
        let next_line = usize::try_from(self.reader.position().line()).unwrap_or(usize::MAX);
        Place::Text { line: next_line.saturating_sub(1).max(1), column: 1 }
    }

    fn take_header(&mut self, schema: &mut Schema) -> Result<(), String> {
        self.positions.clear();
        for (at, cell) in self.record.iter().enumerate() {
            let cell = String::from_utf8_lossy(cell);
            let name = name(&cell);
            self.is_padded |= at > 0 && cell.starts_with(' ') || cell.trim_end_matches('\r').ends_with(' ');
            let position = schema.position(name.as_bytes(), at)?;
            if self.positions.contains(&position) && !name.is_empty() {
                return Err(format!("the header has `{name}` twice"));
            }
            self.positions.push(position);
        }
        Ok(())
    }

    /// Whether the record holds the name of each time column, as the header of an appended file does.
    fn is_header(&self, schema: &Schema) -> bool {
        let has = |role| {
            let column = schema.columns.iter().find(|column| column.role == Some(role));
            column.is_some_and(|column| {
                self.record.iter().any(|cell| name(&String::from_utf8_lossy(cell)) == column.name)
            })
        };
        has(Role::Call) && has(Role::Return)
    }

    fn fill(&self, schema: &Schema, row: &mut Row) -> Result<(), String> {
        let count = self.record.len();
        let has_surplus =
            self.record.iter().skip(self.positions.len()).any(|cell| !cell.trim_ascii().is_empty());
        let mut absent = self.positions.iter().skip(count);
        if has_surplus || absent.any(|at| !schema.columns[*at].name.is_empty()) {
            return Err(format!("the row has {count} cells, but the header has {}", self.positions.len()));
        }
        for (at, (cell, position)) in self.record.iter().zip(&self.positions).enumerate() {
            let column = &schema.columns[*position];
            let is_value =
                matches!(column.role, Some(Role::Value | Role::Result | Role::Expected | Role::New));
            let cell = match cell {
                // The spaces of a value count, since it may be appended to another.
                _ if self.is_padded || !is_value => cell.trim_ascii(),
                [line @ .., b'\r'] if at + 1 == count => line,
                _ => cell,
            };
            let text = str::from_utf8(cell).map_err(|_| format!("`{}` is not UTF-8", column.name))?;
            let form = match column.role {
                Some(Role::Call | Role::Return) => self.time(text, &column.name)?,
                _ => typed(text),
            };
            row.set(column.role, &column.name, form)?;
        }
        Ok(())
    }

    fn time(&self, text: &str, column: &str) -> Result<Form, String> {
        if let Ok(whole) = text.parse() {
            return Ok(Form::Int(whole));
        }
        // `1.73569E+18` lacks thirteen of its digits.
        if let Some((mantissa, exponent)) = text.split_once("E+")
            && exponent.parse().is_ok_and(|exponent: usize| mantissa.len() < exponent.saturating_add(2))
        {
            return Err(format!("`{column}` is {text}: a spreadsheet has rounded the times"));
        }
        Ok(match text {
            _ if is_null(text) || matches!(text, "-" | "n/a" | "N/A") => Form::Nil,
            // Where cells are separated by semicolons, the comma is the decimal mark.
            _ if self.header.delimiter == b';' => Form::Text(text.replace(',', ".")),
            _ => Form::Text(text.to_owned()),
        })
    }
}

impl<R: Read> Rows for Csv<R> {
    fn read(&mut self, schema: &mut Schema, row: &mut Row) -> Result<bool, ParseError> {
        if self.positions.is_empty() {
            for _ in 0..=self.header.rows_above {
                self.next_record()?;
            }
            self.take_header(schema).map_err(|detail| ParseError::invalid(self.place(), detail))?;
        }
        while self.next_record()? {
            let place = self.place();
            if self.record.as_slice().ends_with(END) {
                let line =
                    self.record.position().map_or(1, |start| usize::try_from(start.line()).unwrap_or(1));
                return Err(ParseError::invalid(Place::Text { line, column: 1 }, "a quote is never closed"));
            }
            if self.record.as_slice().trim_ascii().is_empty() {
                continue;
            }
            *row = Row { place, ..Row::default() };
            match self.fill(schema, row) {
                Ok(()) => return Ok(true),
                Err(_) if self.is_header(schema) => {
                    self.take_header(schema).map_err(|detail| ParseError::invalid(place, detail))?;
                }
                Err(_) if self.record.as_slice().starts_with(b"#") => {}
                Err(detail) => return Err(ParseError::invalid(place, detail)),
            }
        }
        Ok(false)
    }
}

fn reader<R: Read>(stream: R, delimiter: u8) -> Reader<R> {
    let mut builder = ReaderBuilder::new();
    // With `\r\n` as a terminator, the reader would count a line only when it reads the next.
    builder.delimiter(delimiter).terminator(Terminator::Any(b'\n')).has_headers(false).flexible(true);
    builder.buffer_capacity(64 << 10).from_reader(stream)
}

/// Returns the name in a cell of a header. An appended file may begin with a byte-order mark.
fn name(cell: &str) -> &str {
    cell.trim_matches(|char: char| char.is_whitespace() || matches!(char, '\u{feff}' | '"'))
}

fn is_null(text: &str) -> bool {
    matches!(text, "" | "null" | "NULL" | "nil" | "<nil>" | "None" | "NA")
}

/// Returns the value of a cell. A number stays text unless it prints the same, so `007` is not `7`, nor `1.10` `1.1`.
fn typed(text: &str) -> Form {
    let form = match text {
        _ if is_null(text) => Some(Form::Nil),
        "true" | "True" | "TRUE" => Some(Form::Bool(true)),
        "false" | "False" | "FALSE" => Some(Form::Bool(false)),
        _ if text.starts_with(['[', '{', '"']) => Form::parse(text, Syntax::Json),
        _ if text.starts_with(|char: char| char.is_ascii_digit() || char == '-') => number(text),
        _ => None,
    };
    form.unwrap_or_else(|| Form::Text(text.to_owned()))
}

fn number(text: &str) -> Option<Form> {
    // Data frames write all integers of a column as floats if one cell is empty.
    let text = text.trim_suffix(".0");
    match text.parse::<i64>() {
        Ok(whole) => (whole.format_into(&mut NumBuffer::new()) == text).then_some(Form::Int(whole)),
        Err(_) if text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'-' | b'.')) => {
            Form::parse(text, Syntax::Json)
                .filter(|form| matches!(form, Form::Number(printed) if printed == text))
        }
        Err(_) => None,
    }
}
