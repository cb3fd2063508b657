//! Carries out the faults of a plan, one step after the other on one thread: a step that takes long delays the next, and
//! never meets it. What the cluster itself has to agree to is not among them, but stands in `changes`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ordeal_client::wire::NodeId;

use super::active::Trouble;
use super::roles::{self, Found};
use super::target::Stage;
use super::trigger::{IN_VAIN, LOOK, Watch, note_missed};
use crate::artifacts::{Event, EventLog, StoreError};
use crate::cluster::{Action, Evidence, NodeState, NotVerified};
use crate::exit::Cause;
use crate::lab::limits::Strain;
use crate::lab::{Link, Treatment, all_links};
use crate::latch::Latch;
use crate::plan::{Anchor, Fault, FaultKind, Injection, Plan, PlannedFault, Victims};
use crate::run::session::cause_of;

/// Why a fault is missed that would do nothing, or nothing of its own.
const NOBODY: &str = "there is nobody whom it befalls";
const NO_LINK: &str = "there is no such link";
const ANOTHER: &str = "another of its kind is in force";

/// A schedule that could not be carried out.
#[derive(Debug, thiserror::Error)]
pub enum ScheduleError {
    /// A fault had no effect, or could not be undone.
    #[error("{name}: {reason}")]
    NotVerified {
        /// The fault, in words.
        name: String,
        /// What was seen.
        reason: NotVerified,
    },
    /// A node did not start.
    #[error("{name}: {reason}")]
    NotStarted {
        /// The fault that needed the start.
        name: String,
        /// The failure.
        reason: NotVerified,
    },
    /// The event log could not be written.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl ScheduleError {
    pub(super) fn new(cause: Cause, name: String, reason: NotVerified) -> Self {
        match cause {
            Cause::Cluster => ScheduleError::NotStarted { name, reason },
            _ => ScheduleError::NotVerified { name, reason },
        }
    }
}

/// A schedule in progress.
pub struct Schedule<'a> {
    plan: &'a Plan,
    stage: &'a dyn Stage,
    events: &'a EventLog,
    /// Nanoseconds of the run.
    now_ns: &'a (dyn Fn() -> u64 + Sync),
    /// Who else must know of faults in force.
    trouble: &'a Trouble,
    /// Faults in force: the actions that undo them, and their names.
    active: BTreeMap<usize, Active>,
    /// What faults wait for whose time has come.
    watches: BTreeMap<usize, Watch>,
}

struct Active {
    name: String,
    began_ns: u64,
    /// Links that it cuts.
    links: BTreeSet<Link>,
    undo: Vec<Action>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    // Undoing comes first where two steps have the same time.
    Undo,
    Begin,
}

impl<'a> Schedule<'a> {
    /// A schedule that has not begun.
    pub fn new(
        plan: &'a Plan,
        stage: &'a dyn Stage,
        events: &'a EventLog,
        now_ns: &'a (dyn Fn() -> u64 + Sync),
        trouble: &'a Trouble,
    ) -> Self {
        Schedule { plan, stage, events, now_ns, trouble, active: BTreeMap::new(), watches: BTreeMap::new() }
    }

    /// Carries out all faults, counting from `start`, until the last is undone. When `stop` is set it begins no more
    /// and undoes at once what is in force.
    ///
    /// # Errors
    /// At the first fault that could not be proven; what is in force then is left to [`heal_all`].
    pub fn run(mut self, start: Instant, stop: &Latch) -> Result<(), ScheduleError> {
        let now_ms = || ms(start.elapsed());
        let mut steps = beginnings(self.plan);
        while let Some((at_ms, step, fault)) = steps.pop_first() {
            let stopped = stop.wait_until(start + Duration::from_millis(at_ms));
            let planned = &self.plan.faults[fault];
            match step {
                Step::Begin if stopped => {}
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
                    // What waited lasts as long as it should have; what was only late ends at its time, before the next of its kind.
                    let from_ms = if planned.anchor.is_some() { at_ms } else { planned.at_ms };
                    steps.insert((from_ms + planned.for_ms, Step::Undo, fault));
                    self.begin(fault, now_ms())?;
                    self.let_go(fault);
                    if !self.active.contains_key(&fault) {
                        self.trouble.ends();
                    }
                }
                Step::Undo => {
                    if self.undo(fault)? {
                        self.trouble.ends();
                    }
                }
            }
        }
        Ok(())
    }

    /// Whether what a fault waits for is so.
    fn has_come(&mut self, fault: usize) -> bool {
        let anchor = self.plan.faults[fault].anchor.as_ref();
        // In a replay it may be reached while packets are treated for another one that came late: then it waits for the end of that.
        let treats = |number: usize| self.plan.faults[number].fault.kind() == FaultKind::Packets;
        let is_answered = matches!(anchor, Some(Anchor::Answered(_)));
        if is_answered && treats(fault) && self.active.keys().any(|&other| treats(other)) {
            return false;
        }
        self.watches.entry(fault).or_default().has_come(anchor, self.stage)
    }

    /// Nothing is held any more for a fault that is there, or will not come.
    fn let_go(&mut self, fault: usize) {
        let anchor = self.plan.faults[fault].anchor.as_ref();
        self.watches.remove(&fault).unwrap_or_default().ends(anchor, self.stage);
    }

    fn begin(&mut self, number: usize, at_ms: u64) -> Result<(), ScheduleError> {
        let (planned, events, now_ns) = (&self.plan.faults[number], self.events, self.now_ns);
        let answered = self.stage.answered();
        let _turn = self.trouble.turn();
        let missed = |why: &str| Ok(note_missed(events, now_ns(), number, planned, why)?);
        let fault = match self.in_place(&planned.fault) {
            Ok(fault) => fault,
            // Other faults hold all whom it could befall.
            Err(why) => return missed(&why),
        };
        let injection = fault.injection(&self.plan.settings, &super::target::running(self.stage));
        let Injection { name, steps: actions } = injection.expect("admin faults have their own threads");
        if let Some(why) = self.is_vain(&actions) {
            return missed(why);
        }
        let (mut evidence, mut unmet) = (Vec::new(), NOBODY.to_owned());
        let mut links = BTreeSet::new();
        for (action, undo) in actions {
            match self.stage.act(&self.beside_others(action.clone())) {
                Ok(proof) => evidence.push(proof),
                // Nothing is left of it that had to be undone.
                Err(NotVerified { unmet: true, reason, .. }) => {
                    unmet = reason;
                    continue;
                }
                Err(reason) => return self.refuse(&action, Some(number), name, reason),
            }
            if let Action::Cut { links: cut } = action {
                links = cut;
            }
            let active = self.active.entry(number);
            let active = active.or_insert_with(|| Active {
                name: name.clone(),
                began_ns: now_ns(),
                links: links.clone(),
                undo: Vec::new(),
            });
            active.undo.push(undo);
        }
        if evidence.is_empty() {
            return missed(&unmet);
        }
        let fault = self.without_spare(fault);
        let done = PlannedFault { fault, ..planned.as_it_came(at_ms, answered) };
        let is_moment = done.for_ms == 0;
        self.events.write(&Event::FaultBegan {
            fault: number,
            kind: done.fault.kind(),
            name,
            links,
            evidence,
            done: Some(done),
        })?;
        if is_moment {
            // Still in turn: nobody looks for a victim while there is none.
            self.undo(number)?;
        }
        Ok(())
    }

    /// Why these actions would do nothing, or end what another fault does, if so.
    fn is_vain(&self, actions: &[(Action, Action)]) -> Option<&'static str> {
        let is_void = |action: &Action| match action {
            Action::Cut { links } | Action::Treat { links, .. } => links.is_empty(),
            _ => false,
        };
        let in_force = || self.active.values().flat_map(|active| &active.undo);
        let ends_another = |undo: &Action| match undo {
            // Partitions are merged.
            Action::Heal => false,
            // All packets are left alone at once.
            Action::Treat { .. } => in_force().any(|other| matches!(other, Action::Treat { .. })),
            undo => in_force().any(|other| other == undo),
        };
        if actions.iter().any(|(action, _)| is_void(action)) {
            return Some(NO_LINK);
        }
        actions.iter().any(|(_, undo)| ends_another(undo)).then_some(ANOTHER)
    }

    /// The same as a schedule can tell it: the node that comes and goes may have had a role, but cannot be named.
    fn without_spare(&self, mut fault: Fault) -> Fault {
        if let Some(Victims::Role { otherwise, .. }) = fault.victims_mut() {
            otherwise.retain(|node| Some(*node) != self.plan.settings.spare());
        }
        fault
    }

    /// Of partitions that overlap, all links are cut that any of them cuts.
    fn beside_others(&self, action: Action) -> Action {
        let others = self.active.values().flat_map(|active| active.links.iter().copied());
        match action {
            Action::Cut { links } => Action::Cut { links: links.into_iter().chain(others).collect() },
            Action::Heal => match others.collect::<BTreeSet<Link>>() {
                none if none.is_empty() => Action::Heal,
                links => Action::Cut { links },
            },
            other => other,
        }
    }

    /// Undoes what has begun; whether it had.
    fn undo(&mut self, number: usize) -> Result<bool, ScheduleError> {
        let Some(active) = self.active.remove(&number) else { return Ok(false) };
        let mut evidence: Vec<Evidence> = Vec::new();
        for action in active.undo {
            let over_ns = self.ended_by_start(number, &action, active.began_ns);
            match self.stage.act(&self.beside_others(action.clone())) {
                Ok(proof) => evidence.push(match over_ns {
                    Some(ns) => Evidence { asked_ns: ns, applied_ns: ns, ..proof },
                    None => proof,
                }),
                Err(reason) => {
                    let refused = self.refuse(&action, Some(number), format!("undo {}", active.name), reason);
                    return refused.map(|()| false);
                }
            }
        }
        self.events.write(&Event::FaultUndone { fault: number, evidence })?;
        Ok(true)
    }

    /// When the node of this undoing was started anew, where that had undone it already: only who takes processor time goes on then.
    fn ended_by_start(&self, number: usize, undo: &Action, began_ns: u64) -> Option<u64> {
        let fault = &self.plan.faults[number].fault;
        let node = match undo {
            Action::MendDisk { node } | Action::RightClocks { node } => node,
            Action::Relieve { node }
                if !matches!(fault, Fault::Resources { strain: Strain::Cpu { .. }, .. }) =>
            {
                node
            }
            _ => return None,
        };
        self.stage.born_since(*node, began_ns)
    }

    fn refuse(
        &self,
        action: &Action,
        fault: Option<usize>,
        name: String,
        reason: NotVerified,
    ) -> Result<(), ScheduleError> {
        note_not_verified(self.events, (self.now_ns)(), fault, &reason)?;
        Err(ScheduleError::new(cause_of(action), name, reason))
    }

    /// The fault with its victims in place: nodes that have the role that is asked for, or stand in.
    fn in_place(&self, planned: &Fault) -> Result<Fault, String> {
        let mut fault = planned.clone();
        let cluster = self.plan.settings.node_ids();
        let Some(victims) = fault.victims_mut() else { return Ok(fault) };
        let Found { mut nodes, by_role } = roles::find(victims, self.stage, &cluster);
        if let Fault::Partition { .. } = planned {
            // Who stands first, and the others behind: all have a place in the shape.
            nodes.extend(
                victims.named().iter().filter(|node| !nodes.contains(node)).copied().collect::<Vec<_>>(),
            );
        } else if let Fault::Power { .. } = planned {
            nodes = self.machines(&nodes);
        } else if !matches!(planned, Fault::Cut { .. } | Fault::Packets { .. }) {
            nodes = self.running(&nodes, planned)?;
        }
        *victims = if by_role { victims.found(&nodes) } else { Victims::Nodes(nodes) };
        Ok(fault)
    }

    /// Whose power fails: those that were killed lose it, too, but a paused one has to be there when it is resumed.
    fn machines(&self, wanted: &[NodeId]) -> Vec<NodeId> {
        let mut states = self.stage.states();
        states.retain(|_, state| !matches!(state, NodeState::Paused { .. }));
        let found: Vec<NodeId> = wanted.iter().copied().filter(|node| states.contains_key(node)).collect();
        if found.is_empty() { states.into_keys().take(1).collect() } else { found }
    }

    /// Nodes that are up, as many as wanted: these, and in the place of one that is down already the next one. Where nobody is stopped
    /// there may be fewer, but not none.
    fn running(&self, wanted: &[NodeId], fault: &Fault) -> Result<Vec<NodeId>, String> {
        let states = self.stage.states();
        let is_up = |node: &NodeId| matches!(states.get(node), Some(NodeState::Up { .. }));
        let mut chosen: Vec<NodeId> = wanted.iter().copied().filter(is_up).collect();
        for &missing in wanted.iter().filter(|node| !is_up(node)) {
            let after = states.keys().filter(|&&node| node > missing);
            let round = after.chain(states.keys().filter(|&&node| node <= missing));
            chosen.extend(round.copied().find(|node| is_up(node) && !chosen.contains(node)));
        }
        let least = if fault.stops_nodes() { wanted.len() } else { 1 };
        if chosen.len() < least {
            return Err(format!("only {} of {} victims are up", chosen.len(), wanted.len()));
        }
        Ok(chosen)
    }
}

/// When faults begin, in the order of their time; changes are not among them.
fn beginnings(plan: &Plan) -> BTreeSet<(u64, Step, usize)> {
    let faults = plan.faults.iter().enumerate();
    let steps = faults.filter(|(_, planned)| !planned.fault.kind().is_change());
    steps.map(|(number, planned)| (planned.at_ms, Step::Begin, number)).collect()
}

fn ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Makes the cluster whole, whatever the schedule left behind: remedies, heals, resumes, starts. It goes on after a failure, so that
/// as much as possible is whole, and gives all failures.
///
/// # Errors
/// When something could not be noted.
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
    // Some of them start a node.
    stage.remedies().into_iter().try_for_each(&mut act)?;
    let states = stage.states();
    let nodes: Vec<NodeId> = states.keys().copied().collect();
    let alone = Action::Treat { links: all_links(&nodes), treatment: Treatment::default(), seed: 0 };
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

pub(crate) fn note_not_verified(
    events: &EventLog,
    at_ns: u64,
    fault: Option<usize>,
    failed: &NotVerified,
) -> Result<(), StoreError> {
    let NotVerified { action, reason, .. } = failed.clone();
    events.write(&Event::NotVerified { at_ns, fault, action, reason })
}

#[cfg(test)]
pub(crate) mod tests;
