//! Injects and undoes faults of every kind, and logs the evidence.
//!
//! A fault either consists of cluster actions, which the injector carries out, or injects and heals itself. Network faults
//! that overlap are merged: a link is cut while any partition cuts it, and among packet faults on one link a hold wins,
//! then the latest.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use ordeal_client::wire::NodeId;
use ordeal_cluster::{Action, Evidence};
use ordeal_lab::limits::ResourceLimit;
use ordeal_lab::{Impairments, Link};
use ordeal_plan::injectable::{Injected, Reversible, Site};
use ordeal_plan::{Entry, Fault, FaultKind, Injection, KindSet};
use ordeal_results::artifacts::fault_log::{FaultEntry, FaultLog};
use ordeal_system::faults::{Effect, Overlap};

use super::action_error::{ActionError, ScheduleError};
use super::target::{FaultTarget, running};
use super::victims::VictimFinder;
use crate::nemesis::action_error::fail;

// Reasons why a fault is skipped.
const NO_VICTIM: &str = "no node matches";
pub(crate) const NO_LINK: &str = "there is no such link";
pub(crate) const SAME_KIND_ACTIVE: &str = "another fault of its kind is active";

pub(crate) struct Injector<'a> {
    pub(crate) victims: VictimFinder<'a>,
    /// Whether network faults also hit the links between roles that do not take them.
    pub(crate) cuts_any_link: bool,
    target: &'a dyn FaultTarget,
    pub(crate) log: FaultLog<'a>,
    /// By fault number.
    active: BTreeMap<usize, ActiveFault>,
    impairments: Impairments,
    /// The links that the last change of the partitions has cut and verified.
    verified_cut: BTreeSet<Link>,
}

/// The result of an injection. Either is in the event log.
pub(crate) enum Outcome {
    Began(Vec<Evidence>),
    Skipped { reason: String },
}

struct ActiveFault {
    kind: FaultKind,
    name: String,
    /// The nodes that it has hit. A network fault has none.
    nodes: Vec<NodeId>,
    began_ns: u64,
    remedy: Remedy,
}

/// The way to end an active fault.
enum Remedy {
    /// Undo the actions that have taken effect.
    Undo(Vec<Reversible>),
    /// Let the fault heal itself.
    Heal(Fault),
}

impl<'a> Injector<'a> {
    pub(crate) fn new(spare: Option<NodeId>, target: &'a dyn FaultTarget, log: FaultLog<'a>) -> Self {
        Injector {
            victims: VictimFinder { target, spare, role: None, excluded: KindSet::default() },
            cuts_any_link: false,
            target,
            log,
            active: BTreeMap::new(),
            impairments: Impairments::new(),
            verified_cut: BTreeSet::new(),
        }
    }

    /// Injects a fault whose victims are resolved. `executed` is its line in the stored schedule.
    pub(crate) fn inject(
        &mut self,
        number: usize,
        fault: &Fault,
        executed: Option<Entry>,
    ) -> Result<Outcome, ScheduleError> {
        let kind = fault.kind;
        let name = fault.to_string();
        if let Some(reason) = self.forbidden_overlap(fault) {
            return self.skip(FaultEntry { number, kind, name }, reason);
        }
        let site = self.site(fault);
        let began_ns = (self.log.now_ns)();
        let skip_reason = match fault.parameters.inject(&site) {
            Ok(Injected::Actions(injection)) => return self.apply(number, kind, injection, executed),
            Ok(Injected::Verified(proof)) => {
                // It may take effect long before it is verified, as a signal does before the exit.
                let evidence = Evidence { applied_ns: began_ns, ..self.log.evidence(began_ns, proof) };
                let nodes = fault.nodes().to_vec();
                let active = ActiveFault { kind, name, nodes, began_ns, remedy: Remedy::Heal(fault.clone()) };
                return self.begin(number, active, vec![evidence], executed);
            }
            Ok(Injected::Skipped(reason)) => Ok(reason),
            Err(error) => Err(error),
        };
        // The attempt may have left something behind.
        match (skip_reason, fault.parameters.heal(&site)) {
            (Ok(reason), Ok(_)) => self.skip(FaultEntry { number, kind, name }, reason),
            (Err(error), _) | (_, Err(error)) => {
                Err(fail(self.log, Some(number), name, ActionError::of_step(fault, &error)))
            }
        }
    }

    /// Carries out the actions of a fault. It has begun if any of them has taken effect.
    pub(crate) fn apply(
        &mut self,
        number: usize,
        kind: FaultKind,
        injection: Injection,
        executed: Option<Entry>,
    ) -> Result<Outcome, ScheduleError> {
        let Injection { name, mut steps } = injection;
        if !self.cuts_any_link {
            for step in &mut steps {
                self.drop_spared_links(&mut step.action, kind);
                self.drop_spared_links(&mut step.undo, kind);
            }
        }
        if let Some(reason) = self.conflict(&steps) {
            return self.skip(FaultEntry { number, kind, name }, reason.to_owned());
        }
        let mut evidence = Vec::new();
        let mut applied = Vec::new();
        let mut nodes = Vec::new();
        let mut skip_reason = NO_VICTIM.to_owned();
        for step in steps {
            let since = Instant::now();
            match self.act(&step.action) {
                Ok(proof) => {
                    evidence.push(proof);
                    nodes.extend(step.action.nodes());
                    applied.push(step);
                }
                // It left nothing to undo.
                Err(error) if error.reason.unmet || self.is_excused(&step.action, since) => {
                    skip_reason = error.reason.reason;
                }
                Err(error) => return Err(fail(self.log, Some(number), name, error)),
            }
        }
        if applied.is_empty() {
            return self.skip(FaultEntry { number, kind, name }, skip_reason);
        }
        let began_ns = (self.log.now_ns)();
        let active = ActiveFault { kind, name, nodes, began_ns, remedy: Remedy::Undo(applied) };
        self.begin(number, active, evidence, executed)
    }

    /// Undoes a fault. Returns the evidence, or `None` if it was not active.
    pub(crate) fn undo(&mut self, number: usize) -> Result<Option<Vec<Evidence>>, ScheduleError> {
        let Some(active) = self.active.remove(&number) else { return Ok(None) };
        let undone = match &active.remedy {
            Remedy::Undo(steps) => self.undo_steps(steps, active.began_ns),
            Remedy::Heal(fault) => self.heal(fault),
        };
        match undone {
            Ok(evidence) => {
                self.log.undone(number, evidence.clone())?;
                Ok(Some(evidence))
            }
            Err(error) => Err(fail(self.log, Some(number), format!("undo {}", active.name), error)),
        }
    }

    /// The numbers of the active faults, ascending.
    pub(crate) fn active(&self) -> Vec<usize> {
        self.active.keys().copied().collect()
    }

    /// Returns the description of a fault, if it is active.
    pub(crate) fn name(&self, number: usize) -> Option<&str> {
        Some(&self.active.get(&number)?.name)
    }

    /// Returns the first action that undoes an active fault, if it consists of actions.
    pub(crate) fn first_undo(&self, number: usize) -> Option<&Action> {
        Some(&self.active.get(&number)?.steps().first()?.undo)
    }

    /// Returns whether an active fault has this effect on a node.
    pub(crate) fn has_effect(&self, node: NodeId, effect: Effect) -> bool {
        self.active.values().any(|active| active.kind.effect() == effect && active.nodes.contains(&node))
    }

    /// Returns whether restarts have cleared all effects of an active fault.
    pub(crate) fn has_ended(&self, number: usize) -> bool {
        let Some(ActiveFault { remedy: Remedy::Undo(steps), began_ns, .. }) = self.active.get(&number) else {
            return false;
        };
        steps.iter().all(|step| self.ended_by_restart(&step.action, *began_ns).is_some())
    }

    /// Drops a fault that has nothing left to undo.
    pub(crate) fn forget(&mut self, number: usize) {
        self.active.remove(&number);
    }

    /// Undoes a network fault that could not be verified, which leaves the active ones.
    pub(crate) fn reapply(&mut self, undo: &Action) {
        // The first error is the one that is reported.
        let _ = self.act(undo);
    }

    /// Records a fault that has taken effect.
    fn begin(
        &mut self,
        number: usize,
        active: ActiveFault,
        evidence: Vec<Evidence>,
        executed: Option<Entry>,
    ) -> Result<Outcome, ScheduleError> {
        let entry = FaultEntry { number, kind: active.kind, name: active.name.clone() };
        let actions: Vec<&Action> = active.steps().iter().map(|step| &step.action).collect();
        let cut = cut_links(&actions);
        let impaired = merged_impairments(&actions);
        let are_links_silent = impaired.values().all(|(impairment, _)| impairment.hold);
        let hit_links = cut.iter().copied().chain(impaired.into_keys()).collect();
        let hit_nodes = active.nodes.clone();
        self.active.insert(number, active);
        self.log.began(entry, cut, evidence.clone(), executed)?;
        self.log.hit(number, hit_nodes);
        self.log.hit_links(number, hit_links, are_links_silent);
        Ok(Outcome::Began(evidence))
    }

    fn skip(&self, entry: FaultEntry, reason: String) -> Result<Outcome, ScheduleError> {
        self.log.missed(entry, &reason)?;
        Ok(Outcome::Skipped { reason })
    }

    fn heal(&self, fault: &Fault) -> Result<Vec<Evidence>, ActionError> {
        let asked_ns = (self.log.now_ns)();
        match fault.parameters.heal(&self.site(fault)) {
            Ok(proof) => Ok(vec![self.log.evidence(asked_ns, proof)]),
            Err(error) => Err(ActionError::of_step(fault, &error)),
        }
    }

    fn undo_steps(&mut self, steps: &[Reversible], began_ns: u64) -> Result<Vec<Evidence>, ActionError> {
        let mut evidence = Vec::new();
        for Reversible { action, undo } in steps {
            let restarted_ns = self.ended_by_restart(action, began_ns);
            let since = Instant::now();
            let asked_ns = (self.log.now_ns)();
            evidence.push(match (self.act(undo), restarted_ns) {
                (Ok(proof), None) => proof,
                // The fault really ended with that restart.
                (Ok(proof), Some(ns)) => Evidence { asked_ns: ns, applied_ns: ns, ..proof },
                // The fault is over, although its node has failed.
                (Err(error), _) if self.is_excused(undo, since) => {
                    self.log.evidence(asked_ns, error.reason.to_string())
                }
                (Err(error), _) => return Err(error),
            });
        }
        Ok(evidence)
    }

    fn site<'f>(&self, fault: &'f Fault) -> Site<'f>
    where
        'a: 'f,
    {
        Site {
            victims: fault.victims_or_empty(),
            members: self.victims.members(),
            spare: self.victims.spare,
            running: running(self.target),
            cluster: self.target.cluster(),
        }
    }

    /// Returns the reason if a fault's kind may not overlap with an active fault.
    fn forbidden_overlap(&self, fault: &Fault) -> Option<String> {
        if fault.kind.overlap() == Overlap::Free {
            return None;
        }
        for other in self.active.values() {
            if other.kind == fault.kind && fault.kind.overlap() == Overlap::Never {
                return Some(SAME_KIND_ACTIVE.to_owned());
            }
            if other.kind.overlap() != Overlap::Free
                && other.nodes.iter().any(|node| fault.nodes().contains(node))
            {
                return Some(format!("`{}` is still active", other.name));
            }
        }
        None
    }

    /// Returns the reason if these steps would do nothing, or if undoing them would end another fault.
    fn conflict(&self, steps: &[Reversible]) -> Option<&'static str> {
        for step in steps {
            if let Action::Cut { links } | Action::Impair { links, .. } = &step.action {
                if links.is_empty() {
                    return Some(NO_LINK);
                }
            } else if self.active_steps().any(|other| other.undo == step.undo) {
                return Some(SAME_KIND_ACTIVE);
            }
        }
        None
    }

    /// Removes the links of which neither end takes faults of a kind.
    fn drop_spared_links(&self, action: &mut Action, kind: FaultKind) {
        if let Action::Cut { links } | Action::Impair { links, .. } = action {
            let takers = self.victims.takers(kind);
            links.retain(|link| takers.contains(&link.from) || takers.contains(&link.to));
        }
    }

    fn active_steps(&self) -> impl Iterator<Item = &Reversible> {
        self.active.values().flat_map(ActiveFault::steps)
    }

    /// Returns whether an action failed because its node did. The run reports that, and goes on.
    fn is_excused(&self, action: &Action, since: Instant) -> bool {
        self.target.cluster().is_some_and(|cluster| cluster.supervisor().excuses(action, since))
    }

    /// Carries out an action on top of the active faults.
    fn act(&mut self, action: &Action) -> Result<Evidence, ActionError> {
        let all: Vec<&Action> = self.active_steps().map(|step| &step.action).chain([action]).collect();
        match action {
            Action::Cut { .. } | Action::Heal => self.cut_exactly(cut_links(&all)),
            Action::Impair { .. } => {
                let after = merged_impairments(&all);
                let before = std::mem::replace(&mut self.impairments, after);
                self.target.impair(action, &before, &self.impairments).map_err(ActionError::set_up)
            }
            _ => self.target.perform(action),
        }
    }

    /// Cuts these links and no others. One partition that replaces another overlaps it, so one of the two changes often
    /// leaves the links as they are. That one need not wait for silent probes again.
    fn cut_exactly(&mut self, links: BTreeSet<Link>) -> Result<Evidence, ActionError> {
        if !links.is_empty() && links == self.verified_cut {
            return Ok(self.log.evidence((self.log.now_ns)(), "the same links are already cut and verified"));
        }
        self.verified_cut.clear();
        let action = if links.is_empty() { Action::Heal } else { Action::Cut { links: links.clone() } };
        let evidence = self.target.perform(&action)?;
        self.verified_cut = links;
        Ok(evidence)
    }

    /// The time of a restart that has already cleared this action's effect. Only CPU throttling survives one.
    fn ended_by_restart(&self, action: &Action, began_ns: u64) -> Option<u64> {
        match action {
            Action::Limit { limit: ResourceLimit::Cpu { .. }, .. } => None,
            Action::DiskFault { node, .. } | Action::SetClocks { node, .. } | Action::Limit { node, .. } => {
                self.target.born_since(*node, began_ns)
            }
            _ => None,
        }
    }
}

/// After an error, the run's final healing undoes all actions. It cannot know the faults that heal themselves.
impl Drop for Injector<'_> {
    fn drop(&mut self) {
        for number in self.active() {
            if let Remedy::Heal(_) = self.active[&number].remedy {
                // The first error is the one that is reported.
                let _ = self.undo(number);
            }
        }
    }
}

impl ActiveFault {
    fn steps(&self) -> &[Reversible] {
        match &self.remedy {
            Remedy::Undo(steps) => steps,
            Remedy::Heal(_) => &[],
        }
    }
}

fn cut_links(actions: &[&Action]) -> BTreeSet<Link> {
    let mut all = BTreeSet::new();
    for action in actions {
        if let Action::Cut { links } = action {
            all.extend(links);
        }
    }
    all
}

/// Returns the impairment of each link. A hold wins, and otherwise the latest action.
fn merged_impairments(actions: &[&Action]) -> Impairments {
    let mut all = Impairments::new();
    for action in actions {
        let Action::Impair { links, impairment, seed } = action else { continue };
        if impairment.is_none() {
            continue;
        }
        for &link in links {
            let is_held = all.get(&link).is_some_and(|(earlier, _)| earlier.hold);
            if !is_held {
                all.insert(link, (*impairment, *seed));
            }
        }
    }
    all
}
