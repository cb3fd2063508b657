//! The text form of a planned fault, `TIME [TRIGGER:] FAULT for SECONDS`, and of a whole plan.

use std::fmt;

use super::EventTrigger;
use super::{Fault, FaultKind, Overrides, Plan, PlannedFault, Script, SyntaxError, Trigger, Victims, Words};

/// The duration of a fault that follows an event, unless its line has one.
const FOR_MS: u64 = 1_000;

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
        let is_untimed = EventTrigger::read(&mut words.clone())?.is_some();
        let (at_ms, trigger) = (if is_untimed { 0 } else { words.seconds()? }, Trigger::read(words)?);
        let (before, fault) = (words.clone(), Fault::read(words)?);
        if fault.kind().is_change() && fault.victims() == Some(Victims::IT) {
            return Err(before.error("a membership change of a node or a role"));
        }
        let for_ms = match words.peek() {
            None if words.has_event => {
                if fault.is_moment() {
                    0
                } else {
                    FOR_MS
                }
            }
            _ => words.must("for").and_then(|()| words.seconds())?,
        };
        words.end().map(|()| PlannedFault { at_ms, for_ms, anchor: trigger, fault })
    }
}

impl fmt::Display for PlannedFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_untimed_episode() {
            return self.fault.fmt(f);
        }
        write!(f, "{} ", digits(self.at_ms))?;
        if let Some(trigger) = &self.anchor {
            write!(f, "{trigger} ")?;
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
