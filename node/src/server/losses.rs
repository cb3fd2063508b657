//! Periodically logs the entries that still await repair. Otherwise a group that waits for an offline replica
//! would merely look slow.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ordeal_client::wire::{GroupId, NodeStatus};
use tracing::{info, warn};

/// Logging interval.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The number of lost entries in each affected group.
#[derive(Debug)]
pub(super) struct Losses {
    lost: BTreeMap<GroupId, u64>,
    next: Instant,
}

impl Losses {
    /// Starts with the losses found and logged at start-up.
    pub(super) fn found(status: &NodeStatus, now: Instant) -> Losses {
        Losses { lost: lost_counts(status), next: now + LOG_INTERVAL }
    }

    /// Whether a check is due. Losses arise only at start-up, so never on a healthy node.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        !self.lost.is_empty() && self.next <= now
    }

    /// Logs remaining losses and completed repairs.
    pub(super) fn log(&mut self, status: &NodeStatus, now: Instant) {
        for (group, lost) in self.update(lost_counts(status), now) {
            if lost == 0 {
                info!(%group, "all lost entries were repaired from peers");
            } else {
                warn!(
                    %group,
                    lost,
                    "lost entries are not yet repaired; hint: check which nodes are up: ordeal kv status"
                );
            }
        }
    }

    /// Returns the current count for each previously affected group.
    fn update(&mut self, lost: BTreeMap<GroupId, u64>, now: Instant) -> Vec<(GroupId, u64)> {
        let previous = std::mem::replace(&mut self.lost, lost);
        self.next = now + LOG_INTERVAL;
        previous.into_keys().map(|group| (group, self.lost.get(&group).copied().unwrap_or(0))).collect()
    }
}

fn lost_counts(status: &NodeStatus) -> BTreeMap<GroupId, u64> {
    let groups = status.groups.iter().filter(|group| group.lost > 0);
    groups.map(|group| (group.group, group.lost)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lost<const N: usize>(groups: [(u32, u64); N]) -> BTreeMap<GroupId, u64> {
        groups.into_iter().map(|(group, lost)| (GroupId(group), lost)).collect()
    }

    #[test]
    fn losses_are_logged_every_ten_seconds_and_once_more_when_repaired() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut losses = Losses { lost: lost([(1, 3), (3, 1)]), next: at(10) };
        assert!(!losses.is_due(at(9)));
        assert!(losses.is_due(at(10)));
        assert_eq!(losses.update(lost([(1, 2)]), at(10)), [(GroupId(1), 2), (GroupId(3), 0)]);
        assert!(!losses.is_due(at(19)));
        assert!(losses.is_due(at(25)));
        assert_eq!(losses.update(lost([]), at(25)), [(GroupId(1), 0)]);
        assert!(
            !losses.is_due(at(100)),
            "nothing is left to report, and a node without losses does not check"
        );
    }
}
