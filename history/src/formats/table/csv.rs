//! Fills a sheet from CSV, under a header that names the columns.
//!
//! Lines above the header are skipped, and so are comments and the headers of further files that were appended.

use std::io::{self, Read};

use ::csv::{ByteRecord, Reader, ReaderBuilder, Terminator};

use super::Schema;
use super::json;
use super::sheet::Sheet;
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
    pub(super) delimiter: u8,
    line_end: u8,
    rows_above: usize,
    /// How many of the function and the two times it names.
    known_columns: usize,
    pub(super) names_function: bool,
}

/// The columns under one header.
#[derive(Default)]
struct Layout {
    /// The position in the sheet of each.
    positions: Vec<usize>,
    /// Whether the header has spaces around its names, which are then no part of any cell either.
    is_padded: bool,
}

/// A stream that turns its line ends into newlines, and remembers its last byte.
struct Tail<R> {
    stream: R,
    line_end: u8,
    last: Option<u8>,
}

impl Header {
    /// Returns the first of the rows that most resemble a header, or else a first row with at least three cells.
    pub(crate) fn find(sample: &[u8], columns: &Columns) -> Option<Header> {
        let mut best: Option<Header> = None;
        // Spreadsheets on a Mac can end each line with a carriage return alone.
        let line_end = if sample.contains(&b'\r') && !sample.contains(&b'\n') { b'\r' } else { b'\n' };
        for delimiter in DELIMITERS {
            let records = reader(Tail { stream: sample, line_end, last: None }, delimiter)
                .into_byte_records()
                .map_while(Result::ok);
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
                    let names_function = is_known(&Role::Op);
                    best = Some(Header { delimiter, line_end, rows_above, known_columns, names_function });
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

/// Adds the rows of a file to a sheet.
pub(super) fn read(
    stream: impl Read,
    header: Header,
    schema: &Schema,
    sheet: &mut Sheet,
) -> Result<(), ParseError> {
    let mut reader =
        reader(Tail { stream, line_end: header.line_end, last: None }.chain(END), header.delimiter);
    let mut record = ByteRecord::new();
    let mut place = Place::START;
    for _ in 0..=header.rows_above {
        place = next_record(&mut reader, &mut record)?.unwrap_or(place);
    }
    let mut layout = Layout::of(&record, sheet).map_err(|detail| ParseError::invalid(place, detail))?;
    // The cells of the last record, if it was a row. Too few are an error unless the file ends there.
    let mut last_cells: Option<usize> = None;
    let mut shortage: Option<ParseError> = None;
    while let Some(place) = next_record(&mut reader, &mut record)? {
        if let Some(error) = shortage {
            return Err(error);
        }
        last_cells = None;
        let invalid = |detail| ParseError::invalid(place, detail);
        if is_header(&record, sheet) {
            layout = Layout::of(&record, sheet).map_err(invalid)?;
        } else if !record.as_slice().trim_ascii().is_empty() && !is_comment(&record) {
            let miscount = || {
                format!("the row has {} cells, but the header has {}", record.len(), layout.positions.len())
            };
            if record.iter().skip(layout.positions.len()).any(|cell| !cell.trim_ascii().is_empty()) {
                return Err(invalid(miscount()));
            }
            if layout.positions.iter().skip(record.len()).any(|at| !sheet.columns[*at].name.is_empty()) {
                shortage = Some(invalid(miscount()));
            }
            layout.fill(&record, place, schema, sheet).map_err(invalid)?;
            last_cells = Some(record.len());
        }
    }
    let last_byte = reader.get_ref().get_ref().0.last;
    let is_closed =
        matches!(last_byte, Some(b'\n' | b'\r')) || (last_byte == Some(b'"') && shortage.is_none());
    match last_cells {
        Some(cells) if !is_closed => {
            sheet.end_openly(layout.positions.get(cells - 1).copied(), shortage.is_some());
            Ok(())
        }
        _ => shortage.map_or(Ok(()), Err),
    }
}

/// Returns the value of a cell. A number keeps its spelling, so `007` is not `7`, nor `1.10` `1.1`.
#[inline]
pub(super) fn typed(text: &str) -> Form {
    let form = match text.as_bytes() {
        [] => Some(Form::Nil),
        b"true" => Some(Form::Bool(true)),
        b"false" => Some(Form::Bool(false)),
        [b'[' | b'{' | b'"', ..] => Form::parse(text, Syntax::Json),
        [b'0'..=b'9' | b'-', ..] => number(text),
        _ => None,
    };
    form.unwrap_or_else(|| Form::Text(text.to_owned()))
}

impl Layout {
    fn of(header: &ByteRecord, sheet: &mut Sheet) -> Result<Layout, String> {
        let mut layout = Layout::default();
        for (at, cell) in header.iter().enumerate() {
            let cell = String::from_utf8_lossy(cell);
            let name = name(&cell);
            layout.is_padded |= at > 0 && cell.starts_with(' ') || cell.trim_end_matches('\r').ends_with(' ');
            let position = sheet.position(None, name.as_bytes(), at)?;
            if layout.positions.contains(&position) && !name.is_empty() {
                return Err(format!("the header has `{name}` twice"));
            }
            layout.positions.push(position);
        }
        Ok(layout)
    }

    fn fill(
        &self,
        record: &ByteRecord,
        place: Place,
        schema: &Schema,
        sheet: &mut Sheet,
    ) -> Result<(), String> {
        let row = sheet.places.len();
        for (at, (cell, &position)) in record.iter().zip(&self.positions).enumerate() {
            let cell = match cell {
                _ if self.is_padded => cell.trim_ascii(),
                [line @ .., b'\r'] if at + 1 == record.len() => line,
                // The spaces of a value count, since it may be appended to another.
                _ => cell,
            };
            let column = &mut sheet.columns[position];
            let text = str::from_utf8(cell).map_err(|_| format!("`{}` is not UTF-8", column.name))?;
            match typed(text) {
                Form::Nil => {}
                object @ Form::Map(_) => json::set(sheet, schema, position, object)?,
                value => column.set(row, value),
            }
        }
        sheet.places.push(place);
        Ok(())
    }
}

impl<R: Read> Read for Tail<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.stream.read(buffer)?;
        if self.line_end != b'\n' {
            for byte in buffer[..count].iter_mut().filter(|byte| **byte == self.line_end) {
                *byte = b'\n';
            }
        }
        self.last = buffer[..count].last().copied().or(self.last);
        Ok(count)
    }
}

/// Returns the last line of the next record, or `None` at the end.
fn next_record<R: Read>(
    reader: &mut Reader<R>,
    record: &mut ByteRecord,
) -> Result<Option<Place>, ParseError> {
    if !reader.read_byte_record(record).map_err(|error| ParseError::Io(error.into()))? {
        return Ok(None);
    }
    let place =
        |line: u64| Place::Text { line: usize::try_from(line).unwrap_or(usize::MAX).max(1), column: 1 };
    if record.as_slice().ends_with(END) {
        let start = record.position().map_or(1, ::csv::Position::line);
        return Err(ParseError::invalid(place(start), "a quote is never closed"));
    }
    Ok(Some(place(reader.position().line().saturating_sub(1))))
}

/// Returns the cells that could be times. A row has at least one.
fn numbers(record: &ByteRecord) -> impl Iterator<Item = &[u8]> {
    record.iter().filter(|cell| cell.trim_ascii_start().first().is_some_and(u8::is_ascii_digit))
}

/// Whether a record repeats the names of columns, as the header of an appended file does.
fn is_header(record: &ByteRecord, sheet: &Sheet) -> bool {
    let is_name = |cell: &&[u8]| {
        let cell = String::from_utf8_lossy(cell);
        !name(&cell).is_empty() && sheet.columns.iter().any(|column| column.name == name(&cell))
    };
    numbers(record).next().is_none() && record.iter().filter(is_name).count() >= 3
}

fn is_comment(record: &ByteRecord) -> bool {
    record.as_slice().starts_with(b"#") && numbers(record).count() < 2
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

fn number(text: &str) -> Option<Form> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let digits = whole.trim_prefix('-');
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if !is_digits(digits) || !is_digits(fraction) || (digits.starts_with('0') && digits != "0") {
        return None;
    }
    Some(match text.parse::<i64>() {
        Ok(whole) if text != "-0" => Form::Int(whole),
        _ => Form::Number(text.to_owned()),
    })
}
