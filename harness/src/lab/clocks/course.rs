//! A skewed clock as a function of the true one. `code` computes exactly the same inside the process.

/// A slope of 1: one nanosecond a nanosecond.
pub(super) const ONE: i64 = 1 << 32;

/// The parameters of one clock, in nanoseconds except for the slope. The default is the true clock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Course {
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

impl Course {
    /// Creates a clock with a constant offset.
    #[must_use]
    pub fn apart(from: i64, ahead: i64) -> Course {
        // Lower than any real offset, and far from overflowing.
        Course { from, ahead, least: i64::MIN / 2, ..Course::default() }
    }

    /// Returns the time that the process sees when the true time is `raw`.
    #[must_use]
    pub fn seen(&self, raw: i64) -> i64 {
        let since = raw.wrapping_sub(self.from);
        let drift = (i128::from(since) * i128::from(self.slope)) >> 32;
        let drift = i64::try_from(drift).expect("no clock runs for 292 years");
        let swing = if since & self.beat == 0 { 0 } else { self.swing };
        let seen = raw.wrapping_add(drift).wrapping_add(self.ahead).wrapping_add(swing);
        seen.max(raw.wrapping_add(self.least))
    }

    /// Returns parameters that correct a monotonic clock: it jumps forward if it is behind, and runs at half
    /// speed while it is ahead.
    #[must_use]
    pub fn back(&self, now: i64) -> Course {
        let ahead = self.seen(now) - now;
        if ahead <= 0 {
            Course::default()
        } else {
            Course { from: now, ahead, slope: -ONE / 2, ..Course::default() }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_is_ahead_fast_still_or_swings() {
        let check =
            |course: Course, raw, expected| assert_eq!(course.seen(raw), expected, "{course:?} at {raw}");
        let from = 1_000;
        let apart = Course::apart(from, 0);
        check(Course::default(), 5_000, 5_000);
        check(Course::apart(from, -700), 5_000, 4_300);
        check(Course { slope: ONE / 2, ..apart }, 5_000, 7_000);
        check(Course { slope: -ONE, ..apart }, 5_000, 1_000);
        check(Course { beat: 1_024, swing: 9, ..apart }, 2_023, 2_023);
        check(Course { beat: 1_024, swing: 9, ..apart }, 2_024, 2_033);
        check(Course { beat: 1_024, swing: 9, ..apart }, 3_048, 3_048);
    }

    #[test]
    fn back_to_the_truth_no_moment_comes_twice() {
        let fast = Course { slope: ONE / 4, ..Course::apart(0, 500) };
        let back = fast.back(4_000);
        assert_eq!(
            [4_000, 5_000, 6_999, 7_000, 9_000].map(|raw| back.seen(raw)),
            [5_500, 6_000, 6_999, 7_000, 9_000]
        );
        assert_eq!(Course::apart(0, -500).back(4_000), Course::default());
    }
}
