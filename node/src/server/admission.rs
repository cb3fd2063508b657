//! Admission control: validates handshakes and builds the reply.

use std::net::SocketAddr;

use ordeal_client::wire::{
    AdminChange, DirectoryId, HandshakeRefusal, Hello, MAGIC, MemberChange, NodeId, PROTOCOL_VERSION,
    RefusalReason, RequestBody, Role, Welcome,
};
use tracing::warn;

use super::limits::clients_max;
use crate::storage::{Identity, KnownPeers, StorageError};

/// The state needed to answer a handshake.
#[derive(Debug)]
pub(super) struct Admission {
    /// This node's identity.
    pub us: Identity,
    /// The reply to an accepted handshake.
    pub welcome: Welcome,
    /// The initial members; empty if this node joined later.
    pub founders: Vec<NodeId>,
    /// The other nodes.
    pub known_peers: KnownPeers,
    /// A fatal error from persisting a peer's identity.
    pub failure: Option<StorageError>,
}

impl Admission {
    /// Decides whether to accept a handshake, given the current number of clients.
    pub(super) fn admit(&mut self, hello: &Hello, clients: usize) -> Result<(), HandshakeRefusal> {
        if hello.magic != MAGIC || hello.version != PROTOCOL_VERSION {
            return Err(HandshakeRefusal::Version { ours: PROTOCOL_VERSION });
        }
        let foreign = hello.cluster.is_some_and(|cluster| cluster != self.us.cluster);
        match hello.role {
            _ if foreign => Err(HandshakeRefusal::Cluster { ours: self.us.cluster }),
            Role::Client if clients >= clients_max(self.welcome.members.len()) => Err(HandshakeRefusal::Full),
            Role::Client => Ok(()),
            // A peer must name its cluster.
            Role::Peer { .. } if hello.cluster.is_none() => {
                Err(HandshakeRefusal::Cluster { ours: self.us.cluster })
            }
            // Accept non-members too, since they may have a newer configuration (thesis §4.1).
            Role::Peer { from, to, directory, layout } if to == self.us.node && from != to => {
                // A node that joined later has no initial members to compare.
                let both_began = !hello.founders.is_empty() && !self.founders.is_empty();
                if layout != self.us.layout {
                    Err(HandshakeRefusal::Layout { ours: self.us.layout })
                } else if both_began && hello.founders != self.founders {
                    Err(HandshakeRefusal::Founders { ours: self.founders.clone() })
                } else {
                    self.recognize(from, directory)
                }
            }
            Role::Peer { .. } => Err(HandshakeRefusal::Node { ours: self.us.node }),
        }
    }

    /// The highest known node id.
    fn newest(&self) -> NodeId {
        let members = self.welcome.members.iter().map(|&(member, _)| member);
        members.chain(self.known_peers.newest()).fold(self.us.node, NodeId::max)
    }

    fn recognize(&mut self, from: NodeId, directory: DirectoryId) -> Result<(), HandshakeRefusal> {
        match self.known_peers.recognize(from, directory) {
            Ok(true) => Ok(()),
            Ok(false) => {
                warn!(
                    peer = %from,
                    "comes with another data directory than before: its votes and entries are lost, and it is not let in; \
                     hint: replace it as its own error explains. Only if its directory was restored without any loss: \
                     stop this node, remove the file `peers` of this node's directory, and start it again"
                );
                Err(HandshakeRefusal::Directory { newest: self.newest() })
            }
            Err(error) => {
                warn!(peer = %from, reason = %error, "peer rejected: cannot persist its identity");
                self.failure = Some(error).filter(|error| !error.is_no_space());
                Err(HandshakeRefusal::Full)
            }
        }
    }
}

/// Refuses an invalid address before it enters a log. The message truncates it to fit a frame.
pub(super) fn unfit(body: &RequestBody) -> Option<RefusalReason> {
    let addresses: Vec<&String> = match body {
        RequestBody::ChangeMembers {
            change: MemberChange::Add { address, .. } | MemberChange::AddLearner { address, .. },
            ..
        } => vec![address],
        RequestBody::Admin {
            change: AdminChange::Join(groups) | AdminChange::Create { groups, .. }, ..
        } => groups.values().flat_map(|members| members.values()).collect(),
        _ => return None,
    };
    let wrong = addresses.into_iter().find(|address| address.parse::<SocketAddr>().is_err())?;
    Some(RefusalReason::Unfit(format!("`{wrong:.64}` is not an address like 127.0.0.1:7101")))
}
