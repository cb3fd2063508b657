//! The order of writes on a key where each result identifies a write: unique values, or lists of words.

use rayon::prelude::*;
use rustc_hash::FxHashMap;

use crate::check::fast::values::{PREFETCH, Values};
use crate::check::guarantees::{Guarantee, GuaranteeStatus};
use crate::cold_sort::ColdSort;
use crate::display::{Excerpts, Notation, describe_call, describe_observation, observed};
use crate::operation::{Answer, Call, ClientId, OpId, Operation};

/// The most newer writes that are counted for one stale read.
const NEWER_MAX: usize = 10_000;

/// The fewest operations that are worth a second thread.
const PARALLEL_MIN: usize = 1 << 15;

const NONE: u32 = u32::MAX;
const UNANSWERED: u64 = u64::MAX;

/// A stale read.
pub(crate) struct Stale {
    pub(crate) read: OpId,
    pub(crate) late_ns: u64,
    pub(crate) writes: usize,
    pub(crate) sentence: String,
}

/// The interval in which a write can have taken effect.
#[derive(Debug, Clone, Copy)]
struct Write {
    called_ns: u64,
    /// [`UNANSWERED`] if it may take effect at any later time.
    answered_ns: u64,
    /// Its client and id, or `None` for the initial state.
    writer: Option<(ClientId, OpId)>,
}

/// The fields of an operation for the guarantees. There may be millions, and each pass over them waits for memory, so
/// this is much smaller than an [`Operation`].
#[derive(Clone, Copy)]
struct Access {
    client: ClientId,
    /// The value that it observed, and the one that it is known to have written. Either may be [`NONE`].
    read: u32,
    written: u32,
    is_read: bool,
    invoked_ns: u64,
}

impl Access {
    fn of(operation: &Operation) -> Access {
        let is_read = matches!(operation.call, Call::Read);
        Access {
            client: operation.client,
            read: NONE,
            written: NONE,
            is_read,
            invoked_ns: operation.invoked_ns,
        }
    }

    /// Returns the values that it read and wrote, in that order.
    fn values(&self) -> impl DoubleEndedIterator<Item = usize> {
        [self.read, self.written].into_iter().filter(|value| *value != NONE).map(|value| value as usize)
    }
}

/// A key with its writes.
pub(crate) struct WriteOrder<'a> {
    operations: &'a [&'a Operation],
    /// The write of each value, where value 0 is the absent key. For lists, a value is the prefix up to a
    /// word.
    writes: Vec<Write>,
    /// One for each operation.
    accesses: Vec<Access>,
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
    // The first write decides, since each of the two gives up at a write of the other kind.
    match operations.iter().find(|operation| !matches!(operation.call, Call::Read)) {
        Some(Operation { call: Call::Append(_), .. }) => list_of(operations),
        _ => register_of(operations),
    }
}

fn write_of(operation: &Operation) -> Write {
    Write {
        called_ns: operation.invoked_ns,
        answered_ns: operation.answered_ns().unwrap_or(UNANSWERED),
        writer: Some((operation.client, operation.id)),
    }
}

const INITIAL: Write = Write { called_ns: 0, answered_ns: 0, writer: None };

fn number(value: usize) -> u32 {
    u32::try_from(value).expect("memory runs out before the numbers do")
}

fn register_of<'a>(operations: &'a [&'a Operation]) -> Option<WriteOrder<'a>> {
    let mut writes = Vec::with_capacity(operations.len() + 1);
    writes.push(INITIAL);
    let mut texts = Vec::with_capacity(operations.len());
    let mut accesses = Vec::with_capacity(operations.len());
    let mut is_inconclusive = false;
    for operation in operations {
        let mut access = Access::of(operation);
        let is_refused = matches!(operation.answer(), Some(Answer::CasFailed(_) | Answer::CasFailedAbsent));
        match &operation.call {
            Call::Append(_) => return None,
            _ if operation.is_failed() || is_refused => {}
            Call::Write(value) | Call::Cas { new: value, .. } => {
                if operation.answer().is_some() {
                    access.written = number(writes.len());
                }
                texts.push(value.as_str());
                writes.push(write_of(operation));
            }
            Call::Read => {}
            Call::Delete | Call::Txn(_) => return None,
        }
        is_inconclusive |= matches!(operation.call, Call::Cas { .. });
        accesses.push(access);
    }
    let values = Values::of_distinct(texts)?;
    let batches = accesses.par_chunks_mut(PREFETCH).zip(operations.par_chunks(PREFETCH));
    let batches = batches.with_min_len(PARALLEL_MIN / PREFETCH);
    let is_broken = batches
        .map(|(accesses, operations)| !identify_reads(accesses, operations, &values))
        .reduce(|| false, |one, other| one || other);
    Some(WriteOrder { operations, writes, accesses, is_ordered: false, is_broken, is_inconclusive })
}

/// Notes the value that each operation observed. Returns whether all of those were written.
fn identify_reads(accesses: &mut [Access], operations: &[&Operation], values: &Values<'_>) -> bool {
    values.prefetch(operations.iter().filter_map(|operation| Some(observed(operation)??.as_str())));
    let mut is_complete = true;
    for (access, operation) in accesses.iter_mut().zip(operations) {
        if let Some(seen) = observed(operation) {
            access.read = seen.map_or(0, |value| values.number(value).map_or(NONE, |number| number + 1));
            is_complete &= access.read != NONE;
        }
    }
    is_complete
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
        writes.push(write_of(operations[at]));
    }
    // Appends that were never read come after all that were.
    for (at, operation) in operations.iter().enumerate() {
        if matches!(operation.call, Call::Append(_))
            && operation.answer().is_some()
            && !numbers.contains_key(&at)
        {
            numbers.insert(at, writes.len());
            writes.push(write_of(operation));
        }
    }
    let accesses = operations.iter().enumerate().map(|(at, operation)| {
        if let Some(seen) = observed(operation) {
            let value = seen.map_or("", |value| value.as_str());
            let read = ends.binary_search(&value.len()).ok().filter(|_| longest.starts_with(value));
            is_broken |= read.is_none();
            return Access { read: read.map_or(NONE, number), ..Access::of(operation) };
        }
        let written = operation.answer().and(numbers.get(&at)).copied();
        Access { written: written.map_or(NONE, number), ..Access::of(operation) }
    });
    let accesses = accesses.collect();
    Some(WriteOrder { operations, writes, accesses, is_ordered: true, is_broken, is_inconclusive: false })
}

impl WriteOrder<'_> {
    /// Returns the number of reads whose write is identified.
    pub(crate) fn reads(&self) -> usize {
        self.accesses.iter().filter(|access| access.is_read && access.read != NONE).count()
    }

    /// Whether value `one` is certainly older than value `other`.
    fn is_older(&self, one: usize, other: usize) -> bool {
        if self.is_ordered || one == 0 {
            return one < other;
        }
        self.writes[one].answered_ns < self.writes[other].called_ns
    }

    /// Decides whether the key is sequentially consistent.
    pub(crate) fn sequential(&self) -> GuaranteeStatus {
        if self.is_broken {
            return GuaranteeStatus::Broken;
        }
        let mut last: FxHashMap<ClientId, usize> = FxHashMap::default();
        // The key holds each value for one contiguous part of the order, so a client accesses values in that
        // order.
        let mut before = Vec::with_capacity(self.accesses.len());
        for (operation, access) in self.operations.iter().zip(&self.accesses) {
            for value in access.values() {
                let earlier = last.insert(access.client, value).unwrap_or(0);
                if earlier != value {
                    before.push((number(earlier), number(value)));
                }
                // The client read a value that it wrote only later.
                let is_early = value == access.read as usize
                    && self.writes[value]
                        .writer
                        .is_some_and(|(client, id)| client == access.client && id > operation.id);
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
    pub(crate) fn sessions(&self, notation: &Notation) -> Vec<(ClientId, Guarantee, String)> {
        let mut broken = Vec::new();
        let writer_of = |value: usize| self.writes[value].writer.map(|(client, _)| client);
        // The newest value that each client has read and written, with the position of the operation.
        let mut newest: FxHashMap<ClientId, [Option<(usize, usize)>; 2]> = FxHashMap::default();
        for (at, (&operation, access)) in self.operations.iter().zip(&self.accesses).enumerate() {
            let Some(value) = access.values().next() else { continue };
            let client = access.client;
            let [read, written] = newest.entry(client).or_default();
            if access.is_read {
                for (newer, guarantee) in
                    [(*read, Guarantee::MonotonicReads), (*written, Guarantee::ReadYourWrites)]
                {
                    let Some((newer, earlier)) = newer.filter(|&(newer, _)| self.is_older(value, newer))
                    else {
                        continue;
                    };
                    broken.push((
                        client,
                        guarantee,
                        self.after(operation, self.operations[earlier], notation),
                    ));
                    let writer = writer_of(newer).filter(|_| guarantee == Guarantee::MonotonicReads);
                    // The same client wrote both values, the older one first.
                    if writer.is_some() && writer == writer_of(value) {
                        broken.push((
                            client,
                            Guarantee::MonotonicWrites,
                            self.after(operation, self.operations[earlier], notation),
                        ));
                    }
                }
                if read.is_none_or(|(newest, _)| self.is_older(newest, value)) {
                    *read = Some((value, at));
                }
            } else if let Some(value) = access.values().next_back() {
                let is_newer = written.is_none_or(|(newest, _)| self.is_older(newest, value));
                if self.is_ordered && !is_newer {
                    let description = format!(
                        "{} took effect before an earlier write of {}",
                        describe_call(operation, notation),
                        notation.client(client)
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
    fn after(&self, read: &Operation, earlier: &Operation, notation: &Notation) -> String {
        let excerpts = Excerpts::of(&[read, earlier]);
        let description = match earlier.call {
            Call::Read => excerpts.describe_observation(earlier, notation),
            Call::Write(_) | Call::Append(_) | Call::Cas { .. } | Call::Delete | Call::Txn(_) => {
                format!(
                    "{} at {}",
                    excerpts.describe_call(earlier, notation),
                    notation.moment(earlier.invoked_ns)
                )
            }
        };
        format!("{} on {}, after {description}", excerpts.describe_observation(read, notation), read.key)
    }

    /// Returns the reads that miss a write acknowledged before their invocation.
    pub(crate) fn stale(&self, notation: &Notation) -> Vec<Stale> {
        // The writes by invocation time, and the earliest acknowledgement in each suffix of them.
        let mut by_call: Vec<usize> = (1..self.writes.len()).collect();
        if !self.is_ordered {
            by_call.sort_by_key(|&write| self.writes[write].called_ns);
        }
        let mut first_from = vec![u64::MAX; by_call.len() + 1];
        for (index, &write) in by_call.iter().enumerate().rev() {
            first_from[index] = first_from[index + 1].min(self.writes[write].answered_ns);
        }
        let calls_ns: Vec<u64> = by_call.iter().map(|&write| self.writes[write].called_ns).collect();
        let mut stale = Vec::new();
        // Reads see recent values, so each search starts where the previous one ended.
        let mut newer = 0;
        for (read, access) in self.operations.iter().zip(&self.accesses) {
            let Some(value) = access.values().next().filter(|_| access.is_read) else { continue };
            newer = match (self.is_ordered, self.writes[value].answered_ns) {
                (true, _) => value,
                (false, _) if value == 0 => 0,
                // No write can have begun after this one and ended before the read.
                (false, ns) if ns >= access.invoked_ns => continue,
                (false, ns) => count_until(&calls_ns, ns, newer),
            };
            if first_from[newer.min(by_call.len())] >= access.invoked_ns {
                continue;
            }
            let begun = by_call[newer..]
                .iter()
                .take(NEWER_MAX)
                .take_while(|&&write| self.is_ordered || self.writes[write].called_ns < read.invoked_ns);
            let missed = begun.map(|&write| self.writes[write].answered_ns);
            let writes = missed.filter(|&ns| ns < read.invoked_ns).count();
            let late_ns = read.invoked_ns - first_from[newer];
            let missed = match writes {
                0 | 1 => "a newer write".to_owned(),
                _ => format!("the first of {writes} newer writes"),
            };
            let sentence = format!(
                "{} on {}, {} after {missed} had been acknowledged",
                describe_observation(read, notation),
                read.key,
                notation.span(late_ns)
            );
            stale.push(Stale { read: read.id, late_ns, writes, sentence });
        }
        stale
    }
}

/// Returns the number of ascending times that are at most `end_ns`. This is fastest if `guess` is close to it.
fn count_until(times_ns: &[u64], end_ns: u64, guess: usize) -> usize {
    const NEAR: usize = 128;
    let is_counted = |time_ns: &u64| *time_ns <= end_ns;
    let low = guess.saturating_sub(NEAR);
    let high = times_ns.len().min(guess + NEAR);
    if times_ns[..low].last().is_none_or(is_counted) && !times_ns.get(high).is_some_and(is_counted) {
        low + times_ns[low..high].partition_point(is_counted)
    } else {
        times_ns.partition_point(is_counted)
    }
}

/// Whether the graph with these edges has a topological order that starts at 0.
fn is_acyclic(count: usize, before: &[(u32, u32)]) -> bool {
    let mut in_degrees = vec![0_u32; count];
    // The edges of each vertex form a linked list.
    let mut first_edge = vec![NONE; count];
    let mut next_edge = Vec::with_capacity(before.len());
    for (edge, &(one, other)) in before.iter().enumerate() {
        // The initial value precedes all others.
        if other == 0 {
            return false;
        }
        in_degrees[other as usize] += 1;
        next_edge.push(std::mem::replace(&mut first_edge[one as usize], number(edge)));
    }
    let mut free: Vec<usize> = (0..count).filter(|&vertex| in_degrees[vertex] == 0).collect();
    let mut placed = 0;
    while let Some(vertex) = free.pop() {
        placed += 1;
        let mut edge = first_edge[vertex] as usize;
        while let Some(&(_, other)) = before.get(edge) {
            let other = other as usize;
            edge = next_edge[edge] as usize;
            in_degrees[other] -= 1;
            if in_degrees[other] == 0 {
                free.push(other);
            }
        }
    }
    placed == count
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_does_not_depend_on_the_guess() {
        let times_ns = Vec::from_iter((0..400).map(|at| 1 + at / 3 * 2));
        for end_ns in 0..270 {
            let expected = times_ns.iter().filter(|time_ns| **time_ns <= end_ns).count();
            assert!(
                (0..=times_ns.len()).all(|guess| count_until(&times_ns, end_ns, guess) == expected),
                "{end_ns}"
            );
        }
    }
}
