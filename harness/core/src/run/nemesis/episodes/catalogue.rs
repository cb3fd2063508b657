//! The episodes by name: the built-in ones, one for each action of the system, and those that a test registers.

use std::sync::{Mutex, PoisonError};

use anyhow::ensure;

use super::{Context, Step, admin, compose, crash_points, elections, general, reads, replication, storage};
use crate::plan::FaultKind::{
    self, Clocks, Damage, Disk, JoinLeave, Kill, KillMover, Members, MoveShards, Packets, Partition, Pause,
    Power, Resources, Transfer,
};
use crate::plan::{KILL_POINT, Settings};

/// The episode of an action is named by this and the action's name.
pub(super) const ACTION_PREFIX: &str = "action-";
pub(super) const LONG_OUTAGE: &str = "long-outage";
/// The episodes that can have explicit steps, and the one that can name its files.
pub(super) const CRASH_POINT: &str = "crash-point";
pub(super) const COMPOSE: &str = "compose";
pub(super) const CORRUPT_REPLICA: &str = "corrupt-replica";
/// The situations that are no episode: a cluster without faults, and a node that recovers from a crash.
pub(in crate::run) const STEADY: &str = "steady";
pub(super) const RESTART: &str = "restart";
/// Those of crash points only: a follower that lags, and writes that only a bare quorum has.
pub(super) const CATCH_UP: &str = "catch-up";
pub(super) const BARE_QUORUM: &str = "bare-quorum";

/// A sequence of faults. It starts from a serving cluster, and the cluster is healed when it returns.
///
/// A run repeats its episodes until its time is over, and stores their names and seeds in its schedule.
pub trait Nemesis: Send + Sync {
    /// Returns the name by which `--nemesis` and schedules refer to it.
    fn name(&self) -> &str;

    /// Returns the faults that it needs: at least one kind of each list must be allowed.
    fn needs(&self) -> &[&[FaultKind]];

    /// Returns the smallest cluster on which it can run.
    fn nodes_min(&self) -> u32 {
        1
    }

    /// Returns its number of copies in one round of a plan.
    fn weight(&self) -> usize {
        1
    }

    /// Runs it once.
    ///
    /// # Errors
    /// Passes on the errors of the context: the cluster did not reach a situation, or a fault failed.
    fn run(&self, context: &mut Context<'_>) -> Step;
}

pub(super) struct Episode {
    pub(super) name: &'static str,
    weight: usize,
    nodes_min: u32,
    needs: &'static [&'static [FaultKind]],
    run: fn(&mut Context<'_>) -> Step,
}

static REGISTERED: Mutex<Vec<&'static dyn Nemesis>> = Mutex::new(Vec::new());

const LINKS: &[FaultKind] = &[Packets, Partition];
const CRASHES: &[FaultKind] = &[Kill, Power];

/// The episodes of a default plan. A weight is both the turns in a round and the share of the time.
pub(super) const CATALOGUE: &[Episode] = &[
    episode("depose-leader", 1, 3, &[LINKS], elections::depose_leader),
    episode("crash-leader", 1, 1, &[&[Kill]], elections::crash_leader),
    episode("restart-voter", 1, 3, &[&[Packets], CRASHES], elections::restart_voter),
    episode("late-votes", 1, 3, &[&[Packets]], elections::late_votes),
    episode("competing-candidates", 1, 3, &[LINKS], elections::competing_candidates),
    episode("stale-candidate", 1, 3, &[LINKS, CRASHES], elections::stale_candidate),
    episode("figure-8", 1, 3, &[&[Packets]], replication::figure_8),
    episode("swap-quorum", 1, 3, &[LINKS], replication::swap_quorum),
    episode("late-acks", 1, 3, &[&[Packets], &[Disk]], replication::late_acks),
    episode("late-appends", 1, 3, &[&[Packets]], replication::late_appends),
    episode("lagging-follower", 1, 3, &[&[Kill, Partition]], replication::lagging_follower),
    episode("interrupt-catch-up", 1, 3, &[&[Packets], CRASHES], replication::interrupt_catch_up),
    episode("paused-leader", 1, 1, &[&[Pause]], reads::paused_leader),
    episode("restart-followers", 1, 3, &[LINKS, CRASHES], reads::restart_followers),
    episode("slow-clock", 1, 1, &[&[Clocks]], reads::slow_clock),
    episode("late-confirmation", 1, 3, &[&[Pause], &[Packets]], reads::late_confirmation),
    episode("power-after-ack", 1, 1, &[&[Power]], storage::power_after_ack),
    episode("restart-all", 1, 1, &[CRASHES], storage::restart_all),
    episode("disk-error", 1, 1, &[&[Disk]], storage::disk_error),
    episode(CORRUPT_REPLICA, 2, 3, &[&[Damage]], storage::corrupt_replica),
    episode("reconfigure", 1, 3, &[&[Members]], admin::reconfigure),
    episode("transfer", 1, 2, &[&[Transfer]], admin::transfer),
    episode("interrupt-migration", 6, 1, &[&[MoveShards]], admin::interrupt_migration),
    episode("kill-mover", 3, 1, &[&[KillMover]], |cx| admin::random(cx, KillMover)),
    episode("join-leave", 2, 1, &[&[JoinLeave]], |cx| admin::random(cx, JoinLeave)),
    episode("partition", 1, 2, &[&[Partition]], |cx| general::degrade(cx, Partition)),
    episode("flaky-links", 1, 2, &[&[Packets]], |cx| general::degrade(cx, Packets)),
    episode("starve", 1, 1, &[&[Resources]], |cx| general::degrade(cx, Resources)),
    episode(LONG_OUTAGE, 1, 1, &[&[Kill, Pause, Partition]], general::long_outage),
    episode(CRASH_POINT, 8, 1, &[&[Power]], crash_points::crash_point),
    episode(COMPOSE, 3, 1, &[&[Kill, Pause, Partition, Packets, Power]], compose::compose),
];

/// Episodes that a plan has only on request. Few systems promise to survive a rollback, and `kill-point` stands in
/// for `crash-point` where a system does not promise to survive a power loss.
const OPTIONAL: &[Episode] = &[
    episode("rollback", 1, 3, &[&[Kill], LINKS], storage::rollback),
    episode(KILL_POINT, 4, 1, &[&[Kill]], crash_points::crash_point),
];

/// Stands for the episode of each action of a system.
const ACTION: Episode = episode("action", 1, 1, &[], admin::action);

/// Adds an episode for the rest of this process. Only a plan that names it has it.
pub fn register(nemesis: Box<dyn Nemesis>) -> anyhow::Result<()> {
    let name = nemesis.name();
    let is_plain = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    ensure!(
        is_plain && find(name).is_none_or(|existing| existing.name() != name),
        "a nemesis needs a new name of letters, digits and `-`, not {name:?}"
    );
    REGISTERED.lock().unwrap_or_else(PoisonError::into_inner).push(Box::leak(nemesis));
    Ok(())
}

const fn episode(
    name: &'static str,
    weight: usize,
    nodes_min: u32,
    needs: &'static [&'static [FaultKind]],
    run: fn(&mut Context<'_>) -> Step,
) -> Episode {
    Episode { name, weight, nodes_min, needs, run }
}

impl Nemesis for Episode {
    fn name(&self) -> &str {
        self.name
    }

    fn needs(&self) -> &[&[FaultKind]] {
        self.needs
    }

    fn nodes_min(&self) -> u32 {
        self.nodes_min
    }

    fn weight(&self) -> usize {
        self.weight
    }

    fn run(&self, context: &mut Context<'_>) -> Step {
        (self.run)(context)
    }
}

pub(super) fn fits(episode: &dyn Nemesis, settings: &Settings) -> bool {
    let is_allowed = |kinds: &&[FaultKind]| kinds.iter().any(|kind| settings.faults.contains(kind));
    settings.nodes >= episode.nodes_min() && episode.needs().iter().all(is_allowed)
}

/// Returns the script of an episode that a trap may interrupt at any wait, if the settings allow it. One that changes
/// members or files has to finish what it began.
pub(super) fn situation(name: &str, settings: &Settings) -> Option<fn(&mut Context<'_>) -> Step> {
    let episode = CATALOGUE.iter().find(|episode| episode.name == name && fits(*episode, settings))?;
    let is_plain = |kind| [Kill, Pause, Partition, Packets, Power, Transfer, MoveShards].contains(kind);
    let is_script = ![LONG_OUTAGE, CRASH_POINT, COMPOSE].contains(&name);
    (is_script && episode.needs.iter().copied().flatten().all(is_plain)).then_some(episode.run)
}

/// Returns whether an episode strikes at file-system calls.
pub(super) fn strikes_calls(name: &str) -> bool {
    [CRASH_POINT, KILL_POINT].contains(&name)
}

/// Returns the names of the built-in episodes.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    CATALOGUE.iter().chain(OPTIONAL).map(|episode| episode.name)
}

/// Returns the fault kind that an episode needs and certainly injects, if it needs only that one.
pub(super) fn main_kind(episode: &dyn Nemesis) -> Option<FaultKind> {
    if let [[kind]] = episode.needs() { Some(*kind) } else { None }
}

pub(super) fn find(name: &str) -> Option<&'static dyn Nemesis> {
    let registered = REGISTERED.lock().unwrap_or_else(PoisonError::into_inner);
    let mut all = CATALOGUE
        .iter()
        .chain(OPTIONAL)
        .map(|episode| episode as &dyn Nemesis)
        .chain(registered.iter().copied());
    all.find(|episode| episode.name() == name).or(name.starts_with(ACTION_PREFIX).then_some(&ACTION))
}
