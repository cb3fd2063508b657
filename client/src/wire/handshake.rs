//! The handshake, which checks identity and compatibility.
//!
//! The connecting side sends [`Hello`]. The node replies [`Welcome`], or [`Refusal`] and closes. A peer
//! connection carries messages only from the node that opened it, so a harness can cut each direction
//! separately.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::ids::{ClusterId, DirectoryId, GroupId, NodeId};
use super::shards::Owner;

/// The first bytes of a [`Hello`], which identify the protocol.
pub const MAGIC: [u8; 8] = *b"ORDEAL\r\n";

/// The version of everything in [`super`]. Both sides must name the same.
pub const PROTOCOL_VERSION: u32 = 15;

/// The connecting side's first message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// [`MAGIC`].
    pub magic: [u8; 8],
    /// [`PROTOCOL_VERSION`].
    pub version: u32,
    /// The expected cluster. A client may omit it.
    pub cluster: Option<ClusterId>,
    /// Client or peer.
    pub role: Role,
    /// A peer's own `IP:PORT`, so that a node that does not know it yet can reply.
    pub address: Option<String>,
    /// A peer's initial members, by ascending id; empty if it joined later.
    pub initial_members: Vec<NodeId>,
}

impl Hello {
    /// A hello of this build.
    #[must_use]
    pub fn new(cluster: Option<ClusterId>, role: Role) -> Self {
        Hello {
            magic: MAGIC,
            version: PROTOCOL_VERSION,
            cluster,
            role,
            address: None,
            initial_members: Vec::new(),
        }
    }
}

/// The kind of the connecting side.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// A client: sends requests, gets replies.
    Client,
    /// A node of the same cluster: sends Raft messages, gets only pongs.
    Peer {
        /// The connecting node.
        from: NodeId,
        /// The intended node, since a forwarded port may lead elsewhere.
        to: NodeId,
        /// The connecting node's directory id.
        directory: DirectoryId,
        /// The connecting node's cluster layout.
        layout: Layout,
    },
}

/// Accepts a connection and supplies routing information.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    /// The cluster.
    pub cluster: ClusterId,
    /// The node that answers.
    pub node: NodeId,
    /// Advertised addresses (`host:port`) of all nodes, by ascending id.
    pub members: Vec<(NodeId, String)>,
    /// How the cluster was created.
    pub layout: Layout,
    /// Each shard's owner as known to this node; never empty. A later epoch takes precedence.
    pub owners: Vec<Owner>,
    /// The members of each group, the controller's among them, as far as this node knows.
    pub groups: Vec<(GroupId, Vec<NodeId>)>,
}

/// The parameters fixed at cluster creation, the same on all nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    /// Initial data groups.
    pub groups: u32,
    /// Initial replicas per group; `None` for all nodes.
    pub replicas: Option<u32>,
    /// Shards.
    pub shards: u32,
    /// Changes retained per shard for watchers; `None` for an equal share of about 262,144.
    pub kept_changes: Option<u32>,
}

impl fmt::Display for Layout {
    /// Formats the layout as `node start` flags.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "--groups {}", self.groups)?;
        if let Some(replicas) = self.replicas {
            write!(f, " --replicas {replicas}")?;
        }
        write!(f, " --shards {}", self.shards)?;
        match self.kept_changes {
            Some(changes) => write!(f, " --kept-changes {changes}"),
            None => Ok(()),
        }
    }
}

fn names(nodes: &[NodeId]) -> String {
    nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ")
}

/// Why a node rejects a connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// Another protocol, or another version of ours.
    #[error("speaks protocol version {ours}")]
    Version {
        /// The node's version.
        ours: u32,
    },
    /// Another cluster was meant.
    #[error("belongs to cluster {ours}")]
    Cluster {
        /// The node's cluster.
        ours: ClusterId,
    },
    /// Another node was meant.
    #[error("is {ours}, not the expected node")]
    Node {
        /// The node's id.
        ours: NodeId,
    },
    /// The layouts differ, so the logs would be incompatible.
    #[error("was started with {ours}")]
    Layout {
        /// The node's layout.
        ours: Layout,
    },
    /// The peer's data directory has changed, so its votes and entries are lost.
    #[error("knows this node with another data directory")]
    Directory {
        /// The highest known node id. A replacement needs a higher one.
        newest: NodeId,
    },
    /// The initial members differ, so the two nodes would bootstrap conflicting logs.
    #[error("was bootstrapped with initial members {}, which differ from this node's", names(.ours))]
    InitialMembers {
        /// The first members that the node knows.
        ours: Vec<NodeId>,
    },
    /// The connection limit is reached.
    #[error("has reached its connection limit")]
    Full,
    /// The connection comes from another user of the node's machine.
    #[error("{}", crate::audience::REFUSAL)]
    OtherUser,
}
