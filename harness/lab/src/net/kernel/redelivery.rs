//! Copies the TCP segments that cuts drop, and sends some of them again at the heal, so that connections
//! resume without waiting for TCP's backoff.
//!
//! Every queued packet is dropped at once, and the kernel drops those that nobody reads, so a cut link is
//! silent whatever happens here. Packets cannot simply wait in the queue, because replacing the rules may flush
//! it. The copies leave from their sender's namespace, and so meet the rules and impairments then in force.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Instant;

use anyhow::Context;
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{MsgFlags, SockaddrIn, sendto};
use ordeal_base::threads::Lock;

use super::HARNESS;
use super::lost_segments::{LostSegments, Route};
use super::namespace::Namespace;
use super::queue::{self, Queue};
use super::shaper::raw_socket;

/// The number of packets read from one queue at a time, so that a flood cannot keep a heal waiting for the lock.
const BATCH_PACKETS: usize = 1024;

/// The copies, and the thread that collects them. It stops on drop.
#[derive(Debug)]
pub(super) struct Redelivery {
    collector: Arc<Mutex<Collector>>,
    /// A raw socket in the namespace of each address.
    senders: BTreeMap<Ipv4Addr, OwnedFd>,
    stop: UnixStream,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Collector {
    queues: Vec<Queue>,
    lost: LostSegments,
}

impl Redelivery {
    /// Opens a queue for each node and starts the thread. Must be called in the bridge's namespace.
    ///
    /// # Errors
    /// If the kernel lacks NFQUEUE or refuses a socket.
    pub(super) fn new<'a>(nodes: impl Iterator<Item = (Ipv4Addr, &'a Namespace)>) -> anyhow::Result<Self> {
        let mut senders = BTreeMap::from([(HARNESS, raw_socket()?)]);
        let (mut queues, mut sockets) = (Vec::new(), Vec::new());
        for (address, namespace) in nodes {
            let (queue, raw) = namespace.within(|| Ok((Queue::open(queue::CUT)?, raw_socket()?)))?;
            sockets.push(queue.as_fd().try_clone_to_owned()?);
            queues.push(queue);
            senders.insert(address, raw);
        }
        let collector = Arc::new(Mutex::new(Collector { queues, lost: LostSegments::default() }));
        let (stop, stopped) = UnixStream::pair()?;
        let shared = Arc::clone(&collector);
        let work = move || {
            if let Err(error) = collect(&shared, &sockets, &stopped) {
                tracing::error!(%error, "dropped segments are no longer collected");
            }
        };
        let thread = std::thread::Builder::new().name("redelivery".to_owned()).spawn(work);
        let thread = Some(thread.context("start the thread that collects dropped segments")?);
        Ok(Redelivery { collector, senders, stop, thread })
    }

    /// Sends the copies of all routes that are not `cut`, and returns their number.
    pub(super) fn deliver(&self, cut: &BTreeSet<Route>) -> usize {
        let is_sent = |((from, to), packet): &(Route, Vec<u8>)| {
            let to = SockaddrIn::from(SocketAddrV4::new(*to, 0));
            // After a failure, TCP retransmits by itself.
            let send = |raw: &OwnedFd| sendto(raw.as_raw_fd(), packet, &to, MsgFlags::MSG_DONTWAIT).is_ok();
            self.senders.get(from).is_some_and(send)
        };
        self.take(cut).into_iter().filter(is_sent).count()
    }

    /// Discards the copies of all routes that are not `cut`.
    pub(super) fn discard(&self, cut: &BTreeSet<Route>) {
        self.take(cut);
    }

    fn take(&self, cut: &BTreeSet<Route>) -> Vec<(Route, Vec<u8>)> {
        let mut collector = self.collector.locked();
        // The thread may be behind. It also reports any error.
        let _ = collector.drain();
        collector.lost.take(Instant::now(), |route| !cut.contains(&route))
    }
}

impl Drop for Redelivery {
    fn drop(&mut self) {
        if self.stop.shutdown(std::net::Shutdown::Both).is_ok() {
            let _ = self.thread.take().map(JoinHandle::join);
        }
    }
}

impl Collector {
    fn drain(&mut self) -> anyhow::Result<()> {
        for queue in &mut self.queues {
            for _ in 0..BATCH_PACKETS {
                let Some(packet) = queue.next()? else { break };
                queue.discard(packet.id);
                self.lost.record(packet.bytes, Instant::now());
            }
            queue.flush();
        }
        Ok(())
    }
}

/// Drains the queues whenever one of their `sockets` is readable, until the peer of `stopped` shuts down.
fn collect(collector: &Mutex<Collector>, sockets: &[OwnedFd], stopped: &UnixStream) -> anyhow::Result<()> {
    loop {
        let all = [stopped.as_fd()].into_iter().chain(sockets.iter().map(AsFd::as_fd));
        let mut polled = Vec::from_iter(all.map(|socket| PollFd::new(socket, PollFlags::POLLIN)));
        match poll(&mut polled, PollTimeout::NONE) {
            Ok(_) if polled[0].any() == Some(true) => return Ok(()),
            Ok(_) => collector.locked().drain()?,
            Err(Errno::EINTR) => {}
            Err(error) => return Err(error).context("poll the packet queues"),
        }
    }
}
