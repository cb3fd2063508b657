//! Classifies wrong results on registers. Each classification is a proof that the key is not linearizable.

use rayon::prelude::*;

use crate::check::report::AnomalyKind;
use crate::cold_sort::ColdSort;
use crate::display::{
    Excerpts, Notation, SHOWN_CHARS_MAX, call_name, describe_call, describe_observation, from_node, observed,
    value_after, values,
};
use crate::operation::{Answer, Call, Operation, Value};

/// The operations that one thread searches at a time.
const CHUNK_OPERATIONS: usize = 1 << 15;

/// The kind of an anomaly, its description, and the operations that contradict its culprit.
pub(crate) type Classification<'a> = (AnomalyKind, String, Vec<&'a Operation>);

/// Classifies the result of `culprit`, if it matches a known pattern.
pub(crate) fn classify<'a>(
    operations: &[&'a Operation],
    culprit: &'a Operation,
    notation: &Notation,
) -> Option<Classification<'a>> {
    if let Some(found) = contradicts_itself(culprit, notation) {
        return Some(found);
    }
    let value = observed(culprit)?;
    let sources = Sources::of(operations, culprit, value);
    sources
        .missing(operations, value, notation)
        .or_else(|| value_used_twice(operations, culprit, value, notation))
        .or_else(|| stale(operations, culprit, value, &sources, notation))
        .or_else(|| non_monotonic(operations, culprit, value, &sources, notation))
}

/// Returns the writes that `observer` may have seen, the latest first.
///
/// Apart from the latest, a write is omitted if one of `others` shows that it was overwritten in time.
pub(super) fn possible_sources<'a>(
    operations: &[&'a Operation],
    observer: &'a Operation,
    others: &[&Operation],
) -> Vec<&'a Operation> {
    let Some(value) = observed(observer) else { return Vec::new() };
    let overwrites = others.iter().filter(|other| {
        other.answered_ns().is_some_and(|ns| ns < observer.invoked_ns)
            && value_after(other).or(observed(other)).is_some_and(|state| state != value)
    });
    let overwritten_ns = overwrites.map(|other| other.invoked_ns).max().unwrap_or(0);
    let end_ns = |source: &Operation| source.answered_ns().unwrap_or(u64::MAX);
    let mut sources = Sources::of(operations, observer, value).before;
    sources.cold_sort_by_key(|source| end_ns(source));
    sources.reverse();
    sources.truncate(sources.partition_point(|source| end_ns(source) >= overwritten_ns).max(1));
    sources
}

/// Returns the operations that `is_wanted`, in order. A pass over a long key waits for memory, so all cores share it.
fn select<'a>(
    operations: &[&'a Operation],
    is_wanted: impl Fn(&Operation) -> bool + Sync,
) -> Vec<&'a Operation> {
    let of_chunk = |chunk: &[&'a Operation]| Vec::from_iter(chunk.iter().copied().filter(|op| is_wanted(op)));
    if operations.len() <= CHUNK_OPERATIONS {
        return of_chunk(operations);
    }
    operations.par_chunks(CHUNK_OPERATIONS).map(of_chunk).collect::<Vec<_>>().concat()
}

fn contradicts_itself<'a>(culprit: &'a Operation, notation: &Notation) -> Option<Classification<'a>> {
    let Call::Cas { expected, .. } = &culprit.call else { return None };
    let found = match culprit.answer()? {
        Answer::CasFailed(Some(found)) => Some(found),
        Answer::CasFailedAbsent => None,
        Answer::CasFailed(None) | Answer::CasDone | Answer::Done | Answer::Value(_) | Answer::Txn(_) => {
            return None;
        }
    };
    (found == expected.as_ref()).then(|| {
        let sentence = format!(
            "wrong compare-and-set of {}: {} at {}{} failed, although it found {}",
            culprit.key,
            describe_call(culprit, notation),
            notation.moment(culprit.invoked_ns),
            from_node(culprit),
            if found.is_some() { "the expected value" } else { "the key absent" },
        );
        (AnomalyKind::WrongCas, sentence, Vec::new())
    })
}

/// The writes of the value that an operation observed.
struct Sources<'a> {
    culprit: &'a Operation,
    /// Invoked before the observer completed, excluding the observer itself.
    before: Vec<&'a Operation>,
    /// Invoked after the observer completed.
    after: Vec<&'a Operation>,
    /// Whether the observed state is the initial one: absent.
    is_initial: bool,
}

impl<'a> Sources<'a> {
    fn of(operations: &[&'a Operation], culprit: &'a Operation, value: Option<&Value>) -> Self {
        let returned_ns = culprit.answered_ns().unwrap_or(u64::MAX);
        let writes = select(operations, |operation| {
            value_after(operation) == Some(value) && !operation.is_failed() && operation.id != culprit.id
        });
        let (before, after) = writes.into_iter().partition(|write| write.invoked_ns <= returned_ns);
        Sources { culprit, before, after, is_initial: value.is_none() }
    }

    /// Returns the time after which no source can take effect, or `None` if one has an unknown outcome.
    fn last_ns(&self) -> Option<u64> {
        self.before.iter().map(|source| source.answered_ns()).try_fold(0, |last, ns| Some(ns?.max(last)))
    }

    /// Whether the key can have held the value during only one interval.
    fn is_single(&self) -> bool {
        self.before.len() + self.after.len() + usize::from(self.is_initial) == 1
    }

    /// The value has no source at all.
    fn missing(
        &self,
        operations: &[&'a Operation],
        value: Option<&Value>,
        notation: &Notation,
    ) -> Option<Classification<'a>> {
        if self.is_initial || !self.before.is_empty() {
            return None;
        }
        let (key, observation) = (&self.culprit.key, describe_observation(self.culprit, notation));
        if let Some(&write) = self.after.first() {
            let returned_ns = self.culprit.answered_ns().unwrap_or_default();
            let sentence = format!(
                "read from the future of {key}: {observation}, but {} was invoked at {}, {} after the {} returned",
                describe_call(write, notation),
                notation.moment(write.invoked_ns),
                notation.span(write.invoked_ns - returned_ns),
                call_name(&self.culprit.call),
            );
            return Some((AnomalyKind::FutureRead, sentence, vec![write]));
        }
        let failed = operations
            .iter()
            .find(|operation| operation.is_failed() && value_after(operation) == Some(value));
        if let Some(&write) = failed {
            let sentence = format!(
                "failed write visible on {key}: {observation}, but {} at {} had failed",
                describe_call(write, notation),
                notation.moment(write.invoked_ns),
            );
            return Some((AnomalyKind::FailedWriteVisible, sentence, vec![write]));
        }
        // A value that is nearly one of those written is shown where it departs from them.
        let written = operations.iter().filter_map(|operation| value_after(operation).flatten());
        let value = value?.as_str();
        let common = |other: &&Value| other.bytes().zip(value.bytes()).take_while(|(a, b)| a == b).count();
        let shown = values(self.culprit).into_iter().chain(written.max_by_key(common).map(Value::as_str));
        let excerpts = Excerpts::new(shown, "", SHOWN_CHARS_MAX);
        let subject = if self.culprit.answer() == Some(&Answer::CasDone) {
            excerpts.quoted(value)
        } else {
            "that".to_owned()
        };
        let sentence = format!(
            "phantom on {key}: {}, but {subject} was never written",
            excerpts.describe_observation(self.culprit, notation)
        );
        Some((AnomalyKind::Phantom, sentence, Vec::new()))
    }
}

/// Two compare-and-sets replaced a value that was written only once.
fn value_used_twice<'a>(
    operations: &[&'a Operation],
    culprit: &'a Operation,
    value: Option<&Value>,
    notation: &Notation,
) -> Option<Classification<'a>> {
    let Some(Answer::CasDone) = culprit.answer() else { return None };
    let writes_value = |operation: &Operation| value_after(operation) == Some(value);
    let sources =
        operations.iter().filter(|operation| !operation.is_failed() && writes_value(operation)).count();
    if writes_value(culprit) || sources + usize::from(value.is_none()) != 1 {
        return None;
    }
    let &other = operations.iter().find(|other| {
        other.id != culprit.id
            && other.answer() == Some(&Answer::CasDone)
            && observed(other) == Some(value)
            && !writes_value(other)
    })?;
    let excerpts = Excerpts::of(&[other, culprit]);
    let reason = match value {
        Some(value) => format!("{} was written only once", excerpts.quoted(value)),
        None => "the key was never deleted, so only one of them can have found it absent".to_owned(),
    };
    let sentence = format!(
        "lost update of {}: {} and {} both succeeded, at {} and {}, but {reason}",
        culprit.key,
        excerpts.describe_call(other, notation),
        excerpts.describe_call(culprit, notation),
        notation.moment(other.invoked_ns),
        notation.moment(culprit.invoked_ns),
    );
    Some((AnomalyKind::LostUpdate, sentence, vec![other]))
}

/// Another value was written after every source completed and before the culprit began.
fn stale<'a>(
    operations: &[&'a Operation],
    culprit: &'a Operation,
    value: Option<&Value>,
    sources: &Sources<'a>,
    notation: &Notation,
) -> Option<Classification<'a>> {
    let sources_last_ns = sources.last_ns()?;
    let follows_sources = |write: &Operation| write.invoked_ns > sources_last_ns || sources.before.is_empty();
    let overwrites = select(operations, |write| {
        follows_sources(write)
            && write.answered_ns().is_some_and(|ns| ns < culprit.invoked_ns)
            && value_after(write).is_some_and(|written| written != value)
    });
    let overwrites = overwrites.into_iter().filter_map(|write| Some((write.answered_ns()?, write)));
    let (acknowledged_ns, write) = overwrites.min_by_key(|&(ns, write)| (ns, write.id))?;
    let kind = match culprit.answer() {
        Some(Answer::CasDone) => AnomalyKind::WrongCas,
        Some(
            Answer::Value(_) | Answer::CasFailed(_) | Answer::CasFailedAbsent | Answer::Done | Answer::Txn(_),
        )
        | None => AnomalyKind::StaleRead,
    };
    let excerpts = Excerpts::of(&[culprit, write]);
    let description = match value_after(write).flatten() {
        Some(written) => {
            format!("{} had been acknowledged to {}", excerpts.quoted(written), notation.client(write.client))
        }
        None => format!("a delete had been acknowledged to {}", notation.client(write.client)),
    };
    let sentence = format!(
        "{} of {}: {}, {} after {description}",
        kind.words(),
        culprit.key,
        excerpts.describe_observation(culprit, notation),
        notation.span(culprit.invoked_ns - acknowledged_ns),
    );
    let writer = sources.before.iter().max_by_key(|source| source.answered_ns());
    Some((kind, sentence, [write].into_iter().chain(writer.copied()).collect()))
}

/// Another operation observed a different value in between.
fn non_monotonic<'a>(
    operations: &[&'a Operation],
    culprit: &'a Operation,
    value: Option<&Value>,
    sources: &Sources<'a>,
    notation: &Notation,
) -> Option<Classification<'a>> {
    let sees = |other: &Operation, same: bool| {
        observed(other).is_some_and(|seen| (seen == value) == same) && other.id != culprit.id
    };
    // The value was written by this time, so any different value observed afterwards is newer.
    let written_ns = match sources.last_ns() {
        Some(last_ns) if sources.before.is_empty() => Some((last_ns, None)),
        Some(last_ns) => Some((last_ns, sources.before.iter().copied().max_by_key(|op| op.answered_ns()))),
        None if sources.is_single() => operations
            .iter()
            .filter(|earlier| sees(earlier, true))
            .filter_map(|&earlier| Some((earlier.answered_ns()?, Some(earlier))))
            .min_by_key(|&(ns, earlier)| (ns, earlier.map(|operation| operation.id))),
        None => None,
    };
    let (written_ns, first) = written_ns?;
    let &newer = operations.iter().find(|other| {
        sees(other, false)
            && (other.invoked_ns > written_ns || first.is_none())
            && other.answered_ns().is_some_and(|ns| ns < culprit.invoked_ns)
    })?;
    let excerpts = Excerpts::of(&[newer, culprit]);
    let (earlier, later) =
        (excerpts.describe_observation(newer, notation), excerpts.describe_observation(culprit, notation));
    let sentence = format!("non-monotonic read of {}: {earlier}, and later {later}", culprit.key);
    Some((AnomalyKind::NonMonotonicRead, sentence, [newer].into_iter().chain(first).collect()))
}
