//! Open-loop pacing for a pool of workers: when one worker hangs, the next request goes to an idle one.
//!
//! A pool that is pinned to a node rations its workers. The more of them hang, the longer it waits before
//! using another, so requests keep arriving throughout an outage and a worker is left for a burst. Other
//! pools keep half of their workers in reserve while nothing succeeds.

use std::sync::{Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use ordeal_base::threads::Lock;
use ordeal_system::op::Completion;
use rand::RngExt;
use rand_pcg::Pcg64Mcg;

/// Minimum gap after a refusal, so that refusals do not fill the history.
const REFUSAL_BACKOFF: Duration = Duration::from_millis(25);
/// Requests per burst.
const BURST: u32 = 2;
/// A periodic load is this many times as high for one such part of each period, and absent for the rest.
const PEAK_FACTOR: f64 = 4.0;

/// How a pool of `size` workers spreads its requests over one `timeout` while they hang.
#[derive(Clone, Copy)]
pub(super) enum Rationing {
    None,
    /// The gaps grow with every hanging request.
    Steep {
        size: u32,
        timeout: Duration,
    },
    /// Once half of the workers hang, the others follow at even gaps.
    Reserve {
        size: u32,
        timeout: Duration,
    },
}

pub(super) struct Pacer {
    /// Mean gap between requests.
    interval: Duration,
    /// How far the pool may fall behind its rate and still catch up.
    catch_up: Duration,
    rationing: Rationing,
    /// The period of a load that comes in bursts, and the start of the first.
    period: Option<Duration>,
    origin: Instant,
    /// Held by the next worker in line, so that one thread wakes per request.
    line: Mutex<()>,
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    due: Instant,
    last_sent: Instant,
    in_flight: u32,
    sent_since_success: u32,
    /// Stretches the gaps between requests.
    slowdown: f64,
    gap_min: Duration,
    burst: u32,
    /// Whether only bursts are sent.
    is_paused: bool,
    stopped: bool,
}

impl Pacer {
    pub(super) fn new(interval: Duration, catch_up: Duration, rationing: Rationing) -> Pacer {
        let now = Instant::now();
        let state = Mutex::new(State {
            due: now,
            last_sent: now,
            in_flight: 0,
            sent_since_success: 0,
            slowdown: 1.0,
            gap_min: Duration::ZERO,
            burst: 0,
            is_paused: false,
            stopped: false,
        });
        Pacer {
            interval,
            catch_up,
            rationing,
            period: None,
            origin: now,
            line: Mutex::new(()),
            state,
            changed: Condvar::new(),
        }
    }

    pub(super) fn with_period(self, period: Option<Duration>) -> Pacer {
        Pacer { period, ..self }
    }

    /// Waits until the caller should send a request. Returns `false` once the pacer is stopped.
    pub(super) fn acquire(&self, rng: &mut Pcg64Mcg) -> bool {
        let _line = self.line.locked();
        let mut state = self.state.locked();
        while !state.stopped {
            let now = Instant::now();
            let gap = self.spacing(state.in_flight, state.sent_since_success).max(state.gap_min);
            let due = state.due.max(state.last_sent + gap);
            if state.burst > 0 {
                state.burst -= 1;
            } else if state.is_paused {
                state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
                continue;
            } else if now >= due {
                let next = self
                    .advance(state.due, self.interval.mul_f64(state.slowdown * rng.random_range(0.0..2.0)));
                state.due = next.max(now.checked_sub(self.catch_up).unwrap_or(next));
            } else {
                state = self.changed.wait_timeout(state, due - now).unwrap_or_else(PoisonError::into_inner).0;
                continue;
            }
            state.last_sent = now;
            state.in_flight += 1;
            state.sent_since_success = state.sent_since_success.saturating_add(1);
            return true;
        }
        false
    }

    /// Ends a request.
    pub(super) fn release(&self, completion: Option<&Completion>) {
        let mut state = self.state.locked();
        if state.last_sent + self.spacing(state.in_flight, state.sent_since_success) > state.due {
            self.changed.notify_one();
        }
        state.in_flight -= 1;
        if completion.is_some_and(Completion::is_ok) {
            state.sent_since_success = 0;
        } else if let (Some(Completion::Failed(_)), Rationing::Steep { .. }) = (completion, self.rationing) {
            state.due = state.due.max(state.last_sent + REFUSAL_BACKOFF);
        }
    }

    /// Makes the gaps between requests this many times as long as the requested rate has them.
    pub(super) fn slow_down(&self, factor: f64) {
        self.state.locked().slowdown = factor;
    }

    pub(super) fn set_gap_min(&self, gap: Duration) {
        self.state.locked().gap_min = gap;
        self.changed.notify_one();
    }

    pub(super) fn set_paused(&self, is_paused: bool) {
        let mut state = self.state.locked();
        // The requests of a pause are not made up for.
        if std::mem::replace(&mut state.is_paused, is_paused) && !is_paused {
            state.due = state.due.max(Instant::now());
            self.changed.notify_one();
        }
    }

    /// Schedules the next request for `time` from now.
    pub(super) fn defer(&self, time: Duration) {
        self.state.locked().due = Instant::now() + time;
        self.changed.notify_one();
    }

    /// Lets idle workers send at once.
    pub(super) fn burst(&self) {
        self.state.locked().burst = BURST;
        self.changed.notify_one();
    }

    /// Takes the requests of a burst, for clients that do not wait in [`Pacer::acquire`].
    pub(super) fn take_burst(&self) -> u32 {
        std::mem::take(&mut self.state.locked().burst)
    }

    /// Whether the next request has been deferred beyond `now`.
    pub(super) fn is_deferred(&self, now: Instant) -> bool {
        self.state.locked().due > now
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.state.locked().stopped
    }

    pub(super) fn stop(&self) {
        self.state.locked().stopped = true;
        self.changed.notify_one();
    }

    /// Returns the time of the request that follows one at `due`, if a steady load would leave `gap` between them.
    fn advance(&self, due: Instant, gap: Duration) -> Instant {
        let Some(period) = self.period else { return due + gap };
        // Stretch the busy part of each period to all of it, add the gap, and compress again.
        let periods = due.saturating_duration_since(self.origin).div_duration_f64(period);
        let steady =
            periods.floor() + (periods.fract() * PEAK_FACTOR).min(1.0) + gap.div_duration_f64(period);
        self.origin + period.mul_f64(steady.floor() + steady.fract() / PEAK_FACTOR)
    }

    /// The gaps add up to about one timeout, when the first worker is free again.
    fn spacing(&self, in_flight: u32, sent_since_success: u32) -> Duration {
        match self.rationing {
            Rationing::Steep { size, timeout } => {
                let total: f64 = (1..size).map(|count| f64::from(count).powi(3)).sum();
                timeout.mul_f64(f64::from(in_flight).powi(3) / total.max(1.0))
            }
            Rationing::Reserve { size, timeout } if in_flight.min(sent_since_success) >= size.div_ceil(2) => {
                timeout / (size / 2 + 1)
            }
            Rationing::Reserve { .. } | Rationing::None => Duration::ZERO,
        }
    }
}

#[cfg(test)]
mod tests {
    use ordeal_base::rng::{Stream, generator};

    use super::*;

    #[test]
    fn hanging_workers_are_spread_over_one_timeout_and_a_burst_skips_the_wait() {
        let hour = Duration::from_secs(3_600);
        let pacer = Pacer::new(hour, Duration::ZERO, Rationing::Steep { size: 4, timeout: hour });
        let gaps = [0, 1, 2, 3].map(|hanging| pacer.spacing(hanging, 0).as_secs_f64().round());
        assert_eq!(gaps, [0.0, 100.0, 800.0, 2_700.0]);
        let mut rng = generator(1, Stream::Lane(0));
        assert!(pacer.acquire(&mut rng));
        pacer.burst();
        assert!((0..BURST).all(|_| pacer.acquire(&mut rng)));
        pacer.stop();
        assert!(!pacer.acquire(&mut rng));
    }

    #[test]
    fn a_periodic_load_keeps_its_rate_and_is_idle_for_most_of_each_period() {
        let gap = Duration::from_millis(33);
        let pacer =
            Pacer::new(gap, Duration::ZERO, Rationing::None).with_period(Some(Duration::from_secs(1)));
        let mut due = pacer.origin;
        for _ in 0..500 {
            due = pacer.advance(due, gap);
            assert!((due - pacer.origin).subsec_millis() <= 250);
        }
        assert_eq!((due - pacer.origin).as_secs(), 16);
    }

    #[test]
    fn half_of_a_roaming_pool_is_held_back_only_while_nothing_succeeds() {
        let timeout = Duration::from_secs(5);
        let pacer = Pacer::new(timeout, Duration::ZERO, Rationing::Reserve { size: 8, timeout });
        let gaps = [(3, 3), (4, 4), (7, 1)]
            .map(|(hanging, unanswered)| pacer.spacing(hanging, unanswered).as_secs());
        assert_eq!(gaps, [0, 1, 0]);
    }
}
