//! The episode `interrupt`: it starts an activity of the cluster, and injects one fault in the middle of it.
//!
//! The activity, the moment, the victim and the fault are drawn independently, so it assumes nothing about which of
//! them matter. The cluster must then finish the activity, or be able to do it again.

use std::time::{Duration, Instant};

use ordeal_base::node_id::NodeId;
use ordeal_plan::{Entry, Fault, FaultKind, Settings, Victims};
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::super::context::conditions::whole;
use super::super::context::{Context, HOP, Halt, Step, TIMEOUT_FAILOVERS};
use super::super::scripts::admin;

/// The failover times for which a fault lasts: from a moment to longer than a failover.
const FAULT_DOUBLINGS: std::ops::Range<f64> = -6.0..1.5;
/// The assumed length of an activity before its first turn, in failover times.
const FIRST_LENGTH: f64 = 0.25;
/// The length grows by this factor when the activity is still going on near its assumed end.
const GROWTH: f64 = 1.5;
/// The delay of the links, which spreads the steps of an activity over time.
const LINK_DELAY: f64 = HOP / 4.0;
/// A quick activity is repeated for this many failover times, so that it gets as much time as a slow one.
const TURN_MIN: f64 = 5.0;
const STRIKES_MAX: usize = 4;

struct Activity {
    name: &'static str,
    /// The smallest cluster, and the fault kinds of which one must be allowed.
    nodes_min: u32,
    needs: &'static [FaultKind],
    /// Whether the system has it.
    exists: fn(&Context<'_>) -> bool,
    run: fn(&mut Context<'_>) -> Step,
}

#[derive(Clone, Copy)]
enum Interruption {
    Crash,
    Pause,
    Reset,
    /// Blocks the victim's outgoing links, its incoming ones, or both.
    Cut {
        out: bool,
        inward: bool,
    },
}

const CRASHES: &[FaultKind] = &[FaultKind::Kill, FaultKind::Power];
pub(crate) const KINDS: &[FaultKind] =
    &[FaultKind::Kill, FaultKind::Power, FaultKind::Pause, FaultKind::Partition, FaultKind::Packets];
const ACTIVITIES: &[Activity] = &[
    activity("catch-up", 3, CRASHES, |_| true, |cx| catch_up(cx, false)),
    activity("snapshot", 3, CRASHES, has_snapshots, |cx| catch_up(cx, true)),
    activity("election", 3, CRASHES, |cx| cx.failover.is_possible(), election),
    activity("transfer", 2, &[FaultKind::Transfer], |cx| cx.leaders.has_probe, transfer),
    activity("membership", 3, &[FaultKind::Members], can_change_members, membership),
    activity(
        "migration",
        1,
        &[FaultKind::MoveShards],
        |cx| cx.cluster.supervisor().lost().is_empty(),
        migration,
    ),
    activity("action", 1, KINDS, |cx| !actions(cx).is_empty(), action),
    activity("restart", 1, CRASHES, |_| true, restart),
];

/// Returns the activities that the settings allow.
pub(crate) fn activities(settings: &Settings) -> impl Iterator<Item = &'static str> {
    ACTIVITIES.iter().filter(|it| it.fits(settings)).map(|it| it.name)
}

pub fn interrupt(cx: &mut Context<'_>) -> Step {
    let possible = Vec::from_iter(ACTIVITIES.iter().filter(|it| it.fits(&cx.settings) && (it.exists)(cx)));
    let first = cx.rng.random_range(0..ACTIVITIES.len() * 105);
    // The activities take turns.
    let turns = |it: &&&Activity| cx.activities.get(it.name).map(|(turns, _)| *turns);
    let activity = match &cx.given.during {
        Some(name) => possible.iter().find(|it| it.name == name),
        None => possible.iter().cycle().skip(first).take(possible.len()).min_by_key(turns),
    };
    let activity = activity.ok_or_else(|| cx.not_reached("the cluster has no such activity"))?;
    let length = cx.failover().mul_f64(FIRST_LENGTH);
    cx.activities.entry(activity.name.to_owned()).or_insert((0, length)).0 += 1;
    cx.done.during = Some(activity.name.to_owned());
    let end = cx.now() + cx.failover().mul_f64(TURN_MIN);
    (activity.run)(cx)?;
    for _ in 1..STRIKES_MAX {
        if cx.now() >= end || cx.failover.needs_measurement() {
            break;
        }
        // The next fault could cure a node that is stuck.
        cx.recover_midway()?;
        cx.choose_leader()?;
        (activity.run)(cx)?;
    }
    Ok(())
}

const fn activity(
    name: &'static str,
    nodes_min: u32,
    needs: &'static [FaultKind],
    exists: fn(&Context<'_>) -> bool,
    run: fn(&mut Context<'_>) -> Step,
) -> Activity {
    Activity { name, nodes_min, needs, exists, run }
}

impl Activity {
    fn fits(&self, settings: &Settings) -> bool {
        settings.nodes >= self.nodes_min && self.needs.iter().any(|kind| settings.faults.contains(kind))
    }
}

fn has_snapshots(cx: &Context<'_>) -> bool {
    cx.cluster.system().snapshot_marker().is_some() && cx.can_outrun_log()
}

fn can_change_members(cx: &Context<'_>) -> bool {
    cx.capabilities.admits_spares && cx.cluster.supervisor().lost().is_empty()
}

/// Returns the actions that have an episode in this run's plan.
fn actions(cx: &Context<'_>) -> Vec<String> {
    if cx.role_index != 0 {
        return Vec::new();
    }
    let is_named = cx.given.during.is_some();
    let is_planned = |action: &&String| {
        let episode = format!("{}{action}", super::super::context::names::ACTION_PREFIX);
        is_named
            || cx.run.spec.entries.iter().filter_map(Entry::episode).any(|planned| planned.name == episode)
    };
    cx.capabilities.actions.iter().filter(is_planned).cloned().collect()
}

fn catch_up(cx: &mut Context<'_>, needs_snapshot: bool) -> Step {
    let follower = cx.sides().pivot[0];
    let crash = cx.crash(&[follower])?;
    if needs_snapshot { cx.compact_log(cx.leader) } else { cx.commit(10) }?;
    cx.delay_links(LINK_DELAY)?;
    let target = cx.applied(cx.leader);
    cx.undo(crash)?;
    let is_over = |cx: &Context<'_>| target.is_some() && cx.applied(follower) >= target;
    // Falling behind takes far longer than an interruption, so a catch-up that resumes is interrupted again.
    for _ in 1..STRIKES_MAX {
        strike(cx, follower, &is_over)?;
        cx.heal()?;
        if target.is_none() || is_over(cx) || !cx.has_time_for(2.0 * TIMEOUT_FAILOVERS) {
            return Ok(());
        }
        cx.delay_links(LINK_DELAY)?;
    }
    strike(cx, follower, &is_over)
}

fn election(cx: &mut Context<'_>) -> Step {
    let (old, followers) = (cx.leader, cx.others(&[cx.leader]));
    cx.delay_links(LINK_DELAY)?;
    // The election that matters begins some time after the crash, so the episode waits for a candidate if it can.
    let term = cx.term(old);
    cx.crash(&[old])?;
    let mut candidate = None;
    cx.wait_at_most(if term > 0 { 2.0 } else { 0.5 }, || {
        candidate = followers.iter().copied().find(|&node| cx.term(node) > term);
        candidate.is_some()
    })?;
    let writes = cx.clients.writes();
    strike(cx, candidate.unwrap_or(followers[0]), &|cx| cx.clients.writes() > writes)
}

/// The whole cluster recovers from its files, and finds a leader.
fn restart(cx: &mut Context<'_>) -> Step {
    cx.commit(5)?;
    cx.restart(&cx.nodes.clone())?;
    let writes = cx.clients.writes();
    strike(cx, cx.nodes[0], &|cx| cx.clients.writes() > writes)
}

fn transfer(cx: &mut Context<'_>) -> Step {
    let admin = cx.cluster.system().admin().ok_or(Halt::NotReached)?;
    let (to, group, contact) = (cx.others(&[cx.leader])[0], cx.group, admin::contact(cx, 2.0));
    let has_worked = cx.injected.contains(&FaultKind::Transfer);
    strike_request(cx, to, || _ = admin.transfer(&contact, group, to))?;
    if has_worked { admin::require_transfer(cx, to) } else { Ok(()) }
}

fn membership(cx: &mut Context<'_>) -> Step {
    admin::with_spare(cx, |cx| {
        let (subject, _, change) = admin::draw_change(cx)?;
        let contact = admin::contact(cx, 2.0);
        strike_request(cx, subject, || _ = change(&contact))
    })
}

fn migration(cx: &mut Context<'_>) -> Step {
    let (shard, since_ns) = (cx.rng.random_range(0..cx.settings.shards), cx.run.session.now_ns());
    cx.delay_links(LINK_DELAY)?;
    let moving =
        cx.cluster.membership().open_move(shard, 1).map_err(|_| cx.not_reached("no migration began"))?;
    let (first_group, nodes) = (cx.group, cx.nodes.clone());
    let leaders = [moving.from, moving.to, 0].map(|group| {
        cx.group = group;
        nodes.iter().copied().find(|&node| cx.view(node).is_some_and(|view| view.leads))
    });
    cx.group = moving.to;
    let subject = leaders.choose(&mut cx.rng).copied().flatten().unwrap_or(nodes[0]);
    let struck = strike(cx, subject, &|cx| {
        cx.view(subject).is_some_and(|view| view.moves.is_empty()) && cx.changed.elapsed() > 8 * cx.link_delay
    });
    cx.group = first_group;
    cx.heal()?;
    admin::settle(cx, vec![moving], since_ns)?;
    struck
}

fn action(cx: &mut Context<'_>) -> Step {
    let (system, names) = (cx.cluster.system(), actions(cx));
    let (name, node) = (&names[cx.rng.random_range(0..names.len())], cx.nodes[0]);
    cx.note(format!("{name} on {node}"));
    strike_request(cx, node, || _ = system.action(name, node))
}

/// Interrupts a request to the cluster. Its result does not matter, since the fault may make it fail.
fn strike_request(cx: &mut Context<'_>, subject: NodeId, request: impl FnOnce() + Send) -> Step {
    if cx.nodes.len() > 1 {
        cx.delay_links(LINK_DELAY)?;
    }
    std::thread::scope(|scope| {
        let request = scope.spawn(request);
        let struck = strike(cx, subject, &|_| request.is_finished());
        cx.heal().and(struck)
    })
}

/// Injects a fault into an activity that has just begun. `subject` is the node that the activity is about.
fn strike(cx: &mut Context<'_>, subject: NodeId, is_over: &dyn Fn(&Context<'_>) -> bool) -> Step {
    let (name, since) = (cx.done.during.clone().unwrap_or_default(), Instant::now());
    let (length, fraction) = (cx.activities[&name].1, cx.rng.random::<f64>());
    let after_ms =
        cx.conditions.after_ms.take().unwrap_or_else(|| whole(length.as_secs_f64() * 1e3 * fraction));
    cx.done.conditions.after_ms.get_or_insert(after_ms);
    let (moment, mut has_ended) = (Duration::from_millis(after_ms.into()), false);
    cx.with_writes(|| {
        while !has_ended && since.elapsed() < moment {
            cx.sleep(moment.saturating_sub(since.elapsed()).min(length / 10))?;
            has_ended = is_over(cx);
        }
        Step::Ok(())
    })?;
    // The time just after an activity belongs to it too, so the fault comes even if it has ended.
    let measured = match has_ended {
        // One short turn, such as the rest of an activity that was interrupted, says little.
        true => (length + since.elapsed()) / 2,
        false => length.max(moment.mul_f64(GROWTH)).min(cx.failover() * 4),
    };
    cx.activities.entry(name.clone()).and_modify(|(_, length)| *length = measured);
    cx.note(format!("{name} began {after_ms} ms earlier"));

    let any = cx.nodes[cx.rng.random_range(0..cx.nodes.len())];
    let drawn = [subject, subject, cx.leader, any][cx.rng.random_range(0..4)];
    // The spare is never crashed or cut by name.
    let mut victims = [drawn, subject].into_iter().chain(cx.nodes.clone());
    let victim = victims.find(|node| cx.nodes.contains(node) && cx.is_up(*node));
    let victim = victim.ok_or_else(|| cx.not_reached("no node is up"))?;
    let (fault, length) = (draw_interruption(cx)?, cx.rng.random_range(FAULT_DOUBLINGS).exp2());
    match fault {
        Interruption::Crash => cx.crash(&[victim]).map(drop)?,
        Interruption::Pause => {
            cx.inject(&Fault::pause(Victims::Nodes(vec![victim])))?;
        }
        Interruption::Reset => return cx.reset_connections(victim),
        Interruption::Cut { out, inward } => {
            cx.block(|from, to| (out && from == victim) || (inward && to == victim))?;
        }
    }
    cx.linger(length * cx.conditions.stretch())?;
    // Without a reset, TCP would deliver everything in the end.
    if matches!(fault, Interruption::Cut { .. }) && cx.can_reset() && cx.coin() {
        cx.reset_connections(victim)?;
    }
    Ok(())
}

fn draw_interruption(cx: &mut Context<'_>) -> Step<Interruption> {
    let has_links =
        cx.cluster.nodes().len() > 1 && (cx.allows(FaultKind::Packets) || cx.allows(FaultKind::Partition));
    let can_crash = CRASHES.iter().any(|kind| cx.allows(*kind));
    let cut = |out, inward| (Interruption::Cut { out, inward }, has_links);
    let all = [
        (Interruption::Crash, can_crash),
        (Interruption::Crash, can_crash),
        (Interruption::Pause, cx.allows(FaultKind::Pause)),
        (Interruption::Reset, cx.can_reset()),
        cut(true, true),
        cut(true, false),
        cut(false, true),
    ];
    let allowed = Vec::from_iter(all.into_iter().filter(|(_, is_allowed)| *is_allowed));
    allowed.choose(&mut cx.rng).map(|(fault, _)| *fault).ok_or_else(|| cx.not_reached("no fault is allowed"))
}
