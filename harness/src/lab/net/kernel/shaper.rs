//! The thread that receives queued packets, asks the link's [`Road`] for each outcome, and gives the kernel a
//! verdict when it is due.
//!
//! A verdict cannot copy a packet, so duplicates are sent from a raw socket in the sender's namespace and
//! recognised by their TTL.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read, Write};
use std::net::Ipv4Addr;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::Context;
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, ppoll};
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, SockaddrIn, sendto, socket,
};
use nix::sys::time::TimeSpec;

use super::METER_PORT;
use super::queue::{Queue, Stopped};
use crate::lab::net::impairment::datagram;
use crate::lab::net::impairment::journal::{Befell, Journal, Sighting, carries};
use crate::lab::net::impairment::road::{Arrival, Fate, Road};
use crate::lab::{Impairments, Link};
use crate::node_id::NodeId;
use crate::rng::{Stream, derive};

/// Packets of one queue before the others get their turn.
const TURN_PACKETS: usize = 64;
/// How late the kernel may wake this thread to save power; its own choice is 50 µs.
const SLACK_NS: u64 = 1_000;
/// How long the thread may take to obey: it never blocks, so this is only reached when it has ended.
const OBEY_TIME_MAX: Duration = Duration::from_secs(5);

/// The way to the thread. Ends it when it is dropped; packets that wait then go on.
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
    /// Sends packets as they are.
    raw: OwnedFd,
}

#[derive(Debug)]
enum Command {
    /// Treat exactly these links so; say when it is done.
    Treat(Impairments, Sender<()>),
    /// Report the links with held packets.
    Holding(Sender<BTreeSet<Link>>),
    /// End.
    Stop,
}

/// A packet that is to go on.
#[derive(Debug)]
struct Waiting {
    /// Whose queue it waits in.
    port: usize,
    id: u32,
    link: Link,
    /// Its new bytes, where a bit was changed.
    changed: Option<Vec<u8>>,
    /// The double, and who seems to send it.
    double: Option<(usize, Vec<u8>)>,
}

#[derive(Debug)]
struct Work {
    ports: Vec<Port>,
    commands: Receiver<Command>,
    woken: UnixStream,
    impairments: Impairments,
    roads: BTreeMap<Link, (Road, u64)>,
    /// By the time at which they go on.
    waiting: BTreeMap<(Instant, u64), Waiting>,
    held: Vec<Waiting>,
    next: u64,
    journal: Option<Arc<Mutex<Journal>>>,
}

impl Port {
    /// Opens them in the namespace in which this thread is.
    pub(crate) fn open(node: NodeId, address: Ipv4Addr) -> anyhow::Result<Port> {
        let raw = socket(AddressFamily::Inet, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::Raw)
            .context("open a raw socket")?;
        Ok(Port { node, address, queue: Queue::open()?, raw })
    }
}

impl Shaper {
    /// Starts the thread.
    pub(crate) fn new(ports: Vec<Port>, journal: Option<Arc<Mutex<Journal>>>) -> anyhow::Result<Shaper> {
        let (wake, woken) = UnixStream::pair().context("a socket that wakes the thread for packets")?;
        woken.set_nonblocking(true)?;
        wake.set_nonblocking(true)?;
        let (commands, received) = channel();
        let work = Work {
            ports,
            commands: received,
            woken,
            roads: BTreeMap::new(),
            impairments: Impairments::new(),
            waiting: BTreeMap::new(),
            held: Vec::new(),
            next: 0,
            journal,
        };
        let thread = std::thread::Builder::new().name("packets".to_owned()).spawn(move || work.run());
        Ok(Shaper { commands, wake, thread: Some(thread.context("start the thread for packets")?) })
    }

    /// Impairs exactly these links.
    pub(crate) fn treat(&self, links: Impairments) -> anyhow::Result<()> {
        let (done, obeyed) = channel();
        self.tell(Command::Treat(links, done))?;
        obeyed.recv_timeout(OBEY_TIME_MAX).context("the packet thread has ended")
    }

    /// The links on which packets are being held.
    pub(crate) fn holding(&self) -> anyhow::Result<BTreeSet<Link>> {
        let (answer, answered) = channel();
        self.tell(Command::Holding(answer))?;
        answered.recv_timeout(OBEY_TIME_MAX).context("the packet thread has ended")
    }

    fn tell(&self, command: Command) -> anyhow::Result<()> {
        self.commands.send(command).ok().context("the thread for packets has ended")?;
        // A full socket wakes it as well.
        let _ = (&self.wake).write(&[1]);
        Ok(())
    }
}

impl Drop for Shaper {
    fn drop(&mut self) {
        if self.tell(Command::Stop).is_ok()
            && let Some(thread) = self.thread.take()
        {
            let _ = thread.join();
        }
    }
}

impl Work {
    fn run(mut self) {
        // Without it packets are 50 µs late.
        let _ = nix::sys::prctl::set_timerslack(SLACK_NS);
        loop {
            let ready = match self.wait() {
                Ok(ready) => ready,
                Err(error) => return tracing::error!(%error, "the lab cannot wait for packets"),
            };
            if self.obey() {
                return;
            }
            for port in ready {
                if let Err(error) = self.take(port) {
                    return tracing::error!(%error, node = %self.ports[port].node, "the lab loses its packets");
                }
            }
            self.release(Instant::now());
            self.ports.iter_mut().for_each(|port| port.queue.flush());
        }
    }

    /// Waits until packets come, one is due or there is a command; whose packets came.
    fn wait(&mut self) -> Result<Vec<usize>, Errno> {
        let due = self.waiting.first_key_value().map(|((due, _), _)| *due);
        let timeout = due.map(|due| TimeSpec::from_duration(due.saturating_duration_since(Instant::now())));
        let mut sockets: Vec<PollFd<'_>> =
            self.ports.iter().map(|port| PollFd::new(port.queue.as_fd(), PollFlags::POLLIN)).collect();
        sockets.push(PollFd::new(self.woken.as_fd(), PollFlags::POLLIN));
        match ppoll(&mut sockets, timeout, None) {
            Ok(_) => {}
            Err(Errno::EINTR) => return Ok(Vec::new()),
            Err(error) => return Err(error),
        }
        let is_ready = |socket: &PollFd<'_>| socket.revents().is_some_and(|events| !events.is_empty());
        Ok((0..self.ports.len()).filter(|&port| is_ready(&sockets[port])).collect())
    }

    /// Does what it is told; whether that was the last.
    fn obey(&mut self) -> bool {
        let mut drained = [0; 64];
        while self.woken.read(&mut drained).is_ok_and(|count| count == drained.len()) {}
        // A failed send means that the caller gave up.
        while let Ok(command) = self.commands.try_recv() {
            match command {
                Command::Treat(links, done) => {
                    self.change(links);
                    let _ = done.send(());
                }
                Command::Holding(answer) => {
                    let _ = answer.send(self.held.iter().map(|packet| packet.link).collect());
                }
                Command::Stop => {
                    self.change(Impairments::new());
                    return true;
                }
            }
        }
        false
    }

    /// Decides about the packets of a queue.
    fn take(&mut self, port: usize) -> anyhow::Result<()> {
        for _ in 0..TURN_PACKETS {
            let Some(stopped) = self.ports[port].queue.next()? else { return Ok(()) };
            self.decide(port, stopped, Instant::now());
        }
        Ok(())
    }

    fn decide(&mut self, port: usize, stopped: Stopped, now: Instant) {
        let Stopped { id, mut bytes } = stopped;
        let from = datagram::source(&bytes).filter(|_| !datagram::is_copy(&bytes));
        let sender = self.ports.iter().position(|port| Some(port.address) == from);
        let road = sender.and_then(|sender| {
            let link = Link { from: self.ports[sender].node, to: self.ports[port].node };
            Some((sender, link, self.roads.get_mut(&link)?))
        });
        let Some((sender, link, (road, number))) = road else {
            return self.ports[port].queue.accept(id, None);
        };
        *number += 1;
        let number = *number;
        let fate = road.admit(now, bytes.len());
        let mut waiting = Waiting { port, id, link, changed: None, double: None };
        let (mut befell, mut wait) = (Befell::Passed, Duration::ZERO);
        match fate {
            Fate::Lost | Fate::Full => {
                befell = if fate == Fate::Lost { Befell::Lost } else { Befell::Full };
                self.ports[port].queue.lose(id);
            }
            // Holding acknowledgements would stall the opposite direction too.
            Fate::Held if datagram::is_bare_ack(&bytes) => return self.go_on(&waiting),
            Fate::Held => {
                befell = Befell::Held;
                self.held.push(waiting);
            }
            Fate::Arrives(Arrival { due, is_late, is_copied, flipped }) => {
                wait = due.saturating_duration_since(now);
                if is_late {
                    befell = Befell::Late;
                }
                if flipped.is_some_and(|bit| datagram::flip(&mut bytes, bit)) {
                    befell = Befell::Changed;
                    waiting.changed = Some(bytes.clone());
                }
                if is_copied {
                    befell = Befell::Copied;
                    waiting.double = Some((sender, datagram::copy(&bytes)));
                }
                if wait.is_zero() {
                    self.go_on(&waiting);
                } else {
                    self.waiting.insert((due, self.next), waiting);
                    self.next += 1;
                }
            }
        }
        if let Some(journal) = &self.journal
            && datagram::udp_port(&bytes) != Some(METER_PORT)
        {
            let mut journal = journal.lock().unwrap_or_else(PoisonError::into_inner);
            let at_ns = journal.time(now);
            journal.note(&Sighting {
                at_ns,
                link,
                number,
                befell,
                wait_us: u64::try_from(wait.as_micros()).expect("a packet waits for seconds"),
                bytes: bytes.len(),
                carries: carries(datagram::payload(&bytes)),
            });
        }
    }

    /// Packets that are due go on.
    fn release(&mut self, now: Instant) {
        while let Some(first) = self.waiting.first_entry()
            && first.key().0 <= now
        {
            let waiting = first.remove();
            self.go_on(&waiting);
        }
    }

    /// Packets that wait on a changed link are held if it is now held, and otherwise released in order.
    fn change(&mut self, links: Impairments) {
        let before = std::mem::take(&mut self.impairments);
        let is_changed = |link: &Link| before.get(link) != links.get(link);
        let mut affected: Vec<Waiting> =
            self.held.extract_if(.., |packet| is_changed(&packet.link)).collect();
        affected.extend(
            self.waiting.extract_if(.., |_, packet| is_changed(&packet.link)).map(|(_, packet)| packet),
        );
        for packet in affected {
            if links.get(&packet.link).is_some_and(|(treatment, _)| treatment.hold) {
                self.held.push(packet);
            } else {
                self.go_on(&packet);
            }
        }
        self.roads.retain(|link, _| !is_changed(link));
        for (&link, &(treatment, seed)) in links.iter().filter(|(link, _)| is_changed(link)) {
            let seed = derive(seed, Stream::Link(link.from.0, link.to.0));
            self.roads.insert(link, (Road::new(treatment, seed, Instant::now()), 0));
        }
        self.impairments = links;
        self.ports.iter_mut().for_each(|port| port.queue.flush());
        if let Some(journal) = &self.journal {
            journal.lock().unwrap_or_else(PoisonError::into_inner).flush();
        }
    }

    fn go_on(&mut self, waiting: &Waiting) {
        self.ports[waiting.port].queue.accept(waiting.id, waiting.changed.as_deref());
        if let Some((sender, double)) = &waiting.double {
            let to = SockaddrIn::from(std::net::SocketAddrV4::new(self.ports[waiting.port].address, 0));
            // A full line has no room for doubles.
            let _ = sendto(self.ports[*sender].raw.as_raw_fd(), double, &to, MsgFlags::MSG_DONTWAIT);
        }
    }
}
