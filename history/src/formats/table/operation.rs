//! Applies a mapping to a row, which gives an operation. Nothing is guessed here.

use rustc_hash::FxHashMap;

use super::audience::Effect;
use super::mapping::{FunctionMapping, Mapping, Source};
use super::sheet::Sheet;
use super::{Audience, Schema, csv, words};
use crate::formats::columns::Meaning;
use crate::formats::edn::parser::Syntax;
use crate::formats::jepsen::line::{Function, Kind, Line};
use crate::formats::{Form, WrittenTimes};

/// What decides the order of an operation. Its values stay in the sheet until its lines are read, which saves memory.
pub(super) struct Operation {
    pub(super) row: usize,
    pub(super) call_ns: u64,
    /// The call time, if the row has no return time.
    pub(super) return_ns: u64,
    /// The number of its client, and later that of its process.
    pub(super) client: u32,
    pub(super) kind: Kind,
    meaning: Meaning,
}

/// Numbers the different values of a column.
#[derive(Default)]
pub(super) struct Numbering {
    numbers: FxHashMap<Form, u32>,
    pub(super) forms: Vec<Form>,
}

/// A sheet with its mapping.
pub(super) struct Decoder {
    pub(super) sheet: Sheet,
    pub(super) mapping: Mapping,
    pub(super) schema: Schema,
}

/// The clients and the times of the rows that have been decoded.
#[derive(Default)]
pub(super) struct Seen {
    pub(super) clients: Numbering,
    pub(super) times: WrittenTimes,
}

impl Numbering {
    fn number(&mut self, form: Form) -> u32 {
        let next = u32::try_from(self.forms.len()).unwrap_or(u32::MAX);
        *self.numbers.entry(form).or_insert_with_key(|form| {
            self.forms.push(form.clone());
            next
        })
    }
}

impl Decoder {
    /// Returns `None` for a row that can neither change nor observe anything.
    pub(super) fn decode(&self, row: usize, seen: &mut Seen) -> Result<Option<Operation>, String> {
        let function = self.function(row);
        if !self.sheet.is_torn(row) {
            return self.decode_as(row, self.outcome(function, row), seen);
        }
        // A torn row has an unknown outcome, or is left out if even its call is incomplete.
        let mut needed = function.argument.columns().into_iter().chain(self.mapping.key);
        if function.effect == Effect::Observes || needed.any(|at| self.sheet.columns[at].number(row) == 0) {
            return Ok(None);
        }
        Ok(self.decode_as(row, Meaning::Unknown, seen).ok().flatten())
    }

    /// Overwrites all of `line` but its process and its time.
    #[inline]
    pub(super) fn fill(
        &self,
        operation: &Operation,
        is_invocation: bool,
        line: &mut Line,
    ) -> Result<(), String> {
        let row = operation.row;
        let function = self.function(row);
        line.place = self.sheet.places[row];
        line.f = function.name.clone();
        line.index = None;
        line.kind = if is_invocation { Kind::Invoke } else { operation.kind };
        let result =
            if line.kind == Kind::Ok { self.result(function, operation.meaning, row)? } else { None };
        // A completion without a result repeats the argument, as Jepsen's do.
        line.value = Some(result.map_or_else(|| self.argument(function, row), Ok)?);
        line.others.clear();
        self.add_fields(function, row, line);
        Ok(())
    }

    fn function(&self, row: usize) -> &FunctionMapping {
        &self.mapping.functions[self.mapping.function_of(&self.sheet, row)]
    }

    #[inline]
    fn decode_as(
        &self,
        row: usize,
        mut meaning: Meaning,
        seen: &mut Seen,
    ) -> Result<Option<Operation>, String> {
        let Decoder { sheet, mapping, .. } = self;
        let function = self.function(row);
        if function.is_skipped {
            // A row with neither a function nor a time is a note, such as the settings of the test.
            let has_time = !words::is_blank(sheet.columns[mapping.clock.call.column].cell(row));
            if function.word.is_empty() && has_time {
                return Err("the operation has no function".to_owned());
            }
            return Ok(None);
        }
        let times = mapping.clock.times(sheet, row)?;
        seen.times.note(times.call_ns, times.call_style);
        match times.return_ns {
            Some(return_ns) => seen.times.note(return_ns, times.return_style),
            None if meaning != Meaning::Fail => meaning = Meaning::Unknown,
            None => {}
        }
        let is_append = function.function == Function::Append && function.effect == Effect::Updates;
        if is_append && self.argument(function, row)?.is_nil() {
            return Ok(None);
        }
        let client = mapping.client.map_or(Form::Nil, |at| unquoted(self.name(at, row)));
        Ok(Some(Operation {
            row,
            call_ns: times.call_ns,
            return_ns: times.return_ns.unwrap_or(times.call_ns),
            client: seen.clients.number(if words::is_blank(&client) { Form::Nil } else { client }),
            kind: self.kind(function, meaning, row),
            meaning,
        }))
    }

    fn outcome(&self, function: &FunctionMapping, row: usize) -> Meaning {
        let meaning = self.mapping.outcomes.of(&self.sheet, function, row);
        let Some(at) = function.result.value() else { return meaning };
        let column = &self.sheet.columns[at];
        // An update may return what it wrote, whatever that says.
        let is_echo = || {
            let written = function.argument.value().map(|at| self.sheet.columns[at].cell(row));
            function.effect == Effect::Updates && written == Some(column.cell(row))
        };
        match function.result_meanings.get(&column.number(row)) {
            // The answer of an operation that did not complete is only a default value.
            Some(Meaning::Mismatch) if meaning != Meaning::Ok => meaning,
            Some(said) if !is_echo() => meaning.max(*said),
            _ => meaning,
        }
    }

    fn kind(&self, function: &FunctionMapping, meaning: Meaning, row: usize) -> Kind {
        let removes = matches!(function.function, Function::Delete | Function::Remove);
        match (function.effect, meaning) {
            (_, Meaning::Fail) | (Effect::Updates, Meaning::Mismatch) => Kind::Fail,
            (_, Meaning::Unknown) | (Effect::Observes, Meaning::Mismatch) => Kind::Info,
            (Effect::Updates, Meaning::Absent) if !removes => Kind::Info,
            (Effect::Conditional, Meaning::Ok) if function.result == Source::None && self.is_unfound(row) => {
                Kind::Info
            }
            _ => Kind::Ok,
        }
    }

    /// Returns the result of an operation that has completed, if the model needs one.
    fn result(
        &self,
        function: &FunctionMapping,
        meaning: Meaning,
        row: usize,
    ) -> Result<Option<Form>, String> {
        let is_own = self.schema.audience == Audience::Own;
        let is_write = matches!(function.function, Function::Write | Function::Append | Function::Delete);
        let stated = || self.gather(&function.result, row);
        Ok(match (function.effect, meaning) {
            (Effect::Updates, _) => None,
            (Effect::Observes | Effect::Opaque, Meaning::Absent) => Some(Form::Nil),
            (Effect::Observes, _) if self.is_unfound(row) && !is_own => Some(Form::Nil),
            (Effect::Observes, _) => Some(stated()),
            (_, Meaning::Mismatch | Meaning::Absent) => Some(Form::Bool(false)),
            (Effect::Conditional, _) if function.returns_previous => {
                let argument = self.argument(function, row)?;
                Some(Form::Bool(argument.pair().is_some_and(|(expected, _)| *expected == stated())))
            }
            (Effect::Conditional, _) if function.function == Function::Acquire => {
                Some(stated()).filter(|token| token.integer().is_some())
            }
            (Effect::Conditional, _) => None,
            (Effect::Opaque, _) if function.result == Source::None && !is_own => None,
            (Effect::Opaque, _) => match stated() {
                Form::Nil if function.function == Function::Txn && !is_own => None,
                // Go has no way to return nothing.
                result if is_write && self.mapping.is_porcupine(&self.sheet) && words::is_zero(&result) => {
                    Some(Form::Nil)
                }
                result => Some(result),
            },
        })
    }

    fn is_unfound(&self, row: usize) -> bool {
        self.mapping.outcomes.found.as_ref().is_some_and(|found| found.of(&self.sheet, row) == Some(false))
    }

    fn argument(&self, function: &FunctionMapping, row: usize) -> Result<Form, String> {
        match (&function.argument, function.effect) {
            // This is how a read of a versioned register is invoked.
            (_, Effect::Observes) if matches!(function.result, Source::Versioned { .. }) => {
                Ok(Form::Vector(vec![Form::Nil, Form::Nil]))
            }
            (Source::Cell(at), Effect::Conditional) if function.function == Function::Cas => {
                match self.value(*at, row) {
                    Form::Vector(halves) => {
                        Ok(Form::Vector(halves.into_iter().map(|half| self.present(half)).collect()))
                    }
                    value => Err(format!(
                        "a cas of {value}, expected [old, new], or the columns `expected` and `new`"
                    )),
                }
            }
            // A piece that is appended is text, whatever it says.
            (Source::Cell(at), Effect::Updates) if function.function == Function::Append => {
                Ok(match self.sheet.columns[*at].cell(row) {
                    text @ Form::Text(piece) if !piece.is_empty() => text.clone(),
                    _ => self.value(*at, row),
                })
            }
            (source, _) => Ok(self.gather(source, row)),
        }
    }

    #[inline]
    fn gather(&self, source: &Source, row: usize) -> Form {
        match source {
            Source::None => Form::Nil,
            Source::Cell(at) => self.value(*at, row),
            Source::Pair { expected, new } => {
                Form::Vector(vec![self.value(*expected, row), self.value(*new, row)])
            }
            Source::Fields(fields) => {
                let present = fields.iter().filter(|(_, at)| self.sheet.columns[*at].number(row) != 0);
                Form::Map(present.map(|(name, at)| (name.clone(), self.value(*at, row))).collect())
            }
            Source::One => Form::Int(1),
            Source::PutIf { value, version, count_puts, omits_zero } => {
                let cell = |at: &Option<usize>| at.map_or(Form::Nil, |at| self.value(at, row));
                let version = match cell(version) {
                    Form::Nil if *omits_zero => Form::Int(0),
                    version => version,
                };
                let mut fields = vec![(Form::keyword("value"), cell(value))];
                if *count_puts && let Some(expected) = version.integer() {
                    fields.push((Form::keyword("next"), Form::Int(expected.saturating_add(1))));
                }
                fields.insert(1, (Form::keyword("version"), version));
                Form::Map(fields)
            }
            Source::Versioned { value, version } => {
                let cell = |at: &Option<usize>| at.map_or(Form::Nil, |at| self.value(at, row));
                match cell(value) {
                    Form::Nil => Form::Vector(vec![Form::Nil, Form::Nil]),
                    value => Form::Vector(vec![cell(version), value]),
                }
            }
        }
    }

    /// Returns a cell as an argument or a result.
    #[inline]
    fn value(&self, at: usize, row: usize) -> Form {
        let is_loose = !self.schema.audience.has_plain_values() && self.schema.delimiter().is_some();
        match self.sheet.columns[at].cell(row) {
            Form::Number(text) if self.mapping.values.numeric[at] => number(text),
            // These models ask for flags, and Python spells them differently.
            Form::Text(text) if is_loose && matches!(text.as_str(), "True" | "TRUE") => Form::Bool(true),
            Form::Text(text) if is_loose && matches!(text.as_str(), "False" | "FALSE") => Form::Bool(false),
            cell => self.present(cell.clone()),
        }
    }

    /// Replaces a word for no value by nil. Neither CSV nor Go can tell the empty string from an absent value.
    #[inline]
    fn present(&self, value: Form) -> Form {
        let absent = &self.mapping.values.absent;
        match &value {
            Form::Text(text) if text.is_empty() && self.schema.audience != Audience::Own => Form::Nil,
            _ if !absent.is_empty() && absent.contains(&value) => Form::Nil,
            _ => value,
        }
    }

    /// Returns a cell as the name of a key or a client, or as a further field.
    #[inline]
    fn name(&self, at: usize, row: usize) -> Form {
        match (self.sheet.columns[at].cell(row), self.schema.delimiter()) {
            (Form::Text(text), Some(_)) if text.trim_ascii().len() < text.len() => {
                csv::typed(text.trim_ascii())
            }
            (Form::Number(text), delimiter) if delimiter.is_none() || self.mapping.values.numeric[at] => {
                number(text)
            }
            (cell, _) => cell.clone(),
        }
    }

    /// Adds the key, the error and the further fields, under names that the fields of an event do not have.
    fn add_fields(&self, function: &FunctionMapping, row: usize, line: &mut Line) {
        let fields = &mut line.others;
        if let Some(key) = self.mapping.key.map(|at| self.name(at, row)).filter(|key| !key.is_nil()) {
            fields.push(("key".to_owned(), key));
        }
        for &at in &function.extras {
            if !words::is_blank(self.sheet.columns[at].cell(row)) {
                fields.push((field_name(&self.sheet.columns[at].field), self.name(at, row)));
            }
        }
        let outcomes = &self.mapping.outcomes;
        if matches!(line.kind, Kind::Fail | Kind::Info) {
            let stated = outcomes.error.iter().chain(&outcomes.status).map(|words| words.column);
            let mut reasons = stated.chain(function.result.value()).map(|at| self.name(at, row));
            if let Some(reason) = reasons.find(|reason| !words::is_zero(reason)) {
                fields.push(("error".to_owned(), reason));
            }
        } else if line.kind == Kind::Ok && function.effect == Effect::Updates {
            // It may be the old value or a revision, and must not pass for the value that was written.
            let result = self.gather(&function.result, row);
            if !words::is_zero(&result) && words::listed(&result).is_none() {
                fields.push(("result".to_owned(), result));
            }
        }
    }
}

/// Returns the number of a client that is written as a string.
fn unquoted(form: Form) -> Form {
    let number =
        form.name().and_then(|name| name.parse::<i64>().ok().filter(|number| number.to_string() == name));
    number.map_or(form, Form::Int)
}

/// Spells a number as JSON's are, so that `2.0` is `2`.
fn number(text: &str) -> Form {
    Form::parse(text, Syntax::Json).unwrap_or_else(|| Form::Number(text.to_owned()))
}

fn field_name(name: &str) -> String {
    if matches!(name, "index" | "time" | "type" | "process" | "f" | "value" | "key")
        || name.starts_with("ordeal/")
    {
        format!("column-{name}")
    } else if name.eq_ignore_ascii_case("node") || name.eq_ignore_ascii_case("final") {
        name.to_ascii_lowercase()
    } else {
        name.to_owned()
    }
}
