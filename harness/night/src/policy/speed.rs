//! Chooses the speed of a night's runs, unless the user or the system file has.
//!
//! Episodes wait in multiples of the failover time, so a system with long timeouts gets through few of them. The night
//! begins at speed 1, and raises the speed until a failover takes under a second of real time. It halves the speed when
//! a run shows that the machine did not keep up, and takes a step back if it has not shortened the failovers.

/// The real failover time that a new speed aims at. It is twice what a single run suggests, because runs share the machine.
const FAILOVER_MS: u64 = 400;
/// A lower speed is not worth leaving real time for: systems with `[vary_fast]` get longer timeouts at any speed above 1.
const FIRST_MIN: u32 = 4;
/// One step multiplies the speed by at most this much.
const STEP_MAX: u32 = 5;
/// Above this speed, starts and syncs take most of an episode.
const SPEED_MAX: u32 = 10;
/// Two failover times that differ by more than this factor need a third.
const SPREAD_MAX: u64 = 3;
/// If the timeouts vary, a first step to less than twice the lowest speed needs this many runs. Other draws may be as quick.
const MARGINAL_SAMPLES_MIN: u32 = 5;
/// A step up must shorten the real failover time to this share or less.
const HELPFUL_PERCENT_MAX: u64 = 90;
/// After this many good runs in a row, a speed that was too high may be tried again.
const GOOD_RUNS: u32 = 10;

pub(super) struct SpeedChoice {
    factor: u32,
    /// The highest speed to try. Zero keeps the night at speed 1.
    ceiling: u32,
    /// The runs that a decision needs.
    samples_min: u32,
    /// The runs at this speed that measured a failover time, and the shortest of those times.
    samples: u32,
    shortest_ms: u64,
    good_runs: u32,
    /// The last step up, until the runs at the new speed have shown whether it helps.
    raised_from: Option<Measured>,
    has_given_up: bool,
}

/// A speed, and the real failover time at it.
#[derive(Clone, Copy)]
struct Measured {
    factor: u32,
    failover_ms: u64,
}

impl SpeedChoice {
    /// If the system's parameters vary, one failover time may be that of an unusual draw of its timeouts.
    pub(super) fn new(is_free: bool, parameters_vary: bool) -> SpeedChoice {
        SpeedChoice {
            factor: 1,
            ceiling: if is_free { SPEED_MAX } else { 0 },
            samples_min: if parameters_vary { 2 } else { 1 },
            samples: 0,
            shortest_ms: u64::MAX,
            good_runs: 0,
            raised_from: None,
            has_given_up: false,
        }
    }

    pub(super) fn factor(&self) -> u32 {
        self.factor
    }

    /// Counts a run at speed `factor` with which the machine kept up.
    pub(super) fn note_run(&mut self, factor: u32, failover_ms: Option<u64>) {
        if factor != self.factor {
            return;
        }
        self.good_runs += 1;
        if self.good_runs.is_multiple_of(GOOD_RUNS) {
            self.ceiling = (2 * self.ceiling).min(SPEED_MAX);
        }
        let Some(failover_ms) = failover_ms else { return };
        self.samples += 1;
        // A time far from the first shows that the timeouts vary, and most draws may have shorter ones.
        let is_spread = self.samples_min > 1
            && self.samples == self.samples_min
            && self.shortest_ms.max(failover_ms) > SPREAD_MAX * self.shortest_ms.min(failover_ms);
        self.shortest_ms = self.shortest_ms.min(failover_ms);
        // A failover that waits for processors and not for timers gets no shorter, and each step would lead to the next.
        if self.samples >= self.samples_min
            && let Some(before) = self.raised_from.take()
            && 100 * self.shortest_ms > HELPFUL_PERCENT_MAX * before.failover_ms
        {
            return self.change(before.factor, before.factor);
        }
        let wanted = self.shortest_ms.saturating_mul(factor.into()) / FAILOVER_MS;
        let next = u32::try_from(wanted).unwrap_or(u32::MAX).min(STEP_MAX * factor).min(self.ceiling);
        let is_marginal = self.samples_min > 1 && factor == 1 && wanted < u64::from(2 * FIRST_MIN);
        let samples_min = if is_marginal { MARGINAL_SAMPLES_MIN } else { self.samples_min };
        if self.samples >= samples_min && !is_spread && next >= FIRST_MIN.max(2 * factor) {
            let measured = Measured { factor, failover_ms: self.shortest_ms };
            self.change(next, self.ceiling);
            self.raised_from = Some(measured);
        }
    }

    /// Counts a run for which speed `factor` was too high.
    pub(super) fn back_off(&mut self, factor: u32) {
        let ceiling = self.ceiling.min((factor / 2).max(1));
        self.change(self.factor.min(ceiling).max(1), ceiling);
    }

    /// Returns to speed 1 for the rest of the night.
    pub(super) fn give_up(&mut self) {
        self.change(1, 0);
        self.has_given_up = true;
    }

    pub(super) fn has_given_up(&self) -> bool {
        self.has_given_up
    }

    fn change(&mut self, factor: u32, ceiling: u32) {
        *self = SpeedChoice {
            factor,
            ceiling,
            samples: 0,
            shortest_ms: u64::MAX,
            good_runs: 0,
            raised_from: None,
            ..*self
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the speed after runs with these failover times on the nodes' clocks.
    fn after(choice: &mut SpeedChoice, failovers_ms: &[u64]) -> u32 {
        for failover_ms in failovers_ms {
            choice.note_run(choice.factor(), Some(failover_ms / u64::from(choice.factor())));
        }
        choice.factor()
    }

    #[test]
    fn only_failovers_that_are_always_slow_raise_the_speed() {
        for (failovers_ms, expected) in [
            (&[5_000][..], 1),
            (&[5_000; 2], 5),
            (&[5_000; 4], 10),
            (&[1_700; 9], 4),
            (&[1_200; 9], 1),
            (&[10_000, 1_900, 500], 1),
            (&[10_000, 1_900, 1_900], 1),
            (&[10_000, 1_900, 1_900, 1_900, 1_900], 4),
            (&[5_000, 250, 5_000, 5_000], 1),
        ] {
            assert_eq!(after(&mut SpeedChoice::new(true, true), failovers_ms), expected, "{failovers_ms:?}");
        }
        assert_eq!(after(&mut SpeedChoice::new(true, false), &[5_000]), 5);
        assert_eq!(after(&mut SpeedChoice::new(false, false), &[5_000; 50]), 1);
    }

    #[test]
    fn a_step_that_does_not_shorten_the_failovers_is_taken_back() {
        let mut choice = SpeedChoice::new(true, true);
        for expected in [1, 1, 1, 1, 4, 4, 1, 1, 1] {
            choice.note_run(choice.factor(), Some(1_700));
            assert_eq!(choice.factor(), expected);
        }
    }

    #[test]
    fn a_speed_that_was_too_high_is_halved_and_tried_again_much_later() {
        let mut choice = SpeedChoice::new(true, false);
        assert_eq!(after(&mut choice, &[5_000; 2]), 10);
        // Two runs at the same time show the same problem.
        choice.back_off(10);
        choice.back_off(10);
        choice.note_run(10, Some(5_000));
        assert_eq!(after(&mut choice, &[5_000; 9]), 5);
        assert_eq!(after(&mut choice, &[5_000]), 10);
        choice.give_up();
        choice.back_off(10);
        assert_eq!(after(&mut choice, &[5_000; 50]), 1);
    }
}
