//! Finds the columns of the times, the function, the client and the key.

use super::names::Names;
use super::{Halt, Step, doubt, quoted};
use crate::formats::Form;
use crate::formats::columns::{Declaration, Role, simplified};
use crate::formats::doubt::Doubt;
use crate::formats::table::clock::{self, Clock};
use crate::formats::table::words;
use crate::formats::time::{Stamp, Unit};

/// The rows from which a column of times is told from others.
const SAMPLE_ROWS: usize = 256;

/// A column with more different words does not name functions.
const WORDS_MAX: usize = 12;

pub(super) struct Roles {
    pub(super) clock: Clock,
    pub(super) client: Option<usize>,
    pub(super) key: Option<usize>,
    pub(super) op: usize,
}

pub(super) fn find(names: &mut Names<'_>) -> Step<Roles> {
    let sheet = names.sheet;
    let has_decimal_commas = clock::has_decimal_commas(names.schema);
    // A damaged time is reported with its line, so it must not disqualify its column.
    let has_times = |at: usize| {
        let cells = || sheet.columns[at].cells().filter(|cell| !words::is_blank(cell)).take(SAMPLE_ROWS);
        let is_time = |cell: &Form| {
            clock::stamp(cell, has_decimal_commas).is_ok()
                || cell.name().is_some_and(|text| text.contains("E+"))
        };
        sheet.columns[at].is_struct != Some(true) && (cells().next().is_none() || cells().any(is_time))
    };
    let call = names.find(Role::Call, None, has_times).or_else(|| names.find(Role::Time, None, has_times));
    let call = call.map(|at| names.take(at));
    let duration = names.declared(Role::Duration, None);
    let end = duration.or_else(|| names.find(Role::Return, None, has_times)).map(|at| names.take(at));
    let client = names.find(Role::Client, None, |_| true).map(|at| names.take(at));
    names.has_client = client.is_some();
    let op = function_column(names).map(|at| names.take(at));
    let key =
        names.find(Role::Key, None, |at| sheet.columns[at].is_struct != Some(true)).map(|at| names.take(at));
    let (Some(call), Some(end)) = (call, end) else { return Err(missing_time(names, call, end)) };
    let Some(op) = op else { return missing_function(names) };
    Ok(Roles { clock: Clock::new(sheet, names.schema, call, end, duration.is_some()), client, key, op })
}

/// A column that has the usual words for functions goes before one that only has the usual name.
fn function_column(names: &Names<'_>) -> Option<usize> {
    let is_function = |cell: &Form| {
        let word = words::text(cell);
        names.given().function(&word).is_some() && cell.name().is_some()
            || words::function(&word, names.schema.audience).is_some()
    };
    let filled = |at: usize| names.column(at).values.iter().filter(|cell| !words::is_blank(cell));
    let has_only_functions = |at: &usize| {
        names.column(*at).has_words() && filled(*at).next().is_some() && filled(*at).all(is_function)
    };
    let is_value =
        |at: &usize| [Role::Value, Role::Key].iter().any(|role| names.usual(*role, None).first() == Some(at));
    names
        .find(Role::Op, None, |at| names.column(at).has_words() && filled(at).any(is_function))
        .or_else(|| {
            names
                .free(None)
                .filter(|at| names.column(*at).is_struct == Some(true) || !is_value(at))
                .find(has_only_functions)
        })
        .or_else(|| names.find(Role::Op, None, |at| filled(at).next().is_some()))
        .or_else(|| names.free(None).find(has_only_functions))
}

fn missing_function<T>(names: &Names<'_>) -> Step<T> {
    let question = "no column is known as the function of an operation";
    let is_candidate = |at: &usize| {
        let column = names.column(*at);
        let is_full = names.sheet.rows().all(|row| !words::is_blank(column.cell(row)));
        let has_usual_name = Role::all().any(|role| role.rank(&column.field).is_some());
        is_full && column.values.len() <= WORDS_MAX && !has_usual_name && !names.is_harmless(*at)
    };
    let known_words = |at: usize| {
        let values = names.column(at).values.iter();
        values.filter(|cell| words::function(&words::text(cell), names.schema.audience).is_some()).count()
    };
    let best = names
        .free(None)
        .filter(is_candidate)
        .max_by_key(|at| (known_words(*at), names.hints_at(*at, Role::Op), usize::MAX - at));
    match best {
        Some(at) => {
            doubt(question.to_owned(), Declaration::column(Role::Op, &names.column(at).name), "op=COLUMN")
        }
        None if names.sheet.columns.iter().any(|column| column.name == "Input") => Err(Halt::Error(format!(
            "{question}; Go writes only the exported fields of Input, and the file has {}",
            names.listed()
        ))),
        None => Err(Halt::Error(format!("{question}; the file has {}", names.listed()))),
    }
}

/// Proposes the two columns that are closest to each other, of those in which no row returns before its call.
fn missing_time(names: &Names<'_>, call: Option<usize>, end: Option<usize>) -> Halt {
    let role = if call.is_none() { Role::Call } else { Role::Return };
    let question = format!("no column is known as the {} time of an operation", role.name());
    let is_invocation =
        |cell: &Form| matches!(simplified(&words::text(cell)).as_str(), "invoke" | "invocation" | "call");
    if names.sheet.columns.iter().any(|column| column.has_words() && column.values.iter().any(is_invocation))
    {
        let cause = "its invocations seem to have rows of their own, which only Jepsen's formats allow";
        return Halt::Error(format!("{question}: {cause}"));
    }
    let durations = names.usual(Role::Duration, None);
    let candidates = |known: Option<usize>| match known {
        Some(at) => vec![at],
        None => Vec::from_iter(names.free(None).filter(|at| !durations.contains(at))),
    };
    let mut best: Option<(f64, usize)> = None;
    for earlier in candidates(call) {
        for later in candidates(end) {
            let Some(mut distance) = distance(names, earlier, later) else { continue };
            distance -= f64::from(
                u8::from(names.hints_at(earlier, Role::Call)) + u8::from(names.hints_at(later, Role::Return)),
            );
            if best.is_none_or(|(least, _)| distance < least) {
                best = Some((distance, if call.is_none() { earlier } else { later }));
            }
        }
    }
    let assumption = match (best, durations.first()) {
        (Some((_, at)), _) => Declaration::column(role, &names.column(at).name),
        (_, Some(at)) if role == Role::Return => Declaration::column(Role::Duration, &names.column(*at).name),
        _ => return Halt::Error(format!("{question}; the file has {}", names.listed())),
    };
    let question = match &assumption {
        Declaration::Column { role: Role::Duration, name, .. } if Unit::split(name).1.is_none() => {
            format!("{question}, and {} states no unit, so it would get that of the calls", quoted(name))
        }
        _ => question,
    };
    Halt::Doubt(Doubt { question, assumption, alternatives: format!("{}=COLUMN", role.name()) })
}

/// Returns the mean length of the operations as a share of all the time, if these columns can be their times.
fn distance(names: &Names<'_>, earlier: usize, later: usize) -> Option<f64> {
    let has_decimal_commas = clock::has_decimal_commas(names.schema);
    let time =
        |at: usize, row: usize| match clock::stamp(names.column(at).cell(row), has_decimal_commas).ok()? {
            Stamp::Number { whole, billionths, .. } => {
                Some(Some(i128::from(whole) * 1_000_000_000 + i128::from(billionths)))
            }
            stamp => Some(stamp.to_ns(None).ok()?.map(i128::from)),
        };
    let mut lengths = Vec::new();
    let mut first = i128::MAX;
    let mut last = i128::MIN;
    for row in names.sheet.rows().take(SAMPLE_ROWS) {
        let called = time(earlier, row)??;
        if let Some(returned) = time(later, row)?.filter(|returned| *returned > 0) {
            lengths.push(Some(returned - called).filter(|length| *length >= 0)?);
            first = first.min(called);
            last = last.max(returned);
        }
    }
    let total: i128 = lengths.iter().sum();
    if earlier == later || lengths.is_empty() {
        return None;
    } else if total == 0 {
        // A coarse clock can do that, but so can a copy of a column.
        return Some(1.0);
    }
    Some(total as f64 / lengths.len() as f64 / (last - first) as f64)
}
