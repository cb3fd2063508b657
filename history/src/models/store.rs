//! A store of several keys with atomic, guarded transactions.
//!
//! The store chooses an increasing version for each write, and the model knows it only from replies. A guard
//! may name only a version that was returned before the transaction was called. That reply precedes it in
//! every linearization, so the state knows the version.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::hash::Hash;

use serde::{Deserialize, Serialize};
use stateright::semantics::SequentialSpec;

use crate::linear::Model;
use crate::operation::{Value, Version};

/// The keys that exist, with their values.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Store<K: Ord, V> {
    keys: BTreeMap<K, Cell<V>>,
    /// The number of versions that [`SequentialSpec::invoke`] has generated. The checker takes versions from
    /// results instead.
    created: u64,
}

/// A value and, if a result reported it, its version.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Cell<V> {
    value: V,
    version: Option<Version>,
    /// The last known version, as an exclusive lower bound while `version` is unknown.
    lower_bound: Option<Version>,
}

impl<V> Cell<V> {
    /// Records a reported version, and returns whether it is consistent with what is known.
    fn learn_version(&mut self, version: Option<Version>) -> bool {
        let is_consistent = match (version, self.version) {
            (Some(reported), Some(known)) => reported == known,
            (Some(reported), None) => self.lower_bound.is_none_or(|lower_bound| reported > lower_bound),
            (None, _) => true,
        };
        self.version = self.version.or(version);
        is_consistent
    }
}

/// A guarded transaction. A single operation is a transaction without guards.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Txn<K, V> {
    /// The guards.
    pub compares: Vec<Compare<K, V>>,
    /// The operations to run if all guards hold.
    pub then: Vec<TxnOp<K, V>>,
    /// The operations to run otherwise.
    #[serde(rename = "else")]
    pub or_else: Vec<TxnOp<K, V>>,
}

/// A guard on one key.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Compare<K, V> {
    /// The key to test.
    pub key: K,
    /// The condition.
    pub test: Test<V>,
}

/// The condition of a guard.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Test<V> {
    /// The key has this value or, with `None`, is absent.
    Is(Option<V>),
    /// The key does not have this value or, with `None`, exists.
    IsNot(Option<V>),
    /// The key has this version, which must have been returned before the transaction was invoked.
    HasVersion(Version),
}

/// One operation of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TxnOp<K, V> {
    /// Reads the key. Returns [`OpResult::Value`].
    Get(K),
    /// Sets the key. Returns [`OpResult::Created`].
    Put(K, V),
    /// Appends to the value; an absent key counts as empty. Returns [`OpResult::Created`].
    Append(K, V),
    /// Removes the key if it exists. Returns [`OpResult::Created`] without a version.
    Delete(K),
}

/// The result of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TxnRet<V> {
    /// Whether the guards held, so that `then` ran rather than `or_else`.
    pub succeeded: bool,
    /// The result of each operation, in order.
    #[serde(rename = "told")]
    pub results: Vec<OpResult<V>>,
}

/// The outcome of an operation.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OpResult<V> {
    /// The value and, if the store reports it, its version; `None` if the key is absent.
    Value(Option<(V, Option<Version>)>),
    /// The version that the write created, if the store reports it.
    #[serde(rename = "made")]
    Created(Option<Version>),
}

/// A value that supports appends.
pub trait Appendable {
    /// Returns the value with `tail` appended.
    #[must_use]
    fn grown(&self, tail: &Self) -> Self;
}

impl Appendable for Value {
    fn grown(&self, tail: &Self) -> Self {
        Value::from(format!("{self}{tail}"))
    }
}

impl Appendable for String {
    fn grown(&self, tail: &Self) -> Self {
        format!("{self}{tail}")
    }
}

/// Appending to a number adds to it.
impl Appendable for u8 {
    fn grown(&self, tail: &Self) -> Self {
        self.wrapping_add(*tail)
    }
}

/// Appending to a number adds to it.
impl Appendable for u32 {
    fn grown(&self, tail: &Self) -> Self {
        self.wrapping_add(*tail)
    }
}

impl<K, V> Txn<K, V> {
    /// Returns an unguarded transaction of one operation.
    pub fn of(op: TxnOp<K, V>) -> Self {
        Txn { compares: Vec::new(), then: vec![op], or_else: Vec::new() }
    }

    /// Returns the operations of one branch.
    #[must_use]
    pub fn branch(&self, succeeded: bool) -> &[TxnOp<K, V>] {
        if succeeded { &self.then } else { &self.or_else }
    }

    /// Whether `ret` has a result of the right kind for each operation of its branch.
    #[must_use]
    pub fn takes(&self, ret: &TxnRet<V>) -> bool {
        let ops = self.branch(ret.succeeded);
        let fits = |(op, result): (&TxnOp<K, V>, &OpResult<V>)| {
            matches!(op, TxnOp::Get(_)) == matches!(result, OpResult::Value(_))
        };
        ops.len() == ret.results.len() && ops.iter().zip(&ret.results).all(fits)
    }

    /// Returns the keys in the guards and in both branches.
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        let compared = self.compares.iter().map(|compare| &compare.key);
        compared.chain(self.then.iter().chain(&self.or_else).map(TxnOp::key))
    }

    /// Returns the versions that the guards compare with.
    pub fn versions(&self) -> impl Iterator<Item = (&K, Version)> {
        self.compares.iter().filter_map(|compare| match compare.test {
            Test::HasVersion(version) => Some((&compare.key, version)),
            Test::Is(_) | Test::IsNot(_) => None,
        })
    }
}

impl<K, V> TxnOp<K, V> {
    /// Returns the key of the operation.
    pub fn key(&self) -> &K {
        match self {
            TxnOp::Get(key) | TxnOp::Put(key, _) | TxnOp::Append(key, _) | TxnOp::Delete(key) => key,
        }
    }
}

impl<K: Ord, V> Default for Store<K, V> {
    fn default() -> Self {
        Store { keys: BTreeMap::new(), created: 0 }
    }
}

impl<K: Ord + Clone, V: Clone + Eq + Appendable> Store<K, V> {
    /// Returns the existing keys with their values.
    pub fn entries(&self) -> impl Iterator<Item = (&K, &V)> {
        self.keys.iter().map(|(key, cell)| (key, &cell.value))
    }

    fn holds(&self, compare: &Compare<K, V>) -> bool {
        let cell = self.keys.get(&compare.key);
        let value = cell.map(|cell| &cell.value);
        match &compare.test {
            Test::Is(wanted) => value == wanted.as_ref(),
            Test::IsNot(unwanted) => value != unwanted.as_ref(),
            Test::HasVersion(version) => cell.is_some_and(|cell| cell.version == Some(*version)),
        }
    }

    fn succeeds(&self, txn: &Txn<K, V>) -> bool {
        txn.compares.iter().all(|compare| self.holds(compare))
    }

    fn next_version(&mut self) -> Option<Version> {
        self.created += 1;
        Some(Version { epoch: 0, index: self.created })
    }

    fn put(&mut self, key: &K, value: &V, version: Option<Version>) {
        let known = self.keys.get(key).and_then(|cell| cell.version.or(cell.lower_bound));
        let lower_bound = known.filter(|_| version.is_none());
        self.keys.insert(key.clone(), Cell { value: value.clone(), version, lower_bound });
    }

    fn append(&mut self, key: &K, tail: &V, version: Option<Version>) {
        let grown = self.keys.get(key).map_or_else(|| tail.clone(), |cell| cell.value.grown(tail));
        self.put(key, &grown, version);
    }

    /// Applies an operation, and returns whether `result` is valid for it.
    fn apply(&mut self, op: &TxnOp<K, V>, result: &OpResult<V>) -> bool {
        match (op, result) {
            (TxnOp::Get(key), OpResult::Value(seen)) => match (self.keys.get_mut(key), seen) {
                (None, None) => true,
                (Some(cell), Some((value, version))) => {
                    let has_version = cell.learn_version(*version);
                    cell.value == *value && has_version
                }
                (None, Some(_)) | (Some(_), None) => false,
            },
            (TxnOp::Put(key, value), OpResult::Created(version)) => {
                self.put(key, value, *version);
                true
            }
            (TxnOp::Append(key, tail), OpResult::Created(version)) => {
                self.append(key, tail, *version);
                true
            }
            (TxnOp::Delete(key), OpResult::Created(_)) => {
                self.keys.remove(key);
                true
            }
            (TxnOp::Get(_), OpResult::Created(_))
            | (TxnOp::Put(..) | TxnOp::Append(..) | TxnOp::Delete(_), OpResult::Value(_)) => false,
        }
    }
}

impl<K: Ord + Clone + Debug, V: Clone + Eq + Appendable + Debug> SequentialSpec for Store<K, V> {
    type Op = Txn<K, V>;
    type Ret = TxnRet<V>;

    /// Executes a transaction and reports all versions.
    fn invoke(&mut self, txn: &Txn<K, V>) -> TxnRet<V> {
        let succeeded = self.succeeds(txn);
        let results = txn.branch(succeeded).iter().map(|op| match op {
            TxnOp::Get(key) => {
                OpResult::Value(self.keys.get(key).map(|cell| (cell.value.clone(), cell.version)))
            }
            TxnOp::Put(key, value) => {
                let version = self.next_version();
                self.put(key, value, version);
                OpResult::Created(version)
            }
            TxnOp::Append(key, tail) => {
                let version = self.next_version();
                self.append(key, tail, version);
                OpResult::Created(version)
            }
            TxnOp::Delete(key) => {
                self.keys.remove(key);
                OpResult::Created(None)
            }
        });
        let results = results.collect();
        TxnRet { succeeded, results }
    }

    /// Whether the result is valid for a store that chose the reported versions.
    fn is_valid_step(&mut self, txn: &Txn<K, V>, ret: &TxnRet<V>) -> bool {
        let ops = txn.branch(ret.succeeded);
        self.succeeds(txn) == ret.succeeded
            && ops.len() == ret.results.len()
            && ops.iter().zip(&ret.results).all(|(op, result)| self.apply(op, result))
    }
}

impl<K, V> Model for Store<K, V>
where
    K: Ord + Clone + Hash + Debug + Send + Sync,
    V: Clone + Eq + Hash + Debug + Appendable + Send + Sync,
{
    type Op = Txn<K, V>;
    type Ret = TxnRet<V>;

    fn step(&self, txn: &Txn<K, V>, ret: Option<&TxnRet<V>>) -> Option<Self> {
        let mut next = self.clone();
        let Some(ret) = ret else {
            // The transaction has no reply, so the versions that it created are unknown.
            for op in txn.branch(self.succeeds(txn)) {
                match op {
                    TxnOp::Get(_) => {}
                    TxnOp::Put(key, value) => next.put(key, value, None),
                    TxnOp::Append(key, tail) => next.append(key, tail, None),
                    TxnOp::Delete(key) => {
                        next.keys.remove(key);
                    }
                }
            }
            return Some(next);
        };
        next.is_valid_step(txn, ret).then_some(next)
    }

    /// A transaction is pure if it only reads and reports no version, which the state might have to learn.
    fn is_pure(txn: &Txn<K, V>, ret: Option<&TxnRet<V>>) -> bool {
        let reads = |ops: &[TxnOp<K, V>]| ops.iter().all(|op| matches!(op, TxnOp::Get(_)));
        match ret {
            Some(ret) => {
                let has_version =
                    |result: &OpResult<V>| matches!(result, OpResult::Value(Some((_, Some(_)))));
                reads(txn.branch(ret.succeeded)) && !ret.results.iter().any(has_version)
            }
            None => reads(&txn.then) && reads(&txn.or_else),
        }
    }

    fn heap_bytes(&self) -> usize {
        self.keys.len() * 2 * size_of::<(K, Cell<V>)>()
    }
}

/// Partitions transactions into groups that share no key, and so can be checked separately. Returns their
/// positions.
#[must_use]
pub fn independent_groups<'a, K: Ord + 'a, V: 'a>(
    txns: impl IntoIterator<Item = &'a Txn<K, V>>,
) -> Vec<Vec<usize>> {
    let mut number_of: BTreeMap<&K, usize> = BTreeMap::new();
    // A union-find forest over the keys.
    let mut parents: Vec<usize> = Vec::new();
    let mut first_key = Vec::new();
    for txn in txns {
        let mut first: Option<usize> = None;
        for key in txn.keys() {
            let number = *number_of.entry(key).or_insert_with(|| {
                parents.push(parents.len());
                parents.len() - 1
            });
            let (own, other) = (root(&mut parents, number), root(&mut parents, first.unwrap_or(number)));
            parents[own] = other;
            first = Some(number);
        }
        first_key.push(first);
    }
    let mut groups: BTreeMap<Option<usize>, Vec<usize>> = BTreeMap::new();
    for (at, first) in first_key.into_iter().enumerate() {
        // Transactions without keys form a group of their own.
        let group = first.map(|number| root(&mut parents, number));
        groups.entry(group).or_default().push(at);
    }
    let mut groups: Vec<Vec<usize>> = groups.into_values().collect();
    groups.sort_unstable();
    groups
}

fn root(parents: &mut [usize], number: usize) -> usize {
    let mut at = number;
    while parents[at] != at {
        parents[at] = parents[parents[at]];
        at = parents[at];
    }
    at
}

#[cfg(test)]
mod tests {
    use super::*;

    type Op = TxnOp<&'static str, u32>;

    fn version(index: u64) -> Version {
        Version { epoch: 1, index }
    }

    fn txn(
        compares: Vec<(&'static str, Test<u32>)>,
        then: Vec<Op>,
        or_else: Vec<Op>,
    ) -> Txn<&'static str, u32> {
        let compares = compares.into_iter().map(|(key, test)| Compare { key, test }).collect();
        Txn { compares, then, or_else }
    }

    fn done(succeeded: bool, results: Vec<OpResult<u32>>) -> TxnRet<u32> {
        TxnRet { succeeded, results }
    }

    #[test]
    fn one_branch_runs_atomically() {
        let mut store = Store::default();
        let swap = txn(
            vec![("a", Test::Is(None)), ("b", Test::IsNot(Some(7)))],
            vec![Op::Put("a", 1), Op::Append("b", 2), Op::Get("a")],
            vec![Op::Append("b", 3), Op::Get("b"), Op::Delete("a")],
        );
        let first = store.invoke(&swap);
        let one = Version { epoch: 0, index: 1 };
        assert_eq!((first.succeeded, &first.results[2]), (true, &OpResult::Value(Some((1, Some(one))))));
        let second = store.invoke(&swap);
        let grown = OpResult::Value(Some((5, Some(Version { epoch: 0, index: 3 }))));
        assert_eq!((second.succeeded, &second.results[1], second.results.len()), (false, &grown, 3));
        let third = store.invoke(&txn(vec![("a", Test::Is(None))], vec![], vec![Op::Get("a")]));
        assert_eq!(third, done(true, vec![]));
    }

    /// Each case checks results that follow a put of 1 to `a`, which either reported version 1.5 or never
    /// returned.
    #[test]
    fn versions_are_learned_from_results() {
        let check =
            |reported: Option<u64>, next: &[(Txn<&'static str, u32>, TxnRet<u32>)], expected: bool| {
                let put = Txn::of(Op::Put("a", 1));
                let ret = done(true, vec![OpResult::Created(reported.map(version))]);
                let mut state = Store::default().step(&put, reported.map(|_| &ret));
                for (txn, ret) in next {
                    state = state.and_then(|state| state.step(txn, Some(ret)));
                }
                assert_eq!(state.is_some(), expected, "{reported:?} {next:?}");
            };
        let has = |index: u64| txn(vec![("a", Test::HasVersion(version(index)))], vec![], vec![]);
        let get = |index: u64| {
            let seen = OpResult::Value(Some((1, Some(version(index)))));
            (Txn::of(Op::Get("a")), done(true, vec![seen]))
        };
        check(Some(5), &[(has(5), done(true, vec![]))], true);
        check(Some(5), &[(has(5), done(false, vec![]))], false);
        check(Some(5), &[(has(4), done(false, vec![]))], true);
        check(Some(5), &[get(5)], true);
        check(Some(5), &[get(6)], false);
        // The put never returned, so the first read reveals its version.
        check(None, &[get(6), (has(6), done(true, vec![]))], true);
        check(None, &[get(6), (has(6), done(false, vec![]))], false);
        check(None, &[get(6), get(7)], false);
        check(None, &[(has(6), done(true, vec![]))], false);
    }

    #[test]
    fn transactions_that_share_keys_are_grouped() {
        let reading =
            |keys: &[&'static str]| txn(vec![], keys.iter().map(|key| Op::Get(key)).collect(), vec![]);
        let txns = [
            reading(&["a"]),
            reading(&["b"]),
            reading(&["c", "d"]),
            reading(&["a", "c"]),
            reading(&["e"]),
            reading(&["d"]),
            reading(&[]),
        ];
        assert_eq!(independent_groups(&txns), [vec![0, 2, 3, 5], vec![1], vec![4], vec![6]]);
    }
}
