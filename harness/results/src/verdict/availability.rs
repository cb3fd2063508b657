//! Computes availability around each fault from the history. docs/verdicts.md defines the metrics.
//!
//! A shard counts as unavailable only while it has a request pending, or for up to [`PAUSE_NS_MAX`] after an
//! unsuccessful one.

pub(crate) mod split;

use std::collections::BTreeMap;

use ordeal_client::wire::{ShardId, shard_of};
use ordeal_history::{History, Operation, Outcome};

use super::metrics::window_of;
use crate::artifacts::{Event, FaultSpan, FaultUnavailability, Unavailability, Wait, spans};

/// A longer pause between two operations on a shard means that clients were busy elsewhere.
const PAUSE_NS_MAX: u64 = 1_000_000_000;
/// The length of the window before a fault that gives the baseline throughput.
const BEFORE_NS: u64 = 2_000_000_000;
/// The shortest usable baseline window, for faults just after the clients start.
const BEFORE_NS_MIN: u64 = 200_000_000;
/// The fewest successes in a usable baseline. Smaller counts are mostly noise.
const BEFORE_SUCCESSES_MIN: usize = 10;
/// The shortest window for lost throughput. A leadership transfer is instantaneous, but its cost is not.
const LOST_NS_MIN: u64 = 1_000_000_000;
/// The length of the window in which throughput must be normal again.
const NORMAL_NS: u64 = 500_000_000;
/// The share of the baseline that counts as normal, in thousandths.
const NORMAL_PERMILLE: u64 = 900;

/// The times and outcomes of requests by shard: all that the metrics need, in 24 bytes per operation.
#[derive(Debug, Default)]
pub struct RequestLog {
    shards: BTreeMap<u32, Shard>,
}

/// Operations on one shard.
#[derive(Debug, Default)]
struct Shard {
    /// In order of invocation, once sorted.
    requests: Vec<Request>,
    /// The completion times of successful requests, ascending.
    successes: Vec<u64>,
    /// The longest duration of a request that returned.
    longest_ns: u64,
    /// The invocation time of the first request that never returned.
    endless: Option<u64>,
}

#[derive(Debug, Clone, Copy)]
struct Request {
    called_ns: u64,
    /// `u64::MAX` if the request never returned.
    ended_ns: u64,
    is_success: bool,
}

/// An interval in which a shard had requests.
#[derive(Debug, Clone, Copy)]
struct Interval {
    from_ns: u64,
    until_ns: u64,
}

/// The recovery of the shards after a fault.
#[derive(Debug, Clone, Copy)]
struct Recovery {
    longest: Wait,
    /// When the last shard recovered. A wait starts with a request, which may come shortly after the fault
    /// ends.
    over_ns: u64,
}

impl RequestLog {
    /// Adds the operations of a history, which may cover only some of the keys.
    pub fn add(&mut self, history: &History, shards: u32) {
        for operation in &history.operations {
            self.add_operation(operation, shards);
        }
    }

    /// Adds the requests of another log.
    pub fn join(&mut self, other: RequestLog) {
        for (number, shard) in other.shards {
            self.shards.entry(number).or_default().requests.extend(shard.requests);
        }
    }

    /// Returns the metrics of every fault that began while clients were running.
    #[must_use]
    pub fn of_run(self, events: &[Event]) -> Vec<FaultUnavailability> {
        let requests = || self.shards.values().flat_map(|shard| &shard.requests);
        let ends = |request: &Request| {
            if request.ended_ns == u64::MAX { request.called_ns } else { request.ended_ns }
        };
        let first_ns = requests().map(|request| request.called_ns).min().unwrap_or(0);
        let window = window_of(events, first_ns, requests().map(ends).max().unwrap_or(first_ns));
        self.around(&spans(events), window)
    }

    fn add_operation(&mut self, operation: &Operation, shards: u32) {
        let ShardId(number) = shard_of(operation.key.as_bytes(), shards.max(1));
        let shard = self.shards.entry(number).or_default();
        shard.requests.push(Request {
            called_ns: operation.invoked_ns,
            ended_ns: operation.returned.as_ref().map_or(u64::MAX, |(ns, _)| *ns),
            is_success: matches!(operation.returned, Some((_, Outcome::Ok(..)))),
        });
    }

    /// Returns the metrics of the faults that began within a window, given in nanoseconds of the run.
    fn around(mut self, spans: &[FaultSpan], (from_ns, until_ns): (u64, u64)) -> Vec<FaultUnavailability> {
        self.shards.values_mut().for_each(Shard::sort);
        let mut all: Vec<Request> = self.shards.values().flat_map(|shard| &shard.requests).copied().collect();
        all.sort_unstable_by_key(|request| request.called_ns);
        let mut successes: Vec<u64> =
            self.shards.values().flat_map(|shard| &shard.successes).copied().collect();
        successes.sort_unstable();
        let measurements = Measurements {
            shards: &self.shards,
            earliest_success: earliest_success(&all),
            called: all.iter().map(|request| request.called_ns).collect(),
            successes,
            from_ns,
            until_ns,
        };
        let began = |span: &&FaultSpan| (from_ns..until_ns).contains(&span.applied_ns());
        spans.iter().filter(began).map(|span| measurements.fault(span, spans)).collect()
    }
}

/// Returns, for each request, the earliest success among it and all later requests.
fn earliest_success(requests: &[Request]) -> Vec<u64> {
    let mut earliest_success = vec![u64::MAX; requests.len()];
    let mut first = u64::MAX;
    for (at, request) in requests.iter().enumerate().rev() {
        if request.is_success {
            first = first.min(request.ended_ns);
        }
        earliest_success[at] = first;
    }
    earliest_success
}

/// The data from which the metrics of each fault are computed.
struct Measurements<'a> {
    shards: &'a BTreeMap<u32, Shard>,
    /// The invocation times in ascending order; `earliest_success` has the earliest success from each one on.
    called: Vec<u64>,
    earliest_success: Vec<u64>,
    /// The completion times of successful requests on all shards.
    successes: Vec<u64>,
    /// The window in which clients were running.
    from_ns: u64,
    until_ns: u64,
}

impl Measurements<'_> {
    fn fault(&self, span: &FaultSpan, all: &[FaultSpan]) -> FaultUnavailability {
        let began_ns = span.applied_ns();
        let ended_ns = span.undone_ns().filter(|&ns| ns < self.until_ns).map(|ns| ns.max(began_ns));
        let before = self.before(began_ns);
        let recovery = ended_ns.and_then(|ended_ns| self.recover(ended_ns));
        let normal = ended_ns.and_then(|ended_ns| self.normal(ended_ns, before?));
        let effect_ns = match ended_ns {
            None => self.until_ns,
            Some(ended_ns) => {
                let recovered_ns = recovery.map_or(ended_ns, |recovery| recovery.over_ns);
                let normal_ns = ended_ns + normal.map_or(0, |normal| normal.ns);
                recovered_ns.max(normal_ns).max(began_ns + LOST_NS_MIN).min(self.until_ns)
            }
        };
        let others =
            all.iter().filter(|other| other.fault != span.fault && other.in_force(began_ns, effect_ns));
        FaultUnavailability {
            fault: span.fault,
            kind: span.kind.category(),
            name: span.name.clone(),
            began_ns,
            ended_ns,
            metrics: Unavailability {
                first: Some(self.first(began_ns)),
                gap: self.gap(began_ns, effect_ns),
                lost_permille: before.map(|before| self.lost(began_ns, ended_ns, before)),
                recover: recovery.map(|recovery| recovery.longest),
                normal,
            },
            concurrent: others.map(|other| other.fault).take(FaultUnavailability::CONCURRENT_MAX).collect(),
        }
    }

    /// Returns the time to the first success of a request invoked after the fault began. A reply that was
    /// already in flight proves nothing.
    fn first(&self, began_ns: u64) -> Wait {
        let at = self.called.partition_point(|&called_ns| called_ns < began_ns);
        match self.earliest_success.get(at) {
            Some(&ns) if ns <= self.until_ns => Wait { ns: ns - began_ns, at_least: false, shard: None },
            _ => Wait { ns: self.until_ns - began_ns, at_least: true, shard: None },
        }
    }

    /// Returns the number of a shard, unless it is the only one.
    fn label(&self, shard: u32) -> Option<u32> {
        if self.shards.len() > 1 { Some(shard) } else { None }
    }

    fn gap(&self, began_ns: u64, effect_ns: u64) -> Option<Wait> {
        let of_shards = self.shards.iter().filter_map(|(&number, shard)| {
            Some(Wait { shard: self.label(number), ..shard.gap(began_ns, effect_ns)? })
        });
        of_shards.max_by_key(|wait| (wait.ns, wait.at_least))
    }

    fn recover(&self, ended_ns: u64) -> Option<Recovery> {
        let of_shards = self.shards.iter().filter_map(|(&number, shard)| {
            let Recovery { longest, over_ns } = shard.recover(ended_ns, self.until_ns)?;
            Some(Recovery { longest: Wait { shard: self.label(number), ..longest }, over_ns })
        });
        of_shards.reduce(|a, b| {
            let longest = [a.longest, b.longest].into_iter().max_by_key(|wait| (wait.ns, wait.at_least));
            Recovery { longest: longest.unwrap_or(a.longest), over_ns: a.over_ns.max(b.over_ns) }
        })
    }

    /// Returns the baseline: the successes just before a fault and the length of that window, or `None` if
    /// there are too few.
    fn before(&self, began_ns: u64) -> Option<(u64, u64)> {
        let from_ns = began_ns.saturating_sub(BEFORE_NS).max(self.from_ns);
        let count = self.count(from_ns, began_ns);
        let length_ns = began_ns.saturating_sub(from_ns);
        let is_usable = length_ns >= BEFORE_NS_MIN && count >= BEFORE_SUCCESSES_MIN;
        is_usable.then_some((count as u64, length_ns))
    }

    /// Returns the lost share of the baseline throughput, in thousandths.
    fn lost(&self, began_ns: u64, ended_ns: Option<u64>, (count, length_ns): (u64, u64)) -> u64 {
        let until_ns = ended_ns.unwrap_or(self.until_ns).max(began_ns + LOST_NS_MIN).min(self.until_ns);
        let expected = u128::from(count) * u128::from(until_ns - began_ns);
        let actual = self.count(began_ns, until_ns) as u128 * u128::from(length_ns);
        let lost = (expected.saturating_sub(actual) * 1_000).checked_div(expected).unwrap_or(0);
        u64::try_from(lost).expect("at most 1000")
    }

    /// Returns the time until the first window of [`NORMAL_NS`] with nearly the baseline throughput. Such a
    /// window ends with a success.
    fn normal(&self, ended_ns: u64, (count, length_ns): (u64, u64)) -> Option<Wait> {
        let needed = u128::from(count) * u128::from(NORMAL_NS) * u128::from(NORMAL_PERMILLE);
        let needed = needed.div_ceil(u128::from(length_ns) * 1_000);
        let needed = usize::try_from(needed).ok()?.max(1);
        let after = &self.successes[self.successes.partition_point(|&ns| ns < ended_ns)..];
        let after = &after[..after.partition_point(|&ns| ns < self.until_ns)];
        // Find `needed` consecutive successes within one window, which may start as early as the end of the
        // fault.
        let normal = after.windows(needed).find_map(|row| {
            let last = row[needed - 1];
            let begins = last.saturating_sub(NORMAL_NS).max(ended_ns);
            (row[0] >= begins).then_some(begins)
        });
        Some(match normal {
            Some(begins) => Wait { ns: begins - ended_ns, at_least: false, shard: None },
            None => {
                let seen_ns = self.until_ns.saturating_sub(ended_ns).saturating_sub(NORMAL_NS);
                Wait { ns: seen_ns, at_least: true, shard: None }
            }
        })
    }

    fn count(&self, from_ns: u64, until_ns: u64) -> usize {
        let before = |moment: u64| self.successes.partition_point(|&ns| ns < moment);
        before(until_ns).saturating_sub(before(from_ns))
    }
}

impl Shard {
    fn sort(&mut self) {
        self.requests.sort_unstable_by_key(|request| request.called_ns);
        let successes = self.requests.iter().filter(|request| request.is_success);
        self.successes = successes.map(|request| request.ended_ns).collect();
        self.successes.sort_unstable();
        let is_endless = |request: &&Request| request.ended_ns == u64::MAX;
        self.endless = self.requests.iter().find(is_endless).map(|request| request.called_ns);
        let returned = self.requests.iter().filter(|request| !is_endless(request));
        self.longest_ns =
            returned.map(|request| request.ended_ns.saturating_sub(request.called_ns)).max().unwrap_or(0);
    }

    /// Returns the longest interval in the range with requests but no success, or `None` if there were no
    /// requests.
    fn gap(&self, from_ns: u64, until_ns: u64) -> Option<Wait> {
        let first = self.successes.partition_point(|&ns| ns <= from_ns);
        let within = &self.successes[first..];
        let within = &within[..within.partition_point(|&ns| ns < until_ns)];
        let (mut longest, mut last) = (None::<Wait>, from_ns);
        for (&next, is_success) in within.iter().map(|ns| (ns, true)).chain([(&until_ns, false)]) {
            // A success exactly at the end of the range also counts.
            let is_success = is_success || self.successes.binary_search(&next).is_ok();
            if longest.is_none_or(|wait| wait.ns < next - last) {
                for interval in self.requested(last, next) {
                    let wait = Wait {
                        ns: interval.until_ns - interval.from_ns,
                        at_least: !(is_success && interval.until_ns == next),
                        shard: None,
                    };
                    longest = longest.filter(|longest| longest.ns >= wait.ns).or(Some(wait));
                }
            }
            last = next;
        }
        longest
    }

    /// Returns the time to the next success, from `from_ns` or from a request shortly after it. Returns
    /// `None` if there were no requests then.
    fn recover(&self, from_ns: u64, until_ns: u64) -> Option<Recovery> {
        let at = self.successes.partition_point(|&ns| ns < from_ns);
        let success = self.successes.get(at).copied().filter(|&ns| ns <= until_ns);
        let end_ns = success.unwrap_or(until_ns);
        // A client whose request failed just before is still waiting.
        let before = at.checked_sub(1).map_or(0, |last| self.successes[last]);
        let since_ns = before.max(from_ns.saturating_sub(PAUSE_NS_MAX));
        let intervals = self.requested(since_ns, end_ns);
        let waits = intervals.into_iter().find(|interval| interval.until_ns >= from_ns)?;
        let begins = waits.from_ns.max(from_ns);
        let is_requested = begins <= from_ns.saturating_add(PAUSE_NS_MAX);
        let at_least = success != Some(waits.until_ns);
        let longest = Wait { ns: waits.until_ns - begins, at_least, shard: None };
        is_requested.then_some(Recovery { longest, over_ns: waits.until_ns })
    }

    /// Returns the intervals in the range with requests, ascending. Requests that returned by `from_ns` do
    /// not count.
    fn requested(&self, from_ns: u64, until_ns: u64) -> Vec<Interval> {
        let mut intervals: Vec<Interval> = Vec::new();
        if self.endless.is_some_and(|called_ns| called_ns <= from_ns) {
            return vec![Interval { from_ns, until_ns }];
        }
        let first = self
            .requests
            .partition_point(|request| request.called_ns < from_ns.saturating_sub(self.longest_ns));
        let last = self.requests.partition_point(|request| request.called_ns <= until_ns);
        for request in self.requests[first..last.max(first)]
            .iter()
            .filter(|request| request.ended_ns > from_ns || request.called_ns >= from_ns)
        {
            let (begins, ends) = (request.called_ns.max(from_ns), request.ended_ns.min(until_ns));
            match intervals.last_mut() {
                Some(open) if begins <= open.until_ns.saturating_add(PAUSE_NS_MAX) => {
                    open.until_ns = open.until_ns.max(ends);
                }
                Some(_) | None => intervals.push(Interval { from_ns: begins, until_ns: ends }),
            }
        }
        intervals
    }
}

#[cfg(test)]
mod tests;
