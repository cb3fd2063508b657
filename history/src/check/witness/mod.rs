//! What a verdict is backed by, so that nobody need trust the judge: an order, or a few operations that have none.

pub(crate) mod reduce;
pub(crate) mod txn;

use std::collections::BTreeSet;
use std::time::Instant;

use crate::check::decide::{Decision, Evidence, decide, is_tied, recorded, trace_of};
use crate::check::problem::at_the_end;
use crate::check::witness::reduce::{
    Groups, Left, Words, as_left, behind_the_last, fewest, left_there, only_words,
};
use crate::check::witness::txn::{core_of_txns, entry_of, txn_as_left};
use crate::history::History;
use crate::linear::{self, Core, Entry, Limits, Model, smallest_core};
use crate::models::key::KeyModel;
use crate::operation::{Answer, Call, OpId, Operation, Value};

/// What a verdict on a key is backed by.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Certificate {
    /// An order that explains all answers: it has every operation that was answered, and of those that were not the ones
    /// that took effect. [`crate::linear::replay`] confirms it.
    Order(Vec<OpId>),
    /// Few operations that no order explains, so that none explains all. They prove it as they stand there, except that those in
    /// the second list count as open for ever, whatever was recorded of their returns. [`crate::linear::all_orders`] confirms it.
    Core(Vec<OpId>, Vec<OpId>),
    /// The same of a key of reads and appends, as if nothing but these words had ever been appended: of appends of other words
    /// nothing is left, and answers are without them.
    CoreOfWords(Vec<OpId>, Vec<OpId>, Vec<Value>),
    /// The same, as if the first one had given its keys the values that its answer says it left there, and nothing had been before. Of
    /// transactions compares of versions are left out: see `txn_core`.
    CoreBehind(OpId, Vec<OpId>, Vec<OpId>),
    /// Nothing, or nothing short.
    #[default]
    None,
}

impl Certificate {
    /// The operations of a core: those that were answered, and those that count as open for ever.
    #[must_use]
    pub fn few(&self) -> Option<(&[OpId], &[OpId])> {
        match self {
            Certificate::Core(answered, open)
            | Certificate::CoreOfWords(answered, open, _)
            | Certificate::CoreBehind(_, answered, open) => Some((answered, open)),
            Certificate::Order(_) | Certificate::None => None,
        }
    }

    /// Of a core of words these; else none.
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

    /// Of a core behind an operation that one: as if it had put what it left there.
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

    /// The operations of the core as the proof sees them, each with its id; `None` where there is none.
    #[must_use]
    pub fn core(&self, history: &History) -> Option<Vec<(OpId, KeyEntry)>> {
        let (answered, open) = self.few()?;
        let entry = |id: OpId, is_open: bool| {
            let operation = history.operation(id)?;
            let is_base = self.base() == Some(id);
            let entry = match (&operation.call, self) {
                (Call::Txn(_), _) if is_base => txn_as_left(operation)?,
                (Call::Txn(_), _) => entry_of(operation)?,
                (_, Certificate::CoreOfWords(_, _, words)) => recorded(&only_words(operation, words)?),
                (_, _) if is_base => as_left(&recorded(operation))?,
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

/// Keys of more operations are not searched for a core, unless a few are known already that show it.
const OPERATIONS_MAX: usize = 3_000;

/// The same where there are appends, as nearly every order of them leaves another value behind; where they are of single words
/// those that matter are found first.
const APPENDS_MAX: usize = 32;

/// Up to so many operations all orders can be tried, and a person can read them.
const FEW: usize = 10;

/// From so many operations on it is worth leaving out whole values before the search for a core begins.
const GROUPED_MIN: usize = 64;

/// Keys of more operations are not judged again and again without some of their values or words: it would take seconds.
const REDUCED_MAX: usize = 10_000;

/// Steps that all searches for one core may take together, some 25 ms. (Steps, not time: the same history gets the same core.)
const STEPS_MAX: u64 = 500_000;

/// Few operations that no order explains, out of those that no order explains; `evidence` are those of them that show it, if
/// any are known.
pub(crate) fn core_of(operations: &[&Operation], evidence: &Evidence, limits: &Limits<'_>) -> Certificate {
    let limits = Limits { steps: limits.steps.min(STEPS_MAX), ..*limits };
    if is_tied(operations) {
        return core_of_txns(operations, &limits);
    }
    if operations.iter().any(|operation| matches!(operation.call, Call::Append(_))) {
        let core = core_of_appends(operations, &limits);
        let is_none = core == Certificate::None;
        return if is_none { core_near(operations, evidence, &limits) } else { core };
    }
    // Where each value stands for itself all the operations on one can be left out of an order of all, and what is left is an
    // order of the rest. (Not so where compare-and-sets link values: one without what it expected proves nothing.)
    let is_cas = |operation: &&Operation| matches!(operation.call, Call::Cas { .. });
    if !evidence.few.is_empty() && !operations.iter().any(is_cas) {
        let mut few: Vec<usize> = evidence.few.clone();
        few.sort_unstable();
        few.dedup();
        let few: Vec<&Operation> = few.into_iter().map(|at| operations[at]).collect();
        let core = shrink(&few, &limits);
        if core != Certificate::None {
            return core;
        }
    }
    let few = few_values(operations, &limits);
    if few.len() > OPERATIONS_MAX { core_near(operations, evidence, &limits) } else { shrink(&few, &limits) }
}

/// Without the values that it fails without.
fn few_values<'a>(operations: &[&'a Operation], limits: &Limits<'_>) -> Vec<&'a Operation> {
    let counted = || operations.iter().copied().filter(|operation| !operation.is_failed());
    let groups = (GROUPED_MIN..=REDUCED_MAX)
        .contains(&operations.len())
        .then(|| Groups::of(counted().map(|operation| (&operation.call, operation.answer()))))
        .flatten();
    let Some(groups) = groups else { return operations.to_vec() };
    let all: Vec<&Operation> = counted().collect();
    let of = |kept: &BTreeSet<usize>| -> Vec<&'a Operation> {
        groups.kept(kept).into_iter().map(|at| all[at]).collect()
    };
    of(&fewest(groups.count, |kept| fails(&of(kept), limits)))
}

/// Of appends of single words: as if only those words had been appended that it takes.
fn core_of_appends(operations: &[&Operation], limits: &Limits<'_>) -> Certificate {
    let whole = if operations.len() > APPENDS_MAX { Certificate::None } else { shrink(operations, limits) };
    if whole.few().is_some_and(|(answered, open)| answered.len() + open.len() <= FEW) {
        return whole;
    }
    let words = if operations.len() > REDUCED_MAX { None } else { Words::of(operations) };
    let Some(words) = words else { return whole };
    let kept = fewest(words.count(), |kept| {
        let left = words.only(kept);
        fails(&left.iter().collect::<Vec<_>>(), limits)
    });
    let left = words.only(&kept);
    let left: Vec<&Operation> = left.iter().collect();
    if kept.len() > FEW || left.len() > OPERATIONS_MAX {
        return whole;
    }
    let (trace, places) = trace_of(&left);
    let Some(core) = small_core(&trace, limits) else { return whole };
    let (answered, open) = ids(&left, &places, core);
    Certificate::CoreOfWords(answered, open, words.texts(&kept))
}

fn fails(operations: &[&Operation], limits: &Limits<'_>) -> bool {
    Instant::now() < limits.deadline
        && matches!(decide(&at_the_end(operations), limits).0, Decision::NoOrder(_))
}

fn shrink(few: &[&Operation], limits: &Limits<'_>) -> Certificate {
    let (trace, places) = trace_of(few);
    let left = if trace.len() < GROUPED_MIN { None } else { behind_one(&trace, limits) };
    let behind = left.and_then(|left| core_behind(few, &places, &left, limits));
    let whole = || {
        let (answered, open) = ids(few, &places, small_core(&trace, limits)?);
        Some(Certificate::Core(answered, open))
    };
    behind.or_else(whole).unwrap_or_default()
}

/// The operations of a core, whose entries stand at these places: the answered ones and the open ones.
fn ids(few: &[&Operation], places: &[usize], core: Core) -> (Vec<OpId>, Vec<OpId>) {
    let ids = |entries: Vec<usize>| entries.into_iter().map(|entry| few[places[entry]].id).collect();
    (ids(core.answered), ids(core.open))
}

/// What is left behind the last write or delete behind which there is no order; where there is none behind all of these, behind the
/// last operation whose answer tells what it left there.
fn behind_one(trace: &[KeyEntry], limits: &Limits<'_>) -> Option<Left> {
    let bases = || trace.iter().enumerate().filter_map(|(at, entry)| Some((at, as_left(entry)?)));
    let blind = bases().filter(|(at, _)| KeyModel::is_blind(&trace[*at].op)).collect();
    behind_the_last::<KeyModel>(trace, blind, limits)
        .or_else(|| behind_the_last::<KeyModel>(trace, bases().collect(), limits))
}

/// The core of what is left of operations, whose entries stand at these places, behind one of them.
fn core_behind(
    few: &[&Operation],
    places: &[usize],
    left: &Left,
    limits: &Limits<'_>,
) -> Option<Certificate> {
    let core = Left::with_first(small_core(&left.entries, limits)?);
    let places: Vec<usize> = left.places.iter().map(|&at| places[at]).collect();
    let base = few[places[0]].id;
    let (answered, open) = ids(few, &places, core);
    Some(Certificate::CoreBehind(base, answered, open))
}

/// Of a key that is too long to be searched as a whole: the core of what was under way around one of the operations that show it.
fn core_near(operations: &[&Operation], evidence: &Evidence, limits: &Limits<'_>) -> Certificate {
    let latest = evidence.few.iter().copied().max_by_key(|&at| operations[at].invoked_ns);
    let blamed = evidence.few.first().copied().or(evidence.stuck_at);
    let suspects = latest.into_iter().chain(blamed);
    suspects.filter_map(|at| core_around(operations, operations[at], limits)).next().unwrap_or_default()
}

/// Goes back from an operation, farther and farther, to others whose answers tell what they left there, until the rest has no order.
fn core_around(operations: &[&Operation], suspect: &Operation, limits: &Limits<'_>) -> Option<Certificate> {
    let end = suspect.answered_ns()?;
    let tells = |operation: &&&Operation| {
        let came_before = operation.answered_ns().is_some_and(|ns| ns < suspect.invoked_ns);
        came_before && operation.answer().is_some_and(|answer| left_there(&operation.call, answer).is_some())
    };
    let mut bases: Vec<u64> = operations.iter().filter(tells).map(|operation| operation.invoked_ns).collect();
    bases.sort_unstable();
    let mut back = 1;
    loop {
        let from = bases[bases.len().checked_sub(back)?];
        let is_near = |operation: &&Operation| {
            operation.invoked_ns <= end && operation.answered_ns().is_none_or(|ns| ns >= from)
        };
        let near: Vec<&Operation> = operations.iter().copied().filter(is_near).collect();
        if near.len() > OPERATIONS_MAX {
            return None;
        }
        let (mut trace, places) = trace_of(&near);
        // What was called after a moment is left out, and the returns after it are forgotten: see `linear::core`.
        for entry in &mut trace {
            entry.returned.take_if(|(ns, _)| *ns > end);
        }
        // Where clients are always busy others were called before it and have returned since: each may stand before it.
        let mut called = trace.iter().enumerate().filter(|(_, entry)| entry.called == from);
        let (at, base) = called.find_map(|(at, entry)| Some((at, as_left(entry)?)))?;
        let left = Left::behind::<KeyModel>(&trace, at, base);
        if left.has_none::<KeyModel>(limits) {
            return core_behind(&near, &places, &left, limits);
        }
        back *= 4;
    }
}

/// A core without whole values that it fails without.
fn small_core(trace: &[KeyEntry], limits: &Limits<'_>) -> Option<Core> {
    let mut core = smallest_core(&KeyModel::default(), trace, limits)?;
    while let Some(smaller) = without_values(&core, trace, limits) {
        core = smaller;
    }
    Some(core)
}

/// The core without whole values, and then as small as it can be; `None`: none can be spared.
fn without_values(core: &Core, trace: &[KeyEntry], limits: &Limits<'_>) -> Option<Core> {
    let entries = core.trace::<KeyModel>(trace);
    let seen = entries.iter().map(|entry| (&entry.op, entry.returned.as_ref().map(|(_, answer)| answer)));
    let groups = Groups::of(seen).filter(|groups| groups.count > 1)?;
    let of = |kept: &BTreeSet<usize>| -> Vec<KeyEntry> {
        groups.kept(kept).into_iter().map(|at| entries[at].clone()).collect()
    };
    let initial = KeyModel::default();
    let has_none = |trace: &[KeyEntry]| {
        matches!(linear::decide(&initial, trace, limits).0, linear::Decision::NoOrder(_))
    };
    let kept = fewest(groups.count, |kept| has_none(&of(kept)));
    if kept.len() == groups.count {
        return None;
    }
    let smaller = smallest_core(&initial, &of(&kept), limits)?;
    let back = groups.kept(&kept);
    let whole: Vec<usize> = core.answered.iter().chain(&core.open).copied().collect();
    let places = |entries: Vec<usize>| entries.into_iter().map(|entry| whole[back[entry]]).collect();
    Some(Core { answered: places(smaller.answered), open: places(smaller.open) })
}
