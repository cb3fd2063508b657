//! Runs the timed faults of a plan on one thread: a slow step delays the next and never overlaps it.
//! Faults that need the admin API run in [`super::admin`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::active::ActiveFaults;
pub use super::injector::ScheduleError;
use super::injector::{Injector, note_not_verified};
use super::target::Stage;
use super::trigger::{IN_VAIN, LOOK, Watch, note_missed, note_strike};
use crate::artifacts::{EventLog, StoreError};
use crate::cluster::{Action, NodeState, NotVerified};
use crate::exit::Cause;
use crate::lab::{Impairment, all_links};
use crate::latch::Latch;
use crate::node_id::NodeId;
use crate::plan::{Fault, FaultKind, Plan, PlannedFault, Trigger, Victims};
use crate::run::session::cause_of;

/// A schedule in progress.
pub struct Schedule<'a> {
    plan: &'a Plan,
    stage: &'a dyn Stage,
    events: &'a EventLog,
    /// Returns the nanoseconds since the run began.
    now_ns: &'a (dyn Fn() -> u64 + Sync),
    /// The active faults, shared with the admin threads.
    trouble: &'a ActiveFaults,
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
        stage: &'a dyn Stage,
        events: &'a EventLog,
        now_ns: &'a (dyn Fn() -> u64 + Sync),
        trouble: &'a ActiveFaults,
    ) -> Self {
        Schedule {
            plan,
            stage,
            events,
            now_ns,
            trouble,
            injector: Injector::new(plan.settings.spare(), stage, events, now_ns),
            watches: BTreeMap::new(),
        }
    }

    /// Injects and undoes all faults, with times relative to `start`. Once `stop` is set, injects no more and
    /// undoes the active ones immediately.
    ///
    /// # Errors
    /// At the first fault that could not be verified. Active faults are then left to [`heal_all`].
    pub fn run(mut self, start: Instant, stop: &Latch) -> Result<(), ScheduleError> {
        let now_ms = || ms(start.elapsed());
        let mut steps = beginnings(self.plan);
        while let Some((at_ms, step, fault)) = steps.pop_first() {
            let stopped = stop.wait_until(start + Duration::from_millis(at_ms));
            let planned = &self.plan.faults[fault];
            match step {
                Step::Begin if stopped => self.let_go(fault),
                Step::Begin if !self.has_come(fault) => {
                    if now_ms() < self.plan.settings.time_ms {
                        steps.insert((now_ms() + ms(LOOK), Step::Begin, fault));
                    } else {
                        self.let_go(fault);
                        note_missed(self.events, (self.now_ns)(), fault, planned, IN_VAIN)?;
                    }
                }
                Step::Begin => {
                    self.trouble.begins();
                    // A triggered fault keeps its full duration. A late one ends on time, before the next of
                    // its kind.
                    let from_ms = if planned.anchor.is_some() { at_ms } else { planned.at_ms };
                    steps.insert((from_ms + planned.for_ms, Step::Undo, fault));
                    self.begin(fault, now_ms())?;
                    self.let_go(fault);
                    if !self.injector.active().contains(&fault) {
                        self.trouble.ends();
                    }
                }
                Step::Undo => {
                    if self.injector.undo(fault)? {
                        self.trouble.ends();
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns whether a fault's trigger has fired.
    fn has_come(&mut self, fault: usize) -> bool {
        let anchor = self.plan.faults[fault].anchor.as_ref();
        // Packet faults that did not overlap in the recorded run do not overlap in a replay that runs late.
        let treats = |number: usize| self.plan.faults[number].fault.kind() == FaultKind::Packets;
        let precedes = |other: usize| {
            treats(other) && self.plan.faults[other].until_ms() <= self.plan.faults[fault].at_ms
        };
        let is_answered = matches!(anchor, Some(Trigger::Answered(_)));
        if is_answered && treats(fault) && self.injector.active().into_iter().any(precedes) {
            return false;
        }
        self.watches.entry(fault).or_default().has_come(anchor, self.stage)
    }

    /// Releases anything held for a fault that has been injected or missed.
    fn let_go(&mut self, fault: usize) {
        let anchor = self.plan.faults[fault].anchor.as_ref();
        self.watches.remove(&fault).unwrap_or_default().ends(anchor, self.stage);
    }

    fn begin(&mut self, number: usize, at_ms: u64) -> Result<(), ScheduleError> {
        let planned = &self.plan.faults[number];
        let answered = self.stage.answered();
        let _turn = self.trouble.turn();
        let hits = self.watches.get(&number).map(Watch::hits).unwrap_or_default();
        let fault = match self.injector.resolve(&planned.fault.aimed_at(&hits)) {
            Ok(fault) => fault,
            Err(why) => return Ok(note_missed(self.events, (self.now_ns)(), number, planned, &why)?),
        };
        // In a replay the event may happen on another node.
        let stored = if hits.is_empty() { self.without_spare(fault.clone()) } else { planned.fault.clone() };
        let done = PlannedFault { fault: stored, ..planned.as_it_came(at_ms, answered) };
        let is_instant = done.for_ms == 0;
        self.injector.inject(number, &fault, Some(done))?;
        if let Some(hit) = hits.first().filter(|_| self.injector.name(number).is_some()) {
            note_strike(self.stage, hit, &fault);
        }
        // The trap must be gone before a node restarts.
        self.let_go(number);
        if is_instant {
            // The lock is still held, so that no other thread chooses a victim while the nodes are down.
            self.injector.undo(number)?;
        }
        Ok(())
    }

    /// Removes the spare from the victims. It may have had the role, but a schedule cannot name it.
    fn without_spare(&self, mut fault: Fault) -> Fault {
        if let Some(Victims::Role { otherwise, .. }) = fault.victims_mut() {
            otherwise.retain(|node| Some(*node) != self.plan.settings.spare());
        }
        fault
    }
}

/// Returns the start of each fault in time order, without admin faults.
fn beginnings(plan: &Plan) -> BTreeSet<(u64, Step, usize)> {
    let faults = plan.faults.iter().enumerate();
    let steps = faults.filter(|(_, planned)| !planned.fault.kind().is_change());
    steps.map(|(number, planned)| (planned.at_ms, Step::Begin, number)).collect()
}

fn ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Heals the cluster: clears remaining faults, restores links, and resumes and starts nodes. Continues after
/// a failure, to heal as much as possible, and returns all failures.
///
/// # Errors
/// If the event log cannot be written.
pub fn heal_all(
    stage: &dyn Stage,
    events: &EventLog,
    now_ns: &dyn Fn() -> u64,
) -> Result<Vec<NotVerified>, StoreError> {
    Ok(heal(stage, events, now_ns)?.into_iter().map(|(_, failed)| failed).collect())
}

/// Like [`heal_all`], with the cause of each failure.
pub(crate) fn heal(
    stage: &dyn Stage,
    events: &EventLog,
    now_ns: &dyn Fn() -> u64,
) -> Result<Vec<(Cause, NotVerified)>, StoreError> {
    let mut failed = Vec::new();
    let mut act = |action: Action| match stage.act(&action) {
        Ok(_) => Ok(()),
        Err(reason) => {
            let noted = note_not_verified(events, now_ns(), None, &reason);
            failed.push((cause_of(&action), reason));
            noted
        }
    };
    // Some of these actions start a node.
    stage.remedies().into_iter().try_for_each(&mut act)?;
    let states = stage.states();
    let nodes: Vec<NodeId> = states.keys().copied().collect();
    let alone = Action::Treat { links: all_links(&nodes), treatment: Impairment::default(), seed: 0 };
    [Action::Heal, alone].into_iter().try_for_each(&mut act)?;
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
