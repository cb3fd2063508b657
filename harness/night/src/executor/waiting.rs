//! Finds out from its events whether a run in progress has stopped searching, and mostly waits.

use std::path::Path;

use ordeal_results::artifacts::{Event, RunsDir, spans};
use ordeal_results::verdict::histories::phase_ns;

/// A run that has had no fault for this long waits for its cluster to recover.
const QUIET_MS: u64 = 20_000;
const NS_PER_MS: u64 = 1_000_000;

/// `store` is the directory of its job.
pub(super) fn is_run_waiting(store: &Path, age_ms: u64) -> bool {
    let run = RunsDir::at(store).runs().unwrap_or_default().pop();
    run.is_some_and(|run| is_waiting(&run.read_events().unwrap_or_default(), age_ms))
}

/// Returns whether a run of this age is past its faults, for now or for good.
fn is_waiting(events: &[Event], age_ms: u64) -> bool {
    if phase_ns(events, "heal").is_some() {
        return true;
    }
    let ends_ns = spans(events).into_iter().map(|span| span.undone_ns().unwrap_or(u64::MAX));
    ends_ns.max().is_some_and(|last_ns| last_ns / NS_PER_MS + QUIET_MS <= age_ms)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_run_waits_long_after_its_last_fault_and_once_it_has_healed() {
        let evidence =
            json!([{"asked_ns": 0, "applied_ns": 5_000_000_000_u64, "verified_ns": 0, "proof": ""}]);
        let events: Vec<Event> = serde_json::from_value(json!([
            {"event": "phase", "at_ns": 0, "phase": "clients"},
            {"event": "fault_began", "fault": 0, "kind": "kill", "name": "kill n1", "evidence": evidence},
            {"event": "fault_undone", "fault": 0, "evidence": evidence},
            {"event": "phase", "at_ns": 0, "phase": "heal"},
        ]))
        .unwrap();
        for (count, age_ms, expected) in
            [(1, 60_000, false), (2, 60_000, false), (3, 24_000, false), (3, 25_000, true), (4, 6_000, true)]
        {
            assert_eq!(is_waiting(&events[..count], age_ms), expected, "{count} events after {age_ms} ms");
        }
    }
}
