//! Evaluates the triggers of timed faults.

use std::time::Duration;

use super::target::Stage;
use crate::artifacts::{Event, EventLog, StoreError};
use crate::plan::{Anchor, PlannedFault};
use crate::system::leaders;

/// Why a fault did not come whose time had come.
pub(crate) const IN_VAIN: &str = "what it waited for did not come to be";

/// Between two looks whether the moment of a fault has come.
pub(crate) const LOOK: Duration = Duration::from_millis(2);

/// What a fault waits for, from the moment on at which its time has come.
#[derive(Debug, Default)]
pub(crate) struct Watch {
    /// How many messages there had been by then.
    passed: Option<u64>,
    /// Whether a sync is to be held.
    holds: bool,
}

impl Watch {
    /// Whether it is so now.
    pub(crate) fn has_come(&mut self, anchor: Option<&Anchor>, stage: &dyn Stage) -> bool {
        match anchor {
            None => true,
            Some(Anchor::Answered(operations)) => stage.answered() >= *operations,
            Some(Anchor::Leads { node, group }) => {
                leaders(&stage.views()).get(group).is_some_and(|(_, leader)| leader == node)
            }
            Some(Anchor::Passed { count, message, link }) => {
                let now = stage.passed(*link, message);
                now >= *self.passed.get_or_insert(now) + count
            }
            Some(Anchor::BeforeSync { count, node }) => {
                if !std::mem::replace(&mut self.holds, true) {
                    stage.hold_sync(*node, Some(*count));
                }
                stage.holds_sync(*node)
            }
        }
    }

    /// The fault is there, or will not come: what was held for it goes on.
    pub(crate) fn ends(&mut self, anchor: Option<&Anchor>, stage: &dyn Stage) {
        if let Some(Anchor::BeforeSync { node, .. }) = anchor {
            stage.hold_sync(*node, None);
        }
    }
}

/// Notes that a fault did not come, and why.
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
