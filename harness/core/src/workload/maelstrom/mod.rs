//! Maelstrom's workloads. A [`Generator`] chooses the requests, and one `driver` thread runs all clients: it
//! sends them through the router, checks each `reply`, and records a history in Jepsen's JSON form.

mod driver;
mod kafka;
mod keyed;
mod reply;
mod simple;

use std::time::Duration;

use rand_pcg::Pcg64Mcg;
use serde_json::{Value, json};

pub(crate) use driver::MaelstromClients;

use crate::plan::maelstrom::Parameters;
use crate::plan::{Settings, WorkloadKind};
use reply::Shape;

/// A request, and its entry in the history.
#[derive(Debug, Clone)]
struct Operation {
    /// The type of the message, which is the history's `f`.
    kind: &'static str,
    /// The other fields of its body.
    fields: Value,
    /// The history's `value`.
    argument: Value,
    /// The one field of a successful reply.
    result: Option<(&'static str, Shape)>,
}

/// The end of an operation.
enum Completion {
    /// With the field of the reply, or null.
    Ok(Value),
    Failed,
    Unknown,
}

/// Chooses the operations of all clients, which are numbered from 0.
trait Generator: Send {
    fn next(&mut self, client: usize, rng: &mut Pcg64Mcg) -> Operation;

    /// Takes the end of an operation, and returns one that the client must send at once.
    fn complete(
        &mut self,
        _client: usize,
        _operation: &Operation,
        _completion: &Completion,
    ) -> Option<Operation> {
        None
    }

    /// Returns a client's next operation after the faults have ended, or `None` when it has finished. If that
    /// operation does not succeed, it is repeated. `count` is the number of the client's earlier successes.
    fn last(&mut self, _client: usize, _count: usize) -> Option<(Operation, Duration)> {
        None
    }
}

impl Operation {
    fn new(kind: &'static str, fields: Value, argument: Value) -> Operation {
        Operation { kind, fields, argument, result: None }
    }

    /// A request whose one field is its argument.
    fn with(kind: &'static str, field: &str, argument: Value) -> Operation {
        Operation::new(kind, json!({field: argument}), argument)
    }

    fn returning(self, field: &'static str, shape: Shape) -> Operation {
        Operation { result: Some((field, shape)), ..self }
    }

    fn is_read(&self) -> bool {
        match self.kind {
            "txn" => self.argument.as_array().into_iter().flatten().all(|micro| micro[0] == "r"),
            kind => ["read", "poll", "list_committed_offsets"].contains(&kind),
        }
    }
}

/// Returns the neighbours of each node, if the workload tells nodes about them.
#[doc(hidden)]
pub fn topology(workload: WorkloadKind, parameters: &Parameters, names: &[&str]) -> Option<Value> {
    let neighbours = |node: usize| {
        let is_next =
            |other: &usize| *other != node && parameters.topology.connects(node, *other, names.len());
        Value::from_iter((0..names.len()).filter(is_next).map(|other| names[other]))
    };
    let map = || names.iter().enumerate().map(|(node, name)| (*name, neighbours(node))).collect();
    (workload == WorkloadKind::Broadcast).then(map)
}

fn generator(settings: &Settings, parameters: &Parameters) -> Box<dyn Generator> {
    let keys = || keyed::Keys::new(settings.keys, parameters.max_writes_per_key);
    let transactions =
        |write| keyed::Transactions { keys: keys(), write, length_max: parameters.max_txn_length };
    match settings.workload {
        WorkloadKind::Echo => Box::new(simple::Echo(0)),
        WorkloadKind::UniqueIds => Box::new(simple::UniqueIds),
        WorkloadKind::Broadcast => Box::new(simple::Set::new(["broadcast", "message", "messages"])),
        WorkloadKind::GSet => Box::new(simple::Set::new(["add", "element", "value"])),
        WorkloadKind::GCounter => Box::new(simple::Counter(0..5)),
        WorkloadKind::PnCounter => Box::new(simple::Counter(-5..5)),
        WorkloadKind::LinKv => Box::new(keyed::Registers::new(settings)),
        WorkloadKind::Kafka => Box::new(kafka::Kafka::new(keys())),
        WorkloadKind::TxnListAppend => Box::new(transactions("append")),
        WorkloadKind::TxnRwRegister => Box::new(transactions("w")),
        other => unreachable!("{other} is not one of Maelstrom's workloads"),
    }
}
