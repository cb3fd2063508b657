//! Gives a meaning to each status, error and flag.

use super::functions;
use super::names::Names;
use super::usage::Usage;
use super::{Step, doubt, line, quoted};
use crate::formats::Form;
use crate::formats::columns::{Declaration, Meaning, Role};
use crate::formats::table::audience::Effect;
use crate::formats::table::clock::Clock;
use crate::formats::table::mapping::{Flag, FunctionMapping, Outcomes, Words};
use crate::formats::table::sheet::{Column, Side};
use crate::formats::table::{Audience, words};

/// A text that has fewer bytes before its first digit is not shortened to a pattern.
const STEM_BYTES_MIN: usize = 4;

/// A column with more different words does not look like a status.
pub(super) const STATUSES_MAX: usize = 6;

/// The columns that have the names of outcomes.
#[derive(Clone, Copy)]
pub(super) struct OutcomeColumns {
    status: Option<usize>,
    error: Option<usize>,
    ok: Option<usize>,
    timeout: Option<usize>,
    found: Option<usize>,
}

pub(super) fn take_columns(names: &mut Names<'_>) -> OutcomeColumns {
    let sheet = names.sheet;
    let is_own = names.schema.audience == Audience::Own;
    let is_plain = |at: usize| sheet.columns[at].is_struct != Some(true);
    let is_flag = |at: usize| is_plain(at) && has_flags(&sheet.columns[at]);
    // The user's own model sees `Ok`, `Exists` and `Type` of an output.
    let is_answer_flag = |at: usize| is_flag(at) && !(is_own && sheet.columns[at].side == Side::Output);
    let is_status =
        |at: usize| is_plain(at) && (!is_own || Role::Status.rank(&sheet.columns[at].field).is_some());
    let mut take =
        |role: Role, fits: &dyn Fn(usize) -> bool| names.find(role, None, fits).map(|at| names.take(at));
    OutcomeColumns {
        status: take(Role::Status, &is_status),
        error: take(Role::Error, &is_plain),
        ok: take(Role::Ok, &is_answer_flag),
        timeout: take(Role::Timeout, &is_flag),
        found: take(Role::Found, &is_answer_flag),
    }
}

pub(super) fn translate(
    names: &mut Names<'_>,
    columns: OutcomeColumns,
    rows: &functions::Words<'_>,
    called: &Usage,
    clock: &Clock,
    functions: &mut [FunctionMapping],
) -> Step<Outcomes> {
    let status = columns.status.or_else(|| unnamed_status(names, rows, functions).map(|at| names.take(at)));
    if status.is_none() {
        require_no_status(names)?;
    }
    let flag =
        |at: usize| Flag { column: at, truths: names.column(at).values.iter().map(words::truth).collect() };
    let table = Rows { names, rows, functions };
    let outcomes = Outcomes {
        status: status.map(|at| table.translate(at, Role::Status)).transpose()?,
        error: columns.error.map(|at| table.translate(at, Role::Error)).transpose()?,
        ok: columns.ok.map(flag),
        timeout: columns.timeout.map(flag),
        found: columns.found.map(flag),
    };
    let mut flag_uses = Vec::new();
    for number in 0..functions.len() {
        flag_uses.push(table.has_ok_flag(&outcomes, called, clock, number)?);
    }
    for (number, (function, has_ok_flag)) in functions.iter_mut().zip(flag_uses).enumerate() {
        function.has_ok_flag = has_ok_flag;
        function.omits_false_ok =
            columns.ok.is_some_and(|at| omits_false(names.column(at)) && called.sets(number, at));
    }
    Rows { names, rows, functions }.require_statuses(&outcomes, clock)?;
    Ok(outcomes)
}

/// Returns the column, other than the flag `ok`, that says whether the condition of a function held.
pub(super) fn answer_column(
    names: &Names<'_>,
    usage: &Usage,
    number: usize,
    function: &FunctionMapping,
) -> Option<usize> {
    let declared = names.declared(Role::Result, Some(function));
    let has_ok_field = names
        .sheet
        .columns
        .iter()
        .any(|column| column.parent.is_some() && Role::Ok.rank(&column.field).is_some());
    let is_answer = |at: usize| {
        let column = names.column(at);
        // A struct that all functions share has a value for reads, which is 0 for the others.
        let is_for_reads = has_ok_field && Role::Value.rank(&column.field).is_some();
        let is_default = !usage.sets(number, at) && column.parent.is_some() && !has_flags(column);
        usage.fills(number, at) && !is_for_reads && !is_default
    };
    // Go omits a flag that is false, so a column that is empty here may still be the answer.
    let swapped = names.find(Role::Swapped, Some(function), |_| true);
    let of_function = declared.filter(|at| Some(*at) != names.declared(Role::Result, None));
    of_function
        .or(swapped)
        .or_else(|| names.find(Role::Result, Some(function), is_answer).filter(|at| is_answer(*at)))
}

/// Whether all that a column holds are flags.
pub(super) fn has_flags(column: &Column) -> bool {
    column.has_words()
        && column.values.iter().all(|cell| words::is_blank(cell) || words::truth(cell).is_some())
}

/// Whether a flag is either true or missing, as Go's `omitempty` writes it.
pub(super) fn omits_false(column: &Column) -> bool {
    column.values.iter().all(|cell| matches!(cell, Form::Nil | Form::Bool(true)))
}

/// Returns the doubt about a word that may be an outcome.
pub(super) fn unknown_word<T>(question: String, cell: &Form, meaning: Meaning, more: &str) -> Step<T> {
    let text = words::text(cell);
    // Messages often differ only in their ids.
    let word = match text.find(|char: char| char.is_ascii_digit()) {
        Some(digit) if digit >= STEM_BYTES_MIN => format!("{}*", &text[..digit]),
        _ => text.into_owned(),
    };
    let others = Meaning::ALL.into_iter().filter(|other| *other != meaning);
    let others = Vec::from_iter(others.map(|other| format!("status.{}", other.name()))).join(", ");
    doubt(question, Declaration::Status { meaning, word }, format!("{others}{more}"))
}

fn status_meaning(cell: &Form) -> Option<Meaning> {
    if words::is_blank(cell) { Some(Meaning::Ok) } else { words::status(cell) }
}

/// Any error leaves the outcome unknown, unless it is or may be an answer.
fn error_meaning(cell: &Form) -> Option<Meaning> {
    match words::listed(cell) {
        _ if words::is_zero(cell) || cell.name() == Some("none") => Some(Meaning::Ok),
        _ if *cell == Form::Bool(true)
            || cell.name().is_some_and(|word| word.eq_ignore_ascii_case("true")) =>
        {
            Some(Meaning::Unknown)
        }
        Some(meaning @ (Meaning::Ok | Meaning::Absent | Meaning::Mismatch)) => Some(meaning),
        _ if words::hidden_answer(cell).is_some() => None,
        _ => Some(Meaning::Unknown),
    }
}

/// Finds a column that holds nothing but words such as `ok`, or one that is called `result` and says `ok` of a read.
fn unnamed_status(
    names: &Names<'_>,
    rows: &functions::Words<'_>,
    functions: &[FunctionMapping],
) -> Option<usize> {
    let results = names.usual(Role::Result, None);
    let values = names.find(Role::Value, None, |_| true);
    let is_success = |cell: &Form| {
        let meaning = names.given().status(&words::text(cell)).or_else(|| words::listed(cell));
        cell.name().is_some() && meaning == Some(Meaning::Ok) && words::text(cell).to_lowercase() != "true"
    };
    status_candidates(names).filter(|at| names.column(*at).has_words() && Some(*at) != values).find(|at| {
        let column = names.column(*at);
        let mut cells = column.values.iter().filter(|cell| !words::is_blank(cell));
        if !results.contains(at) {
            let has_usual_name =
                Role::all().any(|role| role.depends_on_function() && role.rank(&column.field).is_some());
            return !has_usual_name
                && cells.clone().any(is_success)
                && cells.all(|cell| words::listed(cell).is_some());
        }
        let is_written = |cell: &Form| values.is_some_and(|at| names.column(at).values.contains(cell));
        let says_ok = Vec::from_iter(column.values.iter().map(|cell| is_success(cell) && !is_written(cell)));
        let observes = |row: usize| functions[rows.of_row(row)].effect == Effect::Observes;
        says_ok.contains(&true) && names.sheet.rows().any(|row| says_ok[column.number(row)] && observes(row))
    })
}

/// The fields of a struct belong to the user's own model, whatever they say.
fn status_candidates(names: &Names<'_>) -> impl Iterator<Item = usize> {
    names.free(None).filter(|at| names.schema.audience != Audience::Own || names.column(*at).parent.is_none())
}

/// A column that mixes words for outcomes with other words is probably the status.
fn require_no_status(names: &Names<'_>) -> Step<()> {
    for at in status_candidates(names).filter(|at| !names.is_harmless(*at)) {
        let column = names.column(at);
        let has_usual_name =
            Role::all().any(|role| role.rank(&column.field).is_some() && role.depends_on_function());
        let is_full = || names.sheet.rows().all(|row| !words::is_blank(column.cell(row)));
        let known =
            column.values.iter().take(STATUSES_MAX + 1).filter(|cell| words::status(cell).is_some()).count();
        if column.values.len() <= STATUSES_MAX + 1
            && !has_usual_name
            && !has_flags(column)
            && 2 * known >= column.values.len() - 1
            && known > 0
            && is_full()
        {
            let question = format!("the column {} has words for outcomes", quoted(&column.name));
            return doubt(
                question,
                Declaration::column(Role::Status, &column.name),
                format!("ignore={}", column.name),
            );
        }
    }
    Ok(())
}

/// The rows of a sheet with their functions.
#[derive(Clone, Copy)]
struct Rows<'a> {
    names: &'a Names<'a>,
    rows: &'a functions::Words<'a>,
    functions: &'a [FunctionMapping],
}

impl Rows<'_> {
    fn translate(self, at: usize, role: Role) -> Step<Words> {
        let usual = if role == Role::Error { error_meaning } else { status_meaning };
        let column = self.names.column(at);
        let meaning = |cell: &Form| {
            let text = if words::is_blank(cell) { "".into() } else { words::text(cell) };
            if role == Role::Error && text.is_empty() {
                return Some(Meaning::Ok);
            }
            self.names.given().status(&text).or_else(|| usual(cell))
        };
        let meanings = Vec::from_iter(column.values.iter().map(meaning));
        let mut counts = vec![0_usize; meanings.len()];
        if meanings.contains(&None) {
            for row in self.operations().filter(|row| meanings[column.number(*row)].is_none()) {
                counts[column.number(row)] += 1;
            }
        }
        let commonest =
            (0..counts.len()).rev().filter(|number| counts[*number] > 0).max_by_key(|number| counts[*number]);
        let Some(number) = commonest else {
            let meanings = meanings.into_iter().map(|meaning| meaning.unwrap_or(Meaning::Unknown)).collect();
            return Ok(Words { column: at, meanings });
        };

        let cell = &column.values[number];
        let rows = Vec::from_iter(self.operations().filter(|row| column.number(*row) == number));
        let function = self.rows.of_row(rows[0]);
        let says_ok = |row: usize| meanings[column.number(row)] == Some(Meaning::Ok);
        let has_successes = self.operations().any(|row| self.rows.of_row(row) == function && says_ok(row));
        let is_only_of = |effect: Effect| rows.iter().all(|row| self.function(*row).effect == effect);
        let likeliest = match words::hidden_answer(cell) {
            Some(answer) => answer,
            None if !has_successes => Meaning::Ok,
            None if is_only_of(Effect::Observes) && words::says_absent(cell) => Meaning::Absent,
            None if is_only_of(Effect::Conditional) => Meaning::Mismatch,
            None => Meaning::Unknown,
        };
        let place = line(self.names.sheet, rows[0]);
        let noun = role.name();
        let question = format!("{place}: the {noun} {} has no known meaning", quoted(&words::text(cell)));
        unknown_word(question, cell, likeliest, "")
    }

    /// Decides whether the flag `ok` is the outcome of a function. Structs also use it for other things.
    fn has_ok_flag(self, outcomes: &Outcomes, called: &Usage, clock: &Clock, number: usize) -> Step<bool> {
        let Rows { names, functions, .. } = self;
        let function = &functions[number];
        let Some(flag) = &outcomes.ok else { return Ok(false) };
        let column = names.column(flag.column);
        let is_result = names.declared(Role::Result, Some(function)) == Some(flag.column);
        if is_result || names.is_ignored(flag.column, Some(function)) || function.is_skipped {
            return Ok(false);
        } else if names.declared(Role::Ok, None).is_some() {
            return Ok(true);
        }
        let is_false = |row: &usize| !flag.of(names.sheet, *row).unwrap_or(!omits_false(column));
        let denials =
            self.of_function(number).filter(is_false).filter(|row| self.seems_ok(outcomes, clock, *row));
        let denials = denials.take(2).count();
        let has_answer = answer_column(names, called, number, function).is_some();
        let is_nested = column.parent.is_some();
        let is_never_true = !called.sets(number, flag.column);
        let has_conditions = functions.iter().any(|other| other.effect == Effect::Conditional);
        let of_function = Some(function.word.clone());
        let question = format!("{} is false for {}", quoted(&column.name), quoted(&function.word));
        let as_outcome = format!("ok={} if the outcome is then unknown", column.name);
        match function.effect {
            Effect::Conditional if is_nested && !has_answer => Ok(false),
            _ if denials == 0 => Ok(true),
            Effect::Conditional if !has_answer => {
                let assumption = Declaration::Column {
                    role: Role::Result,
                    function: of_function,
                    name: column.name.clone(),
                };
                doubt(
                    format!("{question}, which may say that its condition did not hold"),
                    assumption,
                    as_outcome,
                )
            }
            _ if is_never_true && is_nested && (has_conditions || outcomes.found.is_some()) => Ok(false),
            _ if is_never_true && denials == 1 && !called.fills(number, flag.column) => Ok(false),
            Effect::Observes if is_nested && outcomes.found.is_none() => {
                let assumption = Declaration::column(Role::Found, &column.name);
                doubt(format!("{question}, which may say that it found no key"), assumption, as_outcome)
            }
            _ if is_never_true && denials > 1 => {
                let assumption = Declaration::Ignore { function: of_function, name: column.name.clone() };
                doubt(format!("{question} in every row"), assumption, as_outcome)
            }
            _ => Ok(true),
        }
    }

    /// A blank status is a success, unless the same function also states its successes.
    fn require_statuses(self, outcomes: &Outcomes, clock: &Clock) -> Step<()> {
        let Some(status) = &outcomes.status else { return Ok(()) };
        let sheet = self.names.sheet;
        let is_blank = |row: usize| words::is_blank(self.names.column(status.column).cell(row));
        if self.names.given().status("").is_some() || !self.operations().any(is_blank) {
            return Ok(());
        }
        let mut states_success = vec![false; self.functions.len()];
        for row in self.operations().filter(|row| !is_blank(*row)) {
            states_success[self.rows.of_row(row)] |= status.of(sheet, row) == Meaning::Ok;
        }
        let is_doubtful = |row: &usize| {
            is_blank(*row) && states_success[self.rows.of_row(*row)] && self.seems_ok(outcomes, clock, *row)
        };
        let Some(row) = self.operations().find(is_doubtful) else { return Ok(()) };
        let question =
            format!("{}: the status is empty, although others say that they succeeded", line(sheet, row));
        unknown_word(question, &Form::Nil, Meaning::Unknown, "")
    }

    fn seems_ok(self, outcomes: &Outcomes, clock: &Clock, row: usize) -> bool {
        let sheet = self.names.sheet;
        outcomes.of(sheet, self.function(row), row) == Meaning::Ok
            && clock.times(sheet, row).is_ok_and(|times| times.return_ns.is_some())
    }

    fn function(&self, row: usize) -> &FunctionMapping {
        &self.functions[self.rows.of_row(row)]
    }

    /// Returns the rows that are whole operations.
    fn operations(self) -> impl Iterator<Item = usize> {
        let sheet = self.names.sheet;
        sheet.rows().filter(move |row| !self.function(*row).is_skipped && !sheet.is_torn(*row))
    }

    fn of_function(self, number: usize) -> impl Iterator<Item = usize> {
        self.operations().filter(move |row| self.rows.of_row(*row) == number)
    }
}
