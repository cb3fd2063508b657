//! Captures each packet once, at its sender's bridge port, into `packets.pcap`. Times count from the start of
//! the run.
//!
//! Also writes the [`Journal`] lines of unimpaired links; the shaper writes the others.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Instant;

use anyhow::Context;
use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, LinkAddr, SockFlag, SockProtocol, SockType, recvfrom, setsockopt, socket, sockopt,
};
use nix::sys::time::{TimeVal, TimeValLike};

use super::{HARNESS, METER_PORT, PROBE_PORT, node_at};
use crate::lab::Link;
use crate::lab::net::impairment::datagram;
use crate::lab::net::impairment::journal::Journal;
use crate::lab::net::impairment::roll::Roll;

/// Of both files together: some 300,000 packets.
const BYTES_MAX: usize = 64 << 20;
/// Kept of a packet: its headers, and the head of a frame with its first messages.
const SNAP_BYTES: usize = 256;
/// A packet before it is cut into those that the line carries.
const FRAME_BYTES_MAX: usize = 0x1_0000 + 64;
/// Ethernet's header.
const LINK_BYTES: usize = 14;
/// A packet that leaves through a port of the bridge: it was seen when it came in, unless it is the harness's own.
const OUTGOING: u8 = 4;
/// How often the thread looks whether it is to end.
const LOOK_MS: i64 = 50;

/// The thread. Ends when it is dropped.
#[derive(Debug)]
pub(crate) struct Recorder {
    over: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

struct Work {
    socket: OwnedFd,
    /// The bridge's ports, by the numbers of their devices.
    ports: BTreeSet<usize>,
    file: Roll,
    journal: Arc<Mutex<Journal>>,
    over: Arc<AtomicBool>,
}

impl Recorder {
    /// Starts it in the namespace of the bridge, which has these ports.
    pub(crate) fn new(
        ports: &[String],
        file: PathBuf,
        journal: Arc<Mutex<Journal>>,
    ) -> anyhow::Result<Recorder> {
        let socket =
            socket(AddressFamily::Packet, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::EthAll)
                .context("open a packet socket")?;
        setsockopt(&socket, sockopt::ReceiveTimeout, &TimeVal::milliseconds(LOOK_MS))?;
        // As much as `net.core.rmem_max` allows: a burst beyond it is recorded with gaps.
        setsockopt(&socket, sockopt::RcvBuf, &(16 << 20))?;
        let number = |port: &String| {
            let index =
                nix::net::if_::if_nametoindex(port.as_str()).with_context(|| format!("device {port}"))?;
            Ok(usize::try_from(index)?)
        };
        let ports = ports.iter().map(number).collect::<anyhow::Result<_>>()?;
        let file = Roll::create(file, head(), BYTES_MAX)?;
        let over = Arc::new(AtomicBool::new(false));
        let work = Work { socket, ports, file, journal, over: Arc::clone(&over) };
        let thread = std::thread::Builder::new().name("recorder".to_owned()).spawn(move || work.run());
        Ok(Recorder { over, thread: Some(thread.context("start the thread that records packets")?) })
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        self.over.store(true, Ordering::Relaxed);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

impl Work {
    fn run(mut self) {
        let mut frame = vec![0; FRAME_BYTES_MAX];
        while !self.over.load(Ordering::Relaxed) {
            match recvfrom::<LinkAddr>(self.socket.as_raw_fd(), &mut frame) {
                Ok((length, Some(device))) if self.ports.contains(&device.ifindex()) => {
                    self.record(&frame[..length], device.pkttype() == OUTGOING);
                }
                Ok(_) | Err(Errno::EAGAIN | Errno::EINTR | Errno::ENOBUFS) => {}
                Err(error) => return tracing::error!(%error, "packets are not recorded any more"),
            }
        }
    }

    fn record(&mut self, frame: &[u8], is_outgoing: bool) {
        let packet = frame.get(LINK_BYTES..).unwrap_or_default();
        let ends = datagram::source(packet).zip(datagram::destination(packet));
        let Some((from, to)) = ends.filter(|(from, _)| !is_outgoing || *from == HARNESS) else { return };
        if datagram::udp_port(packet).is_some_and(|port| [PROBE_PORT, METER_PORT].contains(&port)) {
            return;
        }
        let mut journal = self.journal.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        self.file.write(&entry(journal.time(now), frame));
        if let Some(link) = link(from, to) {
            journal.seen(now, link, packet);
        }
    }
}

fn link(from: Ipv4Addr, to: Ipv4Addr) -> Option<Link> {
    Some(Link { from: node_at(from)?, to: node_at(to)? })
}

/// Of a file in the format of libpcap, version 2.4, with nanoseconds, of Ethernet.
fn head() -> Vec<u8> {
    let snap = u32::try_from(SNAP_BYTES).expect("a few hundred");
    let words = [0xa1b2_3c4d, 4 << 16 | 2, 0, 0, snap, 1];
    words.into_iter().flat_map(u32::to_le_bytes).collect()
}

fn entry(at_ns: u64, frame: &[u8]) -> Vec<u8> {
    let kept = &frame[..frame.len().min(SNAP_BYTES)];
    let words = [at_ns / 1_000_000_000, at_ns % 1_000_000_000, kept.len() as u64, frame.len() as u64];
    let words = words.map(|word| u32::try_from(word).expect("136 years, and a short packet"));
    words.into_iter().flat_map(u32::to_le_bytes).chain(kept.iter().copied()).collect()
}
