//! The episodes by name: the built-in ones, one for each action of the system, and those that a test registers.
//!
//! One table has the built-in episodes and their properties. The order of its rows is part of what a seed means.

use std::sync::{LazyLock, Mutex};

use anyhow::ensure;
use ordeal_base::threads::Lock;
use ordeal_plan::FaultKind::{
    Clocks, Damage, Disk, JoinLeave, Kill, KillMover, Members, MoveShards, Packets, Partition, Pause, Power,
    Resources, Rollback, Stop, SyncStall, Transfer,
};
use ordeal_plan::definition::Planned;
use ordeal_plan::{Definition, FaultKind, KILL_POINT, KindSet, Settings};

use super::context::Property::{
    self, MeasuresFailover, NeedsFailover, OfKind, OfLinks, Phase, Redundant, ReplacesFailover,
    SeeksStaleReads, StrikesCalls, TakesFile, TakesSteps, TakesWalk,
};
use super::context::names::{
    ACTION_PREFIX, COMPOSE, CORRUPT_REPLICA, CRASH_POINT, CUT_ROLES, GROW, INTERRUPT, LAGGING_FOLLOWER,
    LONG_OUTAGE, SLOW_CLOCK, WALK,
};
use super::context::{Context, Step};
use super::scripts::{
    Episode, Nemesis, admin, elections, episode, fits, general, growth, reads, replication, services, storage,
};
use super::search::{compose, crash_points, interrupt, walk};

const LINKS: &[FaultKind] = &[Packets, Partition];
const CRASHES: &[FaultKind] = &[Kill, Power];
/// The kinds that take a node away.
const ABSENCES: &[FaultKind] = &[Kill, Pause, Partition, Packets, Power];

/// A row has the name, the weight, the fewest nodes, the faults that it needs, and the code. A weight is both the turns in
/// a round and the share of the time.
static BUILT_IN: LazyLock<Vec<Episode>> = LazyLock::new(|| {
    let mut table = vec![
        // Scripts, and walks with a fixed opening.
        episode("depose-leader", 1, 3, &[LINKS], elections::depose_leader).with(&[
            NeedsFailover,
            MeasuresFailover,
            Phase,
        ]),
        episode("crash-leader", 1, 1, &[&[Kill]], elections::crash_leader).with(&[NeedsFailover, Phase]),
        episode("restart-voter", 1, 3, &[&[Packets], CRASHES], elections::restart_voter)
            .with(&[NeedsFailover, Phase]),
        episode("late-votes", 1, 3, &[&[Packets]], elections::late_votes).with(&[NeedsFailover, Phase]),
        episode("competing-candidates", 1, 3, &[LINKS], elections::competing_candidates).with(&[
            NeedsFailover,
            Phase,
            Redundant,
        ]),
        episode("stale-candidate", 1, 3, &[LINKS, CRASHES], walk::stale_candidate).with(&[
            NeedsFailover,
            Phase,
            Redundant,
            TakesWalk,
        ]),
        episode("figure-8", 1, 3, &[&[Packets]], replication::figure_8).with(&[NeedsFailover, Phase]),
        episode("swap-quorum", 1, 3, &[LINKS], walk::swap_quorum).with(&[
            NeedsFailover,
            Phase,
            Redundant,
            TakesWalk,
        ]),
        episode("late-acks", 1, 3, &[&[Packets], &[Disk]], replication::late_acks)
            .using(SyncStall)
            .with(&[NeedsFailover, Redundant]),
        episode("late-appends", 1, 3, &[&[Packets]], replication::late_appends).with(&[NeedsFailover, Phase]),
        episode(LAGGING_FOLLOWER, 1, 3, &[&[Kill, Partition]], replication::lagging_follower).with(&[Phase]),
        episode("interrupt-catch-up", 1, 3, &[&[Packets], CRASHES], walk::interrupt_catch_up).with(&[
            NeedsFailover,
            Phase,
            TakesWalk,
        ]),
        episode("paused-leader", 1, 1, &[&[Pause]], reads::paused_leader).with(&[
            NeedsFailover,
            MeasuresFailover,
            Phase,
            SeeksStaleReads,
        ]),
        episode("restart-followers", 1, 3, &[LINKS, CRASHES], reads::restart_followers)
            .with(&[NeedsFailover, Phase]),
        episode(SLOW_CLOCK, 1, 1, &[&[Clocks]], reads::slow_clock).with(&[SeeksStaleReads]),
        episode("late-confirmation", 1, 3, &[&[Pause], &[Packets]], reads::late_confirmation)
            .with(&[NeedsFailover, Phase]),
        episode("power-after-ack", 1, 1, &[&[Power]], storage::power_after_ack).with(&[Phase]),
        episode("restart-all", 1, 1, &[CRASHES], storage::restart_all).with(&[Phase]),
        episode("disk-error", 1, 1, &[&[Disk]], storage::disk_error),
        episode(CORRUPT_REPLICA, 2, 3, &[&[Damage]], storage::corrupt_replica).with(&[TakesFile]),
        episode("reconfigure", 1, 3, &[&[Members]], admin::reconfigure),
        episode("transfer", 1, 2, &[&[Transfer]], admin::transfer).with(&[Phase]),
        episode("interrupt-migration", 6, 1, &[&[MoveShards]], admin::interrupt_migration).with(&[Phase]),
        episode("kill-mover", 3, 1, &[&[KillMover]], |cx| admin::random(cx, KillMover)),
        episode("join-leave", 2, 1, &[&[JoinLeave]], |cx| admin::random(cx, JoinLeave)),
        episode("partition", 1, 2, &[&[Partition]], services::partition).with(&[Phase]),
        episode("flaky-links", 1, 2, &[&[Packets]], |cx| general::degrade(cx, Packets))
            .with(&[Phase, OfLinks]),
        episode("starve", 1, 1, &[&[Resources]], |cx| general::degrade(cx, Resources)),
        episode(LONG_OUTAGE, 1, 1, &[&[Kill, Pause, Partition]], services::long_outage),
        // Searches, which choose their own steps.
        episode(CRASH_POINT, 8, 1, &[&[Power]], crash_points::crash_point).with(&[StrikesCalls, TakesSteps]),
        episode(WALK, 3, 1, &[ABSENCES], walk::walk).with(&[TakesWalk]),
        episode(INTERRUPT, 10, 1, &[CRASHES], interrupt::interrupt).with(&[TakesSteps]),
        // Those for systems without a failover, or with roles.
        episode("crash-node", 2, 1, &[&[Kill]], general::crash_node).with(&[ReplacesFailover]),
        episode("pause-node", 2, 1, &[&[Pause]], general::pause_node).with(&[ReplacesFailover]),
        episode("isolate-minorities", 4, 3, &[LINKS], general::isolate_minorities).with(&[ReplacesFailover]),
        episode(CUT_ROLES, 6, 2, &[LINKS], services::cut_roles)
            .counting_as(Partition)
            .planned(Planned::WithRoles)
            .with(&[OfLinks]),
    ];
    // The table of fault kinds declares these.
    for &kind in FaultKind::ALL {
        if let Some(declared) = &Definition::of(kind).episode {
            let row = episode(kind.name(), declared.weight, declared.nodes_min, &[], general::single_fault);
            table.push(row.injecting(kind).planned(declared.planned).with(&[OfKind]));
        }
    }
    table.extend([
        episode("rolling-restart", 1, 2, &[], services::rolling_restart).injecting(Stop),
        // Few systems promise to survive a rollback.
        episode("rollback", 1, 3, &[&[Kill], LINKS], storage::rollback)
            .injecting(Rollback)
            .planned(Planned::OnRequest),
        // It stands in for `crash-point` in a run without power losses.
        episode(KILL_POINT, 8, 1, &[&[Kill]], crash_points::crash_point)
            .planned(Planned::OnRequest)
            .with(&[StrikesCalls, TakesSteps]),
        // It is for written chains.
        episode(COMPOSE, 3, 1, &[ABSENCES], compose::compose)
            .planned(Planned::OnRequest)
            .with(&[TakesSteps, TakesWalk]),
        // A plan asks for it if the system can create groups.
        episode(GROW, 1, 3, &[&[Members], &[Kill, Partition]], growth::grow).planned(Planned::OnRequest),
    ]);
    table
});

/// Stands for the episode of each action of a system.
const ACTION: Episode = episode("action", 1, 1, &[], admin::action);

static REGISTERED: Mutex<Vec<&'static dyn Nemesis>> = Mutex::new(Vec::new());

/// Adds an episode for the rest of this process. Only a plan that names it has it.
pub fn register(nemesis: Box<dyn Nemesis>) -> anyhow::Result<()> {
    let name = nemesis.name();
    let is_plain = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    ensure!(
        is_plain && find(name).is_none_or(|existing| existing.name() != name),
        "a nemesis needs a new name of letters, digits and `-`, not {name:?}"
    );
    REGISTERED.locked().push(Box::leak(nemesis));
    Ok(())
}

/// Returns the names of the user's own episodes.
pub(crate) fn registered() -> Vec<&'static str> {
    REGISTERED.locked().iter().map(|&nemesis| nemesis.name()).collect()
}

/// Returns the episodes of a default plan.
pub(super) fn defaults(fails_over: bool) -> Vec<&'static Episode> {
    let unsuitable = if fails_over { ReplacesFailover } else { NeedsFailover };
    BUILT_IN.iter().filter(|episode| episode.planned == Planned::Always && !episode.has(unsuitable)).collect()
}

/// Returns the episodes of a default plan for a system with roles, some of which may suit none of them.
pub(super) fn defaults_with_roles() -> Vec<&'static Episode> {
    BUILT_IN.iter().filter(|episode| episode.planned != Planned::OnRequest).collect()
}

/// Returns the properties of the episode with this name. Only built-in ones have any.
pub(super) fn properties(name: &str) -> &'static [Property] {
    find_built_in(name).map_or(&[], |episode| episode.properties)
}

pub(super) fn has(name: &str, property: Property) -> bool {
    properties(name).contains(&property)
}

/// Returns the phases that the settings allow.
pub(super) fn phases(settings: &Settings) -> impl Iterator<Item = &'static Episode> {
    BUILT_IN.iter().filter(|episode| episode.has(Phase) && fits(*episode, settings, KindSet::EMPTY))
}

/// Returns the script of one of them.
pub(super) fn find_phase(name: &str, settings: &Settings) -> Option<fn(&mut Context<'_>) -> Step> {
    phases(settings).find(|episode| episode.name == name).map(|episode| episode.run)
}

/// Returns the names of the built-in episodes, without those that only stand for a kind of `--faults`.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    let is_listed = |episode: &&Episode| episode.planned != Planned::OnRequest || !episode.has(OfKind);
    BUILT_IN.iter().filter(is_listed).map(|episode| episode.name)
}

/// Returns families with which the episode of this name can run, if there is one.
pub(crate) fn needed_families(name: &str) -> Vec<FaultKind> {
    let Some(episode) = find(name) else { return Vec::new() };
    let mut families = further_needs(episode).families();
    // Every run has one of the kinds that a walk takes.
    if name != WALK {
        families.extend(episode.needs().concat().into_iter().map(FaultKind::family));
    }
    families
}

/// Returns the base kind that an episode certainly injects. That is the one that it needs, if it needs only one.
pub(super) fn main_kind(episode: &dyn Nemesis) -> Option<FaultKind> {
    match episode.needs() {
        [[kind]] => Some(*kind),
        _ => find_built_in(episode.name())?.main_kind,
    }
}

/// Returns the kind whose cell an episode fills in the table of roles against fault kinds.
pub(super) fn cell_kind(episode: &dyn Nemesis) -> Option<FaultKind> {
    match main_kind(episode) {
        Some(family) => Some(family),
        None => find_built_in(episode.name())?.own_kind,
    }
}

/// Returns the kinds that an episode needs besides those of [`Nemesis::needs`].
pub(super) fn further_needs(episode: &dyn Nemesis) -> KindSet {
    match find_built_in(episode.name()) {
        Some(episode) => episode.own_kind.into_iter().chain(episode.helper_kind).collect(),
        None => KindSet::default(),
    }
}

pub(super) fn find(name: &str) -> Option<&'static dyn Nemesis> {
    if let Some(episode) = find_built_in(name) {
        return Some(episode);
    }
    if let Some(&episode) = REGISTERED.locked().iter().find(|episode| episode.name() == name) {
        return Some(episode);
    }
    if name.starts_with(ACTION_PREFIX) { Some(&ACTION) } else { None }
}

fn find_built_in(name: &str) -> Option<&'static Episode> {
    BUILT_IN.iter().find(|episode| episode.name == name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_phase_needs_only_faults_that_a_trap_may_interrupt() {
        let interruptible = [Kill, Pause, Partition, Packets, Power, Transfer, MoveShards];
        for episode in BUILT_IN.iter().filter(|episode| episode.has(Phase)) {
            assert!(
                episode.needs().concat().iter().all(|kind| interruptible.contains(kind)),
                "{}",
                episode.name
            );
        }
    }
}
