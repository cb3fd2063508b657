//! The faults that Maelstrom does not have.

use std::collections::BTreeSet;

use super::Fixture;

#[test]
fn a_node_that_resends_survives_every_fault_of_the_network() {
    let Some(fixture) = Fixture::new() else { return };
    let flags = "--nemesis one-way,loss,duplicate,reorder,pause --time-limit 6 --strict";
    fixture.example("broadcast", flags, 0);
    let log = fixture.latest("messages.log");
    let words = BTreeSet::from_iter(log.split_whitespace());
    for fate in ["cut", "lost", "duplicated"] {
        assert!(words.contains(fate), "no message was {fate}");
    }
}

#[test]
fn loss_alone_finds_a_node_that_never_resends() {
    let Some(fixture) = Fixture::new() else { return };
    fixture.example("broadcast", "--nemesis loss broken", 10);
}

#[test]
fn a_kill_loses_what_only_a_node_remembers() {
    let Some(fixture) = Fixture::new() else { return };
    fixture.example("lin-kv", "--nemesis kill --time-limit 4 --strict", 0);
    fixture.example("broadcast", "--nemesis kill --node-count 1 --time-limit 4", 10);
    assert!(fixture.latest("nodes/n0/log").matches("n0 is one of").count() > 1);
}

#[test]
fn aimed_episodes_run() {
    let Some(fixture) = Fixture::new() else { return };
    let result = fixture.example("lin-kv", "--nemesis episodes --time-limit 6 --strict", 0);
    assert!(result["coverage"]["episodes"].as_array().is_some_and(|it| !it.is_empty()), "{result}");
}
