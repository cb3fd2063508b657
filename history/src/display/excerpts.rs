//! Shortens the long values that are shown together, in one sentence or one table.
//!
//! An excerpt keeps both ends of its value, the places where it departs from the other values, the elements that
//! the explanation names, and the neighbours of an element that it lacks. Different values get different excerpts.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::Range;

use crate::cold_sort::ColdSort;

/// The most places at which one value is shown to depart from the others.
const DIFFERENCES_MAX: usize = 3;
/// The most named elements that are kept of one value.
const NAMED_MAX: usize = 40;
/// The most values of a single element, such as the argument of an append, that are looked for in the others.
const NEEDLES_MAX: usize = 4;
/// A longer text is not treated as one element.
const ELEMENT_BYTES_MAX: usize = 64;
/// The furthest that a cut moves in order to fall between two elements.
const REACH_CHARS: usize = 12;

/// The shortened forms of some values.
#[derive(Debug, Clone)]
pub struct Excerpts<'a> {
    excerpts: HashMap<&'a str, String>,
    named: HashSet<String>,
    needles: Vec<&'a str>,
    chars_max: usize,
}

impl<'a> Excerpts<'a> {
    /// Shortens those of `values` that have more than `chars_max` characters. An element stays visible if it
    /// occurs in `explanation` or is itself one of the first values, even if that takes more space.
    #[must_use]
    pub fn new(values: impl IntoIterator<Item = &'a str>, explanation: &str, chars_max: usize) -> Self {
        let named = elements(explanation).map(|(_, element)| element.to_owned()).collect();
        let mut this = Excerpts { excerpts: HashMap::new(), named, needles: Vec::new(), chars_max };
        let mut values = Vec::from_iter(values);
        let is_long = |value: &&str| value.chars().nth(chars_max).is_some();
        if !values.iter().any(is_long) {
            return this;
        }
        let single = values.iter().map(|value| value.trim_matches(is_separator));
        let single =
            single.filter(|it| (1..=ELEMENT_BYTES_MAX).contains(&it.len()) && !it.contains(is_separator));
        this.needles.extend(single.take(NEEDLES_MAX));
        this.named.extend(this.needles.iter().map(|&element| element.to_owned()));
        values.cold_sort_by(Ord::cmp);
        values.dedup();
        let mut by_excerpt: HashMap<String, Vec<&str>> = HashMap::new();
        for value in values.iter().copied().filter(is_long) {
            let positions = differences(value, &values).into_iter().rev().take(DIFFERENCES_MAX);
            by_excerpt.entry(join(value, this.kept(value, positions), false)).or_default().push(value);
        }
        for (excerpt, group) in by_excerpt {
            for &value in &group {
                // With the lengths of the gaps, an excerpt also shows where each of its parts lies.
                let exact = || join(value, this.kept(value, differences(value, &group).into_iter()), true);
                let excerpt = if group.len() == 1 { excerpt.clone() } else { exact() };
                this.excerpts.insert(value, excerpt);
            }
        }
        this
    }

    /// Returns the excerpt of a value. Any other long text is cut to its end, where appends differ.
    #[must_use]
    pub fn cut(&self, value: &str) -> String {
        match (self.excerpts.get(value), value.chars().count().saturating_sub(self.chars_max)) {
            (Some(excerpt), _) => excerpt.clone(),
            (None, 0) => value.to_owned(),
            (None, excess) => std::iter::once('…').chain(value.chars().skip(excess + 1)).collect(),
        }
    }

    /// Returns the length up to which a value is shown whole.
    #[must_use]
    pub fn chars_max(&self) -> usize {
        self.chars_max
    }

    /// Whether the explanation names this key or element.
    pub(crate) fn names(&self, text: &str) -> bool {
        elements(text).all(|(_, element)| self.named.contains(element))
    }

    /// Returns the byte ranges of `value` that its excerpt shows.
    fn kept(&self, value: &str, differences: impl Iterator<Item = usize>) -> Vec<Range<usize>> {
        // The neighbours show where an element is missing.
        let around = |at| start_before(value, start_before(value, at))..end_after(value, at);
        let mut kept: Vec<Range<usize>> = differences.map(around).collect();
        let whole = |(at, element): (usize, &str)| {
            let last = value.floor_char_boundary(at + element.len() - 1);
            start_before(value, value.ceil_char_boundary(at + 1))..end_after(value, last)
        };
        if !self.named.is_empty() {
            let mut counts: HashMap<&str, usize> = HashMap::new();
            let named = elements(value).filter(|(_, element)| self.named.contains(*element));
            // The second occurrence shows a duplicate.
            let named = named.filter(|(_, it)| *counts.entry(it).and_modify(|n| *n += 1).or_insert(1) <= 2);
            kept.extend(named.take(NAMED_MAX).map(whole));
        }
        kept.extend(self.needles.iter().flat_map(|needles| neighbours(value, needles)).flatten().map(whole));
        let last_chars = self.chars_max / if kept.is_empty() { 2 } else { 8 };
        let first_end = value.char_indices().nth(self.chars_max / 8).map_or(0, |(at, _)| at);
        let last_start = value.char_indices().nth_back(last_chars).map_or(0, |(at, _)| at);
        kept.extend([0..end_after(value, first_end), start_before(value, last_start)..value.len()]);
        kept
    }
}

fn is_separator(char: char) -> bool {
    char.is_whitespace() || ",[]{}()\"".contains(char)
}

/// Returns the elements of a text with their byte offsets.
fn elements(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let pieces = text.split_inclusive(is_separator).scan(0, |end, piece| {
        *end += piece.len();
        Some((*end - piece.len(), piece.trim_end_matches(is_separator)))
    });
    pieces.filter(|(_, element)| (1..=ELEMENT_BYTES_MAX).contains(&element.len()))
}

/// If `value` lacks an element, returns those that sort next to it, where a reader would look for it. Only
/// elements with the same stem count, such as `c7-` for `c7-12`.
fn neighbours<'a>(value: &'a str, needles: &str) -> [Option<(usize, &'a str)>; 2] {
    fn rank(element: &str) -> (&str, usize, &str) {
        (element.trim_end_matches(|char: char| char.is_ascii_digit()), element.len(), element)
    }
    let needles = rank(needles);
    let related = || elements(value).filter(|(_, element)| rank(element).0 == needles.0);
    let below = related().filter(|(_, it)| rank(it) <= needles).max_by_key(|(_, it)| rank(it));
    if below.is_some_and(|(_, it)| rank(it) == needles) {
        return [None; 2];
    }
    [below, related().filter(|(_, it)| rank(it) > needles).min_by_key(|(_, it)| rank(it))]
}

/// Returns the byte offsets at which `value` first departs from each of the others.
fn differences(value: &str, others: &[&str]) -> BTreeSet<usize> {
    let common = |other: &&str| value.bytes().zip(other.bytes()).take_while(|(a, b)| a == b).count();
    others.iter().filter(|other| **other != value).map(|it| value.floor_char_boundary(common(it))).collect()
}

/// Whether a cut at this offset falls between two elements, and leaves each its brackets and quotes.
fn is_boundary(value: &str, at: usize) -> bool {
    let is_gap = |char: char| char.is_whitespace() || char == ',';
    let is_bracket = |char: &char| matches!(char, '[' | ']');
    // A pair such as `[offset message]` counts as one element.
    let is_in_pair = || {
        value[..at].chars().rev().take(REACH_CHARS).find(is_bracket) == Some('[')
            && value[at..].chars().take(REACH_CHARS).find(is_bracket) == Some(']')
    };
    value[..at].ends_with(is_gap) && !value[at..].starts_with(is_gap) && !is_in_pair()
}

/// Returns the nearest boundary before `at`, or the furthest offset within reach.
fn start_before(value: &str, at: usize) -> usize {
    let offsets = || value[..at].char_indices().rev().take(REACH_CHARS).map(|(offset, _)| offset);
    offsets().find(|&offset| is_boundary(value, offset)).or(offsets().last()).unwrap_or(at)
}

/// Returns the nearest boundary after `at`, or the furthest offset within reach.
fn end_after(value: &str, at: usize) -> usize {
    let offsets =
        || value[at..].char_indices().take(REACH_CHARS).map(|(offset, it)| at + offset + it.len_utf8());
    offsets().find(|&offset| is_boundary(value, offset)).or(offsets().last()).unwrap_or(at)
}

/// Joins parts of a value, and marks the gaps between them.
fn join(value: &str, mut parts: Vec<Range<usize>>, counts_gaps: bool) -> String {
    parts.cold_sort_by_key(|part| part.start);
    let (mut text, mut end) = (String::new(), 0);
    for part in parts {
        // A mark would save nothing on a short gap.
        if part.start > end + 4 {
            let space = if text.ends_with(' ') { " " } else { "" };
            if counts_gaps {
                text += &format!("…{} characters", value[end..part.start].chars().count());
            }
            text.extend(["…", space]);
            end = part.start;
        }
        text += &value[end..part.end.max(end)];
        end = part.end.max(end);
    }
    text
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn list(numbers: impl Iterator<Item = u32>) -> String {
        format!("[{}]", Vec::from_iter(numbers.map(|number| number.to_string())).join(" "))
    }

    #[test]
    fn the_element_that_matters_stays_visible() {
        let (all, incomplete) = (list(100..200), list((100..200).filter(|number| *number != 150)));
        let twice = list((100..170).chain([120]).chain(170..200));
        let log = format!("[{}]", Vec::from_iter((10..40).map(|at| format!("[{at} 5{at}]"))).join(" "));
        let cases: [(&[&str], &str, &str); 8] = [
            (&[&all], "", "[100 … 195 196 197 198 199]"),
            (&[&all, &incomplete], "", "[100 … 149 150 … 198 199]"),
            (&[&incomplete, &all], "", "[100 … 149 151 … 198 199]"),
            (&[&incomplete, "150"], "", "[100 … 149 151 … 198 199]"),
            (&[&log, "525"], "", "[[10 510] … [25 525] … [39 539]]"),
            (&[&all, "170"], "", "[100 … 170 … 198 199]"),
            (&[&all], "the read has 133, which was never added", "[100 … 133 … 198 199]"),
            (&[&twice], "it has 120 twice", "[100 … 120 … 120 … 198 199]"),
        ];
        for (values, explanation, expected) in cases {
            assert_eq!(Excerpts::new(values.iter().copied(), explanation, 32).cut(values[0]), expected);
        }
    }

    proptest! {
        #[test]
        fn different_values_get_different_excerpts(
            edits in prop::collection::vec((0..200_usize, "[aä, ]{0,2}"), 2..12),
            unit in "[aä, ]{1,3}",
            chars_max in 0..64_usize,
        ) {
            let edited = |(at, edit): &(usize, String)| unit.repeat(*at) + edit + &unit.repeat(200 - at);
            let values: BTreeSet<String> = edits.iter().map(edited).collect();
            let excerpts = Excerpts::new(values.iter().map(String::as_str), "", chars_max);
            let shown: BTreeSet<String> = values.iter().map(|value| excerpts.cut(value)).collect();
            prop_assert_eq!(shown.len(), values.len());
        }
    }
}
