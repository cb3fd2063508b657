//! Checks a promise on a history whose times do not show each client's order. See [`crate::check::ties`].

use std::convert::Infallible;
use std::time::Instant;

use rustc_hash::FxHashMap;

use super::{FinalReads, describe_valid};
use crate::check::report::Verdict;
use crate::check::ties::{Span, Ties, Timing};
use crate::check::{Analysis, Budget, Consistency, verdict_with};
use crate::display::Replacements;
use crate::history::{History, Instants};
use crate::operation::{ClientId, Operation};

/// The proof of linearizability, which would save the search, gets this fraction of the time.
const SHORTCUT_DIVISOR: u32 = 4;

/// Like [`super::check`], but keeps each client's order at equal times.
pub(in crate::check) fn check(
    history: &History,
    instants: Instants,
    promise: Consistency,
    final_reads: FinalReads<'_>,
    budget: &Budget,
) -> Analysis {
    let limits = budget.limits();
    let remaining = || Budget { time: limits.deadline.saturating_duration_since(Instant::now()), ..*budget };
    let plain = super::check(history, promise, final_reads, Some(budget));
    let is_sequential = promise == Consistency::Sequential;
    let ties = Ties::new(spans(history, is_sequential), instants);
    // The sequential check has taken the order of the rows for that of each client.
    let has_guessed = is_sequential && ties.unordered().next().is_some();
    if ties.is_empty() || (plain.verdict == Verdict::Invalid && !has_guessed) {
        return plain;
    }
    // Linearizable keys keep every promise about single keys. They may have no common order, though.
    let spans_keys = is_sequential && plain.keys > 1;
    if plain.verdict != Verdict::Unknown && !spans_keys && plain.permitted.is_empty() {
        let budget = Budget { time: remaining().time / SHORTCUT_DIVISOR, ..*budget };
        if verdict_with(history, instants, &budget) == Verdict::Valid {
            if plain.verdict == Verdict::Valid {
                return plain;
            }
            // Only the final reads remain to be required.
            let mut durable = super::check(history, Consistency::Durable, final_reads, Some(&remaining()));
            if durable.verdict == Verdict::Valid {
                let reason = describe_valid(promise, durable.counts.operations, durable.keys);
                durable.set_verdict(Verdict::Valid, &reason);
                return durable;
            }
        }
    }

    let ids = history.operations.iter().map(|operation| operation.id.0);
    let trials = Trials { history, promise, final_reads };
    let Ok(analysis) = ties.settle_analysis(plain, ids, false, &limits, |timings| {
        Timing::check_sessions(timings, is_sequential, |timings| {
            Ok::<_, Infallible>(trials.check(timings, &remaining()))
        })
    });
    analysis
}

/// Each key is an object of its own, unless the promise is about the order of all operations.
fn spans(history: &History, is_one_object: bool) -> Vec<Span> {
    let mut objects: FxHashMap<&str, usize> = FxHashMap::default();
    let mut spans = Vec::with_capacity(history.operations.len());
    for operation in &history.operations {
        let next = objects.len();
        let object = if is_one_object { 0 } else { *objects.entry(&operation.key).or_insert(next) };
        let mut span = Span::of_operation(operation, object);
        // The writes of initial values have no order among themselves.
        span.is_acknowledged &= operation.client != ClientId::INITIAL;
        spans.push(span);
    }
    spans
}

struct Trials<'a> {
    history: &'a History,
    promise: Consistency,
    final_reads: FinalReads<'a>,
}

impl Trials<'_> {
    fn check(&self, timings: &[Timing], budget: &Budget) -> Analysis {
        let mut operations = self.history.operations.clone();
        let clients = operations.iter().map(|operation| operation.client);
        let mut fresh =
            clients.filter(|&client| client != ClientId::INITIAL).max().map_or(0, |client| client.0);
        let mut final_times = Vec::new();
        let mut replacements = Replacements::default();
        for (operation, timing) in operations.iter_mut().zip(timings) {
            if self.is_final(operation) {
                final_times.push(timing.called_ns);
            }
            // The client of a marked read stands for its replica.
            let names_replica = matches!(self.final_reads, FinalReads::Marked(_)) && self.is_final(operation);
            if timing.is_unordered && !names_replica {
                fresh = fresh.wrapping_add(1);
                replacements.note_client(operation.client, ClientId(fresh));
                operation.client = ClientId(fresh);
            }
            replacements.note_time(operation.invoked_ns, timing.called_ns);
            if let Some((returned_ns, _)) = operation.returned {
                replacements.note_time(returned_ns, timing.ended_ns);
            }
            timing.apply(operation);
        }
        operations.sort_by_key(|operation| operation.invoked_ns);
        final_times.sort_unstable();
        let final_reads = match self.final_reads {
            FinalReads::From(_) => FinalReads::From(final_times.first().copied().unwrap_or(u64::MAX)),
            FinalReads::Marked(_) => FinalReads::Marked(&final_times),
            FinalReads::Last => FinalReads::Last,
        };
        let history = History { operations, notation: self.history.notation.of_trial(replacements) };
        super::check(&history, self.promise, final_reads, Some(budget))
    }

    fn is_final(&self, operation: &Operation) -> bool {
        match self.final_reads {
            FinalReads::From(from_ns) => operation.invoked_ns >= from_ns,
            FinalReads::Marked(times) => times.binary_search(&operation.invoked_ns).is_ok(),
            FinalReads::Last => false,
        }
    }
}
