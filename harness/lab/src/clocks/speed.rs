//! The speed of a run, and conversions between the nodes' time and real time.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// How many times faster than real time the nodes' clocks and timers run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Speed(u32);

impl Speed {
    /// Real time.
    pub const REAL: Speed = Speed(1);
    /// The highest speed. At this one, a millisecond in which a node waits for a processor is already a heartbeat.
    pub const MAX: Speed = Speed(100);

    /// Returns `None` unless the factor is between 1 and [`Speed::MAX`].
    #[must_use]
    pub fn new(factor: u32) -> Option<Speed> {
        (1..=Speed::MAX.0).contains(&factor).then_some(Speed(factor))
    }

    /// Returns the factor.
    #[must_use]
    pub fn factor(self) -> u32 {
        self.0
    }

    /// Returns whether the nodes run faster than real time.
    #[must_use]
    pub fn is_fast(self) -> bool {
        self != Speed::REAL
    }

    /// Returns the real time in which `time` passes on the nodes' clocks.
    #[must_use]
    pub fn to_real(self, time: Duration) -> Duration {
        time / self.0
    }

    /// Returns the time that passes on the nodes' clocks in this real time.
    #[must_use]
    pub fn to_node(self, time: Duration) -> Duration {
        time.saturating_mul(self.0)
    }

    /// Like [`Speed::to_real`], for a wait that includes work, which is no faster: it is not shortened below `floor`.
    pub fn shorten(self, time: Duration, floor: Duration) -> Duration {
        self.to_real(time).max(floor.min(time))
    }
}

impl Default for Speed {
    fn default() -> Speed {
        Speed::REAL
    }
}

impl fmt::Display for Speed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl FromStr for Speed {
    type Err = String;

    fn from_str(text: &str) -> Result<Speed, String> {
        let speed = text.parse().ok().and_then(Speed::new);
        speed.ok_or_else(|| format!("expected a whole number from 1 to {}", Speed::MAX))
    }
}
