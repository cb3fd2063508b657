//! The node's I/O: an event loop that connects the engine to sockets, the clock and the disk. Two threads
//! write the WAL (`disk/`), one handles snapshots (`snapshots.rs`) and one frees large data (`reclaimer.rs`).
//! A *turn* is one iteration of the loop.
//!
//! ```text
//!   one turn:   wait ──▶ what the disk has done ──▶ read links, peers, clients ──▶ ticks ──▶ drive the engine ──▶ write
//!                                                                                       │
//!               drive:  poll ─┬─ Send ────▶ the link's frame of this turn               │
//!                             ├─ Persist ─▶ the disk's threads; Input::Persisted comes in a later turn
//!                             └─ Reply ───▶ the client's frame of this turn
//! ```
//!
//! Sockets are read before ticks are delivered, so a process that was paused sees its messages before its
//! timers fire. All limits are in `limits.rs`. A connection error closes that connection; a disk error or a
//! violated invariant ends the process.

mod access;
mod admission;
mod clock;
mod connection;
mod disk;
mod error;
mod inbound;
mod incoming;
mod leaders;
mod limits;
mod link;
mod links;
mod log_once;
mod losses;
mod memory;
mod peer_recorder;
mod quarantine;
mod reclaimer;
mod resolver;
mod resources;
mod snapshots;
mod vitals;

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::{SocketAddr, TcpListener as StdListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use mio::net::TcpListener;
use mio::{Events, Interest, Poll, Token, Waker};
use ordeal_client::audience::Audience;
use ordeal_client::wire::{Answer, GroupId, Kind, NodeId, Reply, RequestBody};
use ordeal_wal::{Begun, Synced};
use rand::SeedableRng;
use rand_pcg::Pcg64;
use serde_bytes::Bytes;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook_mio::v1_0::Signals;
use tracing::{info, warn};

pub use error::ServerError;
pub(crate) use memory::Allocator;
pub use memory::AllocatorHooks;

use crate::config::{NodeConfig, TICK, Tuning};
use crate::engine::{Batch, CONTROLLER, Engine, EngineConfig, Input, Output};
use crate::raft::Recovered;
use crate::storage::{
    DirectoryMonitor, Identity, InitialState, Origin, Placement, SegmentLimit, SpaceMonitor, Storage,
    StorageError,
};
use admission::{Admission, check_addresses};
use clock::Clock;
use disk::{Disk, Store};
use error::loop_error;
use incoming::{ClientGate, Event, Incoming};
use leaders::Leaders;
use limits::{ACCEPT_BACKOFF, ACCEPTS_PER_TURN, LINKS_MAX, READ_BYTES, TRANSFER_TIMEOUT};
use link::LocalNode;
use links::Links;
use losses::Losses;
use memory::Memory;
use quarantine::{Quarantine, Voters};
use reclaimer::Reclaimer;
use resolver::Resolver;
use resources::Resources;
use snapshots::SnapshotThread;
use vitals::VitalsReporter;

const LISTENER: Token = Token(0);
const SIGNALS: Token = Token(1);
const WAKER: Token = Token(2);
const FIRST_LINK: usize = 3;

/// Events taken from the kernel at once; the rest come in the next turn.
const EVENTS_PER_TURN: usize = 1_024;

/// A running node.
pub struct Server {
    poll: Poll,
    listener: TcpListener,
    signals: Option<Signals>,
    stop: StopHandle,
    links: Links,
    /// Present if the flags give a peer by its host name.
    resolver: Option<Resolver>,
    incoming: Incoming,
    engine: Engine,
    /// Declared before `disk`, so that it stops writing before the directory lock is released.
    snapshots: SnapshotThread,
    reclaimer: Reclaimer,
    space: SpaceMonitor,
    monitor: DirectoryMonitor,
    memory: Memory,
    /// The inputs for deriving new limits when the memory limit changes.
    resources: Resources,
    tuning: Tuning,
    segment_limit: SegmentLimit,
    disk: Disk,
    dir: PathBuf,
    /// Set while the data directory is a copy that the peers have not accepted.
    quarantine: Option<Quarantine>,
    /// Whether the data directory was empty at start-up.
    started_empty: bool,
    /// Whether the engine knows that the disk is full.
    is_out_of_space: bool,
    /// Whether a shortage of memory has been logged.
    lacks_memory: bool,
    losses: Losses,
    leaders: Leaders,
    vitals: VitalsReporter,
    clock: Clock,
    started: Instant,
    /// Whether connections may be waiting to be accepted.
    accepting: bool,
    accept_from: Instant,
    scratch: Box<[u8; READ_BYTES]>,
    /// Events received in this turn.
    received: Vec<Event>,
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("links", &self.links).finish_non_exhaustive()
    }
}

/// Stops a server from another thread.
#[derive(Debug, Clone)]
pub struct StopHandle {
    stop: Arc<AtomicBool>,
    waker: Arc<Waker>,
}

impl StopHandle {
    /// Lets the server end its turn and return from [`Server::run`].
    pub fn stop(&self) {
        self.stop.store(true, Ordering::Release);
        if let Err(error) = self.waker.wake() {
            // The next tick, 10 ms later, wakes it as well.
            warn!(reason = %error, "cannot wake the event loop for shutdown");
        }
    }
}

impl Server {
    /// Binds the configured address and opens the data directory.
    ///
    /// # Errors
    /// If either fails.
    pub fn bind(config: &NodeConfig) -> Result<Server, ServerError> {
        Server::bind_tuned(config, Tuning::default(), Allocator::FIXED)
    }

    pub(crate) fn bind_tuned(
        config: &NodeConfig,
        tuning: Tuning,
        allocator: Allocator,
    ) -> Result<Server, ServerError> {
        let listen = |source| ServerError::Listen { address: config.listen, source };
        // Bind first, so that starting a node twice fails before it touches any file.
        Server::open_tuned(config, tuning, allocator, StdListener::bind(config.listen).map_err(listen)?)
    }

    /// Like [`Server::bind`], with an existing listener.
    ///
    /// # Errors
    /// If the data directory or the event loop cannot be set up.
    pub fn open(config: &NodeConfig, listener: StdListener) -> Result<Server, ServerError> {
        Server::open_tuned(config, Tuning::default(), Allocator::FIXED, listener)
    }

    fn open_tuned(
        config: &NodeConfig,
        tuning: Tuning,
        allocator: Allocator,
        listener: StdListener,
    ) -> Result<Server, ServerError> {
        let now = Instant::now();
        let us = config.identity();
        let memory = Memory::watch(allocator).map_err(loop_error("memory thread"))?;
        let resources = Resources::of(&config.dir, memory.limit());
        let (storage, recovered) =
            Storage::open(&config.dir, &us, resources.storage(tuning.storage(config.storage())))?;

        let reclaimer = Reclaimer::start().map_err(loop_error("reclaimer thread"))?;
        for snapshot in recovered.values().filter_map(|group| group.snapshot.as_ref()) {
            reclaimer.share(snapshot);
        }
        let initial = InitialState::open(&config.dir, &us, config.join, &recovered)?;
        let first = first_members(config, &storage)?;
        let (directory, started_empty) = (storage.directory(), recovered.is_empty());
        let initial_members: Vec<NodeId> = first.keys().copied().collect();
        let engine =
            EngineConfig { incarnation: incarnation(), directory, ..tuning.engine(config.engine(first)) };
        let mut engine = start_engine(resources.engine(engine), recovered, &config.members)?;
        engine.set_budget(resources.budget(tuning.quota_bytes));
        let space =
            SpaceMonitor::start(&storage, resources.reserve_bytes()).map_err(loop_error("space thread"))?;
        let place = (placement(config, &engine), config.listen);
        let (origin, monitor) = Origin::open(&storage, us.cluster, place, incarnation())?;
        let quarantine = quarantine(&monitor, &engine, now);
        let losses = Losses::found(&engine.status(0, 0), now);

        let audience = Audience::of(listener.local_addr().map_err(loop_error("listener"))?, false);
        let (poll, listener, waker) = open_poll(listener)?;

        // Nodes that share a seed must not reconnect in lockstep.
        let rng = Pcg64::seed_from_u64(config.seed ^ (u64::from(us.node.0) << 32));
        let address = config.members.get(&us.node).map_or_else(String::new, ToString::to_string);
        let (dial, flags) = (config.dial.clone(), config.members.clone());
        let local = LocalNode {
            identity: Identity { cluster: origin.cluster(), ..us },
            directory,
            address,
            initial_members,
            initial,
            marks: monitor.marks().clone(),
        };
        let admission = Admission::new(us, origin, &engine, &local, storage.known_peers()?);
        let mut links = Links::new(local, dial, flags, FIRST_LINK, rng);
        links.set_members(engine.members(), poll.registry(), now);
        let incoming = Incoming::new(admission, audience, FIRST_LINK + LINKS_MAX, now);
        let snapshots = SnapshotThread::start(storage.snapshots(), Arc::clone(&waker))?;
        let segment_limit = storage.segment_limit();
        let disk = Disk::start(storage, &waker)?;
        Ok(Server {
            poll,
            listener,
            signals: None,
            stop: StopHandle { stop: Arc::new(AtomicBool::new(false)), waker },
            links,
            resolver: None,
            incoming,
            engine,
            disk,
            started_empty,
            snapshots,
            reclaimer,
            space,
            monitor,
            dir: config.dir.clone(),
            quarantine,
            memory,
            resources,
            tuning,
            segment_limit,
            is_out_of_space: false,
            lacks_memory: false,
            losses,
            leaders: Leaders::default(),
            vitals: VitalsReporter::new(now),
            clock: Clock::new(TICK, now),
            started: now,
            accepting: true,
            accept_from: now,
            scratch: Box::new([0; READ_BYTES]),
            received: Vec::new(),
        })
    }

    /// The bound address, with the actual port.
    ///
    /// # Errors
    /// [`ServerError::Loop`] if the system call fails.
    pub fn address(&self) -> Result<SocketAddr, ServerError> {
        self.listener.local_addr().map_err(loop_error("listener"))
    }

    /// If the node is quarantined, the generation in which it waits.
    pub(crate) fn quarantined_in(&self) -> Option<u8> {
        self.quarantine.as_ref().map(|_| self.incoming.generation())
    }

    /// Returns a handle that stops this server.
    #[must_use]
    pub fn stop_handle(&self) -> StopHandle {
        self.stop.clone()
    }

    /// Makes SIGTERM and SIGINT stop the server gracefully.
    ///
    /// # Errors
    /// [`ServerError::Loop`] if the handlers cannot be installed.
    pub fn stop_on_signals(&mut self) -> Result<(), ServerError> {
        let mut signals = Signals::new([SIGTERM, SIGINT]).map_err(loop_error("signals"))?;
        self.poll
            .registry()
            .register(&mut signals, SIGNALS, Interest::READABLE)
            .map_err(loop_error("signals"))?;
        self.signals = Some(signals);
        Ok(())
    }

    /// Keeps looking up these peers, each by its `HOST:PORT`, whenever they are unreachable.
    pub(crate) fn follow_names(&mut self, names: BTreeMap<NodeId, String>) -> Result<(), ServerError> {
        if !names.is_empty() {
            self.resolver = Some(Resolver::start(names).map_err(loop_error("resolver thread"))?);
        }
        Ok(())
    }

    /// Runs until stopped.
    ///
    /// # Errors
    /// If the disk or the event loop fails. Such errors are fatal and never retried.
    pub fn run(&mut self) -> Result<(), ServerError> {
        let mut events = Events::with_capacity(EVENTS_PER_TURN);
        while !self.stop.stop.load(Ordering::Acquire) {
            if self.quarantine.is_some() {
                self.quarantined_turn(&mut events)?;
            } else {
                self.turn(&mut events)?;
            }
        }
        if self.quarantine.is_none() {
            self.transfer_leaderships(&mut events)?;
        }
        info!("stopped as asked");
        Ok(())
    }

    /// Transfers all leaderships before shutdown, which saves an election timeout (thesis §3.10).
    fn transfer_leaderships(&mut self, events: &mut Events) -> Result<(), ServerError> {
        let until = Instant::now() + TRANSFER_TIMEOUT;
        self.engine.handle(Input::TransferLeaderships);
        while self.engine.is_transferring() && Instant::now() < until {
            self.turn(events)?;
        }
        Ok(())
    }

    /// A turn that only shakes hands with peers. The engine gets no message or tick, and its output waits.
    fn quarantined_turn(&mut self, events: &mut Events) -> Result<(), ServerError> {
        self.wait(events)?;
        let now = Instant::now();
        self.monitor.failure()?;
        self.resolve_names(now);
        self.links.turn(self.poll.registry(), &mut self.scratch, now, &mut self.received);
        self.check_refusals()?;
        let quarantine = self.quarantine.as_mut().expect("the node is quarantined");
        quarantine.log(now);
        let mut gate = quarantine.notice(now).map_or(ClientGate::Holding, ClientGate::Closed);
        self.links.newly_up().for_each(|link| quarantine.accepted_by(link.to, &link.voters));
        if quarantine.is_over() {
            info!("all voters have accepted this copy, so its quarantine ends");
            self.monitor.trust();
            (self.quarantine, gate) = (None, ClientGate::Open);
        }
        self.incoming.set_gate(gate, self.poll.registry(), now, &mut self.received);
        self.incoming.turn(self.poll.registry(), &mut self.scratch, now, false, &mut self.received);
        self.incoming.failure()?;
        self.accept(now);
        if self.quarantine.is_some() {
            self.received.retain(|event| {
                matches!(event, Event::PeerConnected { .. } | Event::PeerGone(_) | Event::Mark { .. })
            });
        }
        self.dispatch_events(now);
        let _dropped = self.clock.due(now);
        self.links.flush(self.poll.registry(), now);
        self.incoming.flush(self.poll.registry(), &mut self.received);
        Ok(())
    }

    /// Fails if the peers' answers show that this node must not take part.
    fn check_refusals(&self) -> Result<(), ServerError> {
        if let Some(by) = self.links.outdated_by.or(self.incoming.outdated_by()) {
            return Err(self.monitor.mark_outdated(by).into());
        }
        if let Some((by, newest)) = self.links.rejected_by(self.started_empty) {
            return Err(ServerError::Disowned { by, newest });
        }
        self.links
            .check_initial_state(self.started_empty)
            .map_err(|operator_error| operator_error.at(&self.dir).into())
    }

    fn turn(&mut self, events: &mut Events) -> Result<(), ServerError> {
        self.wait(events)?;
        let now = Instant::now();
        self.monitor.failure()?;
        if let Some(ticket) = self.disk.poll_result()? {
            self.monitor.note_write();
            self.engine.handle(Input::Persisted(ticket));
        }
        self.check_space(now);
        if self.losses.is_due(now) {
            self.losses.log(&self.engine.status(0, 0), now);
        }
        while let Some(done) = self.snapshots.poll_result()? {
            if let Input::SnapshotRestored(_) = &done {
                info!("installed a snapshot from the leader");
            }
            if let Input::SnapshotTaken(taken) = &done {
                self.reclaimer.share(&taken.snapshot);
            }
            self.engine.handle(done);
        }
        self.resolve_names(now);
        self.links.turn(self.poll.registry(), &mut self.scratch, now, &mut self.received);
        self.check_refusals()?;
        // Backpressure: unread data fills the socket buffers and then blocks the senders.
        let is_full = self.disk.is_full();
        self.incoming.turn(self.poll.registry(), &mut self.scratch, now, is_full, &mut self.received);
        self.incoming.failure()?;
        // Accept after reading handshakes, because new connections may evict unidentified ones.
        self.accept(now);
        self.dispatch_events(now);
        // Read the clock after the requests, so that an expired lease cannot confirm a read.
        let due = self.clock.due(Instant::now());
        for _ in 0..due.ticks {
            self.engine.handle(Input::Tick);
        }
        if due.lost {
            self.engine.handle(Input::TicksLost);
        }
        self.drive(now);
        if let Some(garbage) = self.engine.garbage.take() {
            self.reclaimer.free(garbage);
        }
        self.vitals.turn(&mut self.engine, &mut self.incoming, now);
        if due.ticks > 0 {
            self.leaders.log(&self.engine);
            self.measure_memory();
        }
        self.snapshots.set_urgent(self.engine.has_urgent_snapshot());
        self.links.flush(self.poll.registry(), now);
        self.incoming.flush(self.poll.registry(), &mut self.received);
        self.vitals.note_turn(now, Instant::now());
        Ok(())
    }

    fn resolve_names(&mut self, now: Instant) {
        let Some(resolver) = &mut self.resolver else { return };
        while let Some((peer, address)) = resolver.poll(now, |peer| self.links.is_unreachable(peer)) {
            self.links.set_resolved(peer, address, self.poll.registry(), now);
        }
    }

    /// Tells the engine how much memory is left, and follows a new limit.
    fn measure_memory(&mut self) {
        if self.memory.refresh() {
            let resources = self.resources.with_memory(self.memory.limit());
            let budget = resources.budget(self.tuning.quota_bytes);
            info!(limit = self.memory.limit(), quota = budget.quota_bytes, "the memory limit has changed");
            self.engine.set_budget(budget);
            self.segment_limit
                .set(resources.storage(self.tuning.storage(Default::default())).segment_bytes_max);
        }
        self.engine.set_memory_available(self.memory.available());
    }

    /// Reports when the memory or the disk fills up, and when the disk has space again.
    fn check_space(&mut self, now: Instant) {
        if !std::mem::replace(&mut self.lacks_memory, self.engine.lacks_memory()) && self.lacks_memory {
            warn!(
                "memory is short: writes, replication or a migration wait; hint: delete keys or add memory"
            );
        }
        self.engine.set_disk_available(self.space.available());
        match (self.engine.has_disk_alarm(), self.space.set_tight(self.engine.has_disk_alarm())) {
            (true, false) => warn!("alarm: the disk is nearly full; hint: delete keys or free space"),
            (false, true) => info!("the disk alarm has cleared"),
            (true, true) | (false, false) => {}
        }
        let is_full = self.disk.is_out_of_space();
        self.space.set_demand(
            self.engine.compaction_bytes(),
            is_full || self.snapshots.is_out_of_space(),
            now,
        );
        if is_full == self.is_out_of_space {
            return;
        }
        self.is_out_of_space = is_full;
        if is_full {
            warn!("no space for the log, refusing new entries; hint: df -h; ulimit -n -v");
            self.engine.handle(Input::DiskFull);
        } else {
            info!("the log has space again");
            self.engine.handle(Input::DiskHasSpace);
        }
    }

    fn wait(&mut self, events: &mut Events) -> Result<(), ServerError> {
        let now = Instant::now();
        let has_pending_work = self.links.has_work()
            || self.incoming.has_work(self.disk.is_full())
            || self.engine.has_more()
            || !self.received.is_empty()
            || (self.accepting && self.accept_from <= now);
        let timeout = if has_pending_work { Duration::ZERO } else { self.clock.wait(now) };
        match self.poll.poll(events, Some(timeout)) {
            Err(error) if error.kind() != io::ErrorKind::Interrupted => {
                return Err(loop_error("poll")(error));
            }
            Ok(()) | Err(_) => {}
        }
        for event in events.iter() {
            match event.token() {
                LISTENER => self.accepting = true,
                SIGNALS => self.note_signals(),
                WAKER => {}
                _ => {
                    self.links.note(event);
                    self.incoming.note(event);
                }
            }
        }
        Ok(())
    }

    fn note_signals(&mut self) {
        for signal in self.signals.iter_mut().flat_map(Signals::pending) {
            info!(signal, "asked to stop");
            self.stop.stop.store(true, Ordering::Release);
        }
    }

    fn accept(&mut self, now: Instant) {
        if !self.accepting || now < self.accept_from {
            return;
        }
        for _ in 0..ACCEPTS_PER_TURN {
            match self.listener.accept() {
                Ok((stream, remote)) => {
                    self.incoming.accept(stream, remote, self.poll.registry(), now, &mut self.received);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.accepting = false;
                    return;
                }
                // Gone before it was accepted: the next one may be fine.
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => {
                    warn!(reason = %error, "cannot accept connections, will retry");
                    self.accept_from = now + ACCEPT_BACKOFF;
                    return;
                }
            }
        }
    }

    /// Passes this turn's events to the engine.
    fn dispatch_events(&mut self, now: Instant) {
        for event in std::mem::take(&mut self.received) {
            match event {
                Event::Peer { from, group, message } => {
                    self.engine.handle(Input::Peer { from, group, message });
                }
                Event::Migration { from, group, envelope } => {
                    self.engine.handle(Input::envelope(from, group, envelope));
                }
                Event::Control(command) => self.engine.handle(Input::Control(command)),
                Event::Mark { from, mark } => self.monitor.marks().remember(from, mark),
                Event::NodeHeartbeat(node) => self.engine.handle(Input::NodeHeartbeat(node)),
                Event::LongMessage(node) => self.engine.handle(Input::LongMessage(node)),
                Event::Request { from, request } if request.body == RequestBody::Status => {
                    let uptime_ms = u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX);
                    let status = self.engine.status(uptime_ms, self.disk.log_disk_bytes());
                    let reply = Reply::Status(Box::new(status));
                    let answer = Answer { id: request.id, node: self.engine.welcome().node, reply };
                    self.incoming.reply(from, &answer, self.poll.registry(), &mut self.received);
                }
                Event::Request { from, request } => match check_addresses(&request.body) {
                    Some(reason) => {
                        let reply = Reply::Refused(reason);
                        let answer = Answer { id: request.id, node: self.engine.welcome().node, reply };
                        self.incoming.reply(from, &answer, self.poll.registry(), &mut self.received);
                    }
                    None => {
                        self.vitals.on_request(from, &request, &mut self.incoming);
                        self.engine.handle(Input::Request { from, request });
                    }
                },
                Event::ClientGone(client) => self.engine.handle(Input::ClientGone(client)),
                Event::PeerConnected { from, address } => {
                    self.links.set_cluster(self.incoming.cluster());
                    self.links.peer_connected(from, address, self.poll.registry(), now);
                    self.note_address(from);
                }
                Event::PeerGone(peer) => self.links.gone(peer, self.poll.registry(), now),
                Event::PeerClosed(peer) => self.engine.handle(Input::PeerClosed(peer)),
            }
        }
        // After the peer's last messages.
        for peer in self.links.take_closed() {
            self.engine.handle(Input::PeerClosed(peer));
        }
        for peer in self.links.take_connected() {
            self.engine.handle(Input::PeerUp(peer));
            self.note_address(peer);
        }
    }

    /// Makes the engine direct clients to the address at which a peer was actually found.
    fn note_address(&mut self, peer: NodeId) {
        if let Some(address) = self.links.address_of(peer).filter(is_routable) {
            self.engine.relocate(peer, &address.to_string());
        }
    }

    /// Executes the engine's outputs until there are none.
    fn drive(&mut self, now: Instant) {
        while let Some(output) = self.engine.poll() {
            match output {
                Output::Send { to, group, message } => self.links.send(to, group, message),
                Output::Envelope { to, group, envelope } => {
                    self.links.send_best_effort(to, Kind::Move, group, &envelope);
                }
                Output::Control { to, command } => {
                    self.links.send_best_effort(to, Kind::Control, CONTROLLER, &Bytes::new(&command));
                }
                Output::NodeHeartbeat { to } => self.links.heartbeat(to),
                Output::Reply { to, answer } => {
                    self.incoming.reply(to, &answer, self.poll.registry(), &mut self.received);
                }
                Output::Members(members) => {
                    self.links.set_members(&members, self.poll.registry(), now);
                    self.incoming.set_welcome(&self.engine);
                }
                Output::Welcome => self.incoming.set_welcome(&self.engine),
                // The followers' disks work while ours does (thesis §10.2.1).
                Output::Persist(batch) => self.disk.write(batch),
                Output::TakeSnapshot(job) => self.snapshots.take(job),
                Output::StoreSnapshot(job) => {
                    self.reclaimer.share(&job.snapshot);
                    self.snapshots.store(job);
                }
                Output::RestoreSnapshot(job) => self.snapshots.restore(job),
                Output::Discard(leftover) => self.reclaimer.free(leftover),
            }
            if self.engine.has_large_apply_pending() {
                self.links.flush(self.poll.registry(), now);
            }
        }
    }
}

impl Store for Storage {
    type Begun = Begun;
    type Synced = Synced;

    fn begin(&mut self, batches: &[Batch]) -> Result<Option<Begun>, StorageError> {
        Storage::begin(self, batches)
    }

    fn sync(begun: Begun) -> Synced {
        begun.sync()
    }

    fn end(&mut self, synced: Synced) -> Result<(), StorageError> {
        Storage::end(self, synced)
    }

    fn persist_all(&mut self, batches: &[Batch]) -> Result<(), StorageError> {
        Storage::persist_all(self, batches)
    }

    fn mark(&mut self) -> Result<(), StorageError> {
        Storage::mark(self)
    }

    fn reclaim_space(&mut self) -> Result<bool, StorageError> {
        Storage::reclaim_space(self)
    }

    fn log_disk_bytes(&self) -> u64 {
        Storage::log_disk_bytes(self)
    }
}

/// Creates the event queue, with the listener and a waker in it.
fn open_poll(listener: StdListener) -> Result<(Poll, TcpListener, Arc<Waker>), ServerError> {
    let poll = Poll::new().map_err(loop_error("poll"))?;
    listener.set_nonblocking(true).map_err(loop_error("listener"))?;
    let mut listener = TcpListener::from_std(listener);
    poll.registry().register(&mut listener, LISTENER, Interest::READABLE).map_err(loop_error("listener"))?;
    let waker = Waker::new(poll.registry(), WAKER).map_err(loop_error("waker"))?;
    Ok((poll, listener, Arc::new(waker)))
}

/// Returns the directory's initial members, which the flags give at its first start.
fn first_members(config: &NodeConfig, storage: &Storage) -> Result<BTreeMap<NodeId, String>, StorageError> {
    let flags = config.first_members();
    let first = storage.first_members(&flags)?;
    if !first.keys().eq(flags.keys()) {
        warn!(
            ?first,
            ?flags,
            "--member differs from the directory's initial members; using the membership in the log"
        );
    }
    Ok(first)
}

/// Begins the quarantine of a copy, unless it has no peer to wait for.
fn quarantine(monitor: &DirectoryMonitor, engine: &Engine, now: Instant) -> Option<Quarantine> {
    let is_copy = monitor.marks().is_quarantined();
    let quarantine =
        is_copy.then(|| Quarantine::begin(engine.welcome().node, Voters::of(engine), now)).flatten();
    if is_copy && quarantine.is_none() {
        monitor.trust();
    }
    quarantine
}

/// Creates the engine. An address in `flags` replaces the logged one, unless it is the member's initial
/// address: the flags are then unchanged, and the log may be newer.
fn start_engine(
    config: EngineConfig,
    recovered: BTreeMap<GroupId, Recovered>,
    flags: &BTreeMap<NodeId, SocketAddr>,
) -> Result<Engine, ServerError> {
    let first = config.members.clone();
    let mut engine = Engine::new(config, recovered)?;
    engine.check_watch_positions();
    for (&node, address) in flags.iter().filter(|(_, address)| is_routable(address)) {
        let address = address.to_string();
        if first.get(&node) != Some(&address) {
            engine.relocate(node, &address);
        }
    }
    Ok(engine)
}

/// Compares the flags with the addresses in the log.
fn placement(config: &NodeConfig, engine: &Engine) -> Placement {
    let logged = engine.membership(CONTROLLER).expect("every node has this group").addresses();
    let listens_at = |own: SocketAddr| {
        own == config.listen || (config.listen.ip().is_unspecified() && own.port() == config.listen.port())
    };
    let is_in_place = logged.get(&config.node).and_then(|own| own.parse().ok()).is_some_and(listens_at);
    let has_moved =
        |(node, old): (_, &String)| config.members.get(node).is_some_and(|new| new.to_string() != *old);
    if logged.is_empty() {
        Placement::Joining
    } else if is_in_place || logged.iter().all(has_moved) {
        Placement::Exclusive
    } else {
        Placement::Overlapping
    }
}

/// Whether an address can be given to clients, unlike `0.0.0.0` or port 0.
fn is_routable(address: &SocketAddr) -> bool {
    !address.ip().is_unspecified() && address.port() != 0
}

/// A number that differs at every start. The process id guards against a clock that was set back.
fn incarnation() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_nanos()).unwrap_or(u64::MAX) ^ (u64::from(std::process::id()) << 40)
}
