//! The set workload: adds unique elements and reads whole sets. It is the most direct test for lost writes.

use ordeal_history::Call;
use ordeal_history::models::ModelKind;
use ordeal_system::op::{Keys, Op, Shape, Value};

use super::builtin::{Builtin, ConsistencyOptions};
use super::objects::Objects;
use super::{Context, Generator};

const ELEMENTS_MAX: u32 = 128;

pub(super) const WORKLOAD: Builtin = Builtin {
    consistency_options: ConsistencyOptions::Objects,
    emulation: Some(emulate),
    ..Builtin::new(
        "set",
        "Adds unique elements to sets, and reads them",
        || ModelKind::SetFull,
        |setup| Box::new(Sets(Objects::new('s', setup, ELEMENTS_MAX))),
    )
};

struct Sets(Objects);

impl Generator for Sets {
    fn next(&mut self, context: &mut Context<'_>) -> anyhow::Result<Op> {
        Ok(match context.reads(30) {
            true => read().on(self.0.any(context)),
            false => Op::write("add", context.unique()).on(self.0.for_write(context)),
        })
    }

    fn final_reads(&mut self) -> anyhow::Result<Vec<Op>> {
        Ok(self.0.on_all(&read()))
    }
}

fn read() -> Op {
    Op::new("read", ()).returning(Shape::LIST)
}

/// A set is a text with a comma after each element. Garbage stays in the result, for the checker to find.
fn emulate(op: &Op, keys: &mut Keys<'_>) -> anyhow::Result<Value> {
    if op.f == "add" {
        return (keys.0)(op.key_str(), &Call::Append(format!("{},", op.value).into())).map(|_| Value::Null);
    }
    let text = keys.read(op.key_str())?;
    let words = text.as_deref().unwrap_or_default().split_terminator(',');
    Ok(words.map(|word| word.parse::<u64>().map_or_else(|_| word.into(), Value::from)).collect())
}
