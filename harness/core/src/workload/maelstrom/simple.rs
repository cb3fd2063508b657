//! The workloads without keys: echo, unique ids, sets and counters.

use std::ops::Range;
use std::time::Duration;

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use serde_json::{Value, json};

use super::{Generator, Operation, Shape};

/// Counts its payloads, so that a reply to another request cannot be right by accident.
pub(super) struct Echo(pub(super) u64);

impl Generator for Echo {
    fn next(&mut self, _: usize, _: &mut Pcg64Mcg) -> Operation {
        self.0 += 1;
        Operation::with("echo", "echo", format!("Please echo {}", self.0).into())
            .returning("echo", Shape::Any)
    }
}

pub(super) struct UniqueIds;

impl Generator for UniqueIds {
    fn next(&mut self, _: usize, _: &mut Pcg64Mcg) -> Operation {
        Operation::new("generate", json!({}), Value::Null).returning("id", Shape::Any)
    }
}

/// Adds consecutive integers.
pub(super) struct Set {
    /// The type of an add, its field, and the field of a read's reply.
    names: [&'static str; 3],
    added: u64,
}

impl Set {
    pub(super) fn new(names: [&'static str; 3]) -> Set {
        Set { names, added: 0 }
    }
}

impl Generator for Set {
    fn next(&mut self, _: usize, rng: &mut Pcg64Mcg) -> Operation {
        if rng.random() {
            return read(self.names[2], Shape::List);
        }
        self.added += 1;
        Operation::with(self.names[0], self.names[1], (self.added - 1).into())
    }

    fn last(&mut self, _: usize, count: usize) -> Option<(Operation, Duration)> {
        (count == 0).then(|| (read(self.names[2], Shape::List), Duration::ZERO))
    }
}

/// Adds deltas from a range.
pub(super) struct Counter(pub(super) Range<i64>);

impl Generator for Counter {
    fn next(&mut self, _: usize, rng: &mut Pcg64Mcg) -> Operation {
        match rng.random() {
            true => read("value", Shape::Integer),
            false => Operation::with("add", "delta", rng.random_range(self.0.clone()).into()),
        }
    }

    fn last(&mut self, _: usize, count: usize) -> Option<(Operation, Duration)> {
        (count == 0).then(|| (read("value", Shape::Integer), Duration::ZERO))
    }
}

fn read(field: &'static str, shape: Shape) -> Operation {
    Operation::new("read", json!({}), Value::Null).returning(field, shape)
}
