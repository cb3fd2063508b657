//! All inbound connections, from clients and peers.
//!
//! ```text
//!   accept ──▶ Hello ──┬─ welcome ──▶ Client   requests in, answers out
//!                      ├─ welcome ──▶ Peer     Raft messages in, pongs out
//!                      └─ refusal ──▶ Leaving  until the other side has read why and closed
//! ```

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use mio::event::Event as Readiness;
use mio::net::TcpStream;
use mio::{Registry, Token};
use ordeal_client::audience::{AdmitError, Audience};
use ordeal_client::tls::{NodeTls, Stream};
use ordeal_client::wire::{
    Answer, ClusterId, GroupId, HandshakeRefusal, Hello, Kind, Message, NodeId, RefusalReason, Reply,
    Request, Role, Vitals, WANTS_VITALS,
};
use tracing::{debug, info, warn};

use super::admission::Admission;
use super::connection::{Connection, End};
use super::inbound::{Inbound, InboundRole, body};
use super::limits::{ACCEPTED_MAX, CLIENT_OUT_BYTES_MAX, CLIENT_VALUES_BYTES_MAX, READ_BYTES, SWEEP_EVERY};
use super::log_once::LogOnce;
use super::quarantine::Voters;
use crate::engine::{ClientKey, Engine};
use crate::mover::Envelope;
use crate::raft;
use crate::storage::{InitialState, Mark, StorageError};

/// An event from the network.
#[derive(Debug)]
pub(super) enum Event {
    /// A Raft message.
    Peer { from: NodeId, group: GroupId, message: raft::Message },
    /// A migration message.
    Migration { from: NodeId, group: GroupId, envelope: Box<Envelope> },
    /// A controller command from a group's leader.
    Control(Arc<[u8]>),
    /// A node-level heartbeat.
    NodeHeartbeat(NodeId),
    /// A large message to or from this peer is in transit.
    LongMessage(NodeId),
    /// The latest mark of a peer's data directory.
    Mark { from: NodeId, mark: Mark },
    /// A client request.
    Request { from: ClientKey, request: Request },
    /// A client disconnected.
    ClientGone(ClientKey),
    /// A peer connected and advertised its address.
    PeerConnected { from: NodeId, address: Option<String> },
    /// A peer closed its connection.
    PeerClosed(NodeId),
    /// A peer's connection ended, from either side.
    PeerGone(NodeId),
}

/// How a client's handshake is answered.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ClientGate {
    Open,
    /// Not yet, since the gate may open in a moment.
    Holding,
    /// With a refusal for this reason.
    Closed(String),
}

/// All accepted connections.
///
/// Invariants: a readable, unpaused connection is in `ready`, or in `held` under disk backpressure. A
/// writable one with queued output is in `unsent`. Each is listed at most once, so idle connections cost
/// nothing per turn.
#[derive(Debug)]
pub(super) struct Incoming {
    admission: Admission,
    pub(super) tls: Option<NodeTls>,
    pub(super) audience: Audience,
    /// By token. Tokens are never reused, so they also identify clients to the engine.
    inbounds: BTreeMap<usize, Inbound>,
    next_token: usize,
    ready: Vec<usize>,
    held: Vec<usize>,
    unsent: Vec<usize>,
    /// The next timeout check.
    sweep_at: Instant,
    clients: usize,
    gate: ClientGate,
    /// The hellos that wait at the gate, or until a new peer is recorded, by token.
    waiting: BTreeMap<usize, Message>,
    /// The newest connection of each peer.
    peers: BTreeMap<NodeId, usize>,
    /// Rejections that have been logged.
    refused: LogOnce,
}

impl Incoming {
    /// Creates an empty set, with tokens starting at `first_token`.
    pub(super) fn new(admission: Admission, audience: Audience, first_token: usize, now: Instant) -> Self {
        Incoming {
            admission,
            tls: None,
            audience,
            inbounds: BTreeMap::new(),
            next_token: first_token,
            ready: Vec::new(),
            held: Vec::new(),
            unsent: Vec::new(),
            sweep_at: now + SWEEP_EVERY,
            clients: 0,
            gate: ClientGate::Open,
            waiting: BTreeMap::new(),
            peers: BTreeMap::new(),
            refused: LogOnce::default(),
        }
    }

    /// Adds an accepted stream. At the limit, evicts the oldest unidentified connection.
    pub(super) fn accept(
        &mut self,
        stream: TcpStream,
        remote: SocketAddr,
        registry: &Registry,
        now: Instant,
        events: &mut Vec<Event>,
    ) {
        if self.inbounds.len() >= ACCEPTED_MAX {
            let is_unidentified =
                |inbound: &Inbound| matches!(inbound.role, InboundRole::Unidentified | InboundRole::Leaving);
            let Some((&oldest, _)) = self.inbounds.iter().find(|(_, inbound)| is_unidentified(inbound))
            else {
                warn!(%remote, limit = ACCEPTED_MAX, "connection dropped: too many connections");
                return;
            };
            self.end(oldest, &End::Silent, registry, events);
        }
        let token = self.next_token;
        self.next_token += 1;
        let connection = Stream::server(stream, self.tls.as_ref())
            .and_then(|stream| Connection::new(stream, remote, registry, Token(token)))
            .and_then(|connection| connection.set_nodelay().map(|()| connection));
        match connection {
            Ok(connection) => {
                let mut inbound = Inbound::new(connection, now);
                let screened = self.screen(&mut inbound, now);
                self.inbounds.insert(token, inbound);
                if let Err(end) = screened {
                    self.end(token, &end, registry, events);
                }
            }
            Err(error) => debug!(%remote, reason = %error, "cannot set up an accepted connection"),
        }
    }

    /// Refuses a new connection from outside the audience, without waiting for its hello.
    fn screen(&mut self, inbound: &mut Inbound, now: Instant) -> Result<(), End> {
        match self.audience.admit(inbound.connection.stream().socket()) {
            Ok(()) => Ok(()),
            Err(AdmitError::Gone) => Err(End::Closed),
            Err(AdmitError::Unknown(error)) => Err(End::Handshake(format!("its user is unknown: {error}"))),
            Err(AdmitError::User(user)) => {
                if self.refused.is_new(format!("user {user}")) {
                    warn!(user, "connection of another user refused; hint: --share admits all local users");
                }
                inbound.refuse(&HandshakeRefusal::OtherUser, GroupId(0), None, now)
            }
        }
    }

    /// Updates the handshake reply.
    pub(super) fn set_welcome(&mut self, engine: &Engine) {
        (self.admission.welcome, self.admission.voters) = (engine.welcome(), Voters::of(engine));
    }

    /// Sets how clients are answered, including those that wait.
    pub(super) fn set_gate(
        &mut self,
        gate: ClientGate,
        registry: &Registry,
        now: Instant,
        events: &mut Vec<Event>,
    ) {
        self.gate = gate;
        self.greet_waiting(registry, now, events);
    }

    fn greet_waiting(&mut self, registry: &Registry, now: Instant, events: &mut Vec<Event>) {
        for (token, hello) in std::mem::take(&mut self.waiting) {
            if let Err(end) = self.greet(token, &hello, registry, now, events) {
                self.end(token, &end, registry, events);
            } else if let Some(inbound) = self.inbounds.get_mut(&token) {
                inbound.list(token, &mut self.ready, &mut self.unsent);
            }
        }
    }

    /// The generation of this node's data directory.
    pub(super) fn generation(&self) -> u8 {
        self.admission.origin.generation()
    }

    /// The cluster id of this node's generation.
    pub(super) fn cluster(&self) -> ClusterId {
        self.admission.origin.cluster()
    }

    /// A peer whose handshake showed that this node's data directory went back in time.
    pub(super) fn outdated_by(&self) -> Option<NodeId> {
        self.admission.outdated_by
    }

    /// Returns a pending fatal error.
    pub(super) fn failure(&mut self) -> Result<(), StorageError> {
        self.admission.failure.take().map_or(Ok(()), Err)
    }

    /// Records a readiness event.
    pub(super) fn note(&mut self, event: &Readiness) {
        let token = event.token().0;
        let Some(inbound) = self.inbounds.get_mut(&token) else { return };
        inbound.connection.note(event);
        inbound.list(token, &mut self.ready, &mut self.unsent);
    }

    /// Reads from the ready connections, within the per-turn limits. While the disk queue `is_full`, only
    /// peers are read.
    pub(super) fn turn(
        &mut self,
        registry: &Registry,
        scratch: &mut [u8; READ_BYTES],
        now: Instant,
        is_full: bool,
        events: &mut Vec<Event>,
    ) {
        if self.admission.known_peers.poll() {
            self.greet_waiting(registry, now, events);
        }
        if !is_full {
            self.ready.append(&mut self.held);
        }
        for token in std::mem::take(&mut self.ready) {
            let Some(inbound) = self.inbounds.get_mut(&token) else { continue };
            if is_full && inbound.role == InboundRole::Client {
                self.held.push(token);
                continue;
            }
            inbound.ready = false;
            if let Err(end) = self.connection_turn(token, registry, scratch, now, events) {
                self.end(token, &end, registry, events);
            } else if let Some(inbound) = self.inbounds.get_mut(&token) {
                inbound.list(token, &mut self.ready, &mut self.unsent);
            }
        }
        if self.sweep_at <= now {
            self.sweep_at = now + SWEEP_EVERY;
            self.sweep(registry, now, events);
        }
    }

    /// Closes connections that have timed out.
    fn sweep(&mut self, registry: &Registry, now: Instant, events: &mut Vec<Event>) {
        self.inbounds.values_mut().for_each(|inbound| inbound.connection.release_buffers());
        let overdue = |(&token, inbound): (&usize, &mut Inbound)| inbound.is_overdue(now).then_some(token);
        let tokens: Vec<usize> = self.inbounds.iter_mut().filter_map(overdue).collect();
        for token in tokens {
            self.end(token, &End::Silent, registry, events);
        }
    }

    /// Queues a reply. If the client's queue is full, a large reply becomes a request to retry; a client that
    /// reads nothing is disconnected.
    pub(super) fn reply(
        &mut self,
        to: ClientKey,
        answer: &Answer,
        registry: &Registry,
        events: &mut Vec<Event>,
    ) {
        // The client may have disconnected.
        let Ok(token) = usize::try_from(to.0) else { return };
        let Some(inbound) = self.inbounds.get_mut(&token) else { return };
        let mut send = |answer, limit| inbound.connection.send(Kind::Reply, GroupId(0), answer, limit);
        let is_retryable = match answer.reply {
            Reply::Value(_) | Reply::Changes { .. } | Reply::Page(_) => {
                Some(Reply::Refused(RefusalReason::Busy))
            }
            // The write may have taken effect; a retry gets the cached reply.
            Reply::CasFailed { .. } | Reply::Txn { .. } => Some(Reply::Unknown),
            _ => None,
        };
        let is_queued = match is_retryable {
            Some(reply) => {
                send(answer, CLIENT_VALUES_BYTES_MAX)
                    || send(&Answer { reply, ..*answer }, CLIENT_OUT_BYTES_MAX)
            }
            None => send(answer, CLIENT_OUT_BYTES_MAX),
        };
        if is_queued {
            inbound.list(token, &mut self.ready, &mut self.unsent);
        } else {
            let bytes = inbound.connection.waiting_bytes();
            self.end(token, &End::Unread { bytes }, registry, events);
        }
    }

    /// Queues vitals for a client that has asked for them and reads its replies.
    pub(super) fn send_vitals(&mut self, to: ClientKey, vitals: Vitals) {
        let Ok(token) = usize::try_from(to.0) else { return };
        let Some(inbound) = self.inbounds.get_mut(&token) else { return };
        if inbound.wants_vitals && !inbound.is_paused() {
            let _queued = inbound.connection.send(Kind::Pong, GroupId(0), &vitals, CLIENT_OUT_BYTES_MAX);
            inbound.list(token, &mut self.ready, &mut self.unsent);
        }
    }

    /// Writes queued output. A blocked socket raises an event when it is writable again.
    pub(super) fn flush(&mut self, registry: &Registry, events: &mut Vec<Event>) {
        for token in std::mem::take(&mut self.unsent) {
            let Some(inbound) = self.inbounds.get_mut(&token) else { continue };
            let flushed = inbound.connection.flush();
            // Clear this last, so that a blocked connection is not listed again before its event.
            inbound.unsent = false;
            inbound.list_ready(token, &mut self.ready);
            if let Err(end) = flushed {
                self.end(token, &end, registry, events);
            }
        }
    }

    /// Whether any connection has unread input, including those that were held back.
    pub(super) fn has_work(&self, is_full: bool) -> bool {
        !self.ready.is_empty() || (!is_full && !self.held.is_empty())
    }

    fn connection_turn(
        &mut self,
        token: usize,
        registry: &Registry,
        scratch: &mut [u8; READ_BYTES],
        now: Instant,
        events: &mut Vec<Event>,
    ) -> Result<(), End> {
        let Some(inbound) = self.inbounds.get_mut(&token) else { return Ok(()) };
        if inbound.is_paused() {
            return Ok(());
        }
        match inbound.role {
            InboundRole::Leaving => inbound.connection.discard(scratch),
            InboundRole::Unidentified => {
                inbound.connection.read_turn(scratch)?;
                match inbound.connection.next_message() {
                    Some(message) => self.greet(token, &message, registry, now, events),
                    None => Ok(()),
                }
            }
            InboundRole::Client => {
                inbound.connection.read_turn(scratch)?;
                inbound.take_requests(ClientKey(token as u64), events)
            }
            InboundRole::Peer(from) => {
                inbound.connection.read_turn(scratch)?;
                inbound.take_peer_messages(from, now, events)
            }
        }
    }

    fn greet(
        &mut self,
        token: usize,
        message: &Message,
        registry: &Registry,
        now: Instant,
        events: &mut Vec<Event>,
    ) -> Result<(), End> {
        if message.kind != Kind::Hello {
            return Err(End::Kind(message.kind));
        }
        let hello: Hello = body(message)?;
        let Some(inbound) = self.inbounds.get_mut(&token) else { return Ok(()) };
        // Before admission, which records a new peer's identity on disk.
        if let (Some(tls), Role::Peer { from, .. }) = (&self.tls, hello.role) {
            let refused =
                |error| End::Handshake(format!("its certificate is not that of peer {from}: {error}"));
            tls.expect_peer(inbound.connection.stream(), from).map_err(refused)?;
        }
        let answer = match (hello.role, &self.gate) {
            (Role::Client, ClientGate::Holding) => {
                self.waiting.insert(token, message.clone());
                return Ok(());
            }
            // The one refusal after which clients of all releases try again. Newer ones also read the reason.
            (Role::Client, ClientGate::Closed(reason)) => {
                return inbound.refuse(&HandshakeRefusal::Full, GroupId(0), Some(reason), now);
            }
            _ => self.admission.admit(&hello, InitialState(message.group.0), self.clients),
        };
        inbound.awaits_welcome = hello.role != Role::Client
            && answer == Err(HandshakeRefusal::Full)
            && self.admission.known_peers.is_writing();
        if inbound.awaits_welcome {
            self.waiting.insert(token, message.clone());
            return Ok(());
        }
        // See `link.rs` for the extensions.
        let (remote, is_extended) = (inbound.connection.remote(), message.group != GroupId(0));
        if let Err(refusal) = answer {
            // Rejected peers reconnect many times per second, so log each reason once.
            let role = match hello.role {
                Role::Client => "client".to_owned(),
                Role::Peer { from, .. } => from.to_string(),
            };
            let reason = format!("this node {refusal}");
            if self.refused.is_new(format!("{role}: {reason}")) {
                warn!(%remote, %role, %reason, "handshake refused");
            }
            let initial = if is_extended { self.admission.initial.0 } else { 0 };
            return inbound.refuse(&refusal, GroupId(initial), None, now);
        }
        let _queued =
            inbound.connection.send(Kind::Welcome, GroupId(0), &self.admission.welcome, CLIENT_OUT_BYTES_MAX);
        inbound.since = now;
        match hello.role {
            Role::Client => {
                inbound.connection.set_keepalive()?;
                inbound.role = InboundRole::Client;
                inbound.wants_vitals = message.group == WANTS_VITALS;
                self.clients += 1;
                debug!(%remote, "client connected");
            }
            Role::Peer { from, .. } => {
                if is_extended {
                    let mark = self.admission.marks.mark_of(from);
                    let _queued =
                        inbound.connection.send(Kind::Pong, GroupId(0), &mark, CLIENT_OUT_BYTES_MAX);
                    let voters = &self.admission.voters;
                    let _queued =
                        inbound.connection.send(Kind::Pong, GroupId(0), voters, CLIENT_OUT_BYTES_MAX);
                }
                inbound.role = InboundRole::Peer(from);
                info!(%remote, peer = %from, "peer connected");
                events.push(Event::PeerConnected { from, address: hello.address });
                if let Some(old) = self.peers.insert(from, token) {
                    self.end(old, &End::Replaced, registry, events);
                }
            }
        }
        Ok(())
    }

    fn end(&mut self, token: usize, end: &End, registry: &Registry, events: &mut Vec<Event>) {
        let Some(inbound) = self.inbounds.remove(&token) else { return };
        self.waiting.remove(&token);
        let remote = inbound.connection.remote();
        match inbound.role {
            InboundRole::Leaving => debug!(%remote, reason = %end, "refused connection ended"),
            InboundRole::Unidentified if matches!(end, End::Closed) => {
                debug!(%remote, "connection ended unused");
            }
            // Log each host's reason once.
            InboundRole::Unidentified if self.refused.is_new(format!("{}: {end}", remote.ip())) => {
                warn!(%remote, reason = %end, "unidentified connection ended");
            }
            InboundRole::Unidentified => {
                debug!(%remote, reason = %end, "unidentified connection ended again");
            }
            InboundRole::Client => {
                self.clients -= 1;
                events.push(Event::ClientGone(ClientKey(token as u64)));
                match end {
                    End::Closed | End::Io(_) => debug!(%remote, reason = %end, "client gone"),
                    _ => warn!(%remote, reason = %end, "client's connection ended"),
                }
            }
            InboundRole::Peer(from) => {
                if self.peers.get(&from) == Some(&token) {
                    self.peers.remove(&from);
                    self.admission.connected.remove(&from);
                    events.push(Event::PeerGone(from));
                }
                if matches!(end, End::Closed | End::Io(_)) {
                    events.push(Event::PeerClosed(from));
                }
                match end {
                    End::Closed | End::Replaced | End::Io(_) => {
                        info!(%remote, peer = %from, reason = %end, "peer gone");
                    }
                    _ => warn!(%remote, peer = %from, reason = %end, "peer's connection ended"),
                }
            }
        }
        inbound.connection.close(registry);
    }
}
