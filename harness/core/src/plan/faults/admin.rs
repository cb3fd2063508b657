//! The parameters of the kinds that use the cluster's admin API.
//!
//! Such a change waits for a quorum and is retried, so it is no pair of actions. Its driver is released, and takes the
//! released [`Fault`].

use anyhow::bail;

use crate::node_id::NodeId;
use crate::plan::typed_fault::{Injectable, Injected, Site, Topology};
use crate::plan::{Fault, MembersChange, Victims};

/// A membership change, a leadership transfer or a migration.
pub(in crate::plan) struct AdminChange(pub(in crate::plan) Fault);

impl Injectable for AdminChange {
    fn text(&self, victims: &Victims) -> String {
        match &self.0 {
            Fault::Members { change: MembersChange::Joins(node) } => format!("add {node}"),
            Fault::Members { change: MembersChange::Leaves(_) } => format!("remove {victims}"),
            Fault::Transfer { order } => format!("transfer {}", Victims::Nodes(order.clone())),
            Fault::MoveShards { shard, steps } => format!("move s{shard} +{steps}"),
            Fault::JoinLeave { group } => format!("leave g{group}"),
            Fault::KillMover { shard, steps, part, moment } => {
                format!("kill-mover {part} s{shard} +{steps} {moment}")
            }
            other => unreachable!("{other:?} does not use the admin API"),
        }
    }

    fn inject(&self, _site: &Site<'_>) -> anyhow::Result<Injected> {
        bail!("only the admin driver can make this change")
    }

    fn check(&self, _victims: &Victims, topology: &Topology<'_>) -> Result<(), String> {
        if let Fault::MoveShards { shard, .. } | Fault::KillMover { shard, .. } = self.0
            && let Some(shards) = topology.shards
            && shard >= shards
        {
            return Err(format!("the shards are s0 to s{}", shards - 1));
        }
        if let Fault::JoinLeave { group } = self.0
            && let Some(groups) = topology.groups
            && !(1..=groups).contains(&group)
        {
            return Err(format!("the data groups are g1 to g{groups}"));
        }
        Ok(())
    }

    fn other_nodes(&self) -> &[NodeId] {
        match &self.0 {
            Fault::Transfer { order } => order,
            _ => &[],
        }
    }

    fn variant(&self, victims: Victims) -> Option<Fault> {
        Some(self.0.clone().with_victims(victims))
    }
}
