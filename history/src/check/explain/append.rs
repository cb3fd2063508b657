//! Classifies wrong reads on keys that have only reads and appends of unique words such as `c3-17,`. Each
//! classification is a proof that the key is not linearizable.

use std::collections::{BTreeSet, HashMap, HashSet};

use crate::check::explain::register::Classification;
use crate::check::report::AnomalyKind;
use crate::display::{deed, from_node, moment, quoted, span};
use crate::operation::{Answer, Call, Operation, Value};

/// Classifies the read `culprit`, if it matches a known pattern.
pub(crate) fn classify<'a>(
    operations: &[&'a Operation],
    culprit: &'a Operation,
) -> Option<Classification<'a>> {
    let appends = appends_by_word(operations)?;
    let words = words_read(culprit)?;
    invalid_word(culprit, &words, &appends)
        .or_else(|| repeated(culprit, &words, &appends))
        .or_else(|| missing(operations, culprit, &words))
        .or_else(|| contradicts_real_time(culprit, &words, &appends))
        .or_else(|| contradicts_another_read(operations, culprit, &words))
}

/// Finds that a read is not a written value, or nothing, followed by appended texts. This applies to every key
/// with appends, even if it has other writes or repeated texts.
pub(super) fn uncomposable<'a>(
    operations: &[&'a Operation],
    culprit: &'a Operation,
) -> Option<Classification<'a>> {
    let Answer::Value(Some(value)) = culprit.answer()? else { return None };
    let seen = value.as_bytes();
    let mut is_reached = vec![false; seen.len() + 1];
    is_reached[0] = true;
    let (mut texts, mut lengths) = (HashSet::new(), BTreeSet::new());
    for operation in operations {
        match &operation.call {
            Call::Write(start) | Call::Cas { new: start, .. } if seen.starts_with(start.as_bytes()) => {
                is_reached[start.len()] = true;
            }
            Call::Append(text) => {
                texts.insert(text.as_bytes());
                lengths.insert(text.len());
            }
            _ => {}
        }
    }
    for begin in 0..seen.len() {
        if is_reached[begin] {
            for end in lengths.range(..=seen.len() - begin).map(|length| begin + length) {
                is_reached[end] = is_reached[end] || texts.contains(&seen[begin..end]);
            }
        }
    }
    (!is_reached[seen.len()]).then(|| {
        let (key, reader, shown) = (&culprit.key, reader(culprit), quoted(value));
        let sentence =
            format!("phantom on {key}: {reader} read {shown}, which no writes and appends can produce");
        (AnomalyKind::Phantom, sentence, Vec::new())
    })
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
    words.sort_unstable();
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

fn reader(culprit: &Operation) -> String {
    format!("{} at {}{}", culprit.client, moment(culprit.invoked_ns), from_node(culprit))
}

/// Finds a word that was never appended, or whose append failed or was invoked later.
fn invalid_word<'a>(
    culprit: &Operation,
    words: &[&str],
    appends: &Appends<'a>,
) -> Option<Classification<'a>> {
    let (key, reader) = (&culprit.key, reader(culprit));
    let returned_ns = culprit.answered_ns()?;
    words.iter().find_map(|&word| match appends.get(word) {
        None => {
            let shown = quoted(word);
            let sentence = format!("phantom on {key}: {reader} read {shown}, but that was never appended");
            Some((AnomalyKind::Phantom, sentence, Vec::new()))
        }
        Some(&append) if append.is_failed() => {
            let at = moment(append.invoked_ns);
            let sentence = format!(
                "failed write visible on {key}: {reader} read {}, but {} at {at} had failed",
                quoted(word),
                deed(append)
            );
            Some((AnomalyKind::FailedWriteVisible, sentence, vec![append]))
        }
        Some(&append) if append.invoked_ns > returned_ns => {
            let sentence = format!(
                "read from the future of {key}: {reader} read {}, but {} was invoked at {}, {} after the read returned",
                quoted(word),
                deed(append),
                moment(append.invoked_ns),
                span(append.invoked_ns - returned_ns),
            );
            Some((AnomalyKind::FutureRead, sentence, vec![append]))
        }
        Some(_) => None,
    })
}

fn repeated<'a>(culprit: &Operation, words: &[&str], appends: &Appends<'a>) -> Option<Classification<'a>> {
    let mut seen = HashSet::new();
    let &word = words.iter().find(|&&word| !seen.insert(word))?;
    let append = appends.get(word)?;
    let times = words.iter().filter(|&&other| other == word).count();
    let sentence = format!(
        "duplicate append on {}: {} read {} {times} times, but it was appended once, by {} at {}",
        culprit.key,
        reader(culprit),
        quoted(word),
        append.client,
        moment(append.invoked_ns),
    );
    Some((AnomalyKind::DuplicateAppend, sentence, vec![append]))
}

/// Finds a missing word whose append was acknowledged before the read began.
fn missing<'a>(
    operations: &[&'a Operation],
    culprit: &'a Operation,
    words: &[&str],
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
    let last = words
        .last()
        .map_or_else(|| "nothing".to_owned(), |last| format!("a value that ends in {}", quoted(last)));
    let client = culprit.client;
    let (at, node) = (moment(culprit.invoked_ns), from_node(culprit));
    let sentence = format!(
        "{} of {}: {client} read {last} at {at}{node}, without {}, {} after that had been acknowledged to {}",
        kind.words(),
        culprit.key,
        quoted(word),
        span(culprit.invoked_ns - acknowledged_ns),
        append.client,
    );
    Some((kind, sentence, [append].into_iter().chain(seen_later).collect()))
}

/// Finds two words whose order contradicts the times of their appends.
fn contradicts_real_time<'a>(
    culprit: &Operation,
    words: &[&str],
    appends: &Appends<'a>,
) -> Option<Classification<'a>> {
    // No later word may have been acknowledged before this append was invoked.
    let mut latest: Option<&'a Operation> = None;
    for &word in words {
        let &append = appends.get(word)?;
        if let Some(before) = latest
            && append.answered_ns().is_some_and(|ns| ns < before.invoked_ns)
        {
            let sentence = format!(
                "reordered append on {}: {} read {} after {}, but {} had returned before {} was called at {}",
                culprit.key,
                reader(culprit),
                quoted(word),
                call_text(before),
                deed(append),
                deed(before),
                moment(before.invoked_ns),
            );
            return Some((AnomalyKind::ReorderedAppend, sentence, vec![append, before]));
        }
        if latest.is_none_or(|before| append.invoked_ns > before.invoked_ns) {
            latest = Some(append);
        }
    }
    None
}

fn call_text(append: &Operation) -> String {
    match &append.call {
        Call::Append(word) => quoted(word),
        Call::Read | Call::Write(_) | Call::Cas { .. } | Call::Delete | Call::Txn(_) => append.id.to_string(),
    }
}

/// Finds another read that diverges from this one, or that is earlier and longer.
fn contradicts_another_read<'a>(
    operations: &[&'a Operation],
    culprit: &'a Operation,
    words: &[&str],
) -> Option<Classification<'a>> {
    operations.iter().filter(|other| other.id != culprit.id).find_map(|&other| {
        let others = words_read(other)?;
        let same = words.iter().zip(&others).take_while(|(a, b)| a == b).count();
        let (key, mine, theirs) = (&culprit.key, reader(culprit), reader(other));
        if same < words.len() && same < others.len() {
            let sentence = format!(
                "reordered append on {key}: as word {} of the value, {theirs} read {} and {mine} read {}",
                same + 1,
                quoted(others[same]),
                quoted(words[same]),
            );
            return Some((AnomalyKind::ReorderedAppend, sentence, vec![other]));
        }
        let is_earlier = other.answered_ns().is_some_and(|ns| ns < culprit.invoked_ns);
        (is_earlier && others.len() > words.len()).then(|| {
            let sentence = format!(
                "non-monotonic read of {key}: {theirs} read {} words, and later {mine} only the first {}",
                others.len(),
                words.len(),
            );
            (AnomalyKind::NonMonotonicRead, sentence, vec![other])
        })
    })
}
