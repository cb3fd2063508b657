//! Capped exponential backoff, measured in ticks.

use std::ops::RangeInclusive;

/// Ticks until the next try.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    left: u32,
    last: u32,
}

impl Backoff {
    /// Advances time by one tick.
    pub(super) fn tick(&mut self) {
        self.left = self.left.saturating_sub(1);
    }

    /// Whether it is time for the next try.
    pub(super) fn is_over(&self) -> bool {
        self.left == 0
    }

    /// Starts a delay twice as long as the last one, clamped to `ticks`.
    pub(super) fn begin(&mut self, ticks: RangeInclusive<u32>) {
        self.last = self.last.saturating_mul(2).clamp(*ticks.start(), *ticks.end());
        self.left = self.last;
    }

    /// Resets the backoff after a success.
    pub(super) fn reset(&mut self) {
        self.last = 0;
    }
}
