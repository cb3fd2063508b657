//! `kill-process n1 number 2`: kills the second `[[process]]` of a node, while the others carry on.

use std::num::NonZeroUsize;

use nix::sys::signal::Signal;
use ordeal_client::wire::NodeId;
use rand::RngExt;

use crate::definition::{Definition, Draw, KindEpisode, Planned, Syntax};
use crate::injectable::{Injectable, Injected, Site, Topology};
use crate::{Fault, FaultKind, SyntaxError, Victims, Words};

pub(super) static DEFINITION: Definition = Definition {
    syntax: &[Syntax {
        keyword: "kill-process",
        read: |words| read(words, FaultKind::KillProcess, Signal::SIGKILL),
    }],
    episode: Some(episode(|choices| draw(choices, FaultKind::KillProcess, Signal::SIGKILL))),
    ..Definition::NONE
};

/// Returns the episode of a kind that hits one process.
pub(super) const fn episode(draw: fn(&mut Draw<'_>) -> Fault) -> KindEpisode {
    KindEpisode {
        planned: Planned::WithRoles,
        weight: 2,
        suits: |role| role.processes > 1,
        suitable_role: "a node with several processes",
        ..KindEpisode::new(draw)
    }
}

pub(super) fn read(words: &mut Words<'_>, kind: FaultKind, signal: Signal) -> Result<Fault, SyntaxError> {
    let victims = Victims::read(words)?;
    words.must("number")?;
    let index = words.read::<NonZeroUsize>("a number like 2")?.get() - 1;
    Ok(Fault::new(kind, victims, Halt { kind, index, signal }))
}

pub(super) fn draw(choices: &mut Draw<'_>, kind: FaultKind, signal: Signal) -> Fault {
    let victims = choices.one_node();
    let index = choices.rng.random_range(0..choices.role.processes.max(1));
    Fault::new(kind, victims, Halt { kind, index, signal })
}

/// A signal to one process and its descendants.
struct Halt {
    kind: FaultKind,
    /// The position of the process, from 0.
    index: usize,
    signal: Signal,
}

impl Halt {
    /// Checks that a node with `count` processes has this one, and another that carries on.
    fn check_count(&self, node: NodeId, count: usize) -> Result<(), String> {
        if count < 2 {
            return Err(format!("{node} has only one process"));
        }
        if self.index >= count {
            return Err(format!("{node} has only {count} processes"));
        }
        Ok(())
    }
}

impl Injectable for Halt {
    fn text(&self, victims: &Victims) -> String {
        format!("{} {victims} number {}", self.kind, self.index + 1)
    }

    fn inject(&self, site: &Site<'_>) -> anyhow::Result<Injected> {
        let cluster = site.cluster()?;
        for &node in site.nodes() {
            if let Err(reason) = self.check_count(node, cluster.processes().process_count(node)) {
                return Ok(Injected::Skipped(reason));
            }
        }
        let mut proofs = Vec::new();
        for &node in site.nodes() {
            match cluster.processes().halt_process(node, self.index, self.signal) {
                Ok(proof) => proofs.push(proof),
                // The node may have just exited.
                Err(error) => return Ok(Injected::Skipped(format!("{error:#}"))),
            }
        }
        Ok(Injected::Verified(proofs.join("; ")))
    }

    fn heal(&self, site: &Site<'_>) -> anyhow::Result<String> {
        for &node in site.nodes() {
            site.cluster()?.supervisor().restore_process(node)?;
        }
        Ok("the process was started or continued".to_owned())
    }

    /// Each named victim must have the process. If the victim is chosen during the run, some node must.
    fn check(&self, victims: &Victims, topology: &Topology<'_>) -> Result<(), String> {
        let system = topology.system;
        let largest = topology.nodes.iter().copied().rev().max_by_key(|&node| system.process_count(node));
        let nodes = match victims {
            Victims::Nodes(named) if !named.is_empty() => named.as_slice(),
            _ => largest.as_slice(),
        };
        for &node in nodes {
            self.check_count(node, system.process_count(node))?;
        }
        Ok(())
    }
}
