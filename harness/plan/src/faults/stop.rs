//! `stop n2`: a graceful stop, as in a deploy. The node gets its stop signal, and SIGKILL after its grace period.

use std::time::Instant;

use ordeal_base::threads::concurrently;
use ordeal_client::wire::NodeId;
use ordeal_cluster::{Action, Cluster, NodeState};

use crate::definition::{Definition, Draw, KindEpisode, Planned, Syntax};
use crate::injectable::{Injectable, Injected, Site};
use crate::{Fault, SyntaxError, Victims, Words};

pub(super) static DEFINITION: Definition = Definition {
    syntax: &[Syntax { keyword: "stop", read }],
    episode: Some(KindEpisode { planned: Planned::Always, ..KindEpisode::new(draw) }),
    ..Definition::NONE
};

pub(crate) struct Stop;

impl Injectable for Stop {
    fn text(&self, victims: &Victims) -> String {
        format!("stop {victims}")
    }

    fn inject(&self, site: &Site<'_>) -> anyhow::Result<Injected> {
        let cluster = site.cluster()?;
        let speed = cluster.clocks().speed();
        let proofs = concurrently(site.nodes(), |&node| cluster.supervisor().stop_gracefully(node, speed))?;
        let proofs: Vec<String> = proofs.into_iter().flatten().collect();
        if proofs.is_empty() {
            return Ok(Injected::Skipped("the node had already exited".to_owned()));
        }
        Ok(Injected::Verified(proofs.join("; ")))
    }

    fn heal(&self, site: &Site<'_>) -> anyhow::Result<String> {
        let cluster = site.cluster()?;
        Ok(concurrently(site.nodes(), |&node| start(cluster, node))?.join("; "))
    }
}

/// Starts a node unless it runs, and returns the evidence.
fn start(cluster: &Cluster, node: NodeId) -> anyhow::Result<String> {
    let since = Instant::now();
    if matches!(cluster.processes().state(node), NodeState::Up { .. } | NodeState::Paused { .. }) {
        return Ok(format!("{node} runs already"));
    }
    let action = Action::Start { node };
    match cluster.try_act(&action) {
        Ok(evidence) => Ok(evidence.proof),
        // The run reports the failure of the node, and goes on.
        Err(error) if cluster.supervisor().excuses(&action, since) => Ok(format!("{error:#}")),
        Err(error) => Err(error),
    }
}

fn read(words: &mut Words<'_>) -> Result<Fault, SyntaxError> {
    Ok(Fault::stop(Victims::read(words)?))
}

fn draw(choices: &mut Draw<'_>) -> Fault {
    Fault::stop(choices.one_node())
}
