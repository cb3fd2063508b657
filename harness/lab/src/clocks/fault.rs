//! The kinds of clock faults.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::function::{ClockFunction, ONE};

/// The half-period of a strobe, in nanoseconds: 67 ms.
const STROBE_HALF_PERIOD_NS: i64 = 1 << 26;

/// The largest jump: ten years, which keeps the time after 1970.
const MS_MAX: i64 = 10 * 365 * 86_400_000;
/// The fastest pace.
const PERCENT_MAX: u32 = 100_000;

/// A clock fault. No sequence of faults makes a monotonic clock go backwards.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", tag = "clocks")]
pub enum ClockFault {
    /// The wall clock jumps forward or back.
    Jump {
        /// The offset.
        ms: i64,
    },
    /// The wall clock jumps back and forth 15 times per second.
    Strobe {
        /// The offset.
        ms: i64,
    },
    /// The monotonic clock jumps ahead.
    Leap {
        /// The offset.
        ms: u32,
    },
    /// All clocks drift.
    Pace {
        /// Their speed, in percent of the true speed.
        percent: u32,
    },
}

impl ClockFault {
    /// Returns the parameters of a wall clock from `now` on.
    pub(super) fn real(self, now: i64) -> ClockFunction {
        match self {
            ClockFault::Jump { ms } => ClockFunction::with_offset(now, ns(ms)),
            ClockFault::Strobe { ms } => ClockFunction {
                beat: STROBE_HALF_PERIOD_NS,
                swing: ns(ms),
                ..ClockFunction::with_offset(now, 0)
            },
            ClockFault::Leap { .. } => ClockFunction::default(),
            ClockFault::Pace { percent } => {
                ClockFunction { slope: slope(percent), ..ClockFunction::with_offset(now, 0) }
            }
        }
    }

    /// Returns the parameters of a monotonic clock that continues from `last`.
    pub(super) fn monotonic(self, last: &ClockFunction, now: i64) -> ClockFunction {
        let ahead = last.seen(now) - now;
        match self {
            ClockFault::Jump { .. } | ClockFault::Strobe { .. } => last.corrected(now),
            ClockFault::Leap { ms } => ClockFunction::with_offset(now, ahead + ns(i64::from(ms))),
            ClockFault::Pace { percent } => {
                ClockFunction { slope: slope(percent), ..ClockFunction::with_offset(now, ahead) }
            }
        }
    }
}

fn ns(ms: i64) -> i64 {
    ms * 1_000_000
}

fn slope(percent: u32) -> i64 {
    (i64::from(percent) - 100) * ONE / 100
}

impl ClockFault {
    /// The expected syntax, for error messages.
    pub const EXPECTED: &str = "a clock fault, like jump=-3600000ms, strobe=250ms, leap=900ms or pace=150%";
}

impl fmt::Display for ClockFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClockFault::Jump { ms } => write!(f, "jump={ms:+}ms"),
            ClockFault::Strobe { ms } => write!(f, "strobe={ms}ms"),
            ClockFault::Leap { ms } => write!(f, "leap={ms}ms"),
            ClockFault::Pace { percent } => write!(f, "pace={percent}%"),
        }
    }
}

impl FromStr for ClockFault {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let read = |(name, value): (&str, &str)| match name {
            "jump" => Some(ClockFault::Jump { ms: signed_ms(value)? }),
            "strobe" => Some(ClockFault::Strobe { ms: signed_ms(value)? }),
            "leap" => Some(ClockFault::Leap { ms: u32::try_from(signed_ms(value)?).ok()? }),
            "pace" => {
                let percent = value.strip_suffix('%')?.parse().ok()?;
                (percent <= PERCENT_MAX).then_some(ClockFault::Pace { percent })
            }
            _ => None,
        };
        text.split_once('=').and_then(read).ok_or(Self::EXPECTED)
    }
}

/// Parses a time with its unit and an optional sign, such as `-1h`.
fn signed_ms(text: &str) -> Option<i64> {
    let (sign, length) = match text.strip_prefix('-') {
        Some(length) => (-1, length),
        None => (1, text),
    };
    let ms = i64::try_from(ordeal_client::duration::parse(length).ok()?.as_millis()).ok()?;
    (ms <= MS_MAX).then_some(sign * ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_form_round_trips() {
        for text in ["jump=-3600000ms", "jump=+5ms", "strobe=250ms", "leap=900ms", "pace=0%", "pace=150%"] {
            assert_eq!(text.parse::<ClockFault>().map(|fault| fault.to_string()).as_deref(), Ok(text));
        }
        for text in [
            "",
            "jump",
            "jump=5",
            "jump=99999999999999ms",
            "leap=-1ms",
            "pace=-1%",
            "pace=99999999%",
            "race=1ms",
        ] {
            assert_eq!(text.parse::<ClockFault>(), Err(ClockFault::EXPECTED), "{text}");
        }
    }
}
