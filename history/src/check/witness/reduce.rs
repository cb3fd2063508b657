//! Reductions of a whole key that preserve linearizability, so that a violation in the result proves one in
//! the original. (`linear::minimize` has the model-independent reductions.)
//!
//! * **Remove values**, with every operation that observes or writes them. A remaining read still follows its
//!   write with no other write in between. A compare-and-set links its two values. One that failed without
//!   reporting the current value is removed with any value. This does not apply to appends.
//! * **Start at a base operation** whose result reveals the state, treating it as a write of that state.
//!   Earlier operations and concurrent reads are removed. Concurrent writes become open, so they may also
//!   have no effect.
//! * **Erase words** from a key that has only reads and appends of single words, as if they had never been
//!   appended.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use crate::check::witness::KeyEntry;
use crate::cold_sort::ColdSort;
use crate::linear::{self, Counterexample, Entry, Limits, Model};
use crate::operation::{Answer, Call, Operation, Outcome, Value};

/// The number of reductions tried per key. Each costs one check.
const TRIALS_MAX: usize = 200;

/// The limit on the total number of words in all reads.
const WORDS_MAX: usize = 2_000_000;

/// A partition of operations by the linked values that they observe or write.
pub(crate) struct Groups {
    /// The group of each operation. `None`: it is removed with any group.
    group_of: Vec<Option<usize>>,
    /// The number of groups.
    pub(crate) count: usize,
}

impl Groups {
    /// Groups the operations by the values that they see or leave.
    pub(crate) fn of<'a>(all: impl Iterator<Item = (&'a Call, Option<&'a Answer>)>) -> Option<Groups> {
        let mut sets = UnionFind::default();
        let mut values: Vec<Option<usize>> = Vec::new();
        for (call, answer) in all {
            values.push(match (call, answer) {
                (Call::Append(_) | Call::Txn(_), _) => return None,
                (Call::Read, Some(Answer::Value(value))) => Some(sets.position(value.as_ref())),
                (Call::Cas { .. }, Some(Answer::CasFailed(Some(found)))) => Some(sets.position(Some(found))),
                (Call::Cas { .. }, Some(Answer::CasFailedAbsent)) => Some(sets.position(None)),
                (Call::Write(value), _) => Some(sets.position(Some(value))),
                (Call::Delete, _) => Some(sets.position(None)),
                (Call::Cas { .. }, Some(Answer::CasFailed(None))) | (Call::Read, _) => None,
                (Call::Cas { expected, new }, _) => Some(sets.join(expected.as_ref(), new)),
            });
        }
        let mut names: BTreeMap<usize, usize> = BTreeMap::new();
        let mut group = |position: usize| {
            let root = sets.root(position);
            let next = names.len();
            *names.entry(root).or_insert(next)
        };
        let group_of: Vec<Option<usize>> =
            values.into_iter().map(|position| position.map(&mut group)).collect();
        Some(Groups { count: names.len(), group_of })
    }

    /// Returns the positions of the operations in these groups.
    pub(crate) fn kept(&self, groups: &BTreeSet<usize>) -> Vec<usize> {
        let is_kept = |at: &usize| match self.group_of[*at] {
            Some(group) => groups.contains(&group),
            None => groups.len() == self.count,
        };
        (0..self.group_of.len()).filter(is_kept).collect()
    }
}

/// The suffix of a trace that starts at a base operation.
pub(crate) struct Suffix {
    pub(crate) entries: Vec<KeyEntry>,
    /// The positions of the entries in the whole trace.
    pub(crate) positions: Vec<usize>,
}

impl Suffix {
    /// Returns the suffix that starts at `position`, whose entry is replaced by the blind write `base`.
    pub(crate) fn from_base<M: Model<Op = Call, Ret = Answer>>(
        trace: &[KeyEntry],
        position: usize,
        base: KeyEntry,
    ) -> Suffix {
        let called = base.called;
        let returned = base.returned.as_ref().map_or(u64::MAX, |(ns, _)| *ns);
        let open = |entry: &KeyEntry| Some(Entry { returned: None, ..entry.clone() });
        let count = |entry: &KeyEntry| match &entry.returned {
            None => Some(entry.clone()),
            Some((ns, _)) if *ns < called => None,
            Some((_, answer)) if entry.called <= returned => {
                if M::is_pure(&entry.op, Some(answer)) {
                    None
                } else {
                    open(entry)
                }
            }
            Some(_) => Some(entry.clone()),
        };
        let others = trace.iter().enumerate().filter(|(at, _)| *at != position);
        let others = others.filter_map(|(at, entry)| Some((at, count(entry)?)));
        let (positions, entries) = std::iter::once((position, base)).chain(others).unzip();
        Suffix { entries, positions }
    }

    /// Puts the base first in a core, as a completed operation, because it shows the starting state.
    pub(crate) fn with_base_first(mut core: Counterexample) -> Counterexample {
        core.answered.retain(|&at| at != 0);
        core.open.retain(|&at| at != 0);
        core.answered.insert(0, 0);
        core
    }

    /// Whether the suffix is found non-linearizable within the limits.
    pub(crate) fn fails<M: Model<Op = Call, Ret = Answer> + Default>(&self, limits: &Limits<'_>) -> bool {
        matches!(linear::decide(&M::default(), &self.entries, limits).0, linear::Decision::NoOrder(_))
    }
}

/// Returns the state of the key after a completed operation, if its result reveals it.
pub(crate) fn revealed_state<'a>(call: &'a Call, answer: &'a Answer) -> Option<Option<&'a Value>> {
    match (call, answer) {
        (Call::Write(value), _) | (Call::Cas { new: value, .. }, Answer::CasDone) => Some(Some(value)),
        (Call::Read, Answer::Value(value)) => Some(value.as_ref()),
        (Call::Cas { .. }, Answer::CasFailed(Some(found))) => Some(Some(found)),
        (Call::Delete, _) | (Call::Cas { .. }, Answer::CasFailedAbsent) => Some(None),
        (Call::Read | Call::Append(_) | Call::Cas { .. } | Call::Txn(_), _) => None,
    }
}

/// Converts an operation to a write or delete of the state that it reveals.
pub(crate) fn as_blind_write(entry: &KeyEntry) -> Option<KeyEntry> {
    let (ns, answer) = entry.returned.as_ref()?;
    let state = revealed_state(&entry.op, answer)?;
    let op = state.map_or(Call::Delete, |value| Call::Write(value.clone()));
    Some(Entry { op, called: entry.called, returned: Some((*ns, Answer::Done)) })
}

/// Returns the non-linearizable suffix with the latest base, if any. `bases` pairs positions with blind
/// writes.
pub(crate) fn shortest_failing_suffix<M: Model<Op = Call, Ret = Answer> + Default>(
    trace: &[KeyEntry],
    mut bases: Vec<(usize, KeyEntry)>,
    limits: &Limits<'_>,
) -> Option<Suffix> {
    bases.cold_sort_by_key(|(_, base)| base.called);
    // A shorter suffix is less likely to contain the violation, so bisection finds nearly the last.
    let (mut low, mut high) = (0, bases.len());
    let mut best = None;
    while low < high {
        let middle = usize::midpoint(low, high);
        let (position, base) = bases[middle].clone();
        let suffix = Suffix::from_base::<M>(trace, position, base);
        if suffix.fails::<M>(limits) {
            best = Some(suffix);
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    best
}

/// A union-find structure over values.
#[derive(Default)]
struct UnionFind<'a> {
    positions: HashMap<Option<&'a Value>, usize>,
    parents: Vec<usize>,
}

impl<'a> UnionFind<'a> {
    fn position(&mut self, value: Option<&'a Value>) -> usize {
        let parents = &mut self.parents;
        *self.positions.entry(value).or_insert_with(|| {
            parents.push(parents.len());
            parents.len() - 1
        })
    }

    fn join(&mut self, one: Option<&'a Value>, other: &'a Value) -> usize {
        let (one, other) = (self.position(one), self.position(Some(other)));
        let (one, other) = (self.root(one), self.root(other));
        self.parents[one] = other;
        other
    }

    fn root(&mut self, mut position: usize) -> usize {
        while self.parents[position] != position {
            // Path halving.
            self.parents[position] = self.parents[self.parents[position]];
            position = self.parents[position];
        }
        position
    }
}

/// Removes as many of `count` parts as possible while `fails` holds, and returns the rest (delta debugging).
pub(crate) fn minimize_set(count: usize, mut fails: impl FnMut(&BTreeSet<usize>) -> bool) -> BTreeSet<usize> {
    let mut kept: BTreeSet<usize> = (0..count).collect();
    let mut size = count.div_ceil(2);
    let mut trials = 0;
    while size > 0 {
        let parts: Vec<usize> = kept.iter().copied().collect();
        for chunk in parts.chunks(size) {
            if trials == TRIALS_MAX {
                return kept;
            }
            trials += 1;
            let fewer: BTreeSet<usize> = kept.iter().copied().filter(|part| !chunk.contains(part)).collect();
            if !fewer.is_empty() && fails(&fewer) {
                kept = fewer;
            }
        }
        size = if size == 1 { 0 } else { size.div_ceil(2) };
    }
    kept
}

/// A key with only reads and appends of words: texts that end in their only comma or space.
pub(crate) struct Words<'a> {
    operations: Vec<&'a Operation>,
    /// The words, each once.
    words: Vec<&'a str>,
    /// The words that each operation appended or read.
    words_of: Vec<Vec<usize>>,
}

impl<'a> Words<'a> {
    /// Returns `None` if the key has other operations or too many words.
    pub(crate) fn of(operations: &[&'a Operation]) -> Option<Words<'a>> {
        let first = operations.iter().find_map(|operation| match &operation.call {
            Call::Append(word) => word.chars().last(),
            Call::Read | Call::Write(_) | Call::Cas { .. } | Call::Delete | Call::Txn(_) => None,
        });
        let separator = first.filter(|separator| [',', ' '].contains(separator))?;
        let mut all = Words { operations: operations.to_vec(), words: Vec::new(), words_of: Vec::new() };
        let mut positions: HashMap<&str, usize> = HashMap::new();
        let mut total = 0;
        for operation in operations {
            let text: &'a str = match (&operation.call, operation.answer()) {
                (Call::Append(word), _) if word.len() > 1 && word.find(separator) == Some(word.len() - 1) => {
                    word
                }
                (Call::Read, Some(Answer::Value(Some(value)))) => value,
                (Call::Read, _) => "",
                _ => return None,
            };
            let words = text.split_inclusive(separator).map(|word| {
                *positions.entry(word).or_insert_with(|| {
                    all.words.push(word);
                    all.words.len() - 1
                })
            });
            let words: Vec<usize> = words.collect();
            total += words.len();
            if total > WORDS_MAX {
                return None;
            }
            all.words_of.push(words);
        }
        Some(all)
    }

    /// The number of distinct words.
    pub(crate) fn count(&self) -> usize {
        self.words.len()
    }

    /// Returns the texts of the kept words.
    pub(crate) fn texts(&self, kept: &BTreeSet<usize>) -> Vec<Value> {
        kept.iter().map(|&word| Value::from(self.words[word])).collect()
    }

    /// The operations as if only these words had ever been appended.
    pub(crate) fn only(&self, kept: &BTreeSet<usize>) -> Vec<Operation> {
        let mut reduced = Vec::new();
        for (operation, words) in self.operations.iter().zip(&self.words_of) {
            let value: String =
                words.iter().filter(|word| kept.contains(word)).map(|&word| self.words[word]).collect();
            reduced.extend(erased(operation, value));
        }
        reduced
    }
}

/// Replaces the result of a read by `value`. Drops an append if `value` is empty.
fn erased(operation: &Operation, value: String) -> Option<Operation> {
    let mut operation = operation.clone();
    if let Call::Append(_) = operation.call {
        return (!value.is_empty()).then_some(operation);
    }
    if let Some((_, Outcome::Ok(Answer::Value(seen), _))) = &mut operation.returned {
        *seen = (!value.is_empty()).then(|| Value::from(value));
    }
    Some(operation)
}

/// Like [`Words::only`], for one operation and the words of a certificate.
pub(crate) fn only_words(operation: &Operation, kept: &[Value]) -> Option<Operation> {
    let separator = kept.first().and_then(|word| word.chars().last()).unwrap_or(',');
    let text: &str = match (&operation.call, operation.answer()) {
        (Call::Append(word), _) => word,
        (_, Some(Answer::Value(Some(value)))) => value,
        _ => "",
    };
    let pieces = text.split_inclusive(separator);
    let value = pieces.filter(|piece| kept.iter().any(|word| word.as_str() == *piece)).collect();
    erased(operation, value)
}

#[cfg(test)]
mod tests;
