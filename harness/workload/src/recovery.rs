//! The clients of a crash test: those that run the workload once, and one for each recovered server.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ordeal_base::rng::{Stream, generator};
use ordeal_base::units::millis;
use ordeal_client::wire::NodeId;
use ordeal_history::{Call, Recorder};
use ordeal_plan::{Options, Settings};
use ordeal_system::System;
use ordeal_system::op::probe::{PROBE_KEY, probe_write};
use ordeal_system::op::{Completion, Op, Value};
use serde::{Deserialize, Serialize};

use super::masking;
use super::registry::Entry;
use super::workers::Worker;
use super::{Context, Generator, Members, Part, Setup, Workers};

const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// The operations that are drawn to find writes for recovered servers, and the most writes that are kept.
const SPARE_DRAWS: usize = 64;
const SPARE_WRITES_MAX: usize = 8;
/// The writes of the built-in workloads that are legal in any state, besides key-value calls.
const INDEPENDENT_WRITES: [&str; 4] = ["add", "append", "enqueue", "txn"];

/// A workload and the server that it runs against.
pub struct Driver {
    pub entry: Entry,
    pub settings: Settings,
    pub options: Options,
    pub system: Arc<dyn System>,
    pub members: Members,
    /// Receives the generator's log.
    pub dir: PathBuf,
}

/// The operations for a recovered server.
#[derive(Default)]
pub struct Script {
    /// Read the whole state.
    pub reads: Vec<Op>,
    /// Writes that the workload has not sent. The reads cover them.
    pub writes: Vec<Op>,
}

/// An operation in a file.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
pub enum SavedOp {
    Call { key: String, call: Call },
    Other { f: String, key: Value, value: Value },
}

/// One client of a recovered server.
pub struct RecoveryClient(Worker);

/// The generator of a client whose operations are given.
struct NoGenerator;

impl Driver {
    /// Runs the workload until `is_done`, which gets the number of finished operations, returns true.
    pub fn run(&self, recorder: Recorder, mut is_done: impl FnMut(u64) -> bool) -> anyhow::Result<Script> {
        let (config, files) = ((&self.settings, &self.options), (Arc::new(recorder), &*self.dir));
        let mut part = Part::new(self.entry.clone(), config, &self.system, self.members.clone(), files)?;
        part.outlasts_faults = false;
        let workers = Workers::start_part(part, false)?;
        loop {
            let (ok, failed, unknown) = workers.tally().counts();
            if workers.failed() || is_done(ok + failed + unknown) {
                break;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        let part = Arc::clone(&workers.stop()?[0].part);
        let writes = self.spare_writes(&part)?;
        Ok(Script { reads: part.final_reads()?, writes })
    }

    /// Creates a client whose name in the history is `process`. Given a `replica`, it reads there.
    pub fn connect(
        &self,
        recorder: Arc<Recorder>,
        (process, replica): (u64, Option<NodeId>),
        timeout: Duration,
    ) -> anyhow::Result<RecoveryClient> {
        let timeout_ms = millis(timeout);
        let settings =
            Settings { op_timeout_ms: self.settings.op_timeout_ms.min(timeout_ms), ..self.settings.clone() };
        let setup = Setup {
            markers: Arc::default(),
            settings,
            features: Vec::new(),
            options: self.options.clone(),
            dir: self.dir.clone(),
        };
        let (system, members) = (Arc::clone(&self.system), self.members.clone());
        let part = Part::of(self.entry.clone(), setup, Box::new(NoGenerator), system, members, recorder);
        Worker::alone(part, process, replica).map(RecoveryClient)
    }

    fn spare_writes(&self, part: &Part) -> anyhow::Result<Vec<Op>> {
        // Nothing is known about the operations of a user's workload.
        let draws = if self.entry.builtin().is_some() { SPARE_DRAWS } else { 0 };
        let (mut rng, mut writes) = (generator(self.settings.seed, Stream::Script), Vec::new());
        for _ in 0..draws {
            let op = part.next(Context::new(0, 0, &mut rng))?;
            let is_independent = match op.call() {
                // A guard may name a version from after the crash.
                Some(Call::Txn(txn)) => txn.compares.is_empty(),
                Some(_) => true,
                None => INDEPENDENT_WRITES.contains(&op.f.as_str()),
            };
            if is_independent && !op.is_read() {
                writes.push(op);
            }
        }
        writes.truncate(SPARE_WRITES_MAX);
        Ok(writes)
    }
}

impl RecoveryClient {
    /// Writes a key that no workload uses, without recording that.
    pub fn probe(&mut self) -> Completion {
        let deadline = Instant::now() + self.0.timeout;
        self.0.client.invoke(&Op::of_call(PROBE_KEY, probe_write()), deadline)
    }

    /// Performs and records an operation.
    pub fn perform(&mut self, op: &Op, is_final: bool) -> anyhow::Result<Completion> {
        self.0.is_final = is_final;
        let op = self.0.part.adopt(op.clone())?;
        self.0.invoke_once(&op)
    }
}

impl From<&Op> for SavedOp {
    fn from(op: &Op) -> SavedOp {
        match op.call() {
            Some(call) => SavedOp::Call { key: op.key_str().to_owned(), call: call.clone() },
            None => SavedOp::Other {
                f: op.f.clone(),
                key: masking::masked(&op.key),
                value: masking::masked(&op.value),
            },
        }
    }
}

impl From<SavedOp> for Op {
    fn from(saved: SavedOp) -> Op {
        match saved {
            SavedOp::Call { key, call } => Op::of_call(&key, call),
            SavedOp::Other { f, key, value } => {
                Op::new(&f, masking::restored(&value)).on(masking::restored(&key))
            }
        }
    }
}

impl Generator for NoGenerator {
    fn next(&mut self, _: &mut Context<'_>) -> anyhow::Result<Op> {
        anyhow::bail!("this client draws no operations")
    }
}
