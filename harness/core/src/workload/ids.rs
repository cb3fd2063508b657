//! The ids workload: takes ids from a sequence, which must never hand out one twice.

use ordeal_history::models::ModelKind;

use super::builtin::Builtin;
use super::{Context, Generator};
use crate::op::{Keys, Op, Shape, Value};

/// The key of the emulated sequence.
const KEY: &str = "ids";

pub(super) const WORKLOAD: Builtin = Builtin {
    emulation: Some(emulate),
    ..Builtin::new("ids", "Takes unique ids from a sequence", || ModelKind::UniqueIds, |_| Box::new(Ids))
};

struct Ids;

impl Generator for Ids {
    fn next(&mut self, _context: &mut Context<'_>) -> anyhow::Result<Op> {
        Ok(Op::new("generate", ()).returning(Shape::INTEGER))
    }
}

fn emulate(_op: &Op, keys: &mut Keys<'_>) -> anyhow::Result<Value> {
    keys.update(KEY, |last: &mut i64| {
        *last = last.saturating_add(1);
        ((*last).into(), true)
    })
}
