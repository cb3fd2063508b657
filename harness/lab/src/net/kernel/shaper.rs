//! The thread that receives queued packets, asks the link's [`LinkModel`] for each outcome, and gives the
//! kernel a verdict when it is due.
//!
//! While someone watches the `turns` of the nodes' conversations, each packet also passes those on its way out.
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
use ordeal_base::rng::{Stream, derive};
use ordeal_base::threads::Lock;
use ordeal_client::wire::NodeId;

use super::METER_PORT;
use super::listeners::Listeners;
use super::queue::{self, Queue, QueuedPacket};
use super::turns::{Output, TurnWatcher, Turns};
use crate::net::impairment::datagram;
use crate::net::impairment::journal::{Journal, PacketOutcome, PacketRecord, carries};
use crate::net::impairment::model::{Arrival, LinkModel, PacketDecision};
use crate::{Impairments, Link};

/// The number of packets read from one queue before the others get a turn.
const BATCH_PACKETS: usize = 64;
/// The thread's timer slack. The kernel's default is 50 µs.
const SLACK_NS: u64 = 1_000;
/// How often the thread looks after the bytes of a turn that are held.
const GATE_INTERVAL: Duration = Duration::from_millis(2);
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
    handle: Handle,
    link: Link,
    bytes: Vec<u8>,
    /// Whether a bit of `bytes` was flipped, so that they must replace the packet.
    is_changed: bool,
    /// The port index of the sender, if that sends a duplicate.
    duplicate_from: Option<usize>,
}

/// A packet in the queue of the port at an index.
#[derive(Debug, Clone, Copy)]
struct Handle {
    port: usize,
    id: u32,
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
    turns: Option<Turns<Handle>>,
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
            turns: None,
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

    /// Begins to number the turns anew. Only the arguments of the first call count.
    pub(crate) fn watch_turns(
        &self,
        watcher: Arc<dyn TurnWatcher>,
        listeners: Listeners,
    ) -> anyhow::Result<()> {
        self.query(|worker| worker.turns.get_or_insert_with(|| Turns::new(watcher, listeners)).restart())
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
            self.move_gates();
            self.ports.iter_mut().for_each(|port| port.queue.flush());
        }
    }

    /// Waits for a packet, a delivery time or a command. Returns the ports that have packets.
    fn wait(&mut self) -> Result<Vec<usize>, Errno> {
        let due = self.waiting.first_key_value().map(|((due, _), _)| *due);
        let mut timeout = due.map(|due| due.saturating_duration_since(Instant::now()));
        if self.turns.as_ref().is_some_and(Turns::has_gates) {
            timeout = Some(timeout.map_or(GATE_INTERVAL, |timeout| timeout.min(GATE_INTERVAL)));
        }
        let mut sockets: Vec<PollFd<'_>> =
            self.ports.iter().map(|port| PollFd::new(port.queue.as_fd(), PollFlags::POLLIN)).collect();
        sockets.push(PollFd::new(self.wake_receiver.as_fd(), PollFlags::POLLIN));
        match ppoll(&mut sockets, timeout.map(TimeSpec::from_duration), None) {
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
        let QueuedPacket { id, bytes } = packet;
        let from = datagram::source(&bytes).filter(|_| !datagram::is_copy(&bytes));
        let Some(sender) = self.ports.iter().position(|port| Some(port.address) == from) else {
            return self.ports[port].queue.accept(id);
        };
        let link = Link { from: self.ports[sender].node, to: self.ports[port].node };
        let mut waiting = PendingPacket {
            handle: Handle { port, id },
            link,
            bytes,
            is_changed: false,
            duplicate_from: None,
        };
        let Some((model, number)) = self.models.get_mut(&link) else { return self.deliver(&waiting) };
        *number += 1;
        let number = *number;
        let decision = model.admit(now, waiting.bytes.len());
        let mut wait = Duration::ZERO;
        let outcome = match decision {
            PacketDecision::Lost => PacketOutcome::Lost,
            PacketDecision::Full => PacketOutcome::Full,
            // Holding acknowledgements would stall the opposite direction too.
            PacketDecision::Held if datagram::is_bare_ack(&waiting.bytes) => return self.deliver(&waiting),
            PacketDecision::Held => PacketOutcome::Held,
            PacketDecision::Arrives(Arrival { due, is_late, is_copied, flipped }) => {
                wait = due.saturating_duration_since(now);
                waiting.is_changed = flipped.is_some_and(|bit| datagram::flip(&mut waiting.bytes, bit));
                if is_copied {
                    waiting.duplicate_from = Some(sender);
                    PacketOutcome::Copied
                } else if waiting.is_changed {
                    PacketOutcome::Changed
                } else if is_late {
                    PacketOutcome::Late
                } else {
                    PacketOutcome::Passed
                }
            }
        };
        if let Some(journal) = &self.journal
            && datagram::udp_port(&waiting.bytes) != Some(METER_PORT)
        {
            let mut journal = journal.locked();
            let at_ns = journal.time(now);
            journal.record(&PacketRecord {
                at_ns,
                link,
                number,
                befell: outcome,
                wait_us: u64::try_from(wait.as_micros()).expect("delays are bounded"),
                bytes: waiting.bytes.len(),
                carries: carries(datagram::payload(&waiting.bytes)),
            });
        }
        match decision {
            PacketDecision::Lost | PacketDecision::Full => self.ports[port].queue.discard(id),
            PacketDecision::Held => self.held.push(waiting),
            PacketDecision::Arrives(_) if wait.is_zero() => self.deliver(&waiting),
            PacketDecision::Arrives(_) => {
                self.waiting.insert((now + wait, self.next), waiting);
                self.next += 1;
            }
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
        let PendingPacket { handle, link, bytes, .. } = waiting;
        if let Some(turns) = &mut self.turns
            && turns.admit(*link, bytes, *handle, Instant::now()).is_none()
        {
            return;
        }
        let receiver = &mut self.ports[handle.port];
        let address = receiver.address;
        if waiting.is_changed {
            receiver.queue.discard(handle.id);
            // The original has crossed the link already, and may be a reassembled datagram that exceeds its MTU.
            receiver.send(&datagram::copy(bytes), address);
        } else {
            receiver.queue.accept(handle.id);
        }
        if let Some(sender) = waiting.duplicate_from {
            self.ports[sender].send(&datagram::copy(bytes), address);
        }
    }

    fn move_gates(&mut self) {
        let Some(turns) = &mut self.turns else { return };
        for output in turns.poll(Instant::now()) {
            match output {
                Output::Deliver(Handle { port, id }) => self.ports[port].queue.accept(id),
                Output::Discard(Handle { port, id }) => self.ports[port].queue.discard(id),
                Output::Send(link, packet) => {
                    if let Some(receiver) = self.ports.iter().find(|port| port.node == link.to) {
                        receiver.send(&packet, receiver.address);
                    }
                }
            }
        }
    }
}
