//! A skewed clock as a function of the true one. `code` computes exactly the same inside the process.

/// A slope of 1 in 32.32 fixed point.
pub(super) const ONE: i64 = 1 << 32;

/// The parameters of one clock, in nanoseconds except for the slope. The default is the true clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ClockFunction {
    /// The true time at which these parameters took effect.
    pub from: i64,
    /// The offset at that time.
    pub ahead: i64,
    /// The drift, in units of 2⁻³²: 0 is none, and -2³² stops the clock.
    pub slope: i64,
    /// The half-period of a strobe: a power of two, or 0.
    pub beat: i64,
    /// The amplitude of the strobe.
    pub swing: i64,
    /// The minimum offset.
    pub least: i64,
}

impl ClockFunction {
    /// Creates a clock with a constant offset.
    #[must_use]
    pub(crate) fn with_offset(from: i64, ahead: i64) -> ClockFunction {
        // Lower than any real offset, and far from overflowing.
        ClockFunction { from, ahead, least: i64::MIN / 2, ..ClockFunction::default() }
    }

    /// Returns the time that the process sees when the true time is `raw`.
    #[must_use]
    pub fn seen(&self, raw: i64) -> i64 {
        let since = raw.wrapping_sub(self.from);
        let drift = (i128::from(since) * i128::from(self.slope)) >> 32;
        let drift = i64::try_from(drift).expect("no clock runs for 292 years");
        let strobe = if since & self.beat == 0 { 0 } else { self.swing };
        let seen = raw.wrapping_add(drift).wrapping_add(self.ahead).wrapping_add(strobe);
        seen.max(raw.wrapping_add(self.least))
    }

    /// Returns parameters that correct a monotonic clock: it jumps forward if it is behind, and runs at half
    /// speed while it is ahead.
    #[must_use]
    pub(crate) fn corrected(&self, now: i64) -> ClockFunction {
        let ahead = self.seen(now) - now;
        if ahead <= 0 {
            ClockFunction::default()
        } else {
            ClockFunction { from: now, ahead, slope: -ONE / 2, ..ClockFunction::default() }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offset_drift_and_strobe_are_applied() {
        let check = |function: ClockFunction, raw, expected| {
            assert_eq!(function.seen(raw), expected, "{function:?} at {raw}");
        };
        let from = 1_000;
        let with_offset = ClockFunction::with_offset(from, 0);
        check(ClockFunction::default(), 5_000, 5_000);
        check(ClockFunction::with_offset(from, -700), 5_000, 4_300);
        check(ClockFunction { slope: ONE / 2, ..with_offset }, 5_000, 7_000);
        check(ClockFunction { slope: -ONE, ..with_offset }, 5_000, 1_000);
        check(ClockFunction { beat: 1_024, swing: 9, ..with_offset }, 2_023, 2_023);
        check(ClockFunction { beat: 1_024, swing: 9, ..with_offset }, 2_024, 2_033);
        check(ClockFunction { beat: 1_024, swing: 9, ..with_offset }, 3_048, 3_048);
    }

    #[test]
    fn a_corrected_clock_never_goes_backwards() {
        let fast = ClockFunction { slope: ONE / 4, ..ClockFunction::with_offset(0, 500) };
        let corrected = fast.corrected(4_000);
        assert_eq!(
            [4_000, 5_000, 6_999, 7_000, 9_000].map(|raw| corrected.seen(raw)),
            [5_500, 6_000, 6_999, 7_000, 9_000]
        );
        assert_eq!(ClockFunction::with_offset(0, -500).corrected(4_000), ClockFunction::default());
    }
}
