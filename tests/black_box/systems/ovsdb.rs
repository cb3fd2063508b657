//! The ovsdb example, whose admin steps and actions run inside the node, and whose leader cannot remove itself.

use test_support::{Need, require};

use crate::support::example::Example;

fn ovsdb() -> Option<Example> {
    let needs = [Need::SimulatedDisks, Need::Program("ovsdb-tool"), Need::Program("python3")];
    require(&needs).then(|| Example::copy_of("examples/ovsdb"))
}

#[test]
fn an_action_reaches_a_unix_socket_and_a_command_runs_in_the_node() {
    let Some(example) = ovsdb() else { return };
    let check = example.run("system check .").exits(0);
    check.stdout_has("status on 3 of 3 nodes").stdout_has(r#"compact: `{"#);
    example.edit("system.toml", r#"socket = "ctl""#, r#"socket = "absent""#);
    example.run("system check .").exits(13).stderr_has("absent");
}

#[test]
#[ignore = "long"]
fn a_schedule_removes_the_leader_which_then_joins_again() {
    let Some(example) = ovsdb() else { return };
    example.write("faults", "set system system.toml\nset time 3s\nset rate 30\n0.5 remove leader for 1\n");
    let summary = example.json("run --schedule faults", 0);
    assert_eq!(
        (&summary["faults"][0]["kind"], &summary["faults"][0]["verified"]),
        (&"members".into(), &1.into())
    );
    let logs = example.run("logs latest --grep local.server.ID").exits(0).stdout;
    assert_eq!(logs.lines().count(), 4, "the successor has a new identity: {logs}");
}

#[test]
#[ignore = "long"]
fn a_follower_does_not_start_after_a_full_disk() {
    let Some(example) = ovsdb() else { return };
    example.run("run --schedule failed-append.schedule").exits(12).stderr_has("error reading record");
}
