//! Injects and undoes faults, logs the evidence, and merges network faults that overlap.
//!
//! A link is cut while any partition cuts it. Among packet faults on one link a hold wins, then the latest.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use super::action_error::{ActionError, cause_of};
use super::roles::{self, Found};
use super::target::{FaultTarget, running};
use crate::artifacts::StoreError;
use crate::artifacts::fault_log::{FaultEntry, FaultLog};
use crate::cluster::{Action, Evidence, NodeState, NotVerified};
use crate::exit::Cause;
use crate::lab::limits::ResourceLimit;
use crate::lab::{Impairments, Link};
use crate::node_id::NodeId;
use crate::plan::faults::added::{AddedFault, Injected, stop};
use crate::plan::{Fault, FaultKind, Injection, Kind, PlannedFault, Role, Victims};

// Reasons why a fault is missed.
const NO_VICTIM: &str = "no node matches";
pub(super) const NO_LINK: &str = "there is no such link";
pub(super) const SAME_KIND_ACTIVE: &str = "another fault of its kind is active";

/// A schedule that could not be carried out.
#[derive(Debug, thiserror::Error)]
pub enum ScheduleError {
    /// A fault had no effect, or could not be undone.
    #[error("{name}: {reason}")]
    NotVerified {
        /// A description of the fault.
        name: String,
        /// The failure.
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
    /// Like [`ScheduleError::new`], for a step that is not an [`Action`].
    pub(super) fn of(cause: Cause, name: String, reason: &str) -> Self {
        ScheduleError::new(cause, name, NotVerified::new("it failed", reason))
    }

    /// Like [`ScheduleError::of`], for the error of a step on the cluster.
    pub(super) fn of_step(name: String, error: &anyhow::Error) -> Self {
        ScheduleError::of(cause_of(error), name, &format!("{error:#}"))
    }

    pub(super) fn new(cause: Cause, name: String, reason: NotVerified) -> Self {
        match cause {
            Cause::Cluster => ScheduleError::NotStarted { name, reason },
            _ => ScheduleError::NotVerified { name, reason },
        }
    }
}

impl FaultLog<'_> {
    /// Logs a failed action, and returns the error that ends the schedule.
    pub(super) fn fail(self, fault: Option<usize>, name: String, error: ActionError) -> ScheduleError {
        match self.events.not_verified((self.now_ns)(), fault, &error.reason) {
            Ok(()) => ScheduleError::new(error.cause, name, error.reason),
            Err(error) => error.into(),
        }
    }
}

pub(super) struct Injector<'a> {
    spare: Option<NodeId>,
    /// The position of the role that an episode attacks.
    pub(super) role: Option<usize>,
    /// Whether network faults also hit the links between roles that do not take them.
    pub(super) cuts_any_link: bool,
    target: &'a dyn FaultTarget,
    pub(super) log: FaultLog<'a>,
    /// By fault number, each with the time at which it began.
    active: BTreeMap<usize, (Injection, u64)>,
    /// Those of them that are of an added kind, and so have no steps.
    added: BTreeMap<usize, AddedFault>,
    impairments: Impairments,
}

impl<'a> Injector<'a> {
    pub(super) fn new(spare: Option<NodeId>, target: &'a dyn FaultTarget, log: FaultLog<'a>) -> Self {
        Injector {
            spare,
            role: None,
            cuts_any_link: false,
            target,
            log,
            active: BTreeMap::new(),
            added: BTreeMap::new(),
            impairments: Impairments::new(),
        }
    }

    /// The numbers of the active faults, ascending.
    pub(super) fn active(&self) -> Vec<usize> {
        self.active.keys().copied().collect()
    }

    /// Returns the description of a fault, if it is active.
    pub(super) fn name(&self, fault: usize) -> Option<&str> {
        self.active.get(&fault).map(|(injection, _)| injection.name.as_str())
    }

    /// Describes the first step that undoes an active fault, if it has steps.
    pub(super) fn undo_name(&self, fault: usize) -> Option<String> {
        Some(self.active.get(&fault)?.0.steps.first()?.1.to_string())
    }

    /// Returns whether restarts have cleared all effects of an active fault.
    pub(super) fn has_ended(&self, fault: usize) -> bool {
        self.active.get(&fault).is_some_and(|(Injection { steps, .. }, began_ns)| {
            !steps.is_empty()
                && steps.iter().all(|(action, _)| self.ended_by_restart(action, *began_ns).is_some())
        })
    }

    /// Drops a fault that has nothing left to undo.
    pub(super) fn forget(&mut self, fault: usize) {
        self.active.remove(&fault);
        self.added.remove(&fault);
    }

    /// Undoes a network fault that could not be verified, which leaves the active ones.
    pub(super) fn reapply(&mut self, undo: &Action) {
        // The first error is the one that is reported.
        let _ = self.act(undo);
    }

    /// Injects a fault whose victims are resolved. `done` is its line in the stored schedule.
    pub(super) fn inject(
        &mut self,
        number: usize,
        fault: &Fault,
        done: Option<PlannedFault>,
    ) -> Result<(), ScheduleError> {
        if let Some(added) = fault.added() {
            return self.inject_added(number, added, done);
        }
        let injection = fault.injection(&self.nodes(), self.spare, &running(self.target));
        let injection = injection.expect("admin faults and episodes have their own drivers");
        self.apply(number, fault.kind(), injection, done)
    }

    pub(super) fn apply(
        &mut self,
        fault: usize,
        kind: FaultKind,
        Injection { name, mut steps }: Injection,
        done: Option<PlannedFault>,
    ) -> Result<(), ScheduleError> {
        for (action, undo) in steps.iter_mut().filter(|_| !self.cuts_any_link) {
            for action in [action, undo] {
                if let Action::Cut { links } | Action::Treat { links, .. } = action {
                    links.retain(|link| self.allows(link.from, kind) || self.allows(link.to, kind));
                }
            }
        }
        let entry = FaultEntry { number: fault, kind: kind.into(), name: name.clone() };
        if let Some(reason) = self.conflict(&steps) {
            return Ok(self.log.missed(entry, reason)?);
        }
        let (mut evidence, mut applied, mut unmet) = (Vec::new(), Vec::new(), NO_VICTIM.to_owned());
        for (action, undo) in steps {
            let since = Instant::now();
            match self.act(&action) {
                Ok(proof) => {
                    evidence.push(proof);
                    applied.push((action, undo));
                }
                // It left nothing to undo.
                Err(ActionError { reason: failed, .. })
                    if failed.unmet || self.is_excused(&action, since) =>
                {
                    unmet = failed.reason;
                }
                Err(error) => return Err(self.log.fail(Some(fault), name, error)),
            }
        }
        if evidence.is_empty() {
            return Ok(self.log.missed(entry, &unmet)?);
        }
        let links = cut_links(applied.iter().map(|(action, _)| action));
        let nodes = applied.iter().flat_map(|(action, _)| action.nodes()).collect();
        let hit_links =
            applied.iter().filter_map(|(action, _)| links_of(action)).flatten().copied().collect();
        self.active.insert(fault, (Injection { name, steps: applied }, (self.log.now_ns)()));
        self.log.began(entry, links, evidence, done)?;
        self.log.hit(fault, nodes, hit_links);
        Ok(())
    }

    fn inject_added(
        &mut self,
        number: usize,
        fault: AddedFault,
        done: Option<PlannedFault>,
    ) -> Result<(), ScheduleError> {
        let name = fault.to_string();
        let entry = FaultEntry { number, kind: Kind::Added(fault.kind), name: name.clone() };
        // Healing one could end the other.
        let overlaps = |other: &AddedFault| {
            (other.kind.name == fault.kind.name && fault.kind.name != stop::NAME)
                || other.nodes().iter().any(|node| fault.nodes().contains(node))
        };
        let Some(cluster) = self.target.cluster().filter(|_| !self.added.values().any(overlaps)) else {
            return Ok(self.log.missed(entry, SAME_KIND_ACTIVE)?);
        };
        let asked_ns = (self.log.now_ns)();
        let skipped = match fault.parameters.inject(cluster, fault.nodes()) {
            Ok(Injected::Verified(proof)) => {
                self.active.insert(number, (Injection { name, steps: Vec::new() }, asked_ns));
                let nodes = fault.nodes().to_vec();
                self.added.insert(number, fault);
                // A stop takes effect with its signal, long before the exit verifies it.
                let evidence = Evidence { applied_ns: asked_ns, ..self.log.evidence(asked_ns, proof) };
                self.log.began(entry, BTreeSet::new(), vec![evidence], done)?;
                self.log.hit(number, nodes, BTreeSet::new());
                return Ok(());
            }
            Ok(Injected::Skipped(reason)) => Ok(reason),
            Err(error) => Err(error),
        };
        let healed = fault.parameters.heal(cluster, fault.nodes());
        match skipped.and_then(|reason| healed.map(|_| reason)) {
            Ok(reason) => Ok(self.log.missed(entry, &reason)?),
            Err(error) => Err(self.log.fail(Some(number), name, ActionError::of_step(&fault, &error))),
        }
    }

    /// Undoes a fault, and returns whether it was active.
    pub(super) fn undo(&mut self, fault: usize) -> Result<bool, ScheduleError> {
        let Some((Injection { name, steps }, began_ns)) = self.active.remove(&fault) else {
            return Ok(false);
        };
        let mut evidence = Vec::new();
        if let Some((added, cluster)) = self.added.remove(&fault).zip(self.target.cluster()) {
            let asked_ns = (self.log.now_ns)();
            match added.parameters.heal(cluster, added.nodes()) {
                Ok(proof) => evidence.push(self.log.evidence(asked_ns, proof)),
                Err(error) => {
                    let error = ActionError::of_step(&added, &error);
                    return Err(self.log.fail(Some(fault), format!("undo {name}"), error));
                }
            }
        }
        for (action, undo) in steps {
            let ended_ns = self.ended_by_restart(&action, began_ns);
            let (since, asked_ns) = (Instant::now(), (self.log.now_ns)());
            match (self.act(&undo), ended_ns) {
                (Ok(proof), Some(ns)) => evidence.push(Evidence { asked_ns: ns, applied_ns: ns, ..proof }),
                (Ok(proof), None) => evidence.push(proof),
                // The fault is over, although its node has failed.
                (Err(error), _) if self.is_excused(&undo, since) => {
                    evidence.push(self.log.evidence(asked_ns, error.reason.to_string()));
                }
                (Err(error), _) => return Err(self.log.fail(Some(fault), format!("undo {name}"), error)),
            }
        }
        self.log.undone(fault, evidence)?;
        Ok(true)
    }

    /// Resolves a fault's victims to the nodes that have the role, or to the fallbacks.
    pub(super) fn resolve(&self, planned: &Fault) -> Result<Fault, String> {
        let Some(victims) = &planned.victims() else { return Ok(planned.clone()) };
        let (kind, cluster) = (planned.kind(), self.candidates(victims, planned.kind()));
        if cluster.is_empty() {
            return Err(format!("no node takes {kind} faults"));
        }
        let Found { mut nodes, by_role } = roles::find(victims, self.target, &cluster);
        let mut states = self.target.states();
        states.retain(|node, _| self.allows(*node, kind) && (cluster.contains(node) || nodes.contains(node)));
        if let Fault::Partition { .. } = planned {
            // The victims come first and the other nodes follow, since the shape has a position for each.
            nodes.extend(
                victims.named().iter().filter(|node| !nodes.contains(node)).copied().collect::<Vec<_>>(),
            );
            nodes.sort_by_key(|&node| !self.allows(node, kind));
        } else if let Fault::Power { .. } = planned {
            nodes = machines(states, &nodes);
        } else if let Fault::Cut { .. } | Fault::Packets { .. } = planned {
            let spare = cluster.iter().copied().find(|node| !nodes.contains(node));
            let or_spare = |&node: &NodeId| if self.allows(node, kind) { Some(node) } else { spare };
            nodes = nodes.iter().filter_map(or_spare).collect();
            nodes.dedup();
        } else if planned.between().is_none() {
            nodes = running_among(&states, &nodes, planned, |node| self.role_index(node))?;
        }
        let only_stops = |&node: &NodeId| self.target.cluster().is_some_and(|it| it.role_of(node).only_stops);
        let is_graceful = nodes.iter().any(only_stops);
        let fault = planned.with_victims(if by_role { victims.found(&nodes) } else { Victims::Nodes(nodes) });
        Ok(if is_graceful { stop::in_place_of_kill(fault) } else { fault })
    }

    fn role_index(&self, node: NodeId) -> usize {
        self.target.cluster().map_or(0, |cluster| cluster.role_index(node))
    }

    fn allows(&self, node: NodeId, kind: FaultKind) -> bool {
        self.target.cluster().is_none_or(|cluster| cluster.role_of(node).allows(kind))
    }

    /// Returns the nodes among which victims are found. Leaders and majorities are those of one role: the episode's, or
    /// else that of the first node that the fault names.
    fn candidates(&self, victims: &Victims, kind: FaultKind) -> Vec<NodeId> {
        let allowed = Vec::from_iter(self.nodes().into_iter().filter(|&node| self.allows(node, kind)));
        let Some(cluster) = self.target.cluster() else { return allowed };
        let first = victims.named().iter().chain(&allowed).find(|node| allowed.contains(node));
        let is_of_one_role = matches!(victims, Victims::Role { role, .. } if *role != Role::All);
        let role = self.role.or(first.filter(|_| is_of_one_role).map(|&node| cluster.role_index(node)));
        let has_role = |&node: &NodeId| role.is_none_or(|role| cluster.role_index(node) == role);
        allowed.iter().copied().filter(has_role).collect()
    }

    /// The nodes without the spare. Those of a Maelstrom test need not count from `n1`.
    fn nodes(&self) -> Vec<NodeId> {
        self.target.states().into_keys().filter(|node| Some(*node) != self.spare).collect()
    }

    fn steps(&self) -> impl Iterator<Item = &(Action, Action)> {
        self.active.values().flat_map(|(injection, _)| &injection.steps)
    }

    /// Returns whether an action failed because its node did. The run reports that, and goes on.
    fn is_excused(&self, action: &Action, since: Instant) -> bool {
        self.target.cluster().is_some_and(|cluster| cluster.excuses(action, since))
    }

    /// Carries out an action on top of the active faults.
    fn act(&mut self, action: &Action) -> Result<Evidence, ActionError> {
        let all: Vec<&Action> = self.steps().map(|(action, _)| action).chain([action]).collect();
        match action {
            Action::Cut { .. } | Action::Heal => {
                let links = cut_links(all);
                self.target.perform(&if links.is_empty() { Action::Heal } else { Action::Cut { links } })
            }
            Action::Treat { .. } => {
                let after = impairments(all);
                let before = std::mem::replace(&mut self.impairments, after);
                self.target.impair(action, &before, &self.impairments).map_err(ActionError::set_up)
            }
            _ => self.target.perform(action),
        }
    }

    /// The reason if these steps would do nothing, or if undoing them would end another fault.
    fn conflict(&self, steps: &[(Action, Action)]) -> Option<&'static str> {
        steps.iter().find_map(|(action, undo)| match action {
            Action::Cut { links } | Action::Treat { links, .. } => links.is_empty().then_some(NO_LINK),
            _ => self.steps().any(|(_, other)| other == undo).then_some(SAME_KIND_ACTIVE),
        })
    }

    /// The time of a restart that has already cleared this action's effect. Only CPU throttling survives one.
    fn ended_by_restart(&self, action: &Action, began_ns: u64) -> Option<u64> {
        match action {
            Action::Strain { strain: ResourceLimit::Cpu { .. }, .. } => None,
            Action::SpoilDisk { node, .. } | Action::SetClocks { node, .. } | Action::Strain { node, .. } => {
                self.target.born_since(*node, began_ns)
            }
            _ => None,
        }
    }
}

/// After an error, the run's final healing knows only the released kinds.
impl Drop for Injector<'_> {
    fn drop(&mut self) {
        for number in Vec::from_iter(self.added.keys().copied()) {
            // The first error is the one that is reported.
            let _ = self.undo(number);
        }
    }
}

/// Returns the nodes that lose power. Killed nodes do, but a paused one must survive to be resumed.
fn machines(mut states: BTreeMap<NodeId, NodeState>, wanted: &[NodeId]) -> Vec<NodeId> {
    states.retain(|_, state| !matches!(state, NodeState::Paused { .. }));
    let found: Vec<NodeId> = wanted.iter().copied().filter(|node| states.contains_key(node)).collect();
    if found.is_empty() { states.into_keys().take(1).collect() } else { found }
}

/// Returns the wanted nodes, replacing any that is down with the next running one of its role. A fault that
/// stops no node may get fewer, but at least one.
fn running_among(
    states: &BTreeMap<NodeId, NodeState>,
    wanted: &[NodeId],
    fault: &Fault,
    role_of: impl Fn(NodeId) -> usize,
) -> Result<Vec<NodeId>, String> {
    let is_up = |node: &NodeId| matches!(states.get(node), Some(NodeState::Up { .. }));
    let mut chosen: Vec<NodeId> = wanted.iter().copied().filter(is_up).collect();
    for &missing in wanted.iter().filter(|node| !is_up(node)) {
        let after = states.keys().filter(|&&node| node > missing);
        let round = after.chain(states.keys().filter(|&&node| node <= missing));
        // A generated plan may name a node whose role does not take the fault. Any other can replace that.
        let is_peer = |node: &NodeId| !states.contains_key(&missing) || role_of(*node) == role_of(missing);
        chosen.extend(round.copied().filter(is_peer).find(|node| is_up(node) && !chosen.contains(node)));
    }
    let least = if fault.stops_nodes() { wanted.len() } else { 1 };
    if chosen.len() < least {
        return Err(format!("only {} of {} victims are up", chosen.len(), wanted.len()));
    }
    Ok(chosen)
}

fn links_of(action: &Action) -> Option<&BTreeSet<Link>> {
    if let Action::Cut { links } | Action::Treat { links, .. } = action { Some(links) } else { None }
}

fn cut_links<'a>(actions: impl IntoIterator<Item = &'a Action>) -> BTreeSet<Link> {
    let links = actions
        .into_iter()
        .filter_map(|action| if let Action::Cut { links } = action { Some(links) } else { None });
    links.flatten().copied().collect()
}

fn impairments(actions: Vec<&Action>) -> Impairments {
    let mut all = Impairments::new();
    for action in actions {
        let Action::Treat { links, treatment: impairment, seed } = action else { continue };
        for &link in links.iter().filter(|_| !impairment.is_none()) {
            if !all.get(&link).is_some_and(|(other, _)| other.hold) {
                all.insert(link, (*impairment, *seed));
            }
        }
    }
    all
}
