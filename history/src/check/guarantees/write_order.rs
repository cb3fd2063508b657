//! The order of writes on a key where each result identifies a write: unique values, or lists of words.

use rayon::prelude::*;
use rustc_hash::FxHashMap;

use crate::check::guarantees::{Guarantee, GuaranteeStatus};
use crate::cold_sort::ColdSort;
use crate::display::{Excerpts, describe_call, describe_observation, moment, observed, span};
use crate::operation::{Answer, Call, ClientId, Operation, Value};

/// The most newer writes that are counted for one stale read.
const NEWER_MAX: usize = 10_000;

/// The fewest operations that are worth a second thread.
const PARALLEL_MIN: usize = 1 << 15;

/// A stale read.
pub(crate) struct Stale {
    pub(crate) late_ns: u64,
    pub(crate) writes: usize,
    pub(crate) sentence: String,
}

/// The interval in which a write can have taken effect.
#[derive(Debug, Clone, Copy)]
struct Write {
    called_ns: u64,
    /// `None`: it may take effect at any later time.
    answered_ns: Option<u64>,
    /// The position of its operation, or `None` for the initial state.
    at: Option<usize>,
}

/// The values that one operation read and wrote. Inline, because there may be millions.
#[derive(Default)]
struct Accesses {
    values: [usize; 2],
    count: usize,
}

impl Accesses {
    fn of(value: Option<usize>) -> Accesses {
        Accesses { values: [value.unwrap_or(0), 0], count: value.is_some().into() }
    }

    fn push(&mut self, value: usize) {
        self.values[self.count] = value;
        self.count += 1;
    }
}

impl std::ops::Deref for Accesses {
    type Target = [usize];

    fn deref(&self) -> &[usize] {
        &self.values[..self.count]
    }
}

/// A key with its writes.
pub(crate) struct WriteOrder<'a> {
    operations: &'a [&'a Operation],
    /// The write of each value, where value 0 is the absent key. For lists, a value is the prefix up to a
    /// word.
    writes: Vec<Write>,
    /// The values that each operation read and wrote, in order.
    accesses: Vec<Accesses>,
    /// Whether the numbers give the order of the values, as for lists. For registers only timestamps do.
    is_ordered: bool,
    /// Whether a value has no possible writer, or the observed order contradicts itself.
    is_broken: bool,
    /// Whether there are compare-and-sets, so that an order of the values need not yield one of the
    /// operations.
    is_inconclusive: bool,
}

/// Returns `None` if the values do not identify their writes.
pub(crate) fn write_order_of<'a>(operations: &'a [&'a Operation]) -> Option<WriteOrder<'a>> {
    let has = |wanted: fn(&Call) -> bool| operations.iter().any(|operation| wanted(&operation.call));
    if has(|call| matches!(call, Call::Append(_))) { list_of(operations) } else { register_of(operations) }
}

fn write_of(at: usize, operation: &Operation) -> Write {
    Write { called_ns: operation.invoked_ns, answered_ns: operation.answered_ns(), at: Some(at) }
}

const INITIAL: Write = Write { called_ns: 0, answered_ns: Some(0), at: None };

fn register_of<'a>(operations: &'a [&'a Operation]) -> Option<WriteOrder<'a>> {
    let mut writes = vec![INITIAL];
    let mut numbers: FxHashMap<&str, usize> = FxHashMap::default();
    numbers.reserve(operations.len() / 2);
    for (at, operation) in operations.iter().enumerate() {
        let is_refused = matches!(operation.answer(), Some(Answer::CasFailed(_) | Answer::CasFailedAbsent));
        match &operation.call {
            _ if operation.is_failed() || is_refused => {}
            Call::Write(value) | Call::Cas { new: value, .. } => {
                if numbers.insert(value, writes.len()).is_some() {
                    return None;
                }
                writes.push(write_of(at, operation));
            }
            Call::Read => {}
            Call::Delete | Call::Append(_) | Call::Txn(_) => return None,
        }
    }
    let mut is_broken = false;
    let mut is_inconclusive = false;
    let mut next_write = 1;
    let number = |seen: Option<&Value>| seen.map_or(Some(0), |value| numbers.get(value.as_str()).copied());
    let reads = operations.par_iter().with_min_len(PARALLEL_MIN);
    let mut accesses: Vec<Accesses> = reads.map(|op| Accesses::of(observed(op).and_then(number))).collect();
    for (at, (operation, accesses)) in operations.iter().zip(&mut accesses).enumerate() {
        is_broken |= accesses.is_empty() && observed(operation).is_some();
        if writes.get(next_write).is_some_and(|write| write.at == Some(at)) {
            if operation.answer().is_some() {
                accesses.push(next_write);
            }
            next_write += 1;
        }
        is_inconclusive |= matches!(operation.call, Call::Cas { .. });
    }
    Some(WriteOrder { operations, writes, accesses, is_ordered: false, is_broken, is_inconclusive })
}

fn list_of<'a>(operations: &'a [&'a Operation]) -> Option<WriteOrder<'a>> {
    let mut appends: FxHashMap<&str, usize> = FxHashMap::default();
    for (at, operation) in operations.iter().enumerate() {
        match &operation.call {
            Call::Read => {}
            Call::Append(word) if word.find(',').is_some_and(|at| at + 1 == word.len()) => {
                if appends.insert(word, at).is_some() {
                    return None;
                }
            }
            Call::Append(_) | Call::Write(_) | Call::Cas { .. } | Call::Delete | Call::Txn(_) => return None,
        }
    }
    let values =
        || operations.iter().filter_map(|operation| observed(operation)?.map(|value| value.as_str()));
    let longest = values().max_by_key(|value| value.len()).unwrap_or_default();
    let mut writes = vec![INITIAL];
    let mut numbers: FxHashMap<usize, usize> = FxHashMap::default();
    // The length of the value after each word.
    let mut ends = vec![0];
    let mut is_broken = false;
    for word in longest.split_inclusive(',') {
        let append = appends.get(word).filter(|&&at| !operations[at].is_failed());
        let Some(&at) = append.filter(|&&at| !numbers.contains_key(&at)) else {
            is_broken = true;
            break;
        };
        numbers.insert(at, writes.len());
        ends.push(ends[ends.len() - 1] + word.len());
        writes.push(write_of(at, operations[at]));
    }
    // Appends that were never read come after all that were.
    for (at, operation) in operations.iter().enumerate() {
        if matches!(operation.call, Call::Append(_))
            && operation.answer().is_some()
            && !numbers.contains_key(&at)
        {
            numbers.insert(at, writes.len());
            writes.push(write_of(at, operation));
        }
    }
    let accesses = operations.iter().enumerate().map(|(at, operation)| {
        if let Some(seen) = observed(operation) {
            let value = seen.map_or("", |value| value.as_str());
            let number = ends.binary_search(&value.len()).ok().filter(|_| longest.starts_with(value));
            is_broken |= number.is_none();
            return Accesses::of(number);
        }
        Accesses::of(operation.answer().and(numbers.get(&at)).copied())
    });
    let accesses = accesses.collect();
    Some(WriteOrder { operations, writes, accesses, is_ordered: true, is_broken, is_inconclusive: false })
}

impl WriteOrder<'_> {
    /// Returns the number of reads whose write is identified.
    pub(crate) fn reads(&self) -> usize {
        let read = |(operation, accesses): &(&&Operation, &Accesses)| {
            operation.call == Call::Read && !accesses.is_empty()
        };
        self.operations.iter().zip(&self.accesses).filter(read).count()
    }

    /// Whether value `one` is certainly older than value `other`.
    fn is_older(&self, one: usize, other: usize) -> bool {
        if self.is_ordered || one == 0 {
            return one < other;
        }
        self.writes[one].answered_ns.is_some_and(|ns| ns < self.writes[other].called_ns)
    }

    /// Decides whether the key is sequentially consistent.
    pub(crate) fn sequential(&self) -> GuaranteeStatus {
        if self.is_broken {
            return GuaranteeStatus::Broken;
        }
        let mut last: FxHashMap<ClientId, usize> = FxHashMap::default();
        // The key holds each value for one contiguous part of the order, so a client accesses values in that
        // order.
        let mut before = Vec::new();
        for (operation, accesses) in self.operations.iter().zip(&self.accesses) {
            for &value in accesses.iter() {
                let earlier = last.insert(operation.client, value).unwrap_or(0);
                if earlier != value {
                    before.push((earlier, value));
                }
                // The client read a value that it wrote only later.
                let is_early = self.writes[value].at.is_some_and(|at| {
                    let write = self.operations[at];
                    write.client == operation.client && write.id > operation.id
                });
                if is_early {
                    return GuaranteeStatus::Broken;
                }
            }
        }
        let is_consistent = match self.is_ordered {
            true => before.iter().all(|(one, other)| one < other),
            false => is_acyclic(self.writes.len(), &before),
        };
        match is_consistent {
            false => GuaranteeStatus::Broken,
            true if self.is_inconclusive => GuaranteeStatus::Unknown,
            true => GuaranteeStatus::Kept,
        }
    }

    /// Returns the violated session guarantees with their descriptions, ordered by client.
    pub(crate) fn sessions(&self) -> Vec<(ClientId, Guarantee, String)> {
        let mut broken = Vec::new();
        let writer_of = |value: usize| self.writes[value].at.map(|at| self.operations[at].client);
        // The newest value that each client has read and written, with the position of the operation.
        let mut newest: FxHashMap<ClientId, [Option<(usize, usize)>; 2]> = FxHashMap::default();
        for (at, &operation) in self.operations.iter().enumerate() {
            let Some(&value) = self.accesses[at].first() else { continue };
            let client = operation.client;
            let [read, written] = newest.entry(client).or_default();
            if matches!(operation.call, Call::Read) {
                for (newer, guarantee) in
                    [(*read, Guarantee::MonotonicReads), (*written, Guarantee::ReadYourWrites)]
                {
                    let Some((newer, earlier)) = newer.filter(|&(newer, _)| self.is_older(value, newer))
                    else {
                        continue;
                    };
                    broken.push((client, guarantee, self.after(operation, self.operations[earlier])));
                    let writer = writer_of(newer).filter(|_| guarantee == Guarantee::MonotonicReads);
                    // The same client wrote both values, the older one first.
                    if writer.is_some() && writer == writer_of(value) {
                        broken.push((
                            client,
                            Guarantee::MonotonicWrites,
                            self.after(operation, self.operations[earlier]),
                        ));
                    }
                }
                if read.is_none_or(|(newest, _)| self.is_older(newest, value)) {
                    *read = Some((value, at));
                }
            } else if let Some(&value) = self.accesses[at].last() {
                let is_newer = written.is_none_or(|(newest, _)| self.is_older(newest, value));
                if self.is_ordered && !is_newer {
                    let description = format!(
                        "{} took effect before an earlier write of {client}",
                        describe_call(operation)
                    );
                    broken.push((client, Guarantee::MonotonicWrites, description));
                } else {
                    *written = Some((value, at));
                }
            }
        }
        broken.cold_sort_by_key(|(client, ..)| *client);
        broken
    }

    /// Describes a violation: `c4 read "a" at 12.550 s, after the write of "b" by c4 at 12.500 s`.
    fn after(&self, read: &Operation, earlier: &Operation) -> String {
        let excerpts = Excerpts::of(&[read, earlier]);
        let description = match earlier.call {
            Call::Read => excerpts.describe_observation(earlier),
            Call::Write(_) | Call::Append(_) | Call::Cas { .. } | Call::Delete | Call::Txn(_) => {
                format!("{} at {}", excerpts.describe_call(earlier), moment(earlier.invoked_ns))
            }
        };
        format!("{} on {}, after {description}", excerpts.describe_observation(read), read.key)
    }

    /// Returns the reads that miss a write acknowledged before their invocation.
    pub(crate) fn stale(&self) -> Vec<Stale> {
        // The writes by invocation time, and the earliest acknowledgement in each suffix of them.
        let mut by_call: Vec<usize> = (1..self.writes.len()).collect();
        if !self.is_ordered {
            by_call.sort_by_key(|&write| self.writes[write].called_ns);
        }
        let mut first_from = vec![u64::MAX; by_call.len() + 1];
        for (index, &write) in by_call.iter().enumerate().rev() {
            first_from[index] = first_from[index + 1].min(self.writes[write].answered_ns.unwrap_or(u64::MAX));
        }
        let calls_ns: Vec<u64> = by_call.iter().map(|&write| self.writes[write].called_ns).collect();
        let mut stale = Vec::new();
        for (read, accesses) in self.operations.iter().zip(&self.accesses) {
            let (Call::Read, Some(&value)) = (&read.call, accesses.first()) else { continue };
            let newer = match (self.is_ordered, self.writes[value].answered_ns) {
                (true, _) => value,
                (false, _) if value == 0 => 0,
                (false, Some(ns)) => calls_ns.partition_point(|&called_ns| called_ns <= ns),
                (false, None) => continue,
            };
            if first_from[newer.min(by_call.len())] >= read.invoked_ns {
                continue;
            }
            let begun = by_call[newer..]
                .iter()
                .take(NEWER_MAX)
                .take_while(|&&write| self.is_ordered || self.writes[write].called_ns < read.invoked_ns);
            let missed = begun.filter_map(|&write| self.writes[write].answered_ns);
            let writes = missed.filter(|&ns| ns < read.invoked_ns).count();
            let late_ns = read.invoked_ns - first_from[newer];
            let missed = match writes {
                0 | 1 => "a newer write".to_owned(),
                _ => format!("the first of {writes} newer writes"),
            };
            let sentence = format!(
                "{} on {}, {} after {missed} had been acknowledged",
                describe_observation(read),
                read.key,
                span(late_ns)
            );
            stale.push(Stale { late_ns, writes, sentence });
        }
        stale
    }
}

/// Whether the graph with these edges has a topological order that starts at 0.
fn is_acyclic(count: usize, before: &[(usize, usize)]) -> bool {
    let mut in_degrees = vec![0_usize; count];
    // The edges of each vertex form a linked list.
    let (mut first_edge, mut next_edge) = (vec![usize::MAX; count], Vec::with_capacity(before.len()));
    for (edge, &(one, other)) in before.iter().enumerate() {
        // The initial value precedes all others.
        if other == 0 {
            return false;
        }
        in_degrees[other] += 1;
        next_edge.push(std::mem::replace(&mut first_edge[one], edge));
    }
    let mut free: Vec<usize> = (0..count).filter(|&number| in_degrees[number] == 0).collect();
    let mut placed = 0;
    while let Some(number) = free.pop() {
        placed += 1;
        let mut edge = first_edge[number];
        while let Some(&(_, other)) = before.get(edge) {
            edge = next_edge[edge];
            in_degrees[other] -= 1;
            if in_degrees[other] == 0 {
                free.push(other);
            }
        }
    }
    placed == count
}
