//! Aims each episode at one role, and has the episode that cuts one role from another.
//!
//! An episode sees the nodes of its role as the whole cluster. When it leaves some of them in a minority, they lose
//! their links to the other roles too.

use std::collections::BTreeSet;

use rand::RngExt;
use rand::seq::IndexedRandom;

use super::catalogue::{needs_failover, replaces_failover};
use super::context::{Context, Step};
use super::failover::Failover;
use super::names::{ACTION_PREFIX, CUT_CLIENTS, CUT_ROLES, KILL_PROCESS, PAUSE_CLIENTS, PAUSE_PROCESS};
use super::scripts::{Nemesis, fits};
use crate::lab::{Link, all_links};
use crate::node_id::NodeId;
use crate::plan::Settings;
use crate::rng::{Stream, generator};
use crate::system::NodeRole;

/// A role that serves clients gets this many turns for each one of another role.
const SERVING_WEIGHT: usize = 3;

/// Returns the settings as an episode that attacks `role` sees them.
pub(super) fn settings_of(role: &NodeRole, settings: &Settings) -> Settings {
    let faults = settings.faults.iter().copied().filter(|kind| role.allows(kind)).collect();
    Settings { nodes: role.nodes.len().try_into().unwrap_or(settings.nodes), faults, ..settings.clone() }
}

/// Returns the positions of the roles that an episode can attack.
pub(super) fn candidates(
    name: &str,
    episode: &dyn Nemesis,
    roles: &[NodeRole],
    settings: &Settings,
) -> Vec<usize> {
    let can_attack = |&at: &usize| {
        let (role, mut own) = (&roles[at], settings_of(&roles[at], settings));
        let has_failover = if role.nodes.len() >= 3 { role.fails_over } else { role.serves_clients };
        // A node that is alone in its role still has links.
        own.nodes = if [CUT_ROLES, CUT_CLIENTS].contains(&name) { settings.nodes } else { own.nodes };
        let is_apt = match name {
            _ if role.name.is_empty() && role.serves_clients => true,
            KILL_PROCESS | PAUSE_PROCESS => role.processes > 1,
            CUT_CLIENTS => role.serves_clients || role.serves_commands,
            PAUSE_CLIENTS => at == 0 && role.serves_clients,
            CUT_ROLES => roles.len() > 1,
            _ if name.starts_with(ACTION_PREFIX) => at == 0,
            _ if needs_failover(name) => has_failover,
            _ => !replaces_failover(name) || !has_failover,
        };
        is_apt && fits(episode, if name == PAUSE_CLIENTS { settings } else { &own })
    };
    (0..roles.len()).filter(can_attack).collect()
}

/// Returns the position of the role whose failover time is the unit of all waits.
pub(super) fn timed_role(roles: &[NodeRole]) -> usize {
    let can_fail =
        |role: &NodeRole| ["kill", "pause", "partition", "packets"].iter().any(|kind| role.allows(kind));
    let failing_over =
        roles.iter().position(|role| role.fails_over && role.nodes.len() >= 3 && can_fail(role));
    failing_over.or_else(|| roles.iter().position(can_fail)).unwrap_or(0)
}

/// Cuts the role's leader, one of its nodes or all of them from another role, in one direction or in both.
pub(super) fn cut_roles(cx: &mut Context<'_>) -> Step {
    let others = Vec::from_iter(cx.cluster.roles().iter().filter(|role| role.name != cx.role().name));
    let other = *others.choose(&mut cx.rng).ok_or_else(|| cx.not_reached("the system has only one role"))?;
    let own = [vec![cx.leader], vec![cx.leader], vec![cx.nodes[0]], cx.nodes.clone()];
    let own = &own[cx.rng.random_range(0..own.len())];
    let (out, inward) = [(true, true), (true, true), (true, false), (false, true)][cx.rng.random_range(0..4)];
    let crosses = |from, to| own.contains(&from) && other.nodes.contains(&to);
    let mut links = all_links(cx.cluster.nodes());
    links.retain(|link| (out && crosses(link.from, link.to)) || (inward && crosses(link.to, link.from)));
    if cx.coin() {
        cx.prefer_drops();
    }
    cx.serve(10)?;
    cx.block_links(links)?;
    cx.note(format!("role {} is cut from role {}", cx.role().name, other.name));
    cx.wait_at_most(2.0 * cx.conditions.stretch(), || false)?;
    own.iter().for_each(|&node| cx.clients.burst(node));
    cx.wait_at_most(0.3, || false)
}

impl<'a> Context<'a> {
    /// Returns the role under attack.
    pub(super) fn role(&self) -> &'a NodeRole {
        &self.cluster.roles()[self.role_index]
    }

    /// Draws the role of an episode, unless it can attack none.
    pub(super) fn draw_role(&self, name: &str, episode: &dyn Nemesis, seed: u64) -> Option<usize> {
        let roles = self.cluster.roles();
        let (mut found, timed) =
            (candidates(name, episode, roles, self.run.spec.settings()), timed_role(roles));
        let lost =
            |at: usize| roles[at].nodes.iter().filter(|node| self.cluster.lost().contains(node)).count();
        found.retain(|&at| super::can_run_without(episode, lost(at), roles[at].nodes.len()));
        if found.contains(&timed) && self.failover.needs_measurement() {
            return Some(timed);
        }
        let weight = |&at: &usize| if roles[at].serves_clients || at == timed { SERVING_WEIGHT } else { 1 };
        found.choose_weighted(&mut generator(seed, Stream::Faults), weight).ok().copied()
    }

    /// Runs `body` against the role at `index`. Any other than the timed role borrows that one's failover time.
    pub(super) fn with_role<T>(&mut self, index: usize, body: impl FnOnce(&mut Self) -> T) -> T {
        let timed = self.role_index;
        if index == timed {
            return body(self);
        }
        let role = &self.cluster.roles()[index];
        let borrowed = Failover::new(
            Some(self.failover()),
            role.fails_over && role.nodes.len() >= 3,
            self.run.time_scale(),
            self.cluster.speed,
        );
        let failover = std::mem::replace(&mut self.failover, borrowed);
        self.switch_role(index);
        let result = body(self);
        self.switch_role(timed);
        self.failover = failover;
        result
    }

    /// Returns the links that `is_blocked` selects within the role, and those to other roles that follow from them.
    pub(super) fn links_where(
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
        (self.role_index, self.injector.role) = (index, Some(index));
        self.settings = settings_of(self.role(), self.run.spec.settings());
        (self.nodes, self.leader) = (self.role().nodes.clone(), self.role().nodes[0]);
    }
}
