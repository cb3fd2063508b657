//! The aimed nemesis: short fault sequences that attack transitions.
//!
//! An episode starts from a serving cluster, steers it into one situation, and heals it. It uses only links,
//! processes, disks, clocks, client results and the optional leader probe, and measures its waits in failover
//! times. A correct system may refuse to be steered; the episode then ends early, and the coverage shows it.
//!
//! ```text
//!   catalogue, order, scheduler   which episodes exist, which are planned, and which runs next
//!     └─▶ search                  those that choose their own steps
//!           └─▶ scripts           those that follow fixed steps
//!                 └─▶ context     what an episode can do, and wait for
//! ```

mod attacked_roles;
mod catalogue;
mod context;
mod order;
mod replacement;
mod scheduler;
mod scope;
mod scripts;
mod search;
mod sequence;
mod upgrade;

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use ordeal_base::latch::Latch;
use ordeal_base::threads::Lock;
use ordeal_cluster::Cluster;
use ordeal_history::display::counted;
use ordeal_plan::{Entry, KindSet, PlannedEpisode, Sequence, Variation};
use ordeal_results::artifacts::EpisodeSpan;
use ordeal_workload::Clients;

pub use self::catalogue::register;
pub(crate) use self::catalogue::{needed_families, registered};
pub(crate) use self::context::filler::SHORT_LAG_MAX;
pub(crate) use self::context::names::ACTION_PREFIX;
pub(super) use self::context::names::STEADY;
use self::context::names::{LAGGING_FOLLOWER, WALK};
pub use self::context::{Context, FaultId, Halt, Step};
pub(crate) use self::order::Planner;
pub use self::order::{can_come_first, time_for_roles};
use self::scheduler::{EpisodeSlot, Gain, Progress, Scheduler};
pub(crate) use self::scope::validate;
pub use self::scripts::Nemesis;
use crate::goals::{Cutoff, GoalWatch};
use crate::monitor::snapshots_installed;
use crate::nemesis::action_error::ScheduleError;
use crate::state::RunState;
use crate::states::RareStates;

/// An episode of the plan, with its script from the catalogue.
struct Found<'a> {
    entry: &'a Entry,
    planned: &'a PlannedEpisode,
    script: &'static dyn Nemesis,
}

/// Returns the fault kinds that the episodes of a plan inject, given enough time.
pub(crate) fn kinds(entries: &[Entry]) -> KindSet {
    episodes(entries).iter().filter_map(|found| catalogue::cell_kind(found.script)).collect()
}

/// Runs the plan's episodes in order. An error or a violated invariant stops the run.
pub(super) fn run(
    run: &RunState<'_>,
    cluster: &Cluster,
    load: &dyn Clients,
    start: Instant,
) -> Result<(), ScheduleError> {
    let session = &run.session;
    let now_ns = || session.now_ns();
    let mut cx = Context::new(run, cluster, load, &now_ns, start, catalogue::find_phase);
    cx.recall_failover();
    let clients = load.observers();
    let mut plan = episodes(&run.spec.entries);
    if plan.first().is_some_and(|first| is_needless_measurement(&cx, first)) {
        plan.remove(0);
    }
    let mut entries = Vec::new();
    // The runs of a night cover the fault kinds between them, so a focused one saves no time for each.
    let is_focused = run.spec.options.varies(Variation::Episodes);
    let mut priorities = order::priorities(&run.spec.options, cluster.roles().len());
    let written_entries = if run.spec.is_written { run.spec.written_entries.min(plan.len()) } else { 0 };
    for (index, Found { entry, planned, script }) in plan.iter().enumerate() {
        // Only the first turn that a name stands for has priority.
        let has_priority =
            priorities.extract_if(.., |wanted| order::is_named(&planned.name, wanted)).count() > 0;
        run.coverage.locked().count(&planned.name, 0);
        // Steps that someone has written out are all taken, however long that lasts.
        let must_run = !entry.is_untimed_episode() || (index < written_entries && entry.has_steps());
        entries.push(scheduler::Entry {
            name: &planned.name,
            has_priority,
            is_main: is_focused && planned.name == WALK,
            kind: if is_focused && !has_priority { None } else { catalogue::main_kind(*script) },
            start: if must_run { Some(Duration::from_millis(entry.at_ms)) } else { None },
            recorded: Duration::from_millis(entry.for_ms),
        });
    }
    let mut scheduler =
        Scheduler::new(entries, run.timing.time, run.timing.limit, run.spec.options.auto_time);
    let expects_installation = RareStates { run }.expected().installation;
    let cutoff = run.goals.as_ref().map(GoalWatch::cutoff);
    let mut next_index = 0;
    let mut left_out = BTreeSet::from_iter(0..written_entries);
    loop {
        upgrade::advance(&mut cx)?;
        if let Some(goals) = &run.goals {
            goals.update(load.tally(), &session.events);
        }
        let is_cut_off = || Cutoff::latch_of(cutoff, next_index).is_some_and(Latch::is_set);
        while run.wants_quiet()
            && cx.elapsed() < run.timing.time
            && !is_cut_off()
            && !session.stop.wait(context::waits::POLL_INTERVAL_MAX)
        {}
        cluster.network().observe_traffic();
        let progress = Progress {
            now: cx.elapsed(),
            injected: &cx.injected,
            has_fault: cx.has_fault,
            spared_roles: cx.spared_roles(),
            needs_failover: cx.failover.needs_measurement(),
            failover_attempts: cx.failover.attempts(),
        };
        let role_for = |index: usize| {
            let Found { entry, planned, script } = plan[index];
            cx.role_for(planned, script, !entry.is_untimed_episode())
        };
        let gain_of = |index: usize| {
            let gain = role_for(index)?.gain;
            let lacks_installation = expects_installation
                && plan[index].planned.name == LAGGING_FOLLOWER
                && snapshots_installed(cluster, cluster.nodes()) == Some(0);
            Some(if lacks_installation { Gain::Essential } else { gain })
        };
        let Some(slot) = scheduler.next(&progress, gain_of) else { break };
        let is_quiet_to_the_end = run.wants_quiet() && (cx.elapsed() >= run.timing.time || is_cut_off());
        next_index = slot.index + 1;
        if !scheduler.seeks_first_fault(cx.has_fault)
            && Cutoff::latch_of(cutoff, slot.index).is_some_and(|latch| latch.wait_until(start + slot.start))
        {
            break;
        }
        if is_quiet_to_the_end || session.stop.wait_until(start + slot.start) {
            break;
        }
        let Some(attack) = role_for(slot.index) else { continue };
        let Found { planned, script, .. } = plan[slot.index];
        left_out.remove(&slot.index);
        let began = Instant::now();
        cx.with_role(attack.position, |cx| run_one(cx, planned, script, slot))?;
        scheduler.finish(slot, began.elapsed());
        // With a node lost, most faults only take the majority away. The next run has a whole cluster.
        if cx.is_mainly_walks()
            && slot.allowance.must_fit
            && !cluster.supervisor().lost().is_empty()
            && !replacement::replace_lost_node(&mut cx)?
        {
            session.stop.set();
        }
    }
    cx.remember_failover();
    upgrade::finish(&mut cx)?;
    let mut coverage = run.coverage.locked();
    if let Some(first) = left_out.pop_first() {
        let others = match left_out.len() {
            0 => String::new(),
            count => format!(" and {}", counted(count, "later one")),
        };
        let reason = if cx.elapsed() >= run.timing.time { "the time was over" } else { "it had no turn" };
        coverage.skipped_faults.push(format!("episode {}{others} ({reason})", plan[first].planned.name));
    }
    coverage.leaderless_ms =
        cx.failover.longest_leaderless().and_then(|time| time.as_millis().try_into().ok());
    coverage.lowest_rate = clients.lowest_rate();
    if session.system.retries_writes() {
        coverage.count("lost reply", clients.replies_lost());
    }
    Ok(())
}

/// Returns whether the first episode of a drawn plan is there to measure a failover time that the run already has.
fn is_needless_measurement(cx: &Context<'_>, first: &Found<'_>) -> bool {
    let spec = cx.run.spec;
    let name = &first.planned.name;
    let is_requested =
        spec.options.first.iter().chain(&spec.options.nemesis).any(|wanted| order::is_named(name, wanted));
    cx.is_mainly_walks()
        && !spec.is_written
        && !spec.options.auto_time
        && cx.failover.is_known()
        && order::is_measurement(name)
        && !is_requested
}

fn run_one(
    cx: &mut Context<'_>,
    planned: &PlannedEpisode,
    episode: &dyn Nemesis,
    slot: EpisodeSlot,
) -> Result<(), ScheduleError> {
    let run = cx.run;
    let from_ns = run.session.now_ns();
    let name = planned.name.as_str();
    let seed = planned.seed.wrapping_add(slot.repetition);
    cx.name = name.to_owned();
    cx.properties = catalogue::properties(name);
    cx.given = planned.sequence.clone();
    cx.given.conditions.role = None;
    let body = |cx: &mut Context<'_>| {
        cx.is_custom = registered().contains(&name);
        let step = episode.run(cx);
        cx.is_custom = false;
        step
    };
    // Stalls may be why the first attempt ran out of time.
    let cluster = cx.cluster;
    let calm = if slot.repetition > 0 { cluster.stalls().calm() } else { None };
    let result = cx.perform(&body, seed, slot.allowance);
    drop(calm);
    // An episode that the end of the run has cut short may have left something undone.
    if let Some(audit) = &run.audit
        && !run.session.stop.is_set()
    {
        audit.resume(cx.cluster);
    }
    cx.search.has_unused_nodes = name != WALK;
    let sequence = executed_sequence(cx);
    let conditions = sequence.conditions.to_string();
    let walk_length = Some(sequence.walk.len()).filter(|length| *length > 0);
    let steps =
        Sequence { conditions: Default::default(), ..sequence.clone() }.to_string().trim_start().to_owned();
    run.executed_episodes.locked().push(PlannedEpisode { name: name.to_owned(), sequence, seed });
    if result.is_err() || !run.monitor.violations().is_empty() {
        run.session.stop.set();
    }
    let mut span = EpisodeSpan {
        name: name.to_owned(),
        conditions,
        steps,
        walk_length,
        steps_ns: std::mem::take(&mut cx.steps_ns),
        seed,
        from_ns,
        until_ns: run.session.now_ns(),
        ..EpisodeSpan::default()
    };
    let mut coverage = run.coverage.locked();
    if let Ok(findings) = &result {
        span.reached = findings.missing.is_none() && !findings.evidence.is_empty();
        (span.evidence, span.missing) = (findings.evidence.clone(), findings.missing.clone());
        coverage.episodes_cut_short += u64::from(findings.is_cut_short);
        coverage.failovers += u64::from(findings.has_failover);
    }
    coverage.count(name, span.reached.into());
    coverage.episodes.push(span);
    result.map(drop)
}

/// Returns the conditions and the steps with which a replay repeats the episode that has just run.
fn executed_sequence(cx: &mut Context<'_>) -> Sequence {
    let mut done = std::mem::take(&mut cx.done);
    if cx.cluster.roles().len() > 1 {
        done.conditions.role = Some(cx.role().name.clone());
    }
    cx.given.conditions = Default::default();
    if cx.given.steps.is_empty() && cx.given.walk.is_empty() {
        return done;
    }
    // A replay of this replay waits for the same events, even those that did not come.
    Sequence { conditions: done.conditions, ..cx.given.clone() }
}

fn episodes(entries: &[Entry]) -> Vec<Found<'_>> {
    let mut found = Vec::new();
    for entry in entries {
        if let Some(planned) = entry.episode()
            && let Some(script) = catalogue::find(&planned.name)
        {
            found.push(Found { entry, planned, script });
        }
    }
    found
}
