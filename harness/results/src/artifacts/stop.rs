//! The record of a run that was stopped at its first violation.

use std::fmt;

use ordeal_plan::seconds;
use serde::{Deserialize, Serialize};

/// The first violation, and when the nodes were frozen. Times are nanoseconds of the run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stop {
    /// The operation whose completion revealed the violation.
    pub op: u64,
    /// An operation that it contradicts, if one is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub other: Option<u64>,
    /// The key.
    pub key: String,
    /// A short description of the violation.
    pub what: String,
    /// When the operation returned.
    pub returned_ns: u64,
    /// When the checker found the violation.
    pub found_ns: u64,
    /// When all nodes were frozen.
    pub frozen_ns: u64,
}

impl Stop {
    /// Returns the time from the operation's completion until all nodes were frozen, in milliseconds.
    #[must_use]
    pub fn late_ms(&self) -> f64 {
        self.frozen_ns.saturating_sub(self.returned_ns) as f64 / 1e6
    }
}

impl fmt::Display for Stop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Stop { op, key, what: description, .. } = self;
        let found_ms = self.found_ns.saturating_sub(self.returned_ns) as f64 / 1e6;
        let at = seconds(self.returned_ns / 1_000_000);
        write!(f, "#{op} on {key}, returned {at} ({description}): found {found_ms:.1} ms ")?;
        write!(f, "and all nodes stopped {:.1} ms after its return", self.late_ms())
    }
}
