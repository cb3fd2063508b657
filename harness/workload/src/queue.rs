//! The queue workload: enqueues unique messages, dequeues and acknowledges them, and drains the rest at the end.

use ordeal_history::models::ModelKind;
use ordeal_system::op::{Completion, Keys, Op, Shape, Value};

use super::builtin::Builtin;
use super::objects::Objects;
use super::{Context, Generator};

const MESSAGES_MAX: u32 = 256;
/// One message in this many is never acknowledged, so that it must be delivered again or drained.
const ABANDON_ONE_IN: u64 = 10;
/// How long an emulated queue hides a message that it has delivered.
const REDELIVERY_MS: i64 = 1_000;

pub(super) const WORKLOAD: Builtin = Builtin {
    emulation: Some(emulate),
    ..Builtin::new(
        "queue",
        "Enqueues, dequeues and acknowledges messages",
        || ModelKind::TotalQueue,
        |setup| Box::new(Queues(Objects::new('q', setup, MESSAGES_MAX))),
    )
};

struct Queues(Objects);

impl Generator for Queues {
    fn next(&mut self, context: &mut Context<'_>) -> anyhow::Result<Op> {
        Ok(match context.reads(35) {
            true => Op::new("dequeue", ()).returning(Shape::VALUE).on(self.0.any(context)),
            false => Op::write("enqueue", context.unique()).on(self.0.for_write(context)),
        })
    }

    fn complete(&mut self, _client: usize, op: &Op, completion: &Completion) -> Option<Op> {
        let ("dequeue", Completion::Ok(message)) = (op.f.as_str(), completion) else { return None };
        let message = message.as_u64().filter(|message| !message.is_multiple_of(ABANDON_ONE_IN))?;
        Some(Op::write("ack", message).on(op.key.clone()))
    }

    fn final_reads(&mut self) -> anyhow::Result<Vec<Op>> {
        Ok(self.0.on_all(&Op::new("drain", ()).returning(Shape::LIST)))
    }
}

/// A queue is a JSON list of messages, each with the time at which it may be delivered.
fn emulate(op: &Op, keys: &mut Keys<'_>) -> anyhow::Result<Value> {
    let now_ms = jiff::Timestamp::now().as_millisecond();
    keys.update(op.key_str(), |queue: &mut Vec<(Value, i64)>| match op.f.as_str() {
        "enqueue" => {
            queue.push((op.value.clone(), 0));
            (Value::Null, true)
        }
        "dequeue" => {
            let Some((message, due_ms)) = queue.iter_mut().find(|(_, due_ms)| *due_ms <= now_ms) else {
                return (Value::Null, false);
            };
            *due_ms = now_ms + REDELIVERY_MS;
            (message.clone(), true)
        }
        "ack" => {
            queue.retain(|(message, _)| *message != op.value);
            (Value::Null, true)
        }
        _ => (queue.iter().map(|(message, _)| message.clone()).collect(), false),
    })
}
