//! Decides whether the power losses of a run could have cost data.
//!
//! A power loss reaches only the simulated disks. A system that keeps its data elsewhere survives each one, whether it
//! syncs or not, so its valid history is no evidence. Two observations prove that: a node reads a
//! [stray](ordeal_cluster::Strays) when it restarts, or the data outlives the loss of all that the disks were ever given.

use ordeal_base::text::printable;
use ordeal_cluster::{Cluster, Strays};
use ordeal_history::display::counted;
use ordeal_output::checks::Check;
use ordeal_output::secrets;

use crate::session::Session;

const REMEDY: &str = "keep all data in {{ dir }} or a volume, or leave `power` out of the faults";

/// The state before the first write of the clients.
pub(super) struct Baseline {
    syncs: u64,
}

impl Baseline {
    pub(super) fn take(cluster: &Cluster) -> Baseline {
        cluster.processes().strays().begin_workload();
        Baseline { syncs: syncs(cluster) }
    }

    /// Evaluates the check after the final reads, while the nodes still run. `writes` were acknowledged.
    pub(super) fn check(&self, session: &Session<'_>, cluster: &Cluster, writes: u64) {
        let losses = cluster.disks().power_losses();
        if losses.count == 0 {
            return;
        }
        for pid in cluster.all_nodes().into_iter().flat_map(|node| cluster.processes().own_pids(node)) {
            cluster.processes().strays().note_mappings(pid);
        }
        let syncs = syncs(cluster).saturating_sub(self.syncs);
        let has_stray = report_stray(session, &mut cluster.processes().strays());
        if !has_stray && writes > 0 && syncs == 0 && losses.has_hit_all_nodes {
            miss(session, &format!("{writes} acknowledged writes survived without any sync"));
        }
        let faults = counted(losses.count, "power fault");
        let evidence = format!("{writes} acknowledged writes with {syncs} syncs were checked after {faults}");
        session.checks().hold(Check::Durability, writes, evidence);
    }
}

/// Leaves the check not evaluated if a node has read a stray, and returns whether one has.
pub(super) fn report_stray(session: &Session<'_>, strays: &mut Strays) -> bool {
    let Some(path) = strays.data_file() else { return false };
    let path = printable(&secrets::mask(&path.to_string_lossy()));
    miss(session, &format!("a node read {path} after a power loss"));
    true
}

fn miss(session: &Session<'_>, proof: &str) {
    let reason = format!("the data lies outside the simulated disk: {proof}; {REMEDY}");
    session.checks().miss(Check::Durability, reason);
}

fn syncs(cluster: &Cluster) -> u64 {
    cluster.disks().all().map(|disk| disk.syncs()).sum()
}
