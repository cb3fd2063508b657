//! The proxy's event loop.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::Context;
use mio::event::Event;
use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll, Token, Waker};
use ordeal_base::threads::Lock;
use ordeal_client::audience::Audience;
use ordeal_client::wire::NodeId;

use super::frames::FrameFaults;
use super::pair::{Far, Pair, Progress};
use super::profile::CutMode;
use super::route::Route;
use crate::{Impairments, Link};

/// The connection limit. 9 nodes with 8 links and 100 clients each need about 1,000. Each costs two
/// descriptors and up to 64 KiB.
const PAIRS_MAX: usize = 2048;
/// The limit on connections that wait at one cut link; beyond it the oldest is closed. A node reconnects
/// about once per second and abandons its earlier attempts.
const WAITING_MAX: usize = 32;
const EVENTS_PER_TURN: usize = 256;
const WAKER: Token = Token(0);
const LISTENERS_FROM: usize = 1;

/// Work for the proxy thread.
type Command = Box<dyn FnOnce(&mut Switch) + Send>;

/// A handle to the proxy thread.
pub(super) struct Handle {
    waker: Waker,
    commands: Mutex<VecDeque<Command>>,
    /// Expected probes by source port, each with the address to forward it to, or `None` to echo it.
    probes: Mutex<BTreeMap<u16, Option<SocketAddr>>>,
}

impl Handle {
    pub(super) fn send_command(
        &self,
        command: impl FnOnce(&mut Switch) + Send + 'static,
    ) -> anyhow::Result<()> {
        self.commands.locked().push_back(Box::new(command));
        self.waker.wake().context("wake the proxy's thread")
    }

    /// Marks the next connection from this loopback port as a probe.
    pub(super) fn expect_probe(&self, port: u16, forward_to: Option<SocketAddr>) {
        self.probes.locked().insert(port, forward_to);
    }

    pub(super) fn forget_probe(&self, port: u16) {
        self.probes.locked().remove(&port);
    }
}

impl std::fmt::Debug for Handle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Handle").field("probes", &self.probes).finish_non_exhaustive()
    }
}

/// The state of the thread.
#[derive(Debug)]
pub(super) struct Switch {
    poll: Poll,
    pub(super) handle: Arc<Handle>,
    listeners: Vec<(Route, TcpListener)>,
    /// The audience of the clients' routes. The links answer only the owner.
    clients: Audience,
    pairs: BTreeMap<usize, Pair>,
    next_pair: usize,
    runnable: BTreeSet<usize>,
    cut: BTreeSet<Link>,
    /// The addresses of the nodes that are up.
    pub(super) targets: BTreeMap<NodeId, SocketAddr>,
    impairments: Impairments,
    /// The frame-level state, if this is a framed proxy.
    pub(super) net: Option<FrameFaults>,
    /// Connections with delayed data, by due time. Entries may be stale.
    timers: BTreeSet<(Instant, usize)>,
    pub(super) is_stopped: bool,
}

impl Switch {
    pub(super) fn new(
        routes: impl Iterator<Item = Route>,
        net: Option<FrameFaults>,
        clients: Audience,
    ) -> io::Result<Switch> {
        let poll = Poll::new()?;
        let waker = Waker::new(poll.registry(), WAKER)?;
        let mut listeners = Vec::new();
        for (at, route) in routes.enumerate() {
            let mut listener = TcpListener::bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))?;
            poll.registry().register(&mut listener, Token(LISTENERS_FROM + at), Interest::READABLE)?;
            listeners.push((route, listener));
        }
        let handle = Arc::new(Handle { waker, commands: Mutex::default(), probes: Mutex::default() });
        Ok(Switch {
            poll,
            handle,
            listeners,
            clients,
            pairs: BTreeMap::new(),
            next_pair: 0,
            runnable: BTreeSet::new(),
            cut: BTreeSet::new(),
            targets: BTreeMap::new(),
            impairments: Impairments::new(),
            net,
            timers: BTreeSet::new(),
            is_stopped: false,
        })
    }

    pub(super) fn addresses(&self) -> BTreeMap<Route, SocketAddr> {
        let address = |(route, listener): &(Route, TcpListener)| Some((*route, listener.local_addr().ok()?));
        self.listeners.iter().filter_map(address).collect()
    }

    /// Runs until a command sets `is_stopped`.
    pub(super) fn run(mut self) {
        let mut events = Events::with_capacity(EVENTS_PER_TURN);
        loop {
            match self.poll.poll(&mut events, self.wait()) {
                Ok(()) => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => {
                    tracing::error!(%error, "the proxy cannot wait for its sockets");
                    return;
                }
            }
            // Commands come first, so that they apply to every connection that was opened after them.
            let commands = std::mem::take(&mut *self.handle.commands.locked());
            for command in commands {
                command(&mut self);
            }
            if self.is_stopped {
                return;
            }
            for event in &events {
                match event.token() {
                    WAKER => {}
                    Token(token) if token < LISTENERS_FROM + self.listeners.len() => {
                        self.accept(token - LISTENERS_FROM);
                    }
                    token => self.ready(self.pair_of(token), event),
                }
            }
            self.expire_timers(Instant::now());
            for id in std::mem::take(&mut self.runnable) {
                self.advance(id);
            }
        }
    }

    /// Returns the poll timeout.
    fn wait(&self) -> Option<Duration> {
        if !self.runnable.is_empty() {
            return Some(Duration::ZERO);
        }
        self.timers.first().map(|(due, _)| due.saturating_duration_since(Instant::now()))
    }

    /// Marks the connections whose delayed data is due as runnable.
    fn expire_timers(&mut self, now: Instant) {
        while let Some(&(due, id)) = self.timers.first()
            && due <= now
        {
            self.timers.pop_first();
            self.runnable.insert(id);
        }
    }

    /// Impairs exactly these links. Unframed proxies only.
    pub(super) fn impair(&mut self, impairments: Impairments) {
        self.impairments = impairments;
        for (&id, pair) in &mut self.pairs {
            pair.impair(&self.impairments);
            self.runnable.insert(id);
        }
    }

    /// Returns the tokens of a connection's near and far sockets.
    fn tokens_of(&self, id: usize) -> [Token; 2] {
        let first = LISTENERS_FROM + self.listeners.len() + 2 * id;
        [Token(first), Token(first + 1)]
    }

    fn pair_of(&self, token: Token) -> usize {
        (token.0 - LISTENERS_FROM - self.listeners.len()) / 2
    }

    fn is_cut(&self, route: Route) -> bool {
        match route {
            Route::Link(link) => self.cut.contains(&link),
            Route::Client(_) => false,
        }
    }

    /// Cuts exactly these links.
    pub(super) fn set_cut(&mut self, links: BTreeSet<Link>) {
        let before = std::mem::replace(&mut self.cut, links);
        // Readiness events were ignored while these links were cut, so their connections must be advanced
        // now.
        let healed = |pair: &Pair| match pair.route {
            Route::Link(link) => before.contains(&link) && !self.cut.contains(&link),
            Route::Client(_) => false,
        };
        self.runnable.extend(self.pairs.iter().filter(|(_, pair)| healed(pair)).map(|(&id, _)| id));
        if self.cut_mode() == CutMode::Reset {
            let ids = self.pairs.iter().filter(|(_, pair)| self.is_cut(pair.route));
            for id in ids.map(|(&id, _)| id).collect::<Vec<_>>() {
                self.reset(id);
            }
        }
    }

    fn cut_mode(&self) -> CutMode {
        self.net.as_ref().map(|net| net.cut_mode).unwrap_or_default()
    }

    /// Resets a connection on a cut link.
    fn reset(&mut self, id: usize) {
        self.pairs.get(&id).iter().for_each(|pair| pair.refuse());
        if let Some(net) = &mut self.net {
            net.traffic.resets += 1;
        }
        self.end(id);
    }

    fn accept(&mut self, at: usize) {
        loop {
            let (route, listener) = &self.listeners[at];
            let route = *route;
            match listener.accept() {
                Ok((stream, peer)) => self.admit(route, stream, peer),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return,
                // The peer is gone or descriptors have run out. Waiting peers will reconnect.
                Err(error) => {
                    tracing::warn!(%error, ?route, "the proxy cannot accept a connection");
                    return;
                }
            }
        }
    }

    fn admit(&mut self, route: Route, stream: TcpStream, peer: SocketAddr) {
        // A node sees only the proxy's user.
        let audience = match route {
            Route::Client(_) => self.clients,
            Route::Link(_) => Audience::Owner,
        };
        if let Err(stranger) = audience.admit(&stream) {
            tracing::debug!(%stranger, ?route, "the proxy refuses a connection");
            return;
        }
        let probe = self.handle.probes.locked().get(&peer.port()).copied();
        let far = match probe {
            Some(None) => Far::Echo(peer.port()),
            Some(Some(forward_to)) => {
                self.handle.forget_probe(peer.port());
                Far::Forwarded(forward_to)
            }
            None => Far::Waiting,
        };
        if self.is_cut(route) {
            self.evict_oldest(route);
        }
        let id = self.next_pair;
        let mut pair = Pair::new(route, stream, far, self.net.is_some());
        let watched = Interest::READABLE | Interest::WRITABLE;
        if !self.impairments.is_empty() {
            pair.impair(&self.impairments);
        }
        let registered = self.poll.registry().register(&mut pair.near, self.tokens_of(id)[0], watched);
        if self.pairs.len() >= PAIRS_MAX || registered.is_err() {
            tracing::warn!(?route, "the proxy is full: a connection is refused");
            pair.refuse();
            return;
        }
        self.next_pair += 1;
        self.pairs.insert(id, pair);
        self.runnable.insert(id);
    }

    fn evict_oldest(&mut self, route: Route) {
        let waits = |pair: &Pair| pair.route == route && matches!(pair.far, Far::Waiting);
        let mut waiting = self.pairs.iter().filter(|(_, pair)| waits(pair)).map(|(&id, _)| id);
        let oldest = waiting.next();
        if let Some(oldest) = oldest
            && waiting.count() + 1 >= WAITING_MAX
        {
            self.end(oldest);
        }
    }

    /// Handles a readiness event. On a cut link it matters only if a waiting peer has closed its connection.
    fn ready(&mut self, id: usize, event: &Event) {
        let Some(pair) = self.pairs.get(&id) else { return };
        let gone = event.is_read_closed() || event.is_error();
        if gone && !matches!(pair.far, Far::Node { .. }) { self.end(id) } else { self.advance(id) }
    }

    fn advance(&mut self, id: usize) {
        let Some(pair) = self.pairs.get(&id) else { return };
        let route = pair.route;
        let (is_cut, is_up) = (self.is_cut(route), matches!(pair.far, Far::Node { .. }));
        match (is_cut, self.cut_mode()) {
            (true, CutMode::Hold) => return,
            (true, CutMode::Reset) => return self.reset(id),
            // New connections, including probes, get no reply.
            (true, CutMode::Swallow) if !is_up => return,
            (true, CutMode::Swallow) | (false, _) => {}
        }
        let far_token = self.tokens_of(id)[1];
        let Some(pair) = self.pairs.get_mut(&id) else { return };
        let target = match pair.far {
            Far::Waiting => Some(self.targets.get(&route.target()).copied()),
            Far::Forwarded(forward_to) => Some(Some(forward_to)),
            Far::Gone | Far::Echo(_) | Far::Node { .. } => None,
        };
        if let Some(target) = target {
            let dialled = target.ok_or_else(|| io::ErrorKind::ConnectionRefused.into()).and_then(|target| {
                let watched = Interest::READABLE | Interest::WRITABLE;
                self.poll.registry().register(pair.dial(target)?, far_token, watched)
            });
            if dialled.is_err() {
                pair.refuse();
                self.end(id);
                return;
            }
        }
        let progress = pair.advance(&mut self.net, is_cut);
        self.timers.extend(pair.due().map(|due| (due, id)));
        match progress {
            Progress::Idle => {}
            Progress::Again => {
                self.runnable.insert(id);
            }
            Progress::Closed => self.end(id),
        }
    }

    /// Closes both sockets, which also deregisters them.
    fn end(&mut self, id: usize) {
        self.runnable.remove(&id);
        if let Some(Pair { far: Far::Echo(port), .. }) = self.pairs.remove(&id) {
            self.handle.forget_probe(port);
        }
    }
}
