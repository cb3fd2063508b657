//! Makes sure that no column without a role could be an argument, an answer or an outcome.
//!
//! A column cannot matter if its name says so, if no successful operation fills it, or if it has times, one value
//! throughout, a different value in every row or a copy of another column.

use rustc_hash::{FxHashMap, FxHashSet};

use super::names::Names;
use super::outcomes::{STATUSES_MAX, has_flags};
use super::usage::Usage;
use super::{Step, doubt, quoted};
use crate::formats::Form;
use crate::formats::columns::{Declaration, Role};
use crate::formats::jepsen::line::Function;
use crate::formats::table::audience::Effect;
use crate::formats::table::mapping::{FunctionMapping, Mapping, Source};
use crate::formats::table::{Audience, words};
use crate::formats::time::{Stamp, Unit};

/// Fewer rows may differ in a column by chance.
const UNIQUE_ROWS_MIN: usize = 8;

/// The rows that show whether a column is unique, and what it most resembles.
const SAMPLE_ROWS: usize = 2048;

/// Also makes those columns the further fields of the operations.
pub(super) fn examine(names: &Names<'_>, answered: &Usage, mapping: &mut Mapping) -> Step<()> {
    for number in 0..mapping.functions.len() {
        let function = &mapping.functions[number];
        let used = [function.argument.columns(), function.result.columns()].concat();
        // The user's own model gets all fields, and a function that no model knows is refused or is a fault.
        if names.schema.audience != Audience::Own
            && matches!(function.name, Form::Keyword(_))
            && !function.is_skipped
        {
            for at in names.free(Some(function)).filter(|at| !used.contains(at)) {
                if may_matter(names, answered, mapping, number, at) && !is_uninformative(names, mapping, at) {
                    return question(names, mapping, number, at);
                }
            }
        }
        let is_value = |at: usize| names.find(Role::Value, Some(function), |_| true) == Some(at);
        let is_extra = |at: &usize| {
            !names.is_taken(*at) && !used.contains(at) && !is_value(*at) && !names.column(*at).name.is_empty()
        };
        mapping.functions[number].extras = (0..names.sheet.columns.len()).filter(is_extra).collect();
    }
    Ok(())
}

fn may_matter(names: &Names<'_>, answered: &Usage, mapping: &Mapping, number: usize, at: usize) -> bool {
    let function = &mapping.functions[number];
    let cells = answered.cells(number, at);
    let has_name = |role: Role| names.usual(role, Some(function)).contains(&at);
    let is_versioned =
        mapping.functions.iter().any(|function| matches!(function.argument, Source::PutIf { .. }));
    if has_name(Role::Version) && is_versioned {
        return false;
    } else if lacks_answer(function)
        && cells.filled > 0
        && has_flags(names.column(at))
        && !has_name(Role::Value)
    {
        return !names.is_harmless(at);
    } else if has_name(Role::Swapped) {
        return 0 < cells.set && cells.set < answered.rows(number) && function.effect != Effect::Observes;
    }
    // Many programs draw a value for every operation, and tests note what they expect a read to return.
    let is_unused_argument = names.find(Role::Value, Some(function), |_| true) == Some(at)
        || (has_name(Role::Expected) && function.effect == Effect::Observes);
    // A flag may be stated only where it is false.
    let is_denial = cells.filled > 0 && cells.filled < answered.rows(number) && has_flags(names.column(at));
    (cells.set > 0 || is_denial)
        && !is_unused_argument
        && (!names.is_harmless(at) || belies_name(names, mapping, at))
}

/// Whether a column with a harmless name holds the errors or the keys, which the table has nowhere else.
fn belies_name(names: &Names<'_>, mapping: &Mapping, at: usize) -> bool {
    let is_error = |cell: &Form| cell.name().is_some_and(words::begins_as_error);
    if mapping.outcomes.columns().is_empty() && names.column(at).values.iter().any(is_error) {
        return true;
    }
    let rows = Vec::from_iter(names.sheet.rows().take(SAMPLE_ROWS));
    mapping.key.is_none() && names.may_be_key(at) && separates_values(names, mapping, at, &rows)
}

fn lacks_answer(function: &FunctionMapping) -> bool {
    function.effect == Effect::Conditional && function.result == Source::None
}

/// Whether the cells of a column show that it says nothing about the operations.
fn is_uninformative(names: &Names<'_>, mapping: &Mapping, at: usize) -> bool {
    let sheet = names.sheet;
    let column = names.column(at);
    let rows = || sheet.rows().filter(|row| !mapping.functions[mapping.function_of(sheet, *row)].is_skipped);
    let Some(first) = rows().next().map(|row| column.cell(row)) else { return true };
    if rows().all(|row| column.cell(row) == first) {
        return !words::is_zero(first) || !mapping.functions.iter().any(lacks_answer);
    }
    let is_date =
        |cell: &Form| matches!(Stamp::of_form(cell), Ok(Stamp::Date { .. } | Stamp::LocalDate { .. }));
    let is_time = [Role::Call, Role::Return].iter().any(|role| names.usual(*role, None).contains(&at))
        && Unit::split(&column.field).1.is_some();
    let is_copy = |other: usize| rows().all(|row| column.cell(row) == names.column(other).cell(row));
    let sample = Vec::from_iter(rows().take(SAMPLE_ROWS).map(|row| column.cell(row)));
    let is_unique = mapping.key.is_some()
        && sample.len() >= UNIQUE_ROWS_MIN
        && !sample.iter().any(|cell| words::is_blank(cell))
        && FxHashSet::from_iter(&sample).len() == sample.len();
    let has_dates = sample.iter().any(|cell| is_date(cell))
        && sample.iter().all(|cell| words::is_blank(cell) || is_date(cell));
    is_time
        || is_unique
        || has_dates
        || (0..sheet.columns.len()).any(|other| names.is_taken(other) && is_copy(other))
}

fn question<T>(names: &Names<'_>, mapping: &Mapping, number: usize, at: usize) -> Step<T> {
    let function = &mapping.functions[number];
    let column = names.column(at);
    let name = &column.name;
    let question = format!("the column {} has no known meaning for {}", quoted(name), quoted(&function.word));
    let ignoring = Declaration::Ignore { function: None, name: name.clone() };
    let is_used = |other: &FunctionMapping| {
        other.argument.columns().contains(&at) || other.result.columns().contains(&at)
    };
    if mapping.functions.iter().any(is_used) {
        let assumption = Declaration::Ignore { function: Some(function.word.clone()), name: name.clone() };
        return doubt(
            question,
            assumption,
            format!("op.FUNCTION={} if it is another function", function.word),
        );
    }
    if let Some(conditional) = mapping.functions.iter().find(|other| lacks_answer(other)) {
        let mut set_rows = names.sheet.rows().filter(|row| !words::is_zero(column.cell(*row)));
        let is_only_there =
            set_rows.all(|row| lacks_answer(&mapping.functions[mapping.function_of(names.sheet, row)]));
        let role = if has_flags(column) { Role::Result } else { Role::Previous };
        if is_only_there && (role == Role::Result || conditional.function == Function::Cas) {
            let function = Some(conditional.word.clone());
            return doubt(
                question,
                Declaration::Column { role, function, name: name.clone() },
                ignoring.to_string(),
            );
        }
    }
    match likeliest_role(names, mapping, at) {
        Some(role) => {
            doubt(question, Declaration::column(role, name), format!("{ignoring}, or another role"))
        }
        None => doubt(
            question,
            ignoring,
            format!("a role, such as key={name} or result.{}={name}", function.word),
        ),
    }
}

/// Returns the role, of those that are still open, that a column most resembles.
fn likeliest_role(names: &Names<'_>, mapping: &Mapping, at: usize) -> Option<Role> {
    let column = names.column(at);
    let rows = Vec::from_iter(names.sheet.rows().take(SAMPLE_ROWS));
    let is_full = rows.iter().all(|row| !words::is_blank(column.cell(*row)));
    let outcomes = &mapping.outcomes;
    let mut open = Vec::new();
    for (role, is_open) in [
        (Role::Key, mapping.key.is_none() && is_full),
        (Role::Client, mapping.client.is_none() && is_full),
        (Role::Status, outcomes.status.is_none() && !has_flags(column)),
        (Role::Error, outcomes.error.is_none() && !is_full),
        (Role::Ok, outcomes.ok.is_none() && has_flags(column)),
        (Role::Found, outcomes.found.is_none() && has_flags(column)),
    ] {
        if is_open {
            open.push(role);
        }
    }
    let filled = || column.values.iter().filter(|cell| !words::is_blank(cell));
    let resembles = |role: &&Role| match role {
        Role::Key => {
            !filled().any(|cell| words::status(cell).is_some()) && separates_values(names, mapping, at, &rows)
        }
        Role::Client => separates_times(names, mapping, at, &rows),
        Role::Status => {
            is_full
                && filled().count() <= STATUSES_MAX
                && outcomes.columns().is_empty()
                && filled().all(|cell| cell.name().is_some())
        }
        Role::Error => filled().any(words::is_error),
        _ => false,
    };
    open.iter().find(|role| names.hints_at(at, **role)).or_else(|| open.iter().find(resembles)).copied()
}

/// Whether reads return only what was written with the same cell in this column, as with a key.
fn separates_values(names: &Names<'_>, mapping: &Mapping, at: usize, rows: &[usize]) -> bool {
    let function = |row: usize| &mapping.functions[mapping.function_of(names.sheet, row)];
    let cell = |source: &Source, row: usize| source.value().map(|at| names.column(at).cell(row));
    let mut writers: FxHashMap<&Form, Vec<&Form>> = FxHashMap::default();
    for &row in rows.iter().filter(|row| {
        function(**row).effect != Effect::Observes && function(**row).function != Function::Delete
    }) {
        if let Some(value) = cell(&function(row).argument, row) {
            writers.entry(value).or_default().push(names.column(at).cell(row));
        }
    }
    let mut keys = FxHashSet::default();
    for &row in rows.iter().filter(|row| function(**row).effect == Effect::Observes) {
        let Some(writers) = cell(&function(row).result, row).and_then(|value| writers.get(value)) else {
            continue;
        };
        if !writers.contains(&names.column(at).cell(row)) {
            return false;
        }
        keys.insert(names.column(at).cell(row));
    }
    keys.len() > 1
}

/// Whether operations with the same cell in this column never overlap, as with a client.
fn separates_times(names: &Names<'_>, mapping: &Mapping, at: usize, rows: &[usize]) -> bool {
    let mut spans = Vec::new();
    for &row in rows {
        if let Ok(times) = mapping.clock.times(names.sheet, row) {
            spans.push((times.call_ns..times.return_ns.unwrap_or(times.call_ns), names.column(at).cell(row)));
        }
    }
    spans.sort_unstable_by_key(|(span_ns, _)| (span_ns.start, span_ns.end));
    let mut has_overlaps = false;
    let mut latest_ns = 0;
    let mut busy_until_ns = FxHashMap::default();
    for (span_ns, cell) in spans {
        if busy_until_ns.insert(cell, span_ns.end).is_some_and(|until_ns| until_ns > span_ns.start) {
            return false;
        }
        has_overlaps |= span_ns.start < latest_ns;
        latest_ns = latest_ns.max(span_ns.end);
    }
    has_overlaps
}
