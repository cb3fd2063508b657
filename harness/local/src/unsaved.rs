//! Tracks whether simulated disks have changes that are only in memory.
//!
//! If the cluster is killed, its disks return to their state at the last clean stop. The members that they record are
//! then those of that time, so the manifest's nodes must return too.

use std::io::ErrorKind;
use std::path::Path;

use anyhow::{Context, ensure};
use ordeal_output::progress::say;

use super::manifest::ClusterManifest;

/// Exists while the disks are in memory, and holds the manifest with which they were loaded.
const UNSAVED: &str = "unsaved";
/// Exists once the disks have been written to the data directories.
const SAVED: &str = "saved";

/// Records that the disks have been loaded.
pub(super) fn begin(dir: &Path, manifest: &ClusterManifest) -> anyhow::Result<()> {
    std::fs::write(dir.join(UNSAVED), serde_json::to_vec(manifest)?)
        .with_context(|| format!("write in {}", dir.display()))
}

/// Records that the disks have been written.
pub(super) fn end(dir: &Path) -> anyhow::Result<()> {
    std::fs::rename(dir.join(UNSAVED), dir.join(SAVED)).with_context(|| format!("write in {}", dir.display()))
}

/// Records that the disks are empty.
pub(super) fn forget(dir: &Path) {
    for name in [UNSAVED, SAVED] {
        let _absent = std::fs::remove_file(dir.join(name));
    }
}

/// If the cluster was killed, warns and takes the manifest's nodes back to the last clean stop.
pub(super) fn recover(dir: &Path, manifest: &mut ClusterManifest) -> anyhow::Result<()> {
    let path = dir.join(UNSAVED);
    let bytes = match std::fs::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        read => read.with_context(|| format!("read {}", path.display()))?,
    };
    ensure!(
        dir.join(SAVED).exists(),
        "the cluster in {} was killed before it ever saved its simulated disks\nhint: remove the directory, or name another --dir",
        dir.display()
    );
    say(
        "warning: the cluster was killed, so its simulated disks and its nodes are as its last `down` left them",
    );
    // The file is empty if the cluster was killed while it wrote it, or if an earlier release wrote it.
    if let Ok(ClusterManifest { added, removed, .. }) = serde_json::from_slice(&bytes) {
        manifest.added = added;
        manifest.removed = removed;
        manifest.write(dir)?;
    }
    Ok(())
}
