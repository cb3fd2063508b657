//! Finds the columns of each function's argument and result.

use rustc_hash::FxHashSet;

use super::names::Names;
use super::outcomes::answer_column;
use super::usage::Usage;
use super::{Halt, Step, doubt, quoted, versions};
use crate::formats::Form;
use crate::formats::columns::{Declaration, Role, simplified};
use crate::formats::jepsen::line::Function;
use crate::formats::table::audience::Effect;
use crate::formats::table::mapping::{FunctionMapping, Mapping, Source};
use crate::formats::table::sheet::Side;
use crate::formats::table::{Audience, words};

/// The cells of a column that are looked for among the written values.
const SAMPLE_CELLS: usize = 64;

/// One function, with the columns that its rows fill.
struct Finder<'a> {
    names: &'a Names<'a>,
    mapping: &'a Mapping,
    /// The usage by all rows, and by those that succeeded.
    called: &'a Usage,
    answered: &'a Usage,
    number: usize,
    function: &'a FunctionMapping,
}

pub(super) fn find(names: &Names<'_>, called: &Usage, answered: &Usage, mapping: &mut Mapping) -> Step<()> {
    let mut numbers =
        Vec::from_iter((0..mapping.functions.len()).filter(|at| !mapping.functions[*at].is_skipped));
    // The results of reads are told from other columns by the values that are written.
    numbers.sort_by_key(|number| mapping.functions[*number].effect == Effect::Observes);
    for number in numbers {
        let finder =
            Finder { names, mapping, called, answered, number, function: &mapping.functions[number] };
        let previous = names.declared(Role::Previous, Some(finder.function));
        let returns_previous = previous.is_some() && finder.function.function == Function::Cas;
        let result = if returns_previous { cell(previous) } else { finder.result()? };
        let argument = finder.argument(&result)?;
        let function = &mut mapping.functions[number];
        function.argument = argument;
        function.result = result;
        function.returns_previous = returns_previous;
    }
    versions::find(names, called, mapping)
}

impl Finder<'_> {
    fn argument(&self, result: &Source) -> Step<Source> {
        let audience = self.names.schema.audience;
        let value = self.filled(Role::Value, self.called).filter(|at| !result.columns().contains(at));
        match self.function.function {
            Function::Cas => return self.halves(value),
            Function::Transfer if let Some(parts) = self.transfer(value)? => return Ok(parts),
            _ => {}
        }
        if !audience.has_plain_values() || self.function.effect == Effect::Opaque {
            let has_input =
                |fields: &Source| fields.columns().iter().any(|at| self.called.sets(self.number, *at));
            return Ok(match self.fields(Side::Input) {
                Some(fields) if self.function.effect != Effect::Observes || has_input(&fields) => fields,
                Some(_) => Source::None,
                None => cell(value),
            });
        }
        if !self.function.function.has_argument() {
            // Without a column of keys, the argument may be Jepsen's `[key nil]`.
            let has_pairs =
                |at: &usize| self.names.column(*at).values.iter().any(|cell| cell.pair().is_some());
            return Ok(cell(value.filter(|at| self.mapping.key.is_none() && has_pairs(at))));
        }
        let substitute = if self.function.function == Function::Write { Role::New } else { Role::Amount };
        if let Some(at) =
            value.or_else(|| self.filled(substitute, self.called)).or_else(|| self.sole_field(Side::Input))
        {
            return Ok(Source::Cell(at));
        }
        if audience == Audience::Counters
            && simplified(&self.function.word).starts_with("inc")
            && self.candidates(self.called).is_empty()
        {
            return Ok(Source::One);
        }
        self.missing_argument(
            self.candidates(self.called).into_iter().filter(|at| !result.columns().contains(at)),
        )
    }

    fn missing_argument(&self, candidates: impl Iterator<Item = usize>) -> Step<Source> {
        let question = format!("no column is known as the argument of {}", quoted(&self.function.word));
        let usual = self.names.find(Role::Value, Some(self.function), |_| true);
        let variety =
            |at: &usize| (self.names.hints_at(*at, Role::Value), self.names.column(*at).values.len());
        match (candidates.max_by_key(variety), usual) {
            (Some(at), None) => {
                doubt(question, Declaration::column(Role::Value, self.name(at)), "value=COLUMN")
            }
            (Some(at), Some(_)) => {
                doubt(question, self.declaration(Role::Value, at), self.other(Role::Value))
            }
            // It writes nothing but absent values, or words that look like them.
            (None, Some(at)) => Ok(Source::Cell(at)),
            (None, None) => Err(Halt::Error(format!("{question}; the file has {}", self.names.listed()))),
        }
    }

    /// Either half of a compare-and-set may be in the column of values.
    fn halves(&self, value: Option<usize>) -> Step<Source> {
        let expected =
            self.filled(Role::Expected, self.called).or_else(|| self.filled(Role::From, self.called));
        let new = self.filled(Role::New, self.called).or_else(|| self.filled(Role::To, self.called));
        // A cas that always expects an absent key may leave its column empty.
        let unfilled = [Role::Expected, Role::From]
            .into_iter()
            .find_map(|role| self.names.find(role, Some(self.function), |_| true));
        let has_pairs = |at: usize| self.cells(at).any(|cell| cell.parts().is_some());
        match (expected.or(unfilled), new, value) {
            (_, None, Some(value)) if has_pairs(value) => return Ok(Source::Cell(value)),
            (Some(expected), Some(new), _)
            | (Some(expected), None, Some(new))
            | (None, Some(new), Some(expected)) => {
                return Ok(Source::Pair { expected, new });
            }
            _ if self.names.schema.audience == Audience::Own => {
                return Ok(self.fields(Side::Input).unwrap_or(cell(value)));
            }
            _ => {}
        }
        let role = if expected.is_some() { Role::New } else { Role::Expected };
        let question =
            format!("no column is known as the {} value of {}", role.name(), quoted(&self.function.word));
        let is_flag =
            |at: &usize| self.cells(*at).all(|cell| words::is_blank(cell) || matches!(cell, Form::Bool(_)));
        let is_free = |at: &usize| !is_flag(at) && ![expected, new].contains(&Some(*at));
        let candidates = self.candidates(self.called).into_iter().filter(is_free);
        let likeness = |at: &usize| {
            (self.names.hints_at(*at, role), self.is_only_filler(*at), self.has_written_values(*at))
        };
        match candidates.rev().max_by_key(likeness) {
            Some(at) => doubt(question, self.declaration(role, at), self.other(role)),
            None if role == Role::Expected && self.names.schema.delimiter().is_none() => {
                let question = format!("{question}, so it may always expect an absent key");
                doubt(question, Declaration::Omitted(role.name().to_owned()), self.other(role))
            }
            None => Ok(cell(value)),
        }
    }

    /// Returns `None` unless the accounts have columns of their own.
    fn transfer(&self, value: Option<usize>) -> Step<Option<Source>> {
        let column = |role| self.filled(role, self.called);
        let (Some(from), Some(to)) = (column(Role::From), column(Role::To)) else { return Ok(None) };
        let Some(amount) = column(Role::Amount).or(value) else {
            let candidates = self.candidates(self.called).into_iter().filter(|at| ![from, to].contains(at));
            return self.missing_argument(candidates).map(Some);
        };
        let parts = [("from", from), ("to", to), ("amount", amount)];
        Ok(Some(Source::Fields(parts.into_iter().map(|(name, at)| (Form::keyword(name), at)).collect())))
    }

    fn result(&self) -> Step<Source> {
        let audience = self.names.schema.audience;
        let result = self.filled(Role::Result, self.answered);
        let is_declared = self.names.declared(Role::Result, Some(self.function)).is_some();
        if !is_declared
            && !audience.has_plain_values()
            && matches!(self.function.effect, Effect::Observes | Effect::Opaque)
            && let Some(fields) = self.fields(Side::Output)
        {
            return Ok(fields);
        }
        Ok(match self.function.effect {
            Effect::Observes => return self.observation(result),
            Effect::Updates => cell(result),
            Effect::Conditional => {
                let ok = self.mapping.outcomes.ok.as_ref().map(|flag| flag.column);
                let ok = ok.filter(|at| {
                    !self.function.has_ok_flag && !self.names.is_ignored(*at, Some(self.function))
                });
                cell(answer_column(self.names, self.called, self.number, self.function).or(ok))
            }
            // A lock that was not granted has an empty result.
            Effect::Opaque if audience == Audience::Replies => {
                cell(result.or_else(|| self.names.find(Role::Result, Some(self.function), |_| true)))
            }
            Effect::Opaque => cell(result),
        })
    }

    /// Finds the result of a read. One column may hold both what is written and what is read.
    fn observation(&self, result: Option<usize>) -> Step<Source> {
        let is_declared = self.names.declared(Role::Result, Some(self.function)).is_some();
        let is_input = |at: &usize| {
            self.names.column(*at).side == Side::Input && self.names.column(*at).parent.is_some()
        };
        let value = self
            .filled(Role::Value, self.answered)
            .filter(|at| self.answered.fills(self.number, *at) && !is_input(at));
        let subject = quoted(&self.function.word);
        if let Some(result) = result.or_else(|| self.sole_field(Side::Output)) {
            if let Some(value) = value
                && !is_declared
                && self.names.schema.audience == Audience::Keys
                && self.mapping.functions.iter().all(|function| function.function != Function::Append)
                && self.cells(result).any(|cell| cell.name().is_some() && !words::says_absent(cell))
                && !self.has_written_values(result)
                && self.has_written_values(value)
                && self.mapping.outcomes.status.is_none()
            {
                let question = format!(
                    "{subject} has values that were written in {}, but none in {}",
                    quoted(self.name(value)),
                    quoted(self.name(result))
                );
                let others = self.declaration(Role::Result, result).to_string();
                return doubt(question, Declaration::column(Role::Status, self.name(result)), others);
            }
            return Ok(Source::Cell(result));
        }
        let is_own_column = |at: &usize| {
            (0..self.mapping.functions.len()).all(|other| {
                self.mapping.functions[other].effect == Effect::Observes || !self.called.sets(other, *at)
            })
        };
        let rivals = self.candidates(self.answered).into_iter().filter(|at| {
            !is_input(at) && (is_own_column(at) || (value.is_none() && self.has_written_values(*at)))
        });
        let rival = rivals
            .rev()
            .max_by_key(|at| (self.has_written_values(*at), self.names.hints_at(*at, Role::Result)));
        let is_likelier = |at: &usize| value.is_none() || self.has_written_values(*at);
        if let Some(at) = rival.filter(is_likelier) {
            let question = format!("no column is known as the result of {subject}");
            return doubt(question, self.declaration(Role::Result, at), self.other(Role::Result));
        }
        let unfilled = self
            .names
            .usual(Role::Result, Some(self.function))
            .into_iter()
            .find(|at| self.names.column(*at).is_struct != Some(true));
        match (value, unfilled) {
            (Some(value), Some(unfilled)) if self.answered.sets(self.number, value) => {
                let question = format!(
                    "{subject} fills {}, but never {}",
                    quoted(self.name(value)),
                    quoted(self.name(unfilled))
                );
                let others =
                    format!("{} if it never found anything", self.declaration(Role::Result, unfilled));
                doubt(question, self.declaration(Role::Result, value), others)
            }
            // Words such as `NA` do not count as filling a column, but may be values all the same.
            _ => Ok(cell(
                unfilled.or_else(|| self.names.find(Role::Value, Some(self.function), |at| !is_input(&at))),
            )),
        }
    }

    /// Returns the declared column of a role, or else the most usual one that this function fills.
    fn filled(&self, role: Role, usage: &Usage) -> Option<usize> {
        let find = |fits: &dyn Fn(usize) -> bool| self.names.find(role, Some(self.function), fits);
        find(&|at| usage.sets(self.number, at)).or_else(|| find(&|at| usage.fills(self.number, at)))
    }

    /// Returns all free fields of the input or the output, for a model that knows what they mean.
    fn fields(&self, side: Side) -> Option<Source> {
        let is_typed = self.names.schema.audience != Audience::Own;
        let field = |at: usize| {
            let name = &self.names.column(at).field;
            (Form::Text(if is_typed { name.to_lowercase() } else { name.clone() }), at)
        };
        let is_present = |at: &usize| self.cells(*at).any(|cell| !cell.is_nil());
        match Vec::from_iter(self.free_fields(side).filter(is_present))[..] {
            [] => None,
            [at] => Some(Source::Cell(at)),
            ref all => Some(Source::Fields(all.iter().copied().map(field).collect())),
        }
    }

    /// Returns the only field of the input or the output that is left, whatever its name.
    fn sole_field(&self, side: Side) -> Option<usize> {
        let candidates = self.candidates(self.called);
        match Vec::from_iter(self.free_fields(side).filter(|at| candidates.contains(at)))[..] {
            [at] => Some(at),
            _ => None,
        }
    }

    fn free_fields(&self, side: Side) -> impl Iterator<Item = usize> {
        self.names.free(Some(self.function)).filter(move |at| {
            let column = self.names.column(*at);
            column.parent.is_some() && column.side == side
        })
    }

    /// Returns the columns with unusual names that this function fills, and that may matter.
    fn candidates(&self, usage: &Usage) -> Vec<usize> {
        let usual = [Role::Value, Role::Result, Role::Expected, Role::New, Role::Swapped, Role::Version];
        let usual =
            Vec::from_iter(usual.into_iter().flat_map(|role| self.names.usual(role, Some(self.function))));
        let is_candidate =
            |at: &usize| usage.fills(self.number, *at) && !usual.contains(at) && !self.names.is_harmless(*at);
        self.names.free(Some(self.function)).filter(is_candidate).collect()
    }

    fn is_only_filler(&self, at: usize) -> bool {
        (0..self.mapping.functions.len()).all(|other| other == self.number || !self.called.sets(other, at))
    }

    /// Whether one of the first cells that this function has in a column is the argument of an update.
    fn has_written_values(&self, at: usize) -> bool {
        // The other models return sums and collections.
        if !matches!(self.names.schema.audience, Audience::Keys | Audience::Queues) {
            return false;
        }
        let sheet = self.names.sheet;
        let sample =
            FxHashSet::from_iter(self.cells(at).filter(|cell| !words::is_blank(cell)).take(SAMPLE_CELLS));
        sheet.rows().any(|row| {
            let writer = &self.mapping.functions[self.mapping.function_of(sheet, row)];
            writer.effect != Effect::Observes
                && writer.argument.value().is_some_and(|at| sample.contains(sheet.columns[at].cell(row)))
        })
    }

    fn cells(&self, at: usize) -> impl Iterator<Item = &Form> {
        self.mapping.rows_of(self.names.sheet, self.number).map(move |row| self.names.column(at).cell(row))
    }

    fn name(&self, at: usize) -> &str {
        &self.names.column(at).name
    }

    fn declaration(&self, role: Role, at: usize) -> Declaration {
        Declaration::Column {
            role,
            function: Some(self.function.word.clone()),
            name: self.name(at).to_owned(),
        }
    }

    fn other(&self, role: Role) -> String {
        format!("{}.{}=COLUMN", role.name(), self.function.word)
    }
}

fn cell(column: Option<usize>) -> Source {
    column.map_or(Source::None, Source::Cell)
}
