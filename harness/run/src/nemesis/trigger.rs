//! Evaluates the triggers of timed faults.

use std::time::{Duration, Instant};

use anyhow::bail;
use ordeal_cluster::Cluster;
use ordeal_cluster::observe::{Hit, Kind, Seen, Trap};
use ordeal_lab::{LabKind, NetChoice, choose, disk};
use ordeal_plan::{Entry, EventTrigger, Fault, Trigger};
use ordeal_system::leaders;

use super::target::FaultTarget;

/// The reason recorded for a fault whose trigger never fired.
pub(crate) const TRIGGER_NOT_FIRED: &str = "its trigger never fired";

/// The interval at which triggers are polled.
pub const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The interval at which the nodes are probed for a trigger that depends on their roles.
const PROBE_INTERVAL: Duration = Duration::from_millis(20);
/// How far a run may be extended for a count of operations: this many times its length, or by [`OVERTIME_MIN`].
const OVERTIME_FACTOR: u32 = 2;
/// A busy machine can delay a short run by many times its length.
const OVERTIME_MIN: Duration = Duration::from_secs(30);
/// The rate of a run's first seconds says little, because its clients may still be connecting.
const WARM_UP: Duration = Duration::from_secs(10);
/// During that time, a count is within reach if it lacks no more operations than this.
const WARM_UP_OPERATIONS: u64 = 10_000;

/// The state of a trigger, from its fault's start time on.
#[derive(Debug, Default)]
pub struct Watch {
    /// The message count at the start time.
    passed: Option<u64>,
    /// Whether the trigger holds a sync.
    holds: bool,
    /// The trap of an event trigger.
    trap: Option<Trap>,
    probed: Option<Instant>,
}

impl Watch {
    /// Returns whether the trigger has fired.
    pub(crate) fn has_fired(&mut self, start_trigger: Option<&Trigger>, target: &dyn FaultTarget) -> bool {
        match start_trigger {
            None => true,
            Some(Trigger::Event(event)) => self.has_seen(event, target),
            Some(Trigger::Answered(operations)) => target.answered() >= *operations,
            Some(Trigger::Leads { node, group }) => {
                leaders(&target.views()).get(group).is_some_and(|(_, leader)| leader == node)
            }
            Some(Trigger::Messages { count, message, link }) => {
                let now = target.passed(*link, message);
                now >= *self.passed.get_or_insert(now) + count
            }
            Some(Trigger::BeforeSync { count, node }) => {
                if !std::mem::replace(&mut self.holds, true) {
                    target.hold_sync(*node, Some(*count));
                }
                target.holds_sync(*node)
            }
        }
    }

    /// Returns whether an event has come. The first call arms its trap.
    fn has_seen(&mut self, event: &EventTrigger, target: &dyn FaultTarget) -> bool {
        if !self.hits().is_empty() {
            return true;
        }
        // Roles must be known before the first event is matched.
        self.probe(event, target);
        if self.trap.is_none()
            && let Some(cluster) = target.cluster()
        {
            self.trap = Some(cluster.hub().arm(filter_of(cluster, event)));
        }
        false
    }

    fn probe(&mut self, trigger: &EventTrigger, target: &dyn FaultTarget) {
        if trigger.is_of_roles() && self.probed.is_none_or(|at| at.elapsed() >= PROBE_INTERVAL) {
            target.views();
            self.probed = Some(Instant::now());
        }
    }

    /// Returns the event that fired the trigger, if it waited for one.
    pub fn hits(&self) -> Vec<Hit> {
        self.trap.as_ref().map(Trap::hits).unwrap_or_default()
    }

    /// Releases a held call once the fault has been injected or missed.
    pub fn release(&mut self, trigger: Option<&Trigger>, target: &dyn FaultTarget) {
        self.trap = None;
        if let Some(Trigger::BeforeSync { node, .. }) = trigger {
            target.hold_sync(*node, None);
        }
    }
}

/// Returns whether it is too late for a trigger that has not fired, `elapsed` into a run of length `time`.
///
/// A trigger expires when the run's time is over. The exception is a count of operations, which is how a stored schedule
/// places its faults: a replay that is slower than the original is extended while it can still reach the count.
pub(crate) fn has_expired(
    trigger: Option<&Trigger>,
    answered: u64,
    elapsed: Duration,
    time: Duration,
) -> bool {
    if elapsed < time {
        return false;
    }
    let Some(Trigger::Answered(wanted)) = trigger else { return true };
    let limit = time + OVERTIME_MIN.max(time * OVERTIME_FACTOR);
    if elapsed >= limit {
        return true;
    }
    if elapsed < WARM_UP && wanted.saturating_sub(answered) <= WARM_UP_OPERATIONS {
        return false;
    }
    // At the rate so far, would the clients get there within the limit?
    let expected = u128::from(answered) * limit.as_millis() / elapsed.as_millis().max(1);
    expected < u128::from(*wanted)
}

/// Returns the filter of a trigger, and has the network report turns if it needs those.
pub(crate) fn filter_of(
    cluster: &Cluster,
    trigger: &EventTrigger,
) -> impl FnMut(&Seen<'_>) -> bool + Send + use<> {
    if trigger.pattern.kind.is_turn() {
        cluster.network().watch_turns();
    }
    trigger.filter()
}

/// Counts a fault that an event has triggered.
pub(crate) fn note_strike(target: &dyn FaultTarget, hit: &Hit, fault: &Fault) {
    if let Some(cluster) = target.cluster() {
        let moment = Hit::moment(hit.pattern.kind, hit.is_starting);
        cluster.hub().struck(&hit.pattern.class(), format!("{moment} {}", fault.label()));
    }
}

/// Refuses an event trigger that a system can never fire on a network backend. Only Maelstrom nodes are routed.
pub(crate) fn check_triggers(
    entries: &[Entry],
    nodes: u32,
    has_leader_probe: bool,
    is_routed: bool,
    net: NetChoice,
) -> anyhow::Result<()> {
    for trigger in entries.iter().flat_map(Entry::event_triggers) {
        // If the backend is unavailable, the run itself reports why.
        let lab = || choose(net).map_or(LabKind::Kernel, |choice| choice.kind);
        let is_of_connections =
            matches!(trigger.pattern.kind, Kind::Connect | Kind::Disconnect | Kind::Send | Kind::Receive);
        let reason = if trigger.is_of_roles() && !has_leader_probe {
            "the system does not say who leads\nhint: add a [leader] probe to its file, or name a node"
                .to_owned()
        } else if is_routed && (trigger.is_of_disks() || is_of_connections) {
            "Maelstrom nodes have no disk and no connections\nhint: wait for a log line".to_owned()
        } else if is_of_connections && nodes < 2 {
            "one node has no peer\nhint: use --nodes 3".to_owned()
        } else if is_of_connections && lab() != LabKind::Kernel {
            "the proxy backend does not report connections\nhint: use --net kernel".to_owned()
        } else if trigger.is_of_disks()
            && let Some(cause) = disk::refused(lab())
        {
            format!("it needs the simulated disk, and {cause}\nhint: see `ordeal doctor`")
        } else {
            continue;
        };
        bail!("the trigger `{}` can never fire: {reason}", trigger.to_string().trim_end_matches(':'));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use ordeal_client::wire::NodeId;

    use super::*;

    #[test]
    fn only_a_count_within_reach_outlasts_the_run() {
        let count = Trigger::Answered(1_000);
        let leader = Trigger::Leads { node: NodeId(1), group: 1 };
        for (trigger, answered, elapsed_seconds, time_seconds, expected) in [
            (&leader, 900, 2, 3, false),
            (&leader, 900, 3, 3, true),
            (&count, 0, 2, 3, false),
            // A slow beginning rules out only a count that is far away.
            (&count, 0, 3, 3, false),
            (&Trigger::Answered(1_000_000), 100, 3, 3, true),
            (&count, 0, 10, 3, true),
            // The limit of a short run is 30 s after its end.
            (&count, 340, 11, 3, false),
            (&count, 330, 11, 3, true),
            (&count, 999, 33, 3, true),
            // A long run may take three times as long.
            (&count, 900, 150, 60, false),
            (&count, 999, 180, 60, true),
        ] {
            let [elapsed, time] = [elapsed_seconds, time_seconds].map(Duration::from_secs);
            let is_expired = has_expired(Some(trigger), answered, elapsed, time);
            assert_eq!(is_expired, expected, "{trigger} {answered} after {elapsed:?} of {time:?}");
        }
    }
}
