//! Proposes a [`Mapping`] for a sheet, from what the user declares, the usual names and words, and what the cells show.
//!
//! Anything else is a doubt. It comes with the likeliest answer, and the proposal starts again as if the user had given
//! that. So one run finds all doubts, and the answers that it prints are known to settle them.
//!
//! The steps are in this order, and each has its own module:
//!
//! 1. [`roles`] finds the columns that mean the same in every row, and [`ending`] whether the last row is whole.
//! 2. [`functions`] names the functions.
//! 3. [`outcomes`] translates statuses, errors and flags.
//! 4. [`sources`] finds the argument and the result of each function, and [`versions`] the puts that depend on a version.
//! 5. [`results`] finds the words in those columns that are no values, and [`numbers`] where `2.0` is `2`.
//! 6. [`leftovers`] makes sure that no other column matters.

mod ending;
mod functions;
mod leftovers;
mod names;
mod numbers;
mod outcomes;
mod results;
mod roles;
mod sources;
mod usage;
mod versions;

use self::names::Names;
use self::roles::Roles;
use self::usage::Usage;
use super::Schema;
use super::mapping::{Mapping, Values};
use super::sheet::Sheet;
use crate::formats::columns::{Declaration, Meaning};
use crate::formats::doubt::Doubt;
use crate::formats::error::{Place, excerpt};

/// The most doubts that one run reports. Each costs a pass over the table.
const DOUBTS_MAX: usize = 24;

/// The doubts about a sheet, and the mapping that holds if their assumptions do.
pub(super) struct Proposal {
    pub(super) mapping: Result<Mapping, String>,
    pub(super) doubts: Vec<Doubt>,
}

/// The reason why a step has no result.
enum Halt {
    Doubt(Doubt),
    /// No declaration is known to help.
    Error(String),
}

type Step<T> = Result<T, Halt>;

pub(super) fn propose(sheet: &mut Sheet, schema: &Schema) -> Proposal {
    let mut schema = schema.clone();
    let mut doubts: Vec<Doubt> = Vec::new();
    loop {
        let mapping = match amend(sheet, &schema).and_then(|()| attempt(sheet, &schema)) {
            Ok(mapping) => Ok(mapping),
            Err(Halt::Error(detail)) => Err(detail),
            Err(Halt::Doubt(doubt)) if doubts.len() == DOUBTS_MAX || schema.given.has(&doubt.assumption) => {
                Err(doubt.question)
            }
            Err(Halt::Doubt(doubt)) => {
                schema.given.declarations.insert(0, doubt.assumption.clone());
                doubts.push(doubt);
                continue;
            }
        };
        return Proposal { mapping, doubts };
    }
}

/// Carries out the declarations that change the cells.
fn amend(sheet: &mut Sheet, schema: &Schema) -> Step<()> {
    for declaration in &schema.given.declarations {
        match declaration {
            Declaration::LastRow { is_torn: true } => sheet.tear_open_ends(),
            Declaration::Omitted(name) => {
                sheet.position(None, name.as_bytes(), 0).map_err(Halt::Error)?;
            }
            _ => {}
        }
    }
    Ok(())
}

fn attempt(sheet: &Sheet, schema: &Schema) -> Step<Mapping> {
    let mut names = Names::new(sheet, schema)?;
    let Roles { clock, client, key, op } = roles::find(&mut names)?;
    ending::require_whole(&names, &clock)?;
    let outcome_columns = outcomes::take_columns(&mut names);

    let words = functions::Words::of(sheet, op)?;
    let called = Usage::of(sheet, words.count(), |row| Some(words.of_row(row)));
    let mut functions = functions::name(&names, &words, &called, &clock, client)?;
    let outcomes = outcomes::translate(&mut names, outcome_columns, &words, &called, &clock, &mut functions)?;
    let answered = Usage::of(sheet, words.count(), |row| {
        let function = &functions[words.of_row(row)];
        let has_succeeded = outcomes.of(sheet, function, row) == Meaning::Ok && !sheet.is_torn(row);
        if has_succeeded && !function.is_skipped { Some(words.of_row(row)) } else { None }
    });

    let function_numbers = words.into_numbers();
    let values = Values::default();
    let mut mapping = Mapping { clock, client, key, op, functions, function_numbers, outcomes, values };
    sources::find(&names, &called, &answered, &mut mapping)?;
    results::translate(&names, &mut mapping)?;
    leftovers::examine(&names, &answered, &mut mapping)?;
    Ok(mapping)
}

fn doubt<T>(question: String, assumption: Declaration, alternatives: impl Into<String>) -> Step<T> {
    Err(Halt::Doubt(Doubt { question, assumption, alternatives: alternatives.into() }))
}

/// Returns a name or a word as a message quotes it.
fn quoted(text: &str) -> String {
    format!("`{}`", excerpt(text))
}

/// Names the line of a row, and its file if there are several.
fn line(sheet: &Sheet, row: usize) -> String {
    match sheet.places[row] {
        Place::Text { line, .. } if sheet.file_starts.len() > 1 => {
            Place::InFile { file: sheet.file_of(row) + 1, line }.to_string()
        }
        Place::Text { line, .. } => format!("line {line}"),
        place => place.to_string(),
    }
}
