//! Replaces a node that a run has lost, so that its search can go on.
//!
//! The node is removed from the cluster and added again with an empty data directory, as an operator would do it. A system
//! without such requests ends its run.
//!
//! The failure stays among the run's problems. Its files are gone, though, so the night must have seen it before.

use ordeal_client::wire::NodeId;
use ordeal_cluster::Replacement;
use ordeal_output::checks::Check;
use ordeal_plan::FaultKind;

use super::context::{Context, Halt, Step};
use crate::nemesis::action_error::ScheduleError;
use crate::recovery::stall_limit;

/// Returns whether the cluster is whole again, and has recovered.
pub(super) fn replace_lost_node(cx: &mut Context<'_>) -> Result<bool, ScheduleError> {
    let Some(node) = replaceable_node(cx) else { return Ok(false) };
    match replace(cx, node).and_then(|()| cx.recover()) {
        Ok(()) => Ok(cx.cluster.supervisor().lost().is_empty()),
        Err(Halt::NotReached) => Ok(false),
        Err(Halt::Failed(error)) => Err(error),
    }
}

fn replaceable_node(cx: &Context<'_>) -> Option<NodeId> {
    let session = &cx.run.session;
    let [node] = cx.cluster.supervisor().lost()[..] else { return None };
    let is_known = session.has_only_problems(&cx.run.spec.guidance.known_failures);
    // Only the first role has an admin API. Where spares join, a node cannot start anew under its old id.
    let can_rejoin = cx.allows(FaultKind::Members)
        && cx.role_index == 0
        && cx.cluster.role_index(node) == 0
        && !cx.capabilities.admits_spares;
    let are_others_intact = cx.cluster.files().corrupted().is_none_or(|corrupted| corrupted == node);
    let goes_on = !session.stop.is_set() && cx.elapsed() < cx.run.timing.time;
    (is_known && can_rejoin && are_others_intact && goes_on).then_some(node)
}

/// A step that fails is no finding, because the cluster has already failed. The node then stays lost.
fn replace(cx: &mut Context<'_>, node: NodeId) -> Step {
    let cluster = cx.cluster;
    let supervisor = cluster.supervisor();
    let since_ns = cx.run.session.now_ns();
    if let Some(audit) = &cx.run.audit {
        audit.suspend();
    }
    supervisor.stop_retired(node);
    let replacement = Replacement { cluster, node, limit: stall_limit(cx.run, cluster) };
    let proof = replacement.finish().map_err(|_| Halt::NotReached)?;
    supervisor.reinstate(node);
    cx.run.session.checks().miss(Check::Recovery, format!("the run gave up on {node}, and replaced it"));
    cx.log(FaultKind::Members, format!("replace the lost {node}"), since_ns, &proof)
}
