//! Captures each packet once, at its sender's bridge port, into `packets.pcap`. Times count from the start of
//! the run.
//!
//! Also writes the [`Journal`] lines of unimpaired links; the shaper writes the others.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Instant;

use anyhow::Context;
use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, LinkAddr, SockFlag, SockProtocol, SockType, recvfrom, setsockopt, socket, sockopt,
};
use nix::sys::time::{TimeVal, TimeValLike};
use ordeal_base::threads::Lock;

use super::{HARNESS, METER_PORT, PROBE_PORT, node_at};
use crate::Link;
use crate::net::impairment::datagram;
use crate::net::impairment::journal::Journal;
use crate::net::impairment::rotating::RotatingFile;

/// The limit for the current and the rotated file together: about 300,000 packets.
const BYTES_MAX: usize = 64 << 20;
/// The captured length of a packet. It covers the headers and a frame's first messages.
const SNAP_BYTES: usize = 256;
/// The largest packet before segmentation.
const FRAME_BYTES_MAX: usize = 0x1_0000 + 64;
const ETHERNET_HEADER_BYTES: usize = 14;
/// `PACKET_OUTGOING`. A packet that leaves through a bridge port was already captured on entry, unless the
/// harness sent it.
const OUTGOING: u8 = 4;
/// How often the thread checks whether to stop.
const POLL_INTERVAL_MS: i64 = 50;

/// The capture thread, which stops on drop.
#[derive(Debug)]
pub(crate) struct Recorder {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

struct Worker {
    socket: OwnedFd,
    /// The interface indexes of the bridge's ports.
    ports: BTreeSet<usize>,
    file: RotatingFile,
    journal: Arc<Mutex<Journal>>,
    stop: Arc<AtomicBool>,
}

impl Recorder {
    /// Starts capturing on `ports`. Must be called in the bridge's namespace.
    pub(crate) fn new(
        ports: &[String],
        file: PathBuf,
        journal: Arc<Mutex<Journal>>,
    ) -> anyhow::Result<Recorder> {
        let socket =
            socket(AddressFamily::Packet, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::EthAll)
                .context("open a packet socket")?;
        setsockopt(&socket, sockopt::ReceiveTimeout, &TimeVal::milliseconds(POLL_INTERVAL_MS))?;
        // The kernel caps this at `net.core.rmem_max`. A larger burst is captured with gaps.
        setsockopt(&socket, sockopt::RcvBuf, &(16 << 20))?;
        let number = |port: &String| {
            let index =
                nix::net::if_::if_nametoindex(port.as_str()).with_context(|| format!("device {port}"))?;
            Ok(usize::try_from(index)?)
        };
        let ports = ports.iter().map(number).collect::<anyhow::Result<_>>()?;
        let file = RotatingFile::create(file, pcap_header(), BYTES_MAX)?;
        let stop = Arc::new(AtomicBool::new(false));
        let work = Worker { socket, ports, file, journal, stop: Arc::clone(&stop) };
        let thread = std::thread::Builder::new().name("recorder".to_owned()).spawn(move || work.run());
        Ok(Recorder { stop, thread: Some(thread.context("start the thread that records packets")?) })
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

impl Worker {
    fn run(mut self) {
        let mut frame = vec![0; FRAME_BYTES_MAX];
        while !self.stop.load(Ordering::Relaxed) {
            match recvfrom::<LinkAddr>(self.socket.as_raw_fd(), &mut frame) {
                Ok((length, Some(device))) if self.ports.contains(&device.ifindex()) => {
                    self.record(&frame[..length], device.pkttype() == OUTGOING);
                }
                Ok(_) | Err(Errno::EAGAIN | Errno::EINTR | Errno::ENOBUFS) => {}
                Err(error) => return tracing::error!(%error, "packet capture has stopped"),
            }
        }
    }

    fn record(&mut self, frame: &[u8], is_outgoing: bool) {
        let packet = frame.get(ETHERNET_HEADER_BYTES..).unwrap_or_default();
        let ends = datagram::source(packet).zip(datagram::destination(packet));
        let Some((from, to)) = ends.filter(|(from, _)| !is_outgoing || *from == HARNESS) else { return };
        if datagram::udp_port(packet).is_some_and(|port| [PROBE_PORT, METER_PORT].contains(&port)) {
            return;
        }
        let mut journal = self.journal.locked();
        let now = Instant::now();
        self.file.write(&pcap_record(journal.time(now), frame));
        if let Some(link) = link(from, to) {
            journal.seen(now, link, packet);
        }
    }
}

fn link(from: Ipv4Addr, to: Ipv4Addr) -> Option<Link> {
    Some(Link { from: node_at(from)?, to: node_at(to)? })
}

/// Returns the header of a libpcap 2.4 file with nanosecond timestamps and Ethernet frames.
fn pcap_header() -> Vec<u8> {
    let snap = u32::try_from(SNAP_BYTES).expect("the snap length is small");
    let words = [0xa1b2_3c4d, 4 << 16 | 2, 0, 0, snap, 1];
    words.into_iter().flat_map(u32::to_le_bytes).collect()
}

fn pcap_record(at_ns: u64, frame: &[u8]) -> Vec<u8> {
    let kept = &frame[..frame.len().min(SNAP_BYTES)];
    let words = [at_ns / 1_000_000_000, at_ns % 1_000_000_000, kept.len() as u64, frame.len() as u64];
    let words = words.map(|word| u32::try_from(word).expect("seconds and lengths fit in 32 bits"));
    words.into_iter().flat_map(u32::to_le_bytes).chain(kept.iter().copied()).collect()
}
