//! What the harness has learned about leaders, kept from one episode to the next.

use std::collections::{BTreeMap, BTreeSet};

use crate::cluster::Cluster;
use crate::node_id::NodeId;

/// The harness's knowledge of who leads.
pub(super) struct Leaders {
    pub(super) has_probe: bool,
    /// Whether several nodes led before the first fault, one for each shard.
    pub(super) is_sharded: bool,
    /// The nodes that led other shards when the episode began, with their terms.
    pub(super) others: BTreeMap<NodeId, u64>,
    /// Without a probe: nodes whose loss has had no effect since the last failover.
    pub(super) followers: BTreeSet<NodeId>,
    /// Whether the episode's leader is known to be one, rather than guessed.
    pub(super) is_certain: bool,
}

impl Leaders {
    pub(super) fn of(cluster: &Cluster) -> Leaders {
        let views = cluster.views();
        let claims = views
            .values()
            .filter(|view| view.groups.iter().any(|replica| replica.group == 1 && replica.leads));
        let (others, followers) = Default::default();
        Leaders {
            has_probe: !views.is_empty(),
            is_sharded: claims.count() > 1,
            others,
            followers,
            is_certain: false,
        }
    }

    /// Returns whether the cluster has one leader, which a probe names.
    pub(super) fn is_single(&self) -> bool {
        self.has_probe && self.others.is_empty()
    }
}
