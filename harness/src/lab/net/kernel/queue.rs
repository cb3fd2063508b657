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

/// The number of the only queue of a namespace.
pub(crate) const NUMBER: u16 = 0;

/// Packets that may wait at a time, and so be held or delayed: half a second of a busy link. More are lost, as on a full line.
const WAITING_MAX: u32 = 16_384;
/// Asked for what the kernel has to say; it gives what `net.core.rmem_max` allows, by default room for some 500 packets. When this thread
/// does not get its turn for longer than they take, more are lost than was asked for, as by a router that is too slow.
const RECEIVE_BYTES: usize = 8 << 20;
/// A packet in one piece, and what the kernel says about it.
const MESSAGE_BYTES_MAX: usize = 0x1_0000 + 4096;
/// Verdicts are sent together up to so many bytes.
const ANSWERS_BYTES_MAX: usize = 16 * 1024;

const SUBSYSTEM: u16 = 3 << 8;
const PACKET: u16 = SUBSYSTEM;
const VERDICT: u16 = SUBSYSTEM | 1;
const CONFIG: u16 = SUBSYSTEM | 2;
const ERROR: u16 = 2;
const REQUEST: u16 = 1;
const ACKNOWLEDGE: u16 = 4;
const HEAD_BYTES: usize = 20;

const CONFIG_COMMAND: u16 = 1;
const CONFIG_COPY: u16 = 2;
const CONFIG_WAITING_MAX: u16 = 3;
const PACKET_HEADER: u16 = 1;
const VERDICT_HEADER: u16 = 2;
const PAYLOAD: u16 = 10;

/// The queue of the network namespace in which it was opened.
#[derive(Debug)]
pub(crate) struct Queue {
    socket: OwnedFd,
    inbox: Box<[u8]>,
    answers: Vec<u8>,
}

/// A packet that waits for a verdict.
#[derive(Debug)]
pub(crate) struct Stopped {
    /// Its number in this queue.
    pub(crate) id: u32,
    /// From its IPv4 header on.
    pub(crate) bytes: Vec<u8>,
}

impl Queue {
    /// Opens the queue of the namespace in which this thread is.
    ///
    /// # Errors
    /// When the kernel has no such queues, or refuses.
    pub(crate) fn open() -> anyhow::Result<Queue> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let socket = socket(AddressFamily::Netlink, SockType::Raw, flags, SockProtocol::NetlinkNetFilter)
            .context("open a netlink socket")?;
        bind(socket.as_raw_fd(), &NetlinkAddr::new(0, 0)).context("bind a netlink socket")?;
        setsockopt(&socket, sockopt::RcvBuf, &RECEIVE_BYTES).context("room for packets")?;
        let mut queue = Queue { socket, inbox: vec![0; MESSAGE_BYTES_MAX].into(), answers: Vec::new() };
        queue.configure(CONFIG_COMMAND, &[1, 0, 0, 0]).context("bind a packet queue (NFQUEUE)")?;
        // Copy whole packets.
        queue.configure(CONFIG_COPY, &[0, 0, 0xff, 0xff, 2])?;
        queue.configure(CONFIG_WAITING_MAX, &WAITING_MAX.to_be_bytes())?;
        Ok(queue)
    }

    /// One setting; no packet comes yet, as no rule names the queue.
    fn configure(&mut self, attribute: u16, value: &[u8]) -> anyhow::Result<()> {
        let mut message = Vec::new();
        begin(&mut message, CONFIG, REQUEST | ACKNOWLEDGE);
        push(&mut message, attribute, value);
        end(&mut message, 0);
        send(self.socket.as_raw_fd(), &message, MsgFlags::empty()).context("configure a packet queue")?;
        // The kernel has answered when `send` returns.
        let length = recv(self.socket.as_raw_fd(), &mut self.inbox, MsgFlags::empty())
            .context("the answer of a packet queue")?;
        let error = self.inbox[..length].get(16..20).and_then(|bytes| bytes.try_into().ok());
        match error.map(i32::from_ne_bytes) {
            Some(0) => Ok(()),
            Some(error) => bail!("the kernel refuses a packet queue: {}", Errno::from_raw(-error)),
            None => bail!("the kernel answers a packet queue with {length} bytes"),
        }
    }

    /// The next packet that waits; `None`: none now.
    ///
    /// # Errors
    /// When the socket is broken.
    pub(crate) fn next(&mut self) -> anyhow::Result<Option<Stopped>> {
        loop {
            match recv(self.socket.as_raw_fd(), &mut self.inbox, MsgFlags::empty()) {
                Ok(length) => {
                    if let Some(stopped) = read(&self.inbox[..length]) {
                        return Ok(Some(stopped));
                    }
                }
                Err(Errno::EAGAIN) => return Ok(None),
                // Packets came faster than they were looked at, and some are lost.
                Err(Errno::EINTR | Errno::ENOBUFS) => {}
                Err(error) => return Err(error).context("read a packet queue"),
            }
        }
    }

    /// Lets a packet go on; with other bytes, where there are some.
    pub(crate) fn accept(&mut self, id: u32, changed: Option<&[u8]>) {
        self.answer(1, id, changed);
    }

    /// Loses a packet.
    pub(crate) fn lose(&mut self, id: u32) {
        self.answer(0, id, None);
    }

    fn answer(&mut self, verdict: u32, id: u32, changed: Option<&[u8]>) {
        let start = self.answers.len();
        begin(&mut self.answers, VERDICT, REQUEST);
        let [verdict, id] = [verdict, id].map(u32::to_be_bytes);
        push(&mut self.answers, VERDICT_HEADER, &[verdict, id].concat());
        if let Some(changed) = changed {
            push(&mut self.answers, PAYLOAD, changed);
        }
        end(&mut self.answers, start);
        if self.answers.len() >= ANSWERS_BYTES_MAX {
            self.flush();
        }
    }

    /// Sends the verdicts that were given. Packets that go on arrive before this returns.
    pub(crate) fn flush(&mut self) {
        if !self.answers.is_empty() {
            // What is refused concerns packets that are gone with their device.
            let _ = send(self.socket.as_raw_fd(), &self.answers, MsgFlags::empty());
            self.answers.clear();
        }
    }
}

impl AsFd for Queue {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

fn begin(message: &mut Vec<u8>, kind: u16, flags: u16) {
    message.extend([0; 4]);
    message.extend(kind.to_ne_bytes());
    message.extend(flags.to_ne_bytes());
    message.extend([0; 8]);
    message.extend([0, 0]);
    message.extend(NUMBER.to_be_bytes());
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

/// The packet in a message of the kernel; `None`: it is about something else.
fn read(message: &[u8]) -> Option<Stopped> {
    let kind = u16::from_ne_bytes(message.get(4..6)?.try_into().ok()?);
    if kind == ERROR || kind != PACKET {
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
    Some(Stopped { id: id?, bytes })
}
