//! Measures how long a cluster has made no progress, without the time in which a busy machine kept it from running.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);
/// A node that spins waits for a processor too, so some of the time always counts.
const STARVED_SHARE_MAX: f64 = 0.8;

/// The time that each thread has waited for a processor.
type Waits = BTreeMap<PathBuf, Duration>;

#[derive(Default)]
pub(super) struct StallClock {
    /// The progress from which it counts.
    since: Option<Instant>,
    starved: Duration,
    sample: Option<(Instant, Waits)>,
}

impl StallClock {
    /// Returns the time from `progress` until `now` in which the nodes could run.
    pub(super) fn read(
        &mut self,
        progress: Instant,
        now: Instant,
        waits: impl FnOnce() -> Waits,
    ) -> Duration {
        if self.since != Some(progress) {
            *self = StallClock { since: Some(progress), ..StallClock::default() };
        }
        let interval = now - self.sample.as_ref().map_or(progress, |(at, _)| *at);
        if interval >= SAMPLE_INTERVAL {
            let waits = waits();
            // Threads that pass a request on wait one after another, and the others at the same time. Summing errs
            // towards a longer wait.
            let waited = self.sample.iter().flat_map(|(_, before)| {
                waits.iter().map(|(thread, time)| {
                    time.saturating_sub(before.get(thread).copied().unwrap_or_default())
                })
            });
            self.starved += waited.sum::<Duration>().min(interval.mul_f64(STARVED_SHARE_MAX));
            self.sample = Some((now, waits));
        }
        (now - progress).saturating_sub(self.starved)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_spent_waiting_for_a_processor_does_not_count() {
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        for (waited_ms, expected_s) in [(0, 41), (500, 21), (5_000, 9)] {
            let mut clock = StallClock::default();
            let waits = |at: u32| Waits::from([("thread".into(), Duration::from_millis(waited_ms) * at)]);
            let stalls =
                Vec::from_iter((1..=41).map(|at| clock.read(start, start + second * at, || waits(at))));
            assert_eq!(stalls[40].as_secs(), expected_s);
            assert_eq!(clock.read(start + 41 * second, start + 42 * second, Waits::new), second);
        }
    }
}
