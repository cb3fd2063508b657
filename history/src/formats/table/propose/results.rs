//! Finds the words among the results that are no values, but outcomes or marks of absence.
//!
//! A word that some operation writes is a value, wherever it is read.

use std::cell::LazyCell;

use rustc_hash::{FxHashMap, FxHashSet};

use super::names::Names;
use super::outcomes::{omits_false, unknown_word};
use super::{Step, doubt, line, numbers, quoted};
use crate::formats::Form;
use crate::formats::columns::{Declaration, Meaning, Role};
use crate::formats::jepsen::line::Function;
use crate::formats::table::audience::Effect;
use crate::formats::table::mapping::{FunctionMapping, Mapping, Values};
use crate::formats::table::sheet::{Column, Sheet};
use crate::formats::table::{Audience, csv, words};

type Meanings = FxHashMap<usize, Meaning>;

/// The results of one function, in the rows that no other column denies.
struct Results<'a> {
    names: &'a Names<'a>,
    mapping: &'a Mapping,
    function: &'a FunctionMapping,
    column: &'a Column,
    /// The first row with each different result.
    rows: Vec<usize>,
    is_written: &'a dyn Fn(&Form) -> bool,
}

pub(super) fn translate(names: &Names<'_>, mapping: &mut Mapping) -> Step<()> {
    let sheet = names.sheet;
    let written = LazyCell::new(|| written(sheet, mapping));
    let is_written = |cell: &Form| written.contains(cell);
    let mut values =
        Values { absent: FxHashSet::default(), numeric: numbers::numeric_columns(names, mapping)? };
    for declaration in &names.given().declarations {
        if let Declaration::Absent(word) = declaration {
            values.absent.extend([Form::Text(word.clone()), csv::typed(word)]);
        }
    }
    let mut all = Vec::new();
    for (number, function) in mapping.functions.iter().enumerate() {
        if names.schema.delimiter().is_some() {
            find_nulls(names, mapping, number, &is_written, &mut values.absent)?;
        }
        let Some(at) = function.result.value() else {
            all.push(Meanings::default());
            continue;
        };
        let column = names.column(at);
        let mut is_seen = vec![false; column.values.len()];
        let rows = mapping.rows_of(sheet, number).filter(|row| {
            let is_echo = function.effect == Effect::Updates
                && function
                    .argument
                    .value()
                    .is_some_and(|at| names.column(at).cell(*row) == column.cell(*row));
            let is_answered =
                mapping.outcomes.of(sheet, function, *row) == Meaning::Ok && !sheet.is_torn(*row);
            is_answered && !is_echo && !std::mem::replace(&mut is_seen[column.number(*row)], true)
        });
        let results =
            Results { names, mapping, function, column, rows: rows.collect(), is_written: &is_written };
        all.push(match function.effect {
            Effect::Updates => results.of_updates()?,
            Effect::Conditional if !function.returns_previous => results.of_conditions()?,
            _ => results.of_observations(&mut values.absent),
        });
    }
    drop(written);
    for (function, meanings) in mapping.functions.iter_mut().zip(all) {
        function.result_meanings = meanings;
    }
    mapping.values = values;
    Ok(())
}

impl Results<'_> {
    fn of_observations(&self, absent: &mut FxHashSet<Form>) -> Meanings {
        let mut meanings = Meanings::default();
        let has_plain_values = self.names.schema.audience.has_plain_values();
        for &row in &self.rows {
            let cell = self.column.cell(row);
            let Some(text) = cell.name() else { continue };
            let declared =
                self.names.given().status(text).filter(|meaning| *meaning != Meaning::Ok && !text.is_empty());
            let is_error = !self.has_stated_success(row) && words::begins_as_error(text);
            let is_absent = has_plain_values && words::says_absent(cell);
            if (declared.is_none() && !is_error && !is_absent)
                || self.is_literal(text)
                || (self.is_written)(cell)
            {
                continue;
            }
            if declared.is_none() && is_absent {
                absent.insert(cell.clone());
            } else {
                meanings.insert(self.column.number(row), declared.unwrap_or(Meaning::Unknown));
            }
        }
        meanings
    }

    fn of_updates(&self) -> Step<Meanings> {
        let mut meanings = Meanings::default();
        let has = |wanted: Form| self.rows.iter().any(|row| *self.column.cell(*row) == wanted);
        // These say whether the key or the element was there before.
        let reports_presence =
            matches!(self.function.function, Function::Delete | Function::Remove | Function::Add);
        let has_codes = has(Form::Int(0)) && has(Form::Int(1)) && self.rows.len() == 2 && !reports_presence;
        let is_counter = self.names.schema.audience == Audience::Counters;
        let is_never_set = self.mapping.is_porcupine(self.names.sheet)
            && self.rows.iter().all(|row| words::is_zero(self.column.cell(*row)));
        for &row in &self.rows {
            let cell = self.column.cell(row);
            let is_flag = matches!(words::text(cell).to_lowercase().as_str(), "true" | "false");
            let meaning = match cell {
                _ if words::is_blank(cell) || is_never_set => continue,
                _ if let Some(meaning) = self.names.given().status(&words::text(cell)) => meaning,
                _ if is_flag && reports_presence => continue,
                Form::Int(_) | Form::Number(_)
                    if is_counter && self.rows.iter().any(|row| !words::is_zero(self.column.cell(*row))) =>
                {
                    let question = format!("{}, which the model cannot check", self.describe(row));
                    return doubt(question, self.ignoring(), "check it with a model of your own");
                }
                Form::Int(code)
                    if (*code < 0 || has_codes)
                        && !self.has_stated_success(row)
                        && !(self.is_written)(cell) =>
                {
                    return self.unknown(row, if *code == 1 { Meaning::Ok } else { Meaning::Unknown });
                }
                // It may be the old value or a revision.
                Form::Int(_) | Form::Number(_) | Form::Vector(_) | Form::Map(_) => continue,
                _ if !is_flag && (self.is_written)(cell) => continue,
                _ if let Some(meaning) = words::status(cell) => meaning,
                _ if self.has_stated_success(row) => continue,
                _ if self.function.function == Function::Append && self.rows.len() > 2 => {
                    return doubt(
                        format!("{}, which has no known meaning", self.describe(row)),
                        self.ignoring(),
                        "status.ok, status.unknown",
                    );
                }
                _ => {
                    let has_successes = self.rows.iter().any(|row| self.meaning(*row) == Some(Meaning::Ok));
                    return self.unknown(row, if has_successes { Meaning::Unknown } else { Meaning::Ok });
                }
            };
            meanings.insert(self.column.number(row), meaning);
        }
        Ok(meanings)
    }

    fn of_conditions(&self) -> Step<Meanings> {
        let mut meanings = Meanings::default();
        let has_tokens = self.function.function == Function::Acquire;
        for &row in &self.rows {
            let cell = self.column.cell(row);
            let meaning = match cell {
                _ if words::is_blank(cell) => continue,
                _ if let Some(meaning) = self.names.given().status(&words::text(cell)) => meaning,
                Form::Int(_) if has_tokens => Meaning::Ok,
                _ if let Some(truth) = words::truth(cell) => {
                    if truth {
                        Meaning::Ok
                    } else {
                        Meaning::Mismatch
                    }
                }
                // It repeats its argument.
                Form::Vector(_) | Form::Map(_) => Meaning::Ok,
                _ if self.function.function == Function::Cas
                    && ((self.is_written)(cell) || cell.name().is_none()) =>
                {
                    let question = format!("{}, which does not say whether it swapped", self.describe(row));
                    let function = Some(self.function.word.clone());
                    let assumption = Declaration::Column {
                        role: Role::Previous,
                        function,
                        name: self.column.name.clone(),
                    };
                    return doubt(question, assumption, format!("result.{}=COLUMN", self.function.word));
                }
                _ if let Some(meaning) = cell.name().and_then(|_| words::status(cell)) => meaning,
                _ => {
                    let has_successes = self.rows.iter().any(|row| self.meaning(*row) == Some(Meaning::Ok));
                    return self.unknown(row, if has_successes { Meaning::Mismatch } else { Meaning::Ok });
                }
            };
            meanings.insert(self.column.number(row), meaning);
        }
        // An empty answer is the one that is never stated. If both or neither are, it says nothing.
        let states = |wanted: Meaning| meanings.values().any(|meaning| *meaning == wanted);
        let blank = match (states(Meaning::Ok), states(Meaning::Mismatch)) {
            _ if has_tokens => Meaning::Ok,
            _ if omits_false(self.column) && self.names.schema.delimiter().is_none() => Meaning::Mismatch,
            (false, true) => Meaning::Ok,
            (false, false) if Role::Swapped.rank(&self.column.field).is_none() => Meaning::Ok,
            _ => Meaning::Unknown,
        };
        for row in self.rows.iter().filter(|row| words::is_blank(self.column.cell(**row))) {
            meanings.insert(self.column.number(*row), blank);
        }
        Ok(meanings)
    }

    fn meaning(&self, row: usize) -> Option<Meaning> {
        let cell = self.column.cell(row);
        self.names.given().status(&words::text(cell)).or_else(|| words::status(cell))
    }

    fn has_stated_success(&self, row: usize) -> bool {
        let Mapping { outcomes, .. } = self.mapping;
        let has_status = outcomes
            .status
            .as_ref()
            .is_some_and(|status| !words::is_blank(self.names.column(status.column).cell(row)));
        has_status
            || (self.function.has_ok_flag
                && outcomes.ok.as_ref().is_some_and(|ok| ok.of(self.names.sheet, row) == Some(true)))
    }

    fn is_literal(&self, text: &str) -> bool {
        self.names.given().has(&Declaration::Literal(text.to_owned()))
    }

    fn describe(&self, row: usize) -> String {
        let result = quoted(&words::text(self.column.cell(row)));
        format!("{}: {} has the result {result}", line(self.names.sheet, row), quoted(&self.function.word))
    }

    fn ignoring(&self) -> Declaration {
        Declaration::Ignore { function: Some(self.function.word.clone()), name: self.column.name.clone() }
    }

    fn unknown<T>(&self, row: usize, likeliest: Meaning) -> Step<T> {
        let cell = self.column.cell(row);
        let question = format!("{}, which has no known meaning", self.describe(row));
        unknown_word(
            question,
            cell,
            words::hidden_answer(cell).unwrap_or(likeliest),
            &format!(", {}", self.ignoring()),
        )
    }
}

/// Returns all values that an operation writes.
fn written<'a>(sheet: &'a Sheet, mapping: &Mapping) -> FxHashSet<&'a Form> {
    let mut written = FxHashSet::default();
    for row in sheet.rows() {
        let function = &mapping.functions[mapping.function_of(sheet, row)];
        let at = match function.argument.value() {
            Some(at) if function.effect != Effect::Observes => at,
            _ => continue,
        };
        match sheet.columns[at].cell(row) {
            Form::Vector(halves) if function.function == Function::Cas => written.extend(halves.last()),
            Form::Nil => {}
            cell => {
                written.insert(cell);
            }
        }
    }
    written
}

/// Decides what `None`, `NA` and the like mean in the argument of a function. CSV has no null of its own.
fn find_nulls(
    names: &Names<'_>,
    mapping: &Mapping,
    number: usize,
    is_written: &dyn Fn(&Form) -> bool,
    absent: &mut FxHashSet<Form>,
) -> Step<()> {
    let function = &mapping.functions[number];
    let has_plain_values = names.schema.audience.has_plain_values();
    let mut columns = function.argument.columns();
    if !has_plain_values {
        columns.extend(function.result.columns());
    }
    let is_null = |cell: &Form| cell.name().is_some_and(words::is_null);
    for at in columns {
        let column = names.column(at);
        if !column.values.iter().any(is_null) {
            continue;
        }
        for row in mapping.rows_of(names.sheet, number).filter(|row| is_null(column.cell(*row))) {
            let cell = column.cell(row);
            let word = words::text(cell).into_owned();
            let is_new_value = function.argument.value() == Some(at);
            if absent.contains(cell) || names.given().has(&Declaration::Literal(word.clone())) {
                continue;
            } else if !has_plain_values || (!is_new_value && !is_written(cell)) {
                absent.insert(cell.clone());
            } else if is_new_value && matches!(function.function, Function::Write | Function::Cas) {
                let question = format!(
                    "{}: {} writes {}, which may stand for no value",
                    line(names.sheet, row),
                    quoted(&function.word),
                    quoted(&word)
                );
                let other = Declaration::Absent(word.clone()).to_string();
                return doubt(question, Declaration::Literal(word), other);
            }
        }
    }
    Ok(())
}
