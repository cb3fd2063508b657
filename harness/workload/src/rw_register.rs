//! Elle's rw-register workload: short transactions that read registers and overwrite them with unique values.
//!
//! The registers of one transaction share a tag, as in `{t3}k0`, because a transaction may not span shards.
//!
//! A later write hides the loss of an earlier one. Some transactions therefore write a *marker*: a register such as
//! `{m3}k0`, which is never written again.

use ordeal_history::models::{ModelKind, OpResult, Txn, TxnOp};
use ordeal_history::{Answer, Call};
use ordeal_system::op::{Keys, Op, Shape, Value, json, unsupported};

use super::builtin::{Builtin, ConsistencyOptions};
use super::objects::Objects;
use super::{Context, Generator};

const REGISTERS: u64 = 5;
const LENGTH_MAX: u64 = 4;
const TRANSACTIONS_MAX: u32 = 64;
/// One transaction in this many writes a marker.
const MARKER_ONE_IN: u64 = 16;

pub(super) const WORKLOAD: Builtin = Builtin {
    consistency_options: ConsistencyOptions::Isolation,
    emulation: Some(emulate),
    ..Builtin::new(
        "rw-register",
        "Transactions that read and overwrite registers",
        || ModelKind::RwRegister,
        |setup| Box::new(Transactions { tags: Objects::new('t', setup, TRANSACTIONS_MAX), markers: 0 }),
    )
};

/// The request's list, with the reads filled in.
pub(super) const COMPLETED: Shape =
    Shape::new("the request's list with the reads filled in", |done, request| {
        let (Some(done), Some(request)) = (done.as_array(), request.as_array()) else { return false };
        let matches = |(done, request): (&Value, &Value)| match done.as_array().map(Vec::as_slice) {
            Some([f, key, _]) if request[0] == "r" => (f, key) == (&request[0], &request[1]),
            _ => done == request,
        };
        done.len() == request.len() && done.iter().zip(request).all(matches)
    });

struct Transactions {
    tags: Objects,
    markers: u64,
}

impl Generator for Transactions {
    fn next(&mut self, context: &mut Context<'_>) -> anyhow::Result<Op> {
        if !context.read_only && context.below(MARKER_ONE_IN) == 0 {
            let key = register(&marker_tag(self.markers / REGISTERS), self.markers % REGISTERS);
            self.markers += 1;
            return Ok(transaction([json!(["w", key, context.unique() * LENGTH_MAX])].into_iter()));
        }
        let tag = self.tags.for_write(context);
        let micro_ops = (0..=context.below(LENGTH_MAX)).map(|at| {
            let key = register(&tag, context.below(REGISTERS));
            match context.reads(50) {
                true => json!(["r", key, null]),
                false => json!(["w", key, context.unique() * LENGTH_MAX + at]),
            }
        });
        Ok(transaction(micro_ops))
    }

    fn final_reads(&mut self) -> anyhow::Result<Vec<Op>> {
        let read_all =
            |tag: &str| transaction((0..REGISTERS).map(|it| json!(["r", register(tag, it), null])));
        let mut reads =
            Vec::from_iter(self.tags.on_all(&Op::new("txn", ())).iter().map(|op| read_all(op.key_str())));
        reads.extend((0..self.markers.div_ceil(REGISTERS)).map(|number| read_all(&marker_tag(number))));
        Ok(reads)
    }
}

fn transaction(micro_ops: impl Iterator<Item = Value>) -> Op {
    Op::new("txn", Value::from_iter(micro_ops)).returning(COMPLETED)
}

fn marker_tag(number: u64) -> String {
    format!("m{number}")
}

fn register(tag: &str, number: u64) -> String {
    format!("{{{tag}}}k{number}")
}

fn emulate(op: &Op, keys: &mut Keys<'_>) -> anyhow::Result<Value> {
    let (mut micro_ops, mut tag) = (op.value.as_array().cloned().unwrap_or_default(), String::new());
    let then = Vec::from_iter(micro_ops.iter().map(|micro| {
        let key = micro[1].as_str().unwrap_or_default();
        let (prefix, name) = key.split_at(key.find('}').map_or(0, |at| at + 1));
        prefix.clone_into(&mut tag);
        if micro[0] == "r" {
            TxnOp::Get(name.into())
        } else {
            TxnOp::Put(name.into(), micro[2].to_string().into())
        }
    }));
    let call = Call::Txn(Box::new(Txn { compares: Vec::new(), then, or_else: Vec::new() }));
    let Answer::Txn(answer) = (keys.0)(&tag, &call)? else { return unsupported() };
    for (micro, result) in micro_ops.iter_mut().zip(answer.results) {
        if let OpResult::Value(Some((text, _))) = result {
            micro[2] = text.parse::<u64>().map_or_else(|_| text.as_str().into(), Value::from);
        }
    }
    Ok(micro_ops.into())
}
