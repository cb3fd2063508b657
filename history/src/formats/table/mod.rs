//! Histories with one row for each operation, which has a call time and a return time: CSV, JSON objects, and
//! Porcupine's `Operation` as Go writes it.
//!
//! [`csv`] and [`json`] fill a [`row::Row`] according to the file's [`Schema`]. [`operation`] interprets it, with the help
//! of [`status`] and [`porcupine`]. Rows come in any order, so all are held in memory. [`Table`] then presents them as
//! Jepsen's invocations and completions, in the order of their times.

mod clients;
pub(super) mod csv;
mod json;
mod operation;
mod porcupine;
mod row;
mod schema;
mod status;

use std::io::Read;

pub(crate) use schema::Schema;

use self::clients::Clients;
use self::operation::{Decoder, Operation};
use self::row::Row;
use super::Form;
use super::error::ParseError;
use super::jepsen::Lines;
use super::jepsen::line::{Kind, Line};
use super::legend::Legend;
use super::order::{self, DistantTimes, Moment};
use crate::history::Instants;

/// The operations of a file, as a source of lines.
pub(super) struct Table {
    operations: Vec<Operation>,
    /// The invocation of operation `n` has the position `2n`, and its completion `2n + 1`.
    moments: std::vec::IntoIter<Moment>,
    functions: Vec<Form>,
    processes: Vec<Form>,
    clients: Vec<Form>,
    legend: Option<Legend>,
    instants: Instants,
    omitted: Option<String>,
    warnings: Vec<String>,
}

/// Who reads the values of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Audience {
    /// A built-in model that takes the result of a write for the value that was written.
    Registers,
    /// A built-in model that needs the results of writes.
    Transactions,
    /// The user's own model, which gets what the file holds.
    Own,
}

/// The rows of a file in one syntax.
trait Rows {
    /// Overwrites `row` with the next one. Returns `false` at the end.
    fn read(&mut self, schema: &mut Schema, row: &mut Row) -> Result<bool, ParseError>;

    /// Describes skipped input that may have held an operation.
    fn omitted(&self) -> Option<String> {
        None
    }
}

impl Table {
    /// Reads a whole file.
    pub(super) fn read(stream: impl Read, schema: Schema, audience: Audience) -> Result<Table, ParseError> {
        Table::read_rows(stream, schema, audience, false)
    }

    /// Reads the start of a file, up to the first row that is cut off or damaged.
    pub(super) fn read_sample(stream: impl Read, schema: Schema) -> Result<Table, ParseError> {
        Table::read_rows(stream, schema, Audience::Registers, true)
    }

    fn read_rows(
        stream: impl Read,
        mut schema: Schema,
        audience: Audience,
        is_sample: bool,
    ) -> Result<Table, ParseError> {
        let mut rows = rows(stream, schema.csv);
        let mut decoder = Decoder::new(audience);
        let mut operations = Vec::new();
        let mut row = Row::default();
        loop {
            let operation = match rows.read(&mut schema, &mut row) {
                Ok(false) => break,
                Ok(true) => {
                    decoder.decode(&schema, &mut row).map_err(|detail| ParseError::invalid(row.place, detail))
                }
                Err(error) => Err(error),
            };
            match operation {
                Ok(operation) => operations.extend(operation),
                Err(_) if is_sample => break,
                Err(error) => return Err(error),
            }
        }
        clients::sort(&mut operations, &schema);
        let clients = Clients::assign(&mut operations, &decoder.clients.forms, &schema);
        let mut moments = moments(&operations);
        if let Err(distant) = order::sort(&mut moments)
            && !is_sample
        {
            let place = operations[distant.last.position / 2].place;
            return Err(ParseError::at(place, distant.describe(), DistantTimes::HINT));
        }
        let warnings = [schema.warning(), decoder.statuses.warning(), clients.warning];
        Ok(Table {
            operations,
            moments: moments.into_iter(),
            functions: decoder.function_names(),
            legend: Some(Legend::of_table(
                decoder.times,
                &clients.processes,
                &clients.owners,
                &decoder.clients.forms,
            )),
            processes: clients.processes,
            clients: decoder.clients.forms,
            instants: clients.instants,
            omitted: rows.omitted(),
            warnings: warnings.into_iter().flatten().collect(),
        })
    }
}

impl Lines for Table {
    fn read(&mut self, line: &mut Line) -> Result<bool, ParseError> {
        let Some(moment) = self.moments.next() else { return Ok(false) };
        let operation = &mut self.operations[moment.position / 2];
        line.place = operation.place;
        line.process = self.processes[operation.client as usize].clone();
        line.f = self.functions[operation.function as usize].clone();
        line.time_ns = Some(moment.time_ns);
        line.index = None;
        line.others.clear();
        if moment.is_invocation {
            line.kind = Kind::Invoke;
            line.value = Some(operation.argument.clone());
            let fields = operation.fields.iter().filter(|(name, _)| name != "error" && name != "result");
            line.others.extend(fields.cloned());
        } else {
            let argument = std::mem::take(&mut operation.argument);
            line.kind = operation.kind;
            line.value = Some(operation.result.take().unwrap_or(argument));
            line.others.append(&mut std::mem::take(&mut operation.fields));
        }
        if !operation.key.is_nil() {
            let key =
                if moment.is_invocation { operation.key.clone() } else { std::mem::take(&mut operation.key) };
            line.others.push(("key".to_owned(), key));
        }
        Ok(true)
    }

    fn omitted(&self) -> Option<String> {
        self.omitted.clone()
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

fn rows<'a>(stream: impl Read + 'a, csv: Option<csv::Header>) -> Box<dyn Rows + 'a> {
    match csv {
        Some(header) => Box::new(csv::Csv::new(stream, header)),
        None => Box::new(json::Objects::new(stream)),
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
