//! Episodes for services that depend on each other: outages, cuts between roles, and deploys.
//!
//! They aim by the connections that the nodes were seen to make. A role that others connect to is a *server*.

use std::time::Duration;

use ordeal_lab::all_links;
use ordeal_plan::{Fault, FaultKind, Victims};
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::super::context::conditions::whole;
use super::super::context::{Context, Step};
use super::general::{any_node, degrade};

/// The range of a long outage on the nodes' clocks. Client libraries give up after seconds to minutes.
const OUTAGE: std::ops::Range<Duration> = Duration::from_secs(2)..Duration::from_secs(300);
/// Where a leader fails over, the range begins at the first of these failover times, and reaches at least the second.
const OUTAGE_FAILOVERS: (u32, u32) = (5, 40);
/// An outage takes at most the run's time divided by the first of these, or by the second if a leader fails over.
const RUN_DIVISORS: (u32, u32) = (3, 5);
/// The share of an episode's remaining time that a drawn outage may take.
const TIME_LEFT_SHARE: f64 = 0.95;

#[derive(Clone, Copy, PartialEq)]
enum OutageKind {
    Kill,
    Stop,
    Pause,
    Partition,
}

/// Takes a node or a whole role away for long. Sessions, leases and retries have longer timeouts than elections.
pub(crate) fn long_outage(cx: &mut Context<'_>) -> Step {
    let (speed, mut fraction) = (cx.cluster.clocks().speed(), cx.rng.random::<f64>());
    // A longer outage also outlasts the retries that a shorter one does, and other episodes have short ones.
    if cx.is_dependency() {
        fraction = fraction.sqrt();
    }
    let node = any_node(cx);
    // While one replica is left, the clients of a stateless role need not retry for long.
    let is_whole_role = cx.coin() && cx.cluster.roles().len() > 1 && !cx.role().fails_over;
    let victims = Victims::Nodes(if is_whole_role { cx.nodes.clone() } else { vec![node] });
    cx.prefer_drops();
    match outage_kinds(cx).choose(&mut cx.rng) {
        Some(OutageKind::Kill) => cx.inject(&Fault::kill(victims)).map(drop)?,
        Some(OutageKind::Stop) => cx.inject(&Fault::stop(victims)).map(drop)?,
        Some(OutageKind::Pause) => cx.inject(&Fault::pause(victims)).map(drop)?,
        Some(OutageKind::Partition) | None => cx.isolate(&[node])?,
    }
    if cx.is_dependency() {
        cx.resume_load();
    }
    let given = cx.conditions.outage_ms.map(|ms| speed.to_real(Duration::from_millis(ms.into())));
    let wanted = given.unwrap_or_else(|| outage_length(cx, fraction));
    cx.extend(wanted);
    let duration = given.unwrap_or_else(|| wanted.min(cx.time_left().mul_f64(TIME_LEFT_SHARE)));
    cx.done.conditions.outage_ms = Some(whole(speed.to_node(duration).as_secs_f64() * 1e3));
    cx.sleep(duration)?;
    cx.clients.burst(node);
    cx.note(format!("{node} was away for {duration:.1?}"));
    if has_failover_time(cx) && duration < 2 * cx.failover() {
        cx.not_reached("the run is too short for an outage of several failover times");
    }
    Ok(())
}

/// Cuts the role's leader, one of its nodes or all of them from a role that they talk to, in one direction or in both.
pub(crate) fn cut_roles(cx: &mut Context<'_>) -> Step {
    cx.serve(10)?;
    cx.cluster.network().observe_traffic();
    let traffic = cx.cluster.network().traffic();
    let mut others = Vec::from_iter(cx.cluster.roles().iter().filter(|role| role.name != cx.role().name));
    if others.iter().any(|role| traffic.connects(&cx.nodes, &role.nodes)) {
        others.retain(|role| traffic.connects(&cx.nodes, &role.nodes));
    }
    let other = *others.choose(&mut cx.rng).ok_or_else(|| cx.not_reached("the system has only one role"))?;
    let own = [vec![cx.leader], vec![cx.leader], vec![cx.nodes[0]], cx.nodes.clone()];
    let mut own = own[cx.rng.random_range(0..own.len())].clone();
    if traffic.connects(&cx.nodes, &other.nodes) && !traffic.connects(&own, &other.nodes) {
        own.clone_from(&cx.nodes);
    }
    let (out, inward) = [(true, true), (true, true), (true, false), (false, true)][cx.rng.random_range(0..4)];
    let crosses = |from, to| own.contains(&from) && other.nodes.contains(&to);
    let mut links = all_links(cx.cluster.nodes());
    links.retain(|link| (out && crosses(link.from, link.to)) || (inward && crosses(link.to, link.from)));
    cx.prefer_drops();
    cx.block_links(links)?;
    cx.note(format!("role {} is cut from role {}", cx.role().name, other.name));
    cx.linger(2.0 * cx.conditions.stretch())?;
    own.iter().for_each(|&node| cx.clients.burst(node));
    cx.linger(0.3)?;
    // Without a reset, TCP would deliver every request and every reply in the end.
    if cx.coin() && cx.can_reset() && traffic.connects(&own[..1], &other.nodes) {
        cx.reset_connections(own[0])?;
    }
    Ok(())
}

/// Partitions the nodes of the role, unless they talk only to other roles.
pub fn partition(cx: &mut Context<'_>) -> Step {
    if cx.talks_only_to_other_roles() { cut_roles(cx) } else { degrade(cx, FaultKind::Partition) }
}

/// Stops and starts each node of the role in turn, as a deploy does. The next waits until the last works again.
pub fn rolling_restart(cx: &mut Context<'_>) -> Step {
    for node in cx.nodes.clone() {
        cx.serve(5)?;
        let fault = cx.inject(&Fault::stop(Victims::Nodes(vec![node])))?;
        cx.undo(fault)?;
        // A deploy that is in a hurry goes on anyway.
        if cx.has_recovered(node) {
            cx.wait_at_most(2.0, || cx.cluster.supervisor().check_ready(node).is_ok())?;
        }
        if cx.share().is_none() {
            cx.renew();
        }
    }
    Ok(())
}

/// Returns the ways in which the role may be taken away, the likelier ones twice. A restart cures a client that an earlier outage has left
/// stuck, and its length changes nothing for the client, so only a server is killed or stopped for long.
fn outage_kinds(cx: &Context<'_>) -> Vec<OutageKind> {
    let can_stop = cx.can_stop();
    let all = [
        (OutageKind::Kill, cx.allows(FaultKind::Kill)),
        (OutageKind::Stop, can_stop),
        (OutageKind::Pause, cx.allows(FaultKind::Pause)),
        (OutageKind::Partition, cx.allows(FaultKind::Partition)),
    ];
    let mut allowed =
        Vec::from_iter(all.into_iter().filter_map(|(kind, is_allowed)| is_allowed.then_some(kind)));
    let traffic = cx.cluster.network().traffic();
    let is_client = cx.talks_only_to_other_roles() && !traffic.serves_others(&cx.nodes);
    let keeps_process = |kind: &OutageKind| matches!(kind, OutageKind::Pause | OutageKind::Partition);
    if is_client && allowed.iter().any(keeps_process) {
        allowed.retain(keeps_process);
    }
    // TCP hides a pause or a partition from a client without timeouts, but any client must reconnect after a kill.
    if cx.is_dependency() {
        allowed.extend(allowed.clone().into_iter().filter(|kind| !keeps_process(kind)));
    }
    allowed
}

/// Returns the real length that lies at `fraction` of a logarithmic scale, from the shortest outage to the longest that fits.
fn outage_length(cx: &Context<'_>, fraction: f64) -> Duration {
    let speed = cx.cluster.clocks().speed();
    let (mut shortest, mut longest) = (speed.to_real(OUTAGE.start), speed.to_real(OUTAGE.end));
    let mut divisor = RUN_DIVISORS.0;
    if has_failover_time(cx) {
        shortest = OUTAGE_FAILOVERS.0 * cx.failover();
        longest = longest.max(OUTAGE_FAILOVERS.1 * cx.failover());
        divisor = RUN_DIVISORS.1;
    }
    let longest = longest.min(cx.run.timing.scale / divisor).min(cx.share().unwrap_or(longest).max(shortest));
    let shortest = shortest.min(longest);
    shortest.mul_f64(longest.div_duration_f64(shortest).powf(fraction))
}

fn has_failover_time(cx: &Context<'_>) -> bool {
    cx.failover.is_possible() && cx.failover.is_known()
}
