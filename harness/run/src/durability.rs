//! Decides whether the power losses of a run could have cost data.
//!
//! A power loss reaches only the simulated disks. A system that keeps its data elsewhere survives each one, whether it
//! syncs or not, so its valid history is no evidence. One proof of that is a [stray](ordeal_cluster::Strays) that a node
//! reads when it restarts. A system whose disks do not sync in step with its writes is suspect too, although it may rightly
//! rely on its replicas, and the check then looks for further proof.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use ordeal_base::text::printable;
use ordeal_client::wire::NodeId;
use ordeal_cluster::Cluster;
use ordeal_history::display::counted;
use ordeal_output::checks::Check;
use ordeal_output::secrets;
use ordeal_system::file::jobs::effects_dir;

use crate::session::Session;

/// The most writes that share one sync, on average, in a system whose disks sync in step with them.
const WRITES_PER_SYNC_MAX: u64 = 10;
/// The mode of a link in `/proc/PID/fd` has this bit if the file is open for writing.
const OWNER_WRITE: u32 = 0o200;
const REMEDY: &str = "keep all data in {{ dir }} or a volume, or leave `power` out of the faults";

/// The state before the first write of the clients.
pub(super) struct Baseline {
    began: SystemTime,
    syncs: u64,
}

/// A file outside the simulated disk that a node has open for writing.
struct OpenFile {
    node: NodeId,
    /// As the node sees it.
    path: PathBuf,
    metadata: fs::Metadata,
}

impl Baseline {
    pub(super) fn take(cluster: &Cluster, nodes_dir: &Path) -> Baseline {
        for OpenFile { node, path, metadata } in open_files(cluster, nodes_dir) {
            // In a container, the path may mean another file.
            if path.metadata().is_ok_and(|own| (own.dev(), own.ino()) == (metadata.dev(), metadata.ino())) {
                cluster.processes().strays().note_open(node, path);
            }
        }
        Baseline { began: SystemTime::now(), syncs: syncs(cluster) }
    }

    /// Evaluates the check after the final reads, while the nodes still run. `writes` were acknowledged.
    pub(super) fn check(&self, session: &Session<'_>, cluster: &Cluster, writes: u64) {
        let losses = cluster.disks().power_losses();
        if losses.count == 0 {
            return;
        }
        let syncs = syncs(cluster).saturating_sub(self.syncs);
        let acknowledged = format!("{writes} acknowledged writes");
        let miss = |proof: String| {
            let reason = format!("the data lies outside the simulated disk: {proof}; {REMEDY}");
            session.checks().miss(Check::Durability, reason);
        };
        let stray = cluster.processes().strays().data_file(self.began);
        if let Some(path) = stray {
            miss(format!(
                "a node read {} after a power loss",
                printable(&secrets::mask(&path.to_string_lossy()))
            ));
        } else if syncs * WRITES_PER_SYNC_MAX < writes {
            let bytes_min = writes / cluster.nodes().len() as u64;
            let proof = match file_outside(cluster, &session.dir.nodes(), self.began, bytes_min) {
                Some(path) => {
                    Some(format!("a node writes to {}", printable(&secrets::mask(&path.to_string_lossy()))))
                }
                None if syncs > 0 => None,
                None if losses.has_hit_all_nodes => Some(format!("{acknowledged} survived without any sync")),
                None if !losses.has_met_changes && writes_other_files(cluster) => {
                    Some(format!("{acknowledged} changed only other files"))
                }
                None => None,
            };
            if let Some(proof) = proof {
                miss(proof);
            }
        }
        let faults = counted(losses.count, "power fault");
        let evidence = format!("{acknowledged} with {syncs} syncs were checked after {faults}");
        session.checks().hold(Check::Durability, writes, evidence);
    }
}

fn syncs(cluster: &Cluster) -> u64 {
    cluster.disks().all().map(|disk| disk.syncs()).sum()
}

/// Returns a file that a node is writing beyond the reach of a power loss, and that is large enough to hold its data.
fn file_outside(cluster: &Cluster, nodes_dir: &Path, since: SystemTime, bytes_min: u64) -> Option<PathBuf> {
    let has_grown = |file: &OpenFile| {
        file.metadata.modified().is_ok_and(|modified| modified > since) && file.metadata.len() >= bytes_min
    };
    open_files(cluster, nodes_dir).into_iter().find(has_grown).map(|file| file.path)
}

/// Returns those of the nodes that have a simulated disk.
fn open_files(cluster: &Cluster, nodes_dir: &Path) -> Vec<OpenFile> {
    let Ok(effects) = fs::canonicalize(nodes_dir).map(|dir| effects_dir(&dir)) else { return Vec::new() };
    let mut files = Vec::new();
    for node in cluster.all_nodes().into_iter().filter(|&node| cluster.disks().syncs(node).is_some()) {
        let pids = cluster.processes().own_pids(node);
        for link in pids.into_iter().flat_map(|pid| written_files(pid).unwrap_or_default()) {
            let (Ok(path), Ok(metadata)) = (fs::read_link(&link), fs::metadata(&link)) else { continue };
            // The harness itself has nodes report the effects of jobs and their assertions in files.
            let is_report = path.starts_with(&effects) || path.ends_with("sdk.jsonl");
            if metadata.is_file() && !is_report {
                files.push(OpenFile { node, path, metadata });
            }
        }
    }
    files
}

/// Returns whether a node that serves clients has written to a real disk, and so does not keep its data only in memory.
fn writes_other_files(cluster: &Cluster) -> bool {
    let mut pids = cluster.serving_nodes().into_iter().flat_map(|node| cluster.processes().own_pids(node));
    pids.any(|pid| {
        let counters = fs::read_to_string(format!("/proc/{pid}/io")).unwrap_or_default();
        counters.lines().any(|line| line.strip_prefix("write_bytes: ").is_some_and(|bytes| bytes != "0"))
    })
}

/// Returns the links to the files that a process has open for writing. It leaves out those that have no name, and those
/// on FUSE, which the harness serves and so must not touch.
fn written_files(pid: i32) -> std::io::Result<Vec<PathBuf>> {
    let process = PathBuf::from(format!("/proc/{pid}"));
    let mounts = fs::read_to_string(process.join("mountinfo"))?;
    let others = mounts.lines().filter(|line| !line.contains(" - fuse"));
    let other_ids: BTreeSet<&str> = others.filter_map(|line| line.split(' ').next()).collect();
    let mut links = Vec::new();
    for entry in fs::read_dir(process.join("fd"))?.flatten() {
        let info = fs::read_to_string(process.join("fdinfo").join(entry.file_name())).unwrap_or_default();
        let mount_id = info.lines().find_map(|line| line.strip_prefix("mnt_id:")).unwrap_or_default();
        let is_written = entry.metadata().is_ok_and(|link| link.permissions().mode() & OWNER_WRITE != 0);
        let has_name =
            fs::read_link(entry.path()).is_ok_and(|path| !path.to_string_lossy().ends_with(" (deleted)"));
        if is_written && has_name && other_ids.contains(mount_id.trim()) {
            links.push(entry.path());
        }
    }
    Ok(links)
}
