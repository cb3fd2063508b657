//! A non-blocking TCP connection that frames messages within bounded buffers. It does not interpret them.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr};
use std::os::fd::AsRawFd;

use mio::event::Event as Readiness;
use mio::net::TcpStream;
use mio::{Interest, Registry, Token};
use nix::errno::Errno;
use ordeal_client::tls::Stream;
use ordeal_client::wire::{
    DecodeError, FrameError, FrameReader, FrameWriter, GroupId, Kind, Message, NodeId,
};
use serde::Serialize;

use super::limits::{DESCRIPTORS_KEPT, HELLO_BYTES_MAX, READ_BYTES, READ_BYTES_PER_TURN, descriptors_max};
use crate::storage::InitialState;

/// Why a connection ends. None of these is fatal to the node.
#[derive(Debug, thiserror::Error)]
pub(super) enum End {
    /// The other side closed it.
    #[error("closed by the other side")]
    Closed,
    /// An invalid frame.
    #[error(transparent)]
    Frame(#[from] FrameError),
    /// An undecodable body.
    #[error("{kind:?}: {error}")]
    Body {
        /// Kind in the header.
        kind: Kind,
        /// The decoding error.
        error: DecodeError,
    },
    /// An unexpected message kind.
    #[error("unexpected {0:?} on this connection")]
    Kind(Kind),
    /// A message whose header and body are of different kinds.
    #[error("header says {header:?}, body is {body:?}")]
    Header {
        /// Kind in the header.
        header: Kind,
        /// Kind of the body.
        body: Kind,
    },
    /// Too many bytes before the handshake.
    #[error("no hello within {HELLO_BYTES_MAX} bytes")]
    NoHello,
    /// The client does not read its replies.
    #[error("{bytes} bytes of unread replies")]
    Unread {
        /// Bytes queued.
        bytes: usize,
    },
    /// A read or write timed out.
    #[error("timed out")]
    Silent,
    /// Taken over by a newer connection of the same peer.
    #[error("the peer reconnected")]
    Replaced,
    /// The handshake went wrong.
    #[error("handshake: {0}")]
    Handshake(String),
    /// The peer knows this node with a different data directory.
    #[error("handshake: knows this node with another data directory")]
    Disowned {
        /// The highest node id that it knows.
        newest: NodeId,
    },
    /// The peer began with another state.
    #[error("handshake: it {theirs}, unlike this node")]
    InitialState {
        /// The peer's.
        theirs: InitialState,
    },
    /// The peer remembers a later state of this node's data directory.
    #[error("handshake: has seen a later state of this node's data directory")]
    Outdated,
    /// An I/O error.
    #[error("{0}")]
    Io(#[from] io::Error),
}

/// A connection.
#[derive(Debug)]
pub(super) struct Connection {
    stream: Stream<TcpStream>,
    remote: SocketAddr,
    reader: FrameReader,
    /// Messages that were read and not yet taken. Nothing more is read while there are any.
    inbox: VecDeque<Message>,
    outbox: FrameWriter,
    /// The socket may have bytes for us: set by an event, cleared by a read that would block.
    readable: bool,
    /// The other side has closed, so an end of file follows the buffered data.
    closing: bool,
    ended: bool,
    /// Bytes read before the first message.
    handshake_bytes: usize,
    greeted: bool,
    /// Whether any byte came or went since [`Connection::is_stuck`] was asked.
    made_progress: bool,
}

impl Connection {
    /// Registers a stream for edge-triggered events. Fails if too few descriptors would remain for the WAL.
    pub(super) fn new(
        mut stream: Stream<TcpStream>,
        remote: SocketAddr,
        registry: &Registry,
        token: Token,
    ) -> io::Result<Self> {
        if !leaves_descriptors(stream.socket()) {
            return Err(Errno::EMFILE.into());
        }
        registry.register(stream.socket_mut(), token, Interest::READABLE | Interest::WRITABLE)?;
        Ok(Connection {
            stream,
            remote,
            reader: FrameReader::new(),
            inbox: VecDeque::new(),
            outbox: FrameWriter::new(),
            readable: false,
            closing: false,
            ended: false,
            handshake_bytes: 0,
            greeted: false,
            made_progress: false,
        })
    }

    /// The other end.
    pub(super) fn remote(&self) -> SocketAddr {
        self.remote
    }

    /// The stream, for checking the other side's certificate.
    pub(super) fn stream(&self) -> &Stream<TcpStream> {
        &self.stream
    }

    /// Records a readiness event.
    pub(super) fn note(&mut self, event: &Readiness) {
        self.closing |= event.is_read_closed() || event.is_error();
        self.readable |= event.is_readable() || self.closing;
    }

    /// Whether a read or a message is left for the next turn.
    pub(super) fn has_work(&self) -> bool {
        self.readable || !self.inbox.is_empty() || self.ended
    }

    /// Whether the connection is established; an error if connecting failed.
    pub(super) fn connected(&self) -> io::Result<bool> {
        if let Some(error) = self.stream.socket().take_error()? {
            return Err(error);
        }
        match self.stream.socket().peer_addr() {
            Ok(_) => {
                // Only now, as some systems refuse it before.
                self.stream.socket().set_nodelay(true)?;
                Ok(true)
            }
            Err(error) if error.kind() == io::ErrorKind::NotConnected => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Disables Nagle's algorithm.
    pub(super) fn set_nodelay(&self) -> io::Result<()> {
        self.stream.socket().set_nodelay(true)
    }

    /// Enables TCP keepalive, so that a vanished client does not hold its slot forever.
    pub(super) fn set_keepalive(&self) -> io::Result<()> {
        use nix::sys::socket::{setsockopt, sockopt};
        setsockopt(self.stream.socket(), sockopt::KeepAlive, &true)?;
        setsockopt(self.stream.socket(), sockopt::TcpKeepIdle, &60)?;
        Ok(setsockopt(self.stream.socket(), sockopt::TcpKeepInterval, &20)?)
    }

    /// Reads for one turn, unless messages wait already.
    pub(super) fn read_turn(&mut self, scratch: &mut [u8; READ_BYTES]) -> Result<(), End> {
        let mut budget = READ_BYTES_PER_TURN;
        while self.readable && self.inbox.is_empty() && budget > 0 {
            let read_limit = if self.greeted { READ_BYTES } else { HELLO_BYTES_MAX };
            match self.stream.read(&mut scratch[..read_limit]) {
                Ok(0) => {
                    self.readable = false;
                    self.ended = true;
                }
                Ok(bytes) => {
                    budget = budget.saturating_sub(bytes);
                    // A short read drained the socket; further data raises a new event.
                    self.readable = bytes == read_limit || self.closing || !self.stream.is_drained();
                    self.receive_bytes(&scratch[..bytes])?;
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.readable = false,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error.into()),
            }
        }
        if self.ended && self.inbox.is_empty() { Err(End::Closed) } else { Ok(()) }
    }

    /// Whether a message is partly received.
    pub(super) fn is_receiving(&self) -> bool {
        self.reader.has_partial_frame()
    }

    /// Fails if the message that is partly received cannot become valid.
    pub(super) fn check_partial_frame(&self) -> Result<(), End> {
        Ok(self.reader.check_partial_frame()?)
    }

    /// Whether a read or write is pending and has made no progress since the last call.
    pub(super) fn is_stuck(&mut self) -> bool {
        !std::mem::take(&mut self.made_progress) && (self.is_receiving() || self.waiting_bytes() > 0)
    }

    /// Shrinks the buffers after a burst.
    pub(super) fn release_buffers(&mut self) {
        self.reader.shrink();
    }

    /// Discards input until the other side closes. Closing with unread data would reset the connection and
    /// lose our refusal.
    pub(super) fn discard(&mut self, scratch: &mut [u8; READ_BYTES]) -> Result<(), End> {
        self.inbox.clear();
        let mut budget = READ_BYTES_PER_TURN;
        while self.readable && budget > 0 {
            match self.stream.read(scratch) {
                Ok(0) => return Err(End::Closed),
                Ok(bytes) => budget = budget.saturating_sub(bytes),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.readable = false,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// The next message, in the order in which they were sent.
    pub(super) fn next_message(&mut self) -> Option<Message> {
        self.inbox.pop_front()
    }

    /// Queues a message; false, and nothing queued, when more than `limit` bytes would wait.
    #[must_use]
    pub(super) fn send<T: Serialize + ?Sized>(
        &mut self,
        kind: Kind,
        group: GroupId,
        body: &T,
        limit: usize,
    ) -> bool {
        self.outbox.push(kind, group, body, limit)
    }

    /// Bytes queued and not yet taken by the kernel.
    pub(super) fn waiting_bytes(&self) -> usize {
        self.outbox.waiting_bytes()
    }

    /// Writes as much as the socket accepts.
    pub(super) fn flush(&mut self) -> Result<(), End> {
        while self.outbox.waiting_bytes() > 0 {
            match self.stream.write(self.outbox.sealed()) {
                Ok(0) => return Err(io::Error::from(io::ErrorKind::WriteZero).into()),
                Ok(bytes) => {
                    self.outbox.sent(bytes);
                    self.made_progress = true;
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Shuts down the writing side.
    pub(super) fn close_our_side(&self) {
        // The other side may already be gone.
        let _gone = self.stream.socket().shutdown(Shutdown::Write);
    }

    /// Takes the stream out of the loop and closes it.
    pub(super) fn close(mut self, registry: &Registry) {
        // The descriptor is closed in the next line, which takes it out of the poll in any case.
        let _gone = registry.deregister(self.stream.socket_mut());
        drop(self.stream);
    }

    fn receive_bytes(&mut self, bytes: &[u8]) -> Result<(), End> {
        self.made_progress = true;
        self.reader.feed(bytes);
        while let Some(messages) = self.reader.next_frame()? {
            self.greeted = true;
            self.inbox.extend(messages);
        }
        if !self.greeted {
            self.handshake_bytes += bytes.len();
            if self.handshake_bytes >= HELLO_BYTES_MAX {
                return Err(End::NoHello);
            }
        }
        Ok(())
    }
}

/// Whether enough descriptors remain above this stream's. The kernel allocates the lowest free number.
fn leaves_descriptors(stream: &TcpStream) -> bool {
    u64::try_from(stream.as_raw_fd()).is_ok_and(|number| number + DESCRIPTORS_KEPT < descriptors_max())
}
