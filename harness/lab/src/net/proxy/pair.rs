//! An accepted connection and its upstream side.

use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::time::Instant;

use mio::net::TcpStream;
use nix::sys::socket::{setsockopt, sockopt};

use super::frames::FrameFaults;
use super::pipe::Pipe;
use super::pump::{Flow, Pump};
use super::route::{Route, directions_of};
use super::traffic::Direction;
use crate::Impairments;
use crate::net::impairment::ConnectionFault;
use crate::net::nonblocking::try_io;

/// A proxied connection: `near` is the accepted socket and `far` its upstream side.
#[derive(Debug)]
pub(super) struct Pair {
    pub(super) route: Route,
    pub(super) near: TcpStream,
    pub(super) far: Far,
    up: Forwarder,
    down: Forwarder,
}

/// Forwards one direction.
#[derive(Debug)]
enum Forwarder {
    /// Forwards raw bytes.
    Plain(Pump),
    /// Forwards whole frames, and may drop or delay each.
    Framed(Box<Pipe>),
}

/// The upstream side of a connection.
#[derive(Debug)]
pub(super) enum Far {
    /// Not connected yet, because the link was cut when the connection was accepted.
    Waiting,
    /// Not connected yet: a probe that will be forwarded to this address.
    Forwarded(SocketAddr),
    /// Closed without notifying the near side, which is half-open.
    Gone,
    /// A probe from this port, which the proxy echoes itself.
    Echo(u16),
    /// A socket to the node.
    Node {
        stream: TcpStream,
        /// Whether the connection is established.
        connected: bool,
    },
}

/// The state of a connection after it was advanced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Progress {
    /// Waiting for readiness.
    Idle,
    /// More data can be moved at once.
    Again,
    /// Finished.
    Closed,
}

impl Pair {
    pub(super) fn new(route: Route, near: TcpStream, far: Far, is_framed: bool) -> Pair {
        // Disables Nagle's algorithm: the proxy must not add delay of its own.
        let _ = near.set_nodelay(true);
        let [up, down] = directions_of(route).map(|direction| match is_framed {
            true => Forwarder::Framed(Box::new(Pipe::new(direction))),
            false => Forwarder::Plain(Pump::default()),
        });
        Pair { route, near, far, up, down }
    }

    /// Applies each link's impairment to its direction. Framed connections use the fault profile instead.
    pub(super) fn impair(&mut self, impairments: &Impairments) {
        let directions = directions_of(self.route);
        for (direction, forwarder) in directions.into_iter().zip([&mut self.up, &mut self.down]) {
            if let (Direction::Peers(link), Forwarder::Plain(pump)) = (direction, forwarder) {
                pump.impair(impairments.get(&link).copied());
            }
        }
    }

    /// Starts connecting to `target` and returns the socket, for registration.
    pub(super) fn dial(&mut self, target: SocketAddr) -> io::Result<&mut TcpStream> {
        let stream = TcpStream::connect(target)?;
        let _ = stream.set_nodelay(true);
        self.far = Far::Node { stream, connected: false };
        match &mut self.far {
            Far::Node { stream, .. } => Ok(stream),
            Far::Waiting | Far::Forwarded(_) | Far::Gone | Far::Echo(_) => {
                Err(io::ErrorKind::NotConnected.into())
            }
        }
    }

    /// Returns when the next delayed data is due.
    pub(super) fn due(&self) -> Option<Instant> {
        [&self.up, &self.down].into_iter().filter_map(Forwarder::due).min()
    }

    /// Forwards as much as possible. On a cut link frames are discarded; an unframed connection must not be
    /// advanced then.
    pub(super) fn advance(&mut self, net: &mut Option<FrameFaults>, is_cut: bool) -> Progress {
        match &mut self.far {
            Far::Waiting | Far::Forwarded(_) => Progress::Idle,
            // A probe is short enough for one write, so any failure closes the connection.
            Far::Echo(_) => read_input(&mut self.near, &mut [0; 64], TcpStream::write_all),
            Far::Gone => read_input(&mut self.near, &mut [0; 4096], |_, _| Ok(())),
            Far::Node { stream, connected } => {
                if !*connected {
                    match is_connected(stream) {
                        Ok(true) => *connected = true,
                        Ok(false) => return Progress::Idle,
                        Err(_) => {
                            self.refuse();
                            return Progress::Closed;
                        }
                    }
                }
                let up = self.up.run(&mut self.near, stream, net, is_cut);
                let down = self.down.run(stream, &mut self.near, net, is_cut);
                if let Some((broken, by_near)) = self.broken() {
                    return self.break_connection(broken, by_near);
                }
                match (up, down) {
                    (Err(_), _) | (_, Err(_)) | (Ok(Flow::Done), Ok(Flow::Done)) => Progress::Closed,
                    (Ok(Flow::HasMore), _) | (_, Ok(Flow::HasMore)) => Progress::Again,
                    (Ok(Flow::Waits | Flow::Done), Ok(Flow::Waits | Flow::Done)) => Progress::Idle,
                }
            }
        }
    }

    /// Returns how the connection must break now, if at all, and whether the near side sent the data.
    fn broken(&self) -> Option<(ConnectionFault, bool)> {
        let up = self.up.broken().map(|broken| (broken, true));
        up.or_else(|| self.down.broken().map(|broken| (broken, false)))
    }

    fn break_connection(&mut self, broken: ConnectionFault, by_near: bool) -> Progress {
        self.refuse();
        let Far::Node { stream, .. } = std::mem::replace(&mut self.far, Far::Gone) else {
            return Progress::Closed;
        };
        abort(&stream);
        match broken {
            ConnectionFault::Reset => Progress::Closed,
            // The sender's socket stays open.
            ConnectionFault::HalfOpen => {
                if !by_near {
                    self.near = stream;
                }
                Progress::Idle
            }
        }
    }

    /// Resets the accepted connection, which is the closest equivalent of refusing it.
    pub(super) fn refuse(&self) {
        abort(&self.near);
    }
}

/// Makes closing the socket send a reset.
fn abort(stream: &TcpStream) {
    let at_once = nix::libc::linger { l_onoff: 1, l_linger: 0 };
    let _ = setsockopt(&stream.as_fd(), sockopt::Linger, &at_once);
}

/// Reads all input, and passes each chunk to `answer`.
fn read_input(
    near: &mut TcpStream,
    buffer: &mut [u8],
    answer: fn(&mut TcpStream, &[u8]) -> io::Result<()>,
) -> Progress {
    loop {
        match try_io(|| near.read(buffer)) {
            Ok(Some(0)) | Err(_) => return Progress::Closed,
            Ok(Some(count)) if answer(near, &buffer[..count]).is_err() => return Progress::Closed,
            Ok(Some(_)) => {}
            Ok(None) => return Progress::Idle,
        }
    }
}

impl Forwarder {
    fn broken(&self) -> Option<ConnectionFault> {
        match self {
            Forwarder::Plain(pump) => pump.broken(),
            Forwarder::Framed(_) => None,
        }
    }

    fn due(&self) -> Option<Instant> {
        match self {
            Forwarder::Plain(pump) => pump.due(),
            Forwarder::Framed(pipe) => pipe.due(),
        }
    }

    fn run(
        &mut self,
        from: &mut TcpStream,
        to: &mut TcpStream,
        net: &mut Option<FrameFaults>,
        is_cut: bool,
    ) -> io::Result<Flow> {
        match (self, net) {
            (Forwarder::Framed(pipe), Some(net)) => pipe.run(from, to, net, is_cut),
            (Forwarder::Plain(pump), _) => pump.run(from, to),
            (Forwarder::Framed(_), None) => unreachable!("only a framed proxy creates pipes"),
        }
    }
}

/// Returns whether a non-blocking connect has completed.
fn is_connected(stream: &TcpStream) -> io::Result<bool> {
    if let Some(error) = stream.take_error()? {
        return Err(error);
    }
    match stream.peer_addr() {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotConnected => Ok(false),
        Err(error) => Err(error),
    }
}
