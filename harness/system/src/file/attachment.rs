//! The cluster to which a system file is bound.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, OnceLock};

use anyhow::Context;
use ordeal_client::wire::NodeId;

use super::template::Hosts;
use crate::clients::etcd::gateway::Session;
use crate::running::Deployment;

/// The fields are set when the nodes are prepared. Until then, templates are checked on an imaginary cluster.
#[derive(Default)]
pub(super) struct Attachment {
    pub(super) hosts: OnceLock<Hosts>,
    /// The directory of the nodes.
    pub(super) cluster_dir: OnceLock<PathBuf>,
    /// The network namespace of each node.
    pub(super) namespaces: Mutex<BTreeMap<NodeId, PathBuf>>,
    /// The sessions of the probes with each node, if the nodes are etcd's.
    pub(super) etcd_sessions: Mutex<BTreeMap<NodeId, Session>>,
    /// These two are set only if the nodes were already running.
    pub(super) deployment: OnceLock<Arc<dyn Deployment>>,
    pub(super) key_prefix: OnceLock<String>,
}

impl Attachment {
    pub(super) fn hosts(&self) -> anyhow::Result<&Hosts> {
        self.hosts.get().context("the cluster has not started")
    }

    pub(super) fn key_prefix(&self) -> &str {
        self.key_prefix.get().map_or("", String::as_str)
    }
}

impl std::fmt::Debug for Attachment {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Attachment").field("hosts", &self.hosts).finish_non_exhaustive()
    }
}
