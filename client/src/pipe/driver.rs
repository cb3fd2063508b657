//! Connects a [`Core`] to sockets and the clock.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, ToSocketAddrs};
use std::time::{Duration, Instant};

use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};

use super::core::{Core, Effect};
use super::links::LinkId;
use super::ops::{Done, Operation};
use crate::affinity::Affinity;
use crate::config::ClientConfig;
use crate::error::{ClientError, LinkError};
use crate::link::{Expect, check, ended, not_an_alert, welcome_of};
use crate::tls::{ClientTls, Stream};
use crate::wire::{
    FrameReader, FrameWriter, HandshakeRefusal, Hello, Kind, Role, Vitals, WANTS_VITALS, Welcome, decode,
};

/// Timer resolution, equal to the initial backoff.
const TICK: Duration = Duration::from_millis(5);
/// One read from a socket: some hundred answers.
const READ_BYTES: usize = 256 << 10;
/// Maximum connections per node, which accepts 400 in total.
const CONNECTIONS_MAX: usize = 64;

/// A client that carries many operations at a time over few connections, from the thread that calls it.
/// Retries can reorder them. Each result carries the token with which its operation was submitted.
///
/// ```no_run
/// # use std::time::Duration;
/// # use ordeal_client::{ClientConfig, Operation, Pipeline, wire::WriteOp};
/// let mut pipeline = Pipeline::new(ClientConfig::new(["127.0.0.1:7101"]), 1)?;
/// for token in 0..100 {
///     let operation = Operation::Write { key: vec![b'k'], op: WriteOp::Append(vec![b'v']) };
///     pipeline.submit(token, operation).expect("far below the limit");
/// }
/// while pipeline.in_flight() > 0 {
///     pipeline.turn(Duration::from_millis(100))?;
///     while let Some(done) = pipeline.done() {
///         println!("{}: {:?}", done.token, done.outcome);
///     }
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Pipeline {
    core: Core,
    pub(crate) affinity: Affinity,
    poll: Poll,
    events: Events,
    sockets: BTreeMap<LinkId, Socket>,
    scratch: Box<[u8]>,
    ticked: Instant,
}

#[derive(Debug)]
struct Socket {
    stream: Stream<TcpStream>,
    /// The dialled address.
    address: String,
    /// Other addresses of the same name.
    untried: VecDeque<SocketAddr>,
    expect: Expect,
    state: State,
    reader: FrameReader,
    hello: FrameWriter,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Connecting,
    Greeting,
    Open,
}

/// An event from a socket.
enum Incoming<'a> {
    Welcome(&'a str, Welcome),
    Answer(crate::wire::Answer),
    Vitals(Vitals),
}

impl Pipeline {
    /// Creates a client that lazily opens `connections` (1 to 64) per node.
    ///
    /// # Errors
    /// [`ClientError::Config`] if the configuration is invalid or no descriptor is available.
    pub fn new(config: ClientConfig, connections: usize) -> Result<Pipeline, ClientError> {
        config.check()?;
        if !(1..=CONNECTIONS_MAX).contains(&connections) {
            return Err(ClientError::Config(format!(
                "{connections} connections per node, expected 1 to {CONNECTIONS_MAX}"
            )));
        }
        let poll = Poll::new().map_err(|error| ClientError::Config(format!("event queue: {error}")))?;
        let now = Instant::now();
        Ok(Pipeline {
            affinity: Affinity::new(&config),
            core: Core::new(config, connections, now),
            poll,
            events: Events::with_capacity(256),
            sockets: BTreeMap::new(),
            scratch: vec![0; READ_BYTES].into_boxed_slice(),
            ticked: now,
        })
    }

    /// Queues an operation for the next [`Pipeline::turn`]. Its result carries `token`.
    ///
    /// # Errors
    /// Returns the operation if half of [`OPERATIONS_MAX`](super::OPERATIONS_MAX) are pending; the rest is
    /// reserved for sessions.
    ///
    /// # Panics
    /// If a key or value exceeds the protocol's limit.
    pub fn submit(&mut self, token: u64, operation: Operation) -> Result<(), Operation> {
        operation.check();
        self.core.submit(Instant::now(), token, operation)
    }

    /// How many operations are in progress.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.core.in_flight()
    }

    /// The next outcome.
    pub fn done(&mut self) -> Option<Done> {
        self.core.done()
    }

    /// Sends queued requests, waits up to `timeout` for events, and processes them.
    ///
    /// # Errors
    /// If polling fails. Connection errors appear in the operations' outcomes.
    pub fn turn(&mut self, timeout: Duration) -> io::Result<()> {
        self.perform(Instant::now());
        let until = self.ticked + TICK;
        let wait = timeout.min(until.saturating_duration_since(Instant::now()));
        match self.poll.poll(&mut self.events, Some(wait)) {
            Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
            Ok(()) | Err(_) => {}
        }
        let now = Instant::now();
        let ready = |event: &mio::event::Event| {
            (LinkId(event.token().0 as u64), event.is_read_closed() || event.is_error())
        };
        let ready: Vec<(LinkId, bool)> = self.events.iter().map(ready).collect();
        for (link, is_closing) in ready {
            self.handle_event(now, link, is_closing);
        }
        if now >= until {
            self.ticked = now;
            self.core.tick(now);
        }
        self.perform(now);
        Ok(())
    }

    /// Executes the core's effects.
    fn perform(&mut self, now: Instant) {
        loop {
            while let Some(effect) = self.core.effect() {
                match effect {
                    Effect::Dial { link, address, node } => {
                        let cluster = self.affinity.named();
                        if let Err(error) = self.dial(link, &address, Expect { cluster, node }) {
                            self.core.broken(now, link, &error);
                        }
                    }
                    Effect::Hangup { link } => {
                        if let Some(mut socket) = self.sockets.remove(&link) {
                            // The socket is being closed anyway.
                            drop(self.poll.registry().deregister(socket.stream.socket_mut()));
                            drop(socket.stream.socket().shutdown(Shutdown::Both));
                        }
                    }
                }
            }
            let Some(link) = self.core.dirty() else { return };
            self.flush(now, link);
        }
    }

    /// Writes as much of a link's output as the socket accepts.
    fn flush(&mut self, now: Instant, link: LinkId) {
        let Some(writer) = self.core.writer(link) else { return };
        let Some(socket) = self.sockets.get_mut(&link) else { return };
        if let Err(error) = socket.write(writer) {
            self.core.broken(now, link, &error);
        }
    }

    fn dial(&mut self, link: LinkId, address: &str, expect: Expect) -> Result<(), LinkError> {
        let mut untried: VecDeque<SocketAddr> =
            address.to_socket_addrs().map_err(LinkError::Connect)?.collect();
        // Rotate, so that a silent address is not always tried first.
        let first = link.0 % untried.len().max(1) as u64;
        untried.rotate_left(usize::try_from(first).expect("less than a list's length"));
        let stream = connect(&mut untried)?;
        let stream = Stream::client(stream, ClientTls::installed().as_ref()).map_err(LinkError::Io)?;
        let mut socket = Socket {
            stream,
            address: address.to_owned(),
            untried,
            expect,
            state: State::Connecting,
            reader: FrameReader::new(),
            hello: FrameWriter::new(),
        };
        self.register(link, socket.stream.socket_mut())?;
        self.sockets.insert(link, socket);
        Ok(())
    }

    fn register(&self, link: LinkId, stream: &mut TcpStream) -> Result<(), LinkError> {
        let token = Token(usize::try_from(link.0).expect("64 bits"));
        let interest = Interest::READABLE | Interest::WRITABLE;
        self.poll.registry().register(stream, token, interest).map_err(LinkError::Io)
    }

    /// Handles a readiness event.
    fn handle_event(&mut self, now: Instant, link: LinkId, is_closing: bool) {
        let Some(socket) = self.sockets.get_mut(&link) else { return };
        if socket.state == State::Connecting {
            match socket.connected() {
                Ok(true) => {}
                Ok(false) => return,
                Err(error) => match connect(&mut socket.untried) {
                    Ok(mut stream) => {
                        let registered = self.register(link, &mut stream);
                        let socket = self.sockets.get_mut(&link).expect("checked above");
                        *socket.stream.socket_mut() = stream;
                        if let Err(error) = registered {
                            self.core.broken(now, link, &error);
                        }
                        return;
                    }
                    Err(_) => return self.core.broken(now, link, &error),
                },
            }
        }
        let Some(socket) = self.sockets.get_mut(&link) else { return };
        let (core, affinity) = (&mut self.core, &mut self.affinity);
        let mut handle = |incoming: Incoming<'_>| {
            match incoming {
                Incoming::Welcome(address, welcome) => {
                    affinity.admit(address, &welcome, core.deadline)?;
                    core.on_welcome(now, link, &welcome);
                }
                Incoming::Vitals(vitals) => core.on_vitals(now, link, vitals),
                Incoming::Answer(answer) => core.answered(now, link, answer),
            }
            Ok(())
        };
        if let Err(error) = socket.read(&mut self.scratch, is_closing, &mut handle) {
            return self.core.broken(now, link, &error);
        }
        if socket.reader.has_partial_frame() {
            self.core.receiving(now, link);
        }
        self.flush(now, link);
    }
}

impl Socket {
    /// Whether the connection is established. If so, queues the handshake.
    fn connected(&mut self) -> Result<bool, LinkError> {
        if let Some(error) = self.stream.socket().take_error().map_err(LinkError::Connect)? {
            return Err(LinkError::Connect(error));
        }
        match self.stream.socket().peer_addr() {
            Ok(_) => {}
            Err(error) if error.kind() == ErrorKind::NotConnected => return Ok(false),
            Err(error) => return Err(LinkError::Connect(error)),
        }
        self.stream.socket().set_nodelay(true).map_err(LinkError::Connect)?;
        let hello = Hello::new(self.expect.cluster, Role::Client);
        let queued = self.hello.push(Kind::Hello, WANTS_VITALS, &hello, usize::MAX);
        assert!(queued, "there is no limit");
        write(&mut self.stream, &mut self.hello)?;
        self.state = State::Greeting;
        Ok(true)
    }

    /// Reads the available input, to the end of the stream if it `is_closing`.
    fn read(
        &mut self,
        scratch: &mut [u8],
        is_closing: bool,
        handle: &mut impl FnMut(Incoming<'_>) -> Result<(), LinkError>,
    ) -> Result<(), LinkError> {
        loop {
            match self.stream.read(scratch) {
                Ok(0) => return Err(LinkError::Closed),
                Ok(count) => {
                    let bytes = &scratch[..count];
                    self.reader.feed(if self.state == State::Open { bytes } else { not_an_alert(bytes)? });
                    self.receive(handle)?;
                    if count < scratch.len() && self.stream.is_drained() && !is_closing {
                        // The socket is drained. Further data or a later close raises a new event (epoll(7)).
                        return Ok(());
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(ended(error)),
            }
        }
    }

    fn receive(
        &mut self,
        handle: &mut impl FnMut(Incoming<'_>) -> Result<(), LinkError>,
    ) -> Result<(), LinkError> {
        while let Some(messages) = self.reader.next_messages()? {
            for message in messages {
                match (self.state, message.kind) {
                    (State::Connecting | State::Greeting, kind) => {
                        let welcome = welcome_of(kind, message.body)?;
                        check(&welcome, self.expect, &self.stream)?;
                        self.state = State::Open;
                        handle(Incoming::Welcome(&self.address, welcome))?;
                    }
                    (State::Open, Kind::Reply) => handle(Incoming::Answer(decode(message.body)?))?,
                    (State::Open, Kind::Ping) => {}
                    (State::Open, Kind::Pong) => {
                        if let Some(vitals) = Vitals::of_pong(message.body) {
                            handle(Incoming::Vitals(vitals))?;
                        }
                    }
                    (State::Open, Kind::Refused) => {
                        return Err(LinkError::Refused(decode::<HandshakeRefusal>(message.body)?));
                    }
                    (State::Open, other) => {
                        return Err(LinkError::Protocol(format!("expected a reply, got {other:?}")));
                    }
                }
            }
        }
        Ok(())
    }

    /// Writes what is left of the hello, then what the link has to send.
    fn write(&mut self, writer: &mut FrameWriter) -> Result<(), LinkError> {
        match self.state {
            State::Connecting => Ok(()),
            State::Greeting => write(&mut self.stream, &mut self.hello),
            State::Open => write(&mut self.stream, writer),
        }
    }
}

fn write(stream: &mut Stream<TcpStream>, writer: &mut FrameWriter) -> Result<(), LinkError> {
    while writer.waiting_bytes() > 0 {
        match stream.write(writer.sealed()) {
            Ok(0) => return Err(LinkError::Closed),
            Ok(count) => writer.sent(count),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(ended(error)),
        }
    }
    Ok(())
}

/// Starts connecting to the first usable address.
fn connect(untried: &mut VecDeque<SocketAddr>) -> Result<TcpStream, LinkError> {
    let mut last = io::Error::new(ErrorKind::NotFound, "the name has no address");
    while let Some(address) = untried.pop_front() {
        match TcpStream::connect(address) {
            Ok(stream) => return Ok(stream),
            Err(error) => last = error,
        }
    }
    Err(LinkError::Connect(last))
}
