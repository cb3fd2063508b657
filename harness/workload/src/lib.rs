//! Workloads: which operations clients send, and how their history is checked.
//!
//! A [`Workload`] has a [`Generator`] and a [`Checker`], and is found by name in the `registry`. [`workers`]
//! sends its operations and a `journal` records them; `final_reads` then reads every node. Maelstrom nodes
//! have a transport of their own, because ten thousand clients cannot be threads.

#![expect(missing_docs, reason = "private to the workspace")]

pub mod bank;
mod builtin;
pub mod by_hand;
pub mod calls;
mod checker;
pub mod commands;
mod counter;
mod final_reads;
mod ids;
mod integers;
mod jobs;
mod journal;
mod key_value;
mod key_workload;
pub mod keys;
mod level;
mod linearizable;
mod list_append;
mod listing;
pub mod load;
mod lock;
mod log;
pub mod maelstrom;
mod markers;
pub mod masking;
mod objects;
mod observers;
pub mod own_check;
mod pacer;
mod padding;
mod part;
mod process;
mod process_model;
pub mod progress;
mod queue;
pub mod recovery;
pub mod registry;
mod relay;
mod rw_register;
mod set;
mod throttle;
mod traffic;
mod transfers;
mod watch;
pub mod workers;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ordeal_client::wire::NodeId;
use ordeal_plan::{LoadLevel, Options, Settings};
use ordeal_system::Feature;
use ordeal_system::op::{Client, Completion, Op};
use rand::RngExt;
use rand_pcg::Pcg64Mcg;

pub use self::checker::{Checker, Operation, Recording, check_with_secrets};
pub use self::final_reads::final_reads;
pub use self::key_workload::Draw;
pub use self::keys::KeyPool;
pub use self::level::Demand;
pub use self::linearizable::Linearizable;
pub use self::load::Load;
pub use self::observers::Observers;
pub use self::part::Part;
pub use self::traffic::{Baseline, Effect};
pub use self::workers::{Tally, Workers, WorkersConfig};

/// A generator of operations, and the checker of their history.
pub trait Workload: Send + Sync {
    /// Returns the name by which `--workload` and stored runs refer to it.
    fn name(&self) -> &str;

    /// Creates the generator of one run.
    ///
    /// # Errors
    /// If it cannot be started.
    fn generator(&self, setup: &Setup) -> anyhow::Result<Box<dyn Generator>>;

    /// Returns the checker.
    fn checker(&self) -> Box<dyn Checker>;

    /// Creates a client of one node, without connecting. By default the system's own client is used.
    fn client(&self, _node: SocketAddr) -> Option<Box<dyn Client>> {
        None
    }
}

/// Chooses the operations of all clients. Its methods are never called concurrently.
pub trait Generator: Send {
    /// Returns a client's next operation.
    ///
    /// # Errors
    /// If the generator is broken. That ends the run, which keeps its history.
    fn next(&mut self, context: &mut Context<'_>) -> anyhow::Result<Op>;

    /// Takes the end of an operation, and may return one that the same client must send at once.
    fn complete(&mut self, _client: usize, _op: &Op, _completion: &Completion) -> Option<Op> {
        None
    }

    /// Returns the operations that read the whole state after healing. Each is sent to every node, and again
    /// while the nodes disagree.
    ///
    /// # Errors
    /// If the generator is broken.
    fn final_reads(&mut self) -> anyhow::Result<Vec<Op>> {
        Ok(Vec::new())
    }

    /// For final reads that depend on earlier results: returns a client's next one and the pause before it, or
    /// `None` when the client has finished.
    fn final_op(&mut self, _client: usize) -> Option<(Op, Duration)> {
        None
    }
}

/// What a generator knows about its run.
#[derive(Debug, Clone)]
pub struct Setup {
    /// The settings, with the seed and the numbers of nodes, clients and keys.
    pub settings: Settings,
    /// The optional parts of the system's key-value API.
    pub features: Vec<Feature>,
    pub options: Options,
    /// The directory for logs.
    pub dir: PathBuf,
    /// They stay empty unless the generator writes some.
    pub markers: Arc<Mutex<markers::Markers>>,
}

/// The inputs of [`Generator::next`].
pub struct Context<'a> {
    /// The client that will send the operation. Clients are numbered from 0.
    pub client: usize,
    /// Whether this client should only read, so that it keeps observing a node that takes no writes.
    pub read_only: bool,
    /// Whether it should only write, as far as the workload can arrange that.
    pub write_only: bool,
    /// The client's name in the history, which changes after an unknown outcome.
    pub process: u64,
    /// The number of operations that all clients have drawn before.
    pub count: u64,
    /// The time, if the clients go on after a fault. Those of a crash test do not.
    pub now: Option<Instant>,
    pub rng: &'a mut Pcg64Mcg,
}

impl<'a> Context<'a> {
    /// Returns the context of a client that may both read and write.
    fn new(client: usize, process: u64, rng: &'a mut Pcg64Mcg) -> Context<'a> {
        Context { client, read_only: false, write_only: false, process, count: 0, now: None, rng }
    }

    /// Returns a number below `bound`, which must not be 0. It is drawn from the run's seed.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.rng.random_range(0..bound)
    }

    /// Returns a positive number that no other operation of the run gets.
    #[must_use]
    pub fn unique(&self) -> u64 {
        self.count + 1
    }

    /// Whether to read: always for a client that only reads, and otherwise in this percentage of cases.
    pub fn reads(&mut self, percent: u64) -> bool {
        self.read_only || (self.below(100) < percent && !self.write_only)
    }
}

/// Sees the operations of a workload as they happen.
pub trait Witness: Send + Sync {
    fn note_sent(&self, op: &Op);

    /// Called once the history has the completion.
    fn note_completed(&self, op: &Op, completion: &Completion);
}

/// Running clients, as the driver and the nemesis see them.
pub trait Clients: Sync {
    fn observers(&self) -> &Observers;

    /// Returns those of the workloads that run beside the first.
    fn companions(&self) -> Vec<&Observers> {
        Vec::new()
    }

    fn tally(&self) -> &Arc<Tally> {
        &self.observers().tally
    }

    /// Changes what they send.
    fn set_level(&self, load: LoadLevel) {
        self.observers().set_level(load);
    }

    /// Whether they have stopped by themselves, because the generator is broken or the history cannot be
    /// recorded.
    fn failed(&self) -> bool;

    /// Starts no more operations, and waits for the open ones unless `give_up` returns true.
    fn stop(self: Box<Self>, give_up: &(dyn Fn() -> bool + Sync)) -> anyhow::Result<Box<dyn Stopped>>;
}

/// The clients between the faults and the final reads.
pub trait Stopped {
    /// Whether the run must wait for the cluster to recover.
    fn has_final_reads(&self) -> bool {
        true
    }

    /// Performs the final reads, except on the nodes that are `down` for good. Returns the number that no node answered.
    /// The cluster gets `limit` to answer, and as long for its replicas to agree.
    fn finish(
        self: Box<Self>,
        down: &[NodeId],
        limit: Duration,
        give_up: &(dyn Fn() -> bool + Sync),
    ) -> anyhow::Result<usize>;
}

/// The address of each node.
type Members = BTreeMap<NodeId, String>;
