//! The log workload: appends messages, each of which gets an offset, and reads from an offset to the end.

use std::collections::HashMap;

use ordeal_history::models::ModelKind;
use ordeal_system::op::{Completion, Keys, Op, Shape, Value, json};

use super::builtin::{Builtin, ConsistencyOptions};
use super::objects::Objects;
use super::{Context, Generator};

const MESSAGES_MAX: u32 = 128;

pub(super) const WORKLOAD: Builtin = Builtin {
    consistency_options: ConsistencyOptions::Objects,
    emulation: Some(emulate),
    ..Builtin::new(
        "log",
        "Appends messages to logs, and reads them from an offset",
        || ModelKind::Log,
        |setup| Box::new(Logs { objects: Objects::new('l', setup, MESSAGES_MAX), recent: HashMap::new() }),
    )
};

struct Logs {
    objects: Objects,
    /// The last two offsets that were acknowledged on each key, the older one first.
    recent: HashMap<String, [i64; 2]>,
}

impl Generator for Logs {
    fn next(&mut self, context: &mut Context<'_>) -> anyhow::Result<Op> {
        if !context.reads(30) {
            let append = Op::new("append", context.unique()).returning(Shape::INTEGER.stored_as("offset"));
            return Ok(append.on(self.objects.for_write(context)));
        }
        let key = self.objects.any(context);
        let from = self.recent.get(&key).filter(|_| context.below(3) > 0).map_or(0, |offsets| offsets[0]);
        Ok(read(from).on(key))
    }

    fn complete(&mut self, _client: usize, op: &Op, completion: &Completion) -> Option<Op> {
        if let ("append", Completion::Ok(offset)) = (op.f.as_str(), completion) {
            let recent = self.recent.entry(op.key_str().to_owned()).or_default();
            *recent = [recent[1], offset.as_i64()?];
        }
        None
    }

    fn final_reads(&mut self) -> anyhow::Result<Vec<Op>> {
        Ok(self.objects.on_all(&read(0)))
    }
}

fn read(from: i64) -> Op {
    Op::new("read", from).returning(Shape::PAIRS)
}

/// A log is a JSON list.
fn emulate(op: &Op, keys: &mut Keys<'_>) -> anyhow::Result<Value> {
    if op.f == "append" {
        return keys.update(op.key_str(), |log: &mut Vec<Value>| {
            log.push(op.value.clone());
            ((log.len() - 1).into(), true)
        });
    }
    let messages = (0..).zip(keys.state::<Vec<Value>>(op.key_str())?);
    Ok(messages.filter(|(offset, _)| Some(*offset) >= op.value.as_i64()).map(|pair| json!(pair)).collect())
}
