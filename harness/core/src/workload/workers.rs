//! The client threads. Each worker owns one client and records its own invocations and completions.
//!
//! Under the aimed strategy a third of the workers follow the leader, some of them over links that can lose
//! replies. The rest are pinned to one node each, and half of those only read.
//!
//! After an unknown outcome a worker continues under a new client id (the old one plus the number of workers,
//! as in Jepsen), because the old id has an operation open for ever.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::Duration;

use ordeal_client::wire::{NodeId, ReadLevel};
use ordeal_history::{Call, ClientId, Outcome, RecordError, Recorder};
use rand_pcg::Pcg64Mcg;

use super::observers::{Observers, Role};
use super::pacer::Pacer;
use super::{Clients, Draw, KeyPool};
use crate::plan::Settings;
use crate::rng::{Stream, generator};
use crate::system::{System, SystemClient};

// Names of the first release.
#[doc(hidden)]
pub use self::{Worker as Lane, Workers as Lanes, WorkersConfig as LanesConfig};

/// The pause after a failed final read. An election takes a few such pauses.
const FINAL_READ_PAUSE: Duration = Duration::from_millis(50);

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
    threads: Vec<JoinHandle<Result<Worker, RecordError>>>,
    observers: Arc<Observers>,
    tally: Arc<Tally>,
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
    number: u32,
    role: Role,
    observers: Arc<Observers>,
    client_id: ClientId,
    client: Box<dyn SystemClient>,
    config: WorkersConfig,
    tally: Arc<Tally>,
    rng: Pcg64Mcg,
    operations: u64,
}

impl Tally {
    /// Returns the numbers of completed, failed and unknown operations.
    #[must_use]
    pub fn counts(&self) -> (u64, u64, u64) {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        (read(&self.ok), read(&self.failed), read(&self.unknown))
    }

    fn note(&self, outcome: &Outcome) {
        let counter = match outcome {
            Outcome::Ok(..) => &self.ok,
            Outcome::Failed(_) => &self.failed,
            Outcome::Unknown(_) => &self.unknown,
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
        Workers::start_roles(config, &Vec::from_iter((0..config.settings.clients).map(Role::Alone)))
    }

    /// Starts the workers of the aimed strategy.
    pub(crate) fn start_aimed(config: &WorkersConfig) -> anyhow::Result<Workers> {
        let nodes: Vec<NodeId> = config.members.keys().copied().collect();
        let role = |number: usize| {
            let pinned = number - number.div_ceil(3);
            match number % 9 {
                6 if config.system.retries_writes() => Role::Lossy,
                0 | 3 | 6 => Role::Roaming,
                _ if (pinned / nodes.len()).is_multiple_of(2) => Role::Pinned(nodes[pinned % nodes.len()]),
                _ => Role::Reader(nodes[pinned % nodes.len()]),
            }
        };
        Workers::start_roles(config, &Vec::from_iter((0..config.settings.clients as usize).map(role)))
    }

    fn start_roles(config: &WorkersConfig, roles: &[Role]) -> anyhow::Result<Workers> {
        let (observers, tally) = (Arc::new(Observers::new(config, roles)?), Arc::new(Tally::default()));
        let mut workers = Vec::new();
        for (number, &role) in (0..).zip(roles) {
            workers.push(Worker {
                number,
                role,
                client_id: ClientId(number),
                client: observers.connect(config, number, role)?,
                config: config.clone(),
                tally: Arc::clone(&tally),
                observers: Arc::clone(&observers),
                rng: generator(config.settings.seed, Stream::Lane(number)),
                operations: 0,
            });
        }
        let threads = workers.into_iter().map(|worker| {
            let (observers, role) = (Arc::clone(&observers), worker.role);
            let thread = std::thread::Builder::new().name(format!("client-{}", worker.number));
            thread.spawn(move || worker.run(&observers.pacers[&role]))
        });
        Ok(Workers { threads: threads.collect::<Result<_, _>>()?, observers, tally })
    }

    /// Returns the counts of outcomes so far.
    #[must_use]
    pub fn tally(&self) -> &Arc<Tally> {
        &self.tally
    }

    /// Returns whether a worker has stopped by itself, which happens only if it cannot record the history.
    #[must_use]
    pub fn failed(&self) -> bool {
        self.threads.iter().any(JoinHandle::is_finished)
    }

    /// Starts no more operations, and waits up to one timeout for the open ones.
    ///
    /// # Errors
    /// If the history could not be recorded.
    pub fn stop(self) -> anyhow::Result<Vec<Worker>> {
        self.observers.pacers.values().for_each(Pacer::stop);
        let ended = self.threads.into_iter().map(|thread| match thread.join() {
            Ok(worker) => Ok(worker?),
            Err(_) => Err(anyhow::anyhow!("a client thread panicked; see its message above")),
        });
        // Joins all threads before returning the first error.
        ended.collect::<Vec<_>>().into_iter().collect()
    }
}

impl Clients for Workers {
    fn observers(&self) -> &Observers {
        &self.observers
    }

    fn tally(&self) -> &Tally {
        &self.tally
    }

    fn failed(&self) -> bool {
        Workers::failed(self)
    }
}

/// Reads every key, sharing the work among the workers and retrying until `gives_up` returns true. Returns
/// the number of keys that could not be read.
///
/// # Errors
/// If the history could not be recorded.
pub fn final_reads(workers: Vec<Worker>, gives_up: &(dyn Fn() -> bool + Sync)) -> anyhow::Result<usize> {
    let Some(first) = workers.first() else { return Ok(0) };
    let unread = Mutex::new(first.config.keys.final_reads());
    let lock = || unread.lock().unwrap_or_else(PoisonError::into_inner);
    std::thread::scope(|scope| {
        let threads: Vec<_> = workers
            .into_iter()
            .filter(|worker| worker.role.node().is_none())
            .map(|mut worker| {
                scope.spawn(move || -> Result<(), RecordError> {
                    while !gives_up() {
                        let Some((key, read)) = lock().pop_front() else { break };
                        if !matches!(worker.ask(&key, &read)?, (Outcome::Ok(..), _)) {
                            // Retried last, so that an unreadable key does not block the others.
                            lock().push_back((key, read));
                            std::thread::sleep(FINAL_READ_PAUSE);
                        }
                    }
                    Ok(())
                })
            })
            .collect();
        threads.into_iter().try_for_each(|thread| match thread.join() {
            Ok(ended) => Ok(ended?),
            Err(_) => Err(anyhow::anyhow!("a client thread panicked; see its message above")),
        })
    })?;
    Ok(lock().len())
}

impl Worker {
    fn run(mut self, pacer: &Pacer) -> Result<Worker, RecordError> {
        while pacer.acquire(&mut self.rng) {
            let drawn = self.config.keys.draw(self.number, &mut self.rng);
            let workload = self.config.keys.workload(&drawn);
            let mut draw = Draw {
                rng: &mut self.rng,
                known: &drawn.known,
                client: self.client_id,
                number: self.operations,
            };
            let call =
                if let Role::Reader(_) = self.role { workload.read() } else { workload.next(&mut draw) };
            let is_read = call == workload.read();
            if is_read && let Some(node) = self.role.node() {
                self.observers.nodes[&node].reads_sent.fetch_add(1, Ordering::Relaxed);
            }
            let (outcome, node) = self.ask(&drawn.key, &call)?;
            if !is_read && matches!(outcome, Outcome::Ok(..)) {
                self.observers.writes.fetch_add(1, Ordering::Relaxed);
                if let Some(counts) =
                    node.or(self.role.node()).and_then(|node| self.observers.nodes.get(&node))
                {
                    counts.writes_acknowledged.fetch_add(1, Ordering::Relaxed);
                }
            }
            self.config.keys.record(&drawn, &call, &outcome);
            pacer.release(matches!(outcome, Outcome::Failed(_)));
        }
        Ok(self)
    }

    /// Performs and records one operation.
    fn ask(&mut self, key: &str, call: &Call) -> Result<(Outcome, Option<NodeId>), RecordError> {
        self.operations += 1;
        let op = self.config.recorder.invoke(self.client_id, key, call.clone())?;
        let (outcome, node) = self.client.call(key, call);
        let name = node.map(|node| node.to_string());
        self.config.recorder.returned(op, outcome.clone(), name.as_deref())?;
        self.tally.note(&outcome);
        if let Outcome::Unknown(_) = outcome {
            self.client_id.0 = self.client_id.0.wrapping_add(self.config.settings.clients);
        }
        Ok((outcome, node))
    }
}
