//! The connections that others dial: clients, and peers with what they have to say to us.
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
use ordeal_client::wire::{
    Answer, GroupId, Hello, Kind, Message, NodeId, RefusalReason, Reply, Request, Role, Welcome,
};
use tracing::{debug, info, warn};

use super::connection::{Connection, End};
use super::guest::{Guest, GuestRole, body};
use super::house::House;
use super::limits::{ACCEPTED_MAX, CLIENT_OUT_BYTES_MAX, CLIENT_VALUES_BYTES_MAX, READ_BYTES, SWEEP_EVERY};
use super::told::Told;
use crate::engine::ClientKey;
use crate::mover::Letter;
use crate::raft;
use crate::storage::StorageError;

/// What came in.
#[derive(Debug)]
pub(super) enum Event {
    /// A node of the cluster said something.
    Peer { from: NodeId, group: GroupId, message: raft::Message },
    /// The leader of a group says something to that of another.
    Letter { from: NodeId, group: GroupId, letter: Box<Letter> },
    /// The leader of a group says something to the controller.
    Control(Arc<[u8]>),
    /// A node of the cluster is there.
    Beat(NodeId),
    /// A long message is on its way from this node of the cluster to us, or from us to it.
    LongMessage(NodeId),
    /// A client asks for something.
    Request { from: ClientKey, request: Request },
    /// A client is gone.
    ClientGone(ClientKey),
    /// A node of the cluster has dialled us; it says where it is.
    PeerCame { from: NodeId, address: Option<String> },
    /// A peer closed its connection.
    PeerClosed(NodeId),
    /// A peer has no connection any more, whoever ended it.
    PeerGone(NodeId),
}

/// All accepted connections.
///
/// Invariants: whoever has something to be read and is not paused is in `ready`, or in `held` while the disk has too much to
/// write; whoever has something to be written that the kernel has not refused is in `unsent`; each at most once. So a turn costs
/// what happens in it, however many connections there are.
#[derive(Debug)]
pub(super) struct Incoming {
    house: House,
    /// By token. Tokens grow and are never used twice, and so they name clients for the engine as well.
    guests: BTreeMap<usize, Guest>,
    next_token: usize,
    ready: Vec<usize>,
    held: Vec<usize>,
    unsent: Vec<usize>,
    /// When to look next for those who were silent for too long.
    sweep_at: Instant,
    clients: usize,
    /// The newest connection of each peer.
    peers: BTreeMap<NodeId, usize>,
    /// Who was refused, and why, as far as that was told.
    refused: Told,
}

impl Incoming {
    /// No connections; their tokens are counted from `first_token` on.
    pub(super) fn new(house: House, first_token: usize, now: Instant) -> Self {
        Incoming {
            house,
            guests: BTreeMap::new(),
            next_token: first_token,
            ready: Vec::new(),
            held: Vec::new(),
            unsent: Vec::new(),
            sweep_at: now + SWEEP_EVERY,
            clients: 0,
            peers: BTreeMap::new(),
            refused: Told::default(),
        }
    }

    /// Takes an accepted stream. Where there are too many, whoever has said nothing for the longest time goes.
    pub(super) fn accept(
        &mut self,
        stream: TcpStream,
        remote: SocketAddr,
        registry: &Registry,
        now: Instant,
        events: &mut Vec<Event>,
    ) {
        if self.guests.len() >= ACCEPTED_MAX {
            let is_nobody = |guest: &Guest| matches!(guest.role, GuestRole::Stranger | GuestRole::Leaving);
            let Some((&oldest, _)) = self.guests.iter().find(|(_, guest)| is_nobody(guest)) else {
                warn!(%remote, limit = ACCEPTED_MAX, "connection dropped, there are too many");
                return;
            };
            self.end(oldest, &End::Silent, registry, events);
        }
        let token = self.next_token;
        self.next_token += 1;
        let connection = Connection::new(stream, remote, registry, Token(token))
            .and_then(|connection| connection.set_nodelay().map(|()| connection));
        match connection {
            Ok(connection) => {
                self.guests.insert(token, Guest::new(connection, now));
            }
            Err(error) => debug!(%remote, reason = %error, "connection gone as soon as it came"),
        }
    }

    /// What welcome guests are told from now on.
    pub(super) fn tell(&mut self, welcome: Welcome) {
        self.house.welcome = welcome;
    }

    /// Why the node must end, if it must.
    pub(super) fn failure(&mut self) -> Result<(), StorageError> {
        self.house.failure.take().map_or(Ok(()), Err)
    }

    /// An event came for a connection.
    pub(super) fn note(&mut self, event: &Readiness) {
        let token = event.token().0;
        let Some(guest) = self.guests.get_mut(&token) else { return };
        guest.connection.note(event);
        guest.list(token, &mut self.ready, &mut self.unsent);
    }

    /// Reads what a turn allows from whoever has something to read; not from clients while the disk `is_full`. Members say what it
    /// has to say as well: how far they are, and that they are there.
    pub(super) fn turn(
        &mut self,
        registry: &Registry,
        scratch: &mut [u8; READ_BYTES],
        now: Instant,
        is_full: bool,
        events: &mut Vec<Event>,
    ) {
        if !is_full {
            self.ready.append(&mut self.held);
        }
        for token in std::mem::take(&mut self.ready) {
            let Some(guest) = self.guests.get_mut(&token) else { continue };
            if is_full && guest.role == GuestRole::Client {
                self.held.push(token);
                continue;
            }
            guest.ready = false;
            if let Err(end) = self.guest_turn(token, registry, scratch, now, events) {
                self.end(token, &end, registry, events);
            } else if let Some(guest) = self.guests.get_mut(&token) {
                guest.list(token, &mut self.ready, &mut self.unsent);
            }
        }
        if self.sweep_at <= now {
            self.sweep_at = now + SWEEP_EVERY;
            self.sweep(registry, now, events);
        }
    }

    /// Ends those who were silent for too long.
    fn sweep(&mut self, registry: &Registry, now: Instant, events: &mut Vec<Event>) {
        self.guests.values_mut().for_each(|guest| guest.connection.rest());
        let overdue = |(&token, guest): (&usize, &mut Guest)| guest.is_overdue(now).then_some(token);
        let tokens: Vec<usize> = self.guests.iter_mut().filter_map(overdue).collect();
        for token in tokens {
            self.end(token, &End::Silent, registry, events);
        }
    }

    /// Queues an answer. A client that reads nothing is let go; one that asks for more than its queue holds is told to ask again.
    pub(super) fn reply(
        &mut self,
        to: ClientKey,
        answer: &Answer,
        registry: &Registry,
        events: &mut Vec<Event>,
    ) {
        // A client that is gone waits for nothing.
        let Ok(token) = usize::try_from(to.0) else { return };
        let Some(guest) = self.guests.get_mut(&token) else { return };
        let mut send = |answer, most| guest.connection.send(Kind::Reply, GroupId(0), answer, most);
        let ask_again = match answer.reply {
            Reply::Value(_) | Reply::Changes { .. } => Some(Reply::Refused(RefusalReason::Busy)),
            // It may be done: who asks again is answered from memory.
            Reply::CasFailed { .. } | Reply::Txn { .. } => Some(Reply::Unknown),
            _ => None,
        };
        let is_queued = match ask_again {
            Some(reply) => {
                send(answer, CLIENT_VALUES_BYTES_MAX)
                    || send(&Answer { reply, ..*answer }, CLIENT_OUT_BYTES_MAX)
            }
            None => send(answer, CLIENT_OUT_BYTES_MAX),
        };
        if is_queued {
            guest.list(token, &mut self.ready, &mut self.unsent);
        } else {
            let bytes = guest.connection.waiting_bytes();
            self.end(token, &End::Unread { bytes }, registry, events);
        }
    }

    /// Gives the kernel what it takes. Of what it does not take it says when it will.
    pub(super) fn flush(&mut self, registry: &Registry, events: &mut Vec<Event>) {
        for token in std::mem::take(&mut self.unsent) {
            let Some(guest) = self.guests.get_mut(&token) else { continue };
            let flushed = guest.connection.flush();
            // Only now, so that one which the kernel refused is not listed again before its event.
            guest.unsent = false;
            guest.list_ready(token, &mut self.ready);
            if let Err(end) = flushed {
                self.end(token, &end, registry, events);
            }
        }
    }

    /// Whether there is more to read than a turn allows, also of those who were not read from while the disk was full.
    pub(super) fn has_work(&self, is_full: bool) -> bool {
        !self.ready.is_empty() || (!is_full && !self.held.is_empty())
    }

    fn guest_turn(
        &mut self,
        token: usize,
        registry: &Registry,
        scratch: &mut [u8; READ_BYTES],
        now: Instant,
        events: &mut Vec<Event>,
    ) -> Result<(), End> {
        let Some(guest) = self.guests.get_mut(&token) else { return Ok(()) };
        if guest.is_paused() {
            return Ok(());
        }
        match guest.role {
            GuestRole::Leaving => guest.connection.discard(scratch),
            GuestRole::Stranger => {
                guest.connection.read_turn(scratch)?;
                match guest.connection.next_message() {
                    Some(message) => self.greet(token, &message, registry, now, events),
                    None => Ok(()),
                }
            }
            GuestRole::Client => {
                guest.connection.read_turn(scratch)?;
                guest.take_requests(ClientKey(token as u64), events)
            }
            GuestRole::Peer(from) => {
                guest.connection.read_turn(scratch)?;
                guest.take_peer_messages(from, now, events)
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
        let answer = self.house.admit(&hello, self.clients);
        let Some(guest) = self.guests.get_mut(&token) else { return Ok(()) };
        let remote = guest.connection.remote();
        if let Err(refusal) = answer {
            // Who is refused comes again, many times a second: each reason is told once.
            let role = match hello.role {
                Role::Client => "client".to_owned(),
                Role::Peer { from, .. } => from.to_string(),
            };
            let reason = format!("this node {refusal}");
            if self.refused.is_news(format!("{role}: {reason}")) {
                warn!(%remote, %role, %reason, "handshake refused");
            }
            // A stranger's outbox is empty: it takes a refusal.
            let _queued = guest.connection.send(Kind::Refused, GroupId(0), &refusal, CLIENT_OUT_BYTES_MAX);
            guest.connection.flush()?;
            guest.connection.close_our_side();
            guest.role = GuestRole::Leaving;
            guest.since = now;
            return Ok(());
        }
        let _queued =
            guest.connection.send(Kind::Welcome, GroupId(0), &self.house.welcome, CLIENT_OUT_BYTES_MAX);
        guest.since = now;
        match hello.role {
            Role::Client => {
                guest.connection.set_keepalive()?;
                guest.role = GuestRole::Client;
                self.clients += 1;
                debug!(%remote, "client welcome");
            }
            Role::Peer { from, .. } => {
                guest.role = GuestRole::Peer(from);
                info!(%remote, peer = %from, "peer welcome");
                events.push(Event::PeerCame { from, address: hello.address });
                if let Some(old) = self.peers.insert(from, token) {
                    self.end(old, &End::Replaced, registry, events);
                }
            }
        }
        Ok(())
    }

    fn end(&mut self, token: usize, end: &End, registry: &Registry, events: &mut Vec<Event>) {
        let Some(guest) = self.guests.remove(&token) else { return };
        let remote = guest.connection.remote();
        match guest.role {
            GuestRole::Leaving => debug!(%remote, reason = %end, "refused connection ended"),
            GuestRole::Stranger if matches!(end, End::Closed) => debug!(%remote, "connection ended unused"),
            // As often as they like: each host's reason is told once.
            GuestRole::Stranger if self.refused.is_news(format!("{}: {end}", remote.ip())) => {
                warn!(%remote, reason = %end, "connection of a stranger ended");
            }
            GuestRole::Stranger => debug!(%remote, reason = %end, "connection of a stranger ended again"),
            GuestRole::Client => {
                self.clients -= 1;
                events.push(Event::ClientGone(ClientKey(token as u64)));
                match end {
                    End::Closed | End::Io(_) => debug!(%remote, reason = %end, "client gone"),
                    _ => warn!(%remote, reason = %end, "client's connection ended"),
                }
            }
            GuestRole::Peer(from) => {
                if self.peers.get(&from) == Some(&token) {
                    self.peers.remove(&from);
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
        guest.connection.close(registry);
    }
}
