//! The counter workload: adds small amounts to counters and reads them.

use ordeal_history::models::ModelKind;
use ordeal_system::op::{Keys, Op, Shape, Value};

use super::builtin::{Builtin, ConsistencyOptions};
use super::objects::Objects;
use super::{Context, Generator};

/// Every unknown add widens the bounds of all later reads, so counters are replaced.
const ADDS_MAX: u32 = 256;

pub(super) const WORKLOAD: Builtin = Builtin {
    consistency_options: ConsistencyOptions::Objects,
    emulation: Some(emulate),
    ..Builtin::new(
        "counter",
        "Adds to counters, and reads them",
        || ModelKind::CounterBounds,
        |setup| Box::new(Counters(Objects::new('c', setup, ADDS_MAX))),
    )
};

struct Counters(Objects);

impl Generator for Counters {
    fn next(&mut self, context: &mut Context<'_>) -> anyhow::Result<Op> {
        Ok(match context.reads(40) {
            true => read().on(self.0.any(context)),
            false => Op::write("add", 1 + context.below(5)).on(self.0.for_write(context)),
        })
    }

    fn final_reads(&mut self) -> anyhow::Result<Vec<Op>> {
        Ok(self.0.on_all(&read()))
    }
}

fn read() -> Op {
    Op::new("read", ()).returning(Shape::INTEGER_OR_NULL)
}

fn emulate(op: &Op, keys: &mut Keys<'_>) -> anyhow::Result<Value> {
    keys.update(op.key_str(), |sum: &mut i64| {
        *sum = sum.saturating_add(op.value.as_i64().unwrap_or(0));
        ((*sum).into(), op.f == "add")
    })
}
