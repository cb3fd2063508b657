//! The router's thread: reads the lines of all nodes, and carries each message to its recipient.
//!
//! A turn reads at most one chunk from each stream, so a busy node cannot starve the others. Every queued message
//! is charged to the node that caused it until it is written to a pipe or dropped.
//!
//! Messages from peers wait until their recipient has answered `init`. Many nodes handle each message on a thread
//! of its own, and would otherwise reply to a peer before they know their own name.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::io::{self, ErrorKind, IoSlice, Write};
use std::sync::mpsc::{Receiver, TryRecvError};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use mio::{Events, Poll, Token};
use ordeal_base::rng::{Stream, generator};
use ordeal_client::wire::NodeId;
use ordeal_history::display::printable;

use super::envelope::{Envelope, Fields, Origin, Problem};
use super::journal::{DELIVERED, DUPLICATED, Journal, Record};
use super::links::{Links, SendOutcome};
use super::pipes::{CHUNK_BYTES, Pipes};
use super::services::{SERVICES, Services};
use super::{Command, MessageCounts, NetworkCounts, Reply, Request, RouterConfig};
use crate::{Impairments, Link};

pub(super) const WAKER: Token = Token(usize::MAX);

/// The limits on one line, on the queued messages of one node and of all, and on the data of the services.
const LINE_BYTES_MAX: usize = 16 << 20;
const NODE_BYTES_MAX: usize = 64 << 20;
const QUEUED_BYTES_MAX: usize = 256 << 20;
const STORED_BYTES_MAX: usize = 256 << 20;
/// An estimate of the memory that a queued message needs besides its text.
const OVERHEAD_BYTES: usize = 160;
/// The messages that nodes may send to clients that wait for none: at first, and then for each request.
const UNSOLICITED_MAX: u64 = 50_000;
const UNSOLICITED_PER_REQUEST: u64 = 1_000;
/// The intervals at which processes are checked for an exit: all of them, and those that have closed stdout.
const REAP_ALL_INTERVAL: Duration = Duration::from_millis(100);
const REAP_CLOSED_INTERVAL: Duration = Duration::from_millis(1);
/// How long messages are withheld from a starting node that has itself written to a peer. Nodes that wait for
/// each other before they answer `init` would otherwise deadlock.
const MUTUAL_WAIT_MAX: Duration = Duration::from_millis(500);
/// The messages in one write.
const BATCH_MAX: usize = 256;

pub(super) struct EventLoop {
    pub(super) links: Links,
    pub(super) journal: Option<Journal>,
    config: RouterConfig,
    poll: Poll,
    error: Arc<OnceLock<String>>,
    nodes: Vec<Node>,
    addresses: HashMap<String, Address>,
    services: Services,
    /// The open request of each client, and whether it has been sent a stray message.
    calls: HashMap<u64, (Request, bool)>,
    /// By arrival time and then in the order of sending.
    in_flight: BTreeMap<(Instant, u64), Message>,
    held: Vec<Message>,
    /// Nodes that may have output, and nodes whose input may be writable.
    readable: BTreeSet<usize>,
    writable: BTreeSet<usize>,
    counts: NetworkCounts,
    next_id: u64,
    queued_bytes: usize,
    unsolicited_left: u64,
    /// The time at which the current turn began.
    now: Instant,
}

#[derive(Default)]
struct Node {
    state: State,
    pipes: Option<Pipes>,
    has_run: bool,
    /// Whether it has ever answered a request of the workload.
    has_answered: bool,
    /// Present until messages from peers may reach it.
    gate: Option<Gate>,
    inbox: VecDeque<Message>,
    /// The bytes of the first message in the inbox that are already written.
    written: usize,
    /// The lines of stdout since it started.
    lines: u64,
    /// The memory of the queued messages that it caused, and of its unfinished line.
    charged_bytes: usize,
    unfinished_bytes: usize,
}

/// Withholds messages from a starting node, except the replies to its own requests.
#[derive(Default)]
struct Gate {
    waiting: Vec<Message>,
    has_called_service: bool,
    /// The time of its first message to a peer.
    called_peer_at: Option<Instant>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum State {
    #[default]
    Down,
    Starting,
    /// Like `Starting`, among running peers. Their messages must not overtake `topology` either.
    Restarting,
    Ready,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Address {
    Node(usize),
    Service(usize),
    Client(u64),
}

#[derive(Clone)]
struct Message {
    /// The real sender. A node may forward a request under its client's name, which is then `src`.
    from: Address,
    src: Address,
    to: Address,
    /// The node to which it is charged.
    payer: Option<usize>,
    /// The line that a node receives.
    line: String,
    body_at: usize,
    sent: Instant,
    is_copy: bool,
}

/// Commands.
impl EventLoop {
    pub(super) fn new(config: RouterConfig, poll: Poll, error: Arc<OnceLock<String>>) -> EventLoop {
        let nodes = config.nodes.iter().enumerate().map(|(at, (_, name))| (name.clone(), Address::Node(at)));
        let services =
            SERVICES.iter().enumerate().map(|(at, name)| ((*name).to_owned(), Address::Service(at)));
        EventLoop {
            links: Links::new(config.latency, generator(config.seed, Stream::Way(0))),
            services: Services::new(generator(config.seed, Stream::Way(1))),
            addresses: nodes.chain(services).collect(),
            nodes: config.nodes.iter().map(|_| Node::default()).collect(),
            journal: None,
            calls: HashMap::new(),
            in_flight: BTreeMap::new(),
            held: Vec::new(),
            readable: BTreeSet::new(),
            writable: BTreeSet::new(),
            counts: NetworkCounts::default(),
            next_id: 0,
            queued_bytes: 0,
            unsolicited_left: UNSOLICITED_MAX,
            now: Instant::now(),
            config,
            poll,
            error,
        }
    }

    pub(super) fn open(&mut self, node: NodeId) {
        let index = self.index(node);
        self.close(index);
        let node = &mut self.nodes[index];
        (node.state, node.lines) = (if node.has_run { State::Restarting } else { State::Starting }, 0);
        (node.has_run, node.gate) = (true, Some(Gate::default()));
    }

    pub(super) fn attach(&mut self, node: NodeId, mut pipes: Pipes) {
        let index = self.index(node);
        if let Err(error) = pipes.register(self.poll.registry(), Token(index)) {
            self.fail(format!("watch the pipes of {node}: {error}"));
        }
        self.nodes[index].pipes = Some(pipes);
    }

    pub(super) fn admit(&mut self, node: NodeId) {
        let index = self.index(node);
        if self.nodes[index].state != State::Down {
            self.nodes[index].state = State::Ready;
            self.open_gate(index);
        }
    }

    pub(super) fn call(&mut self, request: Request) {
        let (index, client) = (self.index(request.node), Address::Client(request.client));
        if self.nodes[index].state != State::Ready && !request.is_handshake {
            let _ = request.replies.send((request.client, Reply::Refused));
            return;
        }
        self.unsolicited_left = UNSOLICITED_MAX.min(self.unsolicited_left + UNSOLICITED_PER_REQUEST);
        let message = self.compose([client, client, Address::Node(index)], None, &request.body);
        self.calls.insert(request.client, (request, false));
        self.on_arrival(message);
    }

    pub(super) fn cancel(&mut self, client: u64) {
        self.calls.remove(&client);
    }

    pub(super) fn impair(&mut self, links: Impairments) {
        self.links.impair(links, self.now);
        std::mem::take(&mut self.held).into_iter().for_each(|message| self.on_arrival(message));
    }

    pub(super) fn unfinished_line(&self, node: NodeId) -> Option<Origin> {
        let index = self.index(node);
        let line = &self.nodes[index].pipes.as_ref()?.stdout.unfinished;
        (!line.is_empty()).then(|| self.origin_at(index, self.nodes[index].lines + 1, line))
    }

    pub(super) fn counts(&mut self) -> io::Result<NetworkCounts> {
        self.journal.as_mut().map_or(Ok(()), Journal::flush).map(|()| self.counts)
    }
}

/// Input and output.
impl EventLoop {
    pub(super) fn run(mut self, commands: &Receiver<Command>) {
        let (mut events, mut buffer) = (Events::with_capacity(1_024), vec![0; CHUNK_BYTES]);
        let (mut reap_all_at, mut closed) = (self.now, BTreeSet::new());
        loop {
            let reap_at = if closed.is_empty() { reap_all_at } else { self.now + REAP_CLOSED_INTERVAL };
            let due = self.in_flight.first_key_value().map_or(reap_at, |((due, _), _)| reap_at.min(*due));
            let timeout = self.readable.is_empty().then(|| due.saturating_duration_since(Instant::now()));
            // An interrupted wait only starts the next turn early.
            let _ = self.poll.poll(&mut events, Some(timeout.unwrap_or_default()));
            self.now = Instant::now();
            for event in events.iter().filter(|event| event.token() != WAKER) {
                if event.is_writable() { &mut self.writable } else { &mut self.readable }
                    .insert(event.token().0);
            }
            loop {
                match commands.try_recv() {
                    Ok(command) => command(&mut self),
                    Err(TryRecvError::Empty) => break,
                    Err(TryRecvError::Disconnected) => return,
                }
            }
            for index in std::mem::take(&mut self.readable) {
                self.read(index, &mut buffer);
                closed
                    .extend(self.nodes[index].pipes.as_ref().filter(|it| it.stdout.is_closed).map(|_| index));
            }
            while let Some(entry) = self.in_flight.first_entry().filter(|entry| entry.key().0 <= self.now) {
                let message = entry.remove();
                self.on_arrival(message);
            }
            if self.now >= reap_all_at {
                self.end_mutual_waits();
            }
            std::mem::take(&mut self.writable).into_iter().for_each(|index| self.write(index));
            closed.retain(|&index| !self.reap(index, &mut buffer));
            if self.now >= reap_all_at {
                reap_all_at = self.now + REAP_ALL_INTERVAL;
                (0..self.nodes.len()).for_each(|index| _ = self.reap(index, &mut buffer));
            }
        }
    }

    /// Reads one chunk from each of a node's streams.
    fn read(&mut self, index: usize, buffer: &mut [u8]) {
        let Some(pipes) = &mut self.nodes[index].pipes else { return };
        if let Some(mut lines) = pipes.stderr.read(buffer) {
            if pipes.stderr.unfinished.len() >= CHUNK_BYTES {
                lines.append(&mut pipes.stderr.unfinished);
            }
            pipes.supervisor.stderr(&lines);
            if self.config.log_stderr {
                let name = &self.config.nodes[index].1;
                for line in (self.config.mask)(&String::from_utf8_lossy(&lines)).lines() {
                    echo(&format!("{name}: {line}"));
                }
            }
            self.readable.insert(index);
        }
        // After an error, a full pipe stops a node that floods.
        let Some(lines) = self.error.get().is_none().then(|| pipes.stdout.read(buffer)).flatten() else {
            return;
        };
        let unfinished_bytes = pipes.stdout.unfinished.len();
        self.readable.insert(index);
        for line in lines.split_inclusive(|byte| *byte == b'\n').map(<[u8]>::trim_ascii) {
            self.nodes[index].lines += 1;
            if let Err((problem, hint)) =
                self.route(index, line).and_then(|()| self.check_requirements(index))
            {
                return self.fail(self.origin(index, line).error(&problem, hint));
            }
        }
        let before = std::mem::replace(&mut self.nodes[index].unfinished_bytes, unfinished_bytes);
        self.queued_bytes = self.queued_bytes - before + unfinished_bytes;
        if (unfinished_bytes > LINE_BYTES_MAX || self.queued_bytes > QUEUED_BYTES_MAX)
            && let Some(origin) = self.unfinished_line(self.config.nodes[index].0)
        {
            let problem = format!("floods the router with {} MiB without a newline", unfinished_bytes >> 20);
            self.fail(origin.error(&problem, "end each message with a newline, and keep it under 16 MiB"));
        }
    }

    /// Writes a node's inbox to its stdin, until the pipe is full.
    fn write(&mut self, index: usize) {
        loop {
            let node = &mut self.nodes[index];
            let (Some(pipes), false) = (&mut node.pipes, node.inbox.is_empty()) else { return };
            let mut batch =
                Vec::from_iter(node.inbox.iter().take(BATCH_MAX).map(|it| IoSlice::new(it.line.as_bytes())));
            batch[0].advance(node.written);
            node.written += match pipes.stdin.write_vectored(&batch) {
                Ok(count) => count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == ErrorKind::Interrupted => 0,
                // The node has closed its stdin.
                Err(_) => batch.iter().map(|slice| slice.len()).sum(),
            };
            while let node = &mut self.nodes[index]
                && let Some(message) = node.inbox.pop_front_if(|first| first.line.len() <= node.written)
            {
                node.written -= message.line.len();
                self.release(&message);
            }
        }
    }

    /// Returns whether a node has no process, after handing back one that has exited.
    fn reap(&mut self, index: usize, buffer: &mut [u8]) -> bool {
        if self.nodes[index].pipes.as_ref().is_some_and(Pipes::has_exited) {
            // Its last output may explain the exit.
            (0..2).for_each(|_| self.read(index, buffer));
            self.close(index);
            self.nodes[index].pipes.take().into_iter().for_each(Pipes::release);
        }
        self.nodes[index].pipes.is_none()
    }

    fn close(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        (node.state, node.written) = (State::Down, 0);
        self.queued_bytes -= std::mem::take(&mut node.unfinished_bytes);
        let waiting = node.gate.take().unwrap_or_default().waiting;
        std::mem::take(&mut node.inbox).iter().for_each(|message| self.release(message));
        waiting.iter().for_each(|message| self.discard(message, "down"));
        let id = self.config.nodes[index].0;
        for (request, _) in self.calls.values().filter(|(request, _)| request.node == id) {
            let _ = request.replies.send((request.client, Reply::Lost));
        }
    }
}

/// Routing.
impl EventLoop {
    fn route(&mut self, index: usize, line: &[u8]) -> Result<(), Problem> {
        if line.is_empty() {
            return Ok(());
        }
        let Envelope { src, dest, body } = Envelope::parse(line)?;
        let (src, to) = (self.address("src", &src)?, self.address("dest", &dest)?);
        let message = self.compose([Address::Node(index), src, to], Some(index), body);
        let Address::Client(client) = to else {
            match (&mut self.nodes[index].gate, to) {
                (Some(gate), Address::Service(_)) => gate.has_called_service = true,
                (Some(gate), Address::Node(peer)) if peer != index => {
                    _ = gate.called_peer_at.get_or_insert(self.now);
                }
                _ => {}
            }
            self.send(message);
            return Ok(());
        };
        self.record(&message, DELIVERED);
        self.release(&message);
        let in_reply_to = Fields::parse(body).ok().and_then(|body| body.integer("in_reply_to"));
        let in_reply_to = in_reply_to.and_then(|id| u64::try_from(id).ok());
        let Some((request, has_stray)) = self.calls.remove(&client) else { return self.count_unsolicited() };
        if in_reply_to == Some(request.msg_id) {
            let _ = request.replies.send((client, Reply::Answer(body.to_owned(), self.origin(index, line))));
            self.nodes[index].has_answered |= !request.is_handshake;
            if request.is_handshake && self.nodes[index].state == State::Starting {
                self.open_gate(index);
            }
            return Ok(());
        }
        // A client skips unrelated messages. Only a node that seems unable to address any reply is reported.
        let is_stray = !in_reply_to.is_some_and(|id| (1..request.msg_id).contains(&id))
            && (request.is_handshake
                || (!self.nodes[index].has_answered && has_reply_type(body, &request.body)));
        if is_stray && !has_stray {
            let _ = request.replies.send((client, Reply::Stray(self.origin(index, line))));
        }
        self.calls.insert(client, (request, has_stray || is_stray));
        self.count_unsolicited()
    }

    fn count_unsolicited(&mut self) -> Result<(), Problem> {
        self.unsolicited_left = self.unsolicited_left.checked_sub(1).ok_or_else(|| {
            let problem =
                format!("floods the router with over {UNSOLICITED_MAX} messages that no client waits for");
            (problem, "reply once to each request, and look for a loop that sends without waiting")
        })?;
        Ok(())
    }

    fn check_requirements(&self, index: usize) -> Result<(), Problem> {
        const LOOP: &str =
            "look for a loop that sends without waiting, or a node that has stopped reading stdin";
        let (bytes, description, hint) = match self.nodes[index].charged_bytes {
            bytes if bytes > NODE_BYTES_MAX => (bytes, "its messages are undelivered", LOOP),
            _ if self.queued_bytes > QUEUED_BYTES_MAX => {
                (self.queued_bytes, "messages are undelivered", LOOP)
            }
            _ if self.services.bytes() > STORED_BYTES_MAX => {
                (self.services.bytes(), "data are stored in services", "store less, or lower --rate")
            }
            _ => return Ok(()),
        };
        Err((format!("floods the router: {} MiB of {description}", bytes >> 20), hint))
    }

    /// Creates, counts and charges a message.
    fn compose(&mut self, [from, src, to]: [Address; 3], payer: Option<usize>, body: &str) -> Message {
        let mut line = String::with_capacity(body.len() + 64);
        let (id, names) = (self.next_id.to_string(), [src, to].map(|address| address.name(&self.config)));
        line.extend([r#"{"id":"#, &id, r#","src":""#, &names[0], r#"","dest":""#, &names[1], r#"","body":"#]);
        let body_at = line.len();
        line.extend([body, "}\n"]);
        let message = Message { from, src, to, payer, line, body_at, sent: self.now, is_copy: false };
        self.next_id += 1;
        self.counts_of(&message).send_count += 1;
        self.charge(&message);
        if self.config.log_sent {
            echo(&format!("sent {}", (self.config.mask)(message.line.trim_end())));
        }
        message
    }

    /// Puts a message between nodes or services on its way.
    fn send(&mut self, message: Message) {
        let SendOutcome::Arrives { due, is_duplicated } =
            self.links.send(self.link(&message), message.line.len(), self.now)
        else {
            return self.discard(&message, "lost");
        };
        if is_duplicated {
            let copy = Message { is_copy: true, ..message.clone() };
            self.charge(&copy);
            self.in_flight.insert((due + Duration::from_millis(1), self.next_id), copy);
            self.next_id += 1;
        }
        if due <= self.now && self.in_flight.is_empty() {
            self.on_arrival(message);
        } else {
            self.in_flight.insert((due, self.next_id), message);
        }
    }

    fn on_arrival(&mut self, message: Message) {
        let link = self.link(&message);
        if link.is_some_and(|link| self.links.is_cut(link)) {
            return self.discard(&message, "cut");
        }
        if link.is_some_and(|link| self.links.impairment(link).hold) {
            return self.held.push(message);
        }
        let outcome = if message.is_copy { DUPLICATED } else { DELIVERED };
        match message.to {
            Address::Node(index) if self.nodes[index].state == State::Down => self.discard(&message, "down"),
            Address::Node(index) => {
                if let Some(gate) = self.nodes[index].gate.as_mut().filter(|gate| gate.withholds(&message)) {
                    return gate.waiting.push(message);
                }
                self.record(&message, outcome);
                self.nodes[index].inbox.push_back(message);
                self.writable.insert(index);
            }
            Address::Service(service) => {
                self.discard(&message, outcome);
                if let (Address::Node(caller), Ok(body)) = (message.from, Fields::parse(message.body())) {
                    let body = self.services.handle(service, caller, &body, self.now);
                    let reply = self.compose([message.to, message.to, message.src], message.payer, &body);
                    self.send(reply);
                }
            }
            // A node forwarded a client's request to a service.
            Address::Client(client) => {
                self.discard(&message, outcome);
                let id = Fields::parse(message.body()).ok().and_then(|body| body.integer("in_reply_to"));
                if self.calls.get(&client).is_some_and(|(it, _)| Some(it.msg_id.cast_signed()) == id)
                    && let (Some((request, _)), Some(payer)) = (self.calls.remove(&client), message.payer)
                {
                    let origin = self.origin(payer, message.line.trim_end().as_bytes());
                    let _ = request.replies.send((client, Reply::Answer(message.body().to_owned(), origin)));
                }
            }
        }
    }

    fn open_gate(&mut self, index: usize) {
        let waiting = self.nodes[index].gate.take().unwrap_or_default().waiting;
        waiting.into_iter().for_each(|message| self.on_arrival(message));
    }

    fn end_mutual_waits(&mut self) {
        for index in 0..self.nodes.len() {
            let since = self.nodes[index].gate.as_ref().and_then(|gate| gate.called_peer_at);
            if since.is_some_and(|since| self.now >= since + MUTUAL_WAIT_MAX) {
                self.open_gate(index);
            }
        }
    }

    fn discard(&mut self, message: &Message, outcome: &str) {
        self.record(message, outcome);
        self.release(message);
    }

    fn record(&mut self, message: &Message, outcome: &str) {
        if [DELIVERED, DUPLICATED].contains(&outcome) {
            self.counts_of(message).recv_count += 1;
            if self.config.log_received {
                echo(&format!("received {}", (self.config.mask)(message.line.trim_end())));
            }
        }
        let Some(journal) = &mut self.journal else { return };
        let [from, to] = [message.from, message.to].map(|address| address.name(&self.config));
        let (sent_ns, ended_ns) = (journal.ns(message.sent), journal.ns(self.now));
        let body = (self.config.mask)(message.body());
        let record = Record { sent_ns, ended_ns, from: &from, to: &to, outcome, body: &body };
        if let Err(error) = journal.write(&record) {
            self.fail(format!("write the log of messages: {error}\nhint: check the free space of the disk"));
        }
    }

    fn charge(&mut self, message: &Message) {
        self.queued_bytes += message.cost();
        message.payer.iter().for_each(|&payer| self.nodes[payer].charged_bytes += message.cost());
    }

    fn release(&mut self, message: &Message) {
        self.queued_bytes -= message.cost();
        message.payer.iter().for_each(|&payer| self.nodes[payer].charged_bytes -= message.cost());
    }

    fn counts_of(&mut self, message: &Message) -> &mut MessageCounts {
        let has_client = [message.src, message.to].iter().any(|it| matches!(it, Address::Client(_)));
        if has_client { &mut self.counts.clients } else { &mut self.counts.servers }
    }

    fn link(&self, message: &Message) -> Option<Link> {
        let (Address::Node(from), Address::Node(to)) = (message.from, message.to) else { return None };
        Some(Link { from: self.config.nodes[from].0, to: self.config.nodes[to].0 })
    }

    fn address(&self, field: &str, name: &str) -> Result<Address, Problem> {
        let client = || name.strip_prefix('c')?.parse().ok().map(Address::Client);
        self.addresses.get(name).copied().or_else(client).ok_or_else(|| {
            let hint = "use a name from `node_ids` of `init`, a client, lin-kv, seq-kv, lww-kv or lin-tso";
            (format!("sent a message with the unknown `{field}` {name:?}"), hint)
        })
    }

    fn index(&self, node: NodeId) -> usize {
        self.config.nodes.iter().position(|(id, _)| *id == node).expect("the node is in the cluster")
    }

    fn origin(&self, index: usize, line: &[u8]) -> Origin {
        self.origin_at(index, self.nodes[index].lines, line)
    }

    fn origin_at(&self, index: usize, number: u64, line: &[u8]) -> Origin {
        let line = String::from_utf8_lossy(line);
        Origin::new(&self.config.nodes[index].1, number, (self.config.mask)(&line).as_bytes())
    }

    fn fail(&self, error: String) {
        self.error.get_or_init(|| error);
    }
}

impl Gate {
    fn withholds(&self, message: &Message) -> bool {
        let is_reply =
            || Fields::parse(message.body()).is_ok_and(|body| body.integer("in_reply_to").is_some());
        match message.from {
            Address::Client(_) => false,
            Address::Service(_) => !self.has_called_service,
            Address::Node(_) => message.from != message.to && !(self.called_peer_at.is_some() && is_reply()),
        }
    }
}

impl Address {
    fn name(self, config: &RouterConfig) -> Cow<'_, str> {
        match self {
            Address::Node(index) => Cow::Borrowed(&config.nodes[index].1),
            Address::Service(index) => Cow::Borrowed(SERVICES[index]),
            Address::Client(number) => Cow::Owned(format!("c{number}")),
        }
    }
}

impl Message {
    fn body(&self) -> &str {
        &self.line[self.body_at..self.line.len() - "}\n".len()]
    }

    fn cost(&self) -> usize {
        self.line.len() + OVERHEAD_BYTES
    }
}

/// Returns whether the type of a body is that of a successful reply to a request.
fn has_reply_type(body: &str, request: &str) -> bool {
    let kind = |json| Fields::parse(json).ok()?.text("type");
    kind(body).zip(kind(request)).is_some_and(|(reply, request)| reply.strip_suffix("_ok") == Some(&request))
}

/// Prints a line on the harness's stderr, which may be closed.
fn echo(line: &str) {
    let _ = writeln!(io::stderr(), "{}", printable(line));
}
