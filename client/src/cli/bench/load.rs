//! Drives the benchmark's clients over one pipeline and records the results.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use super::BenchArgs;
use super::draw::{Draw, Kind, key_into};
use super::report;
use crate::cli::outcome::Printer;
use crate::config::ClientConfig;
use crate::error::ClientError;
use crate::pipe::{Done, Operation, Pipeline};
use crate::wire::{ReadLevel, Reply, WriteOp};

/// Interval between progress lines.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);
/// Three significant digits take 4 KiB for each doubling of the latency: about 50 KiB up to 1 s.
const DIGITS: u8 = 3;

/// Latencies beyond an hour count as an hour; no deadline is that long.
const LATENCY_US_MAX: u64 = 3_600_000_000;

/// Statistics of the reads or of the writes.
#[derive(Debug, Clone)]
pub(super) struct Side {
    /// Latency of the successful operations.
    pub(super) latency_us: Histogram<u32>,
    /// Definite failures.
    pub(super) failed: u64,
    /// Unknown outcomes.
    pub(super) unknown: u64,
    /// Successful reads of absent keys.
    pub(super) absent: u64,
}

/// The benchmark's results.
#[derive(Debug, Clone)]
pub(super) struct Results {
    pub(super) reads: Side,
    pub(super) writes: Side,
    /// From the end of the warm-up until the last answer.
    pub(super) time: Duration,
    /// A sample error.
    pub(super) error: Option<String>,
    /// Operations that were due but never started, because no client was free.
    pub(super) never_started: u64,
}

/// A pending operation.
#[derive(Debug, Clone, Copy)]
struct PendingOp {
    started_at: Instant,
    kind: Kind,
    is_measured: bool,
}

/// The running clients.
#[derive(Debug)]
pub(super) struct Load<'a> {
    args: &'a BenchArgs,
    pipeline: Pipeline,
    /// One generator per client.
    draws: Vec<Draw>,
    /// `depth` slots per client. An operation's token is its slot index.
    pending: Vec<PendingOp>,
    /// Free slots, oldest first.
    idle: VecDeque<usize>,
    /// Completed operations, whose buffers are reused.
    spare_reads: Vec<Operation>,
    spare_writes: Vec<Operation>,
    value: Vec<u8>,
    /// With `--operations`: how many remain.
    remaining: Option<u64>,
    /// With `--rate`: when the next operation is due, and whether it waited for a slot.
    due: Instant,
    is_late: bool,
    results: Results,
    /// For the progress line.
    answered: u64,
    unanswered: u64,
}

/// The start and end of the measurement.
#[derive(Debug, Clone, Copy)]
struct Schedule {
    from: Instant,
    end: Instant,
}

impl Load<'_> {
    pub(super) fn new(config: ClientConfig, args: &BenchArgs) -> Result<Load<'_>, ClientError> {
        let mut draws = Draw::all(args);
        let now = Instant::now();
        let slots = args.clients * args.depth;
        Ok(Load {
            args,
            pipeline: Pipeline::new(ClientConfig { seed: args.seed, ..config }, args.connections())?,
            value: draws[0].value(args.value_bytes),
            draws,
            pending: vec![PendingOp { started_at: now, kind: Kind::Read, is_measured: false }; slots],
            idle: (0..slots).collect(),
            spare_reads: Vec::new(),
            spare_writes: Vec::new(),
            remaining: args.operations,
            due: now,
            is_late: false,
            results: Results::new(),
            answered: 0,
            unanswered: 0,
        })
    }

    /// Runs all clients and waits for their last replies. Once `stop` is set, no new operation starts.
    ///
    /// # Errors
    /// If polling fails.
    pub(super) fn run(
        mut self,
        mut progress: Option<&mut Printer<'_>>,
        stop: &AtomicBool,
    ) -> Result<Results, ClientError> {
        let failed = |error: io::Error| ClientError::Config(format!("event queue: {error}"));
        let started = Instant::now();
        let from = started + self.args.warm_up;
        let mut schedule = Schedule { from, end: self.args.end(from) };
        (self.due, self.is_late) = (started, false);
        let (mut reported_at, mut reported_count) = (started, 0);
        loop {
            let wait = self.begin_all(schedule);
            if self.pipeline.in_flight() == 0 && wait.is_none() {
                break;
            }
            self.pipeline.turn(wait.unwrap_or(PROGRESS_INTERVAL)).map_err(failed)?;
            let now = Instant::now();
            if stop.load(Ordering::Relaxed) {
                schedule.end = schedule.end.min(now);
            }
            while let Some(done) = self.pipeline.done() {
                self.note(done, now, schedule);
            }
            if let Some(printer) = progress.as_deref_mut().filter(|_| now >= reported_at + PROGRESS_INTERVAL)
            {
                let per_second = report::per_second(self.answered - reported_count, now - reported_at);
                printer.progress(&format!(
                    "{:>4} s: {} succeeded, {per_second:.0} per second, {} failed or unknown",
                    (now - started).as_secs(),
                    self.answered,
                    self.unanswered
                ));
                (reported_at, reported_count) = (now, self.answered);
            }
        }
        if let Some(printer) = progress {
            printer.progress("");
        }
        Ok(self.results)
    }

    /// Starts the operations that are due. Returns the time until the next, or `None` at the end.
    fn begin_all(&mut self, schedule: Schedule) -> Option<Duration> {
        loop {
            let now = Instant::now();
            let next = if self.args.rate.is_some() { self.due } else { now };
            if next >= schedule.end || (now >= schedule.from && self.remaining == Some(0)) {
                return None;
            }
            if next > now {
                return Some(next - now);
            }
            let Some(slot) = self.idle.pop_front() else {
                self.is_late = true;
                if now >= schedule.end {
                    self.give_up(schedule);
                    return None;
                }
                return Some(PROGRESS_INTERVAL);
            };
            let started_at = if self.is_late { next } else { now };
            self.begin(slot, next, started_at, schedule);
            if let Some(rate) = self.args.rate {
                self.due += interval(rate);
                self.is_late &= self.due <= now;
            }
        }
    }

    /// At the end, counts the due operations that never started.
    fn give_up(&mut self, schedule: Schedule) {
        let Some(rate) = self.args.rate else { return };
        let time = schedule.end - self.due.max(schedule.from);
        let due = u64::try_from(time.as_nanos().div_ceil(interval(rate).as_nanos())).unwrap_or(u64::MAX);
        self.results.never_started = self.remaining.map_or(due, |left| left.min(due));
        self.due = schedule.end;
    }

    /// Starts an operation, which is measured if it was due within the measurement.
    fn begin(&mut self, slot: usize, due: Instant, started_at: Instant, schedule: Schedule) {
        let (kind, number) = self.draws[slot / self.args.depth].operation();
        let is_measured = due >= schedule.from;
        if is_measured && let Some(remaining) = &mut self.remaining {
            *remaining -= 1;
        }
        self.pending[slot] = PendingOp { started_at, kind, is_measured };
        let mut operation = match kind {
            Kind::Read => self
                .spare_reads
                .pop()
                .unwrap_or_else(|| Operation::Read { key: Vec::new(), level: ReadLevel::Linearizable }),
            Kind::Write => self.spare_writes.pop().unwrap_or_else(|| Operation::Write {
                key: Vec::new(),
                op: WriteOp::Put(self.value.clone()),
            }),
        };
        match &mut operation {
            Operation::Read { key, .. } | Operation::Write { key, .. } => key_into(number, key),
            Operation::Watch { .. } => unreachable!("the benchmark only reads and writes"),
        }
        let token = u64::try_from(slot).expect("a slot index");
        let submitted = self.pipeline.submit(token, operation);
        assert!(submitted.is_ok(), "the slots are within the pipeline's limit");
    }

    fn note(&mut self, done: Done, now: Instant, schedule: Schedule) {
        let slot = usize::try_from(done.token).expect("a slot index");
        let PendingOp { started_at, kind, is_measured } = self.pending[slot];
        self.idle.push_back(slot);
        match kind {
            Kind::Read => self.spare_reads.push(done.operation),
            Kind::Write => self.spare_writes.push(done.operation),
        }
        let count = if done.outcome.is_ok() { &mut self.answered } else { &mut self.unanswered };
        *count += 1;
        if is_measured {
            self.results.note(
                kind,
                done.outcome.map(|(_, reply)| matches!(reply, Reply::Value(None))),
                now.saturating_duration_since(started_at),
            );
            self.results.time = now - schedule.from;
        }
    }
}

/// The interval between operations at `rate`.
fn interval(rate: u64) -> Duration {
    Duration::from_secs(1).div_f64(rate as f64)
}

impl Results {
    fn new() -> Results {
        let (reads, writes) = (Side::new(), Side::new());
        Results { reads, writes, time: Duration::ZERO, error: None, never_started: 0 }
    }

    fn note(&mut self, kind: Kind, is_absent: Result<bool, ClientError>, took: Duration) {
        let side = match kind {
            Kind::Read => &mut self.reads,
            Kind::Write => &mut self.writes,
        };
        match is_absent {
            Ok(is_absent) => {
                side.record(took);
                side.absent += u64::from(is_absent);
            }
            Err(error) => {
                let count = if error.may_have_happened() { &mut side.unknown } else { &mut side.failed };
                *count += 1;
                self.error = Some(error.to_string());
            }
        }
    }
}

impl Side {
    pub(super) fn new() -> Side {
        let latency_us = Histogram::new(DIGITS).expect("three significant digits are supported");
        Side { latency_us, failed: 0, unknown: 0, absent: 0 }
    }

    /// Records a successful operation.
    pub(super) fn record(&mut self, took: Duration) {
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX).min(LATENCY_US_MAX);
        // `saturating_record` would not resize the histogram, and so would cap latencies at 2 ms.
        self.latency_us.record(us).expect("the histogram resizes itself");
    }

    /// Returns the number of successful operations.
    pub(super) fn done(&self) -> u64 {
        self.latency_us.len()
    }

    pub(super) fn add(&mut self, other: &Side) {
        self.latency_us.add(&other.latency_us).expect("the histogram resizes itself");
        self.failed += other.failed;
        self.unknown += other.unknown;
        self.absent += other.absent;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latencies_of_any_size_are_recorded_and_merged_accurately() {
        let lengths_us = [1, 2_047, 2_048, 90_000, 3_000_000, LATENCY_US_MAX];
        let mut sum = Side::new();
        for us in lengths_us {
            let mut side = Side::new();
            side.record(Duration::from_micros(us));
            sum.add(&side);
        }
        let noted: Vec<u64> = sum.latency_us.iter_recorded().map(|value| value.value_iterated_to()).collect();
        assert_eq!(noted.len(), lengths_us.len(), "{noted:?}");
        for (noted, us) in noted.iter().zip(lengths_us) {
            assert!((us..=us + us / 1_000).contains(noted), "{us} was recorded as {noted}");
        }
        let mut longest = Side::new();
        longest.record(Duration::MAX);
        assert!(longest.latency_us.max() >= LATENCY_US_MAX);
    }
}
