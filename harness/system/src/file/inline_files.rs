//! The `inline_files` of a role: texts of the system file that a container sees as read-only files.
//!
//! They are on no node's disk, so no fault reaches them. Each is stored under a keyed digest of its contents, which lets the two
//! versions of an upgrade have different texts at one path.

use std::fs;
use std::fs::Permissions;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::Context;
use ordeal_client::wire::NodeId;
use ordeal_lab::machine::Mount;
use ordeal_output::secrets;
use serde::Deserialize;

use super::roles::Layout;

const DIR: &str = "inline";
const DEFAULT_MODE: u32 = 0o444;

/// An entry of `inline_files`. Its text is no template.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct InlineFile {
    text: String,
    mode: Option<u32>,
}

impl InlineFile {
    /// The one user of a node owns every file, and must be able to read it.
    fn mode(&self) -> u32 {
        (self.mode.unwrap_or(DEFAULT_MODE) & 0o777) | 0o400
    }

    fn path(&self, cluster: &Path) -> PathBuf {
        let id = secrets::id_of(self.text.as_bytes());
        cluster.join(DIR).join(format!("{id}-{:o}", self.mode()))
    }

    /// An existing file stays, because a container may have it mounted.
    fn write(&self, cluster: &Path) -> anyhow::Result<()> {
        let path = self.path(cluster);
        if !path.exists() {
            fs::create_dir_all(cluster.join(DIR))?;
            let mut file = tempfile::NamedTempFile::new_in(cluster.join(DIR))?;
            file.write_all(self.text.as_bytes())?;
            file.as_file().set_permissions(Permissions::from_mode(self.mode()))?;
            file.persist(path)?;
        }
        Ok(())
    }
}

/// Writes those of all nodes and jobs. `cluster` is the directory of the nodes.
pub(super) fn write_inline_files(layout: &Layout, cluster: &Path) -> anyhow::Result<()> {
    for (target, file) in layout.tables.iter().flat_map(|table| &table.file.inline_files) {
        file.write(cluster).with_context(|| format!("write the inline file {target:?}"))?;
    }
    Ok(())
}

pub(super) fn inline_mounts(layout: &Layout, node: NodeId, cluster: &Path) -> Vec<Mount> {
    let mount = |(target, file): (&String, &InlineFile)| Mount {
        source: Some(file.path(cluster)),
        target: target.into(),
        is_read_only: true,
    };
    layout.file_of(node).inline_files.iter().map(mount).collect()
}
