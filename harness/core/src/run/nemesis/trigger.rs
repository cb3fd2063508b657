//! Evaluates the triggers of timed faults.

use std::time::Duration;

use super::target::Stage;
use crate::artifacts::{Event, EventLog, StoreError};
use crate::plan::{PlannedFault, Trigger};
use crate::system::leaders;

/// The reason recorded for a fault whose trigger never fired.
pub(crate) const IN_VAIN: &str = "its trigger never fired";

/// The interval at which triggers are polled.
pub(crate) const LOOK: Duration = Duration::from_millis(2);

/// The state of a trigger, from its fault's start time on.
#[derive(Debug, Default)]
pub(crate) struct Watch {
    /// The message count at the start time.
    passed: Option<u64>,
    /// Whether the trigger holds a sync.
    holds: bool,
}

impl Watch {
    /// Returns whether the trigger has fired.
    pub(crate) fn has_come(&mut self, anchor: Option<&Trigger>, stage: &dyn Stage) -> bool {
        match anchor {
            None => true,
            Some(Trigger::Answered(operations)) => stage.answered() >= *operations,
            Some(Trigger::Leads { node, group }) => {
                leaders(&stage.views()).get(group).is_some_and(|(_, leader)| leader == node)
            }
            Some(Trigger::Passed { count, message, link }) => {
                let now = stage.passed(*link, message);
                now >= *self.passed.get_or_insert(now) + count
            }
            Some(Trigger::BeforeSync { count, node }) => {
                if !std::mem::replace(&mut self.holds, true) {
                    stage.hold_sync(*node, Some(*count));
                }
                stage.holds_sync(*node)
            }
        }
    }

    /// Releases a held sync once the fault has been injected or missed.
    pub(crate) fn ends(&mut self, anchor: Option<&Trigger>, stage: &dyn Stage) {
        if let Some(Trigger::BeforeSync { node, .. }) = anchor {
            stage.hold_sync(*node, None);
        }
    }
}

/// Logs a missed fault with the reason.
pub(crate) fn note_missed(
    events: &EventLog,
    at_ns: u64,
    fault: usize,
    planned: &PlannedFault,
    reason: &str,
) -> Result<(), StoreError> {
    let (kind, name, reason) = (planned.fault.kind(), planned.fault.to_string(), reason.to_owned());
    events.write(&Event::FaultMissed { at_ns, fault, kind, name, reason })
}
