//! The client threads. Each worker owns one client and records its own invocations and completions.
//!
//! Under the aimed strategy a third of the workers follow the leader, some of them over links that can lose
//! replies. The rest are pinned to one node each, and half of those only read.
//!
//! After an unknown outcome a worker continues under a new client id (the old one plus the number of workers,
//! as in Jepsen), because the old id has an operation open for ever.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use ordeal_base::rng::{Stream, generator};
use ordeal_base::text::printable;
use ordeal_base::threads::{Lock, all_joined, concurrently};
use ordeal_client::wire::{NodeId, ReadLevel};
use ordeal_history::Recorder;
use ordeal_plan::{LoadLevel, Options, Settings};
use ordeal_system::op::{Client, Completion, Op};
use ordeal_system::{Routing, System};
use rand::RngExt;
use rand_pcg::Pcg64Mcg;

pub use super::final_reads::final_reads;
use super::journal::Sender;
use super::key_value::{self, KeyValue};
use super::observers::{Observers, Role};
use super::pacer::Pacer;
use super::progress::Attempt;
use super::registry::Entry;
use super::{Clients, Context, KeyPool, Part, Setup, Stopped, padding};

const STARTS_AT_ONCE: usize = 8;
/// A final read of a whole set, log or queue takes longer than other operations.
const COLLECTION_TIMEOUT_MIN: Duration = Duration::from_secs(3);
/// How long the operations that must follow a worker's first may delay the run.
const WARM_UP_TIME_MAX: Duration = Duration::from_secs(15);
/// The time for a broker to notice closed connections, and to put their messages back.
const REQUEUE_TIME: Duration = Duration::from_millis(500);
/// More unknown outcomes than a worker can have during the final reads.
const READER_NAMES_GAP: u64 = 1_000;

/// The configuration of the workers.
#[derive(Clone)]
pub struct WorkersConfig {
    /// The run's settings.
    pub settings: Settings,
    /// The address of each node.
    pub members: BTreeMap<NodeId, String>,
    /// The consistency level of reads.
    pub read_level: ReadLevel,
    /// The system under test.
    pub system: Arc<dyn System>,
    /// Records the history.
    pub recorder: Arc<Recorder>,
    /// The keys.
    pub keys: Arc<KeyPool>,
}

/// Running client threads.
pub struct Workers {
    threads: Vec<JoinHandle<anyhow::Result<Worker>>>,
    observers: Arc<Observers>,
}

/// Counts of operation outcomes.
#[derive(Debug, Default)]
pub struct Tally {
    pub(super) ok: AtomicU64,
    pub(super) failed: AtomicU64,
    pub(super) unknown: AtomicU64,
}

/// A worker. It keeps its client id and connection for the final reads.
pub struct Worker {
    pub(super) number: usize,
    pub(super) part: Arc<Part>,
    role: Role,
    /// The node with which it began.
    pub(super) first_node: NodeId,
    observers: Arc<Observers>,
    /// Its name in the history, and the step by which that grows after an unknown outcome.
    process: u64,
    stride: u64,
    pub(super) client: Box<dyn Client>,
    pub(super) timeout: Duration,
    rng: Pcg64Mcg,
    pub(super) is_final: bool,
    /// Whether it asks only that node, which then answers for each of its operations.
    stays_at_first_node: bool,
    /// Whether its connection may hold messages that it has not acknowledged.
    has_dequeued: bool,
}

impl Tally {
    /// Returns the numbers of completed, failed and unknown operations.
    #[must_use]
    pub fn counts(&self) -> (u64, u64, u64) {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        (read(&self.ok), read(&self.failed), read(&self.unknown))
    }

    pub(super) fn note(&self, completion: &Completion) {
        let counter = match completion {
            Completion::Ok(_) | Completion::Answered(..) => &self.ok,
            Completion::Failed(_) => &self.failed,
            Completion::Unknown(_) => &self.unknown,
        };
        counter.fetch_add(1, Ordering::Relaxed);
    }
}

impl Workers {
    /// Starts one closed-loop worker per client of the settings.
    ///
    /// # Errors
    /// If a client or a thread cannot be created.
    pub fn start(config: &WorkersConfig) -> anyhow::Result<Workers> {
        let WorkersConfig { settings, members, read_level, system, recorder, keys } = config.clone();
        let setup = Setup {
            settings,
            features: Vec::new(),
            options: Options::default(),
            dir: PathBuf::new(),
            markers: Arc::default(),
        };
        let (entry, generator) = (Entry::Builtin(key_value::WORKLOADS[0]), KeyValue::new(keys, Vec::new()));
        let mut part = Part::of(entry, setup, Box::new(generator), system, members, recorder);
        part.read_level = read_level;
        Workers::start_part(part, false)
    }

    /// Starts the workers of a workload, with the roles of the aimed strategy if `is_aimed`.
    pub fn start_part(part: Part, is_aimed: bool) -> anyhow::Result<Workers> {
        let (nodes, count) = (Vec::from_iter(part.members.keys().copied()), part.setup.settings.clients);
        let role = |number: u32| {
            let pinned = (number - number.div_ceil(3)) as usize;
            match number % 9 {
                _ if !is_aimed => Role::Alone(number),
                6 if part.system.retries_writes() => Role::Lossy,
                0 | 3 | 6 => Role::Roaming,
                _ if (pinned / nodes.len()).is_multiple_of(2) => Role::Pinned(nodes[pinned % nodes.len()]),
                _ => Role::Reader(nodes[pinned % nodes.len()]),
            }
        };
        let roles = Vec::from_iter((0..count).map(role));
        let observers = Arc::new(Observers::new(&part, &roles)?);
        let part = Arc::new(part);
        let worker = |(number, role): (u32, Role)| {
            let routing = if role.node().is_some() { Routing::Pinned } else { Routing::Any };
            let worker = Worker::new(&part, &observers, number, role, routing)?;
            let mut worker = Worker { stride: count.into(), ..worker };
            observers.progress.locked().note_client(worker.first_node);
            // Without a probe, only an operation shows that a client's process has started.
            if !part.system.capabilities().takes_probe_writes {
                let op = worker.draw(false)?;
                let since = Instant::now();
                worker.perform_while(op, &|| since.elapsed() < WARM_UP_TIME_MAX)?;
            }
            anyhow::Ok(worker)
        };
        // A client may start a process and wait for its first reply.
        let mut workers = Vec::new();
        for batch in Vec::from_iter((0..).zip(roles)).chunks(STARTS_AT_ONCE) {
            workers.extend(concurrently(batch, |&slot| worker(slot))?);
        }
        let threads = workers.into_iter().map(|worker| {
            let (observers, role) = (Arc::clone(&observers), worker.role);
            let thread = std::thread::Builder::new().name(format!("client-{}", worker.number));
            thread.spawn(move || worker.run(&observers.pacers[&role]))
        });
        Ok(Workers { threads: threads.collect::<Result<_, _>>()?, observers })
    }

    /// Returns the counts of outcomes so far.
    #[must_use]
    pub fn tally(&self) -> &Arc<Tally> {
        &self.observers.tally
    }

    /// Returns whether a worker has stopped by itself, which happens if it cannot draw or record an operation.
    #[must_use]
    pub fn failed(&self) -> bool {
        self.threads.iter().any(JoinHandle::is_finished)
    }

    /// Starts no more operations, and waits up to one timeout for the open ones.
    ///
    /// # Errors
    /// If the history could not be recorded.
    pub fn stop(self) -> anyhow::Result<Vec<Worker>> {
        self.observers.stop();
        all_joined(self.threads.into_iter().map(JoinHandle::join))
    }
}

impl Clients for Workers {
    fn observers(&self) -> &Observers {
        &self.observers
    }

    fn failed(&self) -> bool {
        Workers::failed(self)
    }

    fn stop(self: Box<Self>, _give_up: &(dyn Fn() -> bool + Sync)) -> anyhow::Result<Box<dyn Stopped>> {
        let mut workers = Workers::stop(*self)?;
        // A broker keeps a message from the final drain for as long as its consumer is connected.
        if workers.iter().any(|worker| worker.has_dequeued) {
            workers.iter_mut().try_for_each(Worker::reconnect)?;
            std::thread::sleep(REQUEUE_TIME);
        }
        Ok(Box::new(workers))
    }
}

impl Worker {
    fn new(
        part: &Arc<Part>,
        observers: &Arc<Observers>,
        number: u32,
        role: Role,
        routing: Routing,
    ) -> anyhow::Result<Worker> {
        let mut setup = observers.client_setup(part, number, role);
        if routing == Routing::Replica && !part.is_key_value() {
            setup.deadline = setup.deadline.max(COLLECTION_TIMEOUT_MIN);
        }
        Ok(Worker {
            number: number as usize,
            role,
            process: number.into(),
            stride: 1,
            first_node: setup.prefer,
            timeout: setup.deadline,
            client: part.connect(setup, routing)?,
            part: Arc::clone(part),
            observers: Arc::clone(observers),
            rng: generator(part.setup.settings.seed, Stream::Lane(number)),
            is_final: false,
            stays_at_first_node: false,
            has_dequeued: false,
        })
    }

    /// Creates a worker without a thread, whose name in the history is `process`. Given a `replica`, it reads there.
    pub(super) fn alone(part: Part, process: u64, replica: Option<NodeId>) -> anyhow::Result<Worker> {
        let (role, routing) =
            replica.map_or((Role::Alone(0), Routing::Any), |node| (Role::Reader(node), Routing::Replica));
        let observers = Arc::new(Observers::new(&part, &[role])?);
        Ok(Worker { process, ..Worker::new(&Arc::new(part), &observers, 0, role, routing)? })
    }

    /// Creates a final reader for each entry of `wanted`, with names that none of the `workers` will reach.
    pub(super) fn new_readers(workers: &[Worker], wanted: &[NodeId]) -> anyhow::Result<Vec<Worker>> {
        let Worker { part, observers, stride, .. } = &workers[0];
        let first =
            workers.iter().map(|worker| worker.process).max().unwrap_or(0) + READER_NAMES_GAP * stride;
        let mut readers = Vec::new();
        for (number, &node) in (0..).zip(wanted) {
            let reader = Worker::new(part, observers, number, Role::Reader(node), Routing::Replica)?;
            let process = first + u64::from(number);
            readers.push(Worker { process, stride: wanted.len() as u64, ..reader });
        }
        Ok(readers)
    }

    /// Returns the node whose final reads the worker can make. One whose client finds its own way has none.
    pub(super) fn own_node(&self) -> Option<NodeId> {
        self.client.next_node().map(|_| self.first_node)
    }

    /// Makes the following operations final reads. With `at_first_node`, they all go there.
    pub(super) fn begin_final_reads(&mut self, at_first_node: bool) {
        self.is_final = true;
        self.stays_at_first_node = at_first_node;
        if !self.part.is_key_value() {
            self.timeout = self.timeout.max(COLLECTION_TIMEOUT_MIN);
        }
    }

    pub(super) fn is_roaming(&self) -> bool {
        self.role.node().is_none()
    }

    fn run(mut self, pacer: &Pacer) -> anyhow::Result<Worker> {
        let mut failures = 0;
        while pacer.acquire(&mut self.rng) {
            self.read_markers()?;
            let is_watched = failures == 0 && self.observers.progress.locked().is_watched(self.first_node);
            // Reads that hang must not keep a node from showing that it takes writes.
            let leaves_reads = is_watched && self.observers.has_readers_beside(self.role, self.first_node);
            if is_watched {
                if !leaves_reads {
                    self.read_old_keys()?;
                }
                self.return_to_first_node();
            }
            let op = self.draw(leaves_reads)?;
            let completion = self.perform_while(op, &|| !pacer.is_stopped())?;
            let is_ok = completion.is_ok();
            // A node that is stuck must not keep the worker from the others.
            failures = if is_ok || !self.is_roaming() { 0 } else { (failures + 1) % self.part.members.len() };
            pacer.release(Some(&completion));
        }
        Ok(self)
    }

    /// Reads the markers that the nemesis wants checked at the worker's node.
    fn read_markers(&mut self) -> anyhow::Result<()> {
        let node = match self.role {
            Role::Pinned(node) | Role::Reader(node) => node,
            Role::Alone(_) => self.first_node,
            Role::Roaming | Role::Lossy => return Ok(()),
        };
        loop {
            let Some(op) = self.observers.markers.locked().next_read(node) else { return Ok(()) };
            self.return_to_first_node();
            let completion = self.invoke_once(&op)?;
            self.observers.markers.locked().complete_read(node, &op, &completion);
        }
    }

    /// Reads the keys that the worker's node must show that it still serves, until one fails.
    fn read_old_keys(&mut self) -> anyhow::Result<()> {
        if self.role.node().or(self.own_node()).is_none() {
            return Ok(());
        }
        let due = self.observers.progress.locked().due_reads(self.first_node);
        for op in due {
            self.return_to_first_node();
            if !self.attempt(&op)?.is_ok() {
                break;
            }
        }
        Ok(())
    }

    fn return_to_first_node(&mut self) {
        if self.client.return_to_first_node() {
            // Guarantees of a session do not hold across nodes.
            self.process += self.stride;
        }
    }

    fn draw(&mut self, leaves_reads: bool) -> anyhow::Result<Op> {
        let (client, process, load) = (self.number, self.process, self.observers.level_of(self.role));
        // A burst may break a silence, but a write would wake an idle node before any read reaches it.
        let read_only =
            matches!(self.role, Role::Reader(_)) || matches!(load, LoadLevel::Reads | LoadLevel::Silence);
        let write_percent = self.part.mix.write_percent;
        let write_only = leaves_reads
            || load == LoadLevel::Writes
            || (write_percent > 0 && self.rng.random_range(0..100) < write_percent);
        let now = self.part.outlasts_faults.then(Instant::now);
        self.part.next(Context { client, read_only, write_only, process, count: 0, now, rng: &mut self.rng })
    }

    /// Replaces the client, which closes its connections.
    fn reconnect(&mut self) -> anyhow::Result<()> {
        let setup = self.observers.client_setup(&self.part, self.number.try_into()?, self.role);
        // A client for the final reads starts nothing until it is used.
        let routing = if self.is_roaming() { Routing::Any } else { Routing::Replica };
        self.client = self.part.connect(setup, routing)?;
        Ok(())
    }

    /// Performs an operation and those that must follow it. Returns whether the last one succeeded.
    pub(super) fn perform(&mut self, op: Op) -> anyhow::Result<bool> {
        Ok(self.perform_while(op, &|| true)?.is_ok())
    }

    fn perform_while(
        &mut self,
        mut op: Op,
        should_continue: &dyn Fn() -> bool,
    ) -> anyhow::Result<Completion> {
        loop {
            self.observers.pause.obey(self.number, &mut *self.client);
            self.observers.note_sent(self.number, &op, self.role.node());
            self.has_dequeued |= op.f == "dequeue";
            let sent = Instant::now();
            let completion = self.attempt(&op)?;
            self.observers.note_latency(&op, &completion, sent);
            let node = self.client.node().or(self.role.node());
            self.observers.note_completed(self.number, &op, &completion, node);
            if op.has_written(&completion)
                && let Some((hub, node)) = self.observers.hub.get().zip(node)
            {
                hub.wrote(node, sent);
            }
            let next = self.part.complete(self.number, &op, &completion)?;
            let Some(next) = next.filter(|_| should_continue()) else { return Ok(completion) };
            op = next;
        }
    }

    /// Like [`Worker::invoke_once`], and counts the operation as progress or as a miss.
    fn attempt(&mut self, op: &Op) -> anyhow::Result<Completion> {
        let node = self.role.node().or(self.client.next_node());
        let sent = Instant::now();
        let completion = self.invoke_once(op)?;
        let attempt = Attempt { node, op, completion: &completion, sent, ended: Instant::now() };
        self.observers.progress.locked().note(attempt, self.part.is_repeatable(op));
        Ok(completion)
    }

    /// Performs and records one operation.
    pub(super) fn invoke_once(&mut self, op: &Op) -> anyhow::Result<Completion> {
        if self.stays_at_first_node {
            self.return_to_first_node();
        }
        let (journal, padded) = (&self.part.journal, padding::expand(op));
        let sender =
            Sender { process: self.process, node: None, is_final: self.is_final, is_error_expected: false };
        let id = journal.invoke(sender, op)?;
        self.part.integers.note_sent(op);
        let mut completion =
            match self.client.invoke(padded.as_ref().unwrap_or(op), Instant::now() + self.timeout) {
                Completion::Ok(result) => op.accept(Some(result)).map_err(|error| {
                    anyhow!("invalid result from the client for `{}`: {error}", printable(&op.f))
                })?,
                completion => completion,
            };
        padding::compact(op, &mut completion);
        self.part.integers.restore(&mut completion);
        // A final read counts for the node that was asked, even if it fails. The server that it was redirected to may
        // be deposed, and could then never be asked again.
        let asked = match (self.stays_at_first_node, self.is_final) {
            (true, _) => Some(self.first_node),
            (false, true) => self.role.node(),
            (false, false) => None,
        };
        let node = asked.or(self.client.node().filter(|_| completion.is_ok())).map(|node| node.to_string());
        journal.complete(id, Sender { node: node.as_deref(), ..sender }, op, &completion, None)?;
        self.observers.tally.note(&completion);
        if let Completion::Unknown(_) = completion {
            self.process += self.stride;
        }
        Ok(completion)
    }
}
