//! The thread that receives queued packets, asks the link's [`LinkModel`] for each outcome, and gives the
//! kernel a verdict when it is due.
//!
//! A verdict cannot copy a packet, and in a user namespace current kernels do not let it change one. Duplicates and
//! corrupted packets are therefore sent as new packets from raw sockets, and recognised by their TTL.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Context;
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, ppoll};
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, SockaddrIn, sendto, socket,
};
use nix::sys::time::TimeSpec;
use ordeal_base::node_id::NodeId;
use ordeal_base::rng::{Stream, derive};
use ordeal_base::threads::Lock;

use super::METER_PORT;
use super::queue::{self, Queue, QueuedPacket};
use crate::net::impairment::datagram;
use crate::net::impairment::journal::{Journal, PacketOutcome, PacketRecord, carries};
use crate::net::impairment::model::{Arrival, LinkModel, PacketDecision};
use crate::{Impairments, Link};

/// The number of packets read from one queue before the others get a turn.
const BATCH_PACKETS: usize = 64;
/// The thread's timer slack. The kernel's default is 50 µs.
const SLACK_NS: u64 = 1_000;
/// The timeout for a command. The thread never blocks, so it expires only if the thread has exited.
const REPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// A handle to the shaper thread. Dropping it stops the thread and releases all pending packets.
#[derive(Debug)]
pub(crate) struct Shaper {
    commands: Sender<Command>,
    wake: UnixStream,
    thread: Option<JoinHandle<()>>,
}

/// A node's sockets, opened in its namespace.
#[derive(Debug)]
pub(crate) struct Port {
    node: NodeId,
    address: Ipv4Addr,
    queue: Queue,
    /// A raw socket for sending duplicates and corrupted packets.
    raw: OwnedFd,
}

/// Work for the shaper thread.
type Command = Box<dyn FnOnce(&mut Worker) + Send>;

/// A packet that is waiting for delivery.
#[derive(Debug)]
struct PendingPacket {
    /// The index of the port whose queue holds the packet.
    port: usize,
    id: u32,
    link: Link,
    /// The packet that replaces it, if a bit was flipped.
    changed: Option<Vec<u8>>,
    /// The sender's port index and the bytes of the duplicate, if there is one.
    duplicate: Option<(usize, Vec<u8>)>,
}

#[derive(Debug)]
struct Worker {
    ports: Vec<Port>,
    commands: Receiver<Command>,
    wake_receiver: UnixStream,
    impairments: Impairments,
    models: BTreeMap<Link, (LinkModel, u64)>,
    /// Delayed packets, by delivery time.
    waiting: BTreeMap<(Instant, u64), PendingPacket>,
    held: Vec<PendingPacket>,
    next: u64,
    is_stopped: bool,
    journal: Option<Arc<Mutex<Journal>>>,
}

impl Port {
    /// Opens the sockets in the calling thread's namespace.
    pub(crate) fn open(node: NodeId, address: Ipv4Addr) -> anyhow::Result<Port> {
        Ok(Port { node, address, queue: Queue::open(queue::IMPAIRED)?, raw: raw_socket()? })
    }

    /// Sends a whole packet from this node's namespace. If the send buffer is full, the packet is dropped.
    fn send(&self, packet: &[u8], to: Ipv4Addr) {
        let to = SockaddrIn::from(SocketAddrV4::new(to, 0));
        let _ = sendto(self.raw.as_raw_fd(), packet, &to, MsgFlags::MSG_DONTWAIT);
    }
}

/// Opens a socket that sends whole IPv4 packets from the calling thread's namespace.
pub(super) fn raw_socket() -> anyhow::Result<OwnedFd> {
    socket(AddressFamily::Inet, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::Raw)
        .context("open a raw socket")
}

impl Shaper {
    /// Starts the thread.
    pub(crate) fn new(ports: Vec<Port>, journal: Option<Arc<Mutex<Journal>>>) -> anyhow::Result<Shaper> {
        let (wake, wake_receiver) =
            UnixStream::pair().context("create the packet thread's wake-up socket")?;
        wake_receiver.set_nonblocking(true)?;
        wake.set_nonblocking(true)?;
        let (commands, received) = channel();
        let work = Worker {
            ports,
            commands: received,
            wake_receiver,
            models: BTreeMap::new(),
            impairments: Impairments::new(),
            waiting: BTreeMap::new(),
            held: Vec::new(),
            next: 0,
            is_stopped: false,
            journal,
        };
        let thread = std::thread::Builder::new().name("packets".to_owned()).spawn(move || work.run());
        Ok(Shaper { commands, wake, thread: Some(thread.context("start the packet thread")?) })
    }

    /// Impairs exactly these links.
    pub(crate) fn impair(&self, links: Impairments) -> anyhow::Result<()> {
        self.query(move |worker| worker.change(links))
    }

    /// Returns the links on which packets are being held.
    pub(crate) fn holding(&self) -> anyhow::Result<BTreeSet<Link>> {
        self.query(|worker| worker.held.iter().map(|packet| packet.link).collect())
    }

    /// Runs `request` on the thread, and waits for its result.
    fn query<T: Send + 'static>(
        &self,
        request: impl FnOnce(&mut Worker) -> T + Send + 'static,
    ) -> anyhow::Result<T> {
        let (answer, reply) = channel();
        // A failed send means that the caller gave up.
        self.send_command(Box::new(move |worker| drop(answer.send(request(worker)))))?;
        reply.recv_timeout(REPLY_TIMEOUT).context("the packet thread has ended")
    }

    fn send_command(&self, command: Command) -> anyhow::Result<()> {
        self.commands.send(command).ok().context("the packet thread has ended")?;
        // If the socket is full, a wake-up is already pending.
        let _ = (&self.wake).write(&[1]);
        Ok(())
    }
}

impl Drop for Shaper {
    fn drop(&mut self) {
        if self.send_command(Box::new(|worker| worker.is_stopped = true)).is_ok()
            && let Some(thread) = self.thread.take()
        {
            let _ = thread.join();
        }
    }
}

impl Worker {
    fn run(mut self) {
        // On failure, packets are up to 50 µs late.
        let _ = nix::sys::prctl::set_timerslack(SLACK_NS);
        loop {
            let ready = match self.wait() {
                Ok(ready) => ready,
                Err(error) => return tracing::error!(%error, "the shaper cannot poll its queues"),
            };
            self.handle_commands();
            if self.is_stopped {
                return self.change(Impairments::new());
            }
            for port in ready {
                if let Err(error) = self.drain_queue(port) {
                    return tracing::error!(%error, node = %self.ports[port].node, "the shaper cannot read a queue");
                }
            }
            self.release(Instant::now());
            self.ports.iter_mut().for_each(|port| port.queue.flush());
        }
    }

    /// Waits for a packet, a delivery time or a command. Returns the ports that have packets.
    fn wait(&mut self) -> Result<Vec<usize>, Errno> {
        let due = self.waiting.first_key_value().map(|((due, _), _)| *due);
        let timeout = due.map(|due| TimeSpec::from_duration(due.saturating_duration_since(Instant::now())));
        let mut sockets: Vec<PollFd<'_>> =
            self.ports.iter().map(|port| PollFd::new(port.queue.as_fd(), PollFlags::POLLIN)).collect();
        sockets.push(PollFd::new(self.wake_receiver.as_fd(), PollFlags::POLLIN));
        match ppoll(&mut sockets, timeout, None) {
            Ok(_) => {}
            Err(Errno::EINTR) => return Ok(Vec::new()),
            Err(error) => return Err(error),
        }
        let is_ready = |socket: &PollFd<'_>| socket.revents().is_some_and(|events| !events.is_empty());
        Ok((0..self.ports.len()).filter(|&port| is_ready(&sockets[port])).collect())
    }

    /// Executes pending commands.
    fn handle_commands(&mut self) {
        let mut drained = [0; 64];
        while self.wake_receiver.read(&mut drained).is_ok_and(|count| count == drained.len()) {}
        while let Ok(command) = self.commands.try_recv() {
            command(self);
        }
    }

    /// Decides what happens to a batch of packets from one queue.
    fn drain_queue(&mut self, port: usize) -> anyhow::Result<()> {
        for _ in 0..BATCH_PACKETS {
            let Some(packet) = self.ports[port].queue.next()? else { return Ok(()) };
            self.decide(port, packet, Instant::now());
        }
        Ok(())
    }

    fn decide(&mut self, port: usize, packet: QueuedPacket, now: Instant) {
        let QueuedPacket { id, mut bytes } = packet;
        let from = datagram::source(&bytes).filter(|_| !datagram::is_copy(&bytes));
        let sender = self.ports.iter().position(|port| Some(port.address) == from);
        let model = sender.and_then(|sender| {
            let link = Link { from: self.ports[sender].node, to: self.ports[port].node };
            Some((sender, link, self.models.get_mut(&link)?))
        });
        let Some((sender, link, (model, number))) = model else {
            return self.ports[port].queue.accept(id);
        };
        *number += 1;
        let number = *number;
        let decision = model.admit(now, bytes.len());
        let mut waiting = PendingPacket { port, id, link, changed: None, duplicate: None };
        let (mut outcome, mut wait) = (PacketOutcome::Passed, Duration::ZERO);
        match decision {
            PacketDecision::Lost | PacketDecision::Full => {
                outcome =
                    if decision == PacketDecision::Lost { PacketOutcome::Lost } else { PacketOutcome::Full };
                self.ports[port].queue.discard(id);
            }
            // Holding acknowledgements would stall the opposite direction too.
            PacketDecision::Held if datagram::is_bare_ack(&bytes) => return self.deliver(&waiting),
            PacketDecision::Held => {
                outcome = PacketOutcome::Held;
                self.held.push(waiting);
            }
            PacketDecision::Arrives(Arrival { due, is_late, is_copied, flipped }) => {
                wait = due.saturating_duration_since(now);
                if is_late {
                    outcome = PacketOutcome::Late;
                }
                if flipped.is_some_and(|bit| datagram::flip(&mut bytes, bit)) {
                    outcome = PacketOutcome::Changed;
                    waiting.changed = Some(datagram::copy(&bytes));
                }
                if is_copied {
                    outcome = PacketOutcome::Copied;
                    waiting.duplicate = Some((sender, datagram::copy(&bytes)));
                }
                if wait.is_zero() {
                    self.deliver(&waiting);
                } else {
                    self.waiting.insert((due, self.next), waiting);
                    self.next += 1;
                }
            }
        }
        if let Some(journal) = &self.journal
            && datagram::udp_port(&bytes) != Some(METER_PORT)
        {
            let mut journal = journal.locked();
            let at_ns = journal.time(now);
            journal.record(&PacketRecord {
                at_ns,
                link,
                number,
                befell: outcome,
                wait_us: u64::try_from(wait.as_micros()).expect("delays are bounded"),
                bytes: bytes.len(),
                carries: carries(datagram::payload(&bytes)),
            });
        }
    }

    /// Delivers the packets that are due.
    fn release(&mut self, now: Instant) {
        while let Some(first) = self.waiting.first_entry()
            && first.key().0 <= now
        {
            let waiting = first.remove();
            self.deliver(&waiting);
        }
    }

    /// Packets that wait on a changed link are held if it is now held, and otherwise released in order.
    fn change(&mut self, links: Impairments) {
        let before = std::mem::take(&mut self.impairments);
        let is_changed = |link: &Link| before.get(link) != links.get(link);
        let mut affected: Vec<PendingPacket> =
            self.held.extract_if(.., |packet| is_changed(&packet.link)).collect();
        affected.extend(
            self.waiting.extract_if(.., |_, packet| is_changed(&packet.link)).map(|(_, packet)| packet),
        );
        for packet in affected {
            if links.get(&packet.link).is_some_and(|(impairment, _)| impairment.hold) {
                self.held.push(packet);
            } else {
                self.deliver(&packet);
            }
        }
        self.models.retain(|link, _| !is_changed(link));
        for (&link, &(impairment, seed)) in links.iter().filter(|(link, _)| is_changed(link)) {
            let seed = derive(seed, Stream::Link(link.from.0, link.to.0));
            self.models.insert(link, (LinkModel::new(impairment, seed, Instant::now()), 0));
        }
        self.impairments = links;
        self.ports.iter_mut().for_each(|port| port.queue.flush());
        if let Some(journal) = &self.journal {
            journal.locked().flush();
        }
    }

    fn deliver(&mut self, waiting: &PendingPacket) {
        let receiver = &mut self.ports[waiting.port];
        let address = receiver.address;
        if let Some(changed) = &waiting.changed {
            receiver.queue.discard(waiting.id);
            // The original has crossed the link already, and may be a reassembled datagram that exceeds its MTU.
            receiver.send(changed, address);
        } else {
            receiver.queue.accept(waiting.id);
        }
        if let Some((sender, duplicate)) = &waiting.duplicate {
            self.ports[*sender].send(duplicate, address);
        }
    }
}
