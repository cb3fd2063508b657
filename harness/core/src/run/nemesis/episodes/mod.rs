//! The aimed nemesis: short fault sequences that attack transitions.
//!
//! An episode starts from a serving cluster, steers it into one situation, and heals it. It uses only links,
//! processes, disks, clocks, client results and the optional leader probe, and measures its waits in failover
//! times. A correct system may refuse to be steered; the episode then ends early, and the coverage shows it.

mod attacked_roles;
mod catalogue;
mod context;
mod order;
mod scripts;
mod search;
mod shares;
mod upgrade;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::injector::ScheduleError;
use crate::artifacts::EpisodeSpan;
use crate::cluster::Cluster;
use crate::plan::{Fault, FaultKind, PlannedFault, Sequence};
use crate::run::Run;
use crate::threads::Lock;
use crate::workload::Clients;
use attacked_roles::can_run_without;
pub use catalogue::register;
pub(in crate::run) use catalogue::registered;
use context::names::COMPOSE;
pub(super) use context::names::STEADY;
pub use context::{Context, FaultId, Halt, Step};
pub use order::{can_come_first, draw, validate};
pub use scripts::Nemesis;
use shares::Shares;

/// Returns the fault kinds that the episodes of a plan inject, given enough time.
pub(in crate::run) fn kinds(faults: &[PlannedFault]) -> impl Iterator<Item = FaultKind> {
    episodes(faults).filter_map(|(_, _, episode, _)| catalogue::main_kind(episode))
}

/// Runs the plan's episodes in order. An error or a violated invariant stops the run.
pub(super) fn run(
    run: &Run<'_>,
    cluster: &Cluster,
    load: &dyn Clients,
    start: Instant,
) -> Result<(), ScheduleError> {
    let (session, end) = (&run.session, start + run.time());
    let now_ns = || session.now_ns();
    let (mut cx, clients) = (Context::new(run, cluster, load, &now_ns, end), load.observers());
    episodes(&session.plan.faults)
        .for_each(|(_, text, ..)| run.coverage.locked().count(Sequence::of(text).0, 0));
    // The position of the last episode of each kind that has not had its turn.
    let positions = episodes(&session.plan.faults).enumerate();
    let mut waiting =
        BTreeMap::from_iter(positions.filter_map(|(at, it)| Some((catalogue::main_kind(it.2)?, at))));
    let mut shares = Shares::of(episodes(&session.plan.faults).map(|(_, text, ..)| Sequence::of(text).0));
    'plan: for (at, (planned, name, episode, seed)) in episodes(&session.plan.faults).enumerate() {
        upgrade::advance(&mut cx, start)?;
        let (short_name, Sequence { conditions, .. }) = Sequence::of(name);
        let given = conditions.role.and_then(|role| cluster.roles().iter().position(|it| it.name == role));
        let Some(role) = given.or_else(|| cx.draw_role(short_name, episode, seed)) else { continue };
        if !can_run_without(episode, cluster.lost().len(), cluster.nodes().len()) {
            continue;
        }
        let is_untimed = planned.is_untimed_episode();
        waiting.retain(|kind, last| *last >= at && !cx.injected.contains(kind));
        let is_rationed = is_untimed && !run.spec.options.auto_time;
        cx.waiting = if is_rationed { waiting.len().try_into().expect("there are few kinds") } else { 0 };
        let is_first_turn = catalogue::main_kind(episode).is_some_and(|kind| waiting.remove(&kind).is_some());
        // When time runs short, the kinds that are waiting come first.
        let mean =
            start.elapsed().checked_div(run.coverage.locked().episodes.len().try_into().unwrap_or(u32::MAX));
        if !is_first_turn
            && !cx.failover.needs_measurement()
            && cx.share().is_some_and(|share| Some(share) < mean)
        {
            continue;
        }
        let began = Instant::now();
        let is_spare = is_rationed && !is_first_turn && !cx.failover.needs_measurement();
        if is_spare && shares.is_ahead(short_name, at, end.saturating_duration_since(began)) {
            continue;
        }
        cx.recorded = Duration::from_millis(planned.for_ms);
        for repetition in 0.. {
            while run.wants_quiet()
                && Instant::now() < end
                && !session.stop.wait(context::waits::POLL_INTERVAL_MAX)
            {}
            let is_late = (is_untimed || run.wants_quiet()) && Instant::now() >= end;
            if is_late || session.stop.wait_until(start + Duration::from_millis(planned.at_ms)) {
                break 'plan;
            }
            let attempts = cx.failover.attempts();
            cx.with_role(role, |cx| run_one(cx, name, episode, seed.wrapping_add(repetition), is_untimed))?;
            // An episode that looked for the first failover in vain is repeated, for longer or on another node. A kind
            // that was missed gets one more turn.
            let needs_measurement = cx.failover.attempts() > attempts && cx.failover.needs_measurement();
            let is_missed = catalogue::main_kind(episode).is_some_and(|kind| !cx.injected.contains(&kind));
            if !is_untimed || !(needs_measurement || (is_missed && is_first_turn && repetition == 0)) {
                break;
            }
        }
        shares.spend(short_name, began.elapsed());
    }
    upgrade::finish(&mut cx, start)?;
    let mut coverage = run.coverage.locked();
    coverage.leaderless_ms =
        cx.failover.longest_leaderless().and_then(|time| time.as_millis().try_into().ok());
    coverage.lowest_rate = clients.lowest_rate();
    if session.system.retries_writes() {
        coverage.count("lost reply", clients.replies_lost());
    }
    Ok(())
}

fn run_one(
    cx: &mut Context<'_>,
    text: &str,
    episode: &dyn Nemesis,
    seed: u64,
    must_fit: bool,
) -> Result<(), ScheduleError> {
    let (run, from_ns) = (cx.run, cx.run.session.now_ns());
    let ((name, given), novelty) = (Sequence::of(text), cx.cluster.hub.novelty());
    (cx.name, cx.given) = (name.to_owned(), given);
    cx.given.conditions.role = None;
    let body = |cx: &mut Context<'_>| {
        cx.is_custom = registered().contains(&name);
        let step = episode.run(cx);
        cx.is_custom = false;
        step
    };
    let result = cx.perform(&body, seed, must_fit);
    // An episode that the end of the run has cut short may have left something undone.
    run.audit.iter().filter(|_| !run.session.stop.is_set()).for_each(|audit| audit.resume(cx.cluster));
    // A replay of this replay waits for the same events, even those that did not come.
    let mut done = std::mem::take(&mut cx.done);
    done.conditions.role = (cx.cluster.roles().len() > 1).then(|| cx.role().name.clone());
    let conditions = std::mem::take(&mut done.conditions).to_string();
    cx.given.conditions = Default::default();
    let steps = if cx.given.steps.is_empty() { done } else { cx.given.clone() };
    let (has_steps, steps) = (!steps.steps.is_empty(), steps.to_string().trim_start().to_owned());
    let novelty = cx.cluster.hub.novelty() - novelty;
    if name == COMPOSE && has_steps && novelty > 0 {
        cx.cluster.hub.with_own(|own| own.sequences.insert(steps.clone(), novelty));
    }
    if result.is_err() || !run.monitor.violations().is_empty() {
        run.session.stop.set();
    }
    let mut span = EpisodeSpan {
        name: name.to_owned(),
        conditions,
        steps,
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

/// Returns each episode of a plan with its text, which starts with its name, and its seed.
fn episodes(
    faults: &[PlannedFault],
) -> impl Iterator<Item = (&PlannedFault, &str, &'static dyn Nemesis, u64)> {
    faults.iter().filter_map(|planned| match &planned.fault {
        Fault::Episode { name, seed } => {
            Some((planned, name.as_str(), catalogue::find(name.split(' ').next()?)?, *seed))
        }
        _ => None,
    })
}
