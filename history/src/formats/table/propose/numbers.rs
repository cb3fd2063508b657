//! Decides in which columns `2.0` is `2`.
//!
//! In CSV, keys are text, and so are the values of keys and queues. The other models ask for numbers, and JSON has them.

use super::names::Names;
use super::{Step, doubt, quoted};
use crate::formats::Form;
use crate::formats::columns::Declaration;
use crate::formats::table::Audience;
use crate::formats::table::audience::Effect;
use crate::formats::table::mapping::Mapping;

/// The cells that one function has in one column.
struct Part {
    function: usize,
    column: usize,
}

/// Returns for each column whether its numbers are compared as numbers.
pub(super) fn numeric_columns(names: &Names<'_>, mapping: &Mapping) -> Step<Vec<bool>> {
    let columns = &names.sheet.columns;
    let mut parts = Vec::new();
    for (number, function) in mapping.functions.iter().enumerate() {
        let mut used = function.argument.columns();
        if function.effect == Effect::Observes || function.returns_previous {
            used.extend(function.result.columns());
        }
        parts.extend(used.into_iter().map(|column| Part { function: number, column }));
    }
    let has = |part: &Part, is_wanted: fn(&Form) -> bool| {
        let column = &columns[part.column];
        column.values.iter().any(is_wanted)
            && mapping.rows_of(names.sheet, part.function).any(|row| is_wanted(column.cell(row)))
    };
    // The numbers within a list are JSON's, and must equal those outside it.
    let are_text = names.schema.delimiter().is_some()
        && matches!(names.schema.audience, Audience::Keys | Audience::Queues)
        && !parts.iter().any(|part| has(part, |cell| cell.parts().is_some()));
    let mut numeric = Vec::new();
    for at in 0..columns.len() {
        let is_declared = |declaration: &Declaration| matches!(declaration, Declaration::Numbers(name) if names.is_called(at, name));
        numeric.push(
            names.given().declarations.iter().any(is_declared) || (!are_text && Some(at) != mapping.key),
        );
    }

    // A data frame writes all integers of a column with `.0` if one cell is empty.
    let in_column = |at: usize, is_wanted| parts.iter().any(|part| part.column == at && has(part, is_wanted));
    let used = || parts.iter().map(|part| part.column);
    let floats = used().find(|at| {
        let is_literal = names.given().has(&Declaration::Literal(columns[*at].name.clone()));
        !numeric[*at] && !is_literal && in_column(*at, has_point_zero) && !in_column(*at, is_integer)
    });
    if let Some(floats) = floats
        && let Some(integers) =
            used().find(|at| in_column(*at, is_integer) && !in_column(*at, has_point_zero))
    {
        let name = &columns[floats].name;
        let question = format!(
            "the numbers in {} end in `.0`, and those in {} do not",
            quoted(name),
            quoted(&columns[integers].name)
        );
        return doubt(
            question,
            Declaration::Numbers(name.clone()),
            format!("literal={name} if 2.0 and 2 differ"),
        );
    }
    Ok(numeric)
}

fn is_integer(cell: &Form) -> bool {
    matches!(cell, Form::Int(_))
}

fn has_point_zero(cell: &Form) -> bool {
    matches!(cell, Form::Number(text) if text.ends_with(".0"))
}
