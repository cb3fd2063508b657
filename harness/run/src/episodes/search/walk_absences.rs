//! The nodes that are away during a walk, and what the others can still do without them.
//!
//! Majorities are those of the role under attack. The nodes of other roles, the *outsiders*, only leave and return.

use std::collections::BTreeMap;

use ordeal_client::wire::NodeId;
use ordeal_lab::all_links;
use ordeal_plan::{Absence, Fault, Verb, Victims};
use ordeal_system::NodeRole;

use super::super::context::roles::settings_of;
use super::super::context::{Context, FaultId, Halt, Step};
use super::super::scripts::removal::{Demand, Removal};

#[derive(Default)]
pub(super) struct Absences {
    /// The faults that keep nodes away, and the nodes whose links do.
    faults: BTreeMap<NodeId, FaultId>,
    cuts: BTreeMap<NodeId, Absence>,
    /// The node that is out of the cluster. There is at most one.
    removal: Option<Removal>,
    /// Whether a reset has had no effect, because the kernel has none or the nodes do not use TCP.
    has_failed_reset: bool,
}

impl Absences {
    /// Takes a node away, and returns whether that was possible.
    pub(super) fn begin(&mut self, cx: &mut Context<'_>, node: NodeId, absence: Absence) -> Step<bool> {
        let victims = Victims::Nodes(vec![node]);
        match absence {
            Absence::Kill => _ = self.faults.insert(node, cx.inject(&Fault::kill(victims))?),
            Absence::Stop => {
                let stop = Fault::stop(victims);
                self.faults.insert(node, cx.inject(&stop)?);
            }
            Absence::Power => _ = self.faults.insert(node, cx.cut_power(&[node])?),
            Absence::Pause => _ = self.faults.insert(node, cx.inject(&Fault::pause(victims))?),
            Absence::Cut | Absence::Disconnect | Absence::Mute | Absence::Deaf => {
                self.cuts.insert(node, absence);
                self.block(cx, |_, _| false)?;
            }
            Absence::Remove if self.removal.is_some() || !Removal::is_possible(cx) => return Ok(false),
            // Even a request that fails may take effect, so the node counts as away.
            Absence::Remove => self.removal.insert(Removal::begin(cx, node)).remove(cx, Demand::Attempt)?,
        }
        if absence == Absence::Disconnect && cx.can_reset() {
            let reset = cx.reset_connections(node);
            // During other faults, a node may well have no connection.
            self.has_failed_reset |= reset.is_err() && self.away() == [node];
            unless_missed(reset)?;
        }
        Ok(true)
    }

    /// Counts a node as away because of a fault that has been injected. Returns whether it was there before.
    pub(super) fn adopt(&mut self, node: NodeId, fault: FaultId) -> bool {
        let was_there = !self.faults.contains_key(&node);
        self.faults.entry(node).or_insert(fault);
        was_there
    }

    /// Adds a node to the cluster again, if it has been removed.
    pub(super) fn readmit(&mut self, cx: &mut Context<'_>, node: NodeId) -> Step {
        if let Some(removal) = self.removal.as_mut().filter(|removal| removal.node == node) {
            removal.add(cx, Demand::Attempt)?;
            self.removal = None;
        }
        Ok(())
    }

    /// Restores the links of a node, and undoes the fault that keeps it away.
    pub(super) fn end(&mut self, cx: &mut Context<'_>, node: NodeId) -> Step {
        if self.cuts.remove(&node).is_some() {
            self.block(cx, |_, _| false)?;
        }
        match self.faults.remove(&node) {
            Some(fault) => cx.undo(fault),
            None => Ok(()),
        }
    }

    /// Completes what healing the cluster would not.
    pub(super) fn finish(&mut self, cx: &mut Context<'_>) -> Step {
        match self.removal.take() {
            Some(removal) => removal.finish(cx),
            None => Ok(()),
        }
    }

    pub(super) fn can_disconnect(&self, cx: &Context<'_>) -> bool {
        cx.can_reset() && !self.has_failed_reset
    }

    pub(super) fn away(&self) -> Vec<NodeId> {
        self.faults.keys().chain(self.cuts.keys()).copied().chain(self.removed()).collect()
    }

    pub(super) fn removed(&self) -> Option<NodeId> {
        Some(self.removal.as_ref()?.node)
    }

    /// Returns the nodes of other roles that can take a step.
    pub(super) fn outsiders(&self, cx: &Context<'_>, verb: &Verb) -> Vec<NodeId> {
        if matches!(verb, Verb::Lead | Verb::Leave(Absence::Remove)) {
            return Vec::new();
        }
        let away = self.away();
        let mut nodes = Vec::new();
        for &node in cx.cluster.nodes() {
            let settings = settings_of(cx.cluster.role_of(node), cx.run.spec.settings(), cx.run.spec.kinds);
            if cx.cluster.role_index(node) != cx.role_index
                && verb.is_allowed(&settings.faults)
                && cx.is_up(node)
                && !away.contains(&node)
            {
                nodes.push(node);
            }
        }
        nodes
    }

    pub(super) fn present(&self, cx: &Context<'_>) -> Vec<NodeId> {
        let lost = cx.cluster.supervisor().lost();
        let mut nodes = cx.others(&self.away());
        nodes.retain(|node| cx.is_up(*node) && !lost.contains(node));
        nodes
    }

    /// Returns whether the nodes that are present should take writes.
    pub(super) fn can_serve(&self, cx: &Context<'_>) -> bool {
        // Any other role may be needed too.
        let away = self.away();
        let is_short = |role: &NodeRole| {
            2 * role.nodes.iter().filter(|node| away.contains(node)).count() >= role.nodes.len()
        };
        let lacks_role =
            away.iter().any(|&node| !cx.nodes.contains(&node) && is_short(cx.cluster.role_of(node)));
        self.has_majority(cx)
            && !lacks_role
            && (cx.role().fails_over || self.present(cx).contains(&cx.leader))
    }

    /// Returns whether a majority would outlast the loss of one more node.
    pub(super) fn can_spare_node(&self, cx: &Context<'_>) -> bool {
        self.present(cx).len() > self.voters(cx) / 2 + 1
    }

    pub(super) fn has_majority(&self, cx: &Context<'_>) -> bool {
        2 * self.present(cx).len() > self.voters(cx)
    }

    /// Returns the nodes that can come back now. One that joins empty waits for a whole cluster, as an operator would.
    pub(super) fn returnable(&self, cx: &Context<'_>) -> Vec<NodeId> {
        let mut nodes = self.away();
        if !cx.capabilities.admits_spares && nodes.len() > 1 {
            nodes.retain(|node| Some(*node) != self.removed());
        }
        nodes
    }

    /// Blocks the links of the nodes that are cut off, and those within the role that `is_also_blocked` selects.
    pub(super) fn block(
        &self,
        cx: &mut Context<'_>,
        is_also_blocked: impl Fn(NodeId, NodeId) -> bool,
    ) -> Step {
        let nodes = cx.linked_nodes();
        let mut links = cx.links_where(&nodes, |from, to| self.is_cut(from, to) || is_also_blocked(from, to));
        links.extend(all_links(&nodes).into_iter().filter(|link| self.is_cut(link.from, link.to)));
        cx.block_links(links)
    }

    fn voters(&self, cx: &Context<'_>) -> usize {
        cx.nodes.len() - usize::from(self.removal.is_some())
    }

    fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        matches!(self.cuts.get(&from), Some(Absence::Cut | Absence::Disconnect | Absence::Mute))
            || matches!(self.cuts.get(&to), Some(Absence::Cut | Absence::Disconnect | Absence::Deaf))
    }
}

/// Goes on after a step whose goal the cluster refused. If the time is up, the next wait ends the walk.
pub(super) fn unless_missed(step: Step) -> Step {
    match step {
        Err(Halt::NotReached) => Ok(()),
        other => other,
    }
}
