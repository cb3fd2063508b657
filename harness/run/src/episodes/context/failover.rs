//! The failover time, which is the unit of an episode's waits.
//!
//! A time that the user gave is always used. Otherwise it is the median of the failovers that were observed. While
//! there is none, faults are lengthened to find one; a system that shows none gets a different unit in each episode.

use std::time::Duration;

use ordeal_lab::clocks::Speed;
use rand::RngExt;
use rand_pcg::Pcg64Mcg;

/// The bounds of a measured time, and of a given one.
const MEASURED_BOUNDS: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(60));
const CONFIGURED_BOUNDS: (Duration, Duration) = (Duration::from_millis(1), Duration::from_secs(3_600));
/// The unit before the first attempt to measure it.
const INITIAL_UNIT: Duration = Duration::from_millis(500);
/// Without a failover, units are drawn from the lower bound up to this many doublings of it.
const SPREAD_DOUBLINGS: f64 = 4.0;
/// The lower bound if no failover could be observed. Half of the units then exceed the common timeout of a second.
const UNOBSERVED_UNIT_MIN: Duration = Duration::from_millis(250);
/// At a higher speed these times shrink, but not below this, which starting and verifying a fault take anyway.
const UNIT_FLOOR: Duration = Duration::from_millis(50);
/// The shortest wait for a first failover.
const ATTEMPT_MIN: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Failover {
    given: Option<Duration>,
    /// Sorted.
    measured: Vec<Duration>,
    /// Whether the cluster can have a failover at all.
    is_possible: bool,
    /// How long each attempt that saw no failover lasted.
    attempts: Vec<Duration>,
    /// The unit of the current episode, while there is no other.
    drawn: Duration,
    run_time: Duration,
    speed: Speed,
}

impl Failover {
    pub fn new(given: Option<Duration>, is_possible: bool, run_time: Duration, speed: Speed) -> Failover {
        let given = given.map(|time| time.clamp(CONFIGURED_BOUNDS.0, CONFIGURED_BOUNDS.1));
        let drawn = speed.shorten(INITIAL_UNIT, 2 * UNIT_FLOOR);
        Failover { given, is_possible, drawn, run_time, speed, ..Failover::default() }
    }

    pub fn unit(&self) -> Duration {
        self.given.or(self.median()).unwrap_or(self.drawn)
    }

    pub fn median(&self) -> Option<Duration> {
        // Of two, the longer is safer: a fault that is too short tests nothing.
        let median = self.measured.get(self.measured.len() / 2)?;
        Some(self.bounded(*median))
    }

    fn bounded(&self, measured: Duration) -> Duration {
        measured.clamp(self.speed.shorten(MEASURED_BOUNDS.0, UNIT_FLOOR), MEASURED_BOUNDS.1)
    }

    pub fn is_known(&self) -> bool {
        self.given.is_some() || !self.measured.is_empty()
    }

    pub(crate) fn is_possible(&self) -> bool {
        self.is_possible
    }

    /// Unless `is_observable`, the system may well have failovers, so its faults must outlast common timeouts.
    pub(crate) fn begin_episode(&mut self, rng: &mut Pcg64Mcg, is_observable: bool) {
        let least = if is_observable { MEASURED_BOUNDS.0 } else { UNOBSERVED_UNIT_MIN };
        let drawn =
            self.speed.shorten(least, UNIT_FLOOR).mul_f64(rng.random_range(0.0..SPREAD_DOUBLINGS).exp2());
        if !self.is_possible || !self.attempts.is_empty() {
            self.drawn = drawn;
        }
    }

    /// Returns whether another attempt to find a failover is worth its time.
    pub(crate) fn needs_measurement(&self) -> bool {
        let spent: Duration = self.attempts.iter().sum();
        self.is_possible && self.given.is_none() && self.measured.is_empty() && spent < self.run_time / 3
    }

    pub fn attempts(&self) -> usize {
        self.attempts.len()
    }

    /// Returns how long an attempt lasts if the fault changes nothing, and if it has certainly hit a leader.
    pub(crate) fn attempt_limits(&self) -> (Duration, Duration) {
        let longest = (self.run_time / 3).clamp(ATTEMPT_MIN, MEASURED_BOUNDS.1);
        let growth = 1.3_f64.powf(self.attempts.len() as f64);
        let first = self.speed.shorten((self.run_time / 12).max(ATTEMPT_MIN), ATTEMPT_MIN / 2);
        (first.mul_f64(growth.min(30.0)).min(longest), longest)
    }

    pub fn note(&mut self, time: Duration) {
        self.measured.insert(self.measured.partition_point(|other| *other < time), time);
    }

    /// Takes the time after a crash as the unit until there is a better one. Closed connections may have shortened it.
    pub(crate) fn note_rough(&mut self, time: Duration) {
        self.drawn = self.bounded(time);
    }

    pub(crate) fn note_leaderless(&mut self, waited: Duration) {
        self.attempts.push(waited);
    }

    /// Returns the longest time for which a leader was gone without a successor.
    pub(crate) fn longest_leaderless(&self) -> Option<Duration> {
        self.attempts.iter().max().copied()
    }
}

#[cfg(test)]
mod tests {
    use ordeal_base::rng::{Stream, generator};

    use super::*;

    const RUN: Duration = Duration::from_secs(30);

    #[test]
    fn a_given_time_is_obeyed() {
        for given in [Duration::from_millis(20), Duration::from_secs(90)] {
            let mut failover = Failover::new(Some(given), true, RUN, Speed::REAL);
            failover.note(Duration::from_secs(1));
            assert_eq!((failover.unit(), failover.median()), (given, Some(Duration::from_secs(1))));
        }
    }

    #[test]
    fn attempts_grow_for_a_third_of_the_run_and_then_the_unit_varies() {
        let (mut failover, mut rng) =
            (Failover::new(None, true, RUN, Speed::REAL), generator(1, Stream::Episodes));
        while failover.needs_measurement() {
            failover.note_leaderless(failover.attempt_limits().0);
        }
        assert!(failover.attempts.len() > 2 && failover.attempts.is_sorted_by(|a, b| a < b));
        let mut units = Vec::from_iter((0..20).map(|_| {
            failover.begin_episode(&mut rng, true);
            failover.unit()
        }));
        units.sort_unstable();
        assert!(units[19] > 5 * units[0] && failover.median().is_none(), "{units:?}");
    }
}
