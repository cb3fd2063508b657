//! Checks key-value histories against consistency models that are weaker than linearizability.
//!
//! A system that serves stale reads still makes a *promise*: that its replicas converge (`convergent`), that it
//! loses no acknowledged write (`acknowledged`), nor any write that was read (`durable`), or also that all clients
//! see one order of the operations (`sequential`). A store with quorums promises instead that no read misses an
//! acknowledged write (`regular`). docs/checking.md has the definitions. An ordinary read that misses a write may be
//! permitted, so the check relies on *final reads*, which show the state after the system has healed.
//!
//! [`key`] extracts the changes of each key (*updates*) and the values that were found in it (*observations*).
//! [`durable`] applies rules to them that need no search. Where the rules can miss a loss, [`write_order`]
//! searches for an order of the key's writes. [`sequential`] searches for one order of all operations, and
//! [`regular`] holds each read to the acknowledgements before it.
//!
//! Every violation is proven, and a history that can be neither proven nor refuted is unknown.

mod durable;
mod exhaustive;
mod findings;
mod key;
mod regular;
mod schedule;
mod sequential;
pub(super) mod tied;
mod write_order;

use std::time::Instant;

use rayon::prelude::*;
use rustc_hash::FxHashSet;

use super::observed::nothing_kept;
use super::report::{Counts, Verdict};
use super::{Analysis, Budget, Consistency};
use crate::display::{counted, is_or_are, printable};
use crate::history::History;
use crate::linear::Model;
use crate::models::tagged::TxnModel;
use crate::operation::{Call, ClientId, Operation};
pub(super) use durable::FinalReads;
use findings::Findings;
use key::Key;

/// Checks that a key-value history is [`Consistency::Durable`], without a search. It can miss a loss that
/// only a search proves, which [`super::Pipeline`] finds.
///
/// The final reads are the last successful read of each key from each node that was invoked at or after
/// `final_from_ns`. With `None`, the last read of a key is final if it began after the key's acknowledged
/// writes had ended. The verdict is unknown if there is no final read, or if the history has transactions and
/// no violation.
///
/// The kinds of violations are, from the gravest: `lost write`, `divergent replicas`, `phantom`,
/// `failed write visible`, `duplicate append` and `read from the future`.
#[must_use]
pub fn check_durability(history: &History, final_from_ns: Option<u64>) -> Analysis {
    let final_reads = match final_from_ns {
        Some(from_ns) => FinalReads::From(from_ns),
        None => FinalReads::Last,
    };
    check(history, Consistency::Durable, final_reads, None)
}

/// Checks a promise. Without a budget there is no search.
///
/// The stages run from the cheapest to the most expensive, and share the budget. The first stage that finds a
/// violation is the last to run. Without a violation, the history is valid unless a stage has left it undecided.
fn check(
    history: &History,
    promise: Consistency,
    final_reads: FinalReads<'_>,
    budget: Option<&Budget>,
) -> Analysis {
    let started = Instant::now();
    let keys = key::keys(history, promise);
    let mut checker = Checker {
        history,
        keys: &keys,
        promise,
        budget,
        started,
        findings: Findings::default(),
        unread_keys: Vec::new(),
        unknown_reason: None,
    };

    // Apply the rules to each key.
    let checked_keys = checker.apply_rules(final_reads);

    // The other stages look only for losses and for an order, which this promise does not cover.
    if promise == Consistency::Convergent {
        if checker.findings.permit_losses() && checker.unknown_reason.is_none() {
            checker.unknown_reason = kind_never_kept(&keys).map(nothing_kept);
        }
        return checker.conclude();
    }

    // Hold each read to the writes that were acknowledged before it.
    if promise == Consistency::Regular {
        checker.check_regularity();
    }

    // Search each key for the losses that the rules can miss.
    if !checker.findings.has_violations()
        && let Some(budget) = checker.remaining_budget()
    {
        checker.search_write_orders(&checked_keys, &budget);
    }

    // Check what spans several keys. A history without observations has no final read, and is already unknown.
    let has_observations = keys.iter().any(|key| !key.observations.is_empty());
    if !checker.findings.has_violations() && has_observations {
        match checker.remaining_budget() {
            Some(budget) if promise == Consistency::Sequential => checker.search_sequential_order(&budget),
            budget => checker.check_transactions(budget.as_ref()),
        }
    }
    checker.conclude()
}

/// The input of a check, and what its stages have found so far.
struct Checker<'a> {
    history: &'a History,
    keys: &'a [Key<'a>],
    promise: Consistency,
    /// The budget of the whole check, counted from `started`.
    budget: Option<&'a Budget>,
    started: Instant,
    findings: Findings,
    /// The keys that may have been written, but have no final read.
    unread_keys: Vec<&'a str>,
    /// Why the history cannot be called valid. The first reason is kept, except by the sequential stage.
    unknown_reason: Option<String>,
}

impl<'a> Checker<'a> {
    /// Applies the rules of [`durable`]. Returns the result of each key, whose findings have moved to `self`.
    fn apply_rules(&mut self, final_reads: FinalReads<'_>) -> Vec<durable::Checked<'a>> {
        let mut checked_keys: Vec<_> =
            self.keys.par_iter().map(|key| durable::check(key, final_reads)).collect();
        if !checked_keys.iter().any(|checked| checked.has_final_read) {
            self.unknown_reason = Some(
                "no key has a final read after its writes, so lost writes would go unnoticed".to_owned(),
            );
        }
        for (key, checked) in self.keys.iter().zip(&mut checked_keys) {
            self.findings.merge(std::mem::take(&mut checked.findings));

            // The first update stands for the initial state.
            let has_writes = key.updates.len() > 1;
            if has_writes && !checked.has_final_read {
                self.unread_keys.push(&key.name);
            }
            if checked.is_ambiguous && self.unknown_reason.is_none() {
                let name = printable(&key.name);
                self.unknown_reason =
                    Some(format!("the values of {name} split into appends in too many ways"));
            }
        }
        checked_keys
    }

    /// Applies the rules of [`regular`], unless those of [`durable`] have found something graver.
    fn check_regularity(&mut self) {
        let stale_reads = self.findings.revoke_stale_reads();
        if self.findings.has_violations() {
            return;
        }
        let results: Vec<Findings> = self.keys.par_iter().map(regular::check).collect();
        for findings in results {
            self.findings.merge(findings);
        }
        if self.findings.has_violations() || self.unknown_reason.is_some() {
            return;
        }
        self.unknown_reason = self.regularity_unknown_reason();
        if self.unknown_reason.is_none() {
            self.findings.permit_nonmonotonic_reads(stale_reads);
        }
    }

    /// Returns why some keys cannot be shown to be regular. Those that the rules do not decide must be linearizable.
    fn regularity_unknown_reason(&self) -> Option<String> {
        let undecided = Vec::from_iter(self.keys.iter().filter(|key| !regular::is_decidable(key)));
        if undecided.is_empty() {
            return None;
        }

        // The operations on the keys of a transaction are stored under its tag.
        let mut names: FxHashSet<&str> = FxHashSet::default();
        for key in undecided {
            let writes = key.updates.iter().filter_map(|update| update.operation);
            let reads = key.observations.iter().map(|seen| seen.operation);
            names.extend(writes.chain(reads).map(|operation| &*operation.key));
        }
        let history = subhistory(self.history, |operation| names.contains(&*operation.key));
        let budget = self.remaining_budget();
        if budget.is_some_and(|budget| is_proven_linearizable(&history, &half_the_time(&budget))) {
            return None;
        }
        let reason = "no read is provably stale, but transactions and keys that mix appends with writes count as \
                      regular only if they are linearizable, which could not be shown";
        Some(reason.to_owned())
    }

    /// Searches for an order of the writes of each key, unless its values are too ambiguous to be checked.
    fn search_write_orders(&mut self, checked_keys: &[durable::Checked<'a>], budget: &Budget) {
        // The searches that run at the same time share the memory.
        let concurrent_searches = rayon::current_num_threads().min(self.keys.len()).max(1);
        let mut limits = budget.limits();
        limits.memory_bytes /= concurrent_searches;

        let results: Vec<_> = self
            .keys
            .par_iter()
            .zip(checked_keys)
            .filter(|(_, checked)| !checked.is_ambiguous)
            .map(|(key, checked)| write_order::check(key, &checked.final_reads, &limits))
            .collect();
        for result in results {
            match result {
                Ok(findings) => self.findings.merge(findings),
                Err(reason) if self.unknown_reason.is_none() => self.unknown_reason = Some(reason),
                Err(_) => {}
            }
        }
    }

    /// Decides sequential consistency.
    ///
    /// Linearizability implies every weaker promise, so a proof of it also settles what the earlier stages left
    /// undecided. A sequential order does not, since it cannot rule out a lost write.
    fn search_sequential_order(&mut self, budget: &Budget) {
        // Try linearizability for half of the time, unless a stale observation has already refuted it.
        let half = half_the_time(budget);
        if !self.findings.has_permitted() && is_proven_linearizable(self.history, &half) {
            self.unknown_reason = None;
            return;
        }

        // Search for a sequential order in the time that is left.
        let remaining = self.remaining_budget().unwrap_or(half);
        if let Err(reason) = sequential::check(self.history, self.keys, &remaining, &mut self.findings) {
            self.unknown_reason = Some(reason);
        }
    }

    /// Leaves the history undecided if its transactions cannot be shown to be durable.
    fn check_transactions(&mut self, budget: Option<&Budget>) {
        // This stage never proves a violation, so it cannot change a verdict that is already unknown.
        if self.unknown_reason.is_none() {
            self.unknown_reason = transactions_unknown_reason(self.history, budget);
        }
    }

    /// Returns the budget less the time spent so far, or `None` if the check may not search.
    fn remaining_budget(&self) -> Option<Budget> {
        let budget = self.budget?;
        Some(Budget { time: budget.time.saturating_sub(self.started.elapsed()), ..*budget })
    }

    /// Returns the result. A violation takes precedence over `unknown_reason`.
    fn conclude(self) -> Analysis {
        let counts = counts(self.history);
        let unread = self.unread_keys.first().map(|first| {
            let count = counted(self.unread_keys.len(), "key");
            let first = printable(first);
            format!("no final read of {count}, such as {first}, so a lost write would not show; read every key at the end")
        });
        let without_violations = match self.unknown_reason.or(unread) {
            Some(reason) => Err(reason),
            None => Ok(describe_valid(self.promise, counts.operations, self.keys.len())),
        };

        Analysis {
            counts,
            keys: self.keys.len(),
            elapsed_ms: u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX),
            ..self.findings.conclude(without_violations)
        }
    }
}

/// Returns a kind of update that was acknowledged, and that no observation of any key shows.
fn kind_never_kept(keys: &[Key<'_>]) -> Option<&'static str> {
    for (kind, is_append) in [("append", true), ("write", false)] {
        let is_acknowledged = keys.iter().any(|key| key.has_acknowledged(is_append));
        if is_acknowledged && !keys.iter().any(|key| key.has_shown(is_append)) {
            return Some(kind);
        }
    }
    None
}

/// Returns why the transactions of a history cannot be shown to be durable, if there are any and they cannot.
///
/// The rules treat the keys of a transaction separately and ignore most guards. So transactions count as durable
/// only if those that write are also linearizable.
fn transactions_unknown_reason(history: &History, budget: Option<&Budget>) -> Option<String> {
    if !history.operations.iter().any(is_transaction) {
        return None;
    }
    let Some(budget) = budget else {
        return Some("transactions cannot be decided without a search".to_owned());
    };
    let half = half_the_time(budget);

    // Try all transactions first, since a guard on a version needs the read that returned it.
    if is_proven_linearizable(&subhistory(history, is_transaction), &half) {
        return None;
    }

    // Try again without those that only read, since they may be stale.
    if is_proven_linearizable(&subhistory(history, is_writing_transaction), &half) {
        return None;
    }
    let reason =
        "no write is provably lost, but the transactions that write could not be shown to be linearizable";
    Some(reason.to_owned())
}

fn is_transaction(operation: &Operation) -> bool {
    matches!(operation.call, Call::Txn(_))
}

fn is_writing_transaction(operation: &Operation) -> bool {
    is_transaction(operation) && !TxnModel::is_pure(&operation.call, operation.answer())
}

/// Copies the selected operations into a history of their own.
fn subhistory(history: &History, is_selected: impl Fn(&Operation) -> bool) -> History {
    let mut operations = Vec::new();
    for operation in &history.operations {
        if is_selected(operation) {
            operations.push(operation.clone());
        }
    }
    History { operations, notation: history.notation.clone() }
}

/// Returns whether a linearization is found within the budget.
fn is_proven_linearizable(history: &History, budget: &Budget) -> bool {
    super::verdict(history, budget) == Verdict::Valid
}

/// Returns the budget for one of two consecutive searches. Each may use all of the memory.
fn half_the_time(budget: &Budget) -> Budget {
    Budget { time: budget.time / 2, ..*budget }
}

/// Describes a valid history: `90 operations on 3 keys are durable`.
fn describe_valid(promise: Consistency, operations: usize, keys: usize) -> String {
    let adjective =
        if promise == Consistency::Sequential { "sequentially consistent" } else { &promise.adjective() };
    let subject = format!("{} on {}", counted(operations, "operation"), counted(keys, "key"));
    format!("{subject} {} {adjective}", is_or_are(operations))
}

/// Counts the operations without the writes of initial values.
fn counts(history: &History) -> Counts {
    let initial = history.operations.iter().filter(|operation| operation.client == ClientId::INITIAL).count();
    let (counts, _) = super::survey(history);
    Counts { operations: counts.operations - initial, ok: counts.ok.saturating_sub(initial), ..counts }
}
