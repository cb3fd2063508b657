//! A minimal NFQUEUE client over netlink. A queued packet costs only its id.
//!
//! The `nfq` crate (0.2) has no pollable descriptor, which timed releases need, and leaks its socket to child
//! processes.

use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};

use anyhow::{Context, bail};
use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, recv, send, setsockopt,
    socket, sockopt,
};

/// The number of a namespace's queue for impaired links.
pub(crate) const IMPAIRED: u16 = 0;
/// The number of its queue for the TCP segments of cut links.
pub(crate) const CUT: u16 = 1;

/// The queue's capacity, for held and delayed packets: half a second of a busy link. The kernel drops the
/// excess.
const WAITING_MAX: u32 = 16_384;
/// The requested receive buffer. The kernel caps it at `net.core.rmem_max`, by default about 500 packets. If
/// the shaper is descheduled while it fills, extra packets are lost, as in an overloaded router.
const RECEIVE_BYTES: usize = 8 << 20;
/// The largest packet, plus its netlink metadata.
const MESSAGE_BYTES_MAX: usize = 0x1_0000 + 4096;
/// The size at which a batch of verdicts is sent.
const BATCH_BYTES_MAX: usize = 16 * 1024;

const SUBSYSTEM: u16 = 3 << 8;
const PACKET: u16 = SUBSYSTEM;
const VERDICT: u16 = SUBSYSTEM | 1;
const CONFIG: u16 = SUBSYSTEM | 2;
const REQUEST: u16 = 1;
const ACKNOWLEDGE: u16 = 4;
const HEAD_BYTES: usize = 20;

const CONFIG_COMMAND: u16 = 1;
const CONFIG_COPY: u16 = 2;
const CONFIG_WAITING_MAX: u16 = 3;
const PACKET_HEADER: u16 = 1;
const VERDICT_HEADER: u16 = 2;
const PAYLOAD: u16 = 10;

/// A queue of the network namespace in which it was opened.
#[derive(Debug)]
pub(crate) struct Queue {
    socket: OwnedFd,
    number: u16,
    buffer: Box<[u8]>,
    verdicts: Vec<u8>,
}

/// A packet that waits for a verdict.
#[derive(Debug)]
pub(crate) struct QueuedPacket {
    /// The packet's id in this queue.
    pub(crate) id: u32,
    /// The packet, starting with its IPv4 header.
    pub(crate) bytes: Vec<u8>,
}

impl Queue {
    /// Opens a queue of the calling thread's namespace.
    ///
    /// # Errors
    /// If the kernel lacks NFQUEUE or refuses access.
    pub(crate) fn open(number: u16) -> anyhow::Result<Queue> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let socket = socket(AddressFamily::Netlink, SockType::Raw, flags, SockProtocol::NetlinkNetFilter)
            .context("open a netlink socket")?;
        bind(socket.as_raw_fd(), &NetlinkAddr::new(0, 0)).context("bind a netlink socket")?;
        setsockopt(&socket, sockopt::RcvBuf, &RECEIVE_BYTES).context("set the receive buffer size")?;
        let mut queue =
            Queue { socket, number, buffer: vec![0; MESSAGE_BYTES_MAX].into(), verdicts: Vec::new() };
        queue.configure(CONFIG_COMMAND, &[1, 0, 0, 0]).context("bind a packet queue (NFQUEUE)")?;
        // Copy whole packets.
        queue.configure(CONFIG_COPY, &[0, 0, 0xff, 0xff, 2])?;
        queue.configure(CONFIG_WAITING_MAX, &WAITING_MAX.to_be_bytes())?;
        Ok(queue)
    }

    /// Sets one attribute. No packet can arrive instead of the reply, because no rule uses the queue yet.
    fn configure(&mut self, attribute: u16, value: &[u8]) -> anyhow::Result<()> {
        let mut message = Vec::new();
        begin(&mut message, self.number, CONFIG, REQUEST | ACKNOWLEDGE);
        push(&mut message, attribute, value);
        end(&mut message, 0);
        send(self.socket.as_raw_fd(), &message, MsgFlags::empty()).context("configure a packet queue")?;
        // The kernel has answered when `send` returns.
        let length = recv(self.socket.as_raw_fd(), &mut self.buffer, MsgFlags::empty())
            .context("read the packet queue's reply")?;
        let error = self.buffer[..length].get(16..20).and_then(|bytes| bytes.try_into().ok());
        match error.map(i32::from_ne_bytes) {
            Some(0) => Ok(()),
            Some(error) => bail!("the kernel refuses a packet queue: {}", Errno::from_raw(-error)),
            None => bail!("the packet queue's reply has only {length} bytes"),
        }
    }

    /// Returns the next queued packet, or `None` if there is none.
    ///
    /// # Errors
    /// If the socket fails.
    pub(crate) fn next(&mut self) -> anyhow::Result<Option<QueuedPacket>> {
        loop {
            match recv(self.socket.as_raw_fd(), &mut self.buffer, MsgFlags::empty()) {
                Ok(length) => {
                    if let Some(packet) = read(&self.buffer[..length]) {
                        return Ok(Some(packet));
                    }
                }
                Err(Errno::EAGAIN) => return Ok(None),
                // ENOBUFS means that packets arrived faster than they were read, and some were lost.
                Err(Errno::EINTR | Errno::ENOBUFS) => {}
                Err(error) => return Err(error).context("read a packet queue"),
            }
        }
    }

    /// Accepts a packet.
    pub(crate) fn accept(&mut self, id: u32) {
        self.push_verdict(1, id);
    }

    /// Drops a packet.
    pub(crate) fn discard(&mut self, id: u32) {
        self.push_verdict(0, id);
    }

    fn push_verdict(&mut self, verdict: u32, id: u32) {
        let start = self.verdicts.len();
        begin(&mut self.verdicts, self.number, VERDICT, REQUEST);
        let [verdict, id] = [verdict, id].map(u32::to_be_bytes);
        push(&mut self.verdicts, VERDICT_HEADER, &[verdict, id].concat());
        end(&mut self.verdicts, start);
        if self.verdicts.len() >= BATCH_BYTES_MAX {
            self.flush();
        }
    }

    /// Sends the pending verdicts. Accepted packets are delivered before this returns.
    pub(crate) fn flush(&mut self) {
        if !self.verdicts.is_empty() {
            // An error can only concern packets whose device is gone.
            let _ = send(self.socket.as_raw_fd(), &self.verdicts, MsgFlags::empty());
            self.verdicts.clear();
        }
    }
}

impl AsFd for Queue {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

fn begin(message: &mut Vec<u8>, queue: u16, kind: u16, flags: u16) {
    message.extend([0; 4]);
    message.extend(kind.to_ne_bytes());
    message.extend(flags.to_ne_bytes());
    message.extend([0; 8]);
    message.extend([0, 0]);
    message.extend(queue.to_be_bytes());
}

fn push(message: &mut Vec<u8>, attribute: u16, value: &[u8]) {
    let length = u16::try_from(4 + value.len()).expect("a packet is short");
    message.extend(length.to_ne_bytes());
    message.extend(attribute.to_ne_bytes());
    message.extend(value);
    message.resize(message.len().next_multiple_of(4), 0);
}

fn end(message: &mut [u8], start: usize) {
    let length = u32::try_from(message.len() - start).expect("a message is short");
    message[start..start + 4].copy_from_slice(&length.to_ne_bytes());
}

/// Parses a netlink message. Returns `None` if it is not a packet.
fn read(message: &[u8]) -> Option<QueuedPacket> {
    let kind = u16::from_ne_bytes(message.get(4..6)?.try_into().ok()?);
    if kind != PACKET {
        return None;
    }
    let (mut id, mut bytes) = (None, Vec::new());
    let mut rest = message.get(HEAD_BYTES..)?;
    while let Some((length, attribute)) = rest.get(..2).zip(rest.get(2..4)) {
        let length = usize::from(u16::from_ne_bytes(length.try_into().ok()?));
        let value = rest.get(4..length)?;
        match u16::from_ne_bytes(attribute.try_into().ok()?) & 0x3fff {
            PACKET_HEADER => id = Some(u32::from_be_bytes(value.get(..4)?.try_into().ok()?)),
            PAYLOAD => bytes = value.to_vec(),
            _ => {}
        }
        rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
    }
    Some(QueuedPacket { id: id?, bytes })
}
