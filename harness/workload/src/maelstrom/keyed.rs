//! The workloads on integer keys: linearizable registers and transactions.

use std::collections::{BTreeSet, HashMap};

use ordeal_plan::Settings;
use ordeal_system::op::{Completion, Op, Shape};
use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use serde_json::{Value, json};

use crate::rw_register::COMPLETED;
use crate::{Context, Generator};

/// The limits of one register, which keep its search short: open operations, all operations, and writes with unknown
/// outcomes.
const OPEN_MAX: u32 = 10;
const OPERATIONS_MAX: u32 = 128;
const UNKNOWN_MAX: u32 = 6;
/// The first key is replaced once it has an acknowledged write. Even a short test then leaves a key that no later
/// write restores, so that the final reads show its loss.
const MARKER_KEY: u64 = 0;

pub(super) const COMPLETED_LISTS: Shape =
    Shape::new("the request's list with a list or null in each read", |done, request| {
        let is_list = |micro: &Value| micro[0] != "r" || Shape::LIST.fits(&micro[2], request);
        COMPLETED.fits(done, request) && done.as_array().into_iter().flatten().all(is_list)
    });

/// The active keys. Each is twice as popular as the next, and is replaced after a number of writes.
pub(super) struct Keys {
    /// Each key, with its number of writes.
    active: Vec<(u64, u32)>,
    next: u64,
    writes_max: u32,
}

impl Keys {
    pub(super) fn new(count: u32, writes_max: u32) -> Keys {
        Keys { active: (0..count.into()).map(|key| (key, 0)).collect(), next: count.into(), writes_max }
    }

    pub(super) fn read(&self, rng: &mut Pcg64Mcg) -> u64 {
        self.active[self.slot(rng)].0
    }

    /// Returns a key and a value that is unique for it.
    pub(super) fn write(&mut self, rng: &mut Pcg64Mcg) -> (u64, u32) {
        let slot = self.slot(rng);
        self.active[slot].1 += 1;
        let (key, value) = self.active[slot];
        if value == self.writes_max {
            self.active[slot] = (self.next, 0);
            self.next += 1;
        }
        (key, value)
    }

    /// Returns the keys that have been drawn for a write.
    fn written(&self) -> Vec<u64> {
        (0..self.next).filter(|&key| !self.active.contains(&(key, 0))).collect()
    }

    fn slot(&self, rng: &mut Pcg64Mcg) -> usize {
        rng.random::<u64>().leading_zeros() as usize % self.active.len()
    }
}

pub(super) struct Transactions {
    pub(super) keys: Keys,
    /// The name of the micro-operation that writes.
    pub(super) write: &'static str,
    pub(super) length_max: u32,
}

impl Transactions {
    fn transaction(&self, micro_operations: Value) -> Op {
        let shape = if self.write == "append" { COMPLETED_LISTS } else { COMPLETED };
        Op::new("txn", micro_operations).returning(shape)
    }
}

impl Generator for Transactions {
    fn next(&mut self, context: &mut Context<'_>) -> anyhow::Result<Op> {
        let rng = &mut *context.rng;
        let micro_operations = (0..rng.random_range(1..=self.length_max)).map(|_| {
            if rng.random() {
                return json!(["r", self.keys.read(rng), null]);
            }
            let (key, value) = self.keys.write(rng);
            json!([self.write, key, value])
        });
        let micro_operations = micro_operations.collect();
        Ok(self.transaction(micro_operations))
    }

    fn final_reads(&mut self) -> anyhow::Result<Vec<Op>> {
        let read = |keys: &[u64]| self.transaction(keys.iter().map(|key| json!(["r", key, null])).collect());
        Ok(self.keys.written().chunks(self.length_max as usize).map(read).collect())
    }
}

/// Groups of two clients per node share a key. As in Maelstrom, one client of each node only reads, so that stuck
/// writes cannot hide a stale read, and the other only writes. A client without a partner does both.
pub(super) struct Registers {
    clients: usize,
    nodes: usize,
    /// The registers of each group. It uses the first that has room for another open operation.
    groups: HashMap<usize, Vec<Register>>,
    /// For each client with an open operation, the position of its register in the group.
    open: HashMap<usize, usize>,
    next_key: u64,
    /// The keys with an acknowledged write.
    written: BTreeSet<u64>,
}

#[derive(Default)]
struct Register {
    key: u64,
    open: u32,
    operations: u32,
    unknown: u32,
}

impl Registers {
    pub(super) fn new(settings: &Settings) -> Registers {
        let (clients, nodes) = (settings.clients as usize, settings.nodes as usize);
        Registers {
            clients,
            nodes,
            groups: HashMap::new(),
            open: HashMap::new(),
            next_key: 0,
            written: BTreeSet::new(),
        }
    }

    /// Counts an operation of a client, and returns its key.
    fn acquire(&mut self, client: usize) -> u64 {
        let group = self.groups.entry(client / (2 * self.nodes)).or_default();
        let at = group.iter().position(|register| register.open < OPEN_MAX).unwrap_or(group.len());
        if at == group.len() {
            group.push(Register::default());
        }
        let register = &mut group[at];
        let is_marked = register.key == MARKER_KEY && self.written.contains(&MARKER_KEY);
        if is_marked || [0, OPERATIONS_MAX].contains(&register.operations) || register.unknown >= UNKNOWN_MAX
        {
            *register = Register { key: self.next_key, open: register.open, ..Register::default() };
            self.next_key += 1;
        }
        register.open += 1;
        register.operations += 1;
        self.open.insert(client, at);
        register.key
    }
}

impl Generator for Registers {
    fn next(&mut self, context: &mut Context<'_>) -> anyhow::Result<Op> {
        let (client, rng) = (context.client, &mut *context.rng);
        let is_first = client % (2 * self.nodes) < self.nodes;
        let reads = is_first && (client + self.nodes < self.clients || rng.random());
        let [from, to] = [(); 2].map(|()| rng.random_range(0..5));
        let op = if reads {
            read()
        } else if rng.random_ratio(1, 3) {
            Op::write("write", to)
        } else {
            Op::write("cas", json!([from, to]))
        };
        Ok(op.on(self.acquire(client)))
    }

    fn complete(&mut self, client: usize, operation: &Op, completion: &Completion) -> Option<Op> {
        if completion.is_ok() && !operation.is_read() {
            self.written.extend(operation.key.as_u64());
        }
        let register = &mut self.groups.get_mut(&(client / (2 * self.nodes)))?[self.open.remove(&client)?];
        let is_unknown = matches!(completion, Completion::Unknown(_)) && !operation.is_read();
        register.open -= 1;
        register.unknown += u32::from(is_unknown && operation.key == register.key);
        None
    }

    fn final_reads(&mut self) -> anyhow::Result<Vec<Op>> {
        Ok(self.written.iter().map(|&key| read().on(key)).collect())
    }
}

fn read() -> Op {
    Op::new("read", ()).returning(Shape::VALUE)
}
