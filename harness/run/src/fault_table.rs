//! Fills the table of roles against fault kinds from the faults that a run has verified.
//!
//! A fault of a link counts for the roles at both ends, if the link carries traffic. A fault of a disk needs a role that
//! writes. While no traffic or no write has been seen anywhere, every link or disk counts.

use ordeal_base::threads::Lock;
use ordeal_cluster::Cluster;
use ordeal_plan::{FaultKind, KindSet, can_attack, is_standard};
use ordeal_results::artifacts::FaultTable;
use ordeal_results::artifacts::fault_log::VerifiedFault;
use ordeal_system::NodeRole;

use crate::spec::TestSpec;
use crate::state::RunState;

/// Returns the table so far, without its operations.
pub(super) fn fault_table(run: &RunState<'_>, cluster: &Cluster) -> FaultTable {
    let mut table = FaultTable::default();
    // 1. Each kind that the run tries to inject has a cell wherever it can hit.
    for role in cluster.roles() {
        for kind in intended_kinds(run.spec, role).iter() {
            if can_hit(cluster, role, kind) {
                table.cell_mut(role, kind.name());
            }
        }
    }
    // 2. Each verified fault counts for the roles that it has hit.
    let traffic = cluster.network().traffic();
    let permitted: Vec<KindSet> = cluster.roles().iter().map(NodeRole::kinds).collect();
    for VerifiedFault { number, kind, nodes, links, .. } in run.session.events.verified.locked().iter() {
        let mut hit = nodes.clone();
        for link in links {
            if !traffic.is_known() || traffic.connects(&[link.from], &[link.to]) {
                hit.extend([link.from, link.to]);
            }
        }
        // A fault of the clients hits no node, and counts for the first role, which serves them.
        let is_of_clients = nodes.is_empty() && links.is_empty();
        for (position, role) in cluster.roles().iter().enumerate() {
            let is_hit = cluster.roles().len() == 1
                || (is_of_clients && position == 0)
                || hit.iter().any(|&node| cluster.role_index(node) == position);
            if is_hit && permitted[position].contains(*kind) {
                let cell = table.cell_mut(role, kind.name());
                cell.faults += 1;
                cell.numbers.push(*number);
            }
        }
    }
    table
}

/// Returns whether a kind or its graceful form is allowed on a role, and has anything to hit there.
pub(super) fn can_hit(cluster: &Cluster, role: &NodeRole, kind: FaultKind) -> bool {
    if !can_attack(kind, role) && !role.kinds().needs_graceful(kind) {
        return false;
    }
    match kind.family() {
        FaultKind::Partition | FaultKind::Packets if kind.is_base() => {
            let traffic = cluster.network().traffic();
            !traffic.is_known() || traffic.connects(&role.nodes, cluster.nodes())
        }
        FaultKind::Power | FaultKind::Disk | FaultKind::Damage => {
            let writers = cluster.hub().writers();
            let writes = |role: &NodeRole| {
                can_attack(kind, role) && role.nodes.iter().any(|node| writers.contains(node))
            };
            writes(role) || !cluster.roles().iter().any(writes)
        }
        _ => true,
    }
}

/// Returns the kinds that the run tries to inject into a role: the standard ones, and those that were named.
fn intended_kinds(spec: &TestSpec, role: &NodeRole) -> KindSet {
    let mut intended = KindSet::default();
    let permitted = role.kinds();
    for kind in spec.kinds.filter(is_standard).union(spec.requested).iter() {
        match kind.graceful_form() {
            Some(graceful) if permitted.needs_graceful(kind) => intended.insert(graceful),
            _ => intended.insert(kind),
        }
    }
    intended.difference(spec.excluded)
}
