//! Collects what the suspect power losses of a failure have undone.

use crate::artifacts::{FaultSpan, UnsyncedLoss};

/// The disks that a diagnosis lists.
const LOSSES_MAX: usize = 9;

/// Returns the losses of the faults that began at `suspects_ns`. The latest comes first, since the failure followed it.
pub(super) fn of_suspects(spans: &[FaultSpan], suspects_ns: &[u64]) -> Vec<UnsyncedLoss> {
    let mut losses = Vec::new();
    for span in spans.iter().rev().filter(|span| suspects_ns.contains(&span.asked_ns())) {
        for unsynced in span.began.iter().flat_map(|evidence| &evidence.unsynced) {
            losses.push(UnsyncedLoss {
                at_ns: span.asked_ns(),
                node: unsynced.node.to_string(),
                changes: unsynced.changes.clone(),
                omitted: unsynced.omitted,
            });
        }
    }
    losses.truncate(LOSSES_MAX);
    losses
}
