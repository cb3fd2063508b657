//! The checkers. [`Pipeline`] takes a file of any model to its verdict, and [`check()`] checks a key-value
//! history.
//!
//! Keys are checked in parallel, in rounds with a growing step limit, so that one hard key cannot starve the
//! others. A key that exceeds the budget, or whose check panics, is unknown and never valid.
//!
//! Once a violation is known the verdict is final, so the remaining keys and the explanations get only a
//! short time.

mod analysis;
mod consistency;
pub(crate) mod decide;
mod etcd;
pub(crate) mod explain;
mod fast;
pub(crate) mod guarantees;
mod interim;
pub mod isolation;
pub mod objects;
mod observed;
pub mod online;
mod parts;
mod pipeline;
mod problem;
mod promises;
pub mod report;
mod rules;
mod search;
pub mod spill;
pub mod ties;
mod transactions;
mod verify;
mod versions;
pub(crate) mod witness;

use std::any::Any;
use std::borrow::Cow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use rayon::prelude::*;

pub use analysis::Analysis;
pub use consistency::Consistency;
pub use explain::proof::Proof;
pub use interim::Interim;
pub use observed::Observations;
pub use parts::{CheckedParts, PartProgress};
pub use pipeline::{CheckError, Checked, Pipeline};
pub use promises::check_durability;
pub use rules::{SetStatistics, Strictness, Violation};

use crate::check::decide::{Decision, Evidence, by_time, has_txns, in_program_order};
use crate::check::problem::at_the_end;
use crate::check::report::{Anomaly, Counts, KeyReport, Report, Verdict};
use crate::check::verify::confirm;
use crate::check::witness::{Certificate, core_of};
use crate::cold_sort::ColdSort;
use crate::display::Notation;
use crate::history::{History, Instants};
use crate::linear::{Limit, Limits};
use crate::operation::{Call, Claim, OpId, Operation};

/// The limits of a check. Beyond them the verdict is [`Verdict::Unknown`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Budget {
    /// Wall time.
    pub time: Duration,
    /// The memory for search states, shared by all keys that are checked concurrently.
    pub memory_bytes: usize,
}

impl Default for Budget {
    /// One minute and 2 GiB, which suits a laptop.
    fn default() -> Self {
        Budget { time: Duration::from_secs(60), memory_bytes: 2 << 30 }
    }
}

/// The progress of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// Keys with a verdict.
    pub keys_done: usize,
    /// The total number of keys.
    pub keys: usize,
    /// The time since the start.
    pub elapsed: Duration,
}

/// Checks a key-value history for linearizability.
pub fn check(history: &History, budget: &Budget, progress: &(dyn Fn(Progress) + Sync)) -> Report {
    check_until(history, budget, progress, &AtomicBool::new(false))
}

/// Like [`check`], but gives up once `stop` is set. Undecided keys are then unknown.
pub fn check_until(
    history: &History,
    budget: &Budget,
    progress: &(dyn Fn(Progress) + Sync),
    stop: &AtomicBool,
) -> Report {
    check_noting(history, Instants::Ordered, budget, progress, stop, &Interim::default())
}

/// Like [`check_until`], and notes a violation before it is explained.
fn check_noting(
    history: &History,
    instants: Instants,
    budget: &Budget,
    progress: &(dyn Fn(Progress) + Sync),
    stop: &AtomicBool,
    interim: &Interim,
) -> Report {
    let (keys, (counts, has_txns)) = rayon::join(|| history.by_key(), || survey(history));
    let mut keys: Vec<Key<'_>> =
        keys.into_iter().map(|(name, operations)| Key::new(name, operations, &history.notation)).collect();
    let mut checker = Checker::new(budget, progress, stop, keys.len());
    (checker.has_claims, checker.interim) = (counts.claims > 0, interim.clone());
    checker.has_txns = has_txns;
    checker.instants = instants;
    checker.search(&mut keys);
    checker.limit_explanations(&keys);
    let checked: Vec<(KeyReport, Vec<Anomaly>)> =
        keys.par_iter().map(|key| guarded(key, || checker.conclude(key))).collect();
    let (keys, anomalies): (Vec<KeyReport>, Vec<Vec<Anomaly>>) = checked.into_iter().unzip();
    let mut anomalies: Vec<Anomaly> = anomalies.into_iter().flatten().collect();
    anomalies.cold_sort_by_key(Anomaly::rank);
    let verdict = Verdict::of_keys(keys.iter().map(|key| key.verdict));
    let elapsed_ms = u64::try_from(checker.start.elapsed().as_millis()).unwrap_or(u64::MAX);
    Report { verdict, counts, keys, anomalies, elapsed_ms }
}

/// Returns only the verdict. For an invalid history this is much faster than [`check`], which also explains
/// it.
pub fn verdict(history: &History, budget: &Budget) -> Verdict {
    verdict_with(history, Instants::Ordered, budget)
}

fn verdict_with(history: &History, instants: Instants, budget: &Budget) -> Verdict {
    let keys = history.by_key().into_iter();
    let mut keys: Vec<Key<'_>> =
        keys.map(|(name, operations)| Key::new(name, operations, &history.notation)).collect();
    let stop = AtomicBool::new(false);
    let checker = Checker { instants, ..Checker::new(budget, &|_| {}, &stop, keys.len()) };
    checker.search(&mut keys);
    if keys.iter().any(|key| key.found.is_violation()) {
        return Verdict::Invalid;
    }
    let of_key = |key: &Key<'_>| match &key.found {
        Found::NoOrder(_) | Found::Anomalous(_) => Verdict::Invalid,
        Found::Order(_) | Found::GaveUp(_) | Found::Nothing => {
            guarded(key, || checker.conclude(key)).0.verdict
        }
    };
    let verdicts: Vec<Verdict> = keys.par_iter().map(of_key).collect();
    Verdict::of_keys(verdicts.iter().copied())
}

/// Counts the operations, and returns whether any is a transaction.
fn survey(history: &History) -> (Counts, bool) {
    let mut has_txns = false;
    let mut counts = Counts { operations: history.operations.len(), ..Counts::default() };
    for operation in &history.operations {
        counts.failed += usize::from(operation.is_failed());
        counts.unknown += usize::from(operation.is_open());
        counts.ok += usize::from(operation.answer().is_some());
        counts.claims += usize::from(operation.claim().is_some_and(|claim| *claim != Claim::default()));
        has_txns |= matches!(operation.call, Call::Txn(_));
    }
    (counts, has_txns)
}

/// The state of one key's check.
struct Key<'a> {
    name: Arc<str>,
    operations: Vec<&'a Operation>,
    notation: &'a Notation,
    found: Found,
    steps: u64,
}

#[derive(Clone)]
enum Found {
    /// The search must continue with more steps.
    Nothing,
    Order(Vec<OpId>),
    NoOrder(Evidence),
    /// The search was cut short, because a known pattern or the reported versions show a violation. This is
    /// the anomaly in the first case.
    Anomalous(Option<Anomaly>),
    /// The key stays undecided, for this reason.
    GaveUp(String),
}

impl Found {
    fn is_violation(&self) -> bool {
        matches!(self, Found::NoOrder(_) | Found::Anomalous(_))
    }
}

impl<'a> Key<'a> {
    fn new(name: Arc<str>, operations: Vec<&'a Operation>, notation: &'a Notation) -> Self {
        Key { name, operations, notation, found: Found::Nothing, steps: 0 }
    }
}

/// The step limit of the first round, about 13 ms. It decides nearly all keys of a run.
const FIRST_ROUND_STEPS: u64 = 1 << 18;

/// The growth of the step limit per round. All earlier rounds together cost a fraction of the next one.
const ROUND_FACTOR: u64 = 16;

/// How long hard keys are still searched after a violation was found on another key.
const AFTER_VIOLATION: Duration = Duration::from_millis(500);

/// The time for explaining one key, and the time that each further key adds to the total.
const EXPLAIN_TIME: Duration = Duration::from_millis(500);
const EXPLAIN_TIME_PER_KEY: Duration = Duration::from_millis(20);

/// How far explanations may overrun the budget, because a verdict without one is of little use.
const OVERRUN_MAX: Duration = Duration::from_millis(250);

/// Matching one result against the known patterns visits about this many operations in the time of a step.
const VISITS_PER_STEP: u64 = 4;

struct Checker<'a> {
    start: Instant,
    deadline: Instant,
    explain_deadline: Instant,
    /// When the first violation was found.
    violated_at: OnceLock<Instant>,
    memory_bytes: usize,
    progress: &'a (dyn Fn(Progress) + Sync),
    stop: &'a AtomicBool,
    keys: usize,
    keys_done: AtomicUsize,
    /// Whether any reply reports a version.
    has_claims: bool,
    /// Whether any key may have transactions.
    has_txns: bool,
    instants: Instants,
    interim: Interim,
}

impl<'a> Checker<'a> {
    fn new(
        budget: &Budget,
        progress: &'a (dyn Fn(Progress) + Sync),
        stop: &'a AtomicBool,
        keys: usize,
    ) -> Self {
        let start = Instant::now();
        // A year is effectively unlimited, and cannot overflow an `Instant`.
        let time = budget.time.min(Duration::from_secs(365 * 24 * 3600));
        Checker {
            start,
            deadline: start + time,
            explain_deadline: start + time + OVERRUN_MAX.min(time / 2),
            violated_at: OnceLock::new(),
            // With fewer keys than threads, each key gets more memory.
            memory_bytes: budget.memory_bytes / rayon::current_num_threads().min(keys).max(1),
            progress,
            stop,
            keys,
            keys_done: AtomicUsize::new(0),
            has_claims: true,
            has_txns: true,
            instants: Instants::Ordered,
            interim: Interim::default(),
        }
    }

    fn search(&self, keys: &mut [Key<'_>]) {
        let mut steps = FIRST_ROUND_STEPS;
        while keys.iter().any(|key| matches!(key.found, Found::Nothing)) {
            keys.par_iter_mut().filter(|key| matches!(key.found, Found::Nothing)).for_each(|key| {
                let found = catch_unwind(AssertUnwindSafe(|| self.decide(key, steps)));
                let (found, steps) = found.unwrap_or_else(|panic| (Found::GaveUp(panicked(&*panic)), 0));
                if found.is_violation() {
                    self.violated_at.get_or_init(Instant::now);
                    self.interim.set(Some(format!("the history of {} is not linearizable", key.name)));
                }
                key.found = found;
                key.steps += steps;
            });
            steps = steps.saturating_mul(ROUND_FACTOR);
        }
    }

    fn limit_explanations(&mut self, keys: &[Key<'_>]) {
        let unexplained = keys.iter().filter(|key| !matches!(key.found, Found::Order(_))).count();
        let time = EXPLAIN_TIME + EXPLAIN_TIME_PER_KEY * u32::try_from(unexplained).unwrap_or(u32::MAX);
        if self.violated_at.get().is_some() {
            self.explain_deadline = self.explain_deadline.min(Instant::now() + time);
        }
    }

    fn limits(&self, steps: u64, deadline: Instant) -> Limits<'a> {
        Limits { steps, deadline, memory_bytes: self.memory_bytes, stop: self.stop }
    }

    fn decide(&self, key: &Key<'_>, steps: u64) -> (Found, u64) {
        if self.has_txns
            && let Some(reason) = explain::txn::undecidable(&key.operations)
        {
            return (Found::GaveUp(reason), 0);
        }
        // The first round always runs in full, so that the report on easy keys does not depend on timing.
        let cutoff = self.violated_at.get().filter(|_| steps > FIRST_ROUND_STEPS);
        let deadline = cutoff.map_or(self.deadline, |&at| self.deadline.min(at + AFTER_VIOLATION));
        let limits = self.limits(steps, deadline);
        let views = at_the_end(&key.operations);
        let (decision, mut steps) = by_time(&views, &limits);
        // The replay also checks each client's order, so an order that passes needs no separate pass for that.
        if let Decision::Order(order) = &decision
            && let Ok(order) = key.confirmed(order, self.instants)
        {
            self.note_key_done();
            return (Found::Order(order), steps);
        }
        let decision = in_program_order(&views, self.instants, decision, &limits, &mut steps);
        let found = match decision {
            Decision::Order(order) => match key.confirmed(&order, self.instants) {
                Ok(order) => Found::Order(order),
                Err(detail) => {
                    Found::GaveUp(format!("the order that was found cannot be replayed: {detail}"))
                }
            },
            Decision::NoOrder(evidence) => Found::NoOrder(evidence),
            Decision::GaveUp(Limit::Steps, ..) => self.check_without_search(key, &limits),
            Decision::GaveUp(limit, placed, required) => {
                let reason = match limit {
                    Limit::Time if deadline < self.deadline => "was stopped by a violation on another key",
                    Limit::Time | Limit::Steps => "ran out of time",
                    Limit::Memory => "ran out of memory",
                    Limit::Stopped => "was cancelled",
                };
                Found::GaveUp(format!(
                    "the search {reason} after {steps} steps, with {placed} of {required} operations in order"
                ))
            }
        };
        if !matches!(found, Found::Nothing) {
            self.note_key_done();
        }
        (found, steps)
    }

    fn note_key_done(&self) {
        let keys_done = self.keys_done.fetch_add(1, Ordering::Relaxed) + 1;
        (self.progress)(Progress { keys_done, keys: self.keys, elapsed: self.start.elapsed() });
    }

    /// Looks for a violation that needs no search, for about as long as the last round took.
    fn check_without_search(&self, key: &Key<'_>, limits: &Limits<'_>) -> Found {
        let results = limits.steps.saturating_mul(VISITS_PER_STEP) / key.operations.len().max(1) as u64;
        match explain::scan(
            &key.operations,
            usize::try_from(results).unwrap_or(usize::MAX),
            limits,
            key.notation,
        ) {
            None if self.broken_claims(key).is_empty() => Found::Nothing,
            anomaly => Found::Anomalous(anomaly),
        }
    }

    /// Returns the anomalies that do not depend on an order of the values.
    fn broken_claims(&self, key: &Key<'_>) -> Vec<Anomaly> {
        if self.has_txns && has_txns(&key.operations) {
            explain::broken_txns(&key.operations, key.notation)
        } else if self.has_claims {
            versions::broken(&key.operations, key.notation)
        } else {
            Vec::new()
        }
    }

    fn conclude(&self, key: &Key<'_>) -> (KeyReport, Vec<Anomaly>) {
        let limits = self.limits(u64::MAX, self.explain_deadline.min(Instant::now() + EXPLAIN_TIME));
        let explained = || self.anomalies(key, limits);
        let certified = || match &key.found {
            Found::Order(order) => Certificate::Order(order.clone()),
            Found::NoOrder(evidence) => core_of(&key.operations, evidence, &limits),
            Found::Anomalous(_) | Found::GaveUp(_) | Found::Nothing => Certificate::None,
        };
        // With several keys the other threads are busy, and waiting for them would use up the time.
        let (anomalies, certificate) =
            if self.keys == 1 { rayon::join(explained, certified) } else { (explained(), certified()) };
        let verdict = match &key.found {
            _ if !anomalies.is_empty() => Verdict::Invalid,
            Found::Order(_) => Verdict::Valid,
            Found::NoOrder(_) | Found::Anomalous(_) => Verdict::Invalid,
            Found::GaveUp(_) | Found::Nothing => Verdict::Unknown,
        };
        let note = match &key.found {
            Found::GaveUp(reason) => Some(reason.clone()),
            Found::Order(_) | Found::NoOrder(_) | Found::Anomalous(_) | Found::Nothing => None,
        };
        (KeyReport { certificate, ..key.report(verdict, note) }, anomalies)
    }

    fn anomalies(&self, key: &Key<'_>, limits: Limits<'_>) -> Vec<Anomaly> {
        let mut anomalies: Vec<Anomaly> = match &key.found {
            Found::Order(_) => Vec::new(),
            Found::Anomalous(anomaly) => anomaly.iter().cloned().collect(),
            Found::NoOrder(evidence) => {
                vec![explain::explain(&key.operations, self.instants, evidence, &limits, key.notation)]
            }
            Found::GaveUp(_) | Found::Nothing => {
                // Unless another key is invalid, the scan can change the verdict and may use the whole budget.
                let limits = match self.violated_at.get() {
                    Some(_) => limits,
                    None => self.limits(u64::MAX, self.explain_deadline),
                };
                explain::scan(&key.operations, usize::MAX, &limits, key.notation).into_iter().collect()
            }
        };
        let named = anomalies.first().map(|anomaly| anomaly.operations[0]);
        let broken = self.broken_claims(key);
        anomalies.extend(broken.into_iter().filter(|anomaly| Some(anomaly.operations[0]) != named));
        anomalies.iter_mut().for_each(|anomaly| explain::cite_source(&key.operations, anomaly));
        anomalies
    }
}

impl Key<'_> {
    fn report(&self, verdict: Verdict, note: Option<String>) -> KeyReport {
        KeyReport {
            key: Arc::clone(&self.name),
            verdict,
            operations: self.operations.len(),
            steps: self.steps,
            note,
            certificate: Certificate::None,
        }
    }

    /// Replays an order and returns its ids. A valid verdict never relies on the search alone.
    fn confirmed(&self, order: &[usize], instants: Instants) -> Result<Vec<OpId>, String> {
        let ids: Vec<OpId> = self.operations.iter().map(|operation| operation.id).collect();
        let mut ascending = Cow::Borrowed(&ids);
        if !ids.is_sorted() {
            ascending.to_mut().sort_unstable();
        }
        if !ascending.is_sorted_by(|one, other| one < other) {
            return Err("two operations have the same id".to_owned());
        }
        confirm(&self.operations, order, instants)?;
        Ok(order.iter().map(|&at| ids[at]).collect())
    }
}

/// Runs `conclude`. If it panics, the key is invalid if the search found no order, and unknown otherwise.
fn guarded(key: &Key<'_>, conclude: impl FnOnce() -> (KeyReport, Vec<Anomaly>)) -> (KeyReport, Vec<Anomaly>) {
    catch_unwind(AssertUnwindSafe(conclude)).unwrap_or_else(|panic| {
        let verdict = if key.found.is_violation() { Verdict::Invalid } else { Verdict::Unknown };
        (key.report(verdict, Some(panicked(&*panic))), Vec::new())
    })
}

fn panicked(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().copied();
    let text =
        text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no reason given");
    format!("the checker itself failed: {text}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_key_gets_the_whole_memory_budget() {
        let (budget, stop) = (Budget::default(), AtomicBool::new(false));
        let memory_bytes = |keys: usize| Checker::new(&budget, &|_| {}, &stop, keys).memory_bytes;
        assert_eq!(memory_bytes(1), budget.memory_bytes);
        assert_eq!(memory_bytes(0), budget.memory_bytes);
        assert_eq!(memory_bytes(10_000), budget.memory_bytes / rayon::current_num_threads());
    }
}
