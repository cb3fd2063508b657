//! Applies a mapping to a row, which gives an operation. Nothing is guessed here.

use rustc_hash::FxHashMap;

use super::audience::Effect;
use super::mapping::{FunctionMapping, Mapping, Source};
use super::sheet::Sheet;
use super::{Audience, Schema, csv, words};
use crate::formats::columns::Meaning;
use crate::formats::edn::parser::Syntax;
use crate::formats::error::Place;
use crate::formats::jepsen::line::{Function, Kind};
use crate::formats::{Form, WrittenTimes};

pub(super) struct Operation {
    pub(super) place: Place,
    pub(super) call_ns: u64,
    /// The call time, if the row has no return time.
    pub(super) return_ns: u64,
    /// The number of its client, and later that of its process.
    pub(super) client: u32,
    pub(super) function: u32,
    pub(super) kind: Kind,
    pub(super) key: Form,
    pub(super) argument: Form,
    /// `None` if the completion repeats the argument, as Jepsen's do.
    pub(super) result: Option<Form>,
    /// The error and the extra fields.
    pub(super) fields: Vec<(String, Form)>,
}

/// Numbers the different values of a column.
#[derive(Default)]
pub(super) struct Numbering {
    numbers: FxHashMap<Form, u32>,
    pub(super) forms: Vec<Form>,
}

pub(super) struct Decoder<'a> {
    sheet: &'a Sheet,
    mapping: &'a Mapping,
    schema: &'a Schema,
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

impl<'a> Decoder<'a> {
    pub(super) fn new(sheet: &'a Sheet, mapping: &'a Mapping, schema: &'a Schema) -> Decoder<'a> {
        Decoder { sheet, mapping, schema, clients: Numbering::default(), times: WrittenTimes::default() }
    }

    /// Returns `None` for a row that can neither change nor observe anything.
    pub(super) fn decode(&mut self, row: usize) -> Result<Option<Operation>, String> {
        if self.sheet.is_torn(row) {
            return Ok(self.decode_torn(row));
        }
        self.decode_as(row, None)
    }

    /// A torn row has an unknown outcome, or is left out if even its call is incomplete.
    fn decode_torn(&mut self, row: usize) -> Option<Operation> {
        let function = &self.mapping.functions[self.mapping.function_of(self.sheet, row)];
        let mut needed = function.argument.columns().into_iter().chain(self.mapping.key);
        if function.effect == Effect::Observes || needed.any(|at| self.sheet.columns[at].number(row) == 0) {
            return None;
        }
        self.decode_as(row, Some(Meaning::Unknown)).ok().flatten()
    }

    #[inline]
    fn decode_as(&mut self, row: usize, outcome: Option<Meaning>) -> Result<Option<Operation>, String> {
        let Decoder { sheet, mapping, .. } = *self;
        let number = mapping.function_of(sheet, row);
        let function = &mapping.functions[number];
        if function.is_skipped {
            // A row with neither a function nor a time is a note, such as the settings of the test.
            let has_time = !words::is_blank(sheet.columns[mapping.clock.call.column].cell(row));
            if function.word.is_empty() && has_time {
                return Err("the operation has no function".to_owned());
            }
            return Ok(None);
        }
        let times = mapping.clock.times(sheet, row)?;
        self.times.note(times.call_ns, times.call_style);
        if let Some(return_ns) = times.return_ns {
            self.times.note(return_ns, times.return_style);
        }
        let argument = self.argument(function, row)?;
        if function.function == Function::Append && function.effect == Effect::Updates && argument.is_nil() {
            return Ok(None);
        }
        let mut meaning = outcome.unwrap_or_else(|| self.outcome(function, row));
        if times.return_ns.is_none() && meaning != Meaning::Fail {
            meaning = Meaning::Unknown;
        }
        let (kind, result) = self.completion(function, meaning, &argument, row);
        let client = mapping.client.map_or(Form::Nil, |at| unquoted(self.name(at, row)));
        Ok(Some(Operation {
            place: sheet.places[row],
            call_ns: times.call_ns,
            return_ns: times.return_ns.unwrap_or(times.call_ns),
            client: self.clients.number(if words::is_blank(&client) { Form::Nil } else { client }),
            function: u32::try_from(number).expect("few functions"),
            kind,
            key: mapping.key.map_or(Form::Nil, |at| self.name(at, row)),
            argument,
            result,
            fields: self.fields(function, kind, row),
        }))
    }

    fn outcome(&self, function: &FunctionMapping, row: usize) -> Meaning {
        let meaning = self.mapping.outcomes.of(self.sheet, function, row);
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

    /// Returns the kind of the completion, and its result unless that repeats the argument.
    fn completion(
        &self,
        function: &FunctionMapping,
        meaning: Meaning,
        argument: &Form,
        row: usize,
    ) -> (Kind, Option<Form>) {
        let found = self.mapping.outcomes.found.as_ref().and_then(|found| found.of(self.sheet, row));
        let is_own = self.schema.audience == Audience::Own;
        let removes = matches!(function.function, Function::Delete | Function::Remove);
        let result = match (function.effect, meaning) {
            (_, Meaning::Fail) | (Effect::Updates, Meaning::Mismatch) => return (Kind::Fail, None),
            (_, Meaning::Unknown) | (Effect::Observes, Meaning::Mismatch) => return (Kind::Info, None),
            (Effect::Updates, Meaning::Absent) if !removes => return (Kind::Info, None),
            (Effect::Updates, _) => None,
            (Effect::Observes | Effect::Opaque, Meaning::Absent) => Some(Form::Nil),
            (Effect::Observes, Meaning::Ok) if found == Some(false) && !is_own => Some(Form::Nil),
            (Effect::Observes, Meaning::Ok) => Some(self.gather(&function.result, row)),
            (Effect::Conditional | Effect::Opaque, Meaning::Mismatch)
            | (Effect::Conditional, Meaning::Absent) => Some(Form::Bool(false)),
            (Effect::Conditional, Meaning::Ok) if function.returns_previous => {
                let previous = self.gather(&function.result, row);
                Some(Form::Bool(argument.pair().is_some_and(|(expected, _)| *expected == previous)))
            }
            (Effect::Conditional, Meaning::Ok) if found == Some(false) && function.result == Source::None => {
                return (Kind::Info, None);
            }
            (Effect::Conditional, Meaning::Ok) if function.function == Function::Acquire => {
                Some(self.gather(&function.result, row)).filter(|token| token.integer().is_some())
            }
            (Effect::Conditional, Meaning::Ok) => None,
            (Effect::Opaque, Meaning::Ok) if function.result == Source::None && !is_own => None,
            (Effect::Opaque, Meaning::Ok) => match self.gather(&function.result, row) {
                Form::Nil if function.function == Function::Txn && !is_own => None,
                result => Some(result),
            },
        };
        (Kind::Ok, result)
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

    /// Returns the error and the further fields, under names that the fields of an event do not have.
    fn fields(&self, function: &FunctionMapping, kind: Kind, row: usize) -> Vec<(String, Form)> {
        let mut fields = Vec::new();
        for &at in &function.extras {
            if !words::is_blank(self.sheet.columns[at].cell(row)) {
                fields.push((field_name(&self.sheet.columns[at].field), self.name(at, row)));
            }
        }
        let outcomes = &self.mapping.outcomes;
        if kind != Kind::Ok {
            let stated = outcomes.error.iter().chain(&outcomes.status).map(|words| words.column);
            let mut reasons = stated.chain(function.result.value()).map(|at| self.name(at, row));
            if let Some(reason) = reasons.find(|reason| !words::is_zero(reason)) {
                fields.push(("error".to_owned(), reason));
            }
        } else if function.effect == Effect::Updates {
            // It may be the old value or a revision, and must not pass for the value that was written.
            let result = self.gather(&function.result, row);
            if !words::is_zero(&result) && words::listed(&result).is_none() {
                fields.push(("result".to_owned(), result));
            }
        }
        fields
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
