//! Probes which fault kinds this machine supports.

use crate::lab::{NetChoice, choose, clocks, disk};
use crate::plan::{Capabilities, FaultKind};

/// Returns the capabilities for a cluster of this size on the selected network backend.
#[must_use]
pub fn means(nodes: u32, groups: u32, net: NetChoice) -> Capabilities {
    let mut means = Capabilities::of(nodes, groups);
    if let Some(why) = clocks::refused() {
        means.refused.insert(FaultKind::Clocks, why);
    }
    // If the backend is unavailable, the run itself reports why.
    let Ok(choice) = choose(net) else { return means };
    if let Some(why) = disk::refused(choice.kind) {
        let of_disks = FaultKind::ALL.into_iter().filter(|kind| kind.is_of_disks());
        means.refused.extend(of_disks.map(|kind| (kind, why.clone())));
    }
    if let Some(why) = choice.untreated {
        means.refused.insert(FaultKind::Packets, why);
    }
    means
}
