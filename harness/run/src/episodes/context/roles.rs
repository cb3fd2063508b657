//! Lets an episode attack one role.
//!
//! An episode sees the nodes of its role as the whole cluster. When it leaves some of them in a minority, they lose
//! their links to the other roles too.

use std::collections::BTreeSet;

use ordeal_client::wire::NodeId;
use ordeal_lab::{Link, all_links};
use ordeal_plan::{KindSet, Settings};
use ordeal_system::NodeRole;

use super::Context;
use super::failover::Failover;

/// Returns the settings as a script sees them. They have only the families whose base kind it may inject.
pub(crate) fn script_settings(settings: &Settings, kinds: KindSet) -> Settings {
    let mut narrowed = settings.clone();
    narrowed.faults.retain(|&family| kinds.can_inject(family));
    narrowed
}

/// Like [`script_settings`], for a script that attacks one role.
pub(crate) fn settings_of(role: &NodeRole, settings: &Settings, kinds: KindSet) -> Settings {
    let nodes = role.nodes.len().try_into().unwrap_or(settings.nodes);
    Settings { nodes, ..script_settings(settings, kinds.intersection(role.kinds())) }
}

/// Returns the position of the role whose failover time is the unit of all waits.
pub(crate) fn timed_role(roles: &[NodeRole]) -> usize {
    let can_fail =
        |role: &NodeRole| ["kill", "pause", "partition", "packets"].iter().any(|kind| role.allows(kind));
    let failing_over =
        roles.iter().position(|role| role.fails_over && role.nodes.len() >= 3 && can_fail(role));
    failing_over.or_else(|| roles.iter().position(can_fail)).unwrap_or(0)
}

impl<'a> Context<'a> {
    /// Returns the role under attack.
    pub fn role(&self) -> &'a NodeRole {
        &self.cluster.roles()[self.role_index]
    }

    /// Returns the kinds that may hit the role under attack.
    pub fn kinds(&self) -> KindSet {
        self.run.spec.kinds_on(self.role())
    }

    /// Returns whether other roles connect to the role, and have no replica to turn to.
    pub(crate) fn is_dependency(&self) -> bool {
        !self.role().fails_over && self.cluster.network().traffic().serves_others(&self.nodes)
    }

    /// Returns whether the nodes under attack were seen to talk to another role, and never to each other.
    pub(crate) fn talks_only_to_other_roles(&self) -> bool {
        let traffic = self.cluster.network().traffic();
        let own = &self.role().nodes;
        traffic.connects(own, self.cluster.nodes()) && !traffic.connects(own, own)
    }

    /// Returns whether a stop of one of a role's nodes has ended in SIGKILL.
    pub(crate) fn has_outlasted_grace(&self, role: &NodeRole) -> bool {
        role.nodes.iter().any(|&node| self.cluster.supervisor().has_outlasted_grace(node))
    }

    /// Runs `body` against the role at `index`. Any other than the timed role borrows that one's failover time.
    pub(crate) fn with_role<T>(&mut self, index: usize, body: impl FnOnce(&mut Self) -> T) -> T {
        let timed = self.role_index;
        if index == timed {
            return body(self);
        }
        let role = &self.cluster.roles()[index];
        let is_possible = role.fails_over && role.nodes.len() >= 3;
        let borrowed = Failover::new(
            Some(self.failover()),
            is_possible,
            self.run.timing.scale,
            self.cluster.clocks().speed(),
        );
        let failover = std::mem::replace(&mut self.failover, borrowed);
        self.switch_role(index);
        let result = body(self);
        self.switch_role(timed);
        self.failover = failover;
        result
    }

    /// Returns the links that `is_blocked` selects within the role, and those to other roles that follow from them.
    pub(crate) fn links_where(
        &self,
        nodes: &[NodeId],
        is_blocked: impl Fn(NodeId, NodeId) -> bool,
    ) -> BTreeSet<Link> {
        let (mut links, own) = (all_links(nodes), &self.role().nodes);
        let is_own = |node| self.cluster.role_index(node) == self.role_index;
        // Without a majority on either side, the episode's own choice decides.
        let is_cut_off = |node: NodeId, is_blocked: &dyn Fn(NodeId) -> bool, stranger| {
            let reached = own.iter().filter(|&&peer| peer == node || !is_blocked(peer)).count();
            2 * reached < own.len() || ((2 * reached == own.len() || own.len() == 1) && is_blocked(stranger))
        };
        links.retain(|&Link { from, to }| match (is_own(from), is_own(to)) {
            (true, true) => is_blocked(from, to),
            (true, false) => is_cut_off(from, &|peer| is_blocked(from, peer), to),
            (false, true) => is_cut_off(to, &|peer| is_blocked(peer, to), from),
            (false, false) => false,
        });
        links
    }

    fn switch_role(&mut self, index: usize) {
        std::mem::swap(&mut self.leaders, &mut self.leaders_by_role[self.role_index]);
        std::mem::swap(&mut self.leaders, &mut self.leaders_by_role[index]);
        self.role_index = index;
        self.injector.victims.role = Some(index);
        self.settings = settings_of(self.role(), self.run.spec.settings(), self.run.spec.kinds);
        (self.nodes, self.leader) = (self.role().nodes.clone(), self.role().nodes[0]);
    }
}
