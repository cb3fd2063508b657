//! Finds the nodes that a fault hits, at the moment of its injection.
//!
//! A plan says `leader` or `n2`, but by then there may be no leader, `n2` may be down, or its role may not take the fault.
//! A run then hits a similar node, because a fault on another node tests more than none.

use std::collections::{BTreeMap, BTreeSet};

use ordeal_client::wire::NodeId;
use ordeal_cluster::NodeState;
use ordeal_plan::injectable::Aim;
use ordeal_plan::{Fault, FaultKind, KindSet, Role, Victims};

use super::roles::{self, Found};
use super::target::FaultTarget;

pub(crate) struct VictimFinder<'a> {
    pub(crate) target: &'a dyn FaultTarget,
    pub(crate) spare: Option<NodeId>,
    /// The position of the role that an episode attacks.
    pub(crate) role: Option<usize>,
    /// The kinds that no node takes in this run, whatever its role allows.
    pub(crate) excluded: KindSet,
}

impl VictimFinder<'_> {
    /// Returns the fault with the nodes that it hits now, or the reason why it has to be skipped.
    pub(crate) fn resolve(&self, fault: &Fault) -> Result<Fault, String> {
        let Some(victims) = &fault.victims else { return Ok(fault.clone()) };

        // 1. Find the nodes that the victims stand for, among those that take this kind.
        let takers = self.takers(fault.kind);
        let candidates = self.candidates(victims, &takers);
        if candidates.is_empty() {
            return Err(format!("no node takes {} faults", fault.kind));
        }
        let Found { nodes: wanted, by_role } = roles::find(victims, self.target, &candidates);

        // 2. Replace those that the fault cannot hit.
        let mut states = self.target.states();
        states
            .retain(|node, _| takers.contains(node) && (candidates.contains(node) || wanted.contains(node)));
        let nodes = match fault.parameters.aim() {
            Aim::RunningNodes => self.running_nodes(&states, &wanted, fault)?,
            Aim::Machines => machines(states, &wanted),
            Aim::Shape => shape_order(wanted, victims.named(), &takers),
            Aim::LinkEnds => link_ends(&wanted, &candidates, &takers),
            Aim::NamedLinks => wanted,
        };

        // 3. A role may take only the graceful form of the kind.
        let is_graceful = nodes.iter().any(|&node| self.kinds_of(node).needs_graceful(fault.kind));
        let resolved =
            fault.with_victims(if by_role { victims.found(&nodes) } else { Victims::Nodes(nodes) });
        Ok(if is_graceful { resolved.graceful() } else { resolved })
    }

    /// Returns the nodes without the spare. Those of a Maelstrom test need not count from `n1`.
    pub(crate) fn members(&self) -> Vec<NodeId> {
        self.target.states().into_keys().filter(|node| Some(*node) != self.spare).collect()
    }

    /// Returns the nodes whose roles take faults of a kind. The spare may be one.
    pub(crate) fn takers(&self, kind: FaultKind) -> BTreeSet<NodeId> {
        let nodes = self.target.states().into_keys().chain(self.spare);
        nodes.filter(|&node| self.kinds_of(node).can_inject(kind)).collect()
    }

    /// Returns the nodes among which victims are found. Leaders and majorities are those of one role: the episode's, or
    /// else that of the first node that the fault names.
    fn candidates(&self, victims: &Victims, takers: &BTreeSet<NodeId>) -> Vec<NodeId> {
        let mut nodes = self.members();
        nodes.retain(|node| takers.contains(node));
        let mut attacked = self.role;
        // A walk also names nodes of other roles than its own.
        if let (Some(own), Victims::Nodes(named)) = (attacked, victims)
            && named.iter().all(|&node| self.role_index(node) != own)
            && let Some(&first) = named.first().filter(|node| nodes.contains(node))
        {
            attacked = Some(self.role_index(first));
        }
        if attacked.is_none()
            && matches!(victims, Victims::Role { role, .. } if *role != Role::All)
            && let Some(&first) = victims.named().iter().find(|node| nodes.contains(node)).or(nodes.first())
        {
            attacked = Some(self.role_index(first));
        }
        if let Some(attacked) = attacked {
            nodes.retain(|&node| self.role_index(node) == attacked);
        }
        nodes
    }

    /// Returns the wanted nodes, replacing any that does not run with the next running one of its role.
    fn running_nodes(
        &self,
        states: &BTreeMap<NodeId, NodeState>,
        wanted: &[NodeId],
        fault: &Fault,
    ) -> Result<Vec<NodeId>, String> {
        let is_up = |node: &NodeId| matches!(states.get(node), Some(NodeState::Up { .. }));
        let (mut chosen, absent): (Vec<NodeId>, Vec<NodeId>) = wanted.iter().copied().partition(is_up);
        for missing in absent {
            for (&node, _) in states.range(missing..).chain(states.range(..missing)) {
                // A generated plan may name a node whose role does not take the fault. Any other can replace that.
                let is_peer =
                    !states.contains_key(&missing) || self.role_index(node) == self.role_index(missing);
                if is_peer && is_up(&node) && !chosen.contains(&node) {
                    chosen.push(node);
                    break;
                }
            }
        }
        let least = if fault.stops_nodes() { wanted.len() } else { 1 };
        if chosen.len() < least {
            return Err(format!("only {} of {} victims are up", chosen.len(), wanted.len()));
        }
        Ok(chosen)
    }

    fn role_index(&self, node: NodeId) -> usize {
        match self.target.cluster() {
            Some(cluster) => cluster.role_index(node),
            None => 0,
        }
    }

    fn kinds_of(&self, node: NodeId) -> KindSet {
        match self.target.cluster() {
            Some(cluster) => cluster.role_of(node).kinds().difference(self.excluded),
            None => KindSet::all(),
        }
    }
}

/// Returns the nodes that lose power. Killed nodes do, but a paused one must survive to be resumed.
fn machines(mut states: BTreeMap<NodeId, NodeState>, wanted: &[NodeId]) -> Vec<NodeId> {
    states.retain(|_, state| !matches!(state, NodeState::Paused { .. }));
    let found: Vec<NodeId> = wanted.iter().copied().filter(|node| states.contains_key(node)).collect();
    if found.is_empty() { states.into_keys().take(1).collect() } else { found }
}

/// Orders nodes for the positions of a shape: the victims, then the other named nodes, and last those that take no partition.
fn shape_order(mut order: Vec<NodeId>, named: &[NodeId], takers: &BTreeSet<NodeId>) -> Vec<NodeId> {
    for node in named {
        if !order.contains(node) {
            order.push(*node);
        }
    }
    order.sort_by_key(|node| !takers.contains(node));
    order
}

/// Returns the wanted nodes, with one other candidate in place of those that take no such fault.
fn link_ends(wanted: &[NodeId], candidates: &[NodeId], takers: &BTreeSet<NodeId>) -> Vec<NodeId> {
    let substitute = candidates.iter().find(|node| !wanted.contains(node));
    let mut ends = Vec::new();
    for node in wanted {
        if takers.contains(node) {
            ends.push(*node);
        } else if let Some(substitute) = substitute {
            ends.push(*substitute);
        }
    }
    ends.dedup();
    ends
}
