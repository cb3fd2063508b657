//! `ordeal cluster restart --rolling`: restarts nodes one at a time, so that the cluster keeps serving.

use std::path::Path;

use anyhow::bail;

use super::control::{self, Request, Response};
use super::{Waited, await_answer, dir_flag, print, show};

/// Restarts the nodes that `words` name. Leaders come last, so that there is only one failover.
pub(super) fn restart(dir: &Path, words: String) -> anyhow::Result<u8> {
    let mut nodes = match control::send(dir, &Request::Nodes(words))? {
        Response::Nodes(nodes) => nodes,
        refusal => return show(dir, refusal, false),
    };
    if let Response::Status(all) = control::send(dir, &Request::Status)? {
        // A node that is down comes first, since the cluster may not outlast the loss of another.
        let turn = |node| {
            all.iter()
                .find(|status| status.node == node)
                .map(|status| (status.pid.is_some(), status.leads.len()))
        };
        nodes.sort_by_key(|&node| turn(node));
    }
    for (position, &node) in nodes.iter().enumerate() {
        match control::send(dir, &Request::Restart(node.to_string()))? {
            Response::Changed { evidence, .. } => print(&format!("{}\n", evidence.join("\n")))?,
            refusal => return show(dir, refusal, false),
        }
        match await_answer(dir, &Request::CaughtUp(node))? {
            Waited::Answer(Response::Done(_)) => {}
            Waited::Answer(refusal) => return show(dir, refusal, false),
            Waited::TimedOut { reason } => bail!(
                "{reason}; {} of {} nodes were not restarted\nhint: see: ordeal cluster logs {node}{}",
                nodes.len() - position - 1,
                nodes.len(),
                dir_flag(dir)
            ),
        }
    }
    Ok(0)
}
