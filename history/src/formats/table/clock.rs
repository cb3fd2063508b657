//! Reads the call time and the return time of a row.

use std::mem::{Discriminant, discriminant};

use super::sheet::Sheet;
use super::{Schema, words};
use crate::formats::time::{Stamp, Unit};
use crate::formats::{Form, TimeStyle};

/// The times with a fraction from which the unit is inferred.
const FRACTIONS_MAX: usize = 1024;

#[derive(Clone)]
pub(super) struct Clock {
    pub(super) call: TimeColumn,
    pub(super) end: TimeColumn,
    /// Whether `end` has the durations, and not the return times.
    has_durations: bool,
    /// The unit that the fractions suggest.
    pub(super) implied_unit: Option<Unit>,
    has_decimal_commas: bool,
    /// The way in which the first time is written.
    notation: Option<Discriminant<Stamp>>,
}

#[derive(Clone, Copy)]
pub(super) struct TimeColumn {
    pub(super) column: usize,
    /// The unit that the user or the name of a column states.
    unit: Option<Unit>,
}

pub(super) struct Times {
    pub(super) call_ns: u64,
    pub(super) return_ns: Option<u64>,
    /// How the file writes them.
    pub(super) call_style: Option<TimeStyle>,
    pub(super) return_style: Option<TimeStyle>,
}

impl Clock {
    pub(super) fn new(sheet: &Sheet, schema: &Schema, call: usize, end: usize, has_durations: bool) -> Clock {
        let has_decimal_commas = has_decimal_commas(schema);
        let mut implied_unit = schema.implied_unit;
        for column in [call, end] {
            let texts =
                sheet.columns[column].cells().filter(|cell| !matches!(cell, Form::Int(_) | Form::Nil));
            let stamps = texts.filter_map(|cell| stamp(cell, has_decimal_commas).ok());
            let numbers = stamps.take_while(|stamp| matches!(stamp, Stamp::Number { .. } | Stamp::Missing));
            let units = numbers.filter_map(Stamp::implied_unit).take(FRACTIONS_MAX);
            implied_unit = units.chain(implied_unit).min();
        }
        let call_unit = schema.given.unit_of(&sheet.columns[call].name);
        let end_name = &sheet.columns[end].name;
        // A duration often has a unit of its own, which says nothing about that of the calls.
        let (call_unit, end_unit) = if has_durations {
            (call_unit, Unit::split(end_name).1.or(call_unit))
        } else {
            let end_unit = schema.given.unit_of(end_name);
            (call_unit.or(end_unit), end_unit.or(call_unit))
        };
        let first = sheet.columns[call].cells().find_map(|cell| stamp(cell, has_decimal_commas).ok());
        Clock {
            call: TimeColumn { column: call, unit: call_unit },
            end: TimeColumn { column: end, unit: end_unit },
            has_durations,
            implied_unit,
            has_decimal_commas,
            notation: first.as_ref().map(discriminant),
        }
    }

    /// Returns each column with the name of its role.
    pub(super) fn columns(&self) -> Vec<(&'static str, usize)> {
        vec![
            ("call", self.call.column),
            (if self.has_durations { "duration" } else { "return" }, self.end.column),
        ]
    }

    #[inline]
    pub(super) fn times(&self, sheet: &Sheet, row: usize) -> Result<Times, String> {
        let (called, call_ns) = self.time(sheet, self.call, row)?;
        let Some(call_ns) = call_ns else {
            let column = &sheet.columns[self.call.column];
            return Err(match column.cell(row) {
                cell if words::is_blank(cell) => format!("`{}` holds no time", column.name),
                cell => format!("`{}` is {cell}, but a time cannot be negative or before 1970", column.name),
            });
        };
        let (ended, end_ns) = self.time(sheet, self.end, row)?;
        let return_ns = match end_ns {
            Some(duration_ns) if self.has_durations => Some(call_ns.saturating_add(duration_ns)),
            // A program that never sets the return time leaves it at 0.
            Some(0) if call_ns > 0 => None,
            end_ns => end_ns,
        };
        let is_other = |stamp: Stamp| Some(discriminant(&stamp)) != self.notation;
        if is_other(called) || (return_ns.is_some() && !self.has_durations && is_other(ended)) {
            let detail =
                "the times cannot be trusted: they mix numbers, dates with an offset and dates without";
            return Err(detail.to_owned());
        }
        match return_ns {
            Some(return_ns) if return_ns < call_ns => {
                let cell = |time: TimeColumn| words::text(sheet.columns[time.column].cell(row));
                Err(format!(
                    "the times cannot be trusted: the operation returns at {}, before its call at {}",
                    cell(self.end),
                    cell(self.call)
                ))
            }
            _ => {
                let call_style = called.style(self.call.unit, self.implied_unit);
                let return_style = if self.has_durations {
                    call_style
                } else {
                    ended.style(self.end.unit, self.implied_unit)
                };
                Ok(Times { call_ns, return_ns, call_style, return_style })
            }
        }
    }

    #[inline]
    fn time(&self, sheet: &Sheet, time: TimeColumn, row: usize) -> Result<(Stamp, Option<u64>), String> {
        let column = &sheet.columns[time.column];
        let in_column = |detail| format!("`{}` {detail}", column.name);
        let stamp = stamp(column.cell(row), self.has_decimal_commas).map_err(in_column)?;
        Ok((stamp, stamp.to_ns(time.unit.or(self.implied_unit)).map_err(in_column)?))
    }
}

/// Where cells are separated by semicolons, the comma is the decimal mark.
pub(super) fn has_decimal_commas(schema: &Schema) -> bool {
    schema.delimiter() == Some(b';')
}

/// Reads a cell as a time. An error completes a sentence about its column.
#[inline]
pub(super) fn stamp(cell: &Form, has_decimal_commas: bool) -> Result<Stamp, String> {
    let Form::Text(text) = cell else { return Stamp::of_form(cell) };
    let text = text.trim_ascii();
    // `1.73569E+18` lacks thirteen of its digits.
    if let Some((mantissa, exponent)) = text.split_once("E+")
        && exponent.parse().is_ok_and(|exponent: usize| mantissa.len() < exponent.saturating_add(2))
    {
        return Err(format!("is {text}: a spreadsheet has rounded the times"));
    }
    let stamp = match text {
        _ if words::is_blank(cell) => Some(Stamp::Missing),
        _ if has_decimal_commas => Stamp::of_text(&text.replace(',', ".")),
        _ => Stamp::of_text(text),
    };
    stamp.ok_or_else(|| Stamp::invalid(&cell.to_string()))
}
