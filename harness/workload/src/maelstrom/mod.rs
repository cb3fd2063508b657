//! Maelstrom's workloads, and the transport to its nodes. One `driver` thread runs all clients: it sends each
//! operation through the router as a `message`, and checks the `reply`.

mod driver;
mod kafka;
mod keyed;
mod reply;
mod simple;

use ordeal_history::models::ModelKind;
use ordeal_plan::WorkloadName;
use ordeal_plan::maelstrom::Parameters;
use ordeal_system::op::Op;
use serde_json::{Value, json};

pub use self::driver::MaelstromClients;
use super::builtin::{Builtin, ConsistencyOptions};
use super::{Generator, Setup};

pub(super) const WORKLOADS: &[Builtin] = &[
    Builtin::new(
        "echo",
        "Requests that return their payload",
        || ModelKind::Echo,
        |_| Box::new(simple::Echo),
    ),
    Builtin::new(
        "unique-ids",
        "Ids that must be unique",
        || ModelKind::UniqueIds,
        |_| Box::new(simple::UniqueIds),
    ),
    Builtin::new(
        "broadcast",
        "Messages that must reach every node",
        || ModelKind::GSet,
        |_| simple::Set::of("broadcast"),
    ),
    Builtin::new("g-set", "An eventually consistent set", || ModelKind::GSet, |_| simple::Set::of("add")),
    Builtin::new(
        "g-counter",
        "An eventually consistent counter that only grows",
        || ModelKind::PnCounter,
        |_| Box::new(simple::Counter(0..5)),
    ),
    Builtin::new(
        "pn-counter",
        "An eventually consistent counter",
        || ModelKind::PnCounter,
        |_| Box::new(simple::Counter(-5..5)),
    ),
    Builtin::new(
        "lin-kv",
        "A linearizable key-value store",
        || ModelKind::CasRegister,
        |setup| Box::new(keyed::Registers::new(&setup.settings)),
    ),
    Builtin::new(
        "kafka",
        "Append-only logs with offsets",
        || ModelKind::Kafka,
        |setup| Box::new(kafka::Kafka::new(keys(setup))),
    ),
    Builtin {
        consistency_options: ConsistencyOptions::Isolation,
        ..Builtin::new(
            "txn-list-append",
            "Transactions on lists",
            || ModelKind::ListAppend,
            |it| transactions(it, "append"),
        )
    },
    Builtin {
        consistency_options: ConsistencyOptions::Isolation,
        ..Builtin::new(
            "txn-rw-register",
            "Transactions on registers",
            || ModelKind::RwRegister,
            |it| transactions(it, "w"),
        )
    },
];

/// Returns the neighbours of each node, if the workload tells nodes about them.
pub fn topology(workload: &WorkloadName, parameters: &Parameters, names: &[&str]) -> Option<Value> {
    let neighbours = |node: usize| {
        Value::from_iter(
            parameters.topology.neighbours(node, names.len()).into_iter().map(|other| names[other]),
        )
    };
    let map = || names.iter().enumerate().map(|(node, name)| (*name, neighbours(node))).collect();
    (*workload == WorkloadName::BROADCAST).then(map)
}

/// Returns the fields of an operation's request besides its type, and the one field of its reply.
fn message(op: &Op) -> (Value, Option<&'static str>) {
    let Op { key, value, .. } = op;
    match (op.workload(), op.f.as_str()) {
        (_, "echo") => (json!({"echo": value}), Some("echo")),
        (_, "generate") => (json!({}), Some("id")),
        (_, "broadcast") => (json!({"message": value}), None),
        ("broadcast", _) => (json!({}), Some("messages")),
        ("g-set", "add") => (json!({"element": value}), None),
        (_, "add") => (json!({"delta": value}), None),
        ("lin-kv", "read") => (json!({"key": key}), Some("value")),
        (_, "write") => (json!({"key": key, "value": value}), None),
        (_, "cas") => (json!({"key": key, "from": value[0], "to": value[1]}), None),
        (_, "send") => (json!({"key": key, "msg": value}), Some("offset")),
        (_, "poll") => (json!({"offsets": value}), Some("msgs")),
        (_, "commit_offsets") => (json!({"offsets": value}), None),
        (_, "list_committed_offsets") => (value.clone(), Some("offsets")),
        (_, "txn") => (json!({"txn": value}), Some("txn")),
        _ => (json!({}), Some("value")),
    }
}

/// Returns the parameters of a Maelstrom test. With a system file, `--set` has other keys, and the defaults apply.
fn parameters(setup: &Setup) -> Parameters {
    let defaults = |_| Parameters::read(&[]).expect("the defaults are valid");
    Parameters::read(&setup.options.set).unwrap_or_else(defaults)
}

fn keys(setup: &Setup) -> keyed::Keys {
    keyed::Keys::new(setup.settings.keys, parameters(setup).max_writes_per_key)
}

fn transactions(setup: &Setup, write: &'static str) -> Box<dyn Generator> {
    Box::new(keyed::Transactions { keys: keys(setup), write, length_max: parameters(setup).max_txn_length })
}
