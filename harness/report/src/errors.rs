//! Groups the errors of unsuccessful operations by their reason.
//!
//! A reason is an error without its node or address. Errors that differ only in their numbers share one, unless they are few: two
//! status codes mean different things, whereas a hundred durations do not.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::SocketAddr;

use ordeal_base::mask;
use ordeal_base::text::one_line;
use ordeal_history::display::{Notation, Status};
use ordeal_output::escape::ends;
use serde::Serialize;

use super::entry::{Entry, is_node};

const REASON_CHARS: usize = 160;
/// An error is a sentence, so it gets this much room even where a value gets less.
const ERROR_CHARS_MIN: usize = 100;
/// More errors with one template become one reason.
const VARIANTS_MAX: usize = 3;
/// The reasons that a summary lists.
const LINES_MAX: usize = 6;

/// The reason of each error.
pub(super) struct Reasons<'a>(HashMap<&'a str, String>);

/// The operations that had one reason.
#[derive(Debug, Serialize)]
pub struct ErrorCount {
    pub reason: String,
    pub failed: usize,
    pub unknown: usize,
    /// When the first and the last of them were invoked.
    pub first_ns: u64,
    pub last_ns: u64,
}

impl<'a> Reasons<'a> {
    pub fn of(entries: &[&'a dyn Entry]) -> Reasons<'a> {
        let mut reasons = HashMap::new();
        for error in entries.iter().filter_map(|&op| op.error()) {
            reasons.entry(error).or_insert_with(|| without_node(error));
        }
        let mut variants: HashMap<String, BTreeSet<String>> = HashMap::new();
        for text in reasons.values() {
            variants.entry(mask::template(text)).or_default().insert(text.clone());
        }
        variants.retain(|_, texts| texts.len() > VARIANTS_MAX);
        let merged = HashMap::<_, _>::from_iter(
            variants.iter().map(|(template, texts)| (template, common_text(texts))),
        );
        for text in reasons.values_mut() {
            if let Some(common) = merged.get(&mask::template(text)) {
                text.clone_from(common);
            }
        }
        Reasons(reasons)
    }

    /// Returns the reason of one of the operations that it was made from.
    pub fn get(&self, op: &dyn Entry) -> Option<&str> {
        self.0.get(op.error()?).map(String::as_str)
    }

    /// Counts some of those operations, the most frequent reason first.
    pub fn count(&self, entries: &[&dyn Entry]) -> Vec<ErrorCount> {
        let mut counts = BTreeMap::new();
        for &op in entries {
            let Some(reason) = self.get(op) else { continue };
            let facts = op.facts();
            let count = counts.entry(reason).or_insert_with(|| ErrorCount {
                reason: reason.to_owned(),
                failed: 0,
                unknown: 0,
                first_ns: u64::MAX,
                last_ns: 0,
            });
            *if facts.status == Status::Failed { &mut count.failed } else { &mut count.unknown } += 1;
            count.first_ns = count.first_ns.min(facts.invoked_ns);
            count.last_ns = count.last_ns.max(facts.invoked_ns);
        }
        let mut counts = Vec::from_iter(counts.into_values());
        counts.sort_by_key(|count| Reverse(count.total()));
        counts
    }
}

impl ErrorCount {
    /// Counts the errors of a history, the most frequent reason first.
    #[must_use]
    pub fn all(entries: &[&dyn Entry]) -> Vec<ErrorCount> {
        Reasons::of(entries).count(entries)
    }

    /// Formats the most frequent reasons as rows of a summary.
    #[must_use]
    pub fn rows(counts: &[ErrorCount], notation: &Notation) -> String {
        let mut lines = Vec::from_iter(counts.iter().take(LINES_MAX).map(|count| count.line(notation)));
        if let Some(rest) = counts.get(LINES_MAX..).filter(|rest| !rest.is_empty()) {
            let total: usize = rest.iter().map(ErrorCount::total).sum();
            lines.push(format!("{total} for other reasons, which the report lists"));
        }
        let labels = std::iter::once("errors").chain(std::iter::repeat(""));
        labels.zip(lines).map(|(label, line)| format!("  {label:<12} {line}\n")).collect()
    }

    pub(super) fn total(&self) -> usize {
        self.failed + self.unknown
    }

    pub(super) fn line(&self, notation: &Notation) -> String {
        let counts = [(self.failed, "failed"), (self.unknown, "unknown")];
        let counts =
            counts.iter().filter(|(count, _)| *count > 0).map(|(count, word)| format!("{count} {word}"));
        let mut times = vec![notation.moment(self.first_ns), notation.moment(self.last_ns)];
        times.dedup();
        format!("{}, {}: {}", Vec::from_iter(counts).join(" and "), times.join(" to "), self.reason)
    }
}

/// Shortens an error without losing its reason. Some programs put that first, and others after all their context.
#[must_use]
pub fn error_excerpt(error: &str, chars_max: usize) -> String {
    let chars_max = chars_max.max(ERROR_CHARS_MIN);
    if error.chars().count() <= chars_max {
        return error.to_owned();
    }
    ends(last_attempt(error), chars_max)
}

/// Returns the first of several texts with one template, masked in the words that differ among them.
fn common_text(variants: &BTreeSet<String>) -> String {
    let mut others = Vec::from_iter(variants.iter().map(|text| text.split(' ')));
    let mut words = Vec::new();
    for word in others.swap_remove(0) {
        let mut is_common = true;
        for other in &mut others {
            is_common &= other.next() == Some(word);
        }
        words.push(if is_common { word.to_owned() } else { mask::template(word) });
    }
    words.join(" ")
}

/// The store's client sums up its attempts before it quotes the last error.
fn last_attempt(error: &str) -> &str {
    error.split_once("; last: ").map_or(error, |(_, last)| last)
}

fn without_node(error: &str) -> String {
    let parts = Vec::from_iter(
        last_attempt(error).split(": ").filter(|part| !is_node(part) && part.parse::<SocketAddr>().is_err()),
    );
    match ends(one_line(&parts.join(": ")).trim(), REASON_CHARS) {
        reason if reason.is_empty() => "no reason was recorded".to_owned(),
        reason => reason,
    }
}

#[cfg(test)]
mod tests {
    use ordeal_history::{Call, ClientId, OpId, Operation, Outcome};

    use super::*;
    use crate::listing::entries;

    #[test]
    fn a_long_error_keeps_its_reason_at_either_end() {
        let context = "while sending the request to the server: ".repeat(10);
        let errors = [
            format!("{context}disk is full"),
            format!("disk is full, {context}"),
            format!("not done: 13 attempts in 491 ms; last: n3: disk is full; {context}"),
        ];
        for error in errors {
            let excerpt = error_excerpt(&error, 32);
            assert!(
                excerpt.contains("disk is full") && excerpt.chars().count() == ERROR_CHARS_MIN,
                "{excerpt}"
            );
            assert!(without_node(&error).contains("disk is full"));
            assert_eq!(error_excerpt(&error, 4_096), error);
        }
    }

    #[test]
    fn a_merged_reason_keeps_its_punctuation_and_the_numbers_that_all_share() {
        let errors = (1..6).map(|node| format!("not the leader of g1; n{node} has a slow disk"));
        assert_eq!(common_text(&errors.collect()), "not the leader of g1; # has a slow disk");
    }

    #[test]
    fn nodes_and_many_numbers_are_ignored_but_few_numbers_are_not() {
        let errors = ["n1: status 503", "10.0.0.1:80: status 503", "n2: status 404", ""].map(str::to_owned);
        let errors = errors.into_iter().chain((1..6).map(|ms| format!("no reply in {ms} ms")));
        let operation = |(id, error)| Operation {
            id: OpId(id),
            client: ClientId(0),
            key: "k".into(),
            call: Call::Read,
            invoked_ns: id * 1_000_000_000,
            returned: Some((u64::MAX, Outcome::Failed(error))),
            node: None,
        };
        let operations = Vec::from_iter((0..).zip(errors).map(operation));
        let lines = Vec::from_iter(
            ErrorCount::all(&entries(&operations)).iter().map(|count| count.line(&Notation::default())),
        );
        let expected = [
            "5 failed, 4.000 s to 8.000 s: no reply in # ms",
            "2 failed, 0.000 s to 1.000 s: status 503",
            "1 failed, 3.000 s: no reason was recorded",
            "1 failed, 2.000 s: status 404",
        ];
        assert_eq!(lines, expected);
    }
}
