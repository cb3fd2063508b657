//! Admission control: validates handshakes and builds the reply.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use ordeal_client::wire::{
    AdminChange, ClusterId, DirectoryId, HandshakeRefusal, Hello, MAGIC, MemberChange, NodeId,
    PROTOCOL_VERSION, RefusalReason, RequestBody, Role, Welcome,
};
use tracing::warn;

use super::limits::clients_max;
use super::link::LocalNode;
use super::log_once::LogOnce;
use super::peer_recorder::PeerRecorder;
use super::quarantine::Voters;
use crate::engine::Engine;
use crate::storage::{Identity, InitialState, KnownPeers, MarkRegistry, Origin, StorageError};

/// The state needed to answer a handshake.
#[derive(Debug)]
pub(super) struct Admission {
    /// This node's identity.
    pub us: Identity,
    /// The reply to an accepted handshake.
    pub welcome: Welcome,
    /// Follows the welcome to a peer.
    pub voters: Voters,
    /// The initial members; empty if this node joined later.
    pub initial_members: Vec<NodeId>,
    /// The state from which this node began.
    pub initial: InitialState,
    /// The marks of the other nodes.
    pub marks: MarkRegistry,
    /// The other nodes.
    pub known_peers: PeerRecorder,
    /// A fatal error from persisting a peer's identity.
    pub failure: Option<StorageError>,
    /// A peer whose existence shows that this node's data directory went back in time.
    pub outdated_by: Option<NodeId>,
    /// The generation of this node's data directory.
    pub origin: Origin,
    /// The advertised address of each connected peer.
    pub connected: BTreeMap<NodeId, Option<String>>,
    /// Copies that have been logged.
    copies: LogOnce,
}

impl Admission {
    pub(super) fn new(
        us: Identity,
        origin: Origin,
        engine: &Engine,
        local: &LocalNode,
        known_peers: KnownPeers,
    ) -> Admission {
        let (connected, copies) = (BTreeMap::new(), LogOnce::default());
        let (initial_members, initial, marks) =
            (local.initial_members.clone(), local.initial, local.marks.clone());
        Admission {
            us,
            welcome: engine.welcome(),
            voters: Voters::of(engine),
            initial_members,
            initial,
            marks,
            known_peers: PeerRecorder::new(known_peers),
            failure: None,
            outdated_by: None,
            origin,
            connected,
            copies,
        }
    }

    /// Decides whether to accept a handshake, given the sender's initial state and the current number of clients.
    pub(super) fn admit(
        &mut self,
        hello: &Hello,
        initial: InitialState,
        clients: usize,
    ) -> Result<(), HandshakeRefusal> {
        if hello.magic != MAGIC || hello.version != PROTOCOL_VERSION {
            return Err(HandshakeRefusal::Version { ours: PROTOCOL_VERSION });
        }
        // A client that names no cluster learns this generation's id, and so never strays to another.
        self.welcome.cluster = hello.cluster.unwrap_or_else(|| self.origin.cluster());
        match hello.role {
            _ if self.is_foreign(hello) => Err(HandshakeRefusal::Cluster { ours: self.origin.cluster() }),
            Role::Client if clients >= clients_max(self.welcome.members.len()) => Err(HandshakeRefusal::Full),
            Role::Client => Ok(()),

            // Accept non-members too, since they may have a newer configuration (thesis §4.1).
            Role::Peer { from, to, directory, layout } if to == self.us.node && from != to => {
                // A node that joined later has no initial members to compare.
                let both_bootstrapped = !hello.initial_members.is_empty() && !self.initial_members.is_empty();
                if layout != self.us.layout {
                    Err(HandshakeRefusal::Layout { ours: self.us.layout })
                } else if both_bootstrapped && hello.initial_members != self.initial_members {
                    Err(HandshakeRefusal::InitialMembers { ours: self.initial_members.clone() })
                } else if initial.conflicts_with(self.initial) {
                    // Before its directory is recorded, so that it can return with the right state.
                    if self.copies.is_new(format!("{from} {initial}")) {
                        warn!(
                            "{from} {initial}, but this node {}; hint: restore every member from the same backup",
                            self.initial
                        );
                    }
                    Err(HandshakeRefusal::InitialMembers { ours: self.initial_members.clone() })
                } else if self.connected.get(&from).is_some_and(|address| *address != hello.address) {
                    self.log_copy(from, "is already connected from another address");
                    Err(HandshakeRefusal::Node { ours: self.us.node })
                } else {
                    self.recognize(from, directory, self.welcome.cluster)?;
                    self.connected.insert(from, hello.address.clone());
                    Ok(())
                }
            }
            Role::Peer { .. } => Err(HandshakeRefusal::Node { ours: self.us.node }),
        }
    }

    /// Whether a handshake is meant for another cluster, or another generation of this one.
    fn is_foreign(&mut self, hello: &Hello) -> bool {
        match (hello.role, hello.cluster) {
            (Role::Client, None) => false,
            (Role::Client, Some(id)) => id != self.us.cluster && !self.origin.accepts(id),
            (Role::Peer { .. }, None) => true,
            (Role::Peer { .. }, Some(id)) if self.origin.accepts(id) => false,
            (Role::Peer { from, to, .. }, Some(id)) => {
                if let Some(generation) = self.origin.generation_of(id) {
                    // A copy that has always been alone skips the quarantine. If its original has gained peers
                    // that dial it here, it has taken that one's place with older files.
                    let is_alone = self.welcome.members.len() == 1 && self.known_peers.newest().is_none();
                    if is_alone && to == self.us.node && generation < self.origin.generation() {
                        self.outdated_by = Some(from);
                    }
                    self.log_copy(from, &format!("is of generation {generation}, and this node is not"));
                }
                true
            }
        }
    }

    fn log_copy(&mut self, peer: NodeId, evidence: &str) {
        if self.copies.is_new(format!("{peer} {evidence}")) {
            warn!("{peer} {evidence}: one data directory is a copy; hint: ordeal node adopt --help");
        }
    }

    /// The highest known node id.
    fn newest(&self) -> NodeId {
        let members = self.welcome.members.iter().map(|&(member, _)| member);
        members.chain(self.known_peers.newest()).fold(self.us.node, NodeId::max)
    }

    fn recognize(
        &mut self,
        from: NodeId,
        directory: DirectoryId,
        cluster: ClusterId,
    ) -> Result<(), HandshakeRefusal> {
        match self.origin.join(cluster).and_then(|()| self.known_peers.recognize(from, directory)) {
            Ok(Some(true)) => Ok(()),
            Ok(None) => Err(HandshakeRefusal::Full),
            Ok(Some(false)) => {
                warn!(
                    peer = %from,
                    "has a different data directory than before: its votes and entries are lost, so it is rejected; \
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
pub(super) fn check_addresses(body: &RequestBody) -> Option<RefusalReason> {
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
    let invalid = addresses.into_iter().find(|address| address.parse::<SocketAddr>().is_err())?;
    Some(RefusalReason::invalid(format!("`{invalid:.64}` is not an address like 127.0.0.1:7101")))
}
