//! Decides whether all rows of a file have been found, and whether the last one is whole.
//!
//! A full disk or a kill can end a file within a row. Many editors and programs also leave out the last line end, so that
//! alone is a doubt only if a longer last cell could change the history.

use super::names::Names;
use super::{Halt, Step, doubt, line, quoted};
use crate::formats::Form;
use crate::formats::columns::{Declaration, Role};
use crate::formats::table::clock::Clock;
use crate::formats::table::sheet::OpenEnd;
use crate::formats::table::{Audience, words};

pub(super) fn require_whole(names: &Names<'_>, clock: &Clock) -> Step<()> {
    let sheet = names.sheet;
    if let (Some(read), Some(unread)) = (sheet.read_arrays.first(), sheet.unread_arrays.first()) {
        let question = format!("both {} and {} look like lists of operations", quoted(read), quoted(unread));
        let others = format!("rows={unread}, or both if they are one history");
        return doubt(question, Declaration::Rows(read.clone()), others);
    }
    if names.given().has(&Declaration::LastRow { is_torn: true }) {
        return Ok(());
    }
    let is_declared_whole = names.given().has(&Declaration::LastRow { is_torn: false });
    for end in &sheet.open_ends {
        let question = format!("{}: the file ends within this row", line(sheet, end.row));
        match end.column {
            _ if end.is_torn && is_declared_whole => return Err(Halt::Error(question)),
            _ if end.is_torn => {
                let assumption = Declaration::LastRow { is_torn: true };
                return doubt(question, assumption, "restore the file, since the row may have had an effect");
            }
            Some(at) if !is_declared_whole => require_whole_cell(names, clock, end, at)?,
            _ => {}
        }
    }
    Ok(())
}

fn require_whole_cell(names: &Names<'_>, clock: &Clock, end: &OpenEnd, at: usize) -> Step<()> {
    let sheet = names.sheet;
    let cell = names.column(at).cell(end.row);
    let text = words::text(cell);
    let is_time = at == clock.call.column || at == clock.end.column;
    let mut relatives = vec![at];
    relatives.extend(names.find(Role::Value, None, |_| true));
    relatives.extend(names.find(Role::New, None, |_| true));
    let others = || {
        let of_column = |at: &usize| {
            let column = names.column(*at);
            sheet.rows().filter(|row| *row != end.row).map(|row| column.cell(row))
        };
        relatives.iter().flat_map(of_column)
    };
    let extends = |other: &Form| words::text(other).strip_prefix(&*text).is_some_and(|rest| !rest.is_empty());
    let is_extended = !is_time && !text.is_empty() && others().any(extends);

    let is_whole = if is_time {
        at == clock.end.column && ends_last(names, clock, end.row)
    } else if names.is_ignored(at, None) || (names.is_harmless(at) && !names.is_taken(at)) {
        true
    } else if matches!(cell, Form::Bool(_) | Form::Vector(_) | Form::Map(_)) || words::listed(cell).is_some()
    {
        !is_extended
    } else {
        let repeats_values =
            names.is_taken(at) || (names.schema.audience == Audience::Keys && !has_appends(names));
        repeats_values && !text.is_empty() && !is_extended && others().any(|other| other == cell)
    };
    if is_whole {
        return Ok(());
    }
    let question = format!(
        "{}: no line end follows this row, so its last cell {} may be cut off",
        line(sheet, end.row),
        quoted(&text)
    );
    let is_torn = is_extended || clock.times(sheet, end.row).is_err();
    doubt(question, Declaration::LastRow { is_torn }, Declaration::LastRow { is_torn: !is_torn }.to_string())
}

/// Whether nothing is called after a row returns, so that a later return would change nothing.
fn ends_last(names: &Names<'_>, clock: &Clock, last: usize) -> bool {
    let times = |row| clock.times(names.sheet, row).ok();
    let Some(return_ns) = times(last).and_then(|times| times.return_ns) else { return false };
    names.sheet.rows().all(|row| row == last || times(row).is_none_or(|times| times.call_ns < return_ns))
}

fn has_appends(names: &Names<'_>) -> bool {
    let is_append = |cell: &Form| {
        let word = words::text(cell);
        words::function(names.given().function(&word).unwrap_or(&word), Audience::Keys) == Some("append")
    };
    names.sheet.columns.iter().any(|column| column.has_words() && column.values.iter().any(is_append))
}
