//! Certificates, which let a verdict be verified independently: a linearization, or a small set of operations
//! (a *core*) that has none.

pub(crate) mod reduce;
pub(crate) mod txn;

use std::collections::BTreeSet;
use std::time::Instant;

use crate::check::decide::{CallKinds, Decision, Evidence, by_time, recorded, trace_of};
use crate::check::problem::at_the_end;
use crate::check::witness::reduce::{
    Groups, Suffix, Words, as_blind_write, minimize_set, only_words, revealed_state, shortest_failing_suffix,
};
use crate::check::witness::txn::{core_of_txns, entry_of, txn_as_blind_write};
use crate::history::History;
use crate::linear::{self, Counterexample, Entry, Limits, Model, minimize};
use crate::models::key::KeyModel;
use crate::operation::{Answer, Call, OpId, Operation, Value};

/// The evidence for the verdict on one key.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Certificate {
    /// A linearization of all completed operations, and of the unknown ones that took effect.
    /// [`crate::linear::replay`] verifies it.
    Order(Vec<OpId>),
    /// A small non-linearizable subhistory. The operations in the second list are treated as never
    /// completing. [`crate::linear::all_orders`] verifies it.
    Core(Vec<OpId>, Vec<OpId>),
    /// A core of reads and appends, with every word but the listed ones erased.
    CoreOfWords(Vec<OpId>, Vec<OpId>, Vec<Value>),
    /// A core that starts from the state which the given operation left. Comparisons of versions are ignored.
    CoreBehind(OpId, Vec<OpId>, Vec<OpId>),
    /// No short certificate is known.
    #[default]
    None,
}

impl Certificate {
    /// Returns the completed and the open operations of a core.
    #[must_use]
    pub fn few(&self) -> Option<(&[OpId], &[OpId])> {
        match self {
            Certificate::Core(answered, open)
            | Certificate::CoreOfWords(answered, open, _)
            | Certificate::CoreBehind(_, answered, open) => Some((answered, open)),
            Certificate::Order(_) | Certificate::None => None,
        }
    }

    /// Returns the words of a [`Certificate::CoreOfWords`], otherwise none.
    #[must_use]
    pub fn words(&self) -> &[Value] {
        match self {
            Certificate::CoreOfWords(_, _, words) => words,
            Certificate::Order(_)
            | Certificate::Core(..)
            | Certificate::CoreBehind(..)
            | Certificate::None => &[],
        }
    }

    /// Returns the starting operation of a [`Certificate::CoreBehind`].
    #[must_use]
    pub fn base(&self) -> Option<OpId> {
        match self {
            Certificate::CoreBehind(base, ..) => Some(*base),
            Certificate::Order(_)
            | Certificate::Core(..)
            | Certificate::CoreOfWords(..)
            | Certificate::None => None,
        }
    }

    /// Returns the operations of the core with its reductions applied, or `None` if this is not a core.
    #[must_use]
    pub fn core(&self, history: &History) -> Option<Vec<(OpId, KeyEntry)>> {
        let (answered, open) = self.few()?;
        let entry = |id: OpId, is_open: bool| {
            let operation = history.operation(id)?;
            let is_base = self.base() == Some(id);
            let entry = match (&operation.call, self) {
                (Call::Txn(_), _) if is_base => txn_as_blind_write(operation)?,
                (Call::Txn(_), _) => entry_of(operation)?,
                (_, Certificate::CoreOfWords(_, _, words)) => recorded(&only_words(operation, words)?),
                (_, _) if is_base => as_blind_write(&recorded(operation))?,
                (_, _) => recorded(operation),
            };
            Some((id, if is_open { Entry { returned: None, ..entry } } else { entry }))
        };
        let answered = answered.iter().map(|&id| entry(id, false));
        answered.chain(open.iter().map(|&id| entry(id, true))).collect()
    }
}

/// An operation on a key with its times, for the search.
pub type KeyEntry = Entry<Call, Answer>;

/// The largest number of operations that is searched for a core.
const OPERATIONS_MAX: usize = 3_000;

/// The same limit with appends, where nearly every order leads to a different state.
const APPENDS_MAX: usize = 32;

/// A core of this size is small enough to read.
const READABLE_MAX: usize = 10;

/// From this size on, whole values are removed before the search for a core.
const GROUPED_MIN: usize = 64;

/// The largest key that is checked repeatedly with values or words removed.
const REDUCED_MAX: usize = 10_000;

/// The steps spent on one core, about 25 ms. Counting steps keeps the result deterministic.
const STEPS_MAX: u64 = 500_000;

/// Reduces a non-linearizable key to a core, starting from `evidence` if there is any.
pub(crate) fn core_of(operations: &[&Operation], evidence: &Evidence, limits: &Limits<'_>) -> Certificate {
    let limits = Limits { steps: limits.steps.min(STEPS_MAX), ..*limits };
    let kinds = CallKinds::of(operations);
    if kinds.has_txns {
        return core_of_txns(operations, &limits);
    }
    if kinds.has_appends {
        let core = core_of_appends(operations, &limits);
        let is_none = core == Certificate::None;
        return if is_none { core_near(operations, evidence, &limits) } else { core };
    }
    // Removing all operations on one value preserves linearizability, unless a compare-and-set links it to
    // another.
    if !evidence.operations.is_empty() && !kinds.has_cas {
        let mut subset: Vec<usize> = evidence.operations.clone();
        subset.sort_unstable();
        subset.dedup();
        let subset: Vec<&Operation> = subset.into_iter().map(|at| operations[at]).collect();
        let core = shrink(&subset, &limits);
        if core != Certificate::None {
            return core;
        }
    }
    let subset = relevant_operations(operations, &limits);
    if subset.len() > OPERATIONS_MAX {
        core_near(operations, evidence, &limits)
    } else {
        shrink(&subset, &limits)
    }
}

/// Removes the values that the violation does not need.
fn relevant_operations<'a>(operations: &[&'a Operation], limits: &Limits<'_>) -> Vec<&'a Operation> {
    let counted = || operations.iter().copied().filter(|operation| !operation.is_failed());
    let groups = (GROUPED_MIN..=REDUCED_MAX)
        .contains(&operations.len())
        .then(|| Groups::of(counted().map(|operation| (&operation.call, operation.answer()))))
        .flatten();
    let Some(groups) = groups else { return operations.to_vec() };
    let all: Vec<&Operation> = counted().collect();
    let select = |kept: &BTreeSet<usize>| -> Vec<&'a Operation> {
        groups.kept(kept).into_iter().map(|at| all[at]).collect()
    };
    select(&minimize_set(groups.count, |kept| fails(&select(kept), limits)))
}

/// Finds a core of appends, erasing the words that the violation does not need.
fn core_of_appends(operations: &[&Operation], limits: &Limits<'_>) -> Certificate {
    let whole = if operations.len() > APPENDS_MAX { Certificate::None } else { shrink(operations, limits) };
    if whole.few().is_some_and(|(answered, open)| answered.len() + open.len() <= READABLE_MAX) {
        return whole;
    }
    let words = if operations.len() > REDUCED_MAX { None } else { Words::of(operations) };
    let Some(words) = words else { return whole };
    let kept = minimize_set(words.count(), |kept| {
        let reduced = words.only(kept);
        fails(&reduced.iter().collect::<Vec<_>>(), limits)
    });
    let reduced = words.only(&kept);
    let reduced: Vec<&Operation> = reduced.iter().collect();
    if kept.len() > READABLE_MAX || reduced.len() > OPERATIONS_MAX {
        return whole;
    }
    let (trace, positions) = trace_of(&reduced);
    let Some(core) = small_core(&trace, limits) else { return whole };
    let (answered, open) = ids(&reduced, &positions, core);
    Certificate::CoreOfWords(answered, open, words.texts(&kept))
}

fn fails(operations: &[&Operation], limits: &Limits<'_>) -> bool {
    Instant::now() < limits.deadline
        && matches!(by_time(&at_the_end(operations), limits).0, Decision::NoOrder(_))
}

fn shrink(subset: &[&Operation], limits: &Limits<'_>) -> Certificate {
    let (trace, positions) = trace_of(subset);
    let suffix = if trace.len() < GROUPED_MIN { None } else { failing_suffix(&trace, limits) };
    let from_base = suffix.and_then(|suffix| core_of_suffix(subset, &positions, &suffix, limits));
    let whole = || {
        let (answered, open) = ids(subset, &positions, small_core(&trace, limits)?);
        Some(Certificate::Core(answered, open))
    };
    from_base.or_else(whole).unwrap_or_default()
}

/// Maps the completed and the open entries of a core to operation ids.
fn ids(subset: &[&Operation], positions: &[usize], core: Counterexample) -> (Vec<OpId>, Vec<OpId>) {
    let ids = |entries: Vec<usize>| entries.into_iter().map(|entry| subset[positions[entry]].id).collect();
    (ids(core.answered), ids(core.open))
}

/// Returns the shortest non-linearizable suffix that starts at a write or delete, or else at any operation
/// that reveals the state.
fn failing_suffix(trace: &[KeyEntry], limits: &Limits<'_>) -> Option<Suffix> {
    let bases = || trace.iter().enumerate().filter_map(|(at, entry)| Some((at, as_blind_write(entry)?)));
    let blind = bases().filter(|(at, _)| KeyModel::is_blind(&trace[*at].op)).collect();
    shortest_failing_suffix::<KeyModel>(trace, blind, limits)
        .or_else(|| shortest_failing_suffix::<KeyModel>(trace, bases().collect(), limits))
}

/// Reduces a suffix to a core. `positions` maps entries to positions in `few`.
fn core_of_suffix(
    subset: &[&Operation],
    positions: &[usize],
    suffix: &Suffix,
    limits: &Limits<'_>,
) -> Option<Certificate> {
    let core = Suffix::with_base_first(small_core(&suffix.entries, limits)?);
    let positions: Vec<usize> = suffix.positions.iter().map(|&at| positions[at]).collect();
    let base = subset[positions[0]].id;
    let (answered, open) = ids(subset, &positions, core);
    Some(Certificate::CoreBehind(base, answered, open))
}

/// Finds a core near the evidence, for a key that is too long to search whole.
fn core_near(operations: &[&Operation], evidence: &Evidence, limits: &Limits<'_>) -> Certificate {
    let latest = evidence.operations.iter().copied().max_by_key(|&at| operations[at].invoked_ns);
    let blamed = evidence.operations.first().copied().or(evidence.stuck_at);
    let suspects = latest.into_iter().chain(blamed);
    suspects.filter_map(|at| core_around(operations, operations[at], limits)).next().unwrap_or_default()
}

/// Widens a window that ends at `suspect` until it is not linearizable.
fn core_around(operations: &[&Operation], suspect: &Operation, limits: &Limits<'_>) -> Option<Certificate> {
    let end = suspect.answered_ns()?;
    let reveals_state = |operation: &&&Operation| {
        let precedes = operation.answered_ns().is_some_and(|ns| ns < suspect.invoked_ns);
        precedes && operation.answer().is_some_and(|answer| revealed_state(&operation.call, answer).is_some())
    };
    let mut bases: Vec<u64> =
        operations.iter().filter(reveals_state).map(|operation| operation.invoked_ns).collect();
    bases.sort_unstable();
    let mut lookback = 1;
    loop {
        let from = bases[bases.len().checked_sub(lookback)?];
        let is_near = |operation: &&Operation| {
            operation.invoked_ns <= end && operation.answered_ns().is_none_or(|ns| ns >= from)
        };
        let near: Vec<&Operation> = operations.iter().copied().filter(is_near).collect();
        if near.len() > OPERATIONS_MAX {
            return None;
        }
        let (mut trace, positions) = trace_of(&near);
        // Cut the history at the suspect's completion: see `linear::minimize`.
        for entry in &mut trace {
            entry.returned.take_if(|(ns, _)| *ns > end);
        }
        // Concurrent operations may precede the base in the trace.
        let mut called = trace.iter().enumerate().filter(|(_, entry)| entry.called == from);
        let (at, base) = called.find_map(|(at, entry)| Some((at, as_blind_write(entry)?)))?;
        let suffix = Suffix::from_base::<KeyModel>(&trace, at, base);
        if suffix.fails::<KeyModel>(limits) {
            return core_of_suffix(&near, &positions, &suffix, limits);
        }
        lookback *= 4;
    }
}

/// Finds a core from which no whole value can be removed.
fn small_core(trace: &[KeyEntry], limits: &Limits<'_>) -> Option<Counterexample> {
    let mut core = minimize(&KeyModel::default(), trace, limits)?;
    while let Some(smaller) = without_values(&core, trace, limits) {
        core = smaller;
    }
    Some(core)
}

/// Removes whole values from a core and minimizes it again. Returns `None` if all are needed.
fn without_values(core: &Counterexample, trace: &[KeyEntry], limits: &Limits<'_>) -> Option<Counterexample> {
    let entries = core.trace::<KeyModel>(trace);
    let seen = entries.iter().map(|entry| (&entry.op, entry.returned.as_ref().map(|(_, answer)| answer)));
    let groups = Groups::of(seen).filter(|groups| groups.count > 1)?;
    let select = |kept: &BTreeSet<usize>| -> Vec<KeyEntry> {
        groups.kept(kept).into_iter().map(|at| entries[at].clone()).collect()
    };
    let initial = KeyModel::default();
    let fails = |trace: &[KeyEntry]| {
        matches!(linear::decide(&initial, trace, limits).0, linear::Decision::NoOrder(_))
    };
    let kept = minimize_set(groups.count, |kept| fails(&select(kept)));
    if kept.len() == groups.count {
        return None;
    }
    let smaller = minimize(&initial, &select(&kept), limits)?;
    let restored = groups.kept(&kept);
    let whole: Vec<usize> = core.answered.iter().chain(&core.open).copied().collect();
    let positions = |entries: Vec<usize>| entries.into_iter().map(|entry| whole[restored[entry]]).collect();
    Some(Counterexample { answered: positions(smaller.answered), open: positions(smaller.open) })
}
