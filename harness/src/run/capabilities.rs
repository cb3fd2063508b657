//! Probes which fault kinds this machine supports.

use crate::lab::{NetChoice, choose, clocks, disk};
use crate::plan::{FaultKind, Means};

/// For a cluster of so many nodes and groups, in this lab.
#[must_use]
pub fn means(nodes: u32, groups: u32, net: NetChoice) -> Means {
    let mut means = Means::of(nodes, groups);
    if let Some(why) = clocks::refused() {
        means.refused.insert(FaultKind::Clocks, why);
    }
    // A lab that cannot be had is an error of the run, which says why.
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
