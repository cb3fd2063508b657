//! One inbound connection: its role, the events that its messages become, and its timeouts.

use std::time::Instant;

use ordeal_client::wire::{GroupId, HandshakeRefusal, Kind, Message, NodeId, decode};
use serde::de::DeserializeOwned;
use serde_bytes::ByteBuf;

use super::connection::{Connection, End};
use super::incoming::Event;
use super::limits::{
    CLIENT_OUT_BYTES_MAX, CLIENT_OUT_BYTES_PAUSE, CLIENT_STUCK_MAX, HANDSHAKE_TIMEOUT, PEER_SILENCE_MAX,
    PROGRESS_INTERVAL, REQUESTS_PER_TURN,
};
use crate::engine::ClientKey;
use crate::raft;
use crate::storage::Mark;

#[derive(Debug)]
pub(super) struct Inbound {
    pub(super) connection: Connection,
    pub(super) role: InboundRole,
    /// Whether a peer's hello waits for its answer. What follows it is not read meanwhile.
    pub(super) awaits_welcome: bool,
    /// Whether a client has asked for vitals.
    pub(super) wants_vitals: bool,
    /// Whether it is in the `ready` and `unsent` lists.
    pub(super) ready: bool,
    pub(super) unsent: bool,
    /// Start of the current timeout: the accept, a peer's last message, the refusal, or a client's last
    /// progress.
    pub(super) since: Instant,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum InboundRole {
    Unidentified,
    Client,
    Peer(NodeId),
    Leaving,
}

impl Inbound {
    /// Wraps a connection that has not yet sent its handshake.
    pub(super) fn new(connection: Connection, now: Instant) -> Inbound {
        Inbound {
            connection,
            role: InboundRole::Unidentified,
            awaits_welcome: false,
            wants_vitals: false,
            ready: false,
            unsent: false,
            since: now,
        }
    }

    /// Whether the connection has timed out. Call it periodically.
    pub(super) fn is_overdue(&mut self, now: Instant) -> bool {
        let limit = match self.role {
            InboundRole::Unidentified | InboundRole::Leaving => HANDSHAKE_TIMEOUT,
            InboundRole::Peer(_) => PEER_SILENCE_MAX,
            InboundRole::Client => {
                // A listed connection is waiting for us, not stuck.
                if !self.connection.is_stuck() || self.ready || self.unsent {
                    self.since = now;
                }
                CLIENT_STUCK_MAX
            }
        };
        now.saturating_duration_since(self.since) > limit
    }

    /// Backpressure: we stop reading from a client that does not read its replies.
    pub(super) fn is_paused(&self) -> bool {
        self.awaits_welcome
            || (self.role == InboundRole::Client && self.connection.waiting_bytes() > CLIENT_OUT_BYTES_PAUSE)
    }

    /// Adds the connection to the work lists that apply.
    pub(super) fn list(&mut self, token: usize, ready: &mut Vec<usize>, unsent: &mut Vec<usize>) {
        self.list_ready(token, ready);
        if !self.unsent && self.connection.waiting_bytes() > 0 {
            self.unsent = true;
            unsent.push(token);
        }
    }

    pub(super) fn list_ready(&mut self, token: usize, ready: &mut Vec<usize>) {
        if !self.ready && !self.is_paused() && self.connection.has_work() {
            self.ready = true;
            ready.push(token);
        }
    }

    /// Refuses the handshake. A `reason` follows in the same frame, where older clients ignore it.
    pub(super) fn refuse(
        &mut self,
        refusal: &HandshakeRefusal,
        group: GroupId,
        reason: Option<&str>,
        now: Instant,
    ) -> Result<(), End> {
        // The queue is still empty, so both fit.
        let _queued = self.connection.send(Kind::Refused, group, refusal, CLIENT_OUT_BYTES_MAX);
        if let Some(reason) = reason {
            let _queued = self.connection.send(Kind::Pong, GroupId(0), reason, CLIENT_OUT_BYTES_MAX);
        }
        self.connection.flush()?;
        self.connection.close_our_side();
        (self.role, self.since) = (InboundRole::Leaving, now);
        Ok(())
    }

    pub(super) fn take_requests(&mut self, from: ClientKey, events: &mut Vec<Event>) -> Result<(), End> {
        for _ in 0..REQUESTS_PER_TURN {
            let Some(message) = self.connection.next_message() else { return Ok(()) };
            match message.kind {
                Kind::Request => events.push(Event::Request { from, request: body(&message)? }),
                Kind::Ping => self.pong(),
                kind => return Err(End::Kind(kind)),
            }
        }
        Ok(())
    }

    pub(super) fn take_peer_messages(
        &mut self,
        from: NodeId,
        now: Instant,
        events: &mut Vec<Event>,
    ) -> Result<(), End> {
        while let Some(header) = self.connection.next_message() {
            self.since = now;
            if header.kind == Kind::Ping {
                // Older releases send no body.
                let mark = decode::<Option<Mark>>(&header.body).ok().flatten();
                events.extend(mark.map(|mark| Event::Mark { from, mark }));
                self.pong();
                continue;
            }
            if header.kind == Kind::Beat {
                body::<()>(&header)?;
                events.push(Event::NodeHeartbeat(from));
                continue;
            }
            if header.kind == Kind::Move {
                events.push(Event::Migration {
                    from,
                    group: header.group,
                    envelope: Box::new(body(&header)?),
                });
                continue;
            }
            if header.kind == Kind::Control {
                let command: ByteBuf = body(&header)?;
                events.push(Event::Control(command.into_vec().into()));
                continue;
            }
            if (header.kind as u8) < Kind::RequestVote as u8 {
                return Err(End::Kind(header.kind));
            }
            let is_coalesced = match header.kind {
                Kind::Heartbeats => Some(Kind::Heartbeat),
                Kind::HeartbeatReplies => Some(Kind::HeartbeatReply),
                _ => None,
            };
            if let Some(kind) = is_coalesced {
                take_heartbeats(from, &header, kind, events)?;
                continue;
            }
            let message: raft::Message = body(&header)?;
            if message.kind() != header.kind {
                return Err(End::Header { header: header.kind, body: message.kind() });
            }
            events.push(Event::Peer { from, group: header.group, message });
        }
        // Acknowledge the progress of a large message, or its sender would time out and start over.
        if self.connection.is_receiving() && now.saturating_duration_since(self.since) >= PROGRESS_INTERVAL {
            // After a damaged length, every later heartbeat would pass for progress.
            self.connection.check_partial_frame()?;
            self.since = now;
            self.pong();
            events.push(Event::LongMessage(from));
        }
        Ok(())
    }

    fn pong(&mut self) {
        // If the queue is full, the queued replies also show that we are alive.
        let _queued = self.connection.send(Kind::Pong, GroupId(0), &(), CLIENT_OUT_BYTES_MAX);
    }
}

pub(super) fn body<T: DeserializeOwned>(message: &Message) -> Result<T, End> {
    decode(&message.body).map_err(|error| End::Body { kind: message.kind, error })
}

/// Unpacks the coalesced heartbeats of several groups, rejecting any other message.
fn take_heartbeats(from: NodeId, header: &Message, kind: Kind, events: &mut Vec<Event>) -> Result<(), End> {
    let heartbeats: Vec<(GroupId, raft::Message)> = body(header)?;
    for (group, message) in heartbeats {
        if message.kind() != kind {
            return Err(End::Header { header: header.kind, body: message.kind() });
        }
        events.push(Event::Peer { from, group, message });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::net::{TcpListener, TcpStream};

    use mio::{Events, Poll, Token};
    use ordeal_client::tls::Stream;

    use super::super::limits::READ_BYTES;
    use super::*;

    /// Runs `action` on a connection `times` times, and returns whether the client is overdue long
    /// afterwards.
    fn is_dropped(times: u32, action: impl Fn(&mut Inbound, &mut TcpStream, &mut Poll)) -> bool {
        let (listener, mut poll) = (TcpListener::bind("127.0.0.1:0").unwrap(), Poll::new().unwrap());
        let mut theirs = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (ours, remote) = listener.accept().unwrap();
        ours.set_nonblocking(true).unwrap();
        let connection = Connection::new(
            Stream::server(mio::net::TcpStream::from_std(ours), None).unwrap(),
            remote,
            poll.registry(),
            Token(0),
        );
        let begun = Instant::now();
        let mut inbound = Inbound { role: InboundRole::Client, ..Inbound::new(connection.unwrap(), begun) };
        (0..3).any(|step| {
            if step < times {
                action(&mut inbound, &mut theirs, &mut poll);
            }
            inbound.is_overdue(begun + step * CLIENT_STUCK_MAX)
        })
    }

    fn receive_byte(inbound: &mut Inbound, theirs: &mut TcpStream, poll: &mut Poll) {
        theirs.write_all(&[1]).unwrap();
        let mut events = Events::with_capacity(1);
        while !inbound.connection.has_work() {
            poll.poll(&mut events, None).unwrap();
            events.iter().for_each(|event| inbound.connection.note(event));
        }
        inbound.connection.read_turn(&mut [0; READ_BYTES]).unwrap();
    }

    fn queue_replies(inbound: &mut Inbound, _: &mut TcpStream, _: &mut Poll) {
        let answer = ByteBuf::from(vec![0; 1 << 20]);
        while inbound.connection.waiting_bytes() == 0 {
            assert!(inbound.connection.send(Kind::Reply, GroupId(0), &answer, CLIENT_OUT_BYTES_MAX));
            inbound.connection.flush().unwrap();
        }
    }

    #[test]
    fn a_stuck_client_is_dropped_but_an_idle_or_slow_one_is_not() {
        assert!(is_dropped(1, receive_byte), "in the middle of a frame");
        assert!(is_dropped(1, queue_replies), "the client does not read");
        assert!(!is_dropped(0, receive_byte), "idle");
        assert!(!is_dropped(3, receive_byte), "slow");
        let is_held = is_dropped(1, |inbound, theirs, poll| {
            receive_byte(inbound, theirs, poll);
            inbound.ready = true;
        });
        assert!(!is_held, "the server is the one not reading");
    }
}
