//! `stop n2`: a graceful stop, as in a deploy. The node gets its stop signal, and SIGKILL after its grace period.

use std::fmt;
use std::time::Instant;

use super::added::{AddedFault, AddedKind, Episode, Injectable, Injected};
use crate::cluster::{Action, Cluster, NodeState};
use crate::node_id::NodeId;
use crate::plan::{Fault, FaultKind, Victims};
use crate::threads::concurrently;

pub(crate) const NAME: &str = "stop";

pub(super) const KIND: AddedKind = AddedKind {
    name: NAME,
    noun: ("stop", "stops"),
    nearest: FaultKind::Kill,
    has_victims: true,
    read: Some(|_| Ok(Box::new(Stop))),
    episode: Some(Episode {
        weight: 1,
        nodes_min: 1,
        is_general: true,
        suits: |_| true,
        draw: |draw| (vec![draw.node()], Box::new(Stop)),
    }),
};

struct Stop;

/// Returns the fault that stops these nodes.
pub(crate) fn of(victims: Victims) -> Fault {
    AddedFault { kind: &KIND, victims: Some(victims), parameters: Box::new(Stop) }.into()
}

/// Turns a kill into a stop of the same nodes, and leaves any other fault as it is.
pub(crate) fn in_place_of_kill(fault: Fault) -> Fault {
    if let Fault::Kill { victims } = fault { of(victims) } else { fault }
}

impl Injectable for Stop {
    fn inject(&self, cluster: &Cluster, nodes: &[NodeId]) -> anyhow::Result<Injected> {
        let proofs = concurrently(nodes, |&node| cluster.stop_gracefully(node))?;
        let proofs = Vec::from_iter(proofs.into_iter().flatten());
        Ok(match proofs.is_empty() {
            true => Injected::Skipped("the node had already exited".to_owned()),
            false => Injected::Verified(proofs.join("; ")),
        })
    }

    fn heal(&self, cluster: &Cluster, nodes: &[NodeId]) -> anyhow::Result<String> {
        let start = |&node: &NodeId| {
            let (action, since) = (Action::Start { node }, Instant::now());
            if matches!(cluster.state(node), NodeState::Up { .. } | NodeState::Paused { .. }) {
                return Ok(format!("{node} runs already"));
            }
            match cluster.try_act(&action) {
                Ok(evidence) => Ok(evidence.proof),
                // The run reports the failure of the node, and goes on.
                Err(error) if cluster.excuses(&action, since) => Ok(format!("{error:#}")),
                Err(error) => Err(error),
            }
        };
        Ok(concurrently(nodes, start)?.join("; "))
    }
}

impl fmt::Display for Stop {
    fn fmt(&self, _: &mut fmt::Formatter<'_>) -> fmt::Result {
        Ok(())
    }
}
