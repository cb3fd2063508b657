//! The parameters of the kinds that use the cluster's admin API.
//!
//! Such a change waits for a quorum and is retried, so it is no pair of actions, and has a driver of its own.

use anyhow::bail;
use ordeal_client::wire::NodeId;

use super::kill_mover::{Moment, Part};
use crate::injectable::{Injectable, Injected, Site, Topology};
use crate::{FaultKind, Victims};

/// A membership change, a leadership transfer or a migration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AdminChange {
    /// A new node starts, joins as a learner, and becomes a voter. It is undone by a removal.
    Add { node: NodeId },
    /// The victim is removed, and later added again. It runs on meanwhile, outside any group.
    Remove,
    /// Leadership goes to the first candidate that is a running voter and not already the leader.
    Transfer { order: Vec<NodeId> },
    /// A shard migrates to the group that is `steps` after its owner.
    MoveShard { shard: u32, steps: u32 },
    /// A group leaves, and later rejoins.
    Leave { group: u32 },
    /// A migration during which one of the leaders involved is killed.
    KillMover { shard: u32, steps: u32, part: Part, moment: Moment },
}

impl AdminChange {
    /// Returns whether it is over once it has been made.
    pub(crate) fn is_instant(&self) -> bool {
        matches!(
            self,
            AdminChange::Transfer { .. } | AdminChange::MoveShard { .. } | AdminChange::KillMover { .. }
        )
    }

    pub(crate) fn kind(&self) -> FaultKind {
        match self {
            AdminChange::Add { .. } | AdminChange::Remove => FaultKind::Members,
            AdminChange::Transfer { .. } => FaultKind::Transfer,
            AdminChange::MoveShard { .. } => FaultKind::MoveShards,
            AdminChange::Leave { .. } => FaultKind::JoinLeave,
            AdminChange::KillMover { .. } => FaultKind::KillMover,
        }
    }
}

impl Injectable for AdminChange {
    fn text(&self, victims: &Victims) -> String {
        match self {
            AdminChange::Add { node } => format!("add {node}"),
            AdminChange::Remove => format!("remove {victims}"),
            AdminChange::Transfer { order } => format!("transfer {}", Victims::Nodes(order.clone())),
            AdminChange::MoveShard { shard, steps } => format!("move s{shard} +{steps}"),
            AdminChange::Leave { group } => format!("leave g{group}"),
            AdminChange::KillMover { shard, steps, part, moment } => {
                format!("kill-mover {part} s{shard} +{steps} {moment}")
            }
        }
    }

    fn inject(&self, _site: &Site<'_>) -> anyhow::Result<Injected> {
        bail!("only the admin driver can make this change")
    }

    fn check(&self, _victims: &Victims, topology: &Topology<'_>) -> Result<(), String> {
        if matches!(self, AdminChange::Add { .. }) && !topology.system.admits_spares {
            return Err(
                "the system takes no further node; a node that `remove` takes out joins again with new files"
                    .to_owned(),
            );
        }
        if let AdminChange::MoveShard { shard, .. } | AdminChange::KillMover { shard, .. } = *self
            && let Some(shards) = topology.shards
            && shard >= shards
        {
            return Err(format!("the shards are s0 to s{}", shards - 1));
        }
        if let AdminChange::Leave { group } = *self
            && let Some(groups) = topology.groups
            && !(1..=groups).contains(&group)
        {
            return Err(format!("the data groups are g1 to g{groups}"));
        }
        Ok(())
    }

    fn other_nodes(&self) -> &[NodeId] {
        match self {
            AdminChange::Transfer { order } => order,
            _ => &[],
        }
    }
}
