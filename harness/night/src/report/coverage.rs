//! The fault kinds, roles and rare states that the runs of a night have covered between them.

use std::collections::BTreeMap;

use crate::record::ProfileStats;

/// The weakness of a run in which no other node took over from a leader.
const NO_FAILOVER: &str = "no-failover";

/// Each thing that a run could have covered, and whether any did.
pub(super) struct NightCoverage {
    kinds: BTreeMap<String, bool>,
    roles: BTreeMap<String, bool>,
    states: BTreeMap<String, bool>,
    /// The reason and the advice of a run, if none had a failover.
    no_failover: Option<String>,
}

impl NightCoverage {
    pub(super) fn of(total: &ProfileStats) -> NightCoverage {
        let mut kinds = BTreeMap::<String, bool>::new();
        let mut roles = BTreeMap::<String, bool>::new();
        for (role, cells) in &total.by_role.roles {
            for (kind, cell) in cells {
                *kinds.entry(kind.clone()).or_default() |= cell.faults > 0;
                if total.by_role.roles.len() > 1 {
                    *roles.entry(role.clone()).or_default() |= cell.faults > 0;
                }
            }
        }
        let states = total.states.iter().map(|(name, count)| (name.clone(), *count > 0)).collect();
        // The records of earlier releases have only the goal.
        let has_failover =
            total.failovers > 0 || total.situations.get("leader change").is_some_and(|runs| *runs > 0);
        let no_failover = if has_failover { None } else { total.weaknesses.get(NO_FAILOVER).cloned() };
        NightCoverage { kinds, roles, states, no_failover }
    }

    /// Lists what was covered: `faults (kill, pause), states (snapshot)`.
    pub(super) fn covered(&self) -> String {
        self.list(true)
    }

    /// Says what no run has covered, and the one thing to change.
    pub(super) fn gap(&self) -> Option<String> {
        let missed = self.list(false);
        if missed.is_empty() {
            return self.no_failover.clone();
        }
        let advice = if self.kinds.values().chain(self.roles.values()).all(|is_covered| *is_covered) {
            "settings that make them more frequent, as in docs/faults.md#rare-states"
        } else {
            "a longer --budget"
        };
        Some(format!("no run reached these: {missed}; try {advice}"))
    }

    fn list(&self, wanted: bool) -> String {
        let mut parts = Vec::new();
        for (title, items) in [("faults", &self.kinds), ("roles", &self.roles), ("states", &self.states)] {
            let names: Vec<&str> = items
                .iter()
                .filter(|(_, is_covered)| **is_covered == wanted)
                .map(|(name, _)| name.as_str())
                .collect();
            if !names.is_empty() {
                parts.push(format!("{title} ({})", names.join(", ")));
            }
        }
        parts.join(", ")
    }
}
