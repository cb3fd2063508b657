//! A blocking connection to one node: a handshake, then one request at a time. All input is validated, and
//! problems become a [`LinkError`].

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};

use crate::error::{LinkError, Quarantined};
use crate::mutant::mutant;
use crate::tls::{self, ClientTls, Stream};
use crate::wire::{
    Answer, ClusterId, FrameBuilder, FrameReader, GroupId, HandshakeRefusal, Hello, Kind, Message, NodeId,
    Request, Role, Vitals, WANTS_VITALS, Welcome, decode,
};

/// Bytes read from the socket at a time: most replies fit.
const READ_BYTES: usize = 16 << 10;

/// The shortest socket timeout; zero would mean none.
const TIMEOUT_MIN: Duration = Duration::from_micros(1);

/// A connection that has completed its handshake.
#[derive(Debug)]
pub(crate) struct Link {
    /// The dialled address.
    pub(crate) address: String,
    /// The connected node.
    pub(crate) node: NodeId,
    /// Those that came last during the latest call.
    pub(crate) vitals: Option<Vitals>,
    stream: Stream<TcpStream>,
    reader: FrameReader,
    /// Unprocessed messages from the last read, in order.
    inbox: VecDeque<Message>,
}

/// The identity that the handshake must report.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Expect {
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) node: Option<NodeId>,
}

/// Why a call has no answer, and whether the node may have received it all the same.
#[derive(Debug)]
pub(crate) enum CallError {
    /// Not one byte was handed to the socket: the node cannot have it.
    NotSent(LinkError),
    /// The request may have been sent. The connection must not be reused.
    Lost(LinkError),
}

impl Link {
    /// Connects and shakes hands within `timeout`.
    pub(crate) fn dial(
        address: &str,
        expect: Expect,
        timeout: Duration,
    ) -> Result<(Link, Welcome), LinkError> {
        let deadline = Instant::now() + timeout;
        let stream = connect(address, deadline, timeout)?;
        stream.set_nodelay(true).map_err(LinkError::Connect)?;
        let stream = Stream::client(stream, ClientTls::installed().as_ref()).map_err(LinkError::Io)?;
        let mut link = Link {
            address: address.to_owned(),
            node: NodeId(0),
            vitals: None,
            stream,
            reader: FrameReader::new(),
            inbox: VecDeque::new(),
        };
        let hello = Hello::new(expect.cluster, Role::Client);
        link.write(&FrameBuilder::single(Kind::Hello, WANTS_VITALS, &hello), deadline, timeout)?;
        let message = link.next_message(deadline, timeout, deadline)?;
        // A quarantined node follows its refusal with the real reason.
        if let (Kind::Refused, Some(reason)) = (message.kind, link.inbox.front()) {
            return Err(LinkError::Connect(io::Error::other(Quarantined(decode(&reason.body)?))));
        }
        let welcome = welcome_of(message.kind, &message.body)?;
        check(&welcome, expect, &link.stream)?;
        link.node = welcome.node;
        Ok((link, welcome))
    }

    /// Whether the connection still appears open. Sending a write on a closed one would needlessly make its
    /// outcome unknown.
    pub(crate) fn is_open(&self) -> bool {
        let (socket, mut byte) = (self.stream.socket(), [0]);
        if socket.set_nonblocking(true).is_err() {
            return false;
        }
        let open = match socket.peek(&mut byte) {
            Ok(count) => count > 0,
            Err(error) => error.kind() == ErrorKind::WouldBlock,
        };
        open && socket.set_nonblocking(false).is_ok()
    }

    /// Sends a request and waits for its reply, skipping late replies to earlier ones. A reply that starts
    /// within `timeout` and keeps arriving may take until `end`, and so may one for which the node keeps sending vitals.
    pub(crate) fn call(
        &mut self,
        request: &Request,
        group: GroupId,
        timeout: Duration,
        end: Instant,
    ) -> Result<Answer, CallError> {
        self.vitals = None;
        if timeout.is_zero() {
            return Err(CallError::NotSent(LinkError::Timeout(timeout)));
        }
        let deadline = Instant::now() + timeout;
        let frame = FrameBuilder::single(Kind::Request, group, request);
        // Conservatively treat even a partial write as possibly received.
        self.write(&frame, deadline, timeout).map_err(CallError::Lost)?;
        self.answer_to(request.id, deadline, timeout, end).map_err(|error| match error {
            LinkError::Timeout(_) if self.vitals.is_some() => {
                CallError::Lost(LinkError::Timeout(timeout + deadline.elapsed()))
            }
            error => CallError::Lost(error),
        })
    }

    fn answer_to(
        &mut self,
        id: u64,
        mut deadline: Instant,
        timeout: Duration,
        end: Instant,
    ) -> Result<Answer, LinkError> {
        loop {
            let message = self.next_message(deadline, timeout, end)?;
            match message.kind {
                Kind::Reply => {}
                Kind::Refused => return Err(LinkError::Refused(decode::<HandshakeRefusal>(&message.body)?)),
                Kind::Ping => continue,
                Kind::Pong => {
                    if let Some(vitals) = Vitals::of_pong(&message.body) {
                        self.vitals = Some(vitals);
                        deadline = deadline.max(end.min(Instant::now() + timeout));
                    }
                    continue;
                }
                other => return Err(LinkError::Protocol(format!("expected a reply, got {other:?}"))),
            }
            let answer: Answer = decode(&message.body)?;
            if answer.node != self.node {
                return Err(LinkError::WrongNode { found: answer.node, expected: self.node });
            }
            if answer.id == id || mutant("late-reply-answers-next-request") {
                return Ok(answer);
            }
        }
    }

    /// Reads a message. It must start before `deadline`, have no gap longer than `timeout`, and finish before
    /// `end`.
    fn next_message(
        &mut self,
        mut deadline: Instant,
        timeout: Duration,
        end: Instant,
    ) -> Result<Message, LinkError> {
        let mut bytes = [0; READ_BYTES];
        loop {
            if let Some(message) = self.inbox.pop_front() {
                return Ok(message);
            }
            // Read once even after the deadline, in case this process was paused.
            let left = time_until(deadline);
            self.stream
                .socket()
                .set_read_timeout(Some(left.unwrap_or(TIMEOUT_MIN)))
                .map_err(LinkError::Io)?;
            match self.stream.read(&mut bytes) {
                Ok(0) => return Err(LinkError::Closed),
                Ok(count) if self.node == NodeId(0) => self.reader.feed(not_an_alert(&bytes[..count])?),
                Ok(count) => self.reader.feed(&bytes[..count]),
                Err(error) if is_transient(&error) && left.is_none() => {
                    return Err(LinkError::Timeout(timeout));
                }
                Err(error) if is_transient(&error) => continue,
                Err(error) => return Err(ended(error)),
            }
            while let Some(messages) = self.reader.next_frame()? {
                self.inbox.extend(messages);
            }
            if self.inbox.is_empty() {
                // A large reply is arriving, and a retry would only restart it.
                deadline = deadline.max(end.min(Instant::now() + timeout));
            }
        }
    }

    fn write(&mut self, mut bytes: &[u8], deadline: Instant, timeout: Duration) -> Result<(), LinkError> {
        while !bytes.is_empty() {
            let left = time_until(deadline).ok_or(LinkError::Timeout(timeout))?;
            self.stream.socket().set_write_timeout(Some(left)).map_err(LinkError::Io)?;
            match self.stream.write(bytes) {
                Ok(0) => return Err(LinkError::Closed),
                Ok(count) => bytes = &bytes[count..],
                Err(error) if is_transient(&error) => {}
                Err(error) => return Err(ended(error)),
            }
        }
        Ok(())
    }
}

fn connect(address: &str, deadline: Instant, timeout: Duration) -> Result<TcpStream, LinkError> {
    let mut last = LinkError::Connect(io::Error::new(ErrorKind::NotFound, "the name has no address"));
    let mut untried = address.to_socket_addrs().map_err(LinkError::Connect)?.collect::<VecDeque<_>>();
    while let Some(resolved) = untried.pop_front() {
        let left = time_until(deadline).ok_or(LinkError::Timeout(timeout))?;
        // Share the time, so that one silent address does not use all of it.
        let parts = u32::try_from(untried.len()).unwrap_or(u32::MAX).saturating_add(1);
        match TcpStream::connect_timeout(&resolved, (left / parts).max(TIMEOUT_MIN)) {
            Ok(stream) => return Ok(stream),
            Err(error) if error.kind() == ErrorKind::TimedOut => last = LinkError::Timeout(timeout),
            Err(error) => last = LinkError::Connect(error),
        }
    }
    Err(last)
}

pub(crate) fn welcome_of(kind: Kind, body: &[u8]) -> Result<Welcome, LinkError> {
    match kind {
        Kind::Welcome => Ok(decode(body)?),
        Kind::Refused => Err(LinkError::Refused(decode(body)?)),
        other => Err(LinkError::Protocol(format!("expected a welcome, got {other:?}"))),
    }
}

/// Recognizes a TLS node's answer to a plain handshake.
pub(crate) fn not_an_alert(bytes: &[u8]) -> Result<&[u8], LinkError> {
    match bytes {
        [0x15, 3, 3, 0, 2, _, _] => Err(LinkError::Io(io::Error::other(tls::Required))),
        _ => Ok(bytes),
    }
}

pub(crate) fn check<S>(welcome: &Welcome, expect: Expect, stream: &Stream<S>) -> Result<(), LinkError> {
    stream.expect_node(welcome.node).map_err(LinkError::Io)?;
    if let Some(expected) = expect.cluster.filter(|&expected| expected != welcome.cluster) {
        return Err(LinkError::WrongCluster { found: welcome.cluster, expected });
    }
    if let Some(expected) = expect.node.filter(|&expected| expected != welcome.node) {
        return Err(LinkError::WrongNode { found: welcome.node, expected });
    }
    if welcome.owners.is_empty() || u32::try_from(welcome.owners.len()).is_err() {
        return Err(LinkError::Protocol(format!("a cluster of {} shards", welcome.owners.len())));
    }
    Ok(())
}

/// Time until `deadline`, or `None` if it has passed.
fn time_until(deadline: Instant) -> Option<Duration> {
    let left = deadline.saturating_duration_since(Instant::now());
    (left >= TIMEOUT_MIN).then_some(left)
}

/// Whether the error is a socket timeout or an interruption.
fn is_transient(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted)
}

pub(crate) fn ended(error: io::Error) -> LinkError {
    match error.kind() {
        ErrorKind::ConnectionReset | ErrorKind::ConnectionAborted | ErrorKind::BrokenPipe => {
            LinkError::Closed
        }
        _ => LinkError::Io(error),
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    /// The client may have been paused past its deadline.
    #[test]
    fn a_reply_that_has_arrived_is_accepted_after_the_deadline() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut node, _) = listener.accept().unwrap();
        node.write_all(&FrameBuilder::single(Kind::Pong, GroupId(0), &())).unwrap();
        assert_eq!(stream.peek(&mut [0]).unwrap(), 1, "the reply has arrived");
        let mut link = Link {
            address: String::new(),
            node: NodeId(1),
            vitals: None,
            stream: Stream::client(stream, None).unwrap(),
            reader: FrameReader::new(),
            inbox: VecDeque::new(),
        };
        let (expired, timeout) = (Instant::now(), Duration::from_millis(1));
        assert_eq!(link.next_message(expired, timeout, expired).unwrap().kind, Kind::Pong);
        assert!(matches!(link.next_message(expired, timeout, expired), Err(LinkError::Timeout(_))));
    }
}
