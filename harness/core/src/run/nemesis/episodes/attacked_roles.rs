//! Chooses the role that an episode attacks.

use rand::seq::IndexedRandom;

use super::catalogue::{needs_failover, replaces_failover};
use super::context::Context;
use super::context::names::{
    ACTION_PREFIX, CUT_CLIENTS, CUT_ROLES, KILL_PROCESS, PAUSE_CLIENTS, PAUSE_PROCESS,
};
use super::context::roles::{settings_of, timed_role};
use super::scripts::{Nemesis, fits};
use crate::plan::{FaultKind, Settings};
use crate::rng::{Stream, generator};
use crate::system::NodeRole;

/// A role that serves clients gets this many turns for each one of another role.
const SERVING_WEIGHT: usize = 3;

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

/// Returns whether an episode is fair to a cluster that has lost some of its nodes.
pub(super) fn can_run_without(episode: &dyn Nemesis, lost: usize, nodes: usize) -> bool {
    let needs_all = |kind: &FaultKind| kind.is_change() || *kind == FaultKind::Damage;
    lost == 0
        || (nodes >= lost + episode.nodes_min() as usize
            && !episode.needs().iter().copied().flatten().any(needs_all))
}

impl Context<'_> {
    /// Draws the role of an episode, unless it can attack none.
    pub(super) fn draw_role(&self, name: &str, episode: &dyn Nemesis, seed: u64) -> Option<usize> {
        let roles = self.cluster.roles();
        let (mut found, timed) =
            (candidates(name, episode, roles, self.run.spec.settings()), timed_role(roles));
        let lost =
            |at: usize| roles[at].nodes.iter().filter(|node| self.cluster.lost().contains(node)).count();
        found.retain(|&at| can_run_without(episode, lost(at), roles[at].nodes.len()));
        if found.contains(&timed) && self.failover.needs_measurement() {
            return Some(timed);
        }
        let weight = |&at: &usize| if roles[at].serves_clients || at == timed { SERVING_WEIGHT } else { 1 };
        found.choose_weighted(&mut generator(seed, Stream::Faults), weight).ok().copied()
    }
}
