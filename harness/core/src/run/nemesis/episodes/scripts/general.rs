//! Episodes that assume nothing about the protocol.

use rand::RngExt;
use rand::seq::IndexedRandom;

use super::super::context::{Context, Step};
use crate::lab::all_links;
use crate::node_id::NodeId;
use crate::plan::faults::added::{AddedKind, Draw};
use crate::plan::{Fault, FaultKind, Victims};

/// The range of a long outage, in failover times, and its largest share of the run.
const LONG: std::ops::Range<f64> = 5.0..40.0;
const LONG_SHARE: f64 = 0.2;
/// The failover times for which a fault of an added kind lasts.
const ADDED: std::ops::Range<f64> = 0.5..3.0;

/// Leaves the cluster degraded by one fault of the uniform strategy.
pub(crate) fn degrade(cx: &mut Context<'_>, kind: FaultKind) -> Step {
    // A node may not encounter some variants.
    for _ in 0..3 {
        let fault = cx.sample(kind);
        let id = cx.try_inject(&fault)?;
        if cx.is_active(id) {
            return cx.linger(2.0 * cx.conditions.stretch().min(1.0));
        }
    }
    Err(cx.not_reached(format!("every {kind} fault was skipped")))
}

/// Kills a node just after writes were acknowledged, and lets the others carry on without it.
pub(crate) fn crash_node(cx: &mut Context<'_>) -> Step {
    let victims = Victims::Nodes(vec![any_node(cx)]);
    cx.slow_links()?;
    cx.commit(10)?;
    cx.inject(&Fault::Kill { victims })?;
    cx.linger(1.0)
}

/// Pauses a node while the others take writes, and resumes it with requests waiting.
pub(crate) fn pause_node(cx: &mut Context<'_>) -> Step {
    let node = any_node(cx);
    let pause = cx.inject(&Fault::Pause { victims: Victims::Nodes(vec![node]) })?;
    cx.linger(1.5)?;
    cx.clients.burst(node);
    cx.undo(pause)
}

/// Isolates one minority and then another, so that the second quorum has nodes that missed the latest writes.
pub(crate) fn isolate_minorities(cx: &mut Context<'_>) -> Step {
    if cx.coin() {
        cx.prefer_drops();
    }
    let sides = cx.sides();
    for minority in [sides.rest, sides.leading] {
        cx.isolate(&minority)?;
        minority.iter().for_each(|&node| cx.clients.burst(node));
        cx.linger(1.5)?;
    }
    Ok(())
}

/// Takes one node away for many failover times. Sessions, leases and retries have longer timeouts than elections.
pub(crate) fn long_outage(cx: &mut Context<'_>) -> Step {
    let times = cx.rng.random_range(LONG.start.ln()..LONG.end.ln()).exp();
    let duration = cx.failover().mul_f64(times).min(cx.run.time_scale().mul_f64(LONG_SHARE));
    let node = any_node(cx);
    let mut kinds = vec![FaultKind::Kill, FaultKind::Pause, FaultKind::Partition];
    kinds.retain(|&kind| cx.allows(kind));
    let victims = Victims::Nodes(vec![node]);
    cx.prefer_drops();
    match kinds.choose(&mut cx.rng) {
        Some(FaultKind::Kill) => cx.inject(&Fault::Kill { victims }).map(drop)?,
        Some(FaultKind::Pause) => cx.inject(&Fault::Pause { victims }).map(drop)?,
        _ => cx.isolate(&[node])?,
    }
    cx.extend(duration);
    cx.sleep(duration)?;
    cx.clients.burst(node);
    cx.note(format!("{node} was away for {duration:.1?}"));
    if cx.failover.is_known() && duration < 2 * cx.failover() {
        cx.not_reached("the run is too short for an outage of several failover times");
    }
    Ok(())
}

/// Cuts the role's leader, one of its nodes or all of them from another role, in one direction or in both.
pub(crate) fn cut_roles(cx: &mut Context<'_>) -> Step {
    let others = Vec::from_iter(cx.cluster.roles().iter().filter(|role| role.name != cx.role().name));
    let other = *others.choose(&mut cx.rng).ok_or_else(|| cx.not_reached("the system has only one role"))?;
    let own = [vec![cx.leader], vec![cx.leader], vec![cx.nodes[0]], cx.nodes.clone()];
    let own = &own[cx.rng.random_range(0..own.len())];
    let (out, inward) = [(true, true), (true, true), (true, false), (false, true)][cx.rng.random_range(0..4)];
    let crosses = |from, to| own.contains(&from) && other.nodes.contains(&to);
    let mut links = all_links(cx.cluster.nodes());
    links.retain(|link| (out && crosses(link.from, link.to)) || (inward && crosses(link.to, link.from)));
    if cx.coin() {
        cx.prefer_drops();
    }
    cx.serve(10)?;
    cx.block_links(links)?;
    cx.note(format!("role {} is cut from role {}", cx.role().name, other.name));
    cx.linger(2.0 * cx.conditions.stretch())?;
    own.iter().for_each(|&node| cx.clients.burst(node));
    cx.linger(0.3)
}

/// Injects one fault of the added kind that the episode is named after.
pub(crate) fn added_fault(cx: &mut Context<'_>) -> Step {
    let mut draw = Draw {
        cluster: cx.cluster,
        leader: cx.leader,
        nodes: &cx.nodes,
        clients: cx.settings.clients,
        rng: &mut cx.rng,
    };
    let fault =
        AddedKind::find(&cx.name).and_then(|kind| kind.draw(&mut draw)).expect("the catalogue has this kind");
    cx.serve(10)?;
    cx.inject(&fault)?;
    let time = cx.rng.random_range(ADDED) * cx.conditions.stretch();
    cx.linger(time)
}

fn any_node(cx: &mut Context<'_>) -> NodeId {
    if cx.coin() { cx.leader } else { cx.nodes[0] }
}
