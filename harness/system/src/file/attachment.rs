//! The cluster to which a system file is bound.

use std::path::PathBuf;
use std::sync::OnceLock;

use anyhow::Context;

use super::template::Hosts;

/// Both fields are set when the first node is prepared. Until then, templates are checked on an imaginary cluster.
#[derive(Debug, Default)]
pub(super) struct Attachment {
    pub(super) hosts: OnceLock<Hosts>,
    /// The directory of the nodes.
    pub(super) cluster_dir: OnceLock<PathBuf>,
}

impl Attachment {
    pub(super) fn hosts(&self) -> anyhow::Result<&Hosts> {
        self.hosts.get().context("the cluster has not started")
    }
}
