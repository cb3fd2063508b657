//! The faults that Maelstrom does not have.

use std::collections::BTreeSet;

use super::{Fixture, concurrently};

#[test]
#[ignore = "long"]
fn a_node_that_resends_survives_every_fault_of_the_network() {
    let Some(fixture) = Fixture::new() else { return };
    let flags = "--nemesis one-way,loss,duplicate,reorder,pause --time-limit 5 --strict";
    fixture.example("broadcast", flags, 0);
    let log = fixture.latest("messages.log");
    let words = BTreeSet::from_iter(log.split_whitespace());
    for outcome in ["cut", "lost", "duplicated"] {
        assert!(words.contains(outcome), "no message was {outcome}");
    }
}

#[test]
fn loss_and_kills_find_what_is_not_resent_or_not_stored() {
    let cases = [
        ("broadcast", "--nemesis loss broken", 50, 10),
        ("broadcast", "--nemesis kill --node-count 1 --time-limit 4 --recovery-time 0", 50, 10),
        ("lin-kv", "--nemesis kill --time-limit 4 --strict", 300, 0),
    ];
    concurrently(cases, |fixture, (workload, flags, count, code)| {
        fixture.example_until(workload, flags, count).exits(code);
    });
}

/// The nodes keep their data in memory.
#[test]
fn a_node_that_forgets_its_keys_fails() {
    let registers = "data = {}\n\
        @node.handler\nasync def read(request):\n    \
            if request['key'] not in data: raise RpcError(20)\n    return {'value': data[request['key']]}\n\
        @node.handler\nasync def write(request):\n    data[request['key']] = request['value']\n\
        @node.handler\nasync def cas(request):\n    \
            if (await read(request))['value'] != request['from']: raise RpcError(22)\n    \
            data[request['key']] = request['to']\n";
    let kill = "--nemesis kill --node-count 1 --time-limit 4 --rate 200 --recovery-time 0 --seed 1";
    // The kill comes after 2 s, so at least 200 of these operations follow the restart.
    let count = 600;
    let weak = format!("{kill} --consistency-models read-uncommitted --max-writes-per-key 2");
    concurrently(["lin-kv", "txn-list-append", "txn-rw-register"], |fixture, workload| {
        if workload == "lin-kv" {
            fixture.python(registers);
            fixture.test_until(&format!("-w lin-kv {kill}"), count).exits(10);
        } else {
            let output = fixture.example_until(workload, &weak, count).exits(10);
            assert!(output.stdout.contains("lost-write"), "{}", output.stdout);
        }
    });
}

#[test]
fn aimed_episodes_run() {
    let Some(fixture) = Fixture::new() else { return };
    let result = fixture.example("lin-kv", "--nemesis episodes --time-limit 3 --strict", 0);
    assert!(result["coverage"]["episodes"].as_array().is_some_and(|it| !it.is_empty()), "{result}");
}
