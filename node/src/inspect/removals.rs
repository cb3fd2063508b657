//! Finds the removed nodes among the directories of an offline backup.
//!
//! A removed node's logs end at its removal, so they look complete but lack all later writes. Three things can show it:
//!
//! * The newest log of a group. A voter that was up during its removal has itself stored the joint configuration (§6).
//! * The controller's record of a data group, if it is newer than that log.
//! * The settings of a local cluster, which lie beside its nodes' directories.
//!
//! A learner, or a node that was down, does not learn of its removal. Its directory alone looks like a survivor's.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use ordeal_client::wire::{GroupId, NodeId};
use serde::Deserialize;

use crate::controller;
use crate::engine::{CONTROLLER, EngineConfig};
use crate::raft::{Index, Membership, Payload};
use crate::storage::{Identity, Replica};

/// A node that is no longer a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(crate) enum Removal {
    #[error("{0} was removed from the cluster")]
    FromCluster(NodeId),
    #[error("{0} was removed from {1}")]
    FromGroup(NodeId, GroupId),
}

/// The evidence so far.
#[derive(Debug, Default)]
pub(super) struct Removals {
    /// The nodes that have any log.
    nodes: BTreeSet<NodeId>,
    newest: BTreeMap<GroupId, Log>,
    /// The result of the controller's newest log, if it can be replayed.
    controller: Option<controller::Machine>,
    by_local_cluster: BTreeSet<NodeId>,
}

/// A summary of a group's log.
#[derive(Debug)]
struct Log {
    node: NodeId,
    term: u64,
    index: Index,
    /// `None` if it has never changed.
    membership: Option<Membership>,
}

/// The part of `cluster.json` that matters.
#[derive(Deserialize)]
struct LocalCluster {
    cluster: String,
    #[serde(default)]
    removed: Vec<NodeId>,
}

impl Removals {
    /// Considers the local cluster to which a data directory belongs, if any.
    #[expect(clippy::disallowed_methods, reason = "reads a file; the ban is for the sans-I/O modules")]
    pub(super) fn add_directory(&mut self, dir: &Path, identity: &Identity) {
        let Ok(bytes) = std::fs::read(dir.join("../../cluster.json")) else { return };
        if let Ok(LocalCluster { cluster, removed }) = serde_json::from_slice(&bytes)
            && cluster.parse().is_ok_and(|id| identity.cluster == id)
            && removed.contains(&identity.node)
        {
            self.by_local_cluster.insert(identity.node);
        }
    }

    /// Considers one log of `node`.
    pub(super) fn add_replica(&mut self, config: &EngineConfig, node: NodeId, replica: &Replica) {
        let last = replica.last();
        if last.index == 0 {
            return;
        }
        self.nodes.insert(node);
        if self.newest.get(&replica.group).is_some_and(|log| (log.term, log.index) >= (last.term, last.index))
        {
            return;
        }
        let mut membership = replica.snapshot.as_ref().map(|snapshot| &*snapshot.membership);
        for entry in &replica.entries {
            if let Payload::Membership(changed) = &entry.payload {
                membership = Some(changed);
            }
        }
        let log = Log { node, term: last.term, index: last.index, membership: membership.cloned() };
        self.newest.insert(replica.group, log);
        if replica.group == CONTROLLER {
            self.controller = replay_controller(config, replica);
        }
    }

    /// Returns the nodes that have left the cluster, and those whose logs would stand in for one of `groups` although they
    /// have left it.
    pub(super) fn found(&self, groups: &BTreeSet<GroupId>) -> Vec<Removal> {
        let mut gone = self.by_local_cluster.clone();
        if let Some(log) = self.newest.get(&CONTROLLER) {
            gone.extend(self.nodes.iter().filter(|&&node| log.excludes(node)));
        }
        let mut removals = Vec::from_iter(gone.iter().copied().map(Removal::FromCluster));
        for (&group, log) in self.newest.iter().filter(|(group, _)| groups.contains(group)) {
            let record = self.controller.as_ref().and_then(|machine| machine.latest().groups.get(&group));
            let is_dropped =
                record.is_some_and(|info| info.at > log.index && !info.members.contains_key(&log.node));
            if (is_dropped || log.excludes(log.node)) && !gone.contains(&log.node) {
                removals.push(Removal::FromGroup(log.node, group));
            }
        }
        removals
    }
}

impl Log {
    /// Whether `node` has left, or is leaving.
    fn excludes(&self, node: NodeId) -> bool {
        let Some(membership) = &self.membership else { return false };
        !membership.voters().contains(&node) && membership.learners().all(|learner| learner != node)
    }
}

fn replay_controller(config: &EngineConfig, replica: &Replica) -> Option<controller::Machine> {
    let mut machine = match &replica.snapshot {
        Some(snapshot) => controller::Machine::restore(snapshot.state()).ok()?,
        None => config.first_controller(),
    };
    for entry in &replica.entries {
        match &entry.payload {
            Payload::Command(command) => {
                controller::Command::decode(command).ok()?;
                machine.apply(entry.id.index, command);
            }
            Payload::Noop | Payload::Membership(_) => machine.skip(entry.id.index),
        }
    }
    Some(machine)
}
