//! Episodes that assume nothing about the protocol.

use ordeal_client::wire::NodeId;
use ordeal_plan::definition::Draw;
use ordeal_plan::{Definition, Fault, FaultKind, Victims};
use rand::RngExt;

use super::super::context::{Context, Step};

/// The failover times for which the fault of a kind's own episode lasts.
const FAULT_FAILOVERS: std::ops::Range<f64> = 0.5..3.0;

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
    // Slow links catch the writes on their way to the other replicas.
    if cx.nodes.len() > 1 && !cx.talks_only_to_other_roles() {
        cx.slow_links()?;
    }
    cx.commit(10)?;
    cx.inject(&Fault::kill(victims))?;
    cx.linger(1.0)
}

/// Pauses a node while the others take writes, and resumes it with requests waiting.
pub(crate) fn pause_node(cx: &mut Context<'_>) -> Step {
    let node = any_node(cx);
    let pause = cx.inject(&Fault::pause(Victims::Nodes(vec![node])))?;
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

/// Injects one fault of the kind that the episode is named after.
pub(crate) fn single_fault(cx: &mut Context<'_>) -> Step {
    let mut draw = Draw {
        role: cx.role(),
        leader: cx.leader,
        nodes: &cx.nodes,
        clients: cx.settings.clients,
        rng: &mut cx.rng,
    };
    let Some(Definition { episode: Some(episode), .. }) = FaultKind::find(&cx.name).map(Definition::of)
    else {
        unreachable!("the catalogue names this episode after its kind")
    };
    let fault = (episode.draw)(&mut draw);
    cx.serve(10)?;
    cx.inject(&fault)?;
    let time = cx.rng.random_range(FAULT_FAILOVERS) * cx.conditions.stretch();
    cx.linger(time)
}

pub(super) fn any_node(cx: &mut Context<'_>) -> NodeId {
    if cx.coin() { cx.leader } else { cx.nodes[0] }
}
