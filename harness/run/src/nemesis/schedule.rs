//! Runs the timed faults of a plan on one thread: a slow step delays the next and never overlaps it.
//! Faults that need the admin API run in [`super::admin`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ordeal_base::latch::Latch;
use ordeal_base::units::millis;
use ordeal_client::wire::NodeId;
use ordeal_cluster::{Action, NodeState};
use ordeal_lab::{Impairment, all_links};
use ordeal_plan::{Entry, Fault, Item, KindSet, Role, Settings, Trigger, Victims};
use ordeal_results::artifacts::fault_log::FaultLog;
use ordeal_results::artifacts::{EventLog, StoreError};
use ordeal_system::faults::{Driver, Effect};

use super::action_error::ActionError;
pub use super::action_error::ScheduleError;
use super::active::ActiveFaults;
use super::injector::{Injector, Outcome};
use super::target::FaultTarget;
use super::trigger::{POLL_INTERVAL, TRIGGER_NOT_FIRED, Watch, has_expired, note_strike};
use crate::goals::Cutoff;

/// A schedule in progress.
pub(crate) struct TimedFaults<'a> {
    settings: &'a Settings,
    /// A fault's number is its position here.
    entries: Vec<Entry>,
    target: &'a dyn FaultTarget,
    /// The active faults, shared with the admin threads.
    active_faults: &'a ActiveFaults,
    injector: Injector<'a>,
    /// The triggers of faults whose start time has passed.
    watches: BTreeMap<usize, Watch>,
    /// The node that `leader` stood for first.
    first_leader: Option<NodeId>,
    /// Blocks while a healed cluster is not ready for its next fault.
    await_cluster: &'a dyn Fn(),
    /// Blocks while the active faults must be held.
    await_service: &'a dyn Fn(),
    cutoff: Option<Cutoff<'a>>,
}

/// A step that is due. They are ordered by time.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Due {
    at_ms: u64,
    step: Step,
    number: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    // Undoing comes first where two steps have the same time.
    Undo,
    Begin,
}

impl<'a> TimedFaults<'a> {
    pub(super) fn new(
        settings: &'a Settings,
        entries: Vec<Entry>,
        target: &'a dyn FaultTarget,
        log: FaultLog<'a>,
        active_faults: &'a ActiveFaults,
    ) -> Self {
        let admits_spares =
            target.cluster().is_none_or(|cluster| cluster.system().capabilities().admits_spares);
        let injector = Injector::new(if admits_spares { settings.spare() } else { None }, target, log);
        TimedFaults {
            settings,
            entries,
            target,
            active_faults,
            injector,
            watches: BTreeMap::new(),
            first_leader: None,
            await_cluster: &|| {},
            await_service: &|| {},
            cutoff: None,
        }
    }

    /// Keeps a fault from taking the form of one of these kinds.
    pub(super) fn without(mut self, excluded: KindSet) -> Self {
        self.injector.victims.excluded = excluded;
        self
    }

    /// Leaves out the faults that have not begun at the cutoff. The active ones keep their duration.
    pub(super) fn ending_at(self, cutoff: Option<Cutoff<'a>>) -> Self {
        TimedFaults { cutoff, ..self }
    }

    /// Calls `await_cluster` before each fault that begins alone, and `await_service` before each that ends. The rest of the
    /// schedule moves by the time that they take.
    pub(super) fn awaiting(self, await_cluster: &'a dyn Fn(), await_service: &'a dyn Fn()) -> Self {
        TimedFaults { await_cluster, await_service, ..self }
    }

    /// Injects and undoes all faults, with times relative to `start`. Once `stop` is set, injects no more and
    /// undoes the active ones immediately.
    ///
    /// # Errors
    /// At the first fault that could not be verified. Active faults are then left to [`heal`].
    pub fn run(mut self, mut start: Instant, stop: &Latch) -> Result<(), ScheduleError> {
        let time = Duration::from_millis(self.settings.time_ms);
        let mut agenda = beginnings(&self.entries);
        let mut began_ms = 0;
        while let Some(Due { at_ms, step, number }) = agenda.pop_first() {
            let due = start + Duration::from_millis(at_ms);
            if step == Step::Begin
                && Cutoff::latch_of(self.cutoff, number).is_some_and(|latch| latch.wait_until(due))
            {
                self.release(number);
                continue;
            }
            stop.wait_until(due);
            // A node that a trigger holds cannot wait.
            if self.watches.is_empty() {
                let since = Instant::now();
                let active = self.injector.active();
                match step {
                    Step::Begin if active.is_empty() => (self.await_cluster)(),
                    Step::Undo if active.contains(&number) => (self.await_service)(),
                    Step::Begin | Step::Undo => {}
                }
                start += since.elapsed();
            }
            let is_stopped = stop.is_set();
            let entry = self.entries[number].clone();
            let fault = entry.fault().expect("only faults are on the agenda");
            match step {
                Step::Begin if is_stopped => self.release(number),
                Step::Begin if !self.has_fired(number) => {
                    if has_expired(entry.trigger.as_ref(), self.target.answered(), start.elapsed(), time) {
                        self.release(number);
                        self.injector.log.skipped(number, fault, TRIGGER_NOT_FIRED)?;
                    } else {
                        agenda.insert(Due { at_ms: millis(start.elapsed() + POLL_INTERVAL), step, number });
                    }
                }
                Step::Begin => {
                    self.active_faults.begins();
                    // A replay tells from the recorded times which faults overlapped. A fault is recorded as lasting a
                    // millisecond at least, so no two may begin in the same one.
                    began_ms = millis(start.elapsed()).max(began_ms + 1);
                    // A triggered fault keeps its full duration, counted from the recorded time. A late one ends on
                    // time, before the next of its kind.
                    let from_ms = if entry.trigger.is_some() { began_ms } else { entry.at_ms };
                    agenda.insert(Due { at_ms: from_ms + entry.for_ms, step: Step::Undo, number });
                    self.begin(number, fault, began_ms)?;
                    self.release(number);
                    if !self.injector.active().contains(&number) {
                        self.active_faults.ends();
                    }
                }
                Step::Undo => {
                    if self.injector.undo(number)?.is_some() {
                        self.active_faults.ends();
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns whether a fault's trigger has fired.
    fn has_fired(&mut self, fault: usize) -> bool {
        let trigger = self.entries[fault].trigger.as_ref();
        let has_fired = self.watches.entry(fault).or_default().has_fired(trigger, self.target);
        has_fired && !self.awaits_predecessor(fault)
    }

    /// Returns whether a fault that waits for a count of operations must also wait for an earlier fault. Faults that did
    /// not overlap in the recorded run keep their order, and do not overlap, in a replay that runs late.
    fn awaits_predecessor(&self, fault: usize) -> bool {
        let planned = &self.entries[fault];
        let Some(Trigger::Answered(count)) = planned.trigger else { return false };
        let active = self.injector.active();
        for (number, earlier) in self.entries.iter().enumerate() {
            if earlier.at_ms >= planned.at_ms || earlier.until_ms() > planned.at_ms {
                continue;
            }
            // A predecessor with another trigger, or a higher count, might never begin.
            let is_about_to_begin = self.watches.contains_key(&number)
                && matches!(earlier.trigger, Some(Trigger::Answered(own)) if own <= count);
            if is_about_to_begin || active.contains(&number) {
                return true;
            }
        }
        false
    }

    /// Releases anything held for a fault that has been injected or missed.
    fn release(&mut self, number: usize) {
        let Some(mut watch) = self.watches.remove(&number) else { return };
        let trigger = self.entries[number].trigger.as_ref();
        // A fault that stalls the node's syncs has taken over the held one, and releases it when it ends.
        if let Some(Trigger::BeforeSync { node, .. }) = trigger
            && self.injector.has_effect(*node, Effect::HeldSyncs)
        {
            return;
        }
        watch.release(trigger, self.target);
    }

    fn begin(&mut self, number: usize, planned: &Fault, at_ms: u64) -> Result<(), ScheduleError> {
        let mut executed = self.entries[number].as_executed(at_ms, self.target.answered());
        let _guard = self.active_faults.turn();
        let hits = self.watches.get(&number).map(Watch::hits).unwrap_or_default();
        let role = match planned.victims {
            Some(Victims::Role { role, .. }) => Some(role),
            _ => None,
        };
        let aimed = match self.first_leader {
            Some(node) if role == Some(Role::FirstLeader) => planned.with_victims(Victims::Nodes(vec![node])),
            _ => planned.aimed_at(&hits),
        };
        let fault = match self.injector.victims.resolve(&aimed) {
            Ok(fault) => fault,
            Err(reason) => return Ok(self.injector.log.skipped(number, planned, &reason)?),
        };
        if matches!(role, Some(Role::Leader | Role::FirstLeader)) && self.first_leader.is_none() {
            self.first_leader = fault.nodes().first().copied();
        }
        // A replay hits the same nodes, unless the fault follows an event or an election, which may then go otherwise.
        if hits.is_empty() && role != Some(Role::FirstLeader) {
            executed.item = Item::Fault(self.without_spare(fault.clone()));
        }
        let is_instant = executed.for_ms == 0;
        let outcome = self.injector.inject(number, &fault, Some(executed))?;
        if let (Outcome::Began(_), Some(hit)) = (outcome, hits.first()) {
            note_strike(self.target, hit, planned);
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
    fn without_spare(&self, mut fault: Fault) -> Fault {
        if let Some(Victims::Role { otherwise, .. }) = &mut fault.victims {
            otherwise.retain(|node| Some(*node) != self.settings.spare());
        }
        fault
    }
}

/// Returns the start of each fault that the injector carries out.
fn beginnings(entries: &[Entry]) -> BTreeSet<Due> {
    let mut agenda = BTreeSet::new();
    for (number, entry) in entries.iter().enumerate() {
        if let Some(fault) = entry.fault()
            && fault.kind.driver() == Driver::Injector
        {
            agenda.insert(Due { at_ms: entry.at_ms, step: Step::Begin, number });
        }
    }
    agenda
}

/// Heals the cluster: clears remaining faults, restores links, and resumes and starts nodes. Continues after a failure,
/// to heal as much as possible, and returns the failures that are not excused.
pub fn heal(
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
    for remedy in target.remedies() {
        act(remedy)?;
    }
    let states = target.states();
    let nodes: Vec<NodeId> = states.keys().copied().collect();
    act(Action::Heal)?;
    act(Action::Impair { links: all_links(&nodes), impairment: Impairment::default(), seed: 0 })?;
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
pub mod tests;
