//! The lifecycle of one outbound connection to a peer.
//!
//! ```text
//!                dial                connected             welcome
//!   Resting ───────────▶ Connecting ───────────▶ Greeting ───────────▶ Up ── ping, pong, messages
//!      ▲                     │                       │                 │
//!      └── 50 to 200 ms ◀────┴─── error or 500 ms ───┴── error, no pong ┘
//! ```
//!
//! Extensions of the protocol use fields that older releases leave empty and ignore. The header of a hello
//! or a refusal has the sender's [`InitialState`] in place of a group. If a hello has one, the welcome's frame also
//! holds a pong with the last [`Mark`] that the peer knows of this node, and another with the peer's [`Voters`].
//! A ping carries this node's latest mark.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use mio::net::TcpStream;
use mio::{Registry, Token};
use ordeal_client::tls::{ClientTls, Stream};
use ordeal_client::wire::{
    DirectoryId, GroupId, HandshakeRefusal, Hello, Kind, Message, NodeId, Role, Welcome, decode,
};
use ordeal_wal::mutant;
use serde::de::DeserializeOwned;
use tracing::{info, warn};

use super::connection::{Connection, End};
use super::limits::{DIAL_TIMEOUT, PEER_OUT_BYTES_MAX, PING_AFTER, PONG_TIMEOUT, READ_BYTES};
use super::quarantine::Voters;
use crate::raft;
use crate::storage::{Identity, InitialState, Mark, MarkRegistry};

/// This node's side of the handshake.
#[derive(Debug)]
pub(super) struct LocalNode {
    pub(super) identity: Identity,
    /// Our data directory's id.
    pub(super) directory: DirectoryId,
    /// Our advertised address.
    pub(super) address: String,
    /// The initial members.
    pub(super) initial_members: Vec<NodeId>,
    pub(super) initial: InitialState,
    pub(super) marks: MarkRegistry,
}

/// A link.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) to: NodeId,
    /// Candidate addresses, tried round-robin.
    pub(super) addresses: Vec<SocketAddr>,
    /// Which of them is dialled.
    pub(super) position: usize,
    pub(super) phase: Phase,
    /// This turn's heartbeats and replies, which are coalesced into one message.
    pub(super) heartbeats: Vec<(GroupId, raft::Message)>,
    /// The last logged rejection reason.
    pub(super) refused: String,
    /// Whether the peer reported that it is receiving a large message from us.
    pub(super) is_receiving: bool,
    /// Messages dropped since the link was last up or full, for the log.
    pub(super) dropped: u64,
    /// The report of the peer in the last handshake; empty for an older release.
    pub(super) voters: Voters,
}

/// The connection state.
#[derive(Debug)]
pub(super) enum Phase {
    /// An unused slot.
    Vacant,
    Backoff {
        until: Instant,
    },
    Connecting {
        connection: Connection,
        since: Instant,
    },
    Greeting {
        connection: Connection,
        since: Instant,
    },
    Up {
        connection: Connection,
        heard_at: Instant,
        pinged: Option<Instant>,
    },
}

impl Link {
    /// Queues this turn's coalesced heartbeats and replies.
    pub(super) fn send_heartbeats(&mut self) {
        if self.heartbeats.is_empty() {
            return;
        }
        let all = std::mem::take(&mut self.heartbeats).into_iter();
        let (heartbeats, replies): (Vec<_>, Vec<_>) =
            all.partition(|(_, heartbeat)| heartbeat.kind() == Kind::Heartbeat);
        self.send_coalesced(Kind::Heartbeats, &heartbeats);
        self.send_coalesced(Kind::HeartbeatReplies, &replies);
    }

    fn send_coalesced(&mut self, kind: Kind, heartbeats: &[(GroupId, raft::Message)]) {
        let Phase::Up { connection, .. } = &mut self.phase else { return };
        let sent = match heartbeats {
            [] => return,
            [(group, heartbeat)] => connection.send(heartbeat.kind(), *group, heartbeat, PEER_OUT_BYTES_MAX),
            several => connection.send(kind, GroupId(0), several, PEER_OUT_BYTES_MAX),
        };
        self.count(sent);
    }

    pub(super) fn count(&mut self, sent: bool) {
        if sent {
            return;
        }
        if self.dropped == 0 {
            warn!(peer = %self.to, "link is full, messages are dropped");
        }
        self.dropped += 1;
    }

    pub(super) fn connection(&mut self) -> Option<&mut Connection> {
        match &mut self.phase {
            Phase::Vacant | Phase::Backoff { .. } => None,
            Phase::Connecting { connection, .. }
            | Phase::Greeting { connection, .. }
            | Phase::Up { connection, .. } => Some(connection),
        }
    }

    pub(super) fn dial(
        &mut self,
        tls: Option<&ClientTls>,
        registry: &Registry,
        token: Token,
        now: Instant,
    ) -> Result<(), End> {
        let stream = Stream::client(TcpStream::connect(self.address())?, tls)?;
        let connection = Connection::new(stream, self.address(), registry, token)?;
        self.phase = Phase::Connecting { connection, since: now };
        Ok(())
    }

    pub(super) fn turn(
        &mut self,
        us: &LocalNode,
        scratch: &mut [u8; READ_BYTES],
        now: Instant,
    ) -> Result<(), End> {
        match &mut self.phase {
            Phase::Vacant | Phase::Backoff { .. } => Ok(()),
            Phase::Connecting { connection, since } => {
                if connection.connected()? {
                    self.greet(us, now);
                    return Ok(());
                }
                in_time(*since, DIAL_TIMEOUT, now)
            }
            Phase::Greeting { connection, since } => {
                connection.read_turn(scratch)?;
                let Some(message) = connection.next_message() else {
                    return in_time(*since, DIAL_TIMEOUT, now);
                };
                // Also before a refusal is believed, since some make this node stop.
                let foreign =
                    |error| End::Handshake(format!("its certificate is not that of {}: {error}", self.to));
                connection.stream().expect_node(self.to).map_err(foreign)?;
                check_welcome(us, self.to, &message)?;
                let remembered = extension::<Option<Mark>>(connection)?;
                self.voters = extension(connection)?.unwrap_or_default();
                if remembered.flatten().is_some_and(|mark| us.marks.lacks(mark)) {
                    return Err(End::Outdated);
                }
                // The peer learns of this start before it gets any vote or acknowledgement.
                let pinged = remembered.map(|_| ping(connection, us, now));
                self.up(now, pinged);
                Ok(())
            }
            Phase::Up { connection, heard_at, pinged } => {
                connection.read_turn(scratch)?;
                while let Some(message) = connection.next_message() {
                    if message.kind != Kind::Pong {
                        return Err(End::Kind(message.kind));
                    }
                    self.is_receiving |= pinged.take().is_none();
                    *heard_at = now;
                }
                match *pinged {
                    Some(_) if mutant("silent-link-not-redialled") => Ok(()),
                    Some(pinged) => in_time(pinged, PONG_TIMEOUT, now),
                    None if now.saturating_duration_since(*heard_at) >= PING_AFTER => {
                        *pinged = Some(ping(connection, us, now));
                        Ok(())
                    }
                    None => Ok(()),
                }
            }
        }
    }

    /// Where it is dialled.
    pub(super) fn address(&self) -> SocketAddr {
        self.addresses[self.position]
    }

    pub(super) fn is_up(&self) -> bool {
        matches!(self.phase, Phase::Up { .. })
    }

    fn greet(&mut self, us: &LocalNode, now: Instant) {
        let LocalNode { identity, directory, address, initial_members, initial, .. } = us;
        let phase = std::mem::replace(&mut self.phase, Phase::Backoff { until: now });
        let Phase::Connecting { mut connection, since } = phase else {
            unreachable!("only a connecting link sends a hello")
        };
        let role =
            Role::Peer { from: identity.node, to: self.to, directory: *directory, layout: identity.layout };
        let hello = Hello {
            address: Some(address.clone()),
            initial_members: initial_members.clone(),
            ..Hello::new(Some(identity.cluster), role)
        };
        let queued = connection.send(Kind::Hello, GroupId(initial.0), &hello, PEER_OUT_BYTES_MAX);
        assert!(queued, "an empty outbox has space for a hello");
        self.phase = Phase::Greeting { connection, since };
    }

    fn up(&mut self, now: Instant, pinged: Option<Instant>) {
        let phase = std::mem::replace(&mut self.phase, Phase::Backoff { until: now });
        let Phase::Greeting { connection, .. } = phase else {
            unreachable!("only a link in its handshake can come up")
        };
        info!(peer = %self.to, address = %self.address(), dropped = self.dropped, "link up");
        self.dropped = 0;
        self.refused.clear();
        self.phase = Phase::Up { connection, heard_at: now, pinged };
    }
}

/// Queues a ping, and returns its time.
fn ping(connection: &mut Connection, us: &LocalNode, now: Instant) -> Instant {
    // If the queue is full, the ping timeout still applies.
    let _full = connection.send(Kind::Ping, GroupId(0), &us.marks.mark(), PEER_OUT_BYTES_MAX);
    now
}

/// Decodes the next message in the frame of a welcome, if there is one.
fn extension<T: DeserializeOwned>(connection: &mut Connection) -> Result<Option<T>, End> {
    let Some(message) = connection.next_message() else { return Ok(None) };
    match message.kind {
        Kind::Pong => decode(&message.body).map(Some).map_err(|error| End::Body { kind: Kind::Pong, error }),
        kind => Err(End::Kind(kind)),
    }
}

fn in_time(since: Instant, limit: Duration, now: Instant) -> Result<(), End> {
    if now.saturating_duration_since(since) > limit { Err(End::Silent) } else { Ok(()) }
}

/// Verifies the peer's identity, since a forwarded port may lead anywhere.
fn check_welcome(us: &LocalNode, to: NodeId, message: &Message) -> Result<(), End> {
    match message.kind {
        Kind::Welcome => {
            let welcome: Welcome =
                decode(&message.body).map_err(|error| End::Body { kind: message.kind, error })?;
            if welcome.cluster != us.identity.cluster || welcome.node != to {
                return Err(End::Handshake(format!(
                    "{} of cluster {} answers",
                    welcome.node, welcome.cluster
                )));
            }
            Ok(())
        }
        Kind::Refused => {
            let refusal: HandshakeRefusal =
                decode(&message.body).map_err(|error| End::Body { kind: message.kind, error })?;
            let theirs = InitialState(message.group.0);
            Err(match refusal {
                HandshakeRefusal::InitialMembers { .. } if us.initial.conflicts_with(theirs) => {
                    End::InitialState { theirs }
                }
                HandshakeRefusal::Directory { newest } => End::Disowned { newest },
                refusal => End::Handshake(refusal.to_string()),
            })
        }
        kind => Err(End::Kind(kind)),
    }
}
