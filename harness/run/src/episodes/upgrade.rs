//! A rolling upgrade. Nodes are replaced one at a time between episodes, at even intervals, so that episodes
//! attack the old cluster, every mix of versions, and the new cluster.

use std::time::Duration;

use ordeal_base::rng::{Stream, generator};
use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;
use ordeal_plan::{Fault, FaultKind, Victims};
use rand::seq::IndexedRandom;

use super::context::time::Allowance;
use super::context::{Context, Step};
use crate::nemesis::action_error::ScheduleError;

/// Replaces the nodes whose turn has come.
pub(super) fn advance(cx: &mut Context<'_>) -> Result<(), ScheduleError> {
    while next_turn(cx).is_some_and(|turn| cx.elapsed() >= turn) && attempt(cx)? {}
    Ok(())
}

/// Replaces the remaining nodes after the last episode. The run fails later if any is left.
pub(super) fn finish(cx: &mut Context<'_>) -> Result<(), ScheduleError> {
    // An attempt does nothing while the cluster has no leader.
    for _ in 0..3 * cx.cluster.nodes().len() {
        if next_turn(cx).is_none_or(|turn| cx.run.session.stop.wait(turn.saturating_sub(cx.elapsed()))) {
            break;
        }
        attempt(cx)?;
    }
    Ok(())
}

fn next_turn(cx: &Context<'_>) -> Option<Duration> {
    let (nodes, left) = (cx.cluster.nodes().len() as u64, cx.cluster.system().outdated().len() as u64);
    (left > 0)
        .then(|| Duration::from_millis(cx.run.spec.settings().time_ms * (nodes - left + 1) / (nodes + 1)))
}

fn attempt(cx: &mut Context<'_>) -> Result<bool, ScheduleError> {
    let run = cx.run;
    if run.session.stop.is_set() {
        return Ok(false);
    }
    let seed = run.spec.settings().seed ^ cx.cluster.system().outdated().len() as u64;
    let before = cx.cluster.system().outdated().len();
    let outdated = cx.cluster.system().outdated();
    let Some(&node) = outdated.choose(&mut generator(seed, Stream::Faults)) else { return Ok(false) };
    let performed = cx.with_role(cx.cluster.role_index(node), |cx| {
        cx.perform(&|cx| replace(cx, node), seed, Allowance::default())
    });
    performed.inspect_err(|_| run.session.stop.set())?;
    let replaced = cx.cluster.system().outdated().len() < before;
    run.coverage.locked().count("node upgraded", replaced.into());
    Ok(replaced)
}

/// Crashes a node, so that the new version must recover the old one's files and catch up with its peers.
fn replace(cx: &mut Context<'_>, node: NodeId) -> Step {
    let system = cx.cluster.system();
    if cx.nodes.len() > 1 && cx.coin() {
        cx.slow_links()?;
    }
    let down = if cx.allows(FaultKind::Power) {
        cx.crash(&[node])?
    } else {
        cx.inject(&Fault::kill(Victims::Nodes(vec![node])))?
    };
    cx.serve(50)?;
    system.upgrade(node);
    cx.run.session.screen.say(&format!("upgrading {}", cx.run.session.names.label(node)));
    cx.undo(down)
}
