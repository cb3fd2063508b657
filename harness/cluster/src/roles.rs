//! The roles of a cluster's nodes. A system that declares none has one.

use ordeal_client::wire::NodeId;
use ordeal_system::{Capabilities, NodeRole};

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
