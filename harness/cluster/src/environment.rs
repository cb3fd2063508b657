//! The settings and handles that all parts of a cluster share, and that none of them changes.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use ordeal_client::wire::NodeId;
use ordeal_lab::Lab;
use ordeal_system::{Capabilities, NodeSettings, System};

use crate::observe::Hub;

/// Nanoseconds since the run began.
pub type Clock = Arc<dyn Fn() -> u64 + Send + Sync>;

/// Why a cluster is started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Test,
    NewLocal,
    /// A local cluster that has run before. Faults may have left some of its nodes unable to start.
    ExistingLocal,
}

pub(crate) struct Environment {
    pub(crate) system: Arc<dyn System>,
    pub(crate) capabilities: Capabilities,
    pub(crate) lab: Arc<dyn Lab>,
    pub(crate) hub: Arc<Hub>,
    pub(crate) clock: Clock,
    pub(crate) purpose: Purpose,
    /// Holds a directory for each node.
    pub(crate) dir: PathBuf,
    /// The nodes that have an address but start later.
    pub(crate) spares: Vec<NodeId>,
}

impl Environment {
    pub(crate) fn now_ns(&self) -> u64 {
        (self.clock)()
    }

    pub(crate) fn is_spare(&self, node: NodeId) -> bool {
        self.spares.contains(&node)
    }

    pub(crate) fn settings(&self, node: NodeId) -> NodeSettings {
        self.system.hosting().settings(node)
    }

    pub(crate) fn node_dir(&self, node: NodeId) -> PathBuf {
        self.dir.join(node.to_string())
    }

    pub(crate) fn data_dir(&self, node: NodeId) -> PathBuf {
        self.node_dir(node).join("data")
    }

    pub(crate) fn log_file(&self, node: NodeId) -> PathBuf {
        self.node_dir(node).join("log")
    }

    /// Returns the address at which this process reaches a node.
    pub(crate) fn address(&self, node: NodeId) -> Option<SocketAddr> {
        let address: SocketAddr = self.lab.reached().get(&node)?.parse().ok()?;
        Some(self.system.client_address(address))
    }
}
