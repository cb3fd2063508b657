//! Counts, throughput, latency and gaps of a history.

use ordeal_history::{History, Operation, Outcome};
use serde::Serialize;

use super::histories::phase_ns;
use crate::artifacts::{Event, Latency, Operations};

/// The shortest bucket.
const BUCKET_NS_MIN: u64 = 250_000_000;
/// The most buckets that a chart has pixels for.
const BUCKETS_MAX: u64 = 400;

/// The throughput and latency of a run.
#[derive(Debug, Clone, PartialEq)]
pub struct Metrics {
    /// When the clients started, in nanoseconds of the run.
    pub from_ns: u64,
    /// When the clients stopped.
    pub until_ns: u64,
    /// Operations by outcome.
    pub operations: Operations,
    /// The mean number of successful operations per second.
    pub ok_per_s: f64,
    /// The time from invocation to completion.
    pub latency: Latency,
    /// The longest time without a successful operation, in milliseconds.
    pub gap_longest_ms: u64,
    /// The length of a bucket.
    pub bucket_ns: u64,
    /// The buckets, in order of time.
    pub buckets: Vec<Bucket>,
}

/// The operations that ended within one interval.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Bucket {
    /// Operations that succeeded.
    pub ok: u64,
    /// Operations that failed.
    pub failed: u64,
    /// Operations with an unknown outcome.
    pub unknown: u64,
    /// The highest latency, in milliseconds.
    pub slowest_ms: f64,
}

/// The median, the 99th percentile and the maximum of some latencies. Each is one of the latencies.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Quantiles {
    pub p50_ns: u64,
    pub p99_ns: u64,
    pub max_ns: u64,
}

impl Quantiles {
    /// Returns `None` without any latency. It reorders them.
    pub fn of(latencies_ns: &mut [u64]) -> Option<Quantiles> {
        let max_ns = *latencies_ns.iter().max()?;
        let mut percentile =
            |percent: usize| *latencies_ns.select_nth_unstable(latencies_ns.len() * percent / 100).1;
        Some(Quantiles { p50_ns: percentile(50), p99_ns: percentile(99), max_ns })
    }
}

/// Returns the time in which clients ran: from the phase `clients` to the phase `heal`, or else to the last
/// operation.
#[must_use]
pub fn window(events: &[Event], history: &History) -> (u64, u64) {
    let first_ns = history.operations.first().map_or(0, |operation| operation.invoked_ns);
    let last_ns = history.operations.iter().map(end_ns).max().unwrap_or(first_ns);
    window_of(events, first_ns, last_ns)
}

/// Like [`window`], given the first invocation and the last completion.
pub(super) fn window_of(events: &[Event], first_ns: u64, last_ns: u64) -> (u64, u64) {
    let from_ns = phase_ns(events, "clients").unwrap_or(first_ns);
    // Nodes that the harness has frozen cannot reply, so later operations do not count.
    let held_ns = super::stop::stop_of(events).map_or(u64::MAX, |stop| stop.found_ns);
    (from_ns, phase_ns(events, "heal").unwrap_or(last_ns).min(held_ns).max(from_ns))
}

pub(crate) fn end_ns(operation: &Operation) -> u64 {
    operation.returned.as_ref().map_or(operation.invoked_ns, |(time_ns, _)| *time_ns)
}

/// Computes the metrics. Operations outside the window count in the totals, but not in rates.
#[must_use]
pub fn metrics(history: &History, (from_ns, until_ns): (u64, u64)) -> Metrics {
    let window_ns = until_ns.saturating_sub(from_ns);
    let bucket_ns = BUCKET_NS_MIN.max(window_ns.div_ceil(BUCKETS_MAX));
    let count = usize::try_from(window_ns.div_ceil(bucket_ns)).expect("bounded by BUCKETS_MAX");
    let mut buckets = vec![Bucket::default(); count];
    let mut operations = Operations::default();
    let mut latencies_ns = Vec::new();
    let mut answers_ns = Vec::new();
    for operation in &history.operations {
        let ended_ns = end_ns(operation);
        let inside = (from_ns..until_ns).contains(&ended_ns);
        let at = usize::try_from(ended_ns.saturating_sub(from_ns) / bucket_ns).unwrap_or(usize::MAX);
        let mut ignored = Bucket::default();
        let bucket = if inside { buckets.get_mut(at).unwrap_or(&mut ignored) } else { &mut ignored };
        match &operation.returned {
            Some((_, Outcome::Ok(..))) => {
                operations.completed += 1;
                let latency_ns = ended_ns.saturating_sub(operation.invoked_ns);
                latencies_ns.push(latency_ns);
                bucket.ok += 1;
                bucket.slowest_ms = bucket.slowest_ms.max(ms(latency_ns));
                if inside {
                    answers_ns.push(ended_ns);
                }
            }
            Some((_, Outcome::Failed(_))) => {
                operations.failed += 1;
                bucket.failed += 1;
            }
            Some((_, Outcome::Unknown(_))) | None => {
                operations.unknown += 1;
                bucket.unknown += 1;
            }
        }
    }
    let seconds = window_ns as f64 / 1e9;
    let Quantiles { p50_ns, p99_ns, max_ns } = Quantiles::of(&mut latencies_ns).unwrap_or_default();
    Metrics {
        from_ns,
        until_ns,
        operations,
        // Round to a tenth, so that the number survives a round trip through JSON.
        ok_per_s: if window_ns > 0 { (answers_ns.len() as f64 / seconds * 10.0).round() / 10.0 } else { 0.0 },
        latency: Latency { p50: ms(p50_ns), p99: ms(p99_ns), max: ms(max_ns) },
        gap_longest_ms: gap_longest_ns(answers_ns, from_ns, until_ns) / 1_000_000,
        bucket_ns,
        buckets,
    }
}

/// Returns the longest time of a window without any of `answers_ns`, which lie inside it.
pub(super) fn gap_longest_ns(mut answers_ns: Vec<u64>, from_ns: u64, until_ns: u64) -> u64 {
    answers_ns.extend([from_ns, until_ns]);
    answers_ns.sort_unstable();
    answers_ns.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0)
}

/// Whole microseconds survive a round trip through JSON.
fn ms(ns: u64) -> f64 {
    (ns / 1_000) as f64 / 1_000.0
}

#[cfg(test)]
mod tests {
    use ordeal_history::{Answer, Call, Claim, ClientId, OpId};

    use super::*;

    fn operation(id: u64, from_ms: u64, outcome: Option<(u64, Outcome)>) -> Operation {
        Operation {
            id: OpId(id),
            client: ClientId(1),
            key: "k".into(),
            call: Call::Read,
            invoked_ns: from_ms * 1_000_000,
            returned: outcome.map(|(ms, outcome)| (ms * 1_000_000, outcome)),
            node: None,
        }
    }

    #[test]
    fn counts_latencies_and_the_longest_gap() {
        let ok = |ms| Some((ms, Outcome::Ok(Answer::Value(None), Claim::default())));
        let history = History::new(vec![
            operation(0, 1_000, ok(1_010)),
            operation(1, 1_100, ok(1_200)),
            operation(2, 1_200, Some((1_300, Outcome::Failed("no".into())))),
            operation(3, 1_300, Some((1_900, Outcome::Unknown("?".into())))),
            operation(4, 1_900, None),
            operation(5, 1_900, ok(1_950)),
            operation(6, 9_000, ok(9_001)),
        ]);
        let events = [
            Event::Phase { at_ns: 1_000_000_000, phase: "clients".into() },
            Event::Phase { at_ns: 2_000_000_000, phase: "heal".into() },
        ];
        let metrics = metrics(&history, window(&events, &history));
        assert_eq!(metrics.operations, Operations { completed: 4, failed: 1, unknown: 2 });
        assert!((metrics.ok_per_s - 3.0).abs() < 1e-9, "{}", metrics.ok_per_s);
        assert_eq!(metrics.gap_longest_ms, 750);
        let ok: Vec<u64> = metrics.buckets.iter().map(|bucket| bucket.ok).collect();
        assert_eq!(ok, [2, 0, 0, 1]);
        assert!((metrics.latency.max - 100.0).abs() < 1.0, "{:?}", metrics.latency);
    }

    #[test]
    fn an_empty_history_has_zero_metrics_and_a_long_one_has_bounded_buckets() {
        let empty = metrics(&History::default(), window(&[], &History::default()));
        assert_eq!((empty.operations, empty.gap_longest_ms), (Operations::default(), 0));
        let day_ns = 24 * 3_600 * 1_000_000_000;
        assert_eq!(metrics(&History::default(), (0, day_ns)).buckets.len() as u64, BUCKETS_MAX);
    }
}
