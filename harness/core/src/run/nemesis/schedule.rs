//! Runs the timed faults of a plan on one thread: a slow step delays the next and never overlaps it.
//! Faults that need the admin API run in [`super::admin`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::action_error::ActionError;
use super::active::ActiveFaults;
use super::injector::Injector;
pub use super::injector::ScheduleError;
use super::target::FaultTarget;
use super::trigger::{POLL_INTERVAL, TRIGGER_NOT_FIRED, Watch, has_expired, note_strike};
use crate::artifacts::fault_log::FaultLog;
use crate::artifacts::{EventLog, StoreError};
use crate::cluster::{Action, NodeState, NotVerified};
use crate::lab::{Impairment, all_links};
use crate::latch::Latch;
use crate::node_id::NodeId;
use crate::plan::{Fault, Plan, PlannedFault, Trigger, Victims};
use crate::units::millis;

/// A schedule in progress.
pub struct Schedule<'a> {
    plan: &'a Plan,
    target: &'a dyn FaultTarget,
    /// The active faults, shared with the admin threads.
    active_faults: &'a ActiveFaults,
    injector: Injector<'a>,
    /// The triggers of faults whose start time has passed.
    watches: BTreeMap<usize, Watch>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    // Undoing comes first where two steps have the same time.
    Undo,
    Begin,
}

impl<'a> Schedule<'a> {
    /// Creates a schedule.
    pub fn new(
        plan: &'a Plan,
        target: &'a dyn FaultTarget,
        events: &'a EventLog,
        now_ns: &'a (dyn Fn() -> u64 + Sync),
        active_faults: &'a ActiveFaults,
    ) -> Self {
        Schedule {
            plan,
            target,
            active_faults,
            injector: Injector::new(plan.settings.spare(), target, FaultLog { events, now_ns }),
            watches: BTreeMap::new(),
        }
    }

    /// Injects and undoes all faults, with times relative to `start`. Once `stop` is set, injects no more and
    /// undoes the active ones immediately.
    ///
    /// # Errors
    /// At the first fault that could not be verified. Active faults are then left to [`heal_all`].
    pub fn run(mut self, start: Instant, stop: &Latch) -> Result<(), ScheduleError> {
        let now_ms = || millis(start.elapsed());
        let time = Duration::from_millis(self.plan.settings.time_ms);
        let mut steps = beginnings(self.plan);
        while let Some((at_ms, step, fault)) = steps.pop_first() {
            let stopped = stop.wait_until(start + Duration::from_millis(at_ms));
            let planned = &self.plan.faults[fault];
            match step {
                Step::Begin if stopped => self.release(fault),
                Step::Begin if !self.has_fired(fault) => {
                    if has_expired(planned.anchor.as_ref(), self.target.answered(), start.elapsed(), time) {
                        self.release(fault);
                        self.injector.log.skipped(fault, &planned.fault, TRIGGER_NOT_FIRED)?;
                    } else {
                        steps.insert((now_ms() + millis(POLL_INTERVAL), Step::Begin, fault));
                    }
                }
                Step::Begin => {
                    self.active_faults.begins();
                    // A triggered fault keeps its full duration. A late one ends on time, before the next of
                    // its kind.
                    let from_ms = if planned.anchor.is_some() { at_ms } else { planned.at_ms };
                    steps.insert((from_ms + planned.for_ms, Step::Undo, fault));
                    self.begin(fault, now_ms())?;
                    self.release(fault);
                    if !self.injector.active().contains(&fault) {
                        self.active_faults.ends();
                    }
                }
                Step::Undo => {
                    if self.injector.undo(fault)? {
                        self.active_faults.ends();
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns whether a fault's trigger has fired.
    fn has_fired(&mut self, fault: usize) -> bool {
        let trigger = self.plan.faults[fault].anchor.as_ref();
        let has_fired = self.watches.entry(fault).or_default().has_fired(trigger, self.target);
        has_fired && !self.awaits_predecessor(fault)
    }

    /// Returns whether a fault that waits for a count of operations must also wait for an earlier fault. Faults that did
    /// not overlap in the recorded run keep their order, and do not overlap, in a replay that runs late.
    fn awaits_predecessor(&self, fault: usize) -> bool {
        let planned = &self.plan.faults[fault];
        let Some(Trigger::Answered(count)) = planned.anchor else { return false };
        let active = self.injector.active();
        for (number, earlier) in self.plan.faults.iter().enumerate() {
            if earlier.at_ms >= planned.at_ms || earlier.until_ms() > planned.at_ms {
                continue;
            }
            // A predecessor with another trigger, or a higher count, might never begin.
            let is_about_to_begin = self.watches.contains_key(&number)
                && matches!(earlier.anchor, Some(Trigger::Answered(own)) if own <= count);
            if is_about_to_begin || active.contains(&number) {
                return true;
            }
        }
        false
    }

    /// Releases anything held for a fault that has been injected or missed.
    fn release(&mut self, fault: usize) {
        let trigger = self.plan.faults[fault].anchor.as_ref();
        self.watches.remove(&fault).unwrap_or_default().release(trigger, self.target);
    }

    fn begin(&mut self, number: usize, at_ms: u64) -> Result<(), ScheduleError> {
        let planned = &self.plan.faults[number];
        let answered = self.target.answered();
        let _guard = self.active_faults.turn();
        let hits = self.watches.get(&number).map(Watch::hits).unwrap_or_default();
        let fault = match self.injector.resolve(&planned.fault.aimed_at(&hits)) {
            Ok(fault) => fault,
            Err(reason) => return Ok(self.injector.log.skipped(number, &planned.fault, &reason)?),
        };
        // In a replay the event may happen on another node.
        let stored = if hits.is_empty() { self.without_spare(fault.clone()) } else { planned.fault.clone() };
        let done = PlannedFault { fault: stored, ..planned.as_executed(at_ms, answered) };
        let is_instant = done.for_ms == 0;
        self.injector.inject(number, &fault, Some(done))?;
        if let Some(hit) = hits.first().filter(|_| self.injector.name(number).is_some()) {
            note_strike(self.target, hit, &fault);
        }
        // The trap must be gone before a node restarts.
        self.release(number);
        if is_instant {
            // The lock is still held, so that no other thread chooses a victim while the nodes are down.
            self.injector.undo(number)?;
        }
        Ok(())
    }

    /// Removes the spare from the victims. It may have had the role, but a schedule cannot name it.
    fn without_spare(&self, fault: Fault) -> Fault {
        let Some(Victims::Role { role, mut otherwise }) = fault.victims() else { return fault };
        otherwise.retain(|node| Some(*node) != self.plan.settings.spare());
        fault.with_victims(Victims::Role { role, otherwise })
    }
}

/// Returns the start of each fault in time order, without admin faults.
fn beginnings(plan: &Plan) -> BTreeSet<(u64, Step, usize)> {
    let faults = plan.faults.iter().enumerate();
    let steps = faults.filter(|(_, planned)| !planned.fault.kind().is_change());
    steps.map(|(number, planned)| (planned.at_ms, Step::Begin, number)).collect()
}

/// Heals the cluster: clears remaining faults, restores links, and resumes and starts nodes. Continues after
/// a failure, to heal as much as possible, and returns all failures.
///
/// # Errors
/// If the event log cannot be written.
pub fn heal_all(
    target: &dyn FaultTarget,
    events: &EventLog,
    now_ns: &dyn Fn() -> u64,
) -> Result<Vec<NotVerified>, StoreError> {
    Ok(heal(target, events, now_ns, &|_| false)?.into_iter().map(|error| error.reason).collect())
}

/// Like [`heal_all`], with the cause of each failure, and without the failures that are excused.
pub(crate) fn heal(
    target: &dyn FaultTarget,
    events: &EventLog,
    now_ns: &dyn Fn() -> u64,
    is_excused: &dyn Fn(&Action) -> bool,
) -> Result<Vec<ActionError>, StoreError> {
    let mut failed = Vec::new();
    let mut act = |action: Action| match target.perform(&action) {
        Ok(_) => Ok(()),
        Err(_) if is_excused(&action) => Ok(()),
        Err(error) => {
            let noted = events.not_verified(now_ns(), None, &error.reason);
            failed.push(error);
            noted
        }
    };
    // Some of these actions start a node.
    target.remedies().into_iter().try_for_each(&mut act)?;
    let states = target.states();
    let nodes: Vec<NodeId> = states.keys().copied().collect();
    let clear_impairments = Action::impair(all_links(&nodes), Impairment::default(), 0);
    [Action::Heal, clear_impairments].into_iter().try_for_each(&mut act)?;
    for (node, state) in states {
        match state {
            NodeState::Paused { .. } => act(Action::Resume { node })?,
            NodeState::Down | NodeState::Crashed { .. } => act(Action::Start { node })?,
            NodeState::Up { .. } => {}
        }
    }
    Ok(failed)
}

#[cfg(test)]
pub(crate) mod tests;
