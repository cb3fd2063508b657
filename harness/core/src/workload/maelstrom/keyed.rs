//! The workloads on integer keys: linearizable registers and transactions.

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use serde_json::{Value, json};

use crate::op::{Completion, Op, Shape};
use crate::plan::Settings;
use crate::workload::rw_register::COMPLETED;
use crate::workload::{Context, Generator};

/// The limits of one register, which keep its search short: clients, operations, and writes with unknown
/// outcomes.
const GROUP_MAX: usize = 10;
const OPERATIONS_MAX: u32 = 128;
const UNKNOWN_MAX: u32 = 6;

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
        let shape = if self.write == "append" { COMPLETED_LISTS } else { COMPLETED };
        Ok(Op::new("txn", Value::from_iter(micro_operations)).returning(shape))
    }
}

/// Groups of two clients per node share a key. In a full group half of them only read.
pub(super) struct Registers {
    clients: usize,
    group_size: usize,
    /// For each group: its key, and that key's numbers of operations and of unknown writes.
    groups: Vec<(usize, u32, u32)>,
}

impl Registers {
    pub(super) fn new(settings: &Settings) -> Registers {
        let (clients, group_size) = (settings.clients as usize, GROUP_MAX.min(2 * settings.nodes as usize));
        Registers {
            clients,
            group_size,
            groups: (0..clients.div_ceil(group_size)).map(|key| (key, 0, 0)).collect(),
        }
    }
}

impl Generator for Registers {
    fn next(&mut self, context: &mut Context<'_>) -> anyhow::Result<Op> {
        let (client, rng) = (context.client, &mut *context.rng);
        let (group, count) = (client / self.group_size, self.groups.len());
        let (key, operations, unknown) = &mut self.groups[group];
        if *operations == OPERATIONS_MAX || *unknown >= UNKNOWN_MAX {
            (*key, *operations, *unknown) = (*key + count, 0, 0);
        }
        *operations += 1;
        let is_full = (group + 1) * self.group_size <= self.clients;
        let reads = if is_full { client % self.group_size < self.group_size / 2 } else { rng.random() };
        let [from, to] = [(); 2].map(|()| rng.random_range(0..5));
        let op = if reads {
            Op::new("read", ()).returning(Shape::VALUE)
        } else if rng.random_ratio(1, 3) {
            Op::write("write", to)
        } else {
            Op::write("cas", json!([from, to]))
        };
        Ok(op.on(*key))
    }

    fn complete(&mut self, client: usize, operation: &Op, completion: &Completion) -> Option<Op> {
        let (key, _, unknown) = &mut self.groups[client / self.group_size];
        let is_open = matches!(completion, Completion::Unknown(_)) && !operation.is_read();
        *unknown += u32::from(is_open && operation.key == *key);
        None
    }
}
