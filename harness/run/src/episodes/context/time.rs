//! The clock and the deadline of an episode.
//!
//! A busy machine keeps the nodes waiting for a processor, so they need longer for the same work. Deadlines and
//! timeouts therefore count on a clock that leaves out such waits. The length of a fault and `--time` are real time.

use std::time::Duration;

use super::Context;
use crate::recovery::{STARVED_SHARE_MAX, Times};

/// An episode may take this many failover times, and this time for restarts.
const BUDGET: (u32, Duration) = (12, Duration::from_secs(3));
/// The part of that which is spent in waits that the conditions may stretch.
const STRETCHED_FAILOVERS: f64 = 4.0;
/// In a short run, an episode may take this long although that is over a quarter of the run.
const BUDGET_MIN: Duration = Duration::from_secs(5);
/// The share of `--time` by which the last episode may exceed it. Healing may take as long again.
const OVERRUN_DIVISOR: u32 = 8;
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);

/// The terms on which the scheduler lets an episode run.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Allowance {
    /// Whether it must end soon after the run's time at the latest.
    pub must_fit: bool,
    /// Whether it begins after the run's time, so that it must fit into the run's limit instead.
    pub is_extension: bool,
    /// The number of fault kinds and roles among which the time left is divided.
    pub waiting_kinds: u32,
    /// The time that it took when its schedule was stored.
    pub recorded: Duration,
}

#[derive(Default)]
pub(super) struct Deadline {
    /// On the episodes' clock.
    at: Duration,
    /// In real time.
    latest: Option<Duration>,
}

#[derive(Default)]
pub(super) struct Clock {
    sampled_at: Duration,
    sample: Times,
    starved: Duration,
}

impl Allowance {
    /// Returns the part of the time `left` that each waiting kind gets, if any waits.
    pub fn share(self, left: Duration) -> Option<Duration> {
        left.checked_div(self.waiting_kinds)
    }
}

impl Clock {
    /// Returns `elapsed` without the waits of the thread that has waited most in each interval.
    fn read(&mut self, elapsed: Duration, sample: impl FnOnce() -> Times) -> Duration {
        let interval = elapsed.saturating_sub(self.sampled_at);
        if interval >= SAMPLE_INTERVAL {
            let sample = sample();
            let waits = sample
                .iter()
                .filter_map(|(thread, [_, waited])| waited.checked_sub(self.sample.get(thread)?[1]));
            self.starved += waits.max().unwrap_or_default().min(interval.mul_f64(STARVED_SHARE_MAX));
            (self.sampled_at, self.sample) = (elapsed, sample);
        }
        elapsed.saturating_sub(self.starved)
    }
}

impl Context<'_> {
    /// Returns the real time since the faults began.
    pub fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    /// Reads the episodes' clock.
    pub fn now(&self) -> Duration {
        self.clock.borrow_mut().read(self.elapsed(), || self.cluster.processes().cpu_times())
    }

    /// Returns the time until the deadline.
    pub(crate) fn time_left(&self) -> Duration {
        let left = self.deadline.at.saturating_sub(self.now());
        // A run without any fault would decide nothing, so the end of its time does not prevent the first.
        let latest = self.deadline.latest.filter(|_| !self.injected.is_empty());
        latest.map_or(left, |latest| left.min(latest.saturating_sub(self.elapsed())))
    }

    /// Returns the real time until the episode must have ended, if the run's time limits it.
    pub(super) fn real_time_left(&self) -> Option<Duration> {
        Some(self.deadline.latest?.saturating_sub(self.elapsed()))
    }

    /// Returns whether this many failover times fit before the deadline.
    pub fn has_time_for(&self, time: f64) -> bool {
        self.failover().mul_f64(time) <= self.time_left()
    }

    /// Sets the deadline to `time` from now, as far as the run's time allows.
    pub(crate) fn allow(&mut self, time: Duration) {
        let end = if self.allowance.is_extension { self.run.timing.limit } else { self.run.timing.time };
        let latest = self.allowance.must_fit.then(|| end + self.run.timing.scale / OVERRUN_DIVISOR);
        self.deadline = Deadline { at: self.now() + time, latest };
    }

    /// Like [`Context::allow`], for a wait that the run's time does not limit.
    pub(crate) fn allow_overrun(&mut self, time: Duration) {
        self.deadline = Deadline { at: self.now() + time, latest: None };
    }

    /// Like `Context::allow`, for a wait that is followed by the rest of the episode.
    pub fn extend(&mut self, time: Duration) {
        self.allow(time + self.time_left());
    }

    /// Gives the episode a whole budget, which is shorter while fault kinds wait for their first turn.
    pub(crate) fn renew(&mut self) {
        let unit = self.failover();
        let usual =
            (unit * BUDGET.0 + BUDGET.1).min((self.run.timing.scale / 4).max(BUDGET_MIN).max(3 * unit));
        let usual = usual + unit.mul_f64(STRETCHED_FAILOVERS * (self.conditions.stretch() - 1.0).max(0.0));
        // A schedule that was shrunk has a shorter time, which must not cut its episodes short.
        let usual = usual.max(self.allowance.recorded);
        // A failover time that the user gave must fit.
        let least = self.run.spec.options.failover.map_or(BUDGET.1, |_| 2 * unit + BUDGET.1);
        self.allow(self.share().map_or(usual, |share| usual.min(share.max(least))) + self.slow_start());
    }

    /// Returns the time by which a start of this system exceeds what every episode allows for.
    pub(super) fn slow_start(&self) -> Duration {
        (2 * self.cluster.supervisor().start_time()).saturating_sub(BUDGET.1)
    }

    /// Returns the time that is left for each of the fault kinds that are waiting, if any are.
    pub fn share(&self) -> Option<Duration> {
        self.allowance.share(self.run.timing.time.saturating_sub(self.elapsed()))
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;

    #[test]
    fn the_longest_wait_for_a_processor_does_not_count() {
        for (waits_ms, expected_ms) in [([0, 0], 11_000), ([100, 500], 6_000), ([0, 1_000], 3_000)] {
            let mut clock = Clock::default();
            let mut now = Duration::ZERO;
            for second in 1..=11 {
                let times = waits_ms.map(|ms| [Duration::ZERO, Duration::from_millis(ms * second)]);
                now = clock.read(Duration::from_secs(second), || {
                    ["a", "b"].map(PathBuf::from).into_iter().zip(times).collect()
                });
            }
            assert_eq!(now.as_millis(), expected_ms, "{waits_ms:?}");
        }
    }
}
