//! A set.

use std::collections::{BTreeSet, HashMap};
use std::fmt::Debug;
use std::hash::Hash;

use stateright::semantics::SequentialSpec;

use crate::linear::groups::merge_groups;
use crate::linear::{Entry, Model, Trace};

/// The elements.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default)]
pub struct Set<V: Ord>(pub BTreeSet<V>);

/// An operation.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum SetOp<V> {
    /// Inserts an element. Returns [`SetRet::Done`].
    Add(V),
    /// Removes an element. Returns [`SetRet::Done`].
    Remove(V),
    /// Tests for an element. Returns [`SetRet::Has`].
    Contains(V),
    /// Reads all elements. Returns [`SetRet::All`].
    Read,
}

/// The result of an operation.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum SetRet<V> {
    /// The operation succeeded.
    Done,
    /// Whether the element was present.
    Has(bool),
    /// All elements, ascending.
    All(Vec<V>),
}

impl<V: Clone + Ord + Debug> SequentialSpec for Set<V> {
    type Op = SetOp<V>;
    type Ret = SetRet<V>;

    fn invoke(&mut self, op: &SetOp<V>) -> SetRet<V> {
        match op {
            SetOp::Add(element) => {
                self.0.insert(element.clone());
                SetRet::Done
            }
            SetOp::Remove(element) => {
                self.0.remove(element);
                SetRet::Done
            }
            SetOp::Contains(element) => SetRet::Has(self.0.contains(element)),
            SetOp::Read => SetRet::All(self.0.iter().cloned().collect()),
        }
    }
}

impl<V: Clone + Ord + Hash + Debug + Send + Sync> Model for Set<V> {
    type Op = SetOp<V>;
    type Ret = SetRet<V>;

    fn step(&self, op: &SetOp<V>, ret: Option<&SetRet<V>>) -> Option<Self> {
        self.clone().into_next(op, ret)
    }

    fn into_next(mut self, op: &SetOp<V>, ret: Option<&SetRet<V>>) -> Option<Self> {
        let actual = self.invoke(op);
        ret.is_none_or(|ret| *ret == actual).then_some(self)
    }

    fn is_pure(op: &SetOp<V>, _ret: Option<&SetRet<V>>) -> bool {
        matches!(op, SetOp::Contains(_) | SetOp::Read)
    }

    /// Decides a grow-only set, to which each element is added once, without a search.
    fn at_once(&self, trace: &Trace<Self>) -> Option<Result<Vec<usize>, usize>> {
        self.0.is_empty().then(|| adds_of(trace)).flatten().map(|adds| by_size(trace, &adds))
    }

    fn heap_bytes(&self) -> usize {
        self.0.len() * 2 * size_of::<V>()
    }
}

type EntryOf<V> = Entry<SetOp<V>, SetRet<V>>;

/// Maps each element to its add. Returns `None` if an element is added twice, or if there are operations
/// other than adds and reads.
fn adds_of<V: Eq + Hash>(trace: &[EntryOf<V>]) -> Option<HashMap<&V, u32>> {
    let mut adds = HashMap::new();
    for (at, entry) in (0..).zip(trace) {
        match &entry.op {
            SetOp::Add(element) if adds.insert(element, at).is_none() => {}
            SetOp::Read => {}
            SetOp::Add(_) | SetOp::Remove(_) | SetOp::Contains(_) => return None,
        }
    }
    Some(adds)
}

/// Orders the reads by size. Elements that a read has beyond a smaller one were added between the two, and
/// elements that no read has were added last. The order is thus forced, and only real time can contradict it.
fn by_size<V: Ord + Hash>(trace: &[EntryOf<V>], adds: &HashMap<&V, u32>) -> Result<Vec<usize>, usize> {
    let mut reads: Vec<(&[V], u32)> = Vec::new();
    for (at, entry) in (0..).zip(trace) {
        match (&entry.op, &entry.returned) {
            (_, None) | (SetOp::Add(_), Some((_, SetRet::Done))) => {}
            (SetOp::Read, Some((_, SetRet::All(all)))) if all.is_sorted_by(|one, other| one < other) => {
                reads.push((all, at));
            }
            (_, Some(_)) => return Err(at as usize),
        }
    }
    reads.sort_by_key(|&(all, at)| (all.len(), trace[at as usize].called));
    let mut is_shown = vec![false; trace.len()];
    let mut groups = Vec::new();
    let mut before: &[V] = &[];
    for (all, at) in reads {
        let mut known = before.iter().peekable();
        let added = all.iter().filter(|element| known.next_if_eq(element).is_none());
        let added: Option<Vec<u32>> = added.map(|element| adds.get(element).copied()).collect();
        let added = added.filter(|_| known.next().is_none()).ok_or(at as usize)?;
        added.iter().for_each(|&add| is_shown[add as usize] = true);
        groups.extend([added, vec![at]]);
        before = all;
    }
    let is_unseen = |at: &u32| {
        let entry = &trace[*at as usize];
        entry.op != SetOp::Read && entry.returned.is_some() && !is_shown[*at as usize]
    };
    groups.push((0..).take(trace.len()).filter(is_unseen).collect());
    let called = |at: u32| trace[at as usize].called;
    let returned = |at: u32| trace[at as usize].returned.as_ref().map_or(u64::MAX, |(time, _)| *time);
    let order = merge_groups(groups, called, returned).map_err(|(_, late)| late as usize)?;
    Ok(order.into_iter().map(|at| at as usize).collect())
}
