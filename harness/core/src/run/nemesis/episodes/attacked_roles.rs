//! Chooses the role that an episode attacks: one whose cell in the table of roles against fault kinds is still empty, and
//! that has links or files for the fault to hit.

use rand::seq::IndexedRandom;

use super::catalogue::{cell_kind, main_kind, needs_failover, replaces_failover};
use super::context::Context;
use super::context::names::{ACTION_PREFIX, CUT_ROLES, FLAKY_LINKS, LONG_OUTAGE};
use super::context::roles::{settings_of, timed_role};
use super::scheduler::Gain;
use super::scripts::{Nemesis, fits};
use crate::artifacts::FaultTable;
use crate::plan::PlannedEpisode;
use crate::plan::faults::added::{AddedKind, stop};
use crate::plan::{FaultKind, Settings};
use crate::rng::{Stream, generator};
use crate::run::fault_table::can_hit;
use crate::system::NodeRole;

/// A role that serves clients or other roles gets this many turns for each one of another role.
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
        own.nodes = if [CUT_ROLES, FLAKY_LINKS].contains(&name) || added.is_some() {
            settings.nodes
        } else {
            own.nodes
        };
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
    pub(super) fn role_for(&self, planned: &PlannedEpisode, episode: &dyn Nemesis) -> Option<(usize, Gain)> {
        let PlannedEpisode { name, sequence, seed, .. } = planned;
        let roles = self.cluster.roles();
        if !can_run_without(episode, self.cluster.lost().len(), self.cluster.nodes().len()) {
            return None;
        }
        let table = self.run.fault_table(self.cluster);
        let gain = |at: usize| self.gain(&table, &roles[at], episode);
        if let Some(given) =
            roles.iter().position(|role| Some(&role.name) == sequence.conditions.role.as_ref())
        {
            return Some((given, gain(given)));
        }
        let (mut found, timed) =
            (candidates(name, episode, roles, self.run.spec.settings()), timed_role(roles));
        let lost =
            |at: usize| roles[at].nodes.iter().filter(|node| self.cluster.lost().contains(node)).count();
        found.retain(|&at| can_run_without(episode, lost(at), roles[at].nodes.len()));
        if found.contains(&timed) && self.failover.needs_measurement() && needs_failover(name) {
            return Some((timed, gain(timed)));
        }
        // Each further stop would take a whole grace period, and end as a kill.
        if cell_kind(episode) == Some(stop::NAME) && planned.start.is_none() {
            found.retain(|&at| !self.has_outlasted_grace(&roles[at]));
        }
        let has_target =
            |&at: &usize| main_kind(episode).is_none_or(|kind| can_hit(self.cluster, &roles[at], kind));
        if found.iter().any(has_target) {
            found.retain(has_target);
        }
        let best = found.iter().map(|&at| gain(at)).max()?;
        found.retain(|&at| gain(at) == best);
        let traffic = self.cluster.traffic();
        // Just after a kill of its server, a worker is still reconnecting, and its own kill would interrupt nothing.
        let is_no_server = |&at: &usize| !traffic.serves_others(&roles[at].nodes);
        if best == Gain::Essential
            && main_kind(episode) == Some(FaultKind::Kill)
            && found.iter().any(is_no_server)
        {
            found.retain(is_no_server);
        }
        let weight = |&at: &usize| {
            let role = &roles[at];
            // A long outage tests the retries of other nodes. Those of the workload's clients are not under test.
            let serves_clients = role.serves_clients && name != LONG_OUTAGE;
            if serves_clients || role.fails_over || traffic.serves_others(&role.nodes) {
                SERVING_WEIGHT
            } else {
                1
            }
        };
        let role = found.choose_weighted(&mut generator(*seed, Stream::Faults), weight).ok()?;
        Some((*role, best))
    }

    /// Returns the number of roles that still wait for their first fault, if there are several roles.
    pub(super) fn spared_roles(&self) -> usize {
        let (roles, table) = (self.cluster.roles(), self.run.fault_table(self.cluster));
        roles.iter().filter(|role| roles.len() > 1 && table.has_spared(role)).count()
    }

    /// Returns the gain of an episode on a role for the table of roles against fault kinds.
    fn gain(&self, table: &FaultTable, role: &NodeRole, episode: &dyn Nemesis) -> Gain {
        let is_kill = main_kind(episode) == Some(FaultKind::Kill);
        let kind = if is_kill && self.run.only_stops(role) { Some(stop::NAME) } else { cell_kind(episode) };
        let is_one_of_several = self.cluster.roles().len() > 1;
        match kind.filter(|kind| table.lacks(role, kind)) {
            Some(_) if is_kill && is_one_of_several => Gain::Essential,
            Some(stop::NAME) if !table.has(stop::NAME) => Gain::Essential,
            _ if is_one_of_several && table.has_spared(role) => Gain::Essential,
            Some(_) => Gain::Cell,
            None => Gain::Nothing,
        }
    }
}
