//! Histories with one row for each operation, which has a call time and a return time: CSV, JSON objects, and
//! Porcupine's `Operation` as Go writes it.
//!
//! Reading has three steps. [`csv`], [`json`] or [`document`] fills a [`Sheet`] with cells that have no meaning yet.
//! [`propose`] arrives at a [`mapping`] of its columns and words, or at the doubts that prevent one. [`operation`] then
//! applies the mapping. Rows come in any order, so all are held in memory. [`Table`] presents them as Jepsen's invocations
//! and completions, in the order of their times.

mod audience;
mod clients;
mod clock;
pub(super) mod csv;
mod document;
mod json;
mod mapping;
mod operation;
mod propose;
mod schema;
mod sheet;
mod statement;
mod words;

use std::io::Read;
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;

pub(crate) use audience::Audience;
pub(crate) use schema::Schema;

use self::clients::Clients;
use self::operation::{Decoder, Operation, Seen};
use self::propose::{Proposal, propose};
use self::sheet::Sheet;
use super::Form;
use super::doubt::Doubts;
use super::error::{FormatError, ParseError, Place};
use super::jepsen::Lines;
use super::jepsen::line::Line;
use super::legend::Legend;
use super::order::{self, DistantTimes, Moment};
use crate::history::Instants;

/// The operations of a file, as a source of lines.
#[derive(Default)]
pub(super) struct Table {
    operations: Vec<Operation>,
    /// The invocation of operation `n` has the position `2n`, and its completion `2n + 1`.
    moments: std::vec::IntoIter<Moment>,
    /// The files that were read together share it. A table without rows has none.
    decoder: Option<Rc<Decoder>>,
    processes: Vec<Form>,
    clients: Vec<Form>,
    legend: Option<Legend>,
    instants: Instants,
    warnings: Vec<String>,
}

/// A file that is ready to be read.
pub(super) struct File<'a> {
    pub(super) path: &'a Path,
    pub(super) stream: Box<dyn Read>,
    pub(super) schema: Schema,
}

/// The tables of some files, and the lines that state how they were read.
pub(super) struct Reading {
    pub(super) tables: Vec<Table>,
    pub(super) statement: Vec<String>,
}

impl Table {
    /// Reads whole files with one mapping, since what a word in one of them means may show only in another.
    pub(super) fn read<'a>(
        files: impl IntoIterator<Item = Result<File<'a>, FormatError>>,
    ) -> Result<Reading, FormatError> {
        let mut sheet = Sheet::default();
        let mut parts = Vec::new();
        let mut first_schema = None;
        for file in files {
            let File { path, stream, schema } = file?;
            let start = sheet.places.len();
            schema.fill(stream, &mut sheet).map_err(|error| error.in_file(path))?;
            parts.push((path, start..sheet.places.len()));
            first_schema.get_or_insert(schema);
        }
        let schema = &first_schema.expect("a file");
        let (path, _) = parts[0];
        if let Some(detail) = schema.missing_array(&sheet) {
            return Err(ParseError::at(Place::START, detail, schema::HINT).in_file(path));
        } else if sheet.places.is_empty() {
            return Ok(Reading {
                tables: parts.iter().map(|_| Table::default()).collect(),
                statement: Vec::new(),
            });
        }
        let Proposal { mapping, doubts } = propose(&mut sheet, schema);
        if !doubts.is_empty() {
            return Err(FormatError::Doubtful { path: path.to_path_buf(), doubts: Doubts(doubts) });
        }
        let mapping =
            mapping.map_err(|detail| ParseError::at(Place::START, detail, schema::HINT).in_file(path))?;
        let statement = statement::describe(&mapping, &sheet, schema);
        let decoder = Rc::new(Decoder { sheet, mapping, schema: schema.clone() });
        let mut tables = Vec::new();
        for (path, rows) in &parts {
            tables.push(Table::of(&decoder, rows.clone(), false).map_err(|error| error.in_file(path))?);
        }
        Ok(Reading { tables, statement })
    }

    /// Reads the start of a file, up to the first row that is cut off or damaged, and notes in `schema` what it shows.
    /// All doubts get their likeliest answers, and are left to the reader of the whole file.
    pub(super) fn read_sample(stream: impl Read, schema: &mut Schema) -> Table {
        let mut sheet = Sheet::default();
        let _damaged = schema.fill(stream, &mut sheet);
        sheet.tear_open_ends();
        schema.initial = sheet.initial.take();
        // A column that the user names may first appear later, or in another file.
        let mut lenient = schema.clone();
        lenient.given.keep_present(&sheet.names());
        let Ok(mapping) = propose(&mut sheet, &lenient).mapping else { return Table::default() };
        let main_columns = [mapping.op, mapping.clock.call.column, mapping.clock.end.column];
        schema.main_columns = main_columns.map(|at| sheet.columns[at].name.clone()).into();
        schema.implied_unit = mapping.clock.implied_unit;
        // Porcupine's example of a register has a flag for its function, and starts at 0 as Go's integers do.
        let op = &sheet.columns[mapping.op];
        let has_integers = |at: usize| sheet.columns[at].cells().all(|cell| cell.integer().is_some());
        let mut arguments = mapping.functions.iter().filter_map(|function| function.argument.value());
        if mapping.is_porcupine(&sheet)
            && op.cells().all(|cell| matches!(cell, Form::Bool(_)))
            && mapping.key.is_none()
            && arguments.all(has_integers)
        {
            schema.initial.get_or_insert(Form::Int(0));
        }
        let rows = sheet.rows();
        Table::of(&Rc::new(Decoder { sheet, mapping, schema: schema.clone() }), rows, true)
            .unwrap_or_default()
    }

    fn of(decoder: &Rc<Decoder>, rows: Range<usize>, is_sample: bool) -> Result<Table, ParseError> {
        let Decoder { sheet, mapping, schema } = &**decoder;
        let mut seen = Seen::default();
        let mut operations = Vec::with_capacity(rows.len());
        for row in rows {
            match decoder.decode(row, &mut seen) {
                Ok(operation) => operations.extend(operation),
                Err(_) if is_sample => break,
                Err(detail) => return Err(ParseError::invalid(sheet.places[row], detail)),
            }
        }
        clients::sort(&mut operations, schema);
        // In one of several files, a lone client 0 is simply the first.
        let is_porcupine = mapping.is_porcupine(sheet) && sheet.file_starts.len() == 1;
        let clients = Clients::assign(&mut operations, &seen.clients.forms, schema, is_porcupine);
        let mut moments = moments(&operations);
        if let Err(distant) = order::sort(&mut moments)
            && !is_sample
        {
            let place = sheet.places[operations[distant.last.position / 2].row];
            return Err(ParseError::at(place, distant.describe(), DistantTimes::HINT));
        }
        Ok(Table {
            operations,
            moments: moments.into_iter(),
            decoder: Some(Rc::clone(decoder)),
            legend: Some(Legend::of_table(
                seen.times,
                &clients.processes,
                &clients.owners,
                &seen.clients.forms,
            )),
            instants: clients.instants,
            processes: clients.processes,
            clients: seen.clients.forms,
            warnings: Vec::from_iter(clients.warning),
        })
    }
}

impl Lines for Table {
    fn read(&mut self, line: &mut Line) -> Result<bool, ParseError> {
        let (Some(moment), Some(decoder)) = (self.moments.next(), &self.decoder) else { return Ok(false) };
        let operation = &self.operations[moment.position / 2];
        line.process = self.processes[operation.client as usize].clone();
        line.time_ns = Some(moment.time_ns);
        decoder
            .fill(operation, moment.is_invocation, line)
            .map_err(|detail| ParseError::invalid(line.place, detail))?;
        Ok(true)
    }

    fn warnings(&self) -> Vec<String> {
        self.warnings.clone()
    }

    fn take_legend(&mut self) -> Option<Legend> {
        self.legend.take()
    }

    fn follow_times(&self) -> bool {
        true
    }

    fn instants(&self) -> Instants {
        self.instants
    }

    fn clients(&self) -> Option<&[Form]> {
        Some(&self.clients)
    }
}

fn moments(operations: &[Operation]) -> Vec<Moment> {
    let mut moments = Vec::with_capacity(2 * operations.len());
    for (at, operation) in operations.iter().enumerate() {
        let process = operation.client;
        moments.push(Moment { time_ns: operation.call_ns, position: 2 * at, process, is_invocation: true });
        moments.push(Moment {
            time_ns: operation.return_ns,
            position: 2 * at + 1,
            process,
            is_invocation: false,
        });
    }
    moments
}
