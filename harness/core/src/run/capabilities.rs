//! Probes which fault kinds this machine supports.

use crate::lab::{NetChoice, choose, clocks, disk};
use crate::plan::{Capabilities, FaultKind};

/// Returns the capabilities for a cluster of this size on the selected network backend.
#[must_use]
pub fn capabilities(nodes: u32, groups: u32, net: NetChoice) -> Capabilities {
    let mut capabilities = Capabilities::of(nodes, groups);
    if let Some(reason) = clocks::refused() {
        capabilities.refused.insert(FaultKind::Clocks, reason);
    }
    // If the backend is unavailable, the run itself reports why.
    let Ok(choice) = choose(net) else { return capabilities };
    if let Some(reason) = disk::refused(choice.kind) {
        let of_disks = FaultKind::ALL.into_iter().filter(|kind| kind.is_of_disks());
        capabilities.refused.extend(of_disks.map(|kind| (kind, reason.clone())));
    }
    if let Some(reason) = choice.untreated {
        capabilities.refused.insert(FaultKind::Packets, reason);
    }
    capabilities
}
