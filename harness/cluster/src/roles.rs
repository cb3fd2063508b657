//! The roles of a cluster's nodes. A system that declares none has one.

use ordeal_base::node_id::NodeId;
use ordeal_system::{Capabilities, NodeRole};

use super::Cluster;

/// Returns the roles of a cluster of these nodes.
pub fn roles_of(capabilities: &Capabilities, nodes: &[NodeId]) -> Vec<NodeRole> {
    let mut roles = capabilities.roles.clone();
    if roles.is_empty() {
        roles.push(NodeRole {
            serves_clients: true,
            fails_over: capabilities.fails_over,
            reports_leader: capabilities.reports_leader,
            has_disk: true,
            processes: capabilities.process_count(NodeId(1)),
            ..NodeRole::default()
        });
    }
    for role in &mut roles {
        if role.name.is_empty() {
            role.nodes = nodes.to_vec();
        }
    }
    roles
}

impl Cluster {
    pub fn roles(&self) -> &[NodeRole] {
        &self.roles
    }

    /// Returns the position of a node's role. A spare node has the first.
    pub fn role_index(&self, node: NodeId) -> usize {
        self.roles.iter().position(|role| role.nodes.contains(&node)).unwrap_or(0)
    }

    pub fn role_of(&self, node: NodeId) -> &NodeRole {
        &self.roles[self.role_index(node)]
    }

    /// Returns the group under which a node's role reports its leader, if the system has one group.
    pub fn group_of(&self, node: NodeId) -> u32 {
        u32::try_from(self.role_index(node) + 1).expect("there are few roles")
    }

    /// Returns the nodes that clients connect to.
    pub fn serving_nodes(&self) -> Vec<NodeId> {
        self.nodes().iter().copied().filter(|&node| self.role_of(node).serves_clients).collect()
    }
}
