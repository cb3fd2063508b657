//! A counter.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use stateright::semantics::SequentialSpec;

use crate::linear::{Entry, Model, Trace, step_of_spec};

/// The sum so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Counter(pub i64);

/// An operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum CounterOp {
    /// Adds an amount. Returns [`CounterRet::Done`].
    Add(i64),
    /// Reads the sum. Returns [`CounterRet::Sum`].
    Read,
}

/// The result of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum CounterRet {
    /// The operation succeeded.
    Done,
    /// The sum.
    Sum(i64),
}

impl SequentialSpec for Counter {
    type Op = CounterOp;
    type Ret = CounterRet;

    fn invoke(&mut self, op: &CounterOp) -> CounterRet {
        match op {
            CounterOp::Add(amount) => {
                self.0 = self.0.wrapping_add(*amount);
                CounterRet::Done
            }
            CounterOp::Read => CounterRet::Sum(self.0),
        }
    }
}

impl Model for Counter {
    type Op = CounterOp;
    type Ret = CounterRet;

    fn step(&self, op: &CounterOp, ret: Option<&CounterRet>) -> Option<Self> {
        step_of_spec(self, op, ret)
    }

    fn is_pure(op: &CounterOp, _ret: Option<&CounterRet>) -> bool {
        matches!(op, CounterOp::Read | CounterOp::Add(0))
    }

    /// Decides a counter whose adds all have the same amount, without a search.
    fn at_once(&self, trace: &Trace<Self>) -> Option<Result<Vec<usize>, usize>> {
        let amounts = trace.iter().filter_map(|entry| match entry.op {
            CounterOp::Add(amount) => Some(amount),
            CounterOp::Read => None,
        });
        let amount = amounts.clone().next().unwrap_or(1);
        let is_uniform = amount > 0 && amounts.clone().all(|other| other == amount);
        // Without overflow, a sum determines the number of adds.
        let sum_max = i64::try_from(amounts.count()).ok()?.checked_mul(amount)?.checked_add(self.0)?;
        (is_uniform && self.0 >= 0).then(|| Steps::of(self.0, amount, sum_max, trace)?.in_order())
    }
}

type EntryOf = Entry<CounterOp, CounterRet>;

/// Assigns adds to positions. A read reveals how many adds precede it, but not which. The n-th add follows
/// all reads of a count below n and precedes all others. Its *gap* lasts from the latest call of the former
/// to the earliest return of the latter. Both ends of the gaps ascend, so each add fits a contiguous range of
/// gaps. Of the adds that were called in time, each gap takes the one that returned first, since any other
/// can wait longer.
struct Steps<'a> {
    trace: &'a [EntryOf],
    /// The reads of each count, by ascending call.
    reads: Vec<Vec<usize>>,
    /// The latest call among the reads of this count or less.
    called: Vec<u64>,
    /// The earliest return among the reads of this count or more, and the read's index.
    returned: Vec<(u64, usize)>,
}

impl<'a> Steps<'a> {
    /// Fails with the index of a read whose sum is unreachable.
    fn of(initial: i64, amount: i64, sum_max: i64, trace: &'a [EntryOf]) -> Result<Self, usize> {
        let mut reads: Vec<Vec<usize>> = vec![Vec::new()];
        for (at, entry) in trace.iter().enumerate() {
            let sum = match (entry.op, &entry.returned) {
                (_, None) | (CounterOp::Add(_), Some((_, CounterRet::Done))) => continue,
                (CounterOp::Read, Some((_, CounterRet::Sum(sum)))) => *sum,
                (_, Some(_)) => return Err(at),
            };
            let added = sum.checked_sub(initial).filter(|added| sum <= sum_max && added % amount == 0);
            let count = added.and_then(|added| usize::try_from(added / amount).ok()).ok_or(at)?;
            reads.resize(reads.len().max(count + 1), Vec::new());
            reads[count].push(at);
        }
        reads.iter_mut().for_each(|reads| reads.sort_by_key(|&at| trace[at].called));
        let mut called = vec![0; reads.len()];
        let mut returned = vec![(u64::MAX, usize::MAX); reads.len()];
        let mut latest = 0;
        for (count, reads) in reads.iter().enumerate() {
            latest = reads.last().map_or(latest, |&at| latest.max(trace[at].called));
            called[count] = latest;
        }
        let mut first = (u64::MAX, usize::MAX);
        for (count, reads) in reads.iter().enumerate().rev() {
            first = reads.iter().map(|&at| (end(&trace[at]), at)).min().map_or(first, |own| first.min(own));
            returned[count] = first;
        }
        Ok(Steps { trace, reads, called, returned })
    }

    fn in_order(self) -> Result<Vec<usize>, usize> {
        let is_add = |at: &usize| self.trace[*at].op != CounterOp::Read;
        let mut adds: Vec<usize> = (0..self.trace.len()).filter(is_add).collect();
        adds.sort_by_key(|&at| self.trace[at].called);
        let mut adds = adds.into_iter().peekable();
        let mut waiting: BinaryHeap<Reverse<(u64, usize)>> = BinaryHeap::new();
        // The adds that precede some read, each with a possible linearization time.
        let mut placed: Vec<(u64, usize)> = Vec::new();
        for count in 1..self.reads.len() {
            let (from, (to, reader)) = (self.called[count - 1], self.returned[count]);
            while let Some(at) = adds.next_if(|&at| self.trace[at].called <= to) {
                waiting.push(Reverse((end(&self.trace[at]), at)));
            }
            let Some(Reverse((returned, at))) = waiting.pop().filter(|_| from <= to) else {
                return Err(reader);
            };
            if returned < from {
                return Err(at);
            }
            placed.push((from.max(self.trace[at].called), at));
        }
        let all_reads = self.called[self.called.len() - 1];
        let answered = |at: &usize| self.trace[*at].returned.is_some();
        let mut late: Vec<usize> =
            waiting.into_iter().map(|Reverse((_, at))| at).chain(adds).filter(answered).collect();
        if let Some(&at) = late.iter().find(|&&at| end(&self.trace[at]) < all_reads) {
            return Err(at);
        }
        placed.sort_unstable();
        late.sort_by_key(|&at| self.trace[at].called);
        let mut placed = placed.into_iter().map(|(_, at)| at);
        let steps = self.reads.into_iter().flat_map(|reads| reads.into_iter().chain(placed.next()));
        Ok(steps.chain(late).collect())
    }
}

/// Returns the time of the completion.
fn end(entry: &EntryOf) -> u64 {
    entry.returned.as_ref().map_or(u64::MAX, |(time, _)| entry.called.max(*time))
}
