//! `kill-process n1 number 2`: kills the second `[[process]]` of a node, while the others carry on.

use std::fmt;
use std::num::NonZeroUsize;

use nix::sys::signal::Signal;
use rand::RngExt;

use super::added::{AddedKind, Draw, Drawn, Episode, Injectable, Injected};
use crate::cluster::Cluster;
use crate::node_id::NodeId;
use crate::plan::{FaultKind, SyntaxError, Words};

pub(super) const KIND: AddedKind = AddedKind {
    name: "kill-process",
    noun: ("process kill", "process kills"),
    nearest: FaultKind::Kill,
    has_victims: true,
    read: Some(|words| read(words, Signal::SIGKILL)),
    episode: Some(EPISODE),
};

pub(super) const EPISODE: Episode = Episode {
    weight: 2,
    nodes_min: 1,
    is_general: false,
    suits: |role| role.processes > 1,
    draw: |choices| draw(choices, Signal::SIGKILL),
};

struct Halt {
    index: usize,
    signal: Signal,
}

pub(super) fn read(words: &mut Words<'_>, signal: Signal) -> Result<Box<dyn Injectable>, SyntaxError> {
    words.must("number")?;
    Ok(Box::new(Halt { index: words.read::<NonZeroUsize>("a number like 2")?.get() - 1, signal }))
}

pub(super) fn draw(choices: &mut Draw<'_>, signal: Signal) -> Drawn {
    let node = choices.node();
    let index = choices.rng.random_range(0..choices.cluster.process_count(node).max(1));
    (vec![node], Box::new(Halt { index, signal }))
}

impl Injectable for Halt {
    fn inject(&self, cluster: &Cluster, nodes: &[NodeId]) -> anyhow::Result<Injected> {
        if let Some(node) = nodes.iter().find(|node| cluster.process_count(**node) < 2) {
            return Ok(Injected::Skipped(format!("{node} has only one process")));
        }
        let proofs = nodes.iter().map(|&node| cluster.halt_process(node, self.index, self.signal));
        // The node may have just exited.
        Ok(match proofs.collect::<anyhow::Result<Vec<_>>>() {
            Ok(proofs) => Injected::Verified(proofs.join("; ")),
            Err(error) => Injected::Skipped(format!("{error:#}")),
        })
    }

    fn heal(&self, cluster: &Cluster, nodes: &[NodeId]) -> anyhow::Result<String> {
        nodes.iter().try_for_each(|&node| cluster.restore_process(node))?;
        Ok("the process was started or continued".to_owned())
    }
}

impl fmt::Display for Halt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "number {}", self.index + 1)
    }
}
