//! The aimed nemesis: short fault sequences that attack transitions.
//!
//! An episode starts from a serving cluster, steers it into one situation, and heals it. It uses only links,
//! processes, disks, clocks, client results and the optional leader probe, and measures its waits in failover
//! times. A correct system may refuse to be steered; the episode then ends early, and the coverage shows it.

mod admin;
mod context;
mod elections;
mod reads;
mod replication;
mod storage;
mod upgrade;

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use rand::RngExt;
use rand::seq::SliceRandom;

use super::injector::ScheduleError;
use crate::artifacts::EpisodeSpan;
use crate::cluster::Cluster;
use crate::plan::FaultKind::{
    self, Clocks, Damage, Disk, JoinLeave, Kill, KillMover, Members, MoveShards, Packets, Partition, Pause,
    Power, Resources, Transfer,
};
use crate::plan::{Fault, PlannedFault, Settings, has_episodes};
use crate::rng::{Stream, generator};
use crate::run::Run;
use crate::workload::Observers;
pub use context::{Context, Halt, Step};

/// A plan has one episode for each such interval, which is more than can run.
const EPISODE_MS_MIN: u64 = 250;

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

struct Episode {
    name: &'static str,
    weight: usize,
    nodes_min: u32,
    needs: &'static [&'static [FaultKind]],
    run: fn(&mut Context<'_>) -> Step,
}

static REGISTERED: Mutex<Vec<&'static dyn Nemesis>> = Mutex::new(Vec::new());

const LINKS: &[FaultKind] = &[Packets, Partition];
const CRASHES: &[FaultKind] = &[Kill, Power];

/// The first entry measures the failover time, so every plan starts with it.
const CATALOGUE: &[Episode] = &[
    episode("depose-leader", 1, 3, &[LINKS], elections::depose_leader),
    episode("crash-leader", 1, 1, &[&[Kill]], elections::crash_leader),
    episode("restart-voter", 2, 3, &[&[Packets], CRASHES], elections::restart_voter),
    episode("late-votes", 1, 3, &[&[Packets]], elections::late_votes),
    episode("competing-candidates", 1, 3, &[LINKS], elections::competing_candidates),
    episode("stale-candidate", 2, 3, &[LINKS, CRASHES], elections::stale_candidate),
    episode("figure-8", 2, 3, &[&[Packets]], replication::figure_8),
    episode("swap-quorum", 2, 3, &[LINKS], replication::swap_quorum),
    episode("late-acks", 1, 3, &[&[Packets], &[Disk]], replication::late_acks),
    episode("late-appends", 1, 3, &[&[Packets]], replication::late_appends),
    episode("lagging-follower", 1, 3, &[&[Kill, Partition]], replication::lagging_follower),
    episode("interrupt-catch-up", 1, 3, &[&[Packets], CRASHES], replication::interrupt_catch_up),
    episode("paused-leader", 1, 1, &[&[Pause]], reads::paused_leader),
    episode("restart-followers", 1, 3, &[LINKS, CRASHES], reads::restart_followers),
    episode("slow-clock", 1, 1, &[&[Clocks]], reads::slow_clock),
    episode("late-confirmation", 1, 3, &[&[Pause], &[Packets]], reads::late_confirmation),
    episode("power-after-ack", 2, 1, &[&[Power]], storage::power_after_ack),
    episode("restart-all", 1, 1, &[CRASHES], storage::restart_all),
    episode("disk-error", 1, 1, &[&[Disk]], storage::disk_error),
    episode("corrupt-replica", 2, 3, &[&[Damage]], storage::corrupt_replica),
    episode("reconfigure", 2, 3, &[&[Members]], admin::reconfigure),
    episode("transfer", 1, 2, &[&[Transfer]], admin::transfer),
    episode("interrupt-migration", 6, 1, &[&[MoveShards]], admin::interrupt_migration),
    episode("kill-mover", 3, 1, &[&[KillMover]], |cx| admin::random(cx, KillMover)),
    episode("join-leave", 2, 1, &[&[JoinLeave]], |cx| admin::random(cx, JoinLeave)),
    episode("partition", 1, 2, &[&[Partition]], |cx| degrade(cx, Partition)),
    episode("flaky-links", 1, 2, &[&[Packets]], |cx| degrade(cx, Packets)),
    episode("starve", 1, 1, &[&[Resources]], |cx| degrade(cx, Resources)),
];

/// Adds an episode for the rest of this process. Only a plan that names it has it.
pub fn register(nemesis: Box<dyn Nemesis>) -> anyhow::Result<()> {
    let name = nemesis.name();
    let is_plain = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    ensure!(
        is_plain && find(name).is_none(),
        "a nemesis needs a new name of letters, digits and `-`, not {name:?}"
    );
    REGISTERED.lock().unwrap_or_else(PoisonError::into_inner).push(Box::leak(nemesis));
    Ok(())
}

/// Draws an aimed plan: rounds of the `named` episodes, or else of all that the settings allow,
/// each round shuffled.
#[doc(hidden)]
pub fn draw(settings: &Settings, named: &[String]) -> Vec<PlannedFault> {
    let mut rng = generator(settings.seed, Stream::Episodes);
    let allowed = CATALOGUE.iter().filter(|episode| fits(*episode, settings)).map(|episode| episode.name);
    let names =
        if named.is_empty() { allowed.collect() } else { Vec::from_iter(named.iter().map(String::as_str)) };
    // `validate` reports a name that is unknown.
    let copies = |name| [name].repeat(find(name).map_or(1, |episode| episode.weight().max(1)));
    let mut round: Vec<&str> = names.into_iter().flat_map(copies).collect();
    let mut plan = Vec::new();
    while !round.is_empty() && (plan.len() as u64) < settings.time_ms / EPISODE_MS_MIN {
        round[usize::from(plan.is_empty())..].shuffle(&mut rng);
        let faults = round
            .iter()
            .map(|&name| Fault::Episode { name: name.to_owned(), seed: rng.random_range(0..1_000_000) });
        plan.extend(faults.map(PlannedFault::untimed));
    }
    plan
}

/// Checks that the episodes of a schedule exist and can run.
#[doc(hidden)]
pub fn validate(faults: &[PlannedFault], settings: &Settings) -> anyhow::Result<()> {
    if !has_episodes(faults) {
        return Ok(());
    }
    for planned in faults {
        let (Fault::Episode { name, .. }, None) = (&planned.fault, &planned.anchor) else {
            bail!(
                "`{planned}` cannot run in a schedule of episodes\nhint: use either episodes, or timed faults and triggers"
            );
        };
        let Some(episode) = find(name) else {
            let names: Vec<&str> = CATALOGUE.iter().map(|episode| episode.name).collect();
            bail!("unknown episode `{}`\nhint: the episodes are {}", name.escape_debug(), names.join(", "));
        };
        let either =
            |kinds: &&[FaultKind]| Vec::from_iter(kinds.iter().map(ToString::to_string)).join(" or ");
        ensure!(
            fits(episode, settings),
            "episode {name} needs {} or more nodes and these faults: {}\n\
             hint: check `set nodes` and `set faults`; `ordeal doctor` shows what this machine supports",
            episode.nodes_min(),
            Vec::from_iter(episode.needs().iter().map(either)).join(", ")
        );
    }
    Ok(())
}

/// Runs the plan's episodes in order. An error or a violated invariant stops the run.
pub(super) fn run(
    run: &Run<'_>,
    cluster: &Cluster,
    clients: &Observers,
    start: Instant,
) -> Result<(), ScheduleError> {
    let session = &run.session;
    let end = start + Duration::from_millis(session.plan.settings.time_ms);
    let now_ns = || session.now_ns();
    let mut cx = Context::new(run, cluster, clients, &now_ns, end);
    let episodes = session.plan.faults.iter().filter_map(|planned| match &planned.fault {
        Fault::Episode { name, seed } => Some((planned, find(name)?, *seed)),
        _ => None,
    });
    episodes.clone().for_each(|(_, episode, _)| run.coverage().count(episode.name(), 0));
    for (planned, episode, seed) in episodes {
        upgrade::advance(&mut cx, start)?;
        let is_late = planned.is_untimed_episode() && Instant::now() >= end;
        if is_late || session.stop.wait_until(start + Duration::from_millis(planned.at_ms)) {
            break;
        }
        let from_ns = now_ns();
        let reached = cx.perform(&|cx| episode.run(cx), seed);
        let mut coverage = run.coverage();
        coverage.episodes.push(EpisodeSpan { name: episode.name().to_owned(), from_ns, until_ns: now_ns() });
        if reached.is_err() || !run.monitor.violations().is_empty() {
            session.stop.set();
        }
        coverage.count(episode.name(), reached?.into());
    }
    upgrade::finish(&mut cx, start)?;
    if session.system.retries_writes() {
        run.coverage().count("lost reply", clients.replies_lost());
    }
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

fn fits(episode: &dyn Nemesis, settings: &Settings) -> bool {
    let is_allowed = |kinds: &&[FaultKind]| kinds.iter().any(|kind| settings.faults.contains(kind));
    settings.nodes >= episode.nodes_min() && episode.needs().iter().all(is_allowed)
}

fn find(name: &str) -> Option<&'static dyn Nemesis> {
    let registered = REGISTERED.lock().unwrap_or_else(PoisonError::into_inner);
    let mut all = CATALOGUE.iter().map(|episode| episode as &dyn Nemesis).chain(registered.iter().copied());
    all.find(|episode| episode.name() == name)
}

/// Leaves the cluster degraded by one fault of the uniform strategy.
fn degrade(cx: &mut Context<'_>, kind: FaultKind) -> Step {
    let fault = cx.sample(kind);
    cx.inject(&fault)?;
    cx.wait(2.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::{Overrides, Script};

    #[test]
    fn every_fault_kind_alone_has_a_plan_that_survives_printing() {
        for kind in FaultKind::ALL {
            let settings = Overrides::default().settings(1, vec![kind]);
            let script = Script { faults: draw(&settings, &[]), ..Script::default() };
            assert!(!script.faults.is_empty(), "{kind}");
            validate(&script.faults, &settings).unwrap();
            assert_eq!(script.to_string().parse(), Ok(script));
        }
    }

    #[test]
    fn impossible_schedules_are_refused() {
        for (text, expected) in [
            ("episode figure-9", "unknown episode"),
            ("episode figure-8", "packets"),
            ("episode restart-all\n1 kill n1 for 1", "kill n1"),
        ] {
            let faults = text.parse::<Script>().unwrap().faults;
            let error = validate(&faults, &Overrides::default().settings(1, vec![Kill])).unwrap_err();
            assert!(error.to_string().contains(expected), "{error}");
        }
    }
}
