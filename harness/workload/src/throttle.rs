//! Lowers the clients' rate while they overload the cluster, and raises it again afterwards.
//!
//! Faults make operations fail, but an overload makes those that succeed slow. So the signal is the latency of
//! successful operations, and timeouts count only until the first fault.
//!
//! A busy machine makes them slow too, and then a lower rate does not help. Requests that hardly overlap cannot be
//! waiting for each other, so the rate stays high enough for a few to overlap (Little's law).

use std::time::{Duration, Instant};

use ordeal_system::op::Completion;

/// The lowest rate, in operations per second.
const RATE_MIN: f64 = 10.0;
/// The mean number of open requests below which the clients are not the cause of a delay.
const OVERLAP_MIN: f64 = 6.0;
const WINDOW_MIN: Duration = Duration::from_millis(250);
const DECREASE: f64 = 0.6;
const INCREASE: f64 = 1.15;

pub(super) struct Throttle {
    /// The requested rate, the current one, and the lowest so far.
    requested: f64,
    rate: f64,
    lowest: f64,
    timeout: Duration,
    /// The latency of a write on an idle cluster, as far as it is known.
    quickest: Duration,
    has_seen_faults: bool,
    /// The operations that ended in the current window.
    window_start: Instant,
    latencies: Vec<Duration>,
    unknown: u32,
    /// Whether the previous window was overloaded. One alone may be the end of an outage.
    was_overloaded: bool,
}

impl Throttle {
    pub(super) fn new(rate: u32, timeout: Duration, now: Instant) -> Throttle {
        Throttle {
            requested: rate.into(),
            rate: rate.into(),
            lowest: rate.into(),
            timeout,
            quickest: timeout,
            has_seen_faults: false,
            window_start: now,
            latencies: Vec::new(),
            unknown: 0,
            was_overloaded: false,
        }
    }

    pub(super) fn begin_faults(&mut self) {
        self.has_seen_faults = true;
    }

    /// Returns the lowest rate, if the clients ever backed off.
    #[expect(clippy::cast_possible_truncation, reason = "it is below the requested rate")]
    pub(super) fn lowest_rate(&self) -> Option<u64> {
        (self.lowest < self.requested).then_some(self.lowest as u64)
    }

    /// Notes the end of a write. Returns the factor by which to stretch the gaps between requests, if it changes.
    pub(super) fn note(&mut self, completion: &Completion, latency: Duration, now: Instant) -> Option<f64> {
        match completion {
            Completion::Unknown(_) => self.unknown += 1,
            Completion::Failed(_) => {}
            Completion::Ok(_) | Completion::Answered(..) => self.latencies.push(latency),
        }
        let elapsed = now.saturating_duration_since(self.window_start);
        if elapsed < WINDOW_MIN {
            return None;
        }
        let (mut latencies, unknown) =
            (std::mem::take(&mut self.latencies), std::mem::take(&mut self.unknown));
        latencies.sort_unstable();
        self.window_start = now;
        self.quickest = self.quickest.min(latencies.first().copied().unwrap_or(self.timeout));
        let median = latencies.get(latencies.len() / 2);
        let is_slow = median.is_some_and(|median| *median > (self.timeout / 3).max(3 * self.quickest));
        let times_out = !self.has_seen_faults && unknown as usize > latencies.len();
        let before = self.rate;
        if times_out || (is_slow && self.was_overloaded) {
            // Clients that wait for their replies send less than they may. About half of their requests are writes.
            let sent = 2.0 * (latencies.len() as f64 + f64::from(unknown)) / elapsed.as_secs_f64();
            self.rate = (DECREASE * self.rate.min(sent)).max(RATE_MIN).min(self.requested);
        } else if median.is_some_and(|median| *median < (self.timeout / 6).max(2 * self.quickest)) {
            self.rate = (INCREASE * self.rate).min(self.requested);
        }
        if let Some(median) = median.filter(|_| !times_out) {
            let harmless = OVERLAP_MIN / median.max(&(self.timeout / 3)).as_secs_f64();
            self.rate = self.rate.max(harmless).min(self.requested);
        }
        (self.was_overloaded, self.lowest) = (is_slow, self.lowest.min(self.rate));
        (self.rate != before).then(|| self.requested / self.rate)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends 100 writes a second, for a second per phase. A latency of 500 ms is a timeout. Returns the rates.
    fn rates(has_faults: bool, phases: &[u64]) -> Vec<f64> {
        let (mut now, timeout) = (Instant::now(), Duration::from_millis(500));
        let mut throttle = Throttle::new(1_000, timeout, now);
        throttle.has_seen_faults = has_faults;
        let phase = |&ms: &u64| {
            let completion =
                if ms < 500 { Completion::Ok(().into()) } else { Completion::Unknown(String::new()) };
            for _ in 0..100 {
                now += Duration::from_millis(10);
                throttle.note(&completion, Duration::from_millis(ms), now);
            }
            throttle.rate
        };
        phases.iter().map(phase).collect()
    }

    #[test]
    fn the_rate_follows_an_overload_but_not_an_outage_or_a_slow_system() {
        let overload = rates(true, &[5, 400, 5]);
        assert!(overload[0] == 1_000.0 && overload[1] < 100.0 && overload[2] > overload[1], "{overload:?}");
        assert!(rates(false, &[500])[0] < 100.0, "timeouts without a fault");
        assert_eq!(rates(true, &[5, 500, 5]), [1_000.0; 3], "an outage");
        assert_eq!(rates(true, &[300, 300]), [1_000.0; 2], "always slow");
    }

    #[test]
    fn a_delay_that_a_lower_rate_does_not_cure_leaves_requests_overlapping() {
        let busy = rates(true, &[5, 200, 200, 200, 200]);
        assert_eq!(busy[4], OVERLAP_MIN / 0.2, "{busy:?}");
    }
}
