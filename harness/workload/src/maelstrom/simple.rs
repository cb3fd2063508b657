//! The workloads without keys: echo, unique ids, sets and counters.

use std::ops::Range;

use ordeal_system::op::{Op, Shape};
use rand::RngExt;

use crate::{Context, Generator};

/// Counts its payloads, so that a reply to another request cannot be right by accident.
pub(super) struct Echo;

impl Generator for Echo {
    fn next(&mut self, context: &mut Context<'_>) -> anyhow::Result<Op> {
        Ok(Op::new("echo", format!("Please echo {}", context.unique())).returning(Shape::VALUE))
    }
}

pub(super) struct UniqueIds;

impl Generator for UniqueIds {
    fn next(&mut self, _: &mut Context<'_>) -> anyhow::Result<Op> {
        Ok(Op::new("generate", ()).returning(Shape::VALUE))
    }
}

/// Adds consecutive integers.
pub(super) struct Set {
    add: &'static str,
    added: u64,
}

impl Set {
    pub(super) fn of(add: &'static str) -> Box<dyn Generator> {
        Box::new(Set { add, added: 0 })
    }
}

impl Generator for Set {
    fn next(&mut self, context: &mut Context<'_>) -> anyhow::Result<Op> {
        if context.rng.random() {
            return Ok(read(Shape::LIST));
        }
        self.added += 1;
        Ok(Op::write(self.add, self.added - 1))
    }

    fn final_reads(&mut self) -> anyhow::Result<Vec<Op>> {
        Ok(vec![read(Shape::LIST)])
    }
}

/// Adds deltas from a range. As in Maelstrom, half of all draws are adds of -5 to 4, and one that is outside the
/// range is drawn again. A counter that only grows therefore gets two reads for each add.
pub(super) struct Counter(pub(super) Range<i64>);

impl Generator for Counter {
    fn next(&mut self, context: &mut Context<'_>) -> anyhow::Result<Op> {
        loop {
            if context.rng.random() {
                return Ok(read(Shape::INTEGER));
            }
            let delta = context.rng.random_range(-5..5_i64);
            if self.0.contains(&delta) {
                return Ok(Op::write("add", delta));
            }
        }
    }

    fn final_reads(&mut self) -> anyhow::Result<Vec<Op>> {
        Ok(vec![read(Shape::INTEGER)])
    }
}

fn read(shape: Shape) -> Op {
    Op::new("read", ()).returning(shape)
}
