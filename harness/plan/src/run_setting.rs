//! The `set` lines of a schedule that the layers above the plan interpret.

use std::fmt;
use std::str::FromStr;

use super::lexer::quoted;

/// The flags of `ordeal run` that are no part of a plan, but that a schedule may give.
pub const RUN_FLAGS: [&str; 7] =
    ["require", "require-ops", "check-time", "check-memory", "net", "pcap", "stop-at-violation"];

/// The line for one of those.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunSetting {
    pub name: String,
    pub value: String,
}

/// How often a saved finding has recurred on a build that has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Recurrence {
    pub failed: u32,
    pub replays: u32,
}

impl fmt::Display for RunSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "set {} {}", self.name, quoted(&self.value))
    }
}

impl FromStr for Recurrence {
    type Err = String;

    fn from_str(text: &str) -> Result<Recurrence, String> {
        if let Some((failed, replays)) = text.split_once('/')
            && let (Ok(failed), Ok(replays)) = (failed.trim().parse(), replays.trim().parse())
            && failed <= replays
        {
            return Ok(Recurrence { failed, replays });
        }
        Err(format!(
            "invalid value '{text}' for `recurs`: expected the failing replays and all replays, like 4/5"
        ))
    }
}

impl fmt::Display for Recurrence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.failed, self.replays)
    }
}
