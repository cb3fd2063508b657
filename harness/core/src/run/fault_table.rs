//! Fills the table of roles against fault kinds from the faults that a run has verified.
//!
//! A fault of a link counts for the roles at both ends, if the link carries traffic. A fault of a disk needs a role that
//! writes. While no traffic or no write has been seen anywhere, every link or disk counts.

use super::Run;
use crate::artifacts::FaultTable;
use crate::artifacts::fault_log::VerifiedFault;
use crate::cluster::Cluster;
use crate::lab::Link;
use crate::plan::FaultKind;
use crate::plan::faults::added::stop;
use crate::system::NodeRole;
use crate::threads::Lock;

impl Run<'_> {
    /// Returns the table so far, without its operations.
    pub(super) fn fault_table(&self, cluster: &Cluster) -> FaultTable {
        let mut table = FaultTable::default();
        for role in cluster.roles() {
            for &kind in self.spec.settings().faults.iter().filter(|&&kind| can_hit(cluster, role, kind)) {
                if kind == FaultKind::Kill {
                    table.cell_mut(role, stop::NAME);
                }
                if kind != FaultKind::Kill || !self.only_stops(role) {
                    table.cell_mut(role, &kind.to_string());
                }
            }
        }
        let traffic = cluster.traffic();
        let is_used = |link: &&Link| !traffic.is_known() || traffic.connects(&[link.from], &[link.to]);
        for VerifiedFault { number, kind, nodes, links } in &*self.session.events.verified.locked() {
            let ends = links.iter().filter(is_used).flat_map(|link| [link.from, link.to]);
            let hit = Vec::from_iter(nodes.iter().copied().chain(ends).map(|node| cluster.role_index(node)));
            for (index, role) in cluster.roles().iter().enumerate() {
                if (hit.contains(&index) || cluster.roles().len() == 1) && role.allows(kind.nearest()) {
                    let cell = table.cell_mut(role, kind.name());
                    cell.faults += 1;
                    cell.numbers.push(*number);
                }
            }
        }
        table
    }

    /// Returns whether a role gets a graceful stop in place of each kill.
    pub(super) fn only_stops(&self, role: &NodeRole) -> bool {
        role.only_stops || self.spec.options.only_stops == Some(true)
    }
}

/// Returns whether a kind is allowed on a role, and has anything to hit there.
pub(super) fn can_hit(cluster: &Cluster, role: &NodeRole, kind: FaultKind) -> bool {
    let has_target = match kind {
        FaultKind::Partition | FaultKind::Packets => {
            let traffic = cluster.traffic();
            !traffic.is_known() || traffic.connects(&role.nodes, cluster.nodes())
        }
        FaultKind::Power | FaultKind::Disk | FaultKind::Damage => {
            let writers = cluster.hub.writers();
            let writes =
                |role: &NodeRole| role.allows(kind) && role.nodes.iter().any(|node| writers.contains(node));
            writes(role) || !cluster.roles().iter().any(writes)
        }
        _ => true,
    };
    has_target && role.allows(kind)
}
