//! The text form of times, and of a whole plan.

use std::fmt;

use ordeal_history::display::counted;

use super::entry::{has_episodes, kinds_of};
use super::{Entry, KindSet, Options, Plan, Schedule};

/// Formats milliseconds as seconds with three decimals: `12.401 s`.
#[must_use]
pub fn seconds(ms: u64) -> String {
    format!("{} s", digits(ms))
}

pub(super) fn digits(ms: u64) -> String {
    format!("{}.{:03}", ms / 1_000, ms % 1_000)
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let settings = &self.settings;
        if let Some(scenario) = &self.scenario {
            let nodes = counted(settings.nodes as usize, "node");
            return write!(f, "seed {}: scenario {scenario}, {nodes}", settings.seed);
        }
        let schedule = Schedule { options: Options::of(settings), entries: self.entries.clone() };
        write!(f, "{schedule}{}", self.remark())
    }
}

impl Plan {
    /// Returns the comment that ends a printed plan.
    pub fn remark(&self) -> String {
        let entries = &self.entries;
        if has_episodes(entries) {
            return "# episodes run in order until the time is over".to_owned();
        }
        // The kinds that any cluster can have are listed even if the plan lacks them.
        let general = KindSet::all().filter(|kind| kind.is_base() && !kind.family().is_of_groups());
        let mut counts = Vec::new();
        for kind in general.union(kinds_of(entries)).iter() {
            let faults = entries.iter().filter_map(Entry::fault);
            counts.push(kind.counted(faults.filter(|fault| fault.kind == kind).count()));
        }
        let last_ms = entries.iter().map(Entry::until_ms).max().unwrap_or(0);
        let end =
            if entries.is_empty() { String::new() } else { format!("; all undone by {}", seconds(last_ms)) };
        format!("# {} faults: {}{end}", entries.len(), counts.join(", "))
    }
}
