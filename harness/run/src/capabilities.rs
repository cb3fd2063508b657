//! Probes which fault kinds this machine supports.

use ordeal_lab::{NetChoice, choose, clocks, disk};
use ordeal_plan::{FaultKind, FaultSupport};

/// Returns the capabilities for a cluster of this size on the selected network backend.
#[must_use]
pub fn capabilities(nodes: u32, groups: u32, net: NetChoice) -> FaultSupport {
    let mut capabilities = FaultSupport::of(nodes, groups);
    if let Some(reason) = clocks::refused() {
        capabilities.refused.insert(FaultKind::Clocks, reason);
    }
    // If the backend is unavailable, the run itself reports why.
    let Ok(choice) = choose(net) else { return capabilities };
    if let Some(reason) = disk::refused(choice.kind) {
        let of_disks = FaultKind::families().filter(|kind| kind.is_of_disks());
        capabilities.refused.extend(of_disks.map(|kind| (kind, reason.clone())));
    }
    if let Some(reason) = choice.impairment_obstacle {
        capabilities.refused.insert(FaultKind::Packets, reason);
    }
    capabilities
}
