//! The syntax of a filter. `script/filter-syntax.js` is the same parser for the page.

use std::ops::RangeInclusive;
use std::str::FromStr;

use ordeal_history::display::Status;

use super::{Condition, Filter, FilterError, Term};

const FIELDS: &str =
    "f, outcome, node, key, client, time, latency, error, reason, fault, anomaly, value, id and index";
/// The units that the page's parser knows too.
const UNITS: [&str; 8] = ["ns", "us", "µs", "ms", "s", "m", "min", "h"];
/// The digits of the largest `u64`.
const DIGITS_MAX: usize = 20;
const CHARS_MAX: usize = 2_000;

/// One of the values that commas separate.
#[derive(Default)]
struct Alternative {
    text: String,
    is_quoted: bool,
}

impl FromStr for Filter {
    type Err = FilterError;

    fn from_str(text: &str) -> Result<Filter, FilterError> {
        if text.chars().count() > CHARS_MAX {
            return Err(FilterError(format!("a filter has at most {CHARS_MAX} characters")));
        }
        let mut filter = Filter::default();
        let mut rest = text.trim_start_matches(is_space);
        while !rest.is_empty() {
            let negated = rest.strip_prefix('-').filter(|rest| rest.starts_with(|it| !is_space(it)));
            rest = negated.unwrap_or(rest);
            let named = rest.split_once(':').filter(|(name, _)| {
                !name.is_empty() && name.bytes().all(|letter| letter.is_ascii_lowercase())
            });
            let (field, values) = named.unwrap_or(("", rest));
            let (alternatives, after) = alternatives(values)?;
            if alternatives.is_empty() {
                return Err(FilterError(format!("`{}` needs a value", &rest[..rest.len() - after.len()])));
            }
            let conditions = alternatives.into_iter().map(|value| filter.condition(field, value));
            let conditions = conditions.collect::<Result<_, _>>()?;
            filter.terms.push(Term { is_negated: negated.is_some(), conditions });
            rest = after.trim_start_matches(is_space);
        }
        Ok(filter)
    }
}

impl Filter {
    fn condition(&mut self, field: &str, value: Alternative) -> Result<Condition, FilterError> {
        let Alternative { text, is_quoted } = value;
        let expected = |example: &str| FilterError(format!("`{field}:{text}`: expected {example}"));
        let mut duration = |text: &str| {
            self.has_plain_times |= integer(text).is_some();
            duration(text)
        };
        let numbers = |prefix: &str| range(&text, |text| integer(text.trim_prefix(prefix)));
        Ok(match field {
            "" if !is_quoted => Condition::Word(text),
            "" | "value" => Condition::Text(text.to_lowercase()),
            "f" => Condition::Function(text),
            "outcome" => Condition::Outcome(outcome(&text).ok_or_else(|| expected("ok, fail or unknown"))?),
            "node" => Condition::Node(text),
            "key" => Condition::Key(text),
            "error" => Condition::Error(text.to_lowercase()),
            "reason" => Condition::Reason(text),
            "fault" if text == "any" && !is_quoted => Condition::Fault(String::new()),
            "fault" => Condition::Fault(text.to_lowercase()),
            "anomaly" if text == "any" && !is_quoted => Condition::Anomaly(String::new()),
            "anomaly" => Condition::Anomaly(text.to_lowercase()),
            "client" => Condition::Client { numbers: numbers("c"), name: text },
            "id" => Condition::Id(numbers("#").ok_or_else(|| expected("a number, such as 57 or 50..60"))?),
            "index" => {
                Condition::Index(numbers("").ok_or_else(|| expected("a number, such as 57 or 50..60"))?)
            }
            "time" => {
                let times = range(&text, &mut duration);
                Condition::Time(times.ok_or_else(|| expected("a time or a range, such as 10s..12.5s"))?)
            }
            "latency" => {
                let times = range(&text, &mut duration).filter(|times| times.start() != times.end());
                Condition::Latency(times.ok_or_else(|| expected("a range, such as >100ms or 1ms..5ms"))?)
            }
            _ => {
                return Err(FilterError(format!(
                    "`{field}:` is no field; the fields are {FIELDS}, and text with a colon needs double quotes"
                )));
            }
        })
    }
}

/// Parses Ordeal's words for outcomes, and Jepsen's.
pub(super) fn outcome(word: &str) -> Option<Status> {
    match word {
        "ok" => Some(Status::Ok),
        "fail" | "failed" => Some(Status::Failed),
        "unknown" | "info" => Some(Status::Unknown),
        _ => None,
    }
}

pub(super) fn integer(text: &str) -> Option<i128> {
    let is_number = text.len() <= DIGITS_MAX && text.bytes().all(|digit| digit.is_ascii_digit());
    text.parse().ok().filter(|_| is_number)
}

fn is_space(letter: char) -> bool {
    matches!(letter, ' ' | '\t' | '\n')
}

/// Reads up to the first space outside quotes. Returns the values, and the text after them.
fn alternatives(text: &str) -> Result<(Vec<Alternative>, &str), FilterError> {
    let mut all = Vec::new();
    let mut current = Alternative::default();
    let mut is_in_quotes = false;
    let mut letters = text.chars();
    let rest = loop {
        let rest = letters.as_str();
        match letters.next() {
            None if is_in_quotes => return Err(FilterError("a double quote is not closed".to_owned())),
            None => break rest,
            Some('"') => (is_in_quotes, current.is_quoted) = (!is_in_quotes, true),
            Some('\\') if is_in_quotes => current.text.extend(letters.next()),
            Some(',') if !is_in_quotes => all.push(std::mem::take(&mut current)),
            Some(letter) if is_space(letter) && !is_in_quotes => break rest,
            Some(letter) => current.text.push(letter),
        }
    };
    all.push(current);
    all.retain(|value| value.is_quoted || !value.text.is_empty());
    Ok((all, rest))
}

/// Parses `A`, `A..B`, `A..`, `..B`, `>A`, `>=A`, `<B` or `<=B`.
fn range(text: &str, mut number: impl FnMut(&str) -> Option<i128>) -> Option<RangeInclusive<i128>> {
    let (low, high) = (0, i128::MAX);
    let (from, until) = if let Some((from, until)) = text.split_once("..") {
        let from = if from.is_empty() { low } else { number(from)? };
        (from, if until.is_empty() { high } else { number(until)? })
    } else if let Some(from) = text.strip_prefix(">=") {
        (number(from)?, high)
    } else if let Some(from) = text.strip_prefix('>') {
        (number(from)? + 1, high)
    } else if let Some(until) = text.strip_prefix("<=") {
        (low, number(until)?)
    } else if let Some(until) = text.strip_prefix('<') {
        (low, number(until)? - 1)
    } else {
        number(text).map(|only| (only, only))?
    };
    (from <= until).then_some(from..=until)
}

/// Parses a number with a unit into nanoseconds. A whole number without one counts logical steps.
fn duration(text: &str) -> Option<i128> {
    let Some(end) = text.find(|letter: char| !letter.is_ascii_digit() && letter != '.') else {
        return integer(text);
    };
    let (number, unit) = text.split_at(end);
    if number.ends_with('.') || !UNITS.contains(&unit) {
        return None;
    }
    ordeal_client::duration::parse(text).ok()?.as_nanos().try_into().ok()
}
