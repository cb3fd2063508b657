//! A simulated multi-version database that generates transaction histories.

use std::collections::BTreeMap;

use ordeal_history::check::isolation::{Header, Status, Transactions};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;

#[derive(Debug, Clone, PartialEq)]
pub enum Op {
    /// A key and its contents: the elements of a list, or at most one value of a register.
    Read(u32, Vec<u32>),
    Write(u32, u32),
}

#[derive(Debug, Clone)]
pub struct Txn {
    pub process: u32,
    pub status: Status,
    pub invoked: u64,
    pub completed: u64,
    pub ops: Vec<Op>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Datatype {
    List,
    Register,
}

impl Datatype {
    pub fn write(self, contents: &mut Vec<u32>, value: u32) {
        if self == Datatype::Register {
            contents.clear();
        }
        contents.push(value);
    }

    pub fn load(self, history: &[Txn]) -> Transactions {
        let mut all = Transactions::default();
        for (id, &Txn { process, status, invoked, completed, ref ops }) in (0..).zip(history) {
            let process = Some(all.int(process.into()));
            all.begin(Header { id, process, status, invoked: Some(invoked), completed });
            for op in ops {
                let (key, values) = match op {
                    Op::Read(key, values) => (key, values.as_slice()),
                    Op::Write(key, value) => (key, std::slice::from_ref(value)),
                };
                let key = all.int((*key).into());
                let values: Vec<_> = values.iter().map(|&value| all.int(value.into())).collect();
                match (self, op) {
                    (Datatype::List, Op::Read(..)) => all.read_list(key, &values),
                    (Datatype::List, Op::Write(..)) => all.append(key, values[0]),
                    (Datatype::Register, Op::Read(..)) => all.read(key, values.first().copied()),
                    (Datatype::Register, Op::Write(..)) => all.write(key, values[0]),
                }
            }
        }
        all
    }
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Engine {
    /// Runs each transaction at one instant.
    Serial,
    /// Reads from a snapshot taken at the invocation. The first committer wins.
    Snapshot,
    /// Like `Snapshot`, with a snapshot of any age.
    StaleSnapshot,
    /// Reads each key at a different age, and detects no conflicts.
    Unisolated,
}

#[derive(Debug, Clone, Copy)]
pub struct Config {
    pub datatype: Datatype,
    pub engine: Engine,
    pub txns: usize,
    pub clients: u32,
    /// The number of keys in use at one time.
    pub keys: u32,
}

/// A key is retired after this many writes.
const WRITES_PER_KEY: u32 = 32;

/// Returns a history in the order of invocation.
pub fn generate(config: Config, seed: u64) -> Vec<Txn> {
    let rng = Pcg64::seed_from_u64(seed);
    let mut db = Database { config, rng, versions: BTreeMap::new(), writes: BTreeMap::new() };
    let mut history: Vec<Txn> = Vec::new();
    // By client: its open transaction, and whether that has executed.
    let mut open: BTreeMap<u32, (usize, bool)> = BTreeMap::new();
    let mut now = 0;
    while history.len() < config.txns || !open.is_empty() {
        now += 1;
        let process = db.rng.random_range(0..config.clients);
        match open.remove(&process) {
            None if history.len() < config.txns => {
                open.insert(process, (history.len(), false));
                let ops = (0..db.rng.random_range(1..=4)).map(|_| db.random_op()).collect();
                history.push(Txn { process, status: Status::Aborted, invoked: now, completed: now, ops });
            }
            None => {}
            Some((at, false)) => {
                db.execute(&mut history[at], now);
                open.insert(process, (at, true));
            }
            Some((at, true)) => history[at].completed = now,
        }
    }
    history
}

struct Database {
    config: Config,
    rng: Pcg64,
    /// By key: the committed writes with their times.
    versions: BTreeMap<u32, Vec<(u64, u32)>>,
    /// By key slot: the number of writes generated.
    writes: BTreeMap<u32, u32>,
}

impl Database {
    fn random_op(&mut self) -> Op {
        let slot = self.rng.random_range(0..self.config.keys);
        let writes = self.writes.entry(slot).or_default();
        let key = slot + *writes / WRITES_PER_KEY * self.config.keys;
        if self.rng.random_bool(0.5) {
            return Op::Read(key, Vec::new());
        }
        *writes += 1;
        Op::Write(key, *writes)
    }

    fn execute(&mut self, txn: &mut Txn, now: u64) {
        let Config { datatype, engine, .. } = self.config;
        let snapshot = match engine {
            Engine::Serial | Engine::Unisolated => now,
            Engine::Snapshot => txn.invoked,
            Engine::StaleSnapshot => self.rng.random_range(now.saturating_sub(30)..=now),
        };
        let mut aborts = self.rng.random_bool(0.05);
        let mut view = BTreeMap::new();
        for op in &mut txn.ops {
            let (Op::Read(key, _) | Op::Write(key, _)) = *op;
            let versions = self.versions.entry(key).or_default();
            let age = if engine == Engine::Unisolated { self.rng.random_range(0..8) } else { 0 };
            let contents = view.entry(key).or_insert_with(|| {
                let mut contents = Vec::new();
                let visible = versions.iter().filter(|(at, _)| at + age <= snapshot);
                visible.for_each(|&(_, value)| datatype.write(&mut contents, value));
                contents
            });
            match op {
                Op::Read(_, seen) => seen.clone_from(contents),
                Op::Write(_, value) => {
                    datatype.write(contents, *value);
                    aborts |= versions.last().is_some_and(|&(at, _)| at > snapshot);
                }
            }
        }
        if !aborts {
            txn.status = Status::Committed;
            for op in &txn.ops {
                if let Op::Write(key, value) = *op {
                    self.versions.entry(key).or_default().push((now, value));
                }
            }
        }
        if self.rng.random_bool(0.08) {
            txn.status = Status::Unknown;
        }
    }
}
