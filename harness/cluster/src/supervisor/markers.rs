//! The two facts about a start that outlive the process, each stored as an empty file.
//!
//! A local cluster that starts again, a copy of a cluster and a crash test all reuse a directory. They must not repeat
//! a node's init steps or the cluster's setup steps.

use std::path::Path;
use std::{fs, io};

use ordeal_client::wire::NodeId;

const MARKER: &str = "initialized";

/// Returns whether the first start of the system file in this directory has succeeded.
#[must_use]
pub fn is_set_up(dir: &Path) -> bool {
    dir.join(MARKER).exists()
}

pub(crate) fn store_set_up(dir: &Path, is_done: bool) -> io::Result<()> {
    match (is_set_up(dir), is_done) {
        (false, true) => fs::write(dir.join(MARKER), ""),
        (true, false) => fs::remove_file(dir.join(MARKER)),
        _ => Ok(()),
    }
}

/// Returns whether the init steps of a node have succeeded.
pub(super) fn is_initialized(dir: &Path, node: NodeId) -> bool {
    dir.join(node.to_string()).join(MARKER).exists()
}

pub(crate) fn store_initialized(dir: &Path, node: NodeId) -> io::Result<()> {
    fs::write(dir.join(node.to_string()).join(MARKER), "")
}
