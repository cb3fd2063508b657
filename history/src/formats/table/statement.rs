//! Puts a mapping into words, so that the user can see how the table was read.

use std::collections::BTreeSet;

use super::mapping::{FunctionMapping, Mapping, Source};
use super::sheet::Sheet;
use super::{Schema, words};
use crate::display::printable;
use crate::formats::Form;
use crate::formats::columns::Meaning;
use crate::formats::error::excerpt;

/// The most functions, words or columns in one list.
const LISTED_MAX: usize = 8;

/// Returns one line for the columns and the functions, and another if words are translated or something is left out.
pub(super) fn describe(mapping: &Mapping, sheet: &Sheet, schema: &Schema) -> Vec<String> {
    let mut roles = mapping.clock.columns();
    roles.extend(mapping.client.map(|column| ("client", column)));
    roles.push(("op", mapping.op));
    roles.extend(mapping.key.map(|column| ("key", column)));
    roles.extend(mapping.outcomes.columns());
    let mut columns = Vec::new();
    for &(role, column) in &roles {
        let name = &sheet.columns[column].name;
        columns.push(if name == role { name.clone() } else { format!("{role}={}", excerpt(name)) });
    }
    let operations = || mapping.functions.iter().filter(|function| !function.is_skipped);
    let functions = list(operations().map(|function| signature(function, sheet)));
    let mut lines = vec![format!("read as: {}; {functions}", columns.join(", "))];

    let mut used = BTreeSet::from_iter(roles.iter().map(|(_, column)| *column));
    for function in operations() {
        used.extend(function.argument.columns());
        used.extend(function.result.columns());
    }
    let mut unused = Vec::new();
    for (at, column) in sheet.columns.iter().enumerate() {
        if !used.contains(&at) && !column.name.is_empty() && !column.cells().all(words::is_blank) {
            unused.push(excerpt(&column.name));
        }
    }
    let mut remarks = Vec::new();
    let mut remark = |label: &str, items: String| {
        if !items.is_empty() {
            remarks.push(format!("{label}: {items}"));
        }
    };
    for meaning in Meaning::ALL {
        remark(meaning.name(), list(translated(mapping, sheet, meaning).into_iter()));
    }
    remark("initial value", list(schema.initial.iter().map(|initial| excerpt(&initial.to_string()))));
    remark("rows", list(sheet.read_arrays.iter().map(|path| excerpt(path))));
    let skipped =
        mapping.functions.iter().filter(|function| function.is_skipped && !function.word.is_empty());
    remark("skipped", list(skipped.map(|function| excerpt(&function.word))));
    let torn = sheet.open_ends.iter().filter(|end| end.is_torn);
    remark("torn", list(torn.map(|end| sheet.places[end.row].to_string())));
    remark("unused columns", list(unused.into_iter()));
    if !remarks.is_empty() {
        lines.push(format!("         {}", remarks.join("; ")));
    }
    lines.iter().map(|line| printable(line)).collect()
}

/// Describes a function as in `cas(from, to) → swapped`, after its word if that is another.
fn signature(function: &FunctionMapping, sheet: &Sheet) -> String {
    let names =
        |source: &Source| list(source.columns().into_iter().map(|at| excerpt(&sheet.columns[at].name)));
    let name = words::text(&function.name);
    let mut text = format!("{}({})", excerpt(&name), names(&function.argument));
    if !name.eq_ignore_ascii_case(&function.word) {
        text = format!("{} is {text}", excerpt(&function.word));
    }
    if !function.result.columns().is_empty() {
        text = format!("{text} → {}", names(&function.result));
    }
    text
}

/// Returns the words of the file that have this meaning, other than its own name.
fn translated(mapping: &Mapping, sheet: &Sheet, meaning: Meaning) -> BTreeSet<String> {
    let mut cells = Vec::new();
    for column in mapping.outcomes.status.iter().chain(&mapping.outcomes.error) {
        // Any error is an unknown outcome unless it is translated, so there is no need to list them.
        let is_error = mapping.outcomes.error.as_ref().is_some_and(|error| error.column == column.column);
        for (cell, found) in sheet.columns[column.column].values.iter().zip(&column.meanings) {
            if *found == meaning && !(is_error && meaning == Meaning::Unknown) && !words::is_blank(cell) {
                cells.push(cell);
            }
        }
    }
    for function in &mapping.functions {
        let Some(column) = function.result.value() else { continue };
        for (number, found) in &function.result_meanings {
            let cell = &sheet.columns[column].values[*number];
            if *found == meaning && !words::is_blank(cell) && !matches!(cell, Form::Bool(_)) {
                cells.push(cell);
            }
        }
    }
    if meaning == Meaning::Absent {
        cells.extend(&mapping.values.absent);
    }
    let texts = cells.into_iter().map(|cell| excerpt(&words::text(cell)));
    texts.filter(|text| !text.eq_ignore_ascii_case(meaning.name())).collect()
}

fn list(items: impl Iterator<Item = String>) -> String {
    let mut listed = Vec::from_iter(items.take(LISTED_MAX + 1));
    if let Some(surplus) = listed.get_mut(LISTED_MAX) {
        "…".clone_into(surplus);
    }
    listed.join(", ")
}
