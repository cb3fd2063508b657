//! Chooses the role that an episode attacks.
//!
//! A run keeps a table of roles against fault kinds, and wants a fault in every cell. An episode usually could attack
//! several roles, so it takes the one for which it adds most to that table. That amount is its *gain*.

use ordeal_base::rng::{Stream, generator};
use ordeal_plan::{FaultKind, PlannedEpisode, Variation};
use ordeal_results::artifacts::FaultTable;
use ordeal_system::NodeRole;
use rand::seq::IndexedRandom;

use super::catalogue::{cell_kind, has, main_kind};
use super::context::names::{LONG_OUTAGE, WALK};
use super::context::roles::timed_role;
use super::context::{Context, Property};
use super::order::is_replicated;
use super::scheduler::Gain;
use super::scope::Scope;
use super::scripts::Nemesis;
use crate::fault_table::{can_hit, fault_table};

/// A role that serves clients or other roles gets this many turns for each one of another role.
const SERVING_WEIGHT: usize = 3;
/// A role that fails over gets this many walks for each such turn, since only its nodes can fall behind each other.
const REPLICATED_WALK_WEIGHT: usize = 18;

/// A role that an episode can attack.
#[derive(Clone, Copy)]
pub(super) struct Attack<'a> {
    /// The position of the role among the cluster's.
    pub(super) position: usize,
    role: &'a NodeRole,
    pub(super) gain: Gain,
}

impl<'a> Context<'a> {
    /// Returns the role that an episode attacks, or `None` if it cannot run now.
    ///
    /// The schedule's role wins, and then the role whose failover time is still to be measured. Otherwise the seed draws
    /// among the roles with the highest gain, after those have been dropped on which the fault would be wasted.
    pub(super) fn role_for(
        &self,
        planned: &PlannedEpisode,
        episode: &dyn Nemesis,
        is_timed: bool,
    ) -> Option<Attack<'a>> {
        if !can_run_without(episode, self.cluster.supervisor().lost().len(), self.cluster.nodes().len()) {
            return None;
        }
        let roles = self.cluster.roles();
        let table = fault_table(self.run, self.cluster);

        // 1. The schedule may name the role.
        if let Some(given) = &planned.sequence.conditions.role
            && let Some(position) = roles.iter().position(|role| role.name == *given)
        {
            return Some(self.attack(position, episode, &table));
        }

        // So do the steps of a walk.
        if let Some(step) = planned.sequence.walk.first() {
            return Some(self.attack(self.cluster.role_index(step.node), episode, &table));
        }

        // 2. Collect the roles that can take the episode now.
        let scope = Scope { settings: self.run.spec.settings(), kinds: self.run.spec.kinds, roles };
        let is_measuring = self.failover.needs_measurement()
            && (has(&planned.name, Property::NeedsFailover) || planned.name == WALK);
        let is_graceful = cell_kind(episode).is_some_and(FaultKind::is_graceful);
        let mut attacks = Vec::new();
        for position in scope.candidates(&planned.name, episode) {
            let attack = self.attack(position, episode, &table);
            if !can_run_without(episode, self.lost_nodes(attack.role), attack.role.nodes.len()) {
                continue;
            }
            // All waits depend on the failover time, so its measurement comes first.
            if is_measuring && position == timed_role(roles) {
                return Some(attack);
            }
            // Each further graceful shutdown would take a whole grace period, and end as a kill.
            if is_graceful && !is_timed && self.has_outlasted_grace(attack.role) {
                continue;
            }
            attacks.push(attack);
        }

        // 3. Prefer roles that have links or files for the fault to hit.
        if let Some(kind) = cell_kind(episode) {
            prefer(&mut attacks, |role| can_hit(self.cluster, role, kind));
        }

        // 4. Keep those with the highest gain.
        let best = attacks.iter().map(|attack| attack.gain).max()?;
        attacks.retain(|attack| attack.gain == best);

        // 5. Kill workers before their servers. Just after a kill of its server, a worker is still reconnecting, and its
        // own kill would interrupt nothing.
        if best == Gain::Essential && main_kind(episode) == Some(FaultKind::Kill) {
            let traffic = self.cluster.network().traffic();
            prefer(&mut attacks, |role| !traffic.serves_others(&role.nodes));
        }

        // 6. Draw one.
        let mut rng = generator(planned.seed, Stream::Faults);
        attacks.choose_weighted(&mut rng, |attack| self.weight(attack.role, &planned.name)).ok().copied()
    }

    /// Returns the number of roles that still wait for their first fault, if there are several roles.
    pub(super) fn spared_roles(&self) -> usize {
        let roles = self.cluster.roles();
        if roles.len() < 2 || self.is_mainly_walks() {
            return 0;
        }
        let table = fault_table(self.run, self.cluster);
        roles.iter().filter(|role| table.has_spared(role)).count()
    }

    /// Returns whether this is a focused run of a replicated system.
    pub(super) fn is_mainly_walks(&self) -> bool {
        self.run.spec.options.varies(Variation::Episodes) && is_replicated(self.cluster.roles())
    }

    fn attack(&self, position: usize, episode: &dyn Nemesis, table: &FaultTable) -> Attack<'a> {
        let role = &self.cluster.roles()[position];
        Attack { position, role, gain: self.gain(role, episode, table) }
    }

    /// Returns what an episode on a role adds to the table. Three things are essential, and any other empty cell counts.
    fn gain(&self, role: &NodeRole, episode: &dyn Nemesis, table: &FaultTable) -> Gain {
        let has_several_roles = self.cluster.roles().len() > 1;
        // The runs of a night cover the roles between them, so the walks of a focused one need not.
        if episode.name() == WALK && self.is_mainly_walks() {
            return Gain::Nothing;
        }
        // Essential: a role's first fault.
        if has_several_roles && table.has_spared(role) {
            return Gain::Essential;
        }
        let Some(mut kind) = cell_kind(episode) else { return Gain::Nothing };
        if self.run.spec.kinds_on(role).needs_graceful(kind) {
            kind = kind.graceful_form().unwrap_or(kind);
        }
        if !table.lacks(role, kind.name()) {
            return Gain::Nothing;
        }
        // Essential: a role's first kill.
        if has_several_roles && main_kind(episode) == Some(FaultKind::Kill) {
            return Gain::Essential;
        }
        // Essential: the run's first fault of a kind. The scheduler itself sees to that for the base kinds.
        if !kind.is_base() && !table.has(kind.name()) {
            return Gain::Essential;
        }
        Gain::Cell
    }

    fn weight(&self, role: &NodeRole, episode: &str) -> usize {
        if episode == WALK && role.fails_over && role.nodes.len() >= 3 {
            return REPLICATED_WALK_WEIGHT;
        }
        // A long outage tests the retries of other nodes. Those of the workload's clients are not under test.
        let serves_clients = role.serves_clients && episode != LONG_OUTAGE;
        if serves_clients || role.fails_over || self.cluster.network().traffic().serves_others(&role.nodes) {
            SERVING_WEIGHT
        } else {
            1
        }
    }

    fn lost_nodes(&self, role: &NodeRole) -> usize {
        self.cluster.supervisor().lost().iter().filter(|node| role.nodes.contains(node)).count()
    }
}

/// Drops the roles that are not preferred, unless none is.
fn prefer(attacks: &mut Vec<Attack<'_>>, is_preferred: impl Fn(&NodeRole) -> bool) {
    let preferred: Vec<Attack<'_>> =
        attacks.iter().copied().filter(|attack| is_preferred(attack.role)).collect();
    if !preferred.is_empty() {
        *attacks = preferred;
    }
}

/// Returns whether an episode is fair to a cluster that has lost some of its nodes for good.
fn can_run_without(episode: &dyn Nemesis, lost: usize, nodes: usize) -> bool {
    if lost == 0 {
        return true;
    }
    // A change may need every node, and so may the repair of a damaged one.
    for kind in episode.needs().iter().copied().flatten() {
        if kind.is_change() || *kind == FaultKind::Damage {
            return false;
        }
    }
    nodes >= lost + episode.nodes_min() as usize
}
