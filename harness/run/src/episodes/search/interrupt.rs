//! The episode `interrupt`: it starts an activity of the cluster, and injects one fault in the middle of it.
//!
//! The moment is an event that `aim` chooses, mostly a point in a conversation between two nodes. It assumes nothing
//! about which of them matter. The cluster must then finish the activity, or be able to do it again.

use std::time::Duration;

use ordeal_client::wire::NodeId;
use ordeal_plan::{Entry, FaultKind, LoadLevel, Settings};
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::super::context::{Context, Halt, Step, TIMEOUT_FAILOVERS};
use super::super::scripts::admin;
use super::aim::{Aim, Occasion, Severity, awaits_bulk};
use super::strikes::{Filter, Strikes};

/// The failover times for which a fault lasts: from a moment to longer than a failover.
const FAULT_DOUBLINGS: std::ops::Range<f64> = -6.0..1.5;
/// The failover times for which a trap waits, unless the activity is seen to end before that.
const ACTIVITY_FAILOVERS: f64 = 2.0;
/// A quick activity is repeated for this many failover times, so that it gets as much time as a slow one.
const TURN_MIN: f64 = 5.0;
const STRIKES_MAX: usize = 4;

type Script = fn(&mut Context<'_>, &mut Strikes) -> Step;

struct Activity {
    name: &'static str,
    /// The smallest cluster, and the fault kinds of which one must be allowed.
    nodes_min: u32,
    needs: &'static [FaultKind],
    /// Whether the system has it.
    exists: fn(&Context<'_>) -> bool,
    run: Script,
}

/// The part of an activity in which the fault comes.
struct Window<'w> {
    occasion: Occasion,
    /// The node that it is about, which crashes at the end if no event has come.
    subject: NodeId,
    is_over: &'w dyn Fn(&Context<'_>) -> bool,
}

const CRASHES: &[FaultKind] = &[FaultKind::Kill, FaultKind::Power];
const ACTIVITIES: &[Activity] = &[
    activity("catch-up", 3, CRASHES, |_| true, |cx, strikes| catch_up(cx, strikes, Occasion::CatchUp)),
    activity("snapshot", 3, CRASHES, has_snapshots, |cx, strikes| catch_up(cx, strikes, Occasion::Snapshot)),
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
    activity("action", 1, CRASHES, |cx| !actions(cx).is_empty(), action),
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
    let turns = |it: &&&Activity| cx.activities.get(it.name).copied();
    let activity = match &cx.given.during {
        Some(name) => possible.iter().find(|it| it.name == name),
        None => possible.iter().cycle().skip(first).take(possible.len()).min_by_key(turns),
    };
    let activity = activity.ok_or_else(|| cx.not_reached("the cluster has no such activity"))?;
    *cx.activities.entry(activity.name).or_default() += 1;
    cx.done.during = Some(activity.name.to_owned());
    let mut strikes = Strikes::new(cx, STRIKES_MAX);
    let outcome = repeat(cx, &mut strikes, activity);
    strikes.finish(cx, outcome)
}

fn repeat(cx: &mut Context<'_>, strikes: &mut Strikes, activity: &Activity) -> Step {
    let end = cx.now() + cx.failover().mul_f64(TURN_MIN);
    (activity.run)(cx, strikes)?;
    for _ in 1..STRIKES_MAX.max(cx.given.steps.len()) {
        let has_had_its_time = cx.now() >= end || cx.failover.needs_measurement();
        if strikes.is_done() || (strikes.is_free() && has_had_its_time) {
            break;
        }
        // The next fault could cure a node that is stuck.
        cx.recover_midway()?;
        cx.choose_leader()?;
        (activity.run)(cx, strikes)?;
    }
    Ok(())
}

const fn activity(
    name: &'static str,
    nodes_min: u32,
    needs: &'static [FaultKind],
    exists: fn(&Context<'_>) -> bool,
    run: Script,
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

fn catch_up(cx: &mut Context<'_>, strikes: &mut Strikes, occasion: Occasion) -> Step {
    let follower = cx.sides().pivot[0];
    let crash = cx.crash(&[follower])?;
    if occasion == Occasion::Snapshot { cx.compact_log(cx.leader) } else { cx.commit(10) }?;
    let target = cx.applied(cx.leader).filter(|index| *index > 0);
    let acknowledged = cx.clients.writes_acknowledged(follower);
    let is_over = |cx: &Context<'_>| match target {
        Some(_) => cx.applied(follower) >= target,
        None => cx.clients.writes_acknowledged(follower) > acknowledged,
    };
    let window = Window { occasion, subject: follower, is_over: &is_over };
    strike(cx, strikes, &window, |cx| cx.undo(crash))?;
    cx.heal()?;

    // Whatever the fault has left in the follower's memory alone, a restart loses.
    if cx.coin() && cx.has_time_for(TIMEOUT_FAILOVERS) && cx.has_recovered(follower) {
        cx.restart(&[follower])?;
    }
    Ok(())
}

fn election(cx: &mut Context<'_>, strikes: &mut Strikes) -> Step {
    let followers = cx.others(&[cx.leader]);
    cx.crash(&[cx.leader])?;
    let writes = cx.clients.writes();
    let is_over = |cx: &Context<'_>| cx.clients.writes() > writes;
    strike(
        cx,
        strikes,
        &Window { occasion: Occasion::Election, subject: followers[0], is_over: &is_over },
        |_| Ok(()),
    )
}

/// The whole cluster recovers from its files, and finds a leader.
fn restart(cx: &mut Context<'_>, strikes: &mut Strikes) -> Step {
    cx.commit(5)?;
    cx.restart(&cx.nodes.clone())?;
    let writes = cx.clients.writes();
    let is_over = |cx: &Context<'_>| cx.clients.writes() > writes;
    strike(
        cx,
        strikes,
        &Window { occasion: Occasion::Election, subject: cx.nodes[0], is_over: &is_over },
        |_| Ok(()),
    )
}

fn transfer(cx: &mut Context<'_>, strikes: &mut Strikes) -> Step {
    let admin = cx.cluster.system().admin().ok_or(Halt::NotReached)?;
    let (old, group, contact) = (cx.leader, cx.group, admin::contact(cx, 2.0));
    let to = cx.others(&[old])[0];
    let has_worked = cx.injected.contains(&FaultKind::Transfer);
    let since_ns = cx.run.session.now_ns();
    if strike_request(cx, strikes, Occasion::Election, to, || admin.transfer(&contact, group, to).is_ok())? {
        admin::log_transfer(cx, old, to, since_ns)?;
    }
    if has_worked { admin::require_transfer(cx, to) } else { Ok(()) }
}

fn membership(cx: &mut Context<'_>, strikes: &mut Strikes) -> Step {
    admin::with_spare(cx, |cx| {
        let (subject, _, change) = admin::draw_change(cx)?;
        let contact = admin::contact(cx, 2.0);
        strike_request(cx, strikes, Occasion::Join, subject, || change(&contact).is_ok()).map(drop)
    })
}

fn migration(cx: &mut Context<'_>, strikes: &mut Strikes) -> Step {
    let (shard, since_ns) = (cx.rng.random_range(0..cx.settings.shards), cx.run.session.now_ns());
    // A migration begins before its request returns, and slow links make it last.
    cx.slow_links()?;
    let moving =
        cx.cluster.membership().open_move(shard, 1).map_err(|_| cx.not_reached("no migration began"))?;
    let (first_group, nodes) = (cx.group, cx.nodes.clone());
    let leaders = [moving.from, moving.to, 0].map(|group| {
        cx.group = group;
        nodes.iter().copied().find(|&node| cx.view(node).is_some_and(|view| view.leads))
    });
    cx.group = moving.to;
    let subject = leaders.choose(&mut cx.rng).copied().flatten().unwrap_or(nodes[0]);
    let is_over = |cx: &Context<'_>| {
        cx.view(subject).is_some_and(|view| view.moves.is_empty()) && cx.changed.elapsed() > 8 * cx.link_delay
    };
    let struck =
        strike(cx, strikes, &Window { occasion: Occasion::Join, subject, is_over: &is_over }, |_| Ok(()));
    cx.group = first_group;
    cx.heal()?;
    admin::settle(cx, vec![moving], since_ns)?;
    struck
}

fn action(cx: &mut Context<'_>, strikes: &mut Strikes) -> Step {
    let (system, names) = (cx.cluster.system(), actions(cx));
    let (name, node) = (&names[cx.rng.random_range(0..names.len())], cx.nodes[0]);
    cx.note(format!("{name} on {node}"));
    strike_request(cx, strikes, Occasion::Action, node, || system.action(name, node).is_ok()).map(drop)
}

/// Interrupts a request to the cluster, and heals that. Returns whether the request has succeeded all the same.
fn strike_request(
    cx: &mut Context<'_>,
    strikes: &mut Strikes,
    occasion: Occasion,
    subject: NodeId,
    request: impl FnOnce() -> bool + Send,
) -> Step<bool> {
    let result = std::sync::OnceLock::new();
    let window = Window { occasion, subject, is_over: &|_| result.get().is_some() };
    std::thread::scope(|scope| {
        let struck = strike(cx, strikes, &window, |_| {
            scope.spawn(|| result.set(request()));
            Ok(())
        });
        cx.heal().and(struck)
    })?;
    Ok(result.get() == Some(&true))
}

/// Calls `begin`, and injects a fault into the activity that follows.
fn strike(
    cx: &mut Context<'_>,
    strikes: &mut Strikes,
    window: &Window<'_>,
    begin: impl FnOnce(&mut Context<'_>) -> Step,
) -> Step {
    // 1. A schedule may give the moment as a time.
    if let Some(after_ms) = cx.conditions.after_ms.take() {
        begin(cx)?;
        cx.with_writes(|| cx.sleep(Duration::from_millis(after_ms.into())))?;
        return crash_subject(cx, strikes, window, &format!("{after_ms} ms after its start"));
    }

    // 2. Wait for an event. Only the subject does the rare work of a catch-up or an action.
    let mut aim = None;
    if strikes.is_free() {
        aim = Aim::draw(cx, window.occasion, Severity::Any, &mut strikes.rng);
    }
    let is_quiet = awaits_bulk(aim, strikes.next_given());
    let filter: Filter = match aim {
        Some(aim) => aim.filter(cx, &mut strikes.rng),
        None => Box::new(|_| false),
    };
    let mut nodes = cx.nodes.clone();
    if !matches!(window.occasion, Occasion::Election | Occasion::Join) {
        nodes = vec![window.subject];
    }
    if is_quiet {
        cx.load.set_level(LoadLevel::Reads);
    }
    let watch = |cx: &mut Context<'_>| {
        begin(cx)?;
        let wait = || cx.wait_at_most(ACTIVITY_FAILOVERS, || (window.is_over)(cx));
        if is_quiet { wait() } else { cx.with_writes(wait) }
    };
    let fired = strikes.during(cx, &nodes, |_| filter, watch);
    cx.load.set_level(cx.conditions.load);

    // 3. The time just after an activity belongs to it too, so there is a fault even if no event has come.
    let Some(fired) = fired? else { return crash_subject(cx, strikes, window, "at its end") };
    let hit = fired.hit.clone();
    let choose =
        |cx: &mut Context<'_>, rng: &mut _| aim.expect("only an aim fires a free step").fault(cx, &hit, rng);
    strikes.strike(cx, fired, choose)?;
    let_fault_last(cx)
}

fn crash_subject(cx: &mut Context<'_>, strikes: &mut Strikes, window: &Window<'_>, moment: &str) -> Step {
    cx.note(format!("{} was interrupted {moment}", cx.done.during.as_deref().unwrap_or_default()));
    // The spare is never crashed by name.
    let mut victims = [window.subject].into_iter().chain(cx.nodes.clone());
    let victim = victims.find(|node| cx.nodes.contains(node) && cx.is_up(*node));
    cx.crash(&[victim.ok_or_else(|| cx.not_reached("no node is up"))?])?;
    strikes.note_struck();
    let_fault_last(cx)
}

fn let_fault_last(cx: &mut Context<'_>) -> Step {
    let length = cx.rng.random_range(FAULT_DOUBLINGS).exp2();
    cx.linger(length * cx.conditions.stretch())
}
