//! Classifies wrong reads on keys that have only reads and appends of unique words such as `c3-17,`. Each
//! classification is a proof that the key is not linearizable.

use std::collections::{BTreeSet, HashMap, HashSet};

use crate::check::explain::register::Classification;
use crate::check::report::AnomalyKind;
use crate::cold_sort::ColdSort;
use crate::display::{Excerpts, Notation, SHOWN_CHARS_MAX, describe_call, from_node, quoted, times};
use crate::operation::{Answer, Call, Operation, Value};

/// Classifies the read `culprit`, if it matches a known pattern.
pub(crate) fn classify<'a>(
    operations: &[&'a Operation],
    culprit: &'a Operation,
    notation: &Notation,
) -> Option<Classification<'a>> {
    let appends = appends_by_word(operations)?;
    let words = words_read(culprit)?;
    invalid_word(culprit, &words, &appends, notation)
        .or_else(|| repeated(culprit, &words, &appends, notation))
        .or_else(|| missing(operations, culprit, &words, notation))
        .or_else(|| contradicts_real_time(culprit, &words, &appends, notation))
        .or_else(|| contradicts_another_read(operations, culprit, &words, notation))
}

/// Finds that a read is not a written value, or nothing, followed by appended texts. This applies to every key
/// with appends, even if it has other writes or repeated texts.
pub(super) fn uncomposable<'a>(
    operations: &[&'a Operation],
    culprit: &'a Operation,
    notation: &Notation,
) -> Option<Classification<'a>> {
    let Answer::Value(Some(value)) = culprit.answer()? else { return None };
    let (mut starts, mut texts) = (Vec::new(), Vec::new());
    for operation in operations {
        match &operation.call {
            Call::Write(start) | Call::Cas { new: start, .. } => starts.push(start.as_str()),
            Call::Append(text) => texts.push(text.as_str()),
            _ => {}
        }
    }
    let prefix = composable_prefix(value, &starts, &texts);
    (prefix.len() < value.len()).then(|| {
        let shown = Excerpts::new([value.as_str(), prefix], "", SHOWN_CHARS_MAX).quoted(value);
        let (key, read) = (&culprit.key, read(culprit, &shown, notation));
        let sentence = format!("phantom on {key}: {read}, which no writes and appends can produce");
        (AnomalyKind::Phantom, sentence, Vec::new())
    })
}

/// Returns the longest prefix of `value` that is one of `starts`, or nothing, followed by any of `texts`.
pub(crate) fn composable_prefix<'a>(value: &'a str, starts: &[&str], texts: &[&str]) -> &'a str {
    let seen = value.as_bytes();
    let mut is_reached = vec![false; seen.len() + 1];
    is_reached[0] = true;
    starts.iter().filter(|start| value.starts_with(**start)).for_each(|start| is_reached[start.len()] = true);
    let lengths: BTreeSet<usize> = texts.iter().map(|text| text.len()).collect();
    let texts: HashSet<&[u8]> = texts.iter().map(|text| text.as_bytes()).collect();
    for begin in 0..seen.len() {
        if is_reached[begin] {
            for end in lengths.range(..=seen.len() - begin).map(|length| begin + length) {
                is_reached[end] = is_reached[end] || texts.contains(&seen[begin..end]);
            }
        }
    }
    &value[..is_reached.iter().rposition(|is_reached| *is_reached).unwrap_or(0)]
}

/// Returns the append of the last word that `read` saw.
pub(super) fn source<'a>(operations: &[&'a Operation], read: &Operation) -> Option<&'a Operation> {
    let last = *words_read(read)?.last()?;
    operations.iter().copied().find(|op| matches!(&op.call, Call::Append(word) if word.as_str() == last))
}

/// Returns the words that an anomaly is about: those of the named appends, one that was never appended, and
/// the first in which another named read differs from the culprit.
pub(super) fn relevant_words(operations: &[&Operation], named: &[&Operation]) -> Option<Vec<Value>> {
    let appends = appends_by_word(operations)?;
    let seen = words_read(named[0])?;
    let mut words =
        Vec::from_iter(seen.iter().copied().find(|word| is_word(word) && !appends.contains_key(word)));
    let contradicts_a_read = named.get(1).is_some_and(|op| op.call == Call::Read);
    for op in &named[1..] {
        if let Call::Append(word) = &op.call {
            words.push(word);
        } else if let Some(other) = words_read(op).filter(|_| contradicts_a_read) {
            let common = seen.iter().zip(&other).take_while(|(a, b)| a == b).count();
            words.extend(
                [seen.get(common), other.get(common)].into_iter().flatten().filter(|word| is_word(word)),
            );
        }
    }
    words.cold_sort_by(Ord::cmp);
    words.dedup();
    Some(words.into_iter().map(Value::from).collect())
}

/// Whether a text is one word: it ends in its only comma and has something before it.
fn is_word(text: &str) -> bool {
    text.len() > 1 && text.find(',') == Some(text.len() - 1)
}

type Appends<'a> = HashMap<&'a str, &'a Operation>;

/// Maps each word to its append. Returns `None` if words do not identify their appends.
fn appends_by_word<'a>(operations: &[&'a Operation]) -> Option<Appends<'a>> {
    let mut appends = HashMap::new();
    for &operation in operations {
        match &operation.call {
            Call::Read => {}
            Call::Append(word) if is_word(word) => {
                if appends.insert(word.as_str(), operation).is_some() {
                    return None;
                }
            }
            Call::Append(_) | Call::Write(_) | Call::Cas { .. } | Call::Delete | Call::Txn(_) => return None,
        }
    }
    Some(appends)
}

fn words_read(operation: &Operation) -> Option<Vec<&str>> {
    match operation.answer()? {
        Answer::Value(Some(value)) => Some(value.split_inclusive(',').collect()),
        Answer::Value(None) => Some(Vec::new()),
        Answer::Done | Answer::CasDone | Answer::CasFailed(_) | Answer::CasFailedAbsent | Answer::Txn(_) => {
            None
        }
    }
}

/// Describes a read by what matters of its result: `c4 read a value with "x," at 12.550 s from n2`.
fn read(operation: &Operation, description: &str, notation: &Notation) -> String {
    format!(
        "{} read {description} at {}{}",
        notation.client(operation.client),
        notation.moment(operation.invoked_ns),
        from_node(operation)
    )
}

fn read_with(operation: &Operation, word: &str, notation: &Notation) -> String {
    read(operation, &format!("a value with {}", quoted(word)), notation)
}

fn read_without(operation: &Operation, word: &str, notation: &Notation) -> String {
    match operation.answer() {
        Some(Answer::Value(None)) => read(operation, "nothing", notation),
        _ => read(operation, &format!("a value without {}", quoted(word)), notation),
    }
}

/// Finds a word that was never appended, or whose append failed or was invoked later.
fn invalid_word<'a>(
    culprit: &Operation,
    words: &[&str],
    appends: &Appends<'a>,
    notation: &Notation,
) -> Option<Classification<'a>> {
    let key = &culprit.key;
    let returned_ns = culprit.answered_ns()?;
    words.iter().find_map(|&word| match appends.get(word) {
        None => {
            let read = read_with(culprit, word, notation);
            let sentence = format!("phantom on {key}: {read}, but that element was never appended");
            Some((AnomalyKind::Phantom, sentence, Vec::new()))
        }
        Some(&append) if append.is_failed() => {
            let at = notation.moment(append.invoked_ns);
            let sentence = format!(
                "failed write visible on {key}: {}, but {} at {at} had failed",
                read_with(culprit, word, notation),
                describe_call(append, notation)
            );
            Some((AnomalyKind::FailedWriteVisible, sentence, vec![append]))
        }
        Some(&append) if append.invoked_ns > returned_ns => {
            let sentence = format!(
                "read from the future of {key}: {}, but {} was invoked at {}, {} after the read returned",
                read_with(culprit, word, notation),
                describe_call(append, notation),
                notation.moment(append.invoked_ns),
                notation.span(append.invoked_ns - returned_ns),
            );
            Some((AnomalyKind::FutureRead, sentence, vec![append]))
        }
        Some(_) => None,
    })
}

fn repeated<'a>(
    culprit: &Operation,
    words: &[&str],
    appends: &Appends<'a>,
    notation: &Notation,
) -> Option<Classification<'a>> {
    let mut seen = HashSet::new();
    let &word = words.iter().find(|&&word| !seen.insert(word))?;
    let append = appends.get(word)?;
    let times = times(words.iter().filter(|&&other| other == word).count());
    let sentence = format!(
        "duplicate append on {}: {}, but that element was appended once, by {} at {}",
        culprit.key,
        read(culprit, &format!("a value with {} {times}", quoted(word)), notation),
        notation.client(append.client),
        notation.moment(append.invoked_ns),
    );
    Some((AnomalyKind::DuplicateAppend, sentence, vec![append]))
}

/// Finds a missing word whose append was acknowledged before the read began.
fn missing<'a>(
    operations: &[&'a Operation],
    culprit: &'a Operation,
    words: &[&str],
    notation: &Notation,
) -> Option<Classification<'a>> {
    let present: HashSet<&str> = words.iter().copied().collect();
    let acknowledged = operations.iter().filter_map(|&operation| {
        let Call::Append(word) = &operation.call else { return None };
        let ns = operation.answered_ns().filter(|&ns| ns < culprit.invoked_ns)?;
        (!present.contains(word.as_str())).then_some((ns, word, operation))
    });
    let (acknowledged_ns, word, append) = acknowledged.min_by_key(|&(ns, _, append)| (ns, append.id))?;
    let seen_later = operations.iter().copied().find(|other| {
        other.invoked_ns > culprit.invoked_ns
            && words_read(other).is_some_and(|words| words.contains(&word.as_str()))
    });
    let kind = if seen_later.is_some() { AnomalyKind::StaleRead } else { AnomalyKind::LostUpdate };
    let sentence = format!(
        "{} of {}: {}, {} after the append of {} had been acknowledged to {}",
        kind.words(),
        culprit.key,
        read_without(culprit, word, notation),
        notation.span(culprit.invoked_ns - acknowledged_ns),
        quoted(word),
        notation.client(append.client),
    );
    Some((kind, sentence, [append].into_iter().chain(seen_later).collect()))
}

/// Finds two words whose order contradicts the times of their appends.
fn contradicts_real_time<'a>(
    culprit: &Operation,
    words: &[&str],
    appends: &Appends<'a>,
    notation: &Notation,
) -> Option<Classification<'a>> {
    // No later word may have been acknowledged before this append was invoked.
    let mut latest: Option<(&str, &'a Operation)> = None;
    for &word in words {
        let &append = appends.get(word)?;
        if let Some((before_word, before)) = latest
            && append.answered_ns().is_some_and(|ns| ns < before.invoked_ns)
        {
            let excerpts = Excerpts::of(&[append, before]);
            let order = format!("{} before {}", excerpts.quoted(before_word), excerpts.quoted(word));
            let sentence = format!(
                "reordered append on {}: {}, but {} had returned before {} was invoked at {}",
                culprit.key,
                read(culprit, &format!("a value with {order}"), notation),
                excerpts.describe_call(append, notation),
                excerpts.describe_call(before, notation),
                notation.moment(before.invoked_ns),
            );
            return Some((AnomalyKind::ReorderedAppend, sentence, vec![append, before]));
        }
        if latest.is_none_or(|(_, before)| append.invoked_ns > before.invoked_ns) {
            latest = Some((word, append));
        }
    }
    None
}

/// Finds another read that diverges from this one, or that is earlier and longer.
fn contradicts_another_read<'a>(
    operations: &[&'a Operation],
    culprit: &'a Operation,
    words: &[&str],
    notation: &Notation,
) -> Option<Classification<'a>> {
    operations.iter().filter(|other| other.id != culprit.id).find_map(|&other| {
        let others = words_read(other)?;
        let same = words.iter().zip(&others).take_while(|(a, b)| a == b).count();
        let key = &culprit.key;
        if same < words.len() && same < others.len() {
            let excerpts = Excerpts::new([others[same], words[same]], "", SHOWN_CHARS_MAX);
            let index = same + 1;
            let sentence = format!(
                "reordered append on {key}: {}, but {}",
                read(other, &format!("{} as element {index}", excerpts.quoted(others[same])), notation),
                read(culprit, &format!("{} as element {index}", excerpts.quoted(words[same])), notation),
            );
            return Some((AnomalyKind::ReorderedAppend, sentence, vec![other]));
        }
        let is_earlier = other.answered_ns().is_some_and(|ns| ns < culprit.invoked_ns);
        (is_earlier && others.len() > words.len()).then(|| {
            let word = others[same];
            let later = match words.contains(&word) {
                false => read_without(culprit, word, notation),
                true => read(culprit, &format!("a value with fewer copies of {}", quoted(word)), notation),
            };
            let sentence = format!(
                "non-monotonic read of {key}: {}, and later {later}",
                read_with(other, word, notation)
            );
            (AnomalyKind::NonMonotonicRead, sentence, vec![other])
        })
    })
}
