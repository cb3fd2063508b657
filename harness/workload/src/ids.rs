//! The ids workload: takes ids from a sequence, which must never hand out one twice.

use std::time::Duration;

use ordeal_history::models::ModelKind;
use ordeal_system::op::{Keys, Op, Shape, Value};

use super::builtin::Builtin;
use super::{Context, Generator};

/// The key of the emulated sequence.
const KEY: &str = "ids";
/// The ids that are taken after healing. A sequence that the last fault has set back repeats one of them.
const FINAL_IDS: usize = 8;

pub(super) const WORKLOAD: Builtin = Builtin {
    emulation: Some(emulate),
    ..Builtin::new(
        "ids",
        "Takes unique ids from a sequence",
        || ModelKind::UniqueIds,
        |_| Box::new(Ids::default()),
    )
};

#[derive(Default)]
struct Ids {
    final_ids: usize,
}

impl Generator for Ids {
    fn next(&mut self, _context: &mut Context<'_>) -> anyhow::Result<Op> {
        Ok(generate())
    }

    fn final_op(&mut self, _client: usize) -> Option<(Op, Duration)> {
        if self.final_ids == FINAL_IDS {
            return None;
        }
        self.final_ids += 1;
        Some((generate(), Duration::ZERO))
    }
}

fn generate() -> Op {
    Op::new("generate", ()).returning(Shape::INTEGER)
}

fn emulate(op: &Op, keys: &mut Keys<'_>) -> anyhow::Result<Value> {
    // The operation has a key only to carry the prefix of a run.
    keys.update(&format!("{}{KEY}", op.key_str()), |last: &mut i64| {
        *last = last.saturating_add(1);
        ((*last).into(), true)
    })
}
