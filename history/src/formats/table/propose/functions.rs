//! Names the function that each word or code stands for.

use rustc_hash::{FxHashMap, FxHashSet};

use super::names::Names;
use super::usage::Usage;
use super::{Halt, Step, doubt, line, quoted};
use crate::formats::Form;
use crate::formats::columns::{Declaration, Role, SKIP};
use crate::formats::jepsen::line::{Function, is_nemesis};
use crate::formats::table::clock::Clock;
use crate::formats::table::mapping::{FunctionMapping, Source};
use crate::formats::table::sheet::{Column, Sheet, Side};
use crate::formats::table::{Audience, words};

const FUNCTIONS_MAX: usize = 256;

/// The rows from which the likeliest meaning of a word is taken.
const SAMPLE_ROWS: usize = 512;

/// The different words in the column of functions.
pub(super) struct Words<'a> {
    column: &'a Column,
    /// The number of the word for each value of the column.
    numbers: Vec<usize>,
    /// Each word's text and first row.
    words: Vec<(String, usize)>,
}

/// Which columns the rows of a function set.
struct Shape {
    has_argument: bool,
    has_result: bool,
    has_halves: bool,
}

impl<'a> Words<'a> {
    pub(super) fn of(sheet: &'a Sheet, op: usize) -> Step<Words<'a>> {
        let column = &sheet.columns[op];
        let mut numbers = vec![None; column.values.len()];
        let mut words: Vec<(String, usize)> = Vec::new();
        for row in sheet.rows() {
            if numbers[column.number(row)].is_some() {
                continue;
            }
            let text = words::text(column.cell(row));
            let number = words.iter().position(|(word, _)| *word == text).unwrap_or(words.len());
            if number == FUNCTIONS_MAX {
                let name = quoted(&column.name);
                return Err(Halt::Error(format!("{name} has more than {FUNCTIONS_MAX} different functions")));
            } else if number == words.len() {
                words.push((text.into_owned(), row));
            }
            numbers[column.number(row)] = Some(number);
        }
        Ok(Words { column, numbers: numbers.into_iter().map(Option::unwrap_or_default).collect(), words })
    }

    pub(super) fn count(&self) -> usize {
        self.words.len()
    }

    #[inline]
    pub(super) fn of_row(&self, row: usize) -> usize {
        self.numbers[self.column.number(row)]
    }

    pub(super) fn into_numbers(self) -> Vec<usize> {
        self.numbers
    }
}

pub(super) fn name(
    names: &Names<'_>,
    words: &Words<'_>,
    called: &Usage,
    clock: &Clock,
    client: Option<usize>,
) -> Step<Vec<FunctionMapping>> {
    let audience = names.schema.audience;
    let mut functions = Vec::new();
    for (number, (word, row)) in words.words.iter().enumerate() {
        let shape = Shape::of(names, called, number);
        let is_code = word.parse::<i64>().is_ok() || matches!(word.as_str(), "true" | "false");
        let declared = names.given().function(word);
        let written =
            declared.or_else(|| porcupines_name(names, words, called, number, &shape)).unwrap_or(word);
        let usual = words::function(written, audience).map(Form::keyword);
        let function = usual.as_ref().map_or(Function::Other, Function::of);
        let is_fault = client.is_some_and(|at| is_nemesis(names.column(at).cell(*row)));
        if usual.is_none() && declared.is_none() && !word.is_empty() && !is_fault && audience != Audience::Own
        {
            let question =
                format!("{}: the function {} has no known meaning", line(names.sheet, *row), quoted(word));
            if audience == Audience::Keys
                && let Some(model) = words::model_of(word)
            {
                return Err(Halt::Error(format!("{question} for keys; it needs `--model {model}`")));
            } else if audience.has_plain_values() {
                let function = likeliest(names, words, called, clock, number).to_owned();
                let others = audience.functions().iter().chain(&[SKIP]).filter(|other| **other != function);
                let others = Vec::from_iter(others.map(|other| format!("op.{other}"))).join(", ");
                let assumption = Declaration::Function { function, word: word.clone() };
                return doubt(question, assumption, format!("{others}, or another --model"));
            } else if is_code {
                return Err(Halt::Error(format!("{question}; name it, as in `--columns op.read={word}`")));
            }
        }
        let name = match usual {
            Some(usual) if audience != Audience::Own => usual,
            _ => Form::Text(written.to_owned()),
        };
        functions.push(FunctionMapping {
            word: word.clone(),
            name,
            function,
            effect: audience.effect(function),
            is_skipped: word.is_empty() || declared == Some(SKIP),
            argument: Source::None,
            result: Source::None,
            returns_previous: false,
            result_meanings: FxHashMap::default(),
            has_ok_flag: false,
            omits_false_ok: false,
            extras: Vec::new(),
        });
    }
    Ok(functions)
}

impl Shape {
    fn of(names: &Names<'_>, called: &Usage, function: usize) -> Shape {
        let sets = |role: Role| {
            names.find(role, None, |at| called.sets(function, at)).is_some_and(|at| called.sets(function, at))
        };
        let sets_field = |side: Side| {
            names.free(None).any(|at| {
                let column = names.column(at);
                column.parent.is_some()
                    && column.side == side
                    && called.sets(function, at)
                    && !names.is_harmless(at)
            })
        };
        Shape {
            has_argument: sets(Role::Value) || sets_field(Side::Input),
            has_result: sets(Role::Result) || sets_field(Side::Output),
            has_halves: [Role::Expected, Role::New, Role::From].into_iter().any(sets),
        }
    }
}

/// Returns what a code in an `Input` means in Porcupine's examples, if its rows have the fields that those set.
fn porcupines_name(
    names: &Names<'_>,
    words: &Words<'_>,
    called: &Usage,
    function: usize,
    shape: &Shape,
) -> Option<&'static str> {
    if words.column.parent.is_none() || !matches!(names.schema.audience, Audience::Keys | Audience::Own) {
        return None;
    }
    let value = names.find(Role::Value, None, |at| called.fills(function, at));
    let filled = value.map_or(0, |at| called.cells(function, at).filled);
    let has_pairs = [Role::Expected, Role::New].iter().any(|role| !names.usual(*role, None).is_empty());
    let is_text = |at: usize| names.column(at).values.iter().all(|cell| cell.integer().is_none());
    let name = match words.words[function].0.as_str() {
        "0" | "true" if !shape.has_argument => "get",
        "1" | "false" if filled > 0 && (shape.has_argument || !shape.has_result) => "put",
        "2" if has_pairs && shape.has_halves => "cas",
        "2" if !has_pairs && filled == called.rows(function) && value.is_some_and(is_text) => "append",
        _ => return None,
    };
    let is_declared = |declaration: &Declaration| matches!(declaration, Declaration::Function { function, .. } if function == name);
    if names.given().declarations.iter().any(is_declared) { None } else { Some(name) }
}

/// Returns the function of the model that the rows of a word most resemble.
fn likeliest(
    names: &Names<'_>,
    words: &Words<'_>,
    called: &Usage,
    clock: &Clock,
    function: usize,
) -> &'static str {
    let audience = names.schema.audience;
    let [observer, updater, rest @ ..] = audience.functions() else { return SKIP };
    if audience == Audience::Locks {
        return if function == 0 { observer } else { updater };
    }
    let shape = Shape::of(names, called, function);
    if audience == Audience::Keys && shape.has_halves {
        return "cas";
    } else if shape.has_result && !shape.has_argument {
        return observer;
    }

    // What is read has been written before, so the values of an observer are those of others, or end with them.
    let sheet = names.sheet;
    let mut columns = Vec::from_iter(
        [Role::Result, Role::Value].into_iter().filter_map(|role| names.find(role, None, |_| true)),
    );
    columns.extend(names.free(None).filter(|at| !names.is_harmless(*at)));
    let mut rows = Vec::from_iter(sheet.rows().take(SAMPLE_ROWS));
    rows.sort_by_cached_key(|row| clock.times(sheet, *row).map_or(0, |times| times.call_ns));
    let mut own = FxHashSet::default();
    let mut others = FxHashSet::default();
    let mut new_values = 0;
    let mut old_values = 0;
    let mut is_appended = false;
    for row in rows {
        let mut cells = columns.iter().map(|at| names.column(*at).cell(row));
        let value =
            cells.find(|cell| !words::is_blank(cell) && words::listed(cell).is_none()).map(words::text);
        let is_own = words.of_row(row) == function;
        let Some(value) = value else {
            old_values += usize::from(is_own);
            continue;
        };
        if is_own {
            let is_old = value.starts_with('[')
                || others
                    .iter()
                    .any(|other: &String| value.ends_with(other.as_str()) && !own.contains(other));
            old_values += usize::from(is_old);
            new_values += usize::from(!is_old);
            if !is_old {
                own.insert(value.into_owned());
            }
        } else {
            is_appended |= own.iter().any(|piece| {
                value
                    .strip_suffix(piece.as_str())
                    .is_some_and(|start| others.contains(start) || own.contains(start))
            });
            others.insert(value.into_owned());
        }
    }
    let has_values = columns.iter().any(|at| called.fills(function, *at));
    match rest {
        _ if new_values > old_values && is_appended && audience == Audience::Keys => "append",
        _ if new_values > old_values => updater,
        [remover, ..] if !has_values && audience == Audience::Keys && words.count() > 2 => remover,
        _ => observer,
    }
}
