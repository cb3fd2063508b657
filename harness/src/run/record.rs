//! The schedule that a run leaves behind: its faults as they came, so that they can come again.

use super::{Order, Run};
use crate::artifacts::{Event, StoreError};
use crate::plan::{Asked, Plan, PlannedFault, Script};

impl Order {
    /// All that is set for it, its nodes included.
    fn asked(&self) -> Asked {
        let own = std::env::current_exe().ok();
        let node_bin = Some(self.node_bin.clone()).filter(|node_bin| own.as_ref() != Some(node_bin));
        Asked { node_bin, node_args: self.node_args.clone(), ..Asked::of(&self.settings) }
    }
}

impl Run<'_> {
    /// Writes down what is to come.
    pub(super) fn write_planned(&self) -> Result<(), StoreError> {
        let script = Script { asked: self.order.asked(), faults: self.session.plan.faults.clone() };
        self.session.dir.write_schedule_with(&script, self.options, "as it was planned")
    }

    /// Writes down what came.
    pub(super) fn write_executed(&self) -> Result<(), StoreError> {
        let faults = executed(&self.session.plan, &self.session.dir.read_events()?);
        let script = Script { asked: self.order.asked(), faults };
        let remark = "as it came, with the nodes that were found; `ordeal run --schedule` plays it again";
        self.session.dir.write_schedule_with(&script, self.options, remark)
    }
}

/// Faults that came, as they did; those that the cluster did not carry out, as they were asked for. Those whose time never came
/// are left out.
fn executed(plan: &Plan, events: &[Event]) -> Vec<PlannedFault> {
    let fault = |event: &Event| match event {
        Event::FaultBegan { done, .. } => done.clone(),
        Event::FaultMissed { fault, .. } => plan.faults.get(*fault).cloned(),
        Event::Phase { .. }
        | Event::Leader { .. }
        | Event::FaultUndone { .. }
        | Event::NotVerified { .. }
        | Event::Crashed { .. }
        | Event::Recovered { .. }
        | Event::JudgedMeanwhile { .. }
        | Event::Stopped { .. }
        | Event::Interrupted { .. } => None,
    };
    let mut faults: Vec<PlannedFault> = events.iter().filter_map(fault).collect();
    faults.sort_by_key(|planned| planned.at_ms);
    faults
}
