//! The text form of a planned fault, `TIME [TRIGGER:] FAULT for SECONDS`, and of a whole plan.

use std::fmt;

use super::{Fault, FaultKind, Overrides, Plan, PlannedFault, Script, SyntaxError, Trigger, Words};

impl PlannedFault {
    /// Parses a planned fault in its printed form.
    ///
    /// # Errors
    /// The first unexpected word.
    pub fn read(words: &mut Words<'_>) -> Result<PlannedFault, SyntaxError> {
        if words.peek() == Some("episode") {
            let fault = Fault::read(words)?;
            return words.end().map(|()| PlannedFault::untimed(fault));
        }
        let (at_ms, anchor, fault) = (words.seconds()?, Trigger::read(words)?, Fault::read(words)?);
        words.must("for")?;
        let for_ms = words.seconds()?;
        words.end().map(|()| PlannedFault { at_ms, for_ms, anchor, fault })
    }
}

impl fmt::Display for PlannedFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_untimed_episode() {
            return self.fault.fmt(f);
        }
        write!(f, "{} ", digits(self.at_ms))?;
        if let Some(anchor) = &self.anchor {
            write!(f, "{anchor} ")?;
        }
        write!(f, "{} for {}", self.fault, digits(self.for_ms))
    }
}

/// Formats milliseconds as seconds with three decimals: `12.401 s`.
#[must_use]
pub fn seconds(ms: u64) -> String {
    format!("{} s", digits(ms))
}

fn digits(ms: u64) -> String {
    format!("{}.{:03}", ms / 1_000, ms % 1_000)
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let settings = &self.settings;
        if let Some(scenario) = &self.scenario {
            return write!(f, "seed {}: scenario {scenario}, {} nodes", settings.seed, settings.nodes);
        }
        let script = Script { asked: Overrides::of(settings), faults: self.faults.clone() };
        write!(f, "{script}")?;
        if super::has_episodes(&self.faults) {
            return write!(f, "# episodes run in order until the time is over");
        }
        let kinds = FaultKind::ALL.into_iter().filter(|&kind| !kind.is_of_groups() || self.count(kind) > 0);
        let counts: Vec<String> = kinds.map(|kind| kind.counted(self.count(kind))).collect();
        let last_ms = self.faults.iter().map(PlannedFault::until_ms).max().unwrap_or(0);
        write!(f, "# {} faults: {}", self.faults.len(), counts.join(", "))?;
        match self.faults.len() {
            0 => Ok(()),
            _ => write!(f, "; all undone by {}", seconds(last_ms)),
        }
    }
}
