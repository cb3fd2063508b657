//! Chooses the role that an episode attacks.

use rand::seq::IndexedRandom;

use super::catalogue::{needs_failover, replaces_failover};
use super::context::Context;
use super::context::names::{ACTION_PREFIX, CUT_ROLES};
use super::context::roles::{settings_of, timed_role};
use super::scripts::{Nemesis, fits};
use crate::plan::PlannedEpisode;
use crate::plan::faults::added::AddedKind;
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
    let added = AddedKind::find(name).and_then(|kind| Some((kind.episode.as_ref()?, kind.has_victims)));
    let can_attack = |&at: &usize| {
        let (role, mut own) = (&roles[at], settings_of(&roles[at], settings));
        let has_failover = if role.nodes.len() >= 3 { role.fails_over } else { role.serves_clients };
        // A node that is alone in its role still has links.
        own.nodes = if name == CUT_ROLES || added.is_some() { settings.nodes } else { own.nodes };
        let is_apt = match (name, added) {
            _ if role.name.is_empty() && role.serves_clients => true,
            // A fault without victims needs only one role's turns.
            (_, Some((episode, has_victims))) => (episode.suits)(role) && (has_victims || at == 0),
            (CUT_ROLES, _) => roles.len() > 1,
            _ if name.starts_with(ACTION_PREFIX) => at == 0,
            _ if needs_failover(name) => has_failover,
            _ => !replaces_failover(name) || !has_failover,
        };
        is_apt && fits(episode, if matches!(added, Some((_, false))) { settings } else { &own })
    };
    (0..roles.len()).filter(can_attack).collect()
}

/// Returns whether an episode is fair to a cluster that has lost some of its nodes.
fn can_run_without(episode: &dyn Nemesis, lost: usize, nodes: usize) -> bool {
    let needs_all = |kind: &FaultKind| kind.is_change() || *kind == FaultKind::Damage;
    lost == 0
        || (nodes >= lost + episode.nodes_min() as usize
            && !episode.needs().iter().copied().flatten().any(needs_all))
}

impl Context<'_> {
    /// Returns the role that a schedule gives an episode, or else draws one. `None` if it cannot run now.
    pub(super) fn role_for(&self, planned: &PlannedEpisode, episode: &dyn Nemesis) -> Option<usize> {
        let PlannedEpisode { name, sequence, seed, .. } = planned;
        let roles = self.cluster.roles();
        if !can_run_without(episode, self.cluster.lost().len(), self.cluster.nodes().len()) {
            return None;
        }
        if let Some(given) =
            roles.iter().position(|role| Some(&role.name) == sequence.conditions.role.as_ref())
        {
            return Some(given);
        }
        let (mut found, timed) =
            (candidates(name, episode, roles, self.run.spec.settings()), timed_role(roles));
        let lost =
            |at: usize| roles[at].nodes.iter().filter(|node| self.cluster.lost().contains(node)).count();
        found.retain(|&at| can_run_without(episode, lost(at), roles[at].nodes.len()));
        if found.contains(&timed) && self.failover.needs_measurement() {
            return Some(timed);
        }
        let weight = |&at: &usize| if roles[at].serves_clients || at == timed { SERVING_WEIGHT } else { 1 };
        found.choose_weighted(&mut generator(*seed, Stream::Faults), weight).ok().copied()
    }
}
