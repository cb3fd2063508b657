//! What the harness has learned about leaders, kept from one episode to the next.

use std::collections::{BTreeMap, BTreeSet};

use ordeal_client::wire::NodeId;
use ordeal_cluster::Cluster;
use ordeal_system::NodeView;

/// The harness's knowledge of who leads.
#[derive(Clone)]
pub(crate) struct Leaders {
    pub has_probe: bool,
    /// Whether several nodes led before the first fault, one for each shard.
    pub is_sharded: bool,
    /// The nodes that led other shards when the episode began, with their terms.
    pub others: BTreeMap<NodeId, u64>,
    /// Without a probe: nodes whose loss has had no effect since the last failover.
    pub followers: BTreeSet<NodeId>,
    /// Whether the episode's leader is known to be one, rather than guessed.
    pub is_certain: bool,
}

impl Leaders {
    /// Returns what the probes show of each role.
    pub fn of(cluster: &Cluster) -> Vec<Leaders> {
        let views = cluster.membership().views();
        let of_role = |index: usize| {
            let own = || views.values().filter(move |view| cluster.role_index(view.node) == index);
            let leads = |view: &&NodeView| {
                view.groups.iter().any(|it| it.group == cluster.group_of(view.node) && it.leads)
            };
            let claims = own().filter(leads).count();
            // A server that runs alone may have no notion of a leader.
            let is_standalone = cluster.roles()[index].nodes.len() == 1 && claims == 0;
            Leaders {
                has_probe: own().next().is_some() && !is_standalone,
                is_sharded: claims > 1,
                others: BTreeMap::new(),
                followers: BTreeSet::new(),
                is_certain: false,
            }
        };
        (0..cluster.roles().len()).map(of_role).collect()
    }

    /// Returns whether the cluster has one leader, which a probe names.
    pub(crate) fn is_single(&self) -> bool {
        self.has_probe && self.others.is_empty()
    }
}
