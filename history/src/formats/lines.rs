//! Presents an [`Input`] of any format as Jepsen's entries, in real-time order.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::Path;
use std::sync::Arc;

use super::detect::{Detected, SAMPLE_BYTES};
use super::error::{FormatError, ParseError, Place};
use super::jepsen::line::Line;
use super::jepsen::{self, Lines, export};
use super::legend::Legend;
use super::order::merge::Merge;
use super::order::survey::{Watched, survey};
use super::table::{self, Audience, Reading, Schema, Table};
use super::time::Unit;
use super::{Format, Input, Order, Reader, Record, etcd, read_ahead};
use crate::history::Instants;

/// The lines of a history in one of Ordeal's formats, where only the times order the events of different clients.
struct Exported(std::vec::IntoIter<Line>);

impl Lines for Exported {
    fn read(&mut self, line: &mut Line) -> Result<bool, ParseError> {
        self.0.read(line)
    }

    fn follow_times(&self) -> bool {
        true
    }
}

/// The lines of a log of events, with the legend that its first entries suggest.
struct Described {
    lines: Box<dyn Lines>,
    legend: Option<Legend>,
}

impl Lines for Described {
    fn read(&mut self, line: &mut Line) -> Result<bool, ParseError> {
        self.lines.read(line)
    }

    fn omitted(&self) -> Option<String> {
        self.lines.omitted()
    }

    fn warnings(&self) -> Vec<String> {
        self.lines.warnings()
    }

    fn take_legend(&mut self) -> Option<Legend> {
        self.legend.take()
    }

    fn follow_times(&self) -> bool {
        self.lines.follow_times()
    }

    fn instants(&self) -> Instants {
        self.lines.instants()
    }
}

impl Input {
    /// Returns the lines of all files. `detected` is the result of [`Input::open`].
    pub(super) fn lines(&self, detected: Detected) -> Result<Box<dyn Lines>, FormatError> {
        if !self.other_files.is_empty() {
            return self.merged_lines();
        }
        if let Some(schema) = detected.schema {
            let path = self.file();
            let Reading { mut tables, statement } =
                Table::read([Ok(self.table_file(&path, detected.stream, schema))])?;
            self.statement.get_or_init(|| statement);
            return Ok(Box::new(tables.remove(0)));
        }
        match detected.format {
            Format::Etcd => {
                let entries = etcd::read_with_watches(&self.file(), detected.stream)?;
                Ok(Box::new(etcd::lines(entries).into_iter()))
            }
            Format::Ordeal | Format::Binary => {
                let mut reader = Reader::open(&self.path, self.format)?;
                self.exported(
                    std::iter::from_fn(|| reader.next_record().transpose()).collect::<Result<_, _>>()?,
                )
            }
            _ => match detected.dialect.legend() {
                None => self.events(detected),
                legend => Ok(Box::new(Described { lines: self.events(detected)?, legend })),
            },
        }
    }

    /// Like [`Input::lines`], for a caller that does not care about their order.
    pub(super) fn unordered_lines(&self, detected: Detected) -> Result<Box<dyn Lines>, FormatError> {
        let mut input = self.clone();
        input.order = Some(Order::Lines);
        input.lines(detected)
    }

    /// Returns the lines at the start of the file, in bounded time.
    pub(super) fn first_lines(&self) -> Result<Box<dyn Lines>, FormatError> {
        let Detected { stream, format, dialect, schema, .. } = self.open()?;
        let sample = stream.take(SAMPLE_BYTES);
        if let Some(mut schema) = schema {
            return Ok(Box::new(Table::read_sample(sample, &mut schema)));
        }
        match format {
            Format::Etcd => Ok(Box::new(etcd::first_lines(sample).into_iter())),
            Format::Ordeal | Format::Binary => {
                let mut reader = Reader::on(&self.path, sample, Some(format))?;
                self.exported(std::iter::from_fn(|| reader.next_record().ok()?).collect())
            }
            _ => Ok(jepsen::lines(sample, format, dialect)),
        }
    }

    fn exported(&self, records: Vec<Record>) -> Result<Box<dyn Lines>, FormatError> {
        let lines = export::lines_of(records).map_err(|detail| self.invalid(Place::START, detail))?;
        Ok(Box::new(Exported(lines.into_iter())))
    }

    /// Reads a file that has a line for each invocation and each completion.
    fn events(&self, detected: Detected) -> Result<Box<dyn Lines>, FormatError> {
        let order = match self.order.or(self.findings.order.get().copied()) {
            Some(order) => Some(order),
            None if detected.dialect.is_timeless || !self.file().is_file() => Some(Order::Lines),
            None if self.may_restart && !self.findings.is_suspect() => None,
            None => Some(self.infer_order()?),
        };
        let mut lines = read_ahead::lines(detected.stream, detected.format, detected.dialect);
        Ok(match order {
            None => Box::new(Watched::new(lines, Arc::clone(&self.findings))),
            Some(Order::Lines) => lines,
            Some(Order::Times) => {
                let mut merge = Merge::default();
                merge.add(&mut *lines, None).map_err(|error| self.in_file(error))?;
                if self.order.is_none() {
                    merge.warn("the lines are not in real-time order, so the times order the operations");
                }
                Box::new(merge.finish().map_err(|error| self.in_file(error))?)
            }
        })
    }

    fn infer_order(&self) -> Result<Order, FormatError> {
        let Detected { stream, format, dialect, .. } = self.open()?;
        let mut lines = read_ahead::lines(stream, format, dialect);
        let order = survey(&mut *lines, format).map_err(|error| self.in_file(error))?;
        Ok(*self.findings.order.get_or_init(|| order))
    }

    fn merged_lines(&self) -> Result<Box<dyn Lines>, FormatError> {
        let mut parts = Vec::new();
        let mut schemas = Vec::new();
        let mut unit: Option<Unit> = None;
        for path in std::iter::once(&self.path).chain(&self.other_files) {
            let mut part = Input::new(path, self.format);
            part.columns = self.columns.clone();
            part.order = self.order;
            part.needs_client_order = self.needs_client_order;
            part.audience = if self.is_untyped { Audience::Own } else { self.audience };
            let mut detected = part.open()?;
            // The times of one client may all be whole seconds.
            unit = unit.into_iter().chain(*detected.implied_unit()).min();
            schemas.push(detected.schema);
            parts.push(part);
        }
        let mut tables = self.tables(&parts, schemas, unit)?;
        let mut merge = Merge::default();
        for (at, part) in parts.iter().enumerate() {
            let mut time_style = None;
            let mut lines: Box<dyn Lines> = match tables.remove(&at) {
                Some(table) => Box::new(table),
                None => {
                    let mut detected = part.open()?;
                    *detected.implied_unit() = unit;
                    time_style = detected.dialect.time_style();
                    part.lines(detected)?
                }
            };
            merge.add(&mut *lines, Some(at + 1)).map_err(|error| part.in_file(error))?;
            merge.describe_file(
                &part.path,
                &lines.take_legend().unwrap_or_else(|| Legend::of_events(time_style)),
            );
        }
        Ok(Box::new(merge.finish().map_err(|error| self.in_file(error))?))
    }

    /// Reads those of `parts` that have a schema, by their positions. Files with the same columns are read together.
    fn tables(
        &self,
        parts: &[Input],
        schemas: Vec<Option<Schema>>,
        unit: Option<Unit>,
    ) -> Result<BTreeMap<usize, Table>, FormatError> {
        let mut unread =
            Vec::from_iter(schemas.into_iter().enumerate().filter_map(|(at, schema)| Some((at, schema?))));
        let mut tables = BTreeMap::new();
        let mut statements = Vec::new();
        while let Some((_, first)) = unread.first().cloned() {
            let alike = Vec::from_iter(unread.extract_if(.., |(_, schema)| schema.has_same_columns(&first)));
            // Each is opened only when its turn has come, since there may be more than a process can hold open.
            let reading = Table::read(alike.iter().map(|(at, schema)| {
                let mut schema = schema.clone();
                schema.implied_unit = unit;
                Ok(self.table_file(&parts[*at].path, parts[*at].open()?.stream, schema))
            }))?;
            tables.extend(alike.iter().map(|(at, _)| *at).zip(reading.tables));
            statements.extend(reading.statement);
        }
        self.statement.get_or_init(|| statements);
        Ok(tables)
    }

    fn table_file<'a>(&self, path: &'a Path, stream: Box<dyn Read>, mut schema: Schema) -> table::File<'a> {
        schema.needs_client_order = self.needs_client_order;
        schema.has_ordered_rows = self.order == Some(Order::Lines);
        schema.initial = self.initial.as_ref().map(|_| self.initial_form());
        table::File { path, stream, schema }
    }

    fn in_file(&self, error: ParseError) -> FormatError {
        error.in_file(&self.file())
    }
}
