//! Measures how long a cluster has made no progress, without the time in which a busy machine kept it from running.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// A node that spins waits for a processor too, so some of the time always counts.
pub(in crate::run) const STARVED_SHARE_MAX: f64 = 0.8;

/// Other programs crowd the nodes out if their threads wait for so many seconds per second, while they get less than
/// this share of the machine.
const CROWDED_WAITS_MIN: f64 = 1.5;
const CROWDED_SHARE_MAX: f64 = 0.6;

/// The time that each thread has run, and the time that it has waited for a processor.
pub(in crate::run) type Times = BTreeMap<PathBuf, [Duration; 2]>;

#[derive(Default)]
pub(in crate::run) struct StallClock {
    /// The progress from which it counts.
    since: Option<Instant>,
    starved: Duration,
    /// The sums over all threads.
    ran: Duration,
    waited: Duration,
    sample: Option<(Instant, Times)>,
}

impl StallClock {
    /// Returns the time from `progress` until `now` in which the nodes could run.
    pub(in crate::run) fn read(
        &mut self,
        progress: Instant,
        now: Instant,
        times: impl FnOnce() -> Times,
    ) -> Duration {
        if self.since != Some(progress) {
            *self = StallClock { since: Some(progress), ..StallClock::default() };
        }
        let interval = now - self.sample.as_ref().map_or(progress, |(at, _)| *at);
        if interval >= SAMPLE_INTERVAL {
            let times = times();
            // Threads that pass a request on wait one after another, and the others at the same time. Summing errs
            // towards a longer wait.
            let [ran, waited] = [0, 1].map(|at| {
                let spent = self.sample.iter().flat_map(|(_, before)| {
                    times.iter().map(|(thread, time)| {
                        time[at].saturating_sub(before.get(thread).copied().unwrap_or_default()[at])
                    })
                });
                spent.sum::<Duration>()
            });
            self.starved += waited.min(interval.mul_f64(STARVED_SHARE_MAX));
            (self.ran, self.waited) = (self.ran + ran, self.waited + waited);
            self.sample = Some((now, times));
        }
        (now - progress).saturating_sub(self.starved)
    }

    /// Returns whether other programs kept the nodes from running for the whole stall. Nodes that spin crowd only
    /// each other.
    pub(super) fn was_crowded_out(&self, cores: u32) -> bool {
        let (Some(since), Some((now, _))) = (self.since, &self.sample) else { return false };
        let elapsed = *now - since;
        self.waited > elapsed.mul_f64(CROWDED_WAITS_MIN)
            && self.ran < (elapsed * cores).mul_f64(CROWDED_SHARE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_spent_waiting_for_a_processor_does_not_count() {
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        for (ran_ms, waited_ms, expected_s, is_crowded) in
            [(0, 0, 41, false), (100, 500, 21, false), (500, 5_000, 9, true), (1_900, 5_000, 9, false)]
        {
            let mut clock = StallClock::default();
            let times = |at: u32| [ran_ms, waited_ms].map(|ms| Duration::from_millis(ms) * at);
            let waits = |at: u32| Times::from([("thread".into(), times(at))]);
            let stalls =
                Vec::from_iter((1..=41).map(|at| clock.read(start, start + second * at, || waits(at))));
            assert_eq!((stalls[40].as_secs(), clock.was_crowded_out(2)), (expected_s, is_crowded));
            assert_eq!(clock.read(start + 41 * second, start + 42 * second, Times::new), second);
        }
    }
}
